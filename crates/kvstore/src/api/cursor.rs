//! Where the next page of a list begins, as a value that can leave the program.

use super::error::Error;
use crate::client::Scan;
use crate::wire::Message;
use crate::wire::query::{PinnedRevision, ScanAt};
use crate::wire::request::{self, Consistency, Content, Route};
use bytes::{BufMut, Bytes, BytesMut};
use std::fmt;
use std::str::FromStr;

/// The first byte of a cursor, which lets its form change.
const VERSION: u8 = 1;

/// A position in a paginated list: its range, order, page size, revision and last key read.
///
/// [`Client::list_from`](crate::Client::list_from) continues the list through any server of the
/// same cluster, until the revision is compacted. Servers keep no state for a cursor.
///
/// A cursor converts to and from hexadecimal text with `to_string` and `parse`. It is neither
/// encrypted nor signed: a service that accepts cursors from untrusted callers lets them read any
/// key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(super) scan: Scan,
    pub(super) at: PinnedRevision,
}

impl Cursor {
    /// The beginning of a list. Later pages are linearizable unless their caller says otherwise.
    pub(super) fn new(scan: Scan, at: PinnedRevision) -> Cursor {
        Cursor { scan: Scan { consistency: Consistency::Linearizable, ..scan }, at }
    }

    /// The same list after this key, if one was read.
    pub(super) fn after(mut self, key: Option<&Bytes>) -> Cursor {
        // A slice would keep all that was read with it.
        self.scan.after = key.map(|key| Bytes::copy_from_slice(key)).or(self.scan.after);
        self
    }

    /// Returns whether the list omits values.
    #[must_use]
    pub fn is_keys_only(&self) -> bool {
        self.scan.content == Content::KeysOnly
    }

    fn decode(text: &str) -> Option<Cursor> {
        let (pairs, []) = text.trim().as_bytes().as_chunks() else { return None };
        let digit = |digit: u8| char::from(digit).to_digit(16);
        let byte = |&[high, low]: &[u8; 2]| u8::try_from(digit(high)? * 16 + digit(low)?).ok();
        let bytes: Vec<u8> = pairs.iter().map(byte).collect::<Option<_>>()?;
        let (content, checksum) = bytes.split_last_chunk()?;
        let is_intact = crc32fast::hash(content).to_le_bytes() == *checksum;
        let body = content.strip_prefix(&[VERSION]).filter(|_| is_intact)?;
        let ScanAt { at, scan } = ScanAt::decode_body(&Bytes::copy_from_slice(body)).ok()?;
        let request::Scan { selection, content, order, limit, after, .. } = *scan;
        let consistency = Consistency::Linearizable;
        Some(Cursor { scan: Scan { selection, content, order, limit, after, consistency }, at })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = BytesMut::from(&[VERSION][..]);
        let scan = Box::new(self.scan.clone().into_request(Route::Any));
        ScanAt { at: self.at, scan }.encode_body(&mut bytes);
        bytes.put_u32_le(crc32fast::hash(&bytes));
        write!(formatter, "{bytes:x}")
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Cursor, Error> {
        let problem = "invalid or incomplete cursor; copy it exactly from the previous page";
        Cursor::decode(text).ok_or_else(|| Error::usage(problem))
    }
}
