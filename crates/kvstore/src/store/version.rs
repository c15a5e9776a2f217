//! Versions of keys as they leave the store: owned, and in pages of a bounded size.

use super::lease::LeaseId;
use super::reply::{EntryRef, KeyState, Revision};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A key as one write has left it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyVersion {
    /// Its numbers. After a delete, version and create revision are 0.
    pub state: KeyState,
    /// The key.
    pub key: Bytes,
    /// The value; empty after a delete, or if it was not asked for.
    pub value: Bytes,
    /// The lease that the key is on.
    pub lease: Option<LeaseId>,
}

impl From<EntryRef<'_>> for KeyVersion {
    fn from(EntryRef { key, value, state, lease }: EntryRef<'_>) -> KeyVersion {
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        KeyVersion { state, key, value, lease }
    }
}

/// Identifies the value of one version of a key, on every member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueName {
    /// The key, or its first [`KEY_BYTES_MAX`](Self::KEY_BYTES_MAX) bytes.
    pub key: Bytes,
    /// The revision that wrote it.
    pub revision: Revision,
    /// The length of the value.
    pub length: u32,
    /// The CRC-32 of the value.
    pub checksum: u32,
}

impl ValueName {
    /// A key can be larger than a frame.
    pub const KEY_BYTES_MAX: usize = 64 << 10;
}

/// A place in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryPosition {
    /// The revision.
    pub revision: Revision,
    /// So many changes of that revision lie before it.
    pub offset: u64,
}

impl HistoryPosition {
    /// Before the first change of a revision.
    pub fn start_of(revision: Revision) -> HistoryPosition {
        HistoryPosition { revision, offset: 0 }
    }
}

/// Changes of some keys, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPage {
    /// The first revision whose changes the store has.
    pub oldest: Revision,
    /// The revision up to which this page and those after it go.
    pub through: Revision,
    /// Each change, with its minute since 1970 if a leader has marked one.
    pub changes: Vec<(KeyVersion, Option<u32>)>,
    /// Where the next page begins; `None` if this is the last.
    pub next: Option<HistoryPosition>,
}

/// What is left for one page. It bounds the size of an answer, and how long other requests wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageBudget {
    /// Keys, versions or changes that may be looked at.
    pub steps: u64,
    /// Bytes that may be returned. The last entry of a page may exceed them.
    pub bytes: u64,
}

impl Default for PageBudget {
    fn default() -> PageBudget {
        PageBudget { steps: 10_000, bytes: 256 << 10 }
    }
}

impl PageBudget {
    /// Pays for some steps, which return a key and a value of this size or nothing. Returns false
    /// if the page is full.
    #[cfg(feature = "service")]
    pub(super) fn take(&mut self, steps: u64, entry_bytes: Option<u64>) -> bool {
        /// Three numbers, two lengths, a lease and a minute.
        const ENTRY_OVERHEAD_BYTES_MAX: u64 = 56;
        if self.steps == 0 || self.bytes == 0 {
            return false;
        }
        let bytes = entry_bytes.map_or(0, |bytes| bytes + ENTRY_OVERHEAD_BYTES_MAX);
        self.steps = self.steps.saturating_sub(steps);
        self.bytes = self.bytes.saturating_sub(bytes);
        true
    }
}
