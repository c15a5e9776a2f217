//! The feed of committed log entries, which a continuous backup reads.
//! Archives contain [`Changes`] in this encoding.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message};
use super::response::EntryKind;
use crate::store::Revision;
use crate::store::codec::{self, DecodeError};

/// Bounds the memory of decoded [`Changes`].
const LIST_MAX: usize = 1 << 19;

/// Requests a [`FeedPage`], as a linearizable read. Any server may respond.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRequest {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// The index of the last entry that the client has.
    pub after: u64,
    /// The last entry that the client would still have after a crash. The log is kept from there.
    pub durable: u64,
}

/// The entries that follow the requested index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    /// The ID of the cluster.
    pub cluster_id: [u8; 16],
    /// The last entry that the server has applied, and the time of this request.
    pub present: Moment,
    /// The term of the requested entry. It is `None` if the log does not reach back to it, or if it
    /// is after `present`. The page is then empty.
    pub after_term: Option<u64>,
    /// The [checksum](FeedEntry::checksum) of the requested entry, unless the log starts after it.
    pub after_checksum: Option<u32>,
    /// The entries.
    pub changes: Changes,
}

/// Consecutive entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes {
    /// The entries, in the order of the log.
    #[serde(deserialize_with = "codec::at_most::<LIST_MAX, _, _>")]
    pub entries: Vec<FeedEntry>,
    /// When the server had applied some of them, in the same order.
    #[serde(deserialize_with = "codec::at_most::<LIST_MAX, _, _>")]
    pub moments: Vec<Moment>,
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEntry {
    /// Its term.
    pub term: u64,
    /// What its payload is.
    pub kind: EntryKind,
    /// The command or the configuration.
    pub payload: Bytes,
}

/// A state of the store, and a time at which it had been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The last applied entry.
    pub index: u64,
    /// The revision after that entry.
    pub revision: Revision,
    /// Milliseconds since the Unix epoch, on the clock of the server.
    pub time_ms: u64,
}

impl FeedEntry {
    /// The CRC-32 of its payload.
    #[must_use]
    pub fn checksum(&self) -> u32 {
        crc32fast::hash(&self.payload)
    }
}

impl Changes {
    /// Appends them in the encoding of a page.
    pub fn encode(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    /// Decodes the result of [`encode`](Self::encode).
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Changes, DecodeError> {
        codec::exact("Changes", bytes)
    }
}

impl Message for FeedRequest {
    const KIND: Kind = Kind::FEED;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<FeedRequest, DecodeError> {
        codec::exact("FeedRequest", body)
    }
}

impl Message for FeedPage {
    const KIND: Kind = Kind::FEED_PAGE;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<FeedPage, DecodeError> {
        codec::exact("FeedPage", body)
    }
}
