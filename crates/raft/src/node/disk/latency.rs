//! How a slow disk affects leadership. No rule here is needed for safety.
//!
//! If the disk has its own thread, a leader whose disk hangs keeps sending heartbeats, so no other
//! leader is elected (hashicorp/raft#503, #683; etcd-io/etcd#13527). Such a leader must transfer
//! leadership itself. But all disks may be slow for the same reason, and then a slow leader is
//! better than none:
//!
//! - A leader transfers leadership only if another voter has stored the same entries much faster.
//! - A server with a slow disk campaigns after the others, but it does campaign.
//! - A leader whose own disk stalls waits longer for its quorum, which may be stalled too.
//!
//! A write in flight is timed by counting ticks. A write that blocks the caller also blocks the
//! ticks, so the caller reports its duration afterwards.

use std::collections::VecDeque;

use crate::node::Node;
use crate::node::actions::Append;
use crate::node::events::{Event, TransferReason};
use crate::node::membership::Voter;
use crate::node::role::{Lag, Role};
use crate::node::types::{Index, Ticket};

/// Another voter is faster if it needs at most this fraction of the leader's time. Equal disks
/// differ by up to a factor of two, because a write may have to wait for the previous sync.
const FASTER_DIVISOR: u32 = 4;

/// A slow write is forgotten after this many maximum election timeouts, because an idle server has
/// no further write that could show a recovery.
const SLOW_TIMEOUTS: u32 = 5;

/// A stall of its own disk extends a leader's quorum check by at most this many election timeouts.
const STALL_TIMEOUTS_MAX: u32 = 4;

/// How long the writes of this server take.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct DiskLatency {
    /// Appends that the disk has not completed, oldest first.
    waiting: VecDeque<Waiting>,
    /// Whether the latest write, completed or in flight, has taken at least an election timeout.
    is_slow: bool,
    /// Ticks until the last slow write is forgotten.
    slow_ticks_left: u32,
    /// The longest time that a write has waited, minus the time that has passed since.
    stall_ticks: u32,
}

#[derive(Clone, Debug)]
struct Waiting {
    ticket: Ticket,
    /// Its last entry, if it has entries.
    last: Option<Index>,
    ticks: u32,
    /// The part of `ticks` in which no other voter had stored the entries.
    unstored_ticks: u32,
    kind: AppendKind,
}

/// Whether an append writes anything. An empty one completes when those before it do, and says
/// nothing about the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum AppendKind {
    Write,
    Empty,
}

impl DiskLatency {
    /// Starts to time an append that was submitted to the disk.
    pub(in crate::node) fn on_handed_out(&mut self, append: &Append) {
        let kind = if append.is_empty() { AppendKind::Empty } else { AppendKind::Write };
        let (ticket, last) = (append.ticket, append.entries.last().map(|entry| entry.index));
        self.waiting.push_back(Waiting { ticket, last, ticks: 0, unstored_ticks: 0, kind });
    }

    /// Stops timing an append. `took_ticks` is how long it blocked the owner, which delivered no
    /// ticks during that time. Returns the duration of the write, or `None` for an empty append.
    fn on_completed(&mut self, ticket: Ticket, took_ticks: u32) -> Option<u32> {
        let done = self.waiting.pop_front_if(|waiting| waiting.ticket == ticket)?;
        (done.kind == AppendKind::Write).then_some(done.ticks.max(took_ticks))
    }

    /// Counts a tick. `stored` is the highest index that another voter has stored. Returns how long
    /// the oldest write has waited, and the longest time that the other voters have needed for the
    /// entries of any write in flight.
    fn tick(&mut self, stored: Index) -> (u32, u32) {
        let (mut own, mut others) = (0, 0);
        for write in self.waiting.iter_mut().filter(|it| it.kind == AppendKind::Write) {
            write.ticks = write.ticks.saturating_add(1);
            if write.last.is_none_or(|last| last > stored) {
                write.unstored_ticks = write.unstored_ticks.saturating_add(1);
            }
            (own, others) = (own.max(write.ticks), others.max(write.unstored_ticks));
        }
        self.slow_ticks_left = self.slow_ticks_left.saturating_sub(1);
        self.stall_ticks = self.stall_ticks.saturating_sub(1).max(own);
        (own, others)
    }

    /// Whether the latest write was fast, and no recent one was slow.
    pub(in crate::node) fn is_steady(&self) -> bool {
        !self.is_slow && self.slow_ticks_left == 0
    }

    /// The fields that determine future behavior. Tickets are omitted, because only their order
    /// matters.
    fn comparable(&self) -> impl std::hash::Hash + Eq {
        let waiting = self.waiting.iter().map(|it| (it.last, it.ticks, it.unstored_ticks, it.kind));
        (self.is_slow, self.slow_ticks_left, self.stall_ticks, Vec::from_iter(waiting))
    }
}

