//! The four roles of a server: follower, candidate and leader (dissertation 3.3), and pre-candidate
//! (9.6).
//!
//! Each role owns its state, so leaving the role drops that state. A transfer, a pending read or a
//! follower's progress therefore cannot outlive the leadership to which it belongs (compare
//! hashicorp/raft#696).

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

/// The state of a follower. It is reset whenever the term or the leader changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Follower {
    /// The leader of the current term, once a message from it has arrived.
    pub(super) leader: Option<Member>,
    /// The highest index up to which this log is known to match the leader's log.
    pub(super) verified: Index,
    /// Whether this server lacks entries that the leader has committed.
    pub(super) lag: Lag,
    /// The highest heartbeat sequence number that this server has acknowledged to the leader.
    pub(super) seq_acked: u64,
    /// The heartbeat sequence number at which this server last rejected an append for lack of disk
    /// space.
    pub(super) space_refused_seq: Option<u64>,
    /// Whether `Event::CannotCampaign` has been reported since this server last had a leader.
    pub(super) blocker_reported: bool,
    pub(super) timer: ElectionTimer,
    pub(super) reads: FollowerReads,
    pub(super) postponed: PostponedAppends,
}

/// Whether a follower lacks committed entries, according to the commit index that its leader sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lag {
    /// The follower has all committed entries.
    None,
    /// The follower lacks committed entries, or has received no append from this leader yet. The
    /// lag is reported when the first missing entry arrives.
    Unreported,
    /// The follower lacks committed entries, and has reported the lag.
    Reported,
}

/// The state of a pre-candidate, which collects pre-votes, or of a candidate, which collects votes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Campaign {
    /// The term of the campaign: the current term for a candidate, and the next term for a
    /// pre-candidate.
    pub(super) term: Term,
    /// The first response of each voter. Later responses are ignored.
    pub(super) votes: BTreeMap<Member, VoteAnswer>,
    /// The votes of the preceding election, if this server became a pre-candidate because that
    /// election timed out. A late vote resumes it.
    pub(super) undecided: Option<BTreeMap<Member, VoteAnswer>>,
    /// The number of ticks that had passed without a leader when the campaign began.
    pub(super) silent_ticks: u32,
    pub(super) timer: ElectionTimer,
}

/// The state of a leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leader {
    /// The replication progress of the other members. A removed member stays here until it knows of
    /// its removal.
    pub(super) progress: BTreeMap<Member, Progress>,
    /// The index of the empty entry with which this leader began its term.
    pub(super) term_start: Index,
    pub(super) heartbeat_elapsed: u32,
    pub(super) pending_reads: PendingReads,
    /// The last index and the size in bytes of each uncommitted batch of proposals.
    pub(super) uncommitted: VecDeque<(Index, u64)>,
    pub(super) uncommitted_bytes: u64,
    pub(super) reconfiguration: Reconfiguration,
    /// The leadership transfer in progress. While there is one, proposals are rejected.
    pub(super) transfer: Option<Transfer>,
    /// The targets of transfers that timed out. Other voters are tried first.
    pub(super) unresponsive: Vec<Member>,
    /// Ticks until a leader without disk space tries another transfer.
    pub(super) retry_transfer_in: Option<u32>,
    /// The remaining ticks during which a slow disk triggers no transfer, because the previous
    /// transfer timed out.
    pub(super) pause_ticks_left: u32,
    /// The healthy followers that announce a priority.
    pub(super) contenders: BTreeMap<Member, Contender>,
}

/// The election timer. A server starts a campaign when it expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ElectionTimer {
    pub(super) elapsed: u32,
    /// The timeout is randomized at every reset, so that split votes are rare (3.4).
    pub(super) timeout: u32,
    /// The remaining ticks during which campaigns are retried quickly, because the leader is known
    /// to have crashed. A message from a leader ends this period.
    pub(super) fast_retry_ticks: u32,
}

impl ElectionTimer {
    /// Advances the timer by one tick, and returns whether it has expired.
    pub(super) fn tick(&mut self) -> bool {
        self.elapsed = self.elapsed.saturating_add(1);
        self.fast_retry_ticks = self.fast_retry_ticks.saturating_sub(1);
        self.elapsed >= self.timeout
    }
}
