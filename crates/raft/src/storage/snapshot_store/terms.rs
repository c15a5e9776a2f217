//! The terms that precede a snapshot. A log shows that it has forked from another by the terms of
//! its entries (see `node/replication/fork.rs`), and this keeps that evidence after a compaction.
//!
//! A list has no gaps: each of its terms covers the entries up to the next one, and the last term
//! covers them up to the end of the snapshot. The entries before the first term are unknown.

use super::{SnapshotStore, part_name};
use crate::node::{Position, SnapshotId, TermTags};
use crate::storage::snapshot_file::{SnapshotHeader, TERMS_MAX};

impl SnapshotStore {
    /// Returns a store that records the terms up to `end` in the snapshot that it writes. `in_log`
    /// has the first entry of each term in the log. The compacted terms come from existing
    /// snapshots.
    pub(crate) fn recording_terms(
        self,
        in_log: Vec<Position>,
        mut tags: TermTags,
        end: Position,
    ) -> Self {
        // An unreadable header only shortens the list.
        let stored = self.list().unwrap_or_default();
        let headers = stored.into_iter().filter_map(|stored| self.header(stored).ok());
        let first = in_log.first().map_or(end.index.next(), |first| first.index);
        let headers = headers.filter(|header| header.id.position.index.next() >= first);
        let headers = headers.inspect(|header| tags.merge(&header.tags));
        let mut terms = Vec::from_iter(headers.flat_map(|header| header.terms).chain(in_log));
        terms.retain(|position| position.index <= end.index);
        terms.sort_unstable_by_key(|position| position.index);
        terms.dedup_by_key(|position| position.term);
        terms.drain(..terms.len().saturating_sub(TERMS_MAX));
        Self { terms, tags, ..self }
    }

    /// Whether the snapshot that is being received comes from a log without the entry `committed`,
    /// or with other `tags`. This must be checked before the file gets its final name, because
    /// startup installs such files.
    pub(crate) fn is_forked(
        &self,
        snapshot: SnapshotId,
        committed: Position,
        tags: &TermTags,
    ) -> bool {
        let name = part_name(snapshot);
        let file = self.disk.open(&name).ok();
        // `finish_receiving` rejects a file whose header is damaged.
        let header = file.and_then(|file| SnapshotHeader::read(file.as_ref(), &name).ok());
        let header = header.filter(|header| header.id == snapshot);
        let (terms, its_tags) = header.map(|it| (it.terms, it.tags)).unwrap_or_default();
        match terms.iter().rfind(|first| first.index <= committed.index) {
            _ if tags.is_forked_from(&its_tags) => true,
            // The log of the snapshot ends before that entry.
            _ if snapshot.position.index < committed.index => false,
            Some(first) => first.term != committed.term,
            // Terms never decrease along a log.
            None => terms.first().unwrap_or(&snapshot.position).term < committed.term,
        }
    }
}
