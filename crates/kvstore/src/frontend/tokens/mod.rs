//! The tokens with which clients of the HTTP address prove a login.

mod in_use;
mod issued;
mod jwt;
mod jwt_key;
mod policy;
mod presented;
#[cfg(test)]
mod tests;

pub(super) use self::issued::{IssuedTokens, Token};
pub use self::jwt_key::JwtKey;
pub(crate) use self::policy::LoginPolicy;
