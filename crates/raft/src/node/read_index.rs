//! Linearizable reads that do not write to the log (dissertation 6.4).
//!
//! A read must observe every write that was committed before the read began. The leader ensures
//! this in four steps:
//!
//! 1. It waits until it has committed an entry of its own term. Its commit index then covers all
//!    entries that earlier leaders committed.
//! 2. It records its commit index as the *read index*, and sends a new heartbeat sequence number
//!    with its appends.
//! 3. It waits until a quorum has acknowledged that number or a later one. Those servers were still
//!    in its term after the read began. The voters of any later leader include one of them, so no
//!    later leader had been elected when the read began.
//! 4. It reports the read index. The caller serves the read once that index is applied.
//!
//! One sequence number confirms all reads that were queued before it. A follower requests a read
//! index from the leader, and serves its reads from its own state machine. No step depends on
//! clocks or writes to the disk.
//!
//! The leader generates the sequence numbers itself and never reuses one within its term.
//! Implementations that identified requests by caller-supplied IDs have confirmed reads with stale
//! acknowledgements (etcd-io/etcd#7331, #20418).

use std::collections::VecDeque;

use super::actions::{LeadershipChanged, ReadEnded};
use super::membership::Voter;
use super::message::Message;
use super::types::{Boot, Index, Member, ReadId};
use super::{Node, Role};

/// Why a read was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This server knows no leader that could confirm the read.
    #[error("no leader is known")]
    NoLeader,
}

/// A read that waits for a quorum to acknowledge a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ReadWaiter {
    /// A read on the leader itself.
    Local(ReadId),
    /// One request of a follower, which covers a batch of its reads.
    Remote { member: Member, boot: Boot, counter: u64 },
}

/// The reads that a leader has not confirmed yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct PendingReads {
    /// The latest heartbeat sequence number.
    heartbeat_seq: u64,
    /// Reads that the next sequence number will confirm.
    waiting: Vec<ReadWaiter>,
    /// Batches that a quorum has not acknowledged yet, oldest first.
    unconfirmed: VecDeque<ReadBatch>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReadBatch {
    heartbeat_seq: u64,
    /// The commit index when the number was first sent.
    index: Index,
    waiters: Vec<ReadWaiter>,
}

impl PendingReads {
    pub(super) fn heartbeat_seq(&self) -> u64 {
        self.heartbeat_seq
    }

    /// Increments the sequence number, and assigns it and the read index `index` to the waiting
    /// reads. Every heartbeat takes a new number even if no read waits, because the quorum check
    /// needs the acknowledgements too.
    pub(super) fn begin(&mut self, index: Index) {
        self.heartbeat_seq += 1;
        if !self.waiting.is_empty() {
            let waiters = std::mem::take(&mut self.waiting);
            self.unconfirmed.push_back(ReadBatch {
                heartbeat_seq: self.heartbeat_seq,
                index,
                waiters,
            });
        }
    }

    /// Increments the sequence number, but leaves the waiting reads in the queue.
    pub(super) fn begin_without_reads(&mut self) {
        self.heartbeat_seq += 1;
    }

    fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn queue(&mut self, waiter: ReadWaiter) {
        if let ReadWaiter::Remote { member, boot, counter } = waiter {
            let waiters =
                self.unconfirmed.iter().flat_map(|batch| &batch.waiters).chain(&self.waiting);
            let is_as_recent = |other: &ReadWaiter| {
                matches!(other, ReadWaiter::Remote { member: m, boot: b, counter: c }
                    if *m == member && (*b, *c) >= (boot, counter))
            };
            if waiters.clone().any(is_as_recent) {
                return;
            }
            // A new request means that the follower has abandoned its earlier one and would ignore
            // the response. Dropping the earlier request limits the queue to one request per
            // follower, even while no quorum responds.
            let is_same_follower = |other: &ReadWaiter| match other {
                ReadWaiter::Remote { member: asker, .. } => *asker == member,
                ReadWaiter::Local(_) => false,
            };
            self.waiting.retain(|other| !is_same_follower(other));
            self.unconfirmed
                .iter_mut()
                .for_each(|batch| batch.waiters.retain(|it| !is_same_follower(it)));
            self.unconfirmed.retain(|batch| !batch.waiters.is_empty());
        }
        self.waiting.push(waiter);
    }

