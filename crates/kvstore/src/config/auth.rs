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
    /// `auth.token_ttl`: How long a token that this server issues is valid.
    pub token_ttl: Duration,
    /// `auth.extend_tokens`: If `true`, each use of a token extends it on this server. Default:
    /// `true` unless `token_ttl` is set.
    pub extend_tokens: bool,
    /// `auth.password_login`: If `false`, this server refuses all passwords.
    pub password_login: bool,
    /// `auth.bcrypt_cost`: The cost of new password hashes, from 10 to 31. Each step doubles the
    /// time of a login.
    pub bcrypt_cost: u32,
    /// `auth.jwt_algorithm`, `auth.jwt_key`: The algorithm of accepted JWTs, and a PEM file with
    /// the issuer's key or certificate. The algorithm is `EdDSA`, or `HS`, `RS`, `PS` or `ES`
    /// followed by `256`, `384` or `512`. For `HS`, the whole file is the secret.
    pub jwt: Option<(String, PathTemplate)>,
    /// `auth.jwt_signing_key`: A file with a private key or secret. If set, a login returns a JWT
    /// signed with it.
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
