//! The leader's replication state for one follower: `nextIndex` and `matchIndex` of the
//! dissertation (3.5), and flow control.
//!
//! All state transitions are in this file. Heartbeats and appends use the same transitions, so they
//! cannot disagree about the follower's state (hashicorp/raft#612).

use std::collections::VecDeque;

use crate::node::Config;
use crate::node::types::{FetchId, Index, SnapshotId};

/// The number of heartbeats after which an unused snapshot offer expires. A follower without its
/// state machine requests the snapshot with every heartbeat. Once the requests stop, it either has
/// the snapshot or is down, and the file need not be kept for it.
const OFFER_HEARTBEATS_MAX: u32 = 600;

/// How a leader sends entries to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProgressState {
    /// The point up to which the logs match is unknown. The leader sends one append at a time.
    Probe,
    /// The logs match. The leader pipelines new entries without waiting for responses (10.2.2).
    Replicate,
    /// The follower has not responded for an election timeout, and gets only heartbeats until it
    /// does. The entries in flight may still arrive, so they are resent only if it rejects a
    /// heartbeat.
    Inactive,
    /// The follower needs entries that the leader has compacted. It gets no entries until it has
    /// installed a snapshot.
    Snapshot,
}

/// The replication progress of one follower.
///
/// Invariants: `matched < next`, and `in_flight_bytes` is the total size of `in_flight`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Progress {
    /// The last index up to which the follower's log is durable and matches the leader's. The
    /// commit rule counts this index, so only an acknowledgement may raise it.
    matched: Index,
    /// The next index to send. It is optimistic, and a rejection lowers it.
    next: Index,
    state: ProgressState,
    /// A probe is in flight. Until the response, heartbeats repeat it without its entries.
    probe_sent: bool,
    /// The last index and the size of each unacknowledged append, oldest first.
    in_flight: VecDeque<(Index, u64)>,
    in_flight_bytes: u64,
    /// The bytes acknowledged in about the last election timeout. The window grows by this amount.
    delivered_bytes: u64,
    /// The pending disk read of entries for this follower.
    fetching: Option<FetchId>,
    /// The latest commit index that was sent to the follower.
    commit_sent: Index,
    /// A client of the follower waits until it knows that this index is committed.
    commit_awaited: Index,
    /// The latest heartbeat sequence number that was sent to the follower. `seq_acked` is the
    /// latest that it has acknowledged.
    seq_sent: u64,
    seq_acked: u64,
    /// The ticks since the follower's last message, or since this leader was elected.
    silent_ticks: u32,
    /// The snapshot that is offered to the follower.
    offer: Option<SnapshotId>,
    /// The heartbeats since the follower last requested the snapshot or was known to need it.
    offer_heartbeats: u32,
    /// Whether the offer has to be sent or repeated.
    offer_due: bool,
    /// While the follower catches up, the leader's last index at the time that the lag was
    /// detected.
    catching_up_to: Option<Index>,
    /// Whether the follower has no disk space for the next entry, or for the snapshot that it
    /// needs.
    lacks_space: bool,
}

impl Progress {
    /// Returns the initial progress for a leader whose log ends at `last`. The first probe assumes
    /// that the follower has the same log, but nothing counts as matched until it is acknowledged
    /// (3.5).
    pub(in crate::node) fn new(last: Index) -> Self {
        Self {
            matched: Index(0),
            next: last.next(),
            state: ProgressState::Probe,
            probe_sent: false,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            delivered_bytes: 0,
            fetching: None,
            commit_sent: Index(0),
            commit_awaited: Index(0),
            seq_sent: 0,
            seq_acked: 0,
            silent_ticks: 0,
            offer: None,
            offer_heartbeats: 0,
            offer_due: false,
            catching_up_to: None,
            lacks_space: false,
        }
    }

    /// Records that the follower has no disk space for the next entry.
    pub(in crate::node) fn on_no_space(&mut self) {
        self.lacks_space = true;
    }

