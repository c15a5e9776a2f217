//! What a node reports to the people who watch it. Nothing in the protocol depends on events.

mod reasons;

use crate::node::membership::Configuration;
use crate::node::message::CampaignReason;
use crate::node::types::{Index, Member, NodeId, Term};

pub use reasons::{CampaignBlocker, StepDown, TransferReason, VoteKind, VoteRefusal};

/// What a node did, for the people who watch it. Nothing in the protocol depends on events.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// No leader sent it anything for an election timeout: it asks for pre-votes.
    PreVoteStarted {
        /// The term in which it would campaign.
        campaign: Term,
        /// Ticks since the last message of a leader, or the last vote given.
        silent_ticks: u32,
        /// Whom it asks.
        asked: Vec<NodeId>,
    },
    /// A quorum granted its pre-votes, or its leader asked it to campaign: it does so in a new
    /// term.
    ElectionStarted {
        /// The new term.
        term: Term,
        /// Ticks without a leader when it asked for pre-votes.
        silent_ticks: u32,
        /// Why.
        reason: CampaignReason,
        /// Whom it asks.
        asked: Vec<NodeId>,
    },
    /// It answered a request for its vote, or whether it would give it.
    VoteRequestAnswered {
        /// Who asked.
        candidate: NodeId,
        /// The term of the campaign.
        term: Term,
        /// What was asked for.
        vote_kind: VoteKind,
        /// Why not; `None` when the vote was given.
        refusal: Option<VoteRefusal>,
    },
    /// An answer to its own request came.
    VoteReceived {
        /// Who answered.
        voter: NodeId,
        /// The term of the campaign.
        term: Term,
        /// What was asked for.
        vote_kind: VoteKind,
        /// Whether the vote was given.
        granted: bool,
    },
    /// It leads.
    BecameLeader {
        /// Its term.
        term: Term,
        /// Who voted for it.
        votes: Vec<NodeId>,
        /// How many could vote.
        voters: u32,
    },
    /// It follows a leader, or waits for one.
    BecameFollower {
        /// Its term.
        term: Term,
        /// The leader of that term, if it is known.
        leader: Option<NodeId>,
        /// Its election timeout, in ticks.
        timeout_ticks: u32,
    },
    /// The leader's process has ended for certain: its connection was closed, and a dial was
    /// refused or answered by another start of it.
    LeaderCrashed {
        /// The leader.
        leader: NodeId,
        /// The term that it led.
        term: Term,
    },
    /// Its election timeout is over, but it may not campaign. Reported once until it has a leader
    /// again.
    CannotCampaign {
        /// Why.
        blocker: CampaignBlocker,
    },
    /// A write waits for the disk, or has waited, for an election timeout or longer. This server
    /// lets others lead until one completes in time.
    DiskSlow {
        /// For how many ticks.
        ticks: u32,
    },
    /// A write completed in time again.
    DiskRecovered {
        /// In how many ticks.
        ticks: u32,
    },
    /// It led and does so no more.
    SteppedDown {
        /// The term that it led.
        term: Term,
        /// Why.
        reason: StepDown,
    },
    /// A follower of this leader lacks more than what is under way to it.
    FollowerLags {
        /// The follower.
        follower: NodeId,
        /// The first entry it lacks.
        from: Index,
        /// The last entry of the leader.
        to: Index,
    },
    /// That follower holds everything that it was found to lack.
    FollowerCaughtUp {
        /// The follower.
        follower: NodeId,
        /// The last entry it holds.
        at: Index,
    },
    /// This follower lacks entries that its leader has committed.
    CatchingUp {
        /// The leader.
        leader: NodeId,
        /// The first entry it lacks.
        from: Index,
        /// The last one that is committed.
        to: Index,
    },
    /// What a follower of this leader lacks is gone from the log: it gets a snapshot.
    SnapshotOffered {
        /// The follower.
        follower: NodeId,
        /// The last entry that the snapshot covers.
        index: Index,
    },
    /// A received snapshot has taken the place of state machine and log.
    SnapshotInstalled {
        /// The last entry that it covers.
        index: Index,
    },
    /// Entries of an older term, never committed, were replaced by the leader's.
    Truncated {
        /// What was kept.
        after: Index,
        /// The old end of the log.
        last: Index,
    },
    /// Another configuration is in force, since it was appended, or since a later one was
    /// truncated.
    MembersChanged {
        /// Where it stands in the log.
        index: Index,
        /// What it says.
        configuration: Configuration,
    },
    /// A configuration that does not list this server is committed: it has left the cluster.
    Removed {
        /// Where that configuration stands in the log.
        index: Index,
    },
    /// A voter has a higher priority than this leader, and takes over if it stays healthy.
    TransferPlanned {
        /// That voter.
        to: NodeId,
        /// The time until the transfer.
        ticks: u32,
    },
    /// This leader transfers leadership, and accepts no proposals meanwhile.
    TransferBegun {
        /// To whom.
        to: NodeId,
        /// Why.
        reason: TransferReason,
    },
    /// The transfer took longer than an election timeout; this leader accepts proposals again.
    TransferTimedOut {
        /// To whom it did not.
        to: NodeId,
    },
    /// The disk has no space for the leader's next entry: this follower accepts none until there is
    /// more.
    DiskFull {
        /// The space that is left for entries, in bytes.
        free_bytes: u64,
    },
    /// The disk has space again for the entry that did not fit.
    DiskSpaceFreed {
        /// How much, in bytes.
        bytes: u64,
    },
    /// Something about entries whose payloads are damaged on this server's disk.
    Damage(DamageEvent),
    /// A message that no correct server sends; it was ignored.
    Ignored {
        /// Who sent it.
        from: Member,
        /// What was wrong with it.
        reason: &'static str,
    },
}

/// What a node finds out and does about entries whose payloads are damaged on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DamageEvent {
    /// There are some. The server asks others for them, and until it has them it neither
    /// campaigns nor acknowledges or applies what follows.
    Found {
        /// How many, in all.
        entries: u64,
        /// The first of them.
        first: Index,
        /// The last of them.
        last: Index,
        /// Whom it asks, in this order.
        asked: Vec<NodeId>,
    },
    /// Some were put back in their places.
    Repaired {
        /// How many.
        entries: u64,
        /// Who had them; this server itself, if they were still in its memory.
        from: NodeId,
        /// How many are still damaged.
        left: u64,
        /// Ticks since the damage was found.
        ticks: u32,
    },
    /// No member that answered has what is damaged here, and it was not applied before. They are
    /// asked again from time to time.
    Unrecoverable {
        /// How many are damaged.
        entries: u64,
        /// The first of them.
        first: Index,
    },
}
