//! Reads `[auth]`.

use super::{Table, tls};
use crate::config::auth::JWT_ALGORITHMS;
use crate::config::{AuthConfig, ConfigError};

pub(super) fn read(auth: &Table<'_>) -> Result<AuthConfig, ConfigError> {
    let jwt = match (auth.text("jwt_algorithm")?, tls::path(auth, "jwt_key")?) {
        (None, None) => None,
        (Some(name), Some(key)) if JWT_ALGORITHMS.contains(&name) => Some((name.to_owned(), key)),
        (_, Some(_)) => {
            let remedy = format!("use one of {}", JWT_ALGORITHMS.join(", "));
            let problem = "\"jwt_algorithm\" is missing or unknown";
            return Err(auth.error("jwt_algorithm", problem, remedy));
        }
        (_, None) => {
            let problem = "\"jwt_algorithm\" requires \"jwt_key\"";
            return Err(auth.error("jwt_algorithm", problem, "add the path of the issuer's key"));
        }
    };
    let jwt_signing_key = tls::path(auth, "jwt_signing_key")?;
    if jwt_signing_key.is_some() && jwt.is_none() {
        let problem = "\"jwt_signing_key\" requires \"jwt_algorithm\" and \"jwt_key\"";
        return Err(auth.error("jwt_signing_key", problem, "add them; the file may be the same"));
    }
    let costs = AuthConfig::COST_DEFAULT.into()..=AuthConfig::COST_MAX.into();
    let cost = auth.number("bcrypt_cost", costs)?.and_then(|it| it.try_into().ok());
    let token_ttl = auth.duration("token_ttl")?;
    Ok(AuthConfig {
        token_ttl: token_ttl.unwrap_or(AuthConfig::TOKEN_TTL_DEFAULT),
        // A configured TTL is a fixed limit, unless the file says otherwise.
        extend_tokens: auth.flag("extend_tokens")?.unwrap_or(token_ttl.is_none()),
        password_login: auth.flag("password_login")?.unwrap_or(true),
        bcrypt_cost: cost.unwrap_or(AuthConfig::COST_DEFAULT),
        jwt,
        jwt_signing_key,
    })
}
