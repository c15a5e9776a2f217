//! The `delimiter` of a list, which folds keys into prefixes as a file system shows directories.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::url::Query;

const BYTES_MAX: usize = 64;

/// It is part of the format of cursors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Delimiter {
    bytes: Bytes,
    /// The length of the list's prefix, in which delimiters do not count.
    prefix_length: usize,
}

impl Delimiter {
    /// Returns the delimiter of a request. An empty one is the same as none.
    pub(super) fn parse(query: &Query) -> Result<Option<Delimiter>, Error> {
        let prefix_length = query.get("prefix").or(query.get("key")).map_or(0, Bytes::len);
        let bytes = query.get("delimiter").cloned().unwrap_or_default();
        match bytes.len() {
            0 => Ok(None),
            1..=BYTES_MAX => Ok(Some(Delimiter { bytes, prefix_length })),
            length => Err(Error::usage(format!(
                "the delimiter is too long: {length} bytes, limit {BYTES_MAX}"
            ))),
        }
    }

    /// Whether [`parse`](Self::parse) can have returned it.
    pub(super) fn is_valid(&self) -> bool {
        (1..=BYTES_MAX).contains(&self.bytes.len())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the key up to the end of its first delimiter after the list's prefix, if it has one.
    pub(super) fn fold<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let mut windows = key.get(self.prefix_length..)?.windows(self.bytes.len());
        let at = windows.position(|window| self.bytes == window)?;
        key.get(..self.prefix_length + at + self.bytes.len())
    }
}