    /// Whether the follower has reported a full disk, and has accepted no entry since.
    pub(in crate::node) fn lacks_space(&self) -> bool {
        self.lacks_space
    }

    pub(in crate::node) fn matched(&self) -> Index {
        self.matched
    }

    pub(in crate::node) fn next(&self) -> Index {
        self.next
    }

    pub(in crate::node) fn state(&self) -> ProgressState {
        self.state
    }

    pub(in crate::node) fn seq_acked(&self) -> u64 {
        self.seq_acked
    }

    /// The unacknowledged bytes. Those of an inactive follower do not count, so that it does not
    /// reduce the windows of the others.
    pub(in crate::node) fn in_flight_bytes(&self) -> u64 {
        if self.state == ProgressState::Inactive { 0 } else { self.in_flight_bytes }
    }

    /// The limit on the bytes in flight. The window saturates a link whose round trip is shorter
    /// than an election timeout. On a slow link, it delays a heartbeat by little more than that
    /// timeout.
    pub(in crate::node) fn window_bytes(&self, config: &Config) -> u64 {
        let wanted = config.in_flight_bytes_min.saturating_add(self.delivered_bytes);
        if self.lacks_space { 0 } else { wanted.min(config.in_flight_bytes_max) }
    }

    /// Grows the window after an acknowledgement. `in_flight_before` is the number of bytes that
    /// were in flight before it. A mostly unused window says nothing about the capacity of the
    /// link, and does not grow.
    pub(in crate::node) fn on_delivered(&mut self, in_flight_before: u64, config: &Config) {
        if in_flight_before >= config.in_flight_bytes_min / 2 {
            self.delivered_bytes += in_flight_before.saturating_sub(self.in_flight_bytes);
        }
    }

    /// Whether entries up to `last` may be sent now, given a limit on the bytes in flight. One
    /// append is always allowed if none is in flight.
    pub(in crate::node) fn may_send(&self, last: Index, in_flight_bytes_max: u64) -> bool {
        self.next <= last
            && self.fetching.is_none()
            && match self.state {
                ProgressState::Probe => !self.probe_sent,
                ProgressState::Replicate => {
                    self.in_flight.is_empty() || self.in_flight_bytes < in_flight_bytes_max
                }
                ProgressState::Inactive | ProgressState::Snapshot => false,
            }
    }

    /// Whether this heartbeat sequence number has yet to be sent to the follower.
    pub(in crate::node) fn lacks_heartbeat(&self, heartbeat_seq: u64) -> bool {
        self.seq_sent < heartbeat_seq
    }

    /// Whether the follower has entries up to `commit` that it does not know to be committed.
    /// Entries in flight count, because the follower can apply them before it acknowledges them.
    pub(in crate::node) fn lacks_commit(&self, commit: Index) -> bool {
        let sent = self.in_flight.back().map_or(self.matched, |(last, _)| *last);
        self.commit_sent < commit.min(sent)
    }

    /// Records that a client of the follower waits for the commit of `index`.
    pub(in crate::node) fn await_commit(&mut self, index: Index) {
        self.commit_awaited = self.commit_awaited.max(index);
    }

    /// Like [`lacks_commit`](Self::lacks_commit), for the entries that a client waits for.
    pub(in crate::node) fn lacks_awaited_commit(&self) -> bool {
        self.lacks_commit(self.commit_awaited)
    }

    /// Whether the follower was sent a commit index of at least `commit`.
    pub(in crate::node) fn was_sent_commit(&self, commit: Index) -> bool {
        self.commit_sent >= commit
    }

    /// Records a sent append. `last` contains the last index and the size of its entries, if it has
    /// any.
    pub(in crate::node) fn on_sent(
        &mut self,
        last: Option<(Index, u64)>,
        commit: Index,
        heartbeat_seq: u64,
    ) {
        self.commit_sent = commit;
        self.seq_sent = heartbeat_seq;
        match self.state {
            // An empty append also serves as a probe.
            ProgressState::Probe => self.probe_sent = true,
            ProgressState::Inactive | ProgressState::Snapshot => {}
            ProgressState::Replicate => {
                if let Some((last, bytes)) = last {
                    self.next = last.next();
                    self.in_flight.push_back((last, bytes));
                    self.in_flight_bytes += bytes;
                }
            }
        }
    }

