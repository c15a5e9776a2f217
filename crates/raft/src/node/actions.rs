//! The outputs of a node. All of them are returned by `Node::drain`.

use super::events::Event;
use super::membership::Configuration;
use super::message::Envelope;
use super::replication::Entries;
use super::types::{
    Entry, FetchId, HardState, Index, Member, NodeId, Position, ReadId, SnapshotId, Term, Ticket,
};
use std::ops::RangeInclusive;

/// The work that a node requests from its caller.
///
/// Appends must be written in the order of their tickets. The other actions may be performed in any
/// order, except where a field states otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Actions {
    /// Data to write and sync. Report completion with
    /// [`Node::on_durable`](super::Node::on_durable).
    pub append: Option<Append>,
    /// Messages to send. The network may lose, duplicate or reorder them.
    pub send: Vec<Envelope>,
    /// Committed entries to apply, in order and without gaps. Report completion with
    /// [`Node::on_applied`](super::Node::on_applied).
    pub apply: Entries,
    /// Entries to read from the log before `compact` removes them. Deliver them with
    /// [`Node::on_fetched`](super::Node::on_fetched).
    pub fetch: Vec<Fetch>,
    /// A snapshot to take. Capture the state machine now, before applying any entry of `apply`, and
    /// store the snapshot once [`Node::durable`](super::Node::durable) has reached its position.
    /// Then call [`Node::on_snapshot_written`](super::Node::on_snapshot_written) or
    /// [`Node::on_snapshot_failed`](super::Node::on_snapshot_failed).
    pub snapshot: Option<SnapshotPoint>,
    /// The log up to this index is no longer needed. The caller may remove it at any later time.
    pub compact: Option<Index>,
    /// A snapshot to fetch from the leader. Report its arrival with
    /// [`Node::on_snapshot_received`](super::Node::on_snapshot_received). A later offer replaces an
    /// earlier one, and the same offer may be repeated.
    pub offered: Option<SnapshotOffer>,
    /// A received snapshot that must replace the state machine before any entry of `apply` is
    /// applied. Report completion with
    /// [`Node::on_snapshot_installed`](super::Node::on_snapshot_installed).
    pub install: Option<SnapshotId>,
    /// Completed proposals. Each is reported exactly once.
    pub ended: Vec<ProposalEnded>,
    /// Completed reads. Each is reported exactly once.
    pub reads: Vec<ReadEnded>,
    /// Completed membership changes. Each is reported exactly once.
    pub changes: Vec<ChangeEnded>,
    /// Completed leadership transfers. Each is reported exactly once.
    pub transfers: Vec<TransferEnded>,
    /// Events for logging and monitoring.
    pub events: Vec<Event>,
}

impl Actions {
    /// Whether there are no actions.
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

/// One write to the log: a hard state, a truncation and entries, which become durable together.
///
/// The node holds back the messages that depend on the write (votes, vote requests and
/// acknowledgements) until [`Node::on_durable`](super::Node::on_durable) is called with its ticket.
/// The caller therefore cannot send them too early.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// Identifies the append. Tickets complete strictly in order.
    pub ticket: Ticket,
    /// The new term and vote, if either has changed.
    pub hard_state: Option<HardState>,
    /// Discards the whole log, which then continues after this position. A snapshot covers the
    /// position. An append with a reset has no truncation and no entries.
    pub reset: Option<Position>,
    /// The entries after this index must be removed before `entries` is written.
    pub truncate_after: Option<Index>,
    /// Contiguous entries that follow the end of the log.
    pub entries: Entries,
    /// Intact copies of entries whose payloads are corrupt on the disk. Each must be rewritten in
    /// place, without changing the rest of the log.
    pub repairs: Vec<Entry>,
}

impl Append {
    /// Whether there is nothing to write. An empty append needs no sync, but must still complete in
    /// ticket order.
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

/// The point in the log at which a snapshot is taken.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotPoint {
    /// The last entry that the state machine has applied.
    pub position: Position,
    /// The configuration in effect at that position.
    pub configuration: Configuration,
}

/// A snapshot that the leader offers to this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SnapshotOffer {
    /// The leader.
    pub from: Member,
    /// The snapshot.
    pub snapshot: SnapshotId,
}

/// A request to read a range of entries from the log on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Fetch {
    /// Identifies the fetch.
    pub id: FetchId,
    /// The first index to read.
    pub from: Index,
    /// The last index to read.
    pub to: Index,
    /// The limit on the total size of the entries. The first entry is returned even if it exceeds
    /// the limit.
    pub bytes_max: u64,
}

/// The outcome of a range of consecutive proposals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ProposalEnded {
    /// The log indexes of the proposals.
    pub indexes: RangeInclusive<Index>,
    /// The term in which they were proposed.
    pub term: Term,
    /// The outcome of all of them.
    pub outcome: ProposalOutcome,
}

/// The outcome of a proposal that was appended to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProposalOutcome {
    /// The proposal is committed, and will be applied at its index.
    Committed,
    /// The proposal will never be applied. Another leader's entry is committed at its index, or in
    /// place of an entry that preceded it.
    Superseded,
    /// This node lost leadership before the outcome was known. A later leader may still commit the
    /// proposal.
    Unknown,
}

/// The outcome of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadEnded {
    /// The ID that the caller gave the read.
    pub id: ReadId,
    /// The read index: the state machine may serve the read once it has applied this index. After
    /// an error, the caller may retry.
    pub outcome: Result<Index, LeadershipChanged>,
}

/// Leadership changed before a read was confirmed. It is safe to retry the read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("leadership changed before the read was confirmed")]
pub struct LeadershipChanged;

/// The result of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ChangeEnded {
    /// The index of the joint configuration, which was returned when the change began.
    pub index: Index,
    /// The outcome of the change.
    pub outcome: ChangeOutcome,
}

/// The outcome of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChangeOutcome {
    /// The new configuration is committed. A learner that is to become a voter may not have been
    /// promoted yet.
    Finished,
    /// This node lost leadership, but the change can no longer be rolled back, and the next leader
    /// will complete it. This is the usual outcome when a leader removes itself.
    Certain,
    /// This node lost leadership before the outcome was known. A later leader may complete the
    /// change or roll it back.
    Unknown,
}

/// The result of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TransferEnded {
    /// The target of the transfer.
    pub to: NodeId,
    /// The outcome of the transfer.
    pub outcome: TransferOutcome,
    /// Whether the leader sent `TimeoutNow`. If it did, the target may become the leader regardless
    /// of `outcome`.
    pub timeout_now_sent: bool,
}

/// The outcome of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferOutcome {
    /// The leader sent `TimeoutNow`, and then stepped down because it saw a later term or is no
    /// longer a voter.
    HandedOver,
    /// The transfer did not complete within an election timeout. This node is still the leader, and
    /// accepts proposals again.
    TimedOut,
    /// This node lost leadership for another reason.
    LeadershipLost,
}