    /// Removes the reads with sequence numbers up to `acked`, and returns each with its read index.
    fn take_confirmed(&mut self, acked: u64) -> Vec<(Index, ReadWaiter)> {
        let mut confirmed = Vec::new();
        while self.unconfirmed.front().is_some_and(|batch| batch.heartbeat_seq <= acked) {
            let Some(batch) = self.unconfirmed.pop_front() else { break };
            confirmed.extend(batch.waiters.into_iter().map(|waiter| (batch.index, waiter)));
        }
        confirmed
    }

    /// Removes all unconfirmed reads, and returns the local ones. Followers retry after a timeout.
    pub(super) fn abandon(&mut self) -> Vec<ReadId> {
        let waiting = std::mem::take(&mut self.waiting);
        let unconfirmed = std::mem::take(&mut self.unconfirmed);
        unconfirmed
            .into_iter()
            .flat_map(|batch| batch.waiters)
            .chain(waiting)
            .filter_map(|waiter| match waiter {
                ReadWaiter::Local(id) => Some(id),
                ReadWaiter::Remote { .. } => None,
            })
            .collect()
    }
}

/// The reads of a follower. At most one request is in flight, and it covers only the reads that
/// began before it was sent. A later read waits for the next request, because the read index of the
/// current one may miss a write that the read must observe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FollowerReads {
    /// Reads for the next request.
    waiting: Vec<ReadId>,
    in_flight: Option<ReadIndexCall>,
    /// The number of times that the timeout has been doubled. Without this backoff, every response
    /// on a high-latency link would arrive after its request had timed out.
    backoff: u32,
}

/// The timeout of a read index request before backoff, in heartbeat intervals.
const READ_INDEX_TIMEOUT_HEARTBEATS: u32 = 2;

/// The maximum number of times that the timeout is doubled.
const BACKOFF_MAX: u32 = 6;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReadIndexCall {
    counter: u64,
    reads: Vec<ReadId>,
    age_ticks: u32,
}

impl FollowerReads {
    /// Advances the age of the request in flight. If it times out, its reads join the next request.
    /// `limit` is the timeout before backoff.
    pub(super) fn tick(&mut self, limit: u32) {
        let limit = limit.saturating_mul(1 << self.backoff);
        let Some(call) = &mut self.in_flight else { return };
        call.age_ticks += 1;
        if let Some(lost) = self.in_flight.take_if(|call| call.age_ticks >= limit) {
            self.waiting.extend(lost.reads);
            self.backoff = (self.backoff + 1).min(BACKOFF_MAX);
        }
    }

    /// Removes and returns the request in flight if it has this counter. A fast response reduces
    /// the backoff.
    fn take_answered(&mut self, counter: u64, limit: u32) -> Option<ReadIndexCall> {
        let call = self.in_flight.take_if(|call| call.counter == counter)?;
        let quick = limit.saturating_mul(1 << self.backoff) / 4;
        if call.age_ticks < quick {
            self.backoff = self.backoff.saturating_sub(1);
        }
        Some(call)
    }

    pub(super) fn has_call_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Removes and returns all unconfirmed reads.
    pub(super) fn abandon(&mut self) -> Vec<ReadId> {
        let in_flight = self.in_flight.take().map(|call| call.reads).unwrap_or_default();
        in_flight.into_iter().chain(std::mem::take(&mut self.waiting)).collect()
    }
}

impl Node {
    /// Requests a read index for a linearizable read. The outcome is reported exactly once, in
    /// [`Actions::reads`](super::Actions::reads).
    ///
    /// # Errors
    /// Returns an error if no leader is known. No outcome is reported in that case.
    pub fn request_read(&mut self, id: ReadId) -> Result<(), ReadError> {
        match &mut self.role {
            Role::Leader(leader) => leader.pending_reads.queue(ReadWaiter::Local(id)),
            Role::Follower(follower) if follower.leader.is_some() => {
                follower.reads.waiting.push(id);
            }
            _ => return Err(ReadError::NoLeader),
        }
        Ok(())
    }