    /// Records a pending disk read for this follower. No other entries are sent until it completes.
    pub(in crate::node) fn on_fetch(&mut self, id: FetchId) {
        self.fetching = Some(id);
    }

    /// Completes a disk read, and returns whether its result is still needed.
    pub(in crate::node) fn on_fetched(&mut self, id: FetchId) -> bool {
        let wanted = self.fetching == Some(id);
        if wanted {
            self.fetching = None;
        }
        wanted
    }

    /// Records an acknowledgement, and returns whether `matched` has increased.
    ///
    /// The follower's log matches the leader's up to `verified`. `matched` is lower if the follower
    /// has corrupt entries. The leader's log begins after `start`. Responses may be reordered, so
    /// an acknowledgement never lowers the matched index.
    pub(in crate::node) fn on_accepted(
        &mut self,
        matched: Index,
        verified: Index,
        start: Index,
    ) -> bool {
        let is_new = matched > self.matched;
        self.lacks_space &= !is_new;
        self.matched = self.matched.max(matched);
        self.next = self.next.max(verified.next());
        let reaches_log = match self.state {
            ProgressState::Probe => true,
            ProgressState::Replicate => false,
            ProgressState::Inactive => {
                self.enter(ProgressState::Replicate);
                false
            }
            ProgressState::Snapshot => verified >= start,
        };
        if reaches_log {
            self.reset_flight();
            self.next = self.matched.max(verified).next();
            self.enter(ProgressState::Replicate);
            self.offer = None;
        }
        while self.in_flight.front().is_some_and(|(last, _)| *last <= verified) {
            self.in_flight_bytes -= self.in_flight.pop_front().map_or(0, |(_, bytes)| bytes);
        }
        is_new
    }

    /// Records that the follower rejected the append after `previous`, and resumes probing at
    /// `next`, but never at or below the matched index. Returns false, and changes nothing, if the
    /// rejection is stale.
    pub(in crate::node) fn on_rejected(&mut self, previous: Index, next: Index) -> bool {
        let current = match self.state {
            ProgressState::Probe | ProgressState::Inactive => previous.next() == self.next,
            ProgressState::Replicate => previous > self.matched,
            // The matching point is irrelevant until the follower has the snapshot.
            ProgressState::Snapshot => false,
        };
        if current {
            self.reset_flight();
            self.next = next.min(previous).max(self.matched.next());
            self.enter(ProgressState::Probe);
        }
        current
    }

    /// Resets the progress after a restart of the follower. Its disk may have lost entries that the
    /// previous start acknowledged, so they count again only once the new start acknowledges them.
    /// The leader's log ends at `last`.
    pub(in crate::node) fn on_restarted(&mut self, last: Index) {
        self.reset_flight();
        self.matched = Index(0);
        self.next = last.next();
        self.enter(ProgressState::Probe);
        self.commit_sent = Index(0);
        (self.seq_sent, self.seq_acked) = (0, 0);
        self.set_offer(None);
    }

    /// Repeats or expires the snapshot offer. It is called once per heartbeat interval.
    pub(in crate::node) fn on_heartbeat(&mut self) {
        if self.needs_snapshot() {
            self.offer_due = self.offer.is_some();
        }
        self.offer_heartbeats = match (self.state, self.offer) {
            (_, None) | (ProgressState::Snapshot, _) => 0,
            _ => self.offer_heartbeats + 1,
        };
        if self.offer_heartbeats >= OFFER_HEARTBEATS_MAX {
            self.set_offer(None);
        }
    }

