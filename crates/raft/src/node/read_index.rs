//! Linearizable reads without the log (dissertation 6.4). The leader records its commit index and
//! sends a new heartbeat sequence number with its appends. When a quorum has acknowledged that
//! number, or a later one, no later leader can have committed anything before it was sent. So a
//! state machine that has applied the recorded index may answer. One number confirms all reads that
//! were queued before it. A follower's request needs no new number if that follower and the leader
//! are a quorum.
//!
//! The leader counts the numbers itself, and never uses one twice in its term. Systems that told
//! requests apart by names of the caller have confirmed reads with old acknowledgements
//! (etcd-io/etcd#7331, #20418).

use std::collections::VecDeque;

use super::actions::{LeadershipChanged, ReadEnded};
use super::membership::Voter;
use super::message::Message;
use super::types::{Boot, Index, Member, ReadId};
use super::{Node, Role};

/// Why a read was not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Nobody is known to lead, so nobody can confirm it.
    #[error("no leader is known")]
    NoLeader,
}

/// Who waits for a heartbeat to be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ReadWaiter {
    /// A read of this server.
    Local(ReadId),
    /// All reads of a follower that it sent in one request.
    Remote { member: Member, boot: Boot, counter: u64 },
}

/// A leader's reads.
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

    /// Takes the next sequence number, for the reads that wait and for the heartbeat: its
    /// acknowledgements are also how a leader knows that it still has its quorum.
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

    /// Takes the next sequence number, and confirms no reads with it.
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
            let is_late = |other: &ReadWaiter| {
                matches!(other, ReadWaiter::Remote { member: m, boot: b, counter: c }
                    if *m == member && (*b, *c) >= (boot, counter))
            };
            if waiters.clone().any(is_late) {
                return;
            }
            // A follower that asks again has given up its earlier request, and would ignore the
            // answer to it. So each follower waits here once, however long no quorum answers.
            let asks_again = |other: &ReadWaiter| match other {
                ReadWaiter::Remote { member: asker, .. } => *asker == member,
                ReadWaiter::Local(_) => false,
            };
            self.waiting.retain(|other| !asks_again(other));
            self.unconfirmed
                .iter_mut()
                .for_each(|batch| batch.waiters.retain(|it| !asks_again(it)));
            self.unconfirmed.retain(|batch| !batch.waiters.is_empty());
        }
        self.waiting.push(waiter);
    }

    /// Takes the reads whose number a quorum has acknowledged, with their read index.
    fn take_confirmed(&mut self, acked: u64) -> Vec<(Index, ReadWaiter)> {
        let mut confirmed = Vec::new();
        while self.unconfirmed.front().is_some_and(|batch| batch.heartbeat_seq <= acked) {
            let Some(batch) = self.unconfirmed.pop_front() else { break };
            confirmed.extend(batch.waiters.into_iter().map(|waiter| (batch.index, waiter)));
        }
        confirmed
    }

    /// Takes every reader of this server that was not confirmed.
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

/// The reads of a follower: it sends one request to the leader at a time, for all reads that came
/// before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct FollowerReads {
    /// Reads for the next request.
    waiting: Vec<ReadId>,
    in_flight: Option<ReadIndexCall>,
    /// How often the timeout was doubled. Where messages take long, an answer would otherwise
    /// always come too late.
    backoff: u32,
}

/// A request without an answer is given up after so many heartbeats, or later if answers were slow
/// before.
const READ_INDEX_TIMEOUT_HEARTBEATS: u32 = 2;

/// The timeout is doubled at most so often.
const BACKOFF_MAX: u32 = 6;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReadIndexCall {
    counter: u64,
    reads: Vec<ReadId>,
    age_ticks: u32,
}

impl FollowerReads {
    /// A tick. After the timeout the reads of an unanswered request join the next one. `limit` is
    /// the shortest timeout.
    pub(super) fn tick(&mut self, limit: u32) {
        let limit = limit.saturating_mul(1 << self.backoff);
        let Some(call) = &mut self.in_flight else { return };
        call.age_ticks += 1;
        if let Some(lost) = self.in_flight.take_if(|call| call.age_ticks >= limit) {
            self.waiting.extend(lost.reads);
            self.backoff = (self.backoff + 1).min(BACKOFF_MAX);
        }
    }

    /// Takes the request with this counter, if it is the one in flight.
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

    /// Takes every read that was not answered.
    pub(super) fn abandon(&mut self) -> Vec<ReadId> {
        let in_flight = self.in_flight.take().map(|call| call.reads).unwrap_or_default();
        in_flight.into_iter().chain(std::mem::take(&mut self.waiting)).collect()
    }
}

impl Node {
    /// Asks from which index on a read may be answered. The read ends exactly once, in
    /// [`Actions::reads`](super::Actions::reads).
    ///
    /// # Errors
    /// There is no leader to confirm it; nothing was begun.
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

    /// Starts to confirm the reads that wait, once an entry of this term is committed. Before that
    /// a new leader does not know what earlier leaders committed (6.4).
    pub(super) fn begin_read_batch(&mut self) {
        let commit = self.commit;
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.pending_reads.has_waiting() && commit >= leader.term_start {
            leader.pending_reads.begin(commit);
            self.confirm_reads();
        }
    }

    /// Ends all reads that a quorum has confirmed.
    pub(super) fn confirm_reads(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let heartbeat_seq = leader.pending_reads.heartbeat_seq;
        let me = self.config.me;
        let acked = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.seq_acked(),
            None if voter.member == me => heartbeat_seq,
            None => 0,
        };
        let acked = self.reached_by_quorum(acked);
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
        // A server that is not sent the log cannot have learned from it who leads.
        if !leader.progress.contains_key(&from) {
            return;
        }
        // The follower was in this term after its reads began, and so is this server. If the two
        // are a quorum, no later leader was elected before the reads began.
        let is_witness = |voter: &Voter| voter.member == from || voter.member == self.config.me;
        if self.commit >= leader.term_start && self.is_quorum(is_witness) {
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

    /// The shortest timeout of a request to the leader.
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
        // The leader says that `index` is committed; of that, what it has verified here.
        let verified = follower.verified;
        for id in call.reads {
            self.reads.push(ReadEnded { id, outcome: Ok(index) });
        }
        self.commit_to(index.min(verified));
    }

    /// Ends reads that can no longer be confirmed.
    pub(super) fn abandon_reads(&mut self, reads: Vec<ReadId>) {
        let ended = reads.into_iter().map(|id| ReadEnded { id, outcome: Err(LeadershipChanged) });
        self.reads.extend(ended);
    }
}
