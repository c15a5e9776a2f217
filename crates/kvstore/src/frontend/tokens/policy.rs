//! Decides which caller a presented token stands for.

use std::time::Duration;

use super::in_use::{TokensInUse, Use};
use super::jwt::JwtVerifier;
use super::{JwtKey, REUSE_DIVISOR, digest_of, since_1970, token_caller};
use crate::config::{AuthConfig, ConfigError, ConfigLocation};
use crate::frontend::Handle;
use crate::service::{Caller, Scope, ServiceError};
use crate::tls::PemFile;

/// `[auth]`, with its key loaded and the state that it needs.
#[derive(Debug)]
pub(crate) struct LoginPolicy {
    /// How long a new token is valid if it is not used.
    pub(in crate::frontend) token_lifetime: Option<Duration>,
    pub(in crate::frontend) accepts_passwords: bool,
    pub(in crate::frontend) bcrypt_cost: u32,
    in_use: Option<TokensInUse>,
    jwt: Option<JwtVerifier>,
}

impl LoginPolicy {
    pub(crate) fn load(config: &AuthConfig, id: &str) -> Result<LoginPolicy, ConfigError> {
        let key = config.jwt.as_ref().map(|(algorithm, path)| {
            let path = path.path(id);
            let key = PemFile::read(&path).and_then(|file| JwtKey::new(algorithm, &file));
            key.map_err(|error| ConfigError::Invalid {
                place: ConfigLocation { path, line: None },
                problem: error.problem,
                remedy: "correct \"jwt_key\" or \"jwt_algorithm\" in [auth]".to_owned(),
            })
        });
        let extension = config.token_ttl.filter(|_| config.extend_tokens);
        Ok(LoginPolicy {
            // The last login that gets a token must still have the whole TTL for its first use.
            token_lifetime: extension.map(|it| it + it / (REUSE_DIVISOR - 1)).or(config.token_ttl),
            accepts_passwords: config.password_login,
            bcrypt_cost: config.bcrypt_cost,
            in_use: extension.map(TokensInUse::new),
            jwt: key.transpose()?.map(JwtVerifier::new),
        })
    }
}

impl Handle {
    /// Returns the caller that presents `token`, which is [`Caller::INVALID`] if it has expired.
    ///
    /// # Errors
    /// The token is a JWT, and no leader has confirmed the auth revision in time.
    pub async fn token_caller(&self, token: &[u8]) -> Result<Caller, ServiceError> {
        let policy = self.login_policy();
        // The boxes keep the future of every call small.
        if let Some(jwt) = &policy.jwt
            && token.split(|byte| *byte == b'.').count() == 3
        {
            return Box::pin(self.jwt_caller(jwt, token)).await;
        }
        let Some(in_use) = &policy.in_use else { return Ok(token_caller(token)) };
        let digest = digest_of(token);
        Ok(match in_use.extend(digest, since_1970()) {
            Use::Recent(caller) => caller,
            Use::None if token_caller(token) == Caller::INVALID => Caller::INVALID,
            Use::None | Use::LookupDue => match Box::pin(self.applied_view()).await {
                Some(view) => in_use.look_up(digest, view.auth(), since_1970()),
                None => Caller::Token(digest),
            },
        })
    }

    /// A change of users or roles revokes earlier JWTs, so the auth revision must be current.
    async fn jwt_caller(&self, jwt: &JwtVerifier, token: &[u8]) -> Result<Caller, ServiceError> {
        let Some(claims) = jwt.claims(token).await else { return Ok(Caller::INVALID) };
        let timeout = 3 * self.election_timeout();
        let (view, ..) = self.read_auth(Caller::Server, Scope::Root, timeout).await?;
        Ok(claims.caller(since_1970(), view.auth().revision()))
    }
}