    /// Records that the next entry for the follower has been compacted. Returns whether the state
    /// has changed.
    pub(in crate::node) fn on_compacted(&mut self) -> bool {
        let is_new = self.state != ProgressState::Snapshot;
        if is_new {
            self.reset_flight();
            self.enter(ProgressState::Snapshot);
        }
        is_new
    }

    pub(in crate::node) fn needs_snapshot(&self) -> bool {
        self.state == ProgressState::Snapshot
    }

    /// The snapshot that is offered to the follower.
    pub(in crate::node) fn offer(&self) -> Option<SnapshotId> {
        self.offer
    }

    pub(in crate::node) fn set_offer(&mut self, offer: Option<SnapshotId>) {
        self.offer = offer;
        self.offer_heartbeats = 0;
        self.offer_due = offer.is_some() && self.needs_snapshot();
    }

    /// Renews the offer, because a follower without its state machine has requested it again.
    pub(in crate::node) fn on_offer_wanted(&mut self) {
        self.offer_heartbeats = 0;
    }

    /// Withdraws the offer of `snapshot`, whose file is corrupt.
    pub(in crate::node) fn withdraw_offer(&mut self, snapshot: SnapshotId) {
        if self.offer == Some(snapshot) {
            self.set_offer(None);
        }
    }

    pub(in crate::node) fn is_offer_due(&self) -> bool {
        self.offer_due
    }

    /// Returns the offer if it is due, and marks it as sent.
    pub(in crate::node) fn take_offer_due(&mut self) -> Option<SnapshotId> {
        let due = std::mem::take(&mut self.offer_due);
        self.offer.filter(|_| due)
    }

    /// The index after which the follower needs the leader's log.
    pub(in crate::node) fn needs_log_from(&self) -> Index {
        match (self.state, self.offer) {
            (ProgressState::Snapshot, Some(offer)) => offer.position.index,
            _ => self.matched,
        }
    }

    /// The ticks since the follower's last message.
    pub(in crate::node) fn silent_ticks(&self) -> u32 {
        self.silent_ticks
    }

    /// Records a heartbeat acknowledgement, and returns whether its sequence number is new.
    pub(in crate::node) fn on_heartbeat_ack(&mut self, heartbeat_seq: u64) -> bool {
        // A number that was never sent must not confirm future reads.
        let heartbeat_seq = heartbeat_seq.min(self.seq_sent);
        let is_new = heartbeat_seq > self.seq_acked;
        self.seq_acked = self.seq_acked.max(heartbeat_seq);
        is_new
    }

    pub(in crate::node) fn mark_active(&mut self) {
        self.silent_ticks = 0;
    }

    /// Advances time by one tick. After `silent_ticks_max` ticks without a message, the follower
    /// becomes inactive.
    pub(in crate::node) fn tick(&mut self, silent_ticks_max: u32) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        self.delivered_bytes -= self.delivered_bytes.div_ceil(silent_ticks_max.into());
        if self.silent_ticks == silent_ticks_max && !self.needs_snapshot() {
            self.fetching = None;
            self.enter(ProgressState::Inactive);
        }
    }

    /// Records that the follower lags behind `last`. Returns true only the first time, so that the
    /// lag is reported once.
    pub(in crate::node) fn on_lagging(&mut self, last: Index) -> bool {
        let first = self.catching_up_to.is_none();
        self.catching_up_to.get_or_insert(last);
        first
    }

    /// Returns true once, when the follower reaches the index that `on_lagging` recorded.
    pub(in crate::node) fn take_caught_up(&mut self) -> bool {
        let caught_up = self.catching_up_to.is_some_and(|last| self.matched >= last);
        if caught_up {
            self.catching_up_to = None;
        }
        caught_up
    }

    fn enter(&mut self, state: ProgressState) {
        self.state = state;
        self.probe_sent = false;
    }

    fn reset_flight(&mut self) {
        self.in_flight.clear();
        self.in_flight_bytes = 0;
        self.fetching = None;
    }
}

#[cfg(test)]
mod tests;
