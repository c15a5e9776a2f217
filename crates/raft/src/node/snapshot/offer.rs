//! The leader's side of a snapshot transfer (dissertation 5.1). A follower that needs entries that
//! the leader has compacted is offered a snapshot instead.

use crate::node::Node;
use crate::node::events::Event;
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::{Index, Member, SnapshotId};

/// A follower that has not responded for this many heartbeats no longer delays log compaction.
const SILENT_HEARTBEATS_MAX: u32 = 600;

impl Node {
    /// Offers a snapshot to `member` if the next entry that it needs was compacted.
    ///
    /// The offer stays the same for as long as the log continues from that snapshot. If every new
    /// snapshot replaced the offer, a slow follower might never complete a transfer
    /// (databendlabs/openraft#1706).
    pub(in crate::node) fn offer_if_compacted(&mut self, member: Member) {
        let start = self.log.start().index;
        let newest = self.snapshot_to_offer();
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&member) else { return };
        if progress.next() > start {
            return;
        }
        let first = progress.on_compacted();
        if progress.offer().is_none_or(|offer| offer.position.index < start) {
            progress.set_offer(newest);
            if newest.is_none() {
                self.snapshots.wanted = true;
            }
        }
        if first && let Some(snapshot) = progress.offer() {
            let (follower, index) = (member.id, snapshot.position.index);
            self.events.push(Event::SnapshotOffered { follower, index });
        }
    }

    pub(in crate::node) fn send_offer(&mut self, to: Member, snapshot: SnapshotId) {
        let tag = self.tags.get(snapshot.position.term);
        self.send(to, Message::SnapshotOffer { snapshot, tag });
    }

    /// The snapshot that this leader offers to `member`, and that `member` may therefore fetch.
    #[must_use]
    pub fn offer_to(&self, member: Member) -> Option<SnapshotId> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.progress.get(&member)?.offer()
    }

    /// The snapshots that must not be removed: the newest one, those that are offered to followers,
    /// and the one that is being installed.
    #[must_use]
    pub fn needed_snapshots(&self) -> Vec<SnapshotId> {
        let mut needed: Vec<SnapshotId> = self.snapshots.newest.into_iter().collect();
        if let Role::Leader(leader) = &self.role {
            needed.extend(leader.progress.values().filter_map(|other| other.offer()));
        }
        if let Some(installing) = &self.snapshots.installing {
            needed.push(installing.snapshot());
        }
        needed
    }

    /// Handles a follower's request for a snapshot at index `after` or later. The follower has lost
    /// its state machine, or cannot repair an entry that it must apply. It can still append, so
    /// replication to it continues.
    pub(in crate::node) fn on_snapshot_request(&mut self, from: Member, after: Index) {
        let newest = self.snapshot_to_offer().filter(|newest| newest.position.index >= after);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.mark_active();
        progress.on_offer_wanted();
        if progress.offer().is_none_or(|offer| offer.position.index < after) {
            progress.set_offer(newest);
        }
        match progress.offer() {
            Some(snapshot) => self.send_offer(from, snapshot),
            None => self.snapshots.wanted = true,
        }
    }

    /// Offers the newest snapshot to silent followers in place of one that is at least twice as
    /// large. Otherwise a server that is down would keep the larger file on the leader's disk.
    /// An older snapshot with attachments can keep any amount of them, so it is always replaced.
    pub(crate) fn replace_oversized_offers(&mut self) {
        let Some(newest) = self.snapshot_to_offer() else { return };
        let silent_max = self.silent_ticks_max();
        let is_oversized = |offer: SnapshotId| {
            offer.bytes / 2 >= newest.bytes || self.snapshots.has_had_attachments && offer != newest
        };
        let Role::Leader(leader) = &mut self.role else { return };
        for other in leader.progress.values_mut().filter(|it| it.silent_ticks() >= silent_max) {
            if other.offer().is_some_and(is_oversized) {
                other.set_offer(Some(newest));
            }
        }
    }

    fn snapshot_to_offer(&self) -> Option<SnapshotId> {
        self.snapshots.offerable().filter(|_| !self.is_quarantined)
    }

    fn silent_ticks_max(&self) -> u32 {
        SILENT_HEARTBEATS_MAX.saturating_mul(self.config.heartbeat_ticks)
    }

    /// The lowest index from which a responsive follower still needs the log.
    pub(super) fn pinned(&self) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        let silent_max = self.silent_ticks_max();
        let active = leader.progress.values().filter(|other| other.silent_ticks() < silent_max);
        // A follower with a full disk may have room for the snapshot but not for the entries. It
        // pins the log only while the entries that it lacks are smaller than the snapshot.
        let (snapshots, offsets) = (&self.snapshots, &self.snapshots.byte_offsets);
        let snapshot_bytes = snapshots.offerable().map(|it| it.bytes + snapshots.attached_bytes);
        let break_even =
            snapshot_bytes.and_then(|it| offsets.index_before(offsets.total_bytes(), it));
        let active =
            active.filter(|it| !it.lacks_space() || Some(it.needs_log_from()) >= break_even);
        active.map(|other| other.needs_log_from()).min()
    }
}