    /// Starts to confirm the waiting reads, provided that an entry of this term is committed. A new
    /// leader has all committed entries (leader completeness), but until then its commit index may
    /// not cover them (6.4).
    pub(super) fn begin_read_batch(&mut self) {
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.pending_reads.has_waiting() && commit >= leader.term_start {
            leader.pending_reads.begin(commit);
            self.confirm_reads();
        }
    }

    /// Completes the reads whose sequence number a quorum has acknowledged.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let heartbeat_seq = leader.pending_reads.heartbeat_seq;
        let me = self.config.me;
        let acked = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.seq_acked(),
            None if voter.member == me => heartbeat_seq,
            None => 0,
        };
        let acked = self.membership.current().quorum().reached(acked).unwrap_or(0);
        let Role::Leader(leader) = &mut self.role else { return };
        for (index, waiter) in leader.pending_reads.take_confirmed(acked) {
            match waiter {
                ReadWaiter::Local(id) => self.reads.push(ReadEnded { id, outcome: Ok(index) }),
                ReadWaiter::Remote { member, boot, counter } => {
                    self.send(member, Message::ReadIndexResponse { boot, counter, index });
                }
            }
        }
    }

    pub(super) fn on_heartbeat_ack(&mut self, from: Member, heartbeat_seq: u64) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.mark_active();
        if progress.on_heartbeat_ack(heartbeat_seq) {
            self.confirm_reads();
            self.drop_removed_peer(from);
        }
    }

    pub(super) fn on_read_index_request(&mut self, from: Member, boot: Boot, counter: u64) {
        let Role::Leader(leader) = &self.role else { return };
        // The leader serves only the servers to which it replicates its log.
        if !leader.progress.contains_key(&from) {
            return;
        }
        // The request proves that the follower was in this term after its reads began, and this
        // server is still in the term. If the two form a quorum, no later leader can have been
        // elected before the reads began, so no heartbeat round is needed.
        let is_witness = |voter: &Voter| voter.member == from || voter.member == self.config.me;
        if self.commit >= leader.term_start && self.membership.current().quorum().has(is_witness) {
            self.send(from, Message::ReadIndexResponse { boot, counter, index: self.commit });
        } else if let Role::Leader(leader) = &mut self.role {
            leader.pending_reads.queue(ReadWaiter::Remote { member: from, boot, counter });
        }
    }

    /// Sends the waiting reads to the leader as one request, unless one is in flight.
    pub(super) fn send_read_index(&mut self) {
        let boot = self.config.boot;
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(leader) = follower.leader else { return };
        if follower.reads.in_flight.is_some() || follower.reads.waiting.is_empty() {
            return;
        }
        self.read_counter += 1;
        let counter = self.read_counter;
        let reads = std::mem::take(&mut follower.reads.waiting);
        follower.reads.in_flight = Some(ReadIndexCall { counter, reads, age_ticks: 0 });
        self.send(leader, Message::ReadIndexRequest { boot, counter });
    }

    /// The timeout of a read index request before backoff.
    pub(super) fn read_index_timeout_ticks(&self) -> u32 {
        READ_INDEX_TIMEOUT_HEARTBEATS * self.config.heartbeat_ticks
    }

    pub(super) fn on_read_index_response(&mut self, boot: Boot, counter: u64, index: Index) {
        if boot != self.config.boot {
            return;
        }
        let limit = self.read_index_timeout_ticks();
        let Role::Follower(follower) = &mut self.role else { return };
        let Some(call) = follower.reads.take_answered(counter, limit) else { return };
        // The read index is committed in the leader's log. This server may commit only the prefix
        // that is known to match that log.
        let verified = follower.verified;
        for id in call.reads {
            self.reads.push(ReadEnded { id, outcome: Ok(index) });
        }
        self.commit_to(index.min(verified));
    }

    /// Fails reads that can no longer be confirmed.
    pub(super) fn abandon_reads(&mut self, reads: Vec<ReadId>) {
        let ended = reads.into_iter().map(|id| ReadEnded { id, outcome: Err(LeadershipChanged) });
        self.reads.extend(ended);
    }
}
