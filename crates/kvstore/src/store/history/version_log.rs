//! All versions of all keys in the order of their revisions, which is how etcd stores them.

use super::{FIRST_REVISION, History};
use crate::store::record::Record;
use crate::store::{Revision, Store};

/// The versions that reads and watches from the oldest revision on can see.
#[derive(Debug)]
pub(crate) struct VersionLog<'a> {
    /// The versions whose changes are compacted, by revision and key.
    base: Vec<&'a Record>,
    history: Option<&'a History>,
    compacted: Option<Revision>,
}

impl Store {
    /// Takes a word of memory for each key that is older than the history.
    pub(crate) fn version_log(&self) -> VersionLog<'_> {
        let history = self.keyspace.history();
        // In etcd, a watch may start at the compacted revision, so its changes should be complete.
        // They are not if there is no history at all, but no later revision can be named.
        let oldest = self.keyspace.history_start().changes_from.min(self.revision());
        let compacted = Some(oldest).filter(|it| *it > FIRST_REVISION);
        let changes = history.into_iter().flat_map(History::kept_changes);
        let replaced = changes.filter(|change| change.revision() > oldest);
        let replaced = replaced.filter_map(|change| change.before.as_ref());
        let is_base = |version: &&Record| {
            !version.is_tombstone() && history.is_none_or(|it| it.kept_ordinal(version) == 0)
        };
        let mut base =
            Vec::from_iter(self.keyspace.records().iter().chain(replaced).filter(is_base));
        base.sort_unstable_by_key(|version| (version.state().mod_revision, version.key()));
        let compacted = compacted.or(self.keyspace.last_compaction());
        VersionLog { base, history, compacted }
    }
}

impl<'a> VersionLog<'a> {
    /// The revision of the last compaction, if there was one.
    pub(crate) fn compacted(&self) -> Option<Revision> {
        self.compacted
    }

    /// A delete has the version 0.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &'a Record> {
        let changes = self.history.into_iter().flat_map(History::kept_changes);
        self.base.iter().copied().chain(changes.map(|change| &change.after))
    }
}
