//! The tokens that a server issues for a password.
//!
//! A token is `RANDOM-LIFETIME.EXPIRY`: 32 random bytes in hex, its lifetime in milliseconds, and
//! its expiry in milliseconds since 1970. The expiry counts only if a server does not know the
//! token's [age](super::ages). The store keeps only a hash of that text, so every member can verify
//! a token, and neither a log nor a backup reveals one. With a signing key, a shared token is a
//! [JWT](super::jwt_signer) instead.
//!
//! Tokens are random by default, because a replicated signing key would be in every backup.
//! Repeated logins share a token, so a logout cannot end it. A login that needs a logout gets a
//! *private* token.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::ages::TokenAges;
use super::jwt_signer::{JwtSigner, Login, expiry_ms, is_issued_jwt};
use crate::clock::unix_time;
use crate::frontend::passwords::random_bytes;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::store::auth::TokenDigest;
use crate::store::{FeatureLevel, View};
use crate::wire::auth::Secret;

/// A shared token is handed out again during this fraction of its lifetime.
pub(super) const REUSE_DIVISOR: u32 = 16;

/// A token that this server has made.
#[derive(Clone, Debug)]
pub(in crate::frontend) struct Token {
    pub(in crate::frontend) text: Secret,
    created: Instant,
    /// For how long it is handed out again.
    reuse_time: Duration,
}

impl Token {
    pub(in crate::frontend) fn new(lifetime: Duration) -> Result<Token, ServiceError> {
        let random = blake3::Hash::from_bytes(random_bytes()?).to_hex();
        let expiry_ms = unix_time().saturating_add(lifetime).as_millis();
        let text = Secret(format!("{random}-{}.{expiry_ms}", lifetime.as_millis()));
        Ok(Token { text, created: Instant::now(), reuse_time: lifetime / REUSE_DIVISOR })
    }

    /// Like [`new`](Self::new), in the form of a JWT. Signing can take milliseconds.
    pub(in crate::frontend) fn signed(
        lifetime: Duration,
        signer: &JwtSigner,
        login: &Login,
    ) -> Result<Token, ServiceError> {
        let token = Token::new(lifetime)?;
        let (id, _) = token.text.0.split_once('-').unwrap_or_default();
        let text = signer.sign(login, id, unix_time().saturating_add(lifetime));
        let failed = || ServiceError::not_applied(ErrorKind::Internal, "cannot sign the token");
        Ok(Token { text: Secret(text.ok_or_else(failed)?), ..token })
    }

    pub(in crate::frontend) fn digest(&self) -> TokenDigest {
        digest_of(self.text.0.as_bytes())
    }
}

/// The last token that this server has made for each password, with the index that recorded it. A
/// further login gets the same token, so logins neither write to the log nor displace the tokens of
/// long-running clients.
#[derive(Debug, Default)]
pub(in crate::frontend) struct IssuedTokens(HashMap<u64, (u64, Token)>);

impl IssuedTokens {
    /// The token for the password that `login` has set, unless `view` shows that it has ended.
    pub(in crate::frontend) fn reusable(
        &self,
        login: u64,
        view: &View,
        ages: &TokenAges,
    ) -> Option<Token> {
        let (index, token) = self.0.get(&login)?;
        // A JWT expires by the wall clock, which may have been set forward.
        let is_recent = token.created.elapsed() < token.reuse_time
            && token_caller(token.text.0.as_bytes(), FeatureLevel::SUPPORTED) != Caller::INVALID;
        let is_usable =
            is_recent && ages.is_known_to_all(token.created) && is_valid(*index, token, view);
        is_usable.then(|| token.clone())
    }

    pub(in crate::frontend) fn insert(
        &mut self,
        login: u64,
        (index, token): (u64, Token),
        view: &View,
    ) {
        // Removing ended tokens only when the table would grow takes constant time on average.
        if self.0.len() == self.0.capacity() {
            self.0.retain(|_, (index, token)| is_valid(*index, token, view));
        }
        self.0.insert(login, (index, token));
    }
}

fn is_valid(index: u64, token: &Token, view: &View) -> bool {
    view.applied() < index || view.auth().user_of(&Caller::Token(token.digest())).is_ok()
}

/// The lifetime that a random token states. Those of release 0.2.0 have none.
pub(super) fn lifetime_of(token: &[u8]) -> Option<Duration> {
    let (_, times) =
        str::from_utf8(token).ok().filter(|_| !is_issued_jwt(token))?.split_once('-')?;
    times.split_once('.')?.0.parse().ok().map(Duration::from_millis)
}

/// The caller that presents this token, if its expiry is compared with the wall clock.
///
/// Servers below feature level 6 issue tokens with the expiry 0. Those count as expired once no
/// such server is left, so they last only while they are extended.
pub(super) fn token_caller(token: &[u8], level: FeatureLevel) -> Caller {
    let suffix = || str::from_utf8(token.rsplit(|byte| *byte == b'.').next()?).ok()?.parse().ok();
    match if is_issued_jwt(token) { expiry_ms(token) } else { suffix() } {
        Some(0) if level < FeatureLevel::FENCES => Caller::Token(digest_of(token)),
        Some(expiry_ms) if unix_time().as_millis() < expiry_ms => Caller::Token(digest_of(token)),
        _ => Caller::INVALID,
    }
}

pub(in crate::frontend) fn digest_of(token: &[u8]) -> TokenDigest {
    TokenDigest(blake3::hash(token).as_bytes().first_chunk().copied().unwrap_or_default())
}