impl Node {
    /// Checks the writes in flight on each tick. A leader transfers leadership if its write has
    /// waited for an election timeout and another voter was much faster.
    pub(in crate::node) fn tick_disk(&mut self) {
        let (own, others) = self.disk.tick(self.stored_by_another_voter());
        if own >= self.config.election_ticks_min {
            self.on_slow_disk(own);
            if others <= own / FASTER_DIVISOR && self.others_are_a_quorum() {
                self.give_way(TransferReason::SlowDisk);
            }
        }
    }

    /// On a leader, the longest log that another voter has acknowledged.
    fn stored_by_another_voter(&self) -> Index {
        let Role::Leader(leader) = &self.role else { return Index(0) };
        let matched = |voter: &Voter| Some(leader.progress.get(&voter.member)?.matched());
        self.membership.current().voters().iter().filter_map(matched).max().unwrap_or_default()
    }

    /// Whether a successor could be elected without this leader. Otherwise it would depend on the
    /// same slow disk, and the election would interrupt the reads too.
    fn others_are_a_quorum(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.membership.current().quorum().has(|voter| {
            let progress = leader.progress.get(&voter.member);
            progress.is_some_and(|it| it.silent_ticks() < self.config.election_ticks_min)
        })
    }

    /// Records the duration of a completed write. This must precede the other effects of its
    /// completion.
    pub(in crate::node) fn record_write(&mut self, ticket: Ticket, took_ticks: u32) {
        let Some(took) = self.disk.on_completed(ticket, took_ticks) else { return };
        if took >= self.config.election_ticks_min {
            // A blocked leader cannot measure the other voters. If it is blocked again in a later
            // tick, it attempts a transfer anyway. A voter with a slow disk declines the transfer.
            let is_repeated = self.has_slow_disk() && self.disk.slow_ticks_left < self.slow_ticks();
            if took == took_ticks && is_repeated && self.others_are_a_quorum() {
                self.give_way(TransferReason::SlowDisk);
            }
            self.on_slow_disk(took);
        } else if self.disk.is_slow {
            self.disk.is_slow = false;
            self.events.push(Event::DiskRecovered { ticks: took });
        }
    }

    /// Reports that a disk read or a repair blocked the caller for `ticks`. This is treated like a
    /// slow write.
    pub fn on_blocked(&mut self, ticks: u32) {
        if ticks >= self.config.election_ticks_min {
            self.on_slow_disk(ticks);
        }
    }

    fn on_slow_disk(&mut self, ticks: u32) {
        // No other server could lead in its place.
        if self.is_singleton() {
            return;
        }
        self.disk.slow_ticks_left = self.slow_ticks();
        if !self.disk.is_slow {
            self.disk.is_slow = true;
            self.events.push(Event::DiskSlow { ticks });
        }
    }

    fn slow_ticks(&self) -> u32 {
        SLOW_TIMEOUTS * self.config.election_ticks_max
    }

    /// Whether this follower cannot serve clients until a write completes that has already taken
    /// an election timeout. It cannot contact the leader before its term is durable, and it gets
    /// only a limited amount of entries that it has not acknowledged.
    #[must_use]
    pub fn is_stalled_by_disk(&self) -> bool {
        let Role::Follower(follower) = &self.role else { return false };
        let is_hung = |oldest: &Waiting| oldest.ticks >= self.config.election_ticks_min;
        self.disk.waiting.front().is_some_and(is_hung)
            && follower.leader.is_some()
            && (!self.durability.is_term_durable(self.hard_state.term)
                || follower.lag != Lag::None
                || !follower.postponed.is_empty())
    }

    /// Whether this server lets others lead, because its latest write took an election timeout.
    #[must_use]
    pub fn has_slow_disk(&self) -> bool {
        self.disk.is_slow && self.disk.slow_ticks_left > 0 && !self.is_singleton()
    }

    /// How long a leader may go without hearing from a quorum. A stall of its own disk extends the
    /// timeout, because the followers' disks may be stalled too, and a follower that syncs on its
    /// event loop is silent during a stall.
    pub(in crate::node) fn quorum_timeout_ticks(&self) -> u32 {
        let timeout = self.config.election_ticks_min;
        timeout + self.disk.stall_ticks.min(STALL_TIMEOUTS_MAX * timeout)
    }
}

impl PartialEq for DiskLatency {
    fn eq(&self, other: &Self) -> bool {
        self.comparable() == other.comparable()
    }
}

impl Eq for DiskLatency {}

impl std::hash::Hash for DiskLatency {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.comparable().hash(state);
    }
}
