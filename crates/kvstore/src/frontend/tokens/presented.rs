//! Decides which caller a presented token stands for.

use super::in_use::Use;
use super::issued::{digest_of, lifetime_of, token_caller};
use super::jwt::JwtVerifier;
use super::jwt_signer::is_issued_jwt;
use crate::clock::unix_time;
use crate::frontend::Handle;
use crate::service::{Caller, Scope, ServiceError};
use crate::store::auth::{Password, TokenDigest, User};

impl Handle {
    /// Returns the caller that presents `token`, which is [`Caller::INVALID`] if it has expired.
    ///
    /// # Errors
    /// The token is a JWT, and no leader has confirmed the auth revision in time.
    pub async fn token_caller(&self, token: &[u8]) -> Result<Caller, ServiceError> {
        let policy = self.login_policy();
        // The boxes keep the future of every call small.
        if let Some(jwt) = &policy.jwt
            && self.is_external_jwt(token)
        {
            return Box::pin(self.jwt_caller(jwt, token)).await;
        }
        let digest = digest_of(token);
        let in_use = policy.in_use.as_ref();
        match in_use.map_or(Use::None, |it| it.extend(digest, self.now())) {
            Use::Recent(caller) => return Ok(caller),
            Use::None if self.has_expired(token, digest).await => return Ok(Caller::INVALID),
            Use::None | Use::LookupDue => {}
        }
        let Some(in_use) = in_use else { return Ok(Caller::Token(digest)) };
        Ok(match Box::pin(self.applied_view()).await {
            Some(view) => in_use.look_up(digest, view.auth(), self.now()),
            None => Caller::Token(digest),
        })
    }

    /// Whether a token that was not extended is older than its lifetime.
    async fn has_expired(&self, token: &[u8], digest: TokenDigest) -> bool {
        let is_past_expiry = || token_caller(token, self.state().level) == Caller::INVALID;
        let Some(lifetime) = lifetime_of(token) else { return is_past_expiry() };
        let issued = || self.login_policy().ages.of(digest);
        if issued().is_none() && is_past_expiry() && self.state().has_leader {
            // A member whose clock is behind may have issued it a moment ago. If this server cannot
            // catch up, the wall clock decides.
            let read = self.read_auth(Caller::Server, Scope::Root, self.election_timeout());
            let _ = Box::pin(read).await;
        }
        let is_valid = issued().and_then(|issued| issued.is_within(lifetime, self.now()));
        is_valid.map_or_else(is_past_expiry, |is_valid| !is_valid)
    }

    /// Whether `token` is a JWT of another issuer, which cannot be checked without a leader.
    #[must_use]
    pub fn is_external_jwt(&self, token: &[u8]) -> bool {
        self.login_policy().jwt.is_some()
            && token.split(|byte| *byte == b'.').count() == 3
            && !is_issued_jwt(token)
    }

    /// Returns the caller for a call that can last for hours. Later logins displace a shared token
    /// in that time, so it is replaced with the password for which it was issued.
    pub async fn lasting_caller(&self, caller: Caller) -> Caller {
        let Caller::Token(digest) = caller else { return caller };
        let view = Box::pin(self.applied_view()).await;
        let user = view.as_ref().and_then(|view| view.auth().user_of(&caller).ok());
        match user.filter(|user| !user.has_private_token(digest)).map(User::password) {
            Some(Password::Set(login, _)) => Caller::Login(*login),
            _ => caller,
        }
    }

    /// A change of users or roles revokes earlier JWTs, so the auth revision must be current.
    async fn jwt_caller(&self, jwt: &JwtVerifier, token: &[u8]) -> Result<Caller, ServiceError> {
        let Some(claims) = jwt.claims(token).await else { return Ok(Caller::INVALID) };
        let timeout = 3 * self.election_timeout();
        let (view, ..) = self.read_auth(Caller::Server, Scope::Root, timeout).await?;
        Ok(claims.caller(unix_time(), view.auth().revision()))
    }
}
