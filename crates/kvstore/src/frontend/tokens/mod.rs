//! The tokens with which clients of the HTTP address prove a login.

mod ages;
mod in_use;
mod issued;
mod jwt;
mod jwt_key;
mod jwt_signer;
mod policy;
mod presented;
#[cfg(test)]
mod tests;

pub(crate) use self::ages::{Freshness, Issued};
pub(super) use self::issued::{IssuedTokens, Token, digest_of};
pub use self::jwt_key::JwtKey;
pub use self::jwt_signer::JwtSigner;
pub(super) use self::jwt_signer::Login;
pub(crate) use self::policy::LoginPolicy;
