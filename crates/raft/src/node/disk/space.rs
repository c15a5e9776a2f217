//! What happens when disks are full.
//!
//! A leader without disk space refuses proposals that another server might accept. So with the
//! first refusal it transfers leadership, and while it lacks the space it campaigns later than the
//! others. If no other server leads, it does: a cluster of full disks can still be read, and its
//! keys deleted.
//!
//! A leader with free space may have followers without. Entries that they refuse are never
//! committed, and block everything behind them, deletes too. So followers report it, and if a
//! majority does, the leader [yields](Node::is_yielding): one of them leads, and refuses proposals
//! that do not fit.
//!
//! On a nearly full disk a part of the space is [reserved](DeleteReserve) for deletes: commands
//! that make the state smaller. The node cannot read commands, so the replica tells them apart and
//! calls [`Node::propose_deletes`] and [`Node::step_deletes`] for them.

use crate::node::events::{StepDown, TransferReason};
use crate::node::membership::Voter;
use crate::node::message::{Envelope, Message};
use crate::node::role::Role;
use crate::node::types::{Member, Position};
use crate::node::{Event, Node};

/// A leader that a majority had no disk space for yields for so many of the longest election
/// timeouts. By then space may have been freed.
const YIELD_TIMEOUTS: u32 = 10;

/// How much disk space is reserved for deletes, in bytes. A follower reserves less than a leader,
/// so that what the leader accepts does not fail at followers whose disks are a little fuller. It
/// reserves some, because it may have to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DeleteReserve {
    /// While this server leads: what other commands cannot use when they are proposed.
    pub as_leader: u64,
    /// While it follows: what other commands cannot use when its leader sends them.
    pub as_follower: u64,
}

/// The reserves of a disk, and what follows from a lack of space here and at others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct SpaceState {
    /// The reserve for entries of earlier terms; full whenever there is free space.
    earlier_terms_reserve: u64,
    /// What is left of it.
    pub(in crate::node) earlier_terms_left: u64,
    /// The reserve for deletes; `None` unless the disk is nearly full.
    delete_reserve: Option<DeleteReserve>,
    /// The size of the next entry that this follower refused for lack of disk space, until it would
    /// fit.
    refused_append_bytes: Option<u64>,
    /// For so many ticks this server lets others lead, since a majority had no space for its
    /// entries.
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
    /// How many bytes of entries the disk can take. Beyond that a leader refuses proposals and a
    /// follower accepts no entries, so a write never fails for lack of space.
    pub fn set_free_bytes(&mut self, bytes: u64) {
        self.set_free_bytes_with_reserve(bytes, None);
    }

    /// The disk can take entries of so many bytes. If it is nearly full, `reserve` says how much of
    /// that is reserved for commands that [make the state smaller](Self::propose_deletes) and for
    /// changes of the members. As long as it is given, the log keeps no entry that the newest
    /// snapshot covers.
    pub fn set_free_bytes_with_reserve(&mut self, bytes: u64, reserve: Option<DeleteReserve>) {
        (self.free_bytes, self.space.delete_reserve) = (bytes, reserve);
        if bytes > 0 {
            self.space.earlier_terms_left = self.space.earlier_terms_reserve;
        }
        // It has what it lacked.
        let open = self.free_bytes();
        self.refused_proposal_bytes.take_if(|needed| *needed <= open);
        let open = self.free_bytes_as_follower();
        if self.space.refused_append_bytes.take_if(|needed| *needed <= open).is_some() {
            self.events.push(Event::DiskSpaceFreed { bytes });
        }
    }

    /// The disk can take so many more bytes of entries of earlier terms. A leader that is elected
    /// again may hold commands that no other server had space for. Its own first entry comes behind
    /// them, and before that is committed nothing can be read or deleted.
    pub fn set_earlier_terms_reserve(&mut self, bytes: u64) {
        self.space =
            SpaceState { earlier_terms_reserve: bytes, earlier_terms_left: bytes, ..self.space };
    }

    /// Refuses entries of earlier terms like any others, until the free space is set again.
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

    /// Whether a proposal was refused for lack of disk space, and there still is too little.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.refused_proposal_bytes.is_some()
    }

    /// The log's files were removed: no append completes any more, and all proposals are refused.
    pub(crate) fn on_log_removed(&mut self) {
        self.space.is_log_removed = true;
    }

    /// Whether this server refuses all proposals, because the files of its log were removed.
    #[must_use]
    pub fn is_log_removed(&self) -> bool {
        self.space.is_log_removed
    }

    /// A batch of so many bytes was refused for lack of disk space.
    pub(in crate::node) fn on_no_space(&mut self, bytes: u64) {
        if self.refused_proposal_bytes.replace(bytes).is_none() {
            self.give_way(TransferReason::NoSpace);
        } else if let Role::Leader(leader) = &mut self.role {
            // It was elected although it lacks space, and the others may have some by now.
            let pause = self.config.election_ticks_max.saturating_mul(YIELD_TIMEOUTS);
            leader.retry_transfer_in.get_or_insert(pause);
        }
    }

    /// The next entry of the leader, of so many bytes, does not fit on the disk. The leader sends
    /// it again and again; that is reported once.
    pub(in crate::node) fn refuse_append(&mut self, bytes: u64) {
        if self.space.refused_append_bytes.replace(bytes).is_none() {
            self.events.push(Event::DiskFull { free_bytes: self.free_bytes });
        }
    }

    /// Tells the leader that its next entry, which follows `previous`, does not fit on this disk:
    /// once for each heartbeat sequence number, since an old leader sends the entry again at once.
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

    /// Tells the leader that its snapshot does not fit on this disk. Until it does, this follower
    /// can no more commit an entry than one whose log is full.
    pub(crate) fn refuse_snapshot_for_space(&mut self, leader: Member, snapshot: Position) {
        if matches!(self.role, Role::Follower(_)) && self.leader() == Some(leader.id) {
            self.send(leader, Message::AppendRejected { previous: snapshot.index, hint: snapshot });
        }
    }

    /// A follower has no disk space for the next entry. If so many have none that one of them can
    /// be elected, this leader steps down: it accepts commands that can never be committed.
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
        // If it leads again although it lets the others go first, none of them could.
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
        let goes_last =
            self.refused_proposal_bytes.is_some() || self.is_yielding() || self.is_hard_to_reach();
        if goes_last { self.config.election_ticks_max } else { 0 }
    }
}
