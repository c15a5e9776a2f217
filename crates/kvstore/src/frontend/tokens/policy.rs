//! Which logins and tokens a server accepts.

use std::sync::Arc;
use std::time::Duration;

use super::ages::TokenAges;
use super::in_use::TokensInUse;
use super::issued::REUSE_DIVISOR;
use super::jwt::JwtVerifier;
use super::jwt_key::JwtKey;
use super::jwt_signer::JwtSigner;
use crate::config::{AuthConfig, ConfigError, ConfigLocation, PathTemplate};
use crate::tls::{FileError, PemFile};

/// `[auth]`, with its key loaded and the state that it needs.
#[derive(Debug)]
pub(crate) struct LoginPolicy {
    /// How long a new token is valid if it is not used.
    pub(in crate::frontend) token_lifetime: Duration,
    pub(in crate::frontend) accepts_passwords: bool,
    pub(in crate::frontend) bcrypt_cost: u32,
    pub(crate) ages: TokenAges,
    pub(super) in_use: Option<TokensInUse>,
    pub(super) jwt: Option<JwtVerifier>,
    pub(in crate::frontend) jwt_signer: Option<Arc<JwtSigner>>,
}

impl LoginPolicy {
    pub(crate) fn load(config: &AuthConfig, id: &str) -> Result<LoginPolicy, ConfigError> {
        let jwt = config.jwt.as_ref();
        let key = jwt.map(|(algorithm, path)| {
            load_key(("jwt_key", path), id, |file| JwtKey::new(algorithm, file))
        });
        let signer = jwt.zip(config.jwt_signing_key.as_ref()).map(|((algorithm, _), path)| {
            load_key(("jwt_signing_key", path), id, |file| JwtSigner::new(algorithm, file))
        });
        let (ttl, is_extended) = (config.token_ttl, config.extend_tokens);
        Ok(LoginPolicy {
            // The last login that gets a token must still have the whole TTL for its first use.
            token_lifetime: if is_extended { ttl + ttl / (REUSE_DIVISOR - 1) } else { ttl },
            accepts_passwords: config.password_login,
            bcrypt_cost: config.bcrypt_cost,
            ages: TokenAges::default(),
            in_use: is_extended.then(|| TokensInUse::new(ttl)),
            jwt: key.transpose()?.map(JwtVerifier::new),
            jwt_signer: signer.transpose()?.map(Arc::new),
        })
    }
}

fn load_key<T>(
    (setting, path): (&str, &PathTemplate),
    id: &str,
    parse: impl FnOnce(&PemFile) -> Result<T, FileError>,
) -> Result<T, ConfigError> {
    let path = path.path(id);
    PemFile::read(&path).and_then(|file| parse(&file)).map_err(|error| ConfigError::Invalid {
        place: ConfigLocation { path, line: None, key: Some(setting.to_owned()) },
        problem: error.problem,
        remedy: format!("correct \"{setting}\" or \"jwt_algorithm\" in [auth]"),
    })
}
