//! The envelope in which the leader records who has requested a command.
//!
//! ```text
//! u8 version (4) | Envelope in postcard | a command of version 1, 2 or 3
//! ```
//!
//! A command without an envelope is anonymous. No client can submit an envelope.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::caller::Caller;
use crate::store::codec;
use crate::store::command::assemble;
use crate::store::nested::NESTED_ITEMS_MAX;
use crate::store::range::Keys;

/// The first byte of a command that has an envelope.
pub(in crate::store) const ENVELOPE_VERSION: u8 = 4;

/// What authorization needs to know about a command in addition to the command itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// Who has requested the command.
    pub caller: Caller,
    /// The command is in a session of a member, which forwards the writes of all its clients.
    pub is_forwarded: bool,
    /// Keys whose previous values the response will contain.
    #[serde(deserialize_with = "codec::at_most::<NESTED_ITEMS_MAX, _, _>")]
    pub reads: Vec<Keys>,
}

impl Envelope {
    /// Puts a command into this envelope.
    #[must_use]
    pub fn wrap(&self, command: &[u8]) -> Bytes {
        assemble(Some(self), None, command)
    }
}
