//! The reasons that events give for refused votes, blocked campaigns, transfers and step-downs.

use crate::node::types::{NodeId, Position, Term};

/// The kind of vote that a server requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteKind {
    /// A pre-vote, which does not bind the voter (9.6).
    PreVote,
    /// A binding vote, of which each server has one per term (3.4).
    Vote,
}

/// Why a server refused its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteRefusal {
    /// The voter has recently heard from this leader (leader stickiness, 4.2.3).
    HasLeader(NodeId),
    /// The voter has already voted in its current term, for the given server.
    VotedFor(NodeId),
    /// The candidate's log is less up to date than the voter's (3.6.1).
    LogBehind {
        /// The last position of the candidate's log.
        theirs: Position,
        /// The last position of the voter's log.
        mine: Position,
    },
    /// The voter has already reached this term, so the campaign is stale.
    StaleTerm(Term),
}

/// Why a server does not campaign, even without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CampaignBlocker {
    /// The server is a learner.
    Learner,
    /// The server is not in the configuration.
    NotListed,
    /// The server's state machine is missing or is being replaced.
    NoState,
    /// This many entries of the server's log are corrupt or lost. As the leader, it could neither
    /// send them nor count them toward a commit.
    Damaged(u64),
    /// A leader lacks entries that are committed here, so this server has left the cluster.
    Forked {
        /// That leader.
        leader: NodeId,
    },
}

/// Why leadership is transferred.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TransferReason {
    /// The caller requested a transfer to a specific server. The outcome is reported.
    Requested,
    /// The caller requested a transfer to any other server. The outcome is reported.
    RequestedAny,
    /// The leader is not a voter in its latest configuration.
    Removal,
    /// The leader has no disk space.
    NoSpace,
    /// The leader has committed nothing in its term, and cannot send its snapshot.
    DamagedAttachment,
    /// A write of the leader has taken an election timeout, and another voter is much faster.
    SlowDisk,
    /// A healthy voter has a higher priority than the leader.
    Priority,
}

/// Why a leader stepped down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StepDown {
    /// The leader saw a later term.
    LaterTerm(Term),
    /// No quorum has responded within an election timeout (6.2).
    NoQuorum,
    /// A configuration in which the leader is not a voter is committed (4.2.2).
    NotAVoter,
    /// An unapplied entry is corrupt, so the leader can neither apply it nor send it.
    Damaged,
    /// A majority of the voters have no disk space for its entries.
    NoSpace,
}
