//! What a store with [value files](crate::value_files) adds: the size of its checkpoints, and the
//! repair of a damaged value with the copy of another member.

use std::sync::Arc;

use bytes::Bytes;

use super::history::History;
use super::{FeatureLevel, KeyRange, Order, Record, Store, ValueName, View};
use crate::value_files::{REFERENCE_BYTES_MAX, StoredValue, ValueFiles};

/// What a checkpoint says about each file, as a part of the smallest usual file.
const FILE_LIST_DIVISOR: u64 = 1024;

/// A message shows this much of a key.
const LABEL_BYTES_MAX: usize = 200;

impl Store {
    /// Lets `files` keep the large values of later writes. From then on, read this store only
    /// through the methods that return a [`Record`] or can fail.
    #[doc(hidden)]
    #[must_use]
    pub fn with_value_files(mut self, files: Arc<ValueFiles>) -> Store {
        self.keyspace.files = Some(files);
        self
    }

    /// Where its large values are kept.
    #[doc(hidden)]
    pub fn value_files(&self) -> Option<&Arc<ValueFiles>> {
        self.keyspace.files.as_ref()
    }

    /// The same, if it may write files. Until the level has risen, an older program must be able to
    /// open the directory, so all values stay in memory.
    #[inline]
    pub(crate) fn writable_files(&self) -> Option<&Arc<ValueFiles>> {
        self.value_files().filter(|_| self.level >= FeatureLevel::LARGE)
    }

    /// The stored values of all versions that a snapshot contains.
    pub(crate) fn stored_values(&self) -> impl Iterator<Item = &Arc<StoredValue>> {
        let replaced = self.keyspace.history().into_iter().flat_map(History::replaced_versions);
        self.keyspace.records().iter().chain(replaced).filter_map(Record::stored)
    }

    /// The files that the next snapshot would refer to. A small store has none.
    pub(crate) fn checkpoint_files(&self) -> Option<&Arc<ValueFiles>> {
        self.writable_files().filter(|files| files.file_bytes() > 0 || files.can_flush())
    }

    /// The bytes of the history that the next snapshot would contain.
    pub(crate) fn snapshot_history_bytes(&self) -> u64 {
        let Some(history) = self.keyspace.history() else { return 0 };
        history.size().bytes
            - self.checkpoint_files().map_or(0, |_| history.kept_stored_bytes_min())
    }

    /// An upper bound of the next snapshot, without the values that are in files.
    pub(crate) fn checkpoint_bytes_max(&self) -> u64 {
        let (Some(files), Some(history)) = (self.checkpoint_files(), self.keyspace.history())
        else {
            return self.records_bytes_max();
        };
        let stored_bytes = self.keyspace.stored_bytes() + history.kept_stored_bytes_min();
        let references = (self.keyspace.len() + history.size().changes) * REFERENCE_BYTES_MAX;
        self.records_bytes_max() - stored_bytes
            + references
            + files.file_bytes() / FILE_LIST_DIVISOR
    }

    /// The disk space that the next snapshot needs, even if the disk is full by then.
    pub(crate) fn snapshot_space_bytes(&self) -> u64 {
        self.checkpoint_bytes_max() + self.checkpoint_files().map_or(0, |it| it.reserve_bytes())
    }

    /// The part of that space without which the snapshot itself still fits.
    pub(crate) fn working_bytes(&self) -> u64 {
        self.checkpoint_files()
            .map_or(0, |it| it.reserve_bytes().saturating_sub(it.pending_bytes()))
    }

    /// The versions whose values cannot be read.
    #[doc(hidden)]
    pub fn damaged_versions(&self) -> Vec<Record> {
        let values = self.value_files().map(|files| files.unreadable()).unwrap_or_default();
        values.into_iter().map(Record::of_stored).collect()
    }
}

impl View {
    /// The version that another member wants a copy of. It takes time in proportion to the later
    /// versions of that key.
    #[doc(hidden)]
    pub fn find_version(&self, name: &ValueName) -> Option<&Record> {
        let history = self.keyspace.history();
        let is_whole = name.key.len() < ValueName::KEY_BYTES_MAX;
        let keys = KeyRange::prefix(name.key.clone());
        let newest = self.keyspace.newest_versions(&keys, Order::Ascending);
        // A transaction can replace a version that it has written, so revisions can repeat.
        let versions = newest.take(if is_whole { 1 } else { usize::MAX }).flat_map(|newest| {
            std::iter::successors(Some(newest), |version| history?.version_before(version))
                .skip_while(|version| version.state().mod_revision > name.revision)
                .take_while(|version| version.state().mod_revision == name.revision)
        });
        versions.into_iter().find(|version| version.value_name() == *name)
    }
}

impl Record {
    /// Identifies the value on every member.
    #[must_use]
    pub fn value_name(&self) -> ValueName {
        let key = self.key().get(..ValueName::KEY_BYTES_MAX).unwrap_or(self.key());
        ValueName {
            key: Bytes::copy_from_slice(key),
            revision: self.state().mod_revision,
            length: self.value_len() as u32,
            checksum: self.value_checksum(),
        }
    }

    /// The key and the revision, for a message.
    pub(crate) fn label(&self) -> String {
        let key = self.key().get(..LABEL_BYTES_MAX).unwrap_or(self.key());
        let more = if key.len() < self.key().len() { "..." } else { "" };
        let revision = self.state().mod_revision;
        match str::from_utf8(key) {
            Ok(text) => format!("key {text:?}{more} at revision {revision}"),
            Err(_) => format!("key \"{}\"{more} at revision {revision}", key.escape_ascii()),
        }
    }

    /// Whether the last read of its value has failed, and no repair has succeeded since.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.stored().is_some_and(|value| value.is_unreadable())
    }

    /// Records that no member has supplied the damaged value, so that requests stop retrying.
    pub(crate) fn on_repair_failed(&self) {
        self.stored().inspect(|value| value.on_repair_failed());
    }

    /// Replaces a damaged value. Returns false, and changes nothing, unless `value` has the length
    /// and the checksum of the original.
    pub fn repair(&self, value: &[u8]) -> bool {
        self.stored().is_some_and(|stored| stored.repair(value))
    }
}
