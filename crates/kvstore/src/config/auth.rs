//! The settings of `[auth]`.

use std::time::Duration;

use super::PathTemplate;

/// The values of `jwt_algorithm`, as RFC 7518 and RFC 8037 name them.
pub(super) const JWT_ALGORITHMS: [&str; 13] = [
    "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256",
    "ES384", "ES512", "EdDSA",
];

/// How clients log in.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthConfig {
    /// How long a token that this server issues is valid.
    pub token_ttl: Duration,
    /// Whether each use of a token makes it valid on this server for another `token_ttl`.
    pub extend_tokens: bool,
    /// Whether this server accepts passwords.
    pub password_login: bool,
    /// The cost of the password hashes that this server makes.
    pub bcrypt_cost: u32,
    /// The algorithm and the key of the JWTs that this server accepts.
    pub jwt: Option<(String, PathTemplate)>,
    /// If set, the tokens that this server issues are JWTs, signed with this key.
    pub jwt_signing_key: Option<PathTemplate>,
}

impl AuthConfig {
    /// The default `token_ttl`, as in etcd.
    pub const TOKEN_TTL_DEFAULT: Duration = Duration::from_mins(5);
    /// The default and lowest `bcrypt_cost`. It is etcd's default too.
    pub const COST_DEFAULT: u32 = 10;
    /// The highest cost that bcrypt has.
    pub const COST_MAX: u32 = 31;
}

impl Default for AuthConfig {
    fn default() -> AuthConfig {
        AuthConfig {
            token_ttl: AuthConfig::TOKEN_TTL_DEFAULT,
            extend_tokens: true,
            password_login: true,
            bcrypt_cost: AuthConfig::COST_DEFAULT,
            jwt: None,
            jwt_signing_key: None,
        }
    }
}
