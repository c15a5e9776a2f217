//! What a leader knows of one follower. Every transition is in this file. Heartbeats and appends
//! take the same path through it (hashicorp/raft#612).

use std::collections::VecDeque;

use crate::node::Config;
use crate::node::types::{FetchId, Index, SnapshotId};

/// A follower without its state machine asks for a snapshot with every heartbeat. After so many
/// heartbeats without a request it has the snapshot or is gone, and the file need not be kept for
/// it.
const OFFER_HEARTBEATS_MAX: u32 = 600;

/// How a leader sends entries to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProgressState {
    /// Where its log agrees with the leader's is not known: one append at a time.
    Probe,
    /// Its log agrees with the leader's: entries are sent as they come, without waiting.
    Replicate,
    /// It has not responded for an election timeout, and gets only heartbeats until it does. The
    /// entries in flight may still arrive, so they are resent only if it rejects a heartbeat.
    Inactive,
    /// The entries that it lacks are gone from the leader's log: it needs a snapshot, and gets no
    /// entries meanwhile.
    Snapshot,
}

/// Invariants: `matched < next`; the in-flight bytes are those of the in-flight messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Progress {
    /// Durable on the follower and equal to our log, up to here.
    matched: Index,
    /// The first entry to send next.
    next: Index,
    state: ProgressState,
    /// A probe is in flight. Until the response, heartbeats repeat it without its entries.
    probe_sent: bool,
    /// Last index and bytes of each message that is on its way, oldest first.
    in_flight: VecDeque<(Index, u64)>,
    in_flight_bytes: u64,
    /// What it has acknowledged in about the last election timeout. Its window grows by as much.
    delivered_bytes: u64,
    /// Entries for it are being read back.
    fetching: Option<FetchId>,
    /// The latest commit index that was sent to it.
    commit_sent: Index,
    /// A client of the follower waits until it knows that this index is committed.
    commit_awaited: Index,
    /// The latest heartbeat sequence number that was sent to it, and the latest that it
    /// acknowledged.
    seq_sent: u64,
    seq_acked: u64,
    /// Ticks since its last message, or since this leader was elected.
    silent_ticks: u32,
    /// The snapshot that it may fetch.
    offer: Option<SnapshotId>,
    /// Heartbeats since it last asked for that, or was found to need it.
    offer_heartbeats: u32,
    /// The offer is to be sent (again).
    offer_due: bool,
    /// The end of the log when it was found to lag, until it has caught up with that.
    catching_up_to: Option<Index>,
    /// It has no disk space for the next entry, or for the snapshot that it needs.
    lacks_space: bool,
}

impl Progress {
    /// A follower of a new leader whose log ends at `last`: assume that its log is the same.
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

    /// It has no disk space for the next entry.
    pub(in crate::node) fn on_no_space(&mut self) {
        self.lacks_space = true;
    }

    /// Whether it had no disk space for the next entry, and has accepted none since.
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

    /// The bytes that it has not acknowledged. Those of an inactive follower do not count, so that
    /// it does not reduce the windows of the others.
    pub(in crate::node) fn in_flight_bytes(&self) -> u64 {
        if self.state == ProgressState::Inactive { 0 } else { self.in_flight_bytes }
    }

    /// How many bytes may be in flight. The window fills a link whose round trip is shorter than
    /// an election timeout, and on a slow link it delays a heartbeat by little more than that.
    pub(in crate::node) fn window_bytes(&self, config: &Config) -> u64 {
        let wanted = config.in_flight_bytes_min.saturating_add(self.delivered_bytes);
        if self.lacks_space { 0 } else { wanted.min(config.in_flight_bytes_max) }
    }

    /// It has acknowledged entries, and `in_flight_before` bytes were in flight until then. A
    /// window that is mostly unused says nothing about the link, and does not grow.
    pub(in crate::node) fn on_delivered(&mut self, in_flight_before: u64, config: &Config) {
        if in_flight_before >= config.in_flight_bytes_min / 2 {
            self.delivered_bytes += in_flight_before.saturating_sub(self.in_flight_bytes);
        }
    }

    /// Whether entries up to `last` may be sent now, when so many bytes may be on their way to it.
    /// With nothing on its way one message always may.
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

    /// Whether it was not sent this heartbeat sequence number yet.
    pub(in crate::node) fn lacks_heartbeat(&self, heartbeat_seq: u64) -> bool {
        self.seq_sent < heartbeat_seq
    }

    /// Whether it has committed entries without knowing that they are committed. Entries in flight
    /// count, because the follower applies them before it can acknowledge them.
    pub(in crate::node) fn lacks_commit(&self, commit: Index) -> bool {
        let sent = self.in_flight.back().map_or(self.matched, |(last, _)| *last);
        self.commit_sent < commit.min(sent)
    }

    /// A client of the follower waits until it knows that `index` is committed.
    pub(in crate::node) fn await_commit(&mut self, index: Index) {
        self.commit_awaited = self.commit_awaited.max(index);
    }

    /// The same as [`lacks_commit`](Self::lacks_commit), for the entries that a client waits for.
    pub(in crate::node) fn lacks_awaited_commit(&self) -> bool {
        self.lacks_commit(self.commit_awaited)
    }

    /// Whether it was sent a commit index of `commit` or above.
    pub(in crate::node) fn was_sent_commit(&self, commit: Index) -> bool {
        self.commit_sent >= commit
    }

