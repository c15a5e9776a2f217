//! Why a server did not vote, does not campaign, or stopped leading, as events say it.

use crate::node::types::{NodeId, Position, Term};

/// What a candidate asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteKind {
    /// Whether a vote would be given. The answer binds nobody.
    PreVote,
    /// The vote of a term.
    Vote,
}

/// Why a vote was not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VoteRefusal {
    /// It hears from a leader (leader stickiness).
    HasLeader(NodeId),
    /// It voted for another in this term.
    VotedFor(NodeId),
    /// The candidate's log lacks something that this server's log has.
    LogBehind {
        /// Where the candidate's log ends.
        theirs: Position,
        /// Where this server's log ends.
        mine: Position,
    },
    /// Its own term is later.
    StaleTerm(Term),
}

/// Why a server does not campaign, even without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CampaignBlocker {
    /// It learns: it does not vote yet.
    Learner,
    /// The configuration does not list it.
    NotListed,
    /// Its state machine is missing or being replaced.
    NoState,
    /// So many entries of its log are damaged, which it could neither send nor count.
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
    /// A caller wants this very server to lead. The end is reported.
    Requested,
    /// A caller wants any other server to lead. The end is reported.
    RequestedAny,
    /// The leader is no voter of its newest configuration.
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

/// Why a leader stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StepDown {
    /// It saw a later term.
    LaterTerm(Term),
    /// No quorum has answered for an election timeout.
    NoQuorum,
    /// Its configuration is committed and does not let it vote.
    NotAVoter,
    /// An entry that it has not applied is corrupt: it can neither apply it nor send it.
    Damaged,
    /// A majority of the voters have no disk space for its entries.
    NoSpace,
}
