//! When a server writes a snapshot of its own state machine, and how much of the log it then
//! compacts (dissertation 5.1).
//!
//! 1. When a snapshot is due, the node gives its owner the position of the last applied entry and
//!    the configuration at that position.
//! 2. The owner writes the snapshot, makes it durable, reads it back, and reports it to the node.
//! 3. The node compacts the log, at most up to that position.
//!
//! A snapshot contains only applied entries, which are committed, so no later leader can contradict
//! it. The log is compacted only in step 3, so after a crash at any point every entry is still in
//! the log or is covered by a durable snapshot.

use crate::node::Node;
use crate::node::actions::{SnapshotOffer, SnapshotPoint};
use crate::node::replication::Entries;
use crate::node::role::Role;
use crate::node::types::{Index, Position, SnapshotId};

impl Node {
    /// Counts entries that were passed to the state machine toward the next snapshot.
    pub(in crate::node) fn count_applied(&mut self, entries: &Entries) {
        if self.snapshots.byte_offsets.add_unmarked(entries.bytes()) {
            return;
        }
        for entry in entries {
            self.snapshots.byte_offsets.add(entry.index, entry.bytes());
        }
    }

    /// Starts a snapshot if one is due, and returns its position and configuration. The state
    /// machine must have applied every entry that it was given, so that its state corresponds
    /// exactly to that position.
    pub(in crate::node) fn take_snapshot_point(&mut self) -> Option<SnapshotPoint> {
        let applied = self.applied;
        let snapshots = &mut self.snapshots;
        let due_at_bytes =
            snapshots.due_at_bytes.saturating_add(snapshots.postponed_bytes.unwrap_or(0));
        let due = snapshots.wanted || snapshots.byte_offsets.total_bytes() >= due_at_bytes;
        let idle = snapshots.writing.is_none() && snapshots.may_apply();
        if !due || !idle || self.applying != applied || !snapshots.is_useful(applied) {
            return None;
        }
        let position = Position { index: applied, term: self.log.term(applied)? };
        snapshots.writing = Some((position, snapshots.byte_offsets.total_bytes()));
        let configuration = self.membership.at(applied).clone();
        Some(SnapshotPoint { position, configuration })
    }

    /// The position and configuration of a state that has applied all entries up to `index`. `None`
    /// if the log no longer has the term of that entry.
    #[must_use]
    pub fn point_at(&self, index: Index) -> Option<SnapshotPoint> {
        let position = Position { index, term: self.log.term(index)? };
        Some(SnapshotPoint { position, configuration: self.membership.at(index).clone() })
    }

    /// Requests a snapshot now, without waiting for the log to grow, for example because the server
    /// is running out of disk space.
    pub fn want_snapshot(&mut self) {
        self.snapshots.wanted = true;
    }

    /// Like [`want_snapshot`](Self::want_snapshot). If nothing was applied since the newest
    /// snapshot, that snapshot is rewritten as if it were corrupt.
    pub(crate) fn want_snapshot_even_if_unchanged(&mut self) {
        match self.snapshots.newest.filter(|newest| newest.position.index == self.applied) {
            Some(newest) => self.on_snapshot_damaged(newest),
            None => self.want_snapshot(),
        }
    }

    /// Snapshots with attachments are small and frequent, but take long to send. The log therefore
    /// keeps more entries for followers, in proportion to the size of the attachments.
    pub(crate) fn set_attached_bytes(&mut self, bytes: u64) {
        self.snapshots.attached_bytes = bytes;
        self.snapshots.has_had_attachments |= bytes > 0;
    }

    /// Lets the log grow by `bytes` more before the next snapshot. The largest value since the last
    /// snapshot is used: if a shrinking value made a snapshot due, all servers would write at once.
    pub(crate) fn postpone_snapshot(&mut self, bytes: u64) {
        // A short interval is configured to bound the log, and must keep doing so.
        let bytes = bytes.min(self.config.snapshot_every_bytes.saturating_mul(4));
        self.snapshots.postponed_bytes = self.snapshots.postponed_bytes.map(|it| it.max(bytes));
    }

    /// Reports that the requested snapshot is durable under its final name and was read back from
    /// the disk. Only now may the entries that it covers be compacted.
    pub fn on_snapshot_written(&mut self, snapshot: SnapshotId) {
        self.record_written_snapshot(snapshot, true);
    }

    /// Like [`on_snapshot_written`](Self::on_snapshot_written). Unless `compacts` is true, the log
    /// stays until the caller releases it, so that followers can still catch up from it.
    pub(crate) fn record_written_snapshot(&mut self, snapshot: SnapshotId, compacts: bool) {
        let begun = self.snapshots.writing.take_if(|(position, _)| *position == snapshot.position);
        let Some((_, bytes)) = begun else { return };
        // If a newer snapshot was installed in the meantime, this one is obsolete.
        if self.snapshots.is_useful(snapshot.position.index) {
            self.snapshots.newest = Some(snapshot);
            self.snapshots.damaged = None;
            self.snapshots.begun_bytes = bytes;
            self.snapshots.next_due(&self.config);
            let intact_through = self.repair.intact_through();
            if compacts {
                self.compact(bytes);
            }
            self.compact_corrupt_entries();
            self.on_corrupt_entries_compacted(intact_through);
            self.assert_invariants();
        }
    }

