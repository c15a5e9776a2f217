//! How the cluster behaves when disks are full.
//!
//! A leader without disk space refuses proposals that another server might accept. It therefore
//! transfers leadership at the first refusal, and campaigns later than the others while it lacks
//! space. It can still be elected if no other server is, so that clients of a cluster with only
//! full disks can read and delete keys.
//!
//! A leader may also have space while its followers do not. Entries that a majority refuses cannot
//! be committed, and they block all later entries, including deletes. Followers therefore report a
//! lack of space. If a majority does, the leader [yields](Node::is_yielding), so that one of them
//! becomes the leader and refuses proposals that do not fit.
//!
//! On a nearly full disk, some space is [reserved](DeleteReserve) for deletes, that is, commands
//! that make the state smaller. The node does not interpret commands, so the replica identifies
//! deletes and calls [`Node::propose_deletes`] and [`Node::step_deletes`] for them.

use crate::node::events::{StepDown, TransferReason};
use crate::node::membership::Voter;
use crate::node::message::{Envelope, Message};
use crate::node::role::Role;
use crate::node::types::{Member, Position};
use crate::node::{Event, Node};

/// A leader whose entries a majority had no space for yields for this many maximum election
/// timeouts. By then space may have been freed.
const YIELD_TIMEOUTS: u32 = 10;

/// The disk space that is reserved for deletes, in bytes. A follower reserves less than a leader,
/// so that entries that the leader accepts still fit on followers with slightly fuller disks. A
/// follower needs a reserve too, because it may become the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeleteReserve {
    /// The space that other commands cannot use when they are proposed to this server as leader.
    pub as_leader: u64,
    /// The space that other commands cannot use when this server receives them as a follower.
    pub as_follower: u64,
}

/// The disk space reserves of this server, and its state after it or its followers ran out of
/// space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct SpaceState {
    /// The size of the reserve for entries of earlier terms. It is refilled whenever there is free
    /// space.
    earlier_terms_reserve: u64,
    /// The unused part of that reserve.
    pub(in crate::node) earlier_terms_left: u64,
    /// The reserve for deletes; `None` unless the disk is nearly full.
    delete_reserve: Option<DeleteReserve>,
    /// The size of the entry that this follower refused for lack of disk space. It is cleared when
    /// the entry would fit.
    refused_append_bytes: Option<u64>,
    /// The remaining ticks in which this server lets others lead, because a majority had no space
    /// for its entries.
    yield_ticks_left: u32,
    /// The log's files are gone, so no further entry can become durable.
    is_log_removed: bool,
}

impl SpaceState {
    pub(in crate::node) fn tick(&mut self) {
        self.yield_ticks_left = self.yield_ticks_left.saturating_sub(1);
    }
}

impl Node {
    /// Sets how many more bytes of entries fit on the disk. Beyond that, a leader refuses proposals
    /// and a follower refuses entries, so that a write never fails for lack of space.
    pub fn set_free_bytes(&mut self, bytes: u64) {
        self.set_free_bytes_with_reserve(bytes, None);
    }

    /// Like [`set_free_bytes`](Self::set_free_bytes). On a nearly full disk, `reserve` is the part
    /// of `bytes` that is reserved for commands that
    /// [make the state smaller](Self::propose_deletes) and for membership changes. While a reserve
    /// is set, compaction keeps no entry that the newest snapshot covers.
    pub fn set_free_bytes_with_reserve(&mut self, bytes: u64, reserve: Option<DeleteReserve>) {
        (self.free_bytes, self.space.delete_reserve) = (bytes, reserve);
        if bytes > 0 {
            self.space.earlier_terms_left = self.space.earlier_terms_reserve;
        }
        // A refusal is cleared as soon as the refused entries would fit.
        let open = self.free_bytes();
        self.refused_proposal_bytes.take_if(|needed| *needed <= open);
        let open = self.free_bytes_as_follower();
        if self.space.refused_append_bytes.take_if(|needed| *needed <= open).is_some() {
            self.events.push(Event::DiskSpaceFreed { bytes });
        }
    }

    /// Sets the additional space, in bytes, that only entries of earlier terms may use.
    ///
    /// A re-elected leader may have commands that no other server had space for. The first entry of
    /// its new term follows them, and until that entry is committed, clients can neither read nor
    /// delete (dissertation 3.6.2, 6.4). Followers must therefore be able to store those commands.
    pub fn set_earlier_terms_reserve(&mut self, bytes: u64) {
        self.space =
            SpaceState { earlier_terms_reserve: bytes, earlier_terms_left: bytes, ..self.space };
    }

    /// Disables the reserve for entries of earlier terms, until the free space is set again.
    pub(crate) fn withhold_earlier_terms_reserve(&mut self) {
        self.space.earlier_terms_left = 0;
    }

