//! What a node asks of the world around it. One drain gives all of it; nothing else leaves.

use super::events::Event;
use super::membership::Configuration;
use super::message::Envelope;
use super::replication::Entries;
use super::types::{
    Entry, FetchId, HardState, Index, Member, NodeId, Position, ReadId, SnapshotId, Term, Ticket,
};
use std::ops::RangeInclusive;

/// Everything that a node wants done, in any order that its owner likes, except that appends are
/// carried out in the order of their tickets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Actions {
    /// To be written and synced; answered with [`Node::on_durable`](super::Node::on_durable).
    pub append: Option<Append>,
    /// To be sent. May be lost, repeated or reordered by the network.
    pub send: Vec<Envelope>,
    /// Committed entries for the state machine, in order and without gaps; answered with
    /// [`Node::on_applied`](super::Node::on_applied).
    pub apply: Entries,
    /// Entries to read back, before `compact` takes them away; answered with
    /// [`Node::on_fetched`](super::Node::on_fetched).
    pub fetch: Vec<Fetch>,
    /// Take an image of the state machine now, before applying anything of `apply`, and store it
    /// once [`Node::durable`](super::Node::durable) has reached its position. Then call
    /// [`Node::on_snapshot_written`](super::Node::on_snapshot_written) or
    /// [`Node::on_snapshot_failed`](super::Node::on_snapshot_failed).
    pub snapshot: Option<SnapshotPoint>,
    /// The log up to this index is not needed any more. It need not go at once.
    pub compact: Option<Index>,
    /// A leader has a snapshot that this server lacks. It is to be fetched, and answered with
    /// [`Node::on_snapshot_received`](super::Node::on_snapshot_received). A later offer takes the
    /// place of an earlier one; the same one may come many times.
    pub offered: Option<SnapshotOffer>,
    /// The state machine is to be exchanged for that of this received snapshot, before anything
    /// of `apply`; answered with
    /// [`Node::on_snapshot_installed`](super::Node::on_snapshot_installed).
    pub install: Option<SnapshotId>,
    /// Proposals that ended. Each ends exactly once.
    pub ended: Vec<ProposalEnded>,
    /// Reads that ended. Each ends exactly once.
    pub reads: Vec<ReadEnded>,
    /// Changes of the membership that ended. Each ends exactly once.
    pub changes: Vec<ChangeEnded>,
    /// Transfers of leadership that ended. Each ends exactly once.
    pub transfers: Vec<TransferEnded>,
    /// What happened, for people.
    pub events: Vec<Event>,
}

impl Actions {
    /// Whether nothing is asked for.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Self {
            append,
            send,
            apply,
            fetch,
            snapshot,
            compact,
            offered,
            install,
            ended,
            reads,
            changes,
            transfers,
            events,
        } = self;
        append.is_none()
            && snapshot.is_none()
            && compact.is_none()
            && offered.is_none()
            && install.is_none()
            && send.is_empty()
            && apply.is_empty()
            && fetch.is_empty()
            && ended.is_empty()
            && reads.is_empty()
            && changes.is_empty()
            && transfers.is_empty()
            && events.is_empty()
    }
}

/// One write: hard state, truncation and entries, made durable together. Whatever asserts that
/// it happened (votes, acknowledgements, requests for votes) stays inside the node until
/// [`Node::on_durable`](super::Node::on_durable) names its ticket, so no owner can send it early.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// Names the append. Tickets complete strictly in order.
    pub ticket: Ticket,
    /// The new term and vote, when they changed.
    pub hard_state: Option<HardState>,
    /// The log is emptied and continues after this position, which a snapshot covers. Such an
    /// append has neither truncation nor entries.
    pub reset: Option<Position>,
    /// Entries above this index are to go, before any of `entries` is written.
    pub truncate_after: Option<Index>,
    /// Contiguous entries that follow the end of the log.
    pub entries: Entries,
    /// Entries that the log holds and whose payloads are damaged on the disk: to be put back in
    /// their own places, and nothing else there is to change.
    pub repairs: Vec<Entry>,
}

impl Append {
    /// Whether there is nothing to write: such an append only keeps its place in the order and
    /// costs no sync.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Self { ticket: _, hard_state, reset, truncate_after, entries, repairs } = self;
        hard_state.is_none()
            && reset.is_none()
            && truncate_after.is_none()
            && entries.is_empty()
            && repairs.is_empty()
    }
}

/// The state that a snapshot is to be taken of.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotPoint {
    /// The last entry that the state machine has applied.
    pub position: Position,
    /// The configuration in force there.
    pub configuration: Configuration,
}

/// A snapshot that a leader has for this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotOffer {
    /// The leader.
    pub from: Member,
    /// The snapshot.
    pub snapshot: SnapshotId,
}

/// Entries wanted back from the log, at least one, as far as `bytes_max` allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fetch {
    /// Names the fetch.
    pub id: FetchId,
    /// The first index wanted.
    pub from: Index,
    /// The last index wanted.
    pub to: Index,
    /// Stop before the entries count for more than this.
    pub bytes_max: u64,
}

/// The end of a run of proposals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ProposalEnded {
    /// The indexes they were given.
    pub indexes: RangeInclusive<Index>,
    /// The term they were proposed in.
    pub term: Term,
    /// How they ended.
    pub outcome: ProposalOutcome,
}

/// How a proposal that entered the log ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProposalOutcome {
    /// It is committed, and will be applied at its index.
    Committed,
    /// Another leader's entry is committed at its index, or before it where it followed on. It will
    /// never be applied.
    Superseded,
    /// This node stopped leading first. A later leader may still commit it, or may not.
    Unknown,
}

/// The end of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadEnded {
    /// The read.
    pub id: ReadId,
    /// The read may be answered by a state machine that has applied this index, or
    /// `Err`: leadership changed before that was certain, ask again.
    pub outcome: Result<Index, LeadershipChanged>,
}

/// Leadership changed before a read was confirmed. Nothing was read; it is safe to ask again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("leadership changed before the read was confirmed")]
pub struct LeadershipChanged;

/// The end of a change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ChangeEnded {
    /// The index of its joint configuration, which was given when it began.
    pub index: Index,
    /// How it ended.
    pub outcome: ChangeOutcome,
}

/// How a change of the membership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChangeOutcome {
    /// The new configuration is committed. A learner that is meant to vote may not do so yet.
    Finished,
    /// This node stopped leading, but the change can no longer be undone: the next leader finishes
    /// it. So it mostly is with a leader that removes itself.
    Certain,
    /// This node stopped leading first. A later leader may finish the change, or undo it.
    Unknown,
}

/// The end of a transfer of leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TransferEnded {
    /// Whom leadership was handed to.
    pub to: NodeId,
    /// How it ended.
    pub outcome: TransferOutcome,
    /// Whether the leader told the target to campaign. Then the target may lead by now, or soon,
    /// however the transfer ended here.
    pub timeout_now_sent: bool,
}

/// How a transfer of leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferOutcome {
    /// The target was told to campaign, and a later term has begun.
    HandedOver,
    /// Nothing came of it within an election timeout. This node still leads and takes proposals
    /// again.
    TimedOut,
    /// This node stopped leading for another reason.
    LeadershipLost,
}