    /// A message with entries up to `last` (or none) was sent, carrying these.
    pub(in crate::node) fn on_sent(
        &mut self,
        last: Option<(Index, u64)>,
        commit: Index,
        heartbeat_seq: u64,
    ) {
        self.commit_sent = commit;
        self.seq_sent = heartbeat_seq;
        match self.state {
            // An append without entries probes too.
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

    /// Entries for it are being read back; until they are here nothing else is sent.
    pub(in crate::node) fn on_fetch(&mut self, id: FetchId) {
        self.fetching = Some(id);
    }

    /// Whether that fetch is still wanted.
    pub(in crate::node) fn on_fetched(&mut self, id: FetchId) -> bool {
        let wanted = self.fetching == Some(id);
        if wanted {
            self.fetching = None;
        }
        wanted
    }

    /// Its log equals ours up to `verified`, and it acknowledged everything up to `matched`, which
    /// is less where it has corrupt entries. Our log starts after `start`. True when `matched` has
    /// grown.
    pub(in crate::node) fn on_accepted(
        &mut self,
        matched: Index,
        verified: Index,
        start: Index,
    ) -> bool {
        let news = matched > self.matched;
        self.lacks_space &= !news;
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
        news
    }

    /// It does not hold `previous`; `next` is where its log may agree. False when the answer is
    /// to an older question.
    pub(in crate::node) fn on_rejected(&mut self, previous: Index, next: Index) -> bool {
        let current = match self.state {
            ProgressState::Probe | ProgressState::Inactive => previous.next() == self.next,
            ProgressState::Replicate => previous > self.matched,
            // Where its log agrees with ours does not matter until it has the snapshot.
            ProgressState::Snapshot => false,
        };
        if current {
            self.reset_flight();
            self.next = next.min(previous).max(self.matched.next());
            self.enter(ProgressState::Probe);
        }
        current
    }

    /// Another start of it answers than before. Its disk may have lost what the earlier start
    /// acknowledged, so it counts again only when this one acknowledges it. The log ends at `last`.
    pub(in crate::node) fn on_restarted(&mut self, last: Index) {
        self.reset_flight();
        self.matched = Index(0);
        self.next = last.next();
        self.enter(ProgressState::Probe);
        self.commit_sent = Index(0);
        // The acknowledgements of the earlier start remain valid; this start was sent nothing yet.
        self.seq_sent = self.seq_acked;
        self.set_offer(None);
    }

    /// A heartbeat is due. It repeats the offer of a snapshot.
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

    /// The next entry for it is gone from our log. True when that is news.
    pub(in crate::node) fn on_compacted(&mut self) -> bool {
        let news = self.state != ProgressState::Snapshot;
        if news {
            self.reset_flight();
            self.enter(ProgressState::Snapshot);
        }
        news
    }

    pub(in crate::node) fn needs_snapshot(&self) -> bool {
        self.state == ProgressState::Snapshot
    }

    /// The snapshot that it may fetch.
    pub(in crate::node) fn offer(&self) -> Option<SnapshotId> {
        self.offer
    }

    pub(in crate::node) fn set_offer(&mut self, offer: Option<SnapshotId>) {
        self.offer = offer;
        self.offer_heartbeats = 0;
        self.offer_due = offer.is_some() && self.needs_snapshot();
    }

    /// It lacks its state machine, and asked for a snapshot again.
    pub(in crate::node) fn on_offer_wanted(&mut self) {
        self.offer_heartbeats = 0;
    }

    /// That snapshot is damaged.
    pub(in crate::node) fn withdraw_offer(&mut self, snapshot: SnapshotId) {
        if self.offer == Some(snapshot) {
            self.set_offer(None);
        }
    }

    pub(in crate::node) fn is_offer_due(&self) -> bool {
        self.offer_due
    }

    /// The offer that is to be sent now.
    pub(in crate::node) fn take_offer_due(&mut self) -> Option<SnapshotId> {
        let due = std::mem::take(&mut self.offer_due);
        self.offer.filter(|_| due)
    }

    /// The index behind which it needs our log.
    pub(in crate::node) fn needs_log_from(&self) -> Index {
        match (self.state, self.offer) {
            (ProgressState::Snapshot, Some(offer)) => offer.position.index,
            _ => self.matched,
        }
    }

    /// Ticks since its last message.
    pub(in crate::node) fn silent_ticks(&self) -> u32 {
        self.silent_ticks
    }

    /// It acknowledged a heartbeat. True when the number is a new one.
    pub(in crate::node) fn on_heartbeat_ack(&mut self, heartbeat_seq: u64) -> bool {
        // It can only acknowledge what it was sent.
        let heartbeat_seq = heartbeat_seq.min(self.seq_sent);
        let news = heartbeat_seq > self.seq_acked;
        self.seq_acked = self.seq_acked.max(heartbeat_seq);
        news
    }

    pub(in crate::node) fn mark_active(&mut self) {
        self.silent_ticks = 0;
    }

    /// A tick. After `silent_ticks_max` without a message it gets no entries until it answers
    /// again.
    pub(in crate::node) fn tick(&mut self, silent_ticks_max: u32) {
        self.silent_ticks = self.silent_ticks.saturating_add(1);
        self.delivered_bytes -= self.delivered_bytes.div_ceil(silent_ticks_max.into());
        if self.silent_ticks == silent_ticks_max && !self.needs_snapshot() {
            self.fetching = None;
            self.enter(ProgressState::Inactive);
        }
    }

    /// It lacks so much that it is worth telling; true the first time.
    pub(in crate::node) fn on_lagging(&mut self, last: Index) -> bool {
        let first = self.catching_up_to.is_none();
        self.catching_up_to.get_or_insert(last);
        first
    }

    /// Whether it has just caught up with where the log ended when it was found to lag.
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