    /// How many bytes of entries a leader can add, without the reserve for deletes.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.free_bytes
            .saturating_sub(self.space.delete_reserve.map_or(0, |reserve| reserve.as_leader))
    }

    /// How many bytes of deletes a leader can add.
    #[must_use]
    pub fn free_bytes_for_deletes(&self) -> u64 {
        self.free_bytes
    }

    /// Whether space is reserved for deletes, because the disk has no space for another segment.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.space.delete_reserve.is_some()
    }

    /// [`step`](Self::step) for a message in which every command is a delete: its entries may use
    /// the reserve.
    pub fn step_deletes(&mut self, envelope: Envelope) {
        let reserve = self.space.delete_reserve;
        self.space.delete_reserve =
            reserve.map(|reserve| DeleteReserve { as_follower: 0, ..reserve });
        self.step(envelope);
        self.space.delete_reserve = reserve;
    }

    /// How many bytes of its leader's entries a follower can add.
    pub(crate) fn free_bytes_as_follower(&self) -> u64 {
        self.free_bytes
            .saturating_sub(self.space.delete_reserve.map_or(0, |reserve| reserve.as_follower))
    }

    /// Whether a proposal was refused for lack of disk space and still would not fit.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.refused_proposal_bytes.is_some()
    }

    /// Reports that the log's files were removed. No further append completes, and all proposals
    /// are refused.
    pub(crate) fn on_log_removed(&mut self) {
        self.space.is_log_removed = true;
    }

    /// Whether this server refuses all proposals, because the files of its log were removed.
    #[must_use]
    pub fn is_log_removed(&self) -> bool {
        self.space.is_log_removed
    }

    /// Handles a batch of proposals of size `bytes` that was refused for lack of disk space.
    pub(in crate::node) fn on_no_space(&mut self, bytes: u64) {
        if self.refused_proposal_bytes.replace(bytes).is_none() {
            self.give_way(TransferReason::NoSpace);
        } else if let Role::Leader(leader) = &mut self.role {
            // This server leads although it lacks space. Others may free some, so it retries the
            // transfer later.
            let pause = self.config.election_ticks_max.saturating_mul(YIELD_TIMEOUTS);
            leader.retry_transfer_in.get_or_insert(pause);
        }
    }

    /// Records that the leader's next entry, of size `bytes`, does not fit on the disk. The leader
    /// keeps retrying, but the event is emitted only once.
    pub(in crate::node) fn refuse_append(&mut self, bytes: u64) {
        if self.space.refused_append_bytes.replace(bytes).is_none() {
            self.events.push(Event::DiskFull { free_bytes: self.free_bytes });
        }
    }

    /// Tells the leader that its next entry, which follows `previous`, does not fit on this disk.
    /// The refusal is sent once per heartbeat sequence number, because a leader of an earlier
    /// release responds by resending the entry immediately.
    pub(in crate::node) fn send_space_refusal(
        &mut self,
        leader: Member,
        previous: Position,
        heartbeat_seq: u64,
    ) {
        let Role::Follower(follower) = &mut self.role else { return };
        if follower.space_refused_seq.replace(heartbeat_seq) != Some(heartbeat_seq) {
            let refusal = Message::AppendRejected { previous: previous.index, hint: previous };
            self.send(leader, refusal);
        }
    }

    /// Tells the leader that its snapshot does not fit on this disk. Until it fits, this follower
    /// cannot help to commit entries, just like a follower whose log is full.
    pub(crate) fn refuse_snapshot_for_space(&mut self, leader: Member, snapshot: Position) {
        if matches!(self.role, Role::Follower(_)) && self.leader() == Some(leader.id) {
            self.send(leader, Message::AppendRejected { previous: snapshot.index, hint: snapshot });
        }
    }

    /// Handles a follower's report that it has no space for the next entry. If such followers form
    /// a quorum, this leader steps down: the commands that it accepts cannot be committed, and that
    /// quorum can elect one of its own members.
    pub(in crate::node) fn on_follower_without_space(&mut self, from: Member) {
        let (silent_max, is_yielding) = (self.config.election_ticks_min, self.is_yielding());
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(progress) = leader.progress.get_mut(&from) else { return };
        progress.mark_active();
        progress.on_no_space();
        let lacks_space = |voter: &Voter| {
            let progress = leader.progress.get(&voter.member);
            progress.is_some_and(|it| it.lacks_space() && it.silent_ticks() < silent_max)
        };
        // If this server was re-elected while yielding, no other server could win, so stepping down
        // again would not help.
        if !is_yielding && self.membership.current().quorum().has(lacks_space) {
            self.space.yield_ticks_left =
                self.config.election_ticks_max.saturating_mul(YIELD_TIMEOUTS);
            self.step_down(StepDown::NoSpace);
        }
    }

    /// Whether this server lets others lead, because a majority had no space for its entries, it is
    /// quarantined, or its disk is slow. It campaigns later than they do, and accepts no transfer.
    pub(in crate::node) fn is_yielding(&self) -> bool {
        self.space.yield_ticks_left > 0 || self.is_quarantined || self.has_slow_disk()
    }

    /// Ticks that this server adds to its election timeout, so that others campaign first.
    pub(in crate::node) fn yield_ticks(&self) -> u32 {
        let goes_last = self.refused_proposal_bytes.is_some() || self.is_yielding();
        if goes_last { self.config.election_ticks_max } else { 0 }
    }
}
