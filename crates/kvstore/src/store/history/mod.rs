//! The past of the keys. The tree of the keyspace holds only the newest version of each key, so the
//! present is read as fast as without a history. Each version names the change that wrote it, and
//! that change holds the version before: a read of the past follows this chain.
//!
//! ```text
//!   keys         a=3 ------------------------+         tombstones    b ---+
//!                                            v                            v
//!   changes    1: a, none -> 1    2: b, none -> 7    3: a, 1 -> 3    4: b, 7 -> deleted
//! ```

mod cursor;
mod log;
mod position;
mod read;
mod replaced;
#[cfg(feature = "server")]
mod version_log;
mod watch;

pub use self::cursor::{EventRef, LoadedPage, SelectedPage};
pub(super) use self::log::KEY_OVERHEAD_BYTES;
#[cfg(feature = "server")]
pub(crate) use self::version_log::VersionLog;
pub use self::watch::WatchReader;

use self::log::{Change, ChangeLog, DELETE_OVERHEAD_BYTES};
use super::digest::{Coverage, Digest};
use super::record::Record;
use super::reply::Revision;
use super::tree::{PREFETCHED_MAX, Tree};
use super::value::LoadError;
use arrayvec::ArrayVec;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::hint::black_box;

/// The revision of an empty store.
pub(super) const FIRST_REVISION: Revision = Revision(1);

/// The most changes and bytes that are freed at a time, which takes a few milliseconds.
const FREED_AT_ONCE_MAX: u64 = 16 * 1024;
const FREED_BYTES_AT_ONCE_MAX: u64 = 16 << 20;

/// A change above this size frees compacted ones itself, because a portion could not keep up.
const LARGE_CHANGE_BYTES: u64 = FREED_BYTES_AT_ONCE_MAX / (2 * FREE_EVERY_CHANGES);

/// After so many new changes, some compacted ones are freed.
const FREE_EVERY_CHANGES: u64 = 512;

/// So many versions of a key are fetched ahead. Those of a key that has more lie closer together.
const PREFETCHED_VERSIONS_MAX: usize = 64;

/// Invariants:
/// - from `first_kept` on, the log has every change of the revisions from `start.changes_from` on;
/// - a key that is deleted by its latest kept change has a tombstone, and no live key has one.
///
/// Changes below `first_kept`, and their tombstones, only wait to be freed. They are no part of the
/// replicated state, and neither are the numbers of changes: no answer depends on them.
#[derive(Clone, Debug)]
pub(super) struct History {
    start: HistoryStart,
    /// The revision of a strict compaction at or below [`FIRST_REVISION`]. It removed nothing, so
    /// `start` does not show it, but it must not succeed again.
    empty_compaction: Option<Revision>,
    first_kept: u64,
    /// The last revision whose changes were found to lack versions that they have replaced.
    without_replaced: Option<Revision>,
    log: ChangeLog,
    tombstones: Tree,
    /// Minutes since 1970, by the first revision that was proposed in each.
    minutes: OrdMap<Revision, u32>,
}

/// How far back a history reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HistoryStart {
    /// The oldest revision that can be read.
    pub(super) compacted: Revision,
    /// The oldest revision whose changes are kept: `compacted` or the one after it.
    pub(super) changes_from: Revision,
}

/// What a history holds, in numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistorySize {
    /// The oldest revision that can be read.
    pub compacted: Revision,
    /// How many changes it keeps.
    pub changes: u64,
    /// What they take in memory.
    pub bytes: u64,
    /// Compacted changes that this server still has in memory. Writes and compactions free them.
    pub unfreed: u64,
}

impl HistoryStart {
    /// With the changes of this revision.
    pub(super) fn at(revision: Revision) -> HistoryStart {
        HistoryStart { compacted: revision, changes_from: revision }
    }

    /// With the state that this revision has left, but not its changes.
    pub(super) fn after(revision: Revision) -> HistoryStart {
        HistoryStart { compacted: revision, changes_from: Revision(revision.0.saturating_add(1)) }
    }
}

impl History {
    /// Without a change. The first one gets the number `first`, which no record may name yet.
    pub(super) fn new(start: HistoryStart, first: u64) -> History {
        let (tombstones, minutes) = Default::default();
        let log = ChangeLog::starting_at(first);
        let (empty_compaction, without_replaced) = (None, None);
        History {
            start,
            empty_compaction,
            first_kept: first,
            without_replaced,
            log,
            tombstones,
            minutes,
        }
    }

    pub(super) fn start(&self) -> HistoryStart {
        self.start
    }

    pub(super) fn empty_compaction(&self) -> Option<Revision> {
        self.empty_compaction
    }

    pub(super) fn note_empty_compaction(&mut self, revision: Revision) {
        self.empty_compaction = Some(revision);
    }

    /// The number of the next change.
    pub(super) fn next_change(&self) -> u64 {
        self.log.end()
    }