    /// An upper estimate of the size of the next snapshot, in bytes. All data in the state comes
    /// from the newest snapshot or from the entries that were applied since.
    #[must_use]
    pub fn next_snapshot_bytes(&self) -> u64 {
        let snapshots = &self.snapshots;
        let newest = snapshots.newest.map_or(0, |newest| newest.bytes);
        newest.saturating_add(snapshots.byte_offsets.total_bytes() - snapshots.begun_bytes)
    }

    /// Reports that the requested snapshot could not be written. It is retried when the log has
    /// grown by a quarter of the configured interval.
    pub fn on_snapshot_failed(&mut self) {
        self.snapshots.writing = None;
        self.snapshots.wanted = false;
        let more = self.config.snapshot_every_bytes / 4;
        self.snapshots.postponed_bytes = None;
        self.snapshots.due_at_bytes =
            self.snapshots.byte_offsets.total_bytes().saturating_add(more);
    }

    /// Reports that a local snapshot file is corrupt, which withdraws all offers of it. If it is
    /// the newest snapshot, a new one is written from the state machine.
    pub fn on_snapshot_damaged(&mut self, snapshot: SnapshotId) {
        if self.snapshots.newest == Some(snapshot) {
            self.snapshots.damaged = Some(snapshot);
            self.snapshots.wanted = true;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.progress.values_mut().for_each(|other| other.withdraw_offer(snapshot));
        }
    }

    /// Compacts the log up to the newest snapshot, except for two ranges that spare followers a
    /// snapshot transfer:
    ///
    /// - a tail of fixed size, which ends at `bytes_at_snapshot`, for followers that lag slightly;
    /// - the entries that responsive followers and other readers still need.
    ///
    /// On a nearly full disk neither range is kept, and lagging followers receive the snapshot.
    pub(super) fn compact(&mut self, bytes_at_snapshot: u64) {
        let snapshot = self.newest_snapshot();
        if self.is_nearly_full() {
            return self.compact_to(snapshot);
        }
        let start = self.log.start().index;
        let byte_offsets = &self.snapshots.byte_offsets;
        let tail = match self.tail_bytes() {
            0 => snapshot,
            tail => byte_offsets.index_before(bytes_at_snapshot, tail).unwrap_or(start),
        };
        let pinned = self.kept_after().unwrap_or(snapshot);
        // A follower that is too slow to ever catch up must not fill the disk.
        let limit = match self.config.pinned_bytes_max.max(self.snapshots.attached_bytes) {
            0 => Some(snapshot),
            pinned => byte_offsets.index_before(byte_offsets.total_bytes(), pinned),
        };
        self.compact_to(tail.min(pinned).max(limit.unwrap_or(start)).min(snapshot));
    }

    /// Keeps the entries after `index`, within the same limits as for a follower that lags.
    pub(crate) fn hold_log_after(&mut self, index: Option<Index>) {
        self.snapshots.held_after = index;
    }

    fn kept_after(&self) -> Option<Index> {
        self.pinned().into_iter().chain(self.snapshots.held_after).min()
    }

    /// The bytes of log that are kept before a snapshot.
    pub(crate) fn tail_bytes(&self) -> u64 {
        self.config.tail_bytes.max(self.snapshots.attached_bytes / 8)
    }

    /// Compacts the log up to `index`, as far as an intact snapshot covers it and no follower needs
    /// it.
    pub(crate) fn release_log(&mut self, index: Index) {
        self.discard_log(index.min(self.kept_after().unwrap_or(index)));
    }

    /// Like `release_log`, but also compacts entries that a follower needs.
    pub(crate) fn discard_log(&mut self, index: Index) {
        let intact = self.snapshots.offerable().filter(|_| self.snapshots.may_apply());
        let Some(snapshot) = intact else { return };
        self.compact_to(index.min(snapshot.position.index));
        self.assert_invariants();
    }

    /// Drops the cached entries that this server has applied and no follower needs.
    pub(crate) fn evict_applied_entries(&mut self) {
        let unneeded = self.applied.min(self.durability.durable());
        self.log.evict(0, unneeded.min(self.pinned().unwrap_or(unneeded)));
    }

    fn compact_to(&mut self, to: Index) {
        if to > self.log.start().index {
            self.log.compact(to);
            self.membership.compact(to);
            self.repair.drop_through(to);
            self.snapshots.byte_offsets.forget(to);
            self.snapshots.compact = Some(to);
        }
    }

    /// Compacts the log through the last corrupt entry that the newest snapshot covers, so that
    /// those entries need no repair. If that snapshot is itself corrupt, it cannot stand in for the
    /// entries, and they are kept.
    pub(in crate::node) fn compact_corrupt_entries(&mut self) {
        let Some(whole) = self.snapshots.offerable() else { return };
        if let Some(index) = self.repair.last_up_to(whole.position.index) {
            self.compact_to(index);
        }
    }

    pub(in crate::node) fn newest_snapshot(&self) -> Index {
        self.snapshots.newest_index()
    }

    pub(in crate::node) fn take_compaction(&mut self) -> Option<Index> {
        self.snapshots.compact.take()
    }

    pub(in crate::node) fn take_offered(&mut self) -> Option<SnapshotOffer> {
        self.snapshots.offered.take()
    }
}
