//! The four roles. The state of a role lives in it, so leaving the role drops that state. A
//! transfer, a pending read or a follower's progress that outlives its leadership is a bug that
//! cannot be written here (hashicorp/raft#696).

use std::collections::{BTreeMap, VecDeque};

use super::election::{Contender, Transfer, VoteAnswer};
use super::membership::Reconfiguration;
use super::read_index::{FollowerReads, PendingReads};
use super::replication::{PostponedAppends, Progress};
use super::types::{Index, Member, Term};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    Follower(Follower),
    PreCandidate(Campaign),
    Candidate(Campaign),
    Leader(Leader),
}

/// Follows a leader, or waits to hear from one.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    /// The leader of this term, once a message of it has arrived.
    pub(super) leader: Option<Member>,
    /// The highest index up to which this leader's appends have matched the log in this term.
    pub(super) verified: Index,
    /// Whether it lacks entries that the leader has committed.
    pub(super) lag: Lag,
    /// The highest heartbeat sequence number of this leader that was acknowledged.
    pub(super) seq_acked: u64,
    /// The number with which this server last told the leader that its next entry does not fit on
    /// the disk.
    pub(super) space_refused_seq: Option<u64>,
    /// Whether the reason why this server does not campaign was reported since it last had a
    /// leader.
    pub(super) blocker_reported: bool,
    pub(super) timer: ElectionTimer,
    pub(super) reads: FollowerReads,
    pub(super) postponed: PostponedAppends,
}

/// Whether a follower lacks committed entries, by the commit index that its leader has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lag {
    /// It has all of them.
    None,
    /// It lacks some, or has had no append of this leader yet. The first that arrives is reported.
    Unreported,
    /// It lacks some, and that has been reported.
    Reported,
}

/// Asks for votes: whether it would get them (pre-candidate) or to get them (candidate).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Campaign {
    /// The term of the campaign; the current one for a candidate, the next for a pre-candidate.
    pub(super) term: Term,
    /// Each voter's answer; the first one counts.
    pub(super) votes: BTreeMap<Member, VoteAnswer>,
    /// If this pre-candidate was a candidate until its timeout, the answers of that election.
    pub(super) undecided: Option<BTreeMap<Member, VoteAnswer>>,
    /// Ticks without a leader when the campaign began.
    pub(super) silent_ticks: u32,
    pub(super) timer: ElectionTimer,
}

/// Leads.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leader {
    /// The other members, and removed ones until they know that they are removed.
    pub(super) progress: BTreeMap<Member, Progress>,
    /// The index of the empty entry of its own term.
    pub(super) term_start: Index,
    /// No majority has dialed this start, so it was elected unanimously, and may be a copy.
    pub(super) is_undialed: bool,
    pub(super) heartbeat_elapsed: u32,
    pub(super) pending_reads: PendingReads,
    /// Last index and bytes of each batch of proposals that is not committed.
    pub(super) uncommitted: VecDeque<(Index, u64)>,
    pub(super) uncommitted_bytes: u64,
    pub(super) reconfiguration: Reconfiguration,
    /// Leadership is being transferred, and no proposals are accepted.
    pub(super) transfer: Option<Transfer>,
    /// Targets that let a transfer time out. Others are tried first.
    pub(super) unresponsive: Vec<Member>,
    /// Ticks until a leader without disk space tries another transfer.
    pub(super) retry_transfer_in: Option<u32>,
    /// After a transfer has timed out, the leader does not give way again for so many ticks.
    pub(super) pause_ticks_left: u32,
    /// The healthy followers that announce a priority.
    pub(super) contenders: BTreeMap<Member, Contender>,
}

/// Counts ticks since there was last a reason not to campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ElectionTimer {
    pub(super) elapsed: u32,
    /// Drawn anew for every wait, so that two servers rarely campaign at once (3.4).
    pub(super) timeout: u32,
    /// For so many more ticks campaigns follow each other quickly, since the leader is known to
    /// have crashed. A message of a leader ends it sooner.
    pub(super) fast_retry_ticks: u32,
}

impl ElectionTimer {
    /// One tick; true when the timeout is over.
    pub(super) fn tick(&mut self) -> bool {
        self.elapsed = self.elapsed.saturating_add(1);
        self.fast_retry_ticks = self.fast_retry_ticks.saturating_sub(1);
        self.elapsed >= self.timeout
    }
}