    /// Appends a change. The tombstones must be up to date already.
    pub(super) fn record(&mut self, after: Record, before: Option<Record>) {
        let bytes = self.log.push(after, before);
        // Writes free twice as much as they add, so they cannot outrun the compactions.
        if self.log.end().is_multiple_of(FREE_EVERY_CHANGES) {
            self.free(2 * FREE_EVERY_CHANGES, FREED_BYTES_AT_ONCE_MAX);
        } else if bytes > LARGE_CHANGE_BYTES {
            self.free(2 * FREE_EVERY_CHANGES, 2 * bytes);
        }
    }

    /// A key was created.
    pub(super) fn record_create(&mut self, created: Record) {
        let tombstone = self.tombstones.remove(created.key());
        self.record(created, tombstone);
    }

    /// A key was deleted.
    pub(super) fn record_delete(&mut self, deleted: Record, revision: Revision) {
        let tombstone = Record::tombstone(deleted.key(), revision, self.next_change());
        self.tombstones.insert(tombstone.clone());
        self.record(tombstone, Some(deleted));
    }

    /// Appends a change of another store, which may have compacted the version that it replaced.
    pub(super) fn record_imported(&mut self, after: Record, replaced: Option<Record>) {
        let tombstone = self.tombstones.remove(after.key());
        if after.is_tombstone() {
            self.tombstones.insert(after.clone());
        }
        self.record(after, replaced.or(tombstone));
    }

    /// Adds a tombstone from a snapshot.
    pub(super) fn restore_tombstone(&mut self, tombstone: Record) {
        self.tombstones.insert(tombstone);
    }

    /// The revisions from this one on are of this minute.
    pub(super) fn mark_minute(&mut self, from: Revision, minute: u32) {
        self.minutes.insert(from, minute);
    }

    /// Lets the history begin no earlier than `start`. That takes no time; memory is freed in
    /// portions, one with each call.
    pub(super) fn compact(&mut self, start: HistoryStart) {
        let changes_from = self.start.changes_from.max(start.changes_from);
        let compacted = self.start.compacted.max(start.compacted);
        self.start = HistoryStart { compacted, changes_from };
        self.first_kept = self.first_change_of(changes_from);
        while let Some((oldest, _)) = self.minutes.get_min().copied()
            && self.minutes.get_prev(&changes_from).is_some_and(|(needed, _)| oldest < *needed)
        {
            self.minutes.remove(&oldest);
        }
        self.free(FREED_AT_ONCE_MAX, FREED_BYTES_AT_ONCE_MAX);
    }

    /// Frees the memory of at most `changes` compacted changes, and stops after `bytes`.
    fn free(&mut self, changes: u64, bytes: u64) {
        let (start, mut end) = (self.log.start(), self.first_kept.min(self.log.start() + changes));
        let bytes_end = self.log.bytes_before(start) + bytes;
        if self.log.bytes_before(end) > bytes_end {
            end = self.log.partition_point(|change| change.bytes_before < bytes_end);
        }
        self.log.remove_below(end, |Change { after, .. }| {
            // The key may have been created and deleted again since.
            let is_newest = |tombstone: &Record| tombstone.change() == after.change();
            if after.is_tombstone() && self.tombstones.get(after.key()).is_some_and(is_newest) {
                self.tombstones.remove(after.key());
            }
        });
    }

    /// The number of the first change of this revision, or of a later one.
    pub(super) fn first_change_of(&self, revision: Revision) -> u64 {
        self.log.partition_point(|change| change.revision() < revision)
    }

    pub(super) fn size(&self) -> HistorySize {
        let first = self.log.get(self.first_kept);
        HistorySize {
            compacted: self.start.compacted,
            changes: self.log.end() - self.first_kept,
            bytes: first.map_or(0, |first| self.log.total_bytes() - first.bytes_before),
            unfreed: self.first_kept - self.log.start(),
        }
    }

    pub(super) fn recorded_bytes(&self) -> u64 {
        self.log.total_bytes()
    }

