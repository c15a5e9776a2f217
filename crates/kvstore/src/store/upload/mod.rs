//! Transactions that do not fit in one log entry.
//!
//! A server encodes such a transaction, proposes all but its last piece as [`UploadPart`]s, and
//! then proposes a [`LargeTxn`] with the last piece. That entry joins the pieces and executes the
//! transaction, so it is atomic like any other. No entry is large enough to delay a heartbeat, and
//! the event loop never decodes the transaction. A transaction that is deeply nested or
//! [may change a key twice](NestedTxn::may_change_a_key_twice) takes this path whatever its size.
//!
//! Larger entries would delay heartbeats on a slow link, and every member would need frames and
//! segments of that size. Only etcd's API uploads, because a retry by a client of another protocol
//! would need an upload ID that the client chooses.
//!
//! This file has the commands, and `table` keeps the parts until they are used.

#[cfg(feature = "service")]
mod table;

use std::fmt;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

#[cfg(feature = "service")]
pub use self::table::{UPLOAD_MINUTES_MAX, UPLOADS_MAX};
#[cfg(feature = "service")]
pub(super) use self::table::{UploadRecord, Uploads};
use super::codec;
use super::command::{CommandLimits, Invalid, KEY_BYTES_MAX};
use super::extension::Extension;
use super::nested::{LARGE_ITEMS_MAX, NestedTxn, Step};
use super::range::Keys;

/// The highest limit that a server can have for a write of etcd's API, and so the largest value.
pub const REQUEST_BYTES_MAX: u32 = 32 << 20;

/// The size of the pieces into which servers split a transaction.
pub const PART_BYTES: usize = 1 << 20;

/// Identifies an upload. It is random, and no client can name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadId(pub [u8; 16]);

/// A piece of an encoded [`TxnPayload`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadPart {
    /// The upload that it continues, or starts if `offset` is 0.
    pub upload: UploadId,
    /// The total size of the earlier parts.
    pub offset: u64,
    /// The piece.
    pub bytes: Bytes,
}

/// Executes the transaction whose encoding is an upload followed by `last`, and ends that upload.
/// If a part is missing, nothing is executed, and the result is
/// [`Applied::Recorded`](super::Applied::Recorded).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeTxn {
    /// The last piece. Its offset is 0 if it is the only one.
    pub last: UploadPart,
    /// The number of puts that have a value, for the leader's quota.
    pub set_count: u32,
    /// The number of puts that keep the value of their key, for the same purpose.
    pub kept_value_count: u32,
}

/// What the pieces encode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnPayload {
    /// The transaction.
    pub txn: NestedTxn,
    /// Keys whose previous values the response will contain. The caller must be allowed to read
    /// them.
    #[serde(deserialize_with = "codec::at_most::<LARGE_ITEMS_MAX, _, _>")]
    pub reads: Vec<Keys>,
}

impl TxnPayload {
    /// Checks the transaction against the limits of a server. The default limits for values and
    /// commands describe one log entry, so they apply only if they were lowered.
    ///
    /// # Errors
    /// The transaction is malformed, or exceeds a limit.
    pub fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        let default = CommandLimits::default();
        let mut limits = *limits;
        if limits.value_bytes_max == default.value_bytes_max {
            limits.value_bytes_max = REQUEST_BYTES_MAX;
        }
        if limits.command_bytes_max < default.command_bytes_max {
            let (bytes, bytes_max) =
                (codec::encoded_bytes(&self.txn) as u64, limits.command_bytes_max);
            if bytes > u64::from(bytes_max) {
                return Err(Invalid::TooLarge { part: "request", bytes, bytes_max });
            }
        }
        self.txn.validate_large(&limits)
    }

    /// The commands that execute the transaction. Each must be applied before the next is proposed.
    #[must_use]
    pub fn split(&self, upload: UploadId, part_bytes: usize) -> (Vec<Extension>, Extension) {
        let mut encoded = BytesMut::with_capacity(codec::encoded_bytes(self));
        codec::append(&mut encoded, self);
        let mut last = UploadPart { upload, offset: 0, bytes: encoded.freeze() };
        let mut parts = Vec::new();
        while last.bytes.len() > part_bytes {
            let bytes = last.bytes.split_to(part_bytes);
            parts.push(Extension::UploadPart(UploadPart { upload, offset: last.offset, bytes }));
            last.offset += part_bytes as u64;
        }
        let (mut set_count, mut kept_value_count) = (0, 0);
        for step in self.txn.steps() {
            set_count += u32::from(matches!(step, Step::Put { value: Some(_), .. }));
            kept_value_count += u32::from(matches!(step, Step::Put { value: None, .. }));
        }
        (parts, Extension::LargeTxn(LargeTxn { last, set_count, kept_value_count }))
    }

    /// Decodes the joined pieces. Returns `None` unless they are a transaction that can be applied.
    #[must_use]
    pub fn from_bytes(encoded: &[u8]) -> Option<TxnPayload> {
        let payload: TxnPayload = codec::exact("a transaction", encoded).ok()?;
        let limits = CommandLimits {
            key_bytes_max: KEY_BYTES_MAX,
            value_bytes_max: REQUEST_BYTES_MAX,
            command_bytes_max: u32::MAX,
        };
        payload.txn.validate_large(&limits).is_ok().then_some(payload)
    }
}

#[cfg(feature = "service")]
impl UploadPart {
    /// An upper bound of the size of a value, if only the last piece follows this one.
    pub(super) fn value_bytes_max(&self) -> u64 {
        self.offset.saturating_add((self.bytes.len() + PART_BYTES) as u64)
    }
}

impl LargeTxn {
    /// Whether the transaction puts no key.
    #[must_use]
    pub fn only_deletes(&self) -> bool {
        self.set_count == 0 && self.kept_value_count == 0
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl fmt::Display for UploadPart {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UploadPart { upload, offset, bytes } = self;
        write!(formatter, "upload {upload}: {} bytes at offset {offset}", bytes.len())
    }
}

impl fmt::Display for LargeTxn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "txn that ends {}", self.last)
    }
}
