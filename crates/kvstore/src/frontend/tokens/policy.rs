//! Which logins and tokens a server accepts.

use std::time::Duration;

use super::in_use::TokensInUse;
use super::issued::REUSE_DIVISOR;
use super::jwt::JwtVerifier;
use super::jwt_key::JwtKey;
use crate::config::{AuthConfig, ConfigError, ConfigLocation};
use crate::tls::PemFile;

/// `[auth]`, with its key loaded and the state that it needs.
#[derive(Debug)]
pub(crate) struct LoginPolicy {
    /// How long a new token is valid if it is not used.
    pub(in crate::frontend) token_lifetime: Option<Duration>,
    pub(in crate::frontend) accepts_passwords: bool,
    pub(in crate::frontend) bcrypt_cost: u32,
    pub(super) in_use: Option<TokensInUse>,
    pub(super) jwt: Option<JwtVerifier>,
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
