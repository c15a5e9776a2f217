//! The identity with which a request is made.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::NAME_BYTES_MAX;

/// What a server has verified about a client. It is resolved to a user only when the request is
/// authorized, so a deleted user or a changed password takes effect for requests in flight. While
/// auth is disabled, it is ignored.
///
/// The order of the variants is part of the log format and of the forwarding protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Caller {
    /// A client without credentials.
    #[default]
    Anonymous,
    /// The name in a verified client certificate or JWT. Use [`Caller::certificate`].
    Certificate(Arc<str>),
    /// A client that has presented a token with this digest.
    Token(TokenDigest),
    /// A connection that has logged in with the password that the entry at this index has set.
    Login(u64),
    /// A server, acting on its own behalf. It may do everything.
    Server,
}

/// A hash of a token. The token cannot be computed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenDigest(pub [u8; 16]);

impl Caller {
    /// A client whose login has failed or whose token has expired. No entry has index 0.
    pub const INVALID: Caller = Caller::Login(0);

    /// The holder of a verified certificate. A common name that no user can have is anonymous.
    #[must_use]
    pub fn certificate(common_name: &str) -> Caller {
        match common_name.len() {
            1..=NAME_BYTES_MAX => Caller::Certificate(common_name.into()),
            _ => Caller::Anonymous,
        }
    }
}