    /// The memory of all changes, including compacted ones that are not freed yet.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.log.total_bytes() - self.log.bytes_before(self.log.start())
    }

    /// The part of [`memory_bytes`](Self::memory_bytes) that consists of stored values.
    pub(super) fn stored_bytes(&self) -> u64 {
        self.log.stored_bytes()
    }

    /// A lower bound of the same for the kept changes.
    pub(super) fn kept_stored_bytes_min(&self) -> u64 {
        self.stored_bytes().saturating_sub(self.memory_bytes() - self.size().bytes)
    }

    fn kept_changes(&self) -> impl Iterator<Item = &Change> {
        (self.first_kept..).map_while(|number| self.log.get(number))
    }

    /// The versions that the kept changes have replaced.
    pub(super) fn replaced_versions(&self) -> impl Iterator<Item = &Record> {
        self.kept_changes().filter_map(|change| change.before.as_ref())
    }

    /// The memory of the changes of the oldest readable revision, if they are kept.
    pub(super) fn oldest_revision_bytes(&self) -> u64 {
        let HistoryStart { compacted, changes_from } = self.start;
        if changes_from == compacted { self.bytes_of(compacted) } else { 0 }
    }

    /// An upper bound of what deleting these keys adds. A tombstone repeats its key.
    pub(super) fn delete_bytes_max(keys: u64, live_bytes: u64) -> u64 {
        keys * DELETE_OVERHEAD_BYTES + 2 * live_bytes
    }

    /// What the changes of one revision take.
    pub(super) fn bytes_of(&self, revision: Revision) -> u64 {
        let before = |revision| self.log.bytes_before(self.first_change_of(revision));
        before(Revision(revision.0 + 1)) - before(revision)
    }

    /// The latest revision whose changes must go for the rest to take at most `bytes_max`.
    pub(super) fn last_revision_beyond(&self, bytes_max: u64) -> Option<Revision> {
        let total_bytes = self.log.total_bytes();
        let fitting = self.log.partition_point(|it| total_bytes - it.bytes_before > bytes_max);
        self.kept(fitting - 1).map(Change::revision)
    }

    fn kept(&self, number: u64) -> Option<&Change> {
        self.log.get(number).filter(|_| number >= self.first_kept)
    }

    /// The place of a version's change among those that are kept, from 1; 0 if it is compacted.
    pub(super) fn kept_ordinal(&self, version: &Record) -> u64 {
        (version.change() + 1).saturating_sub(self.first_kept)
    }

    /// The version of the same key before this one, if the history has it.
    pub(super) fn version_before(&self, version: &Record) -> Option<&Record> {
        let before = self.kept(version.change())?.before.as_ref();
        before.filter(|before| !before.is_tombstone() || self.kept_ordinal(before) > 0)
    }

    /// The previous version that a watch reports with a change. As in etcd, a delete does not
    /// report a version that its own revision has put.
    #[inline]
    fn previous_for_watch<'a>(&'a self, change: &'a Change) -> Option<&'a Record> {
        let is_own = |version: &&Record| {
            change.after.is_tombstone() && version.state().mod_revision == change.revision()
        };
        let mut before = change.before.as_ref();
        while let Some(own) = before.filter(is_own) {
            before = self.version_before(own);
        }
        before.and_then(Record::live)
    }

    /// Has the processor fetch the latest versions of these keys. Each step along one key waits for
    /// memory twice; side by side, all keys wait together.
    pub(super) fn prefetch_versions<'a>(
        &'a self,
        mut versions: ArrayVec<&'a Record, PREFETCHED_MAX>,
    ) {
        for _ in 0..PREFETCHED_VERSIONS_MAX {
            black_box(versions.iter().fold(0, |sum, version| sum ^ version.touch_value()));
            let changes = versions.iter().filter_map(|version| self.kept(version.change()));
            versions = changes.filter_map(|change| change.before.as_ref()).collect();
            if versions.is_empty() {
                return;
            }
        }
    }

    /// The keys whose latest change is a delete that is kept, ascending.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = &Record> {
        self.tombstones.iter().filter(|tombstone| self.kept_ordinal(tombstone) > 0)
    }

    fn minute_of(&self, revision: Revision) -> Option<u32> {
        self.minutes.get_prev(&revision).map(|(_, minute)| *minute)
    }

    pub(super) fn minutes(&self) -> impl ExactSizeIterator<Item = (Revision, u32)> {
        self.minutes.iter().map(|(from, minute)| (*from, *minute))
    }

    /// Feeds all that is replicated. A value is fed where it is replaced, or with the live keys.
    pub(super) fn digest(&self, digest: &mut Digest, coverage: Coverage) -> Result<(), LoadError> {
        digest.word(self.start.compacted.0);
        digest.word(self.start.changes_from.0);
        digest.word(self.size().changes);
        let changes_from = |first: u64| (first..).map_while(|number| self.log.get(number));
        for (change, number) in changes_from(self.first_kept).zip(self.first_kept..) {
            if number.is_multiple_of(PREFETCHED_MAX as u64) {
                for Change { after, before, .. } in changes_from(number).take(PREFETCHED_MAX) {
                    black_box((after.touch(), before.as_ref().map(Record::touch_value)));
                }
            }
            digest.bytes(change.after.key());
            change.after.state().digest(digest);
            if let Some(before) = change.before.as_ref().and_then(Record::live) {
                before.digest_without_key(digest, coverage)?;
            }
        }
        for (from, minute) in self.minutes() {
            digest.word(from.0);
            digest.word(minute.into());
        }
        if let Some(revision) = self.empty_compaction {
            digest.word(revision.0);
        }
        Ok(())
    }
}
