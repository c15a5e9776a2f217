//! What fills a store: the largest prefixes and keys, as a tree.

#[cfg(feature = "service")]
mod measure;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::command::KEY_BYTES_MAX;
use super::reply::Revision;

/// A name in a report is cut after this many bytes, and then ends with `...`.
pub const NAME_BYTES_MAX: usize = 512;

/// Which part of the tree is wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    /// The root of the tree.
    pub prefix: Bytes,
    /// What ends a prefix.
    pub delimiter: Bytes,
    /// The number of levels below the root.
    pub depth: u32,
    /// The number of prefixes and keys below the root, on all levels together.
    pub limit: u32,
}

/// The size of some keys. Bytes are those of keys and uncompressed values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The number of current keys.
    pub keys: u64,
    /// The size of the current versions.
    pub live_bytes: u64,
    /// The size of the versions that were replaced or deleted, and are not compacted.
    pub history_bytes: u64,
}

/// What a row stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RowKind {
    /// All keys that start with its name.
    Prefix,
    /// One key.
    Key,
    /// The keys of the prefix with its name that no other row below that prefix has.
    Others,
}

/// One line of the tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRow {
    /// Its level. The root has 0.
    pub depth: u32,
    /// What it stands for.
    pub kind: RowKind,
    /// The whole prefix or key.
    pub name: Bytes,
    /// Its size.
    pub usage: Usage,
}

/// The tree at one revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// The revision of the store.
    pub revision: Revision,
    /// The root comes first. Each prefix is followed by its parts, the largest first.
    pub rows: Vec<UsageRow>,
}

impl UsageQuery {
    /// The default `depth`. It shows the resource types of Kubernetes.
    pub const DEPTH_DEFAULT: u32 = 2;
    /// The default `limit`.
    pub const LIMIT_DEFAULT: u32 = 30;

    /// Checks the bounds of the fields.
    ///
    /// # Errors
    /// The text names the field and its range.
    pub fn validate(&self) -> Result<(), String> {
        let bounds = [
            ("the length of the prefix", self.prefix.len() as u64, 0, KEY_BYTES_MAX.into()),
            ("the length of the delimiter", self.delimiter.len() as u64, 1, 64),
            ("the depth", self.depth.into(), 0, 16),
            ("the limit", self.limit.into(), 1, 1000),
        ];
        match bounds.into_iter().find(|(_, value, min, max)| !(*min..=*max).contains(value)) {
            Some((name, _, min, max)) => Err(format!("{name} must be from {min} to {max}")),
            None => Ok(()),
        }
    }
}

impl Usage {
    /// The live and the history bytes together.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }
}
