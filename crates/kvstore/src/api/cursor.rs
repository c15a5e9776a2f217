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
/// It is valid on every server of the same cluster, until the revision is compacted. Servers keep
/// no state for a cursor.
///
/// A cursor converts to and from hexadecimal text with `to_string` and `parse`. Anyone can forge
/// such text, so a parsed cursor cannot choose the keys or the revision: pass it to
/// [`List::resume`](crate::List::resume), on the list that it continues.
#[derive(Clone, Debug)]
pub struct Cursor {
    pub(super) scan: Scan,
    pub(super) at: PinnedRevision,
    /// Whether the program has chosen the range, or vouches for it.
    pub(super) is_trusted: bool,
}

/// A cursor equals the one that is parsed from its text.
impl PartialEq for Cursor {
    fn eq(&self, other: &Cursor) -> bool {
        (&self.scan, self.at) == (&other.scan, other.at)
    }
}

impl Eq for Cursor {}

impl Cursor {
    /// The beginning of a list. Later pages are linearizable unless their caller says otherwise.
    pub(super) fn new(scan: Scan, at: PinnedRevision) -> Cursor {
        let scan = Scan { consistency: Consistency::Linearizable, ..scan };
        Cursor { scan, at, is_trusted: true }
    }

    /// Lets a parsed cursor choose the revision, and with
    /// [`Client::list_from`](crate::Client::list_from) also the keys. Use it only if the source of
    /// the text may read all that it can then choose, including deleted values.
    #[must_use]
    pub fn trusted(self) -> Cursor {
        Cursor { is_trusted: true, ..self }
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
        let scan = Scan { selection, content, order, limit, after, consistency };
        Some(Cursor { scan, at, is_trusted: false })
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
