//! The events that a node emits for logging and monitoring.

mod reasons;

use crate::node::membership::Configuration;
use crate::node::message::CampaignReason;
use crate::node::types::{Index, Member, NodeId, Term};

pub use reasons::{CampaignBlocker, StepDown, TransferReason, VoteKind, VoteRefusal};

/// A state change or decision of a node. Events are informational, and the protocol does not depend
/// on them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The election timer expired, and the node requested pre-votes.
    PreVoteStarted {
        /// The term in which it would campaign.
        campaign: Term,
        /// The ticks since the last message from a leader or the last granted vote.
        silent_ticks: u32,
        /// The voters to which the request is sent.
        asked: Vec<NodeId>,
    },
    /// The node started an election in a new term, because it won the pre-vote or the leader
    /// requested it.
    ElectionStarted {
        /// The new term.
        term: Term,
        /// The ticks that had passed without a leader when the node requested pre-votes.
        silent_ticks: u32,
        /// The reason for the election.
        reason: CampaignReason,
        /// The voters to which the request is sent.
        asked: Vec<NodeId>,
    },
    /// The node handled a request for a vote or a pre-vote.
    VoteRequestAnswered {
        /// The server that sent the request.
        candidate: NodeId,
        /// The term of the campaign.
        term: Term,
        /// Whether the request was for a vote or a pre-vote.
        vote_kind: VoteKind,
        /// The reason for the refusal, or `None` if the vote was granted.
        refusal: Option<VoteRefusal>,
    },
    /// The node received a response to its request for a vote or a pre-vote.
    VoteReceived {
        /// The server that responded.
        voter: NodeId,
        /// The term of the campaign.
        term: Term,
        /// Whether the request was for a vote or a pre-vote.
        vote_kind: VoteKind,
        /// Whether the vote was granted.
        granted: bool,
    },
    /// The node became the leader.
    BecameLeader {
        /// Its term.
        term: Term,
        /// The servers that voted for it.
        votes: Vec<NodeId>,
        /// The total number of voters.
        voters: u32,
    },
    /// The node became a follower, or its known leader changed.
    BecameFollower {
        /// Its term.
        term: Term,
        /// The leader of that term, if it is known.
        leader: Option<NodeId>,
        /// Its election timeout, in ticks.
        timeout_ticks: u32,
    },
    /// The caller reported that the leader's process has exited or is unreachable.
    LeaderCrashed {
        /// The leader.
        leader: NodeId,
        /// The term that it led.
        term: Term,
    },
    /// The election timer expired, but the node may not campaign. This is reported once until the
    /// node has a leader again.
    CannotCampaign {
        /// The condition that prevents the campaign.
        blocker: CampaignBlocker,
    },
    /// A write has taken an election timeout or longer, and may still be pending. This server lets
    /// others lead until a write completes in time.
    DiskSlow {
        /// The duration of the write so far, in ticks.
        ticks: u32,
    },
    /// A write completed in time again.
    DiskRecovered {
        /// The duration of the write, in ticks.
        ticks: u32,
    },
    /// The node stepped down as the leader.
    SteppedDown {
        /// The term that it led.
        term: Term,
        /// The reason for stepping down.
        reason: StepDown,
    },
    /// A follower of this leader rejected an append, and has to catch up.
    FollowerLags {
        /// The follower.
        follower: NodeId,
        /// The index from which the leader resends entries.
        from: Index,
        /// The last entry of the leader.
        to: Index,
    },
    /// A lagging follower has reached the index at which the leader's log ended when the lag was
    /// detected.
    FollowerCaughtUp {
        /// The follower.
        follower: NodeId,
        /// The last index that it has acknowledged.
        at: Index,
    },
    /// This follower lacks entries that its leader has committed.
    CatchingUp {
        /// The leader.
        leader: NodeId,
        /// The first missing index.
        from: Index,
        /// The leader's commit index.
        to: Index,
    },
    /// This leader offered a snapshot to a follower, because the log no longer has the data that
    /// the follower needs.
    SnapshotOffered {
        /// The follower.
        follower: NodeId,
        /// The last entry that the snapshot covers.
        index: Index,
    },
    /// A received snapshot was installed.
    SnapshotInstalled {
        /// The last entry that it covers.
        index: Index,
    },
    /// Uncommitted entries of an earlier term were removed, because they conflict with the leader's
    /// log.
    Truncated {
        /// The last index that was kept.
        after: Index,
        /// The last index before the truncation.
        last: Index,
    },
    /// A different configuration is in effect, because it was appended or a later one was
    /// truncated.
    MembersChanged {
        /// The index of the configuration entry.
        index: Index,
        /// The configuration that is now in effect.
        configuration: Configuration,
    },
    /// A configuration without this server is committed, so the server has left the cluster.
    Removed {
        /// The index of that configuration entry.
        index: Index,
    },
    /// A voter has a higher priority than this leader, and takes over if it stays healthy.
    TransferPlanned {
        /// That voter.
        to: NodeId,
        /// The number of ticks until the transfer.
        ticks: u32,
    },
    /// This leader started a leadership transfer, and rejects proposals until it ends.
    TransferBegun {
        /// The target of the transfer.
        to: NodeId,
        /// The reason for the transfer.
        reason: TransferReason,
    },
    /// The target did not take over in time. The leader tries the next target, or aborts the
    /// transfer and accepts proposals again.
    TransferTimedOut {
        /// The target that did not take over.
        to: NodeId,
    },
    /// The disk has no space for the leader's next entry. This follower rejects entries until space
    /// is freed.
    DiskFull {
        /// The space that is left for entries, in bytes.
        free_bytes: u64,
    },
    /// The disk has space again for the entry that did not fit.
    DiskSpaceFreed {
        /// The available space, in bytes.
        bytes: u64,
    },
    /// An event about entries whose payloads are corrupt on this server's disk.
    Damage(DamageEvent),
    /// The node ignored a message that no correct server sends.
    Ignored {
        /// The sender.
        from: Member,
        /// Why the message is invalid.
        reason: &'static str,
    },
}

/// The detection and repair of entries whose payloads are corrupt on this server's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DamageEvent {
    /// Corrupt entries were found, and the server requests copies from other members. Until they
    /// are repaired, it does not campaign, and neither acknowledges nor applies later entries.
    Found {
        /// The total number of corrupt entries.
        entries: u64,
        /// The index of the first corrupt entry.
        first: Index,
        /// The index of the last corrupt entry.
        last: Index,
        /// The members from which copies are requested, in order.
        asked: Vec<NodeId>,
    },
    /// Some corrupt entries were repaired.
    Repaired {
        /// The number of repaired entries.
        entries: u64,
        /// The source of the copies. It is this server if the entries were still in its memory.
        from: NodeId,
        /// The number of entries that are still corrupt.
        left: u64,
        /// The ticks since the corruption was found.
        ticks: u32,
    },
    /// No responding member has a copy of some corrupt entries that this server has not applied.
    /// The requests are retried periodically.
    Unrecoverable {
        /// The number of those entries.
        entries: u64,
        /// The index of the first one.
        first: Index,
    },
}
