//! Events of elections: who asks for votes, who gets them, who leads, and who cannot.

use std::fmt;
use std::time::Duration;

use raft::node::{
    CampaignBlocker, CampaignReason, NodeId, StepDown, Term, TransferReason, VoteKind, VoteRefusal,
};

use super::description::{Names, event};
use crate::event::field::milliseconds;
use crate::event::record::{Level, Record};

/// Event `asks`: The server starts a pre-vote, which checks whether it could win an election.
pub(super) fn pre_vote_started(term: Term, silent: Duration, asked: &[NodeId]) -> Record {
    let (ms, others) = (milliseconds(silent), Names(asked));
    event("asks")
        .field("term", term)
        .field("silent_ms", silent)
        .field("asked", asked)
        .group(term.to_string())
        .line(
            "pre-vote",
            format!("no leader for {ms} ms; requesting pre-votes for term {term} from {others}"),
        )
}

/// Event `candidate`: The server requests votes in a new term.
pub(super) fn election_started(
    term: Term,
    silent: Duration,
    reason: CampaignReason,
    asked: &[NodeId],
) -> Record {
    let is_transfer = reason == CampaignReason::Transfer;
    let chosen = if is_transfer { " (leadership transfer)" } else { "" };
    event("candidate")
        .field("term", term)
        .field("silent_ms", silent)
        .field("by_transfer", is_transfer)
        .field("asked", asked)
        .line(
            "candidate",
            format!("in term {term}{chosen}: requesting votes from {}", Names(asked)),
        )
}

/// Event `vote`: The server granted or rejected a vote. `binding` is false for a pre-vote. A
/// rejection may name the active `leader`, or the candidate that it `voted_for`.
pub(super) fn vote_request_answered(
    candidate: NodeId,
    term: Term,
    kind: VoteKind,
    refusal: Option<VoteRefusal>,
) -> Record {
    let reason = refusal.map(|refusal| Refusal(refusal).to_string());
    let (label, answer) = match (kind, &refusal) {
        (VoteKind::Vote, None) => ("vote", "for"),
        (VoteKind::Vote, Some(_)) => ("vote", "denied to"),
        (VoteKind::PreVote, None) => ("pre-vote", "would vote for"),
        (VoteKind::PreVote, Some(_)) => ("pre-vote", "would not vote for"),
    };
    let because = reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    let record = event("vote")
        .field("candidate", candidate)
        .field("term", term)
        .field("binding", kind == VoteKind::Vote)
        .field("granted", refusal.is_none())
        .field("reason", reason.unwrap_or_default())
        .group(format!("{label} {answer} {candidate} {term}"))
        .line(label, format!("{answer} {candidate} in term {term}{because}"));
    match refusal {
        Some(VoteRefusal::HasLeader(leader)) => record.field("leader", leader),
        Some(VoteRefusal::VotedFor(other)) => record.field("voted_for", other),
        _ => record,
    }
}

/// Event `answer`: The server received a response to its vote request. `binding` is false for a
/// pre-vote.
pub(super) fn vote_received(voter: NodeId, term: Term, kind: VoteKind, granted: bool) -> Record {
    let described = event("answer")
        .field("voter", voter)
        .field("term", term)
        .field("binding", kind == VoteKind::Vote)
        .field("granted", granted)
        .group(format!("{kind:?} {granted} {voter} {term}"));
    match (kind, granted) {
        (VoteKind::Vote, true) => {
            described.line("vote", format!("received from {voter} in term {term}"))
        }
        (VoteKind::Vote, false) => {
            described.line("vote", format!("denied by {voter} in term {term}"))
        }
        (VoteKind::PreVote, true) => {
            described.line("pre-vote", format!("{voter} would vote for this server in term {term}"))
        }
        (VoteKind::PreVote, false) => described
            .line("pre-vote", format!("{voter} would not vote for this server in term {term}")),
    }
}

/// Event `leader`: The server won the election.
pub(super) fn became_leader(term: Term, votes: &[NodeId], voters: u32) -> Record {
    let (count, by) = (votes.len(), Names(votes));
    event("leader")
        .field("term", term)
        .field("votes", votes)
        .field("voters", u64::from(voters))
        .line("LEADER", format!("of term {term}: has {count} of {voters} votes ({by})"))
}

/// Event `follower`: The server follows `leader`, or waits for a leader if that field is empty.
pub(super) fn became_follower(term: Term, leader: Option<NodeId>, timeout: Duration) -> Record {
    let whose = match leader {
        Some(leader) => format!("of {leader} in term {term}"),
        None => format!("in term {term}, without a leader"),
    };
    event("follower")
        .field("term", term)
        .field("leader", leader.map(|id| id.to_string()).unwrap_or_default())
        .field("election_timeout_ms", timeout)
        .line("follower", format!("{whose}; election timeout {} ms", milliseconds(timeout)))
}

/// Event `leader-gone`: The leader has exited or is unreachable, so an election can start early.
pub(super) fn leader_crashed(leader: NodeId, term: Term) -> Record {
    event("leader-gone").field("leader", leader).field("term", term).line(
        "leader gone",
        format!("{leader}, the leader of term {term}, has exited or is unreachable"),
    )
}

/// Event `waits`: There is no leader, and this server cannot start an election.
pub(super) fn cannot_campaign(blocker: CampaignBlocker) -> Record {
    let reason = Blocker(blocker).to_string();
    event("waits")
        .field("reason", reason.as_str())
        .group(&reason)
        .line("waits", format!("no leader, but this server cannot start an election: {reason}"))
}

/// Event `steps-down`: The server is no longer the leader. A lost quorum or a disk problem is a
/// warning.
pub(super) fn stepped_down(term: Term, reason: StepDown) -> Record {
    let is_routine = matches!(reason, StepDown::LaterTerm(_) | StepDown::NotAVoter);
    let level = if is_routine { Level::Info } else { Level::Warn };
    let reason = StepDownReason(reason).to_string();
    Record { level, ..event("steps-down") }
        .field("term", term)
        .field("reason", reason.as_str())
        .line("steps down", format!("as leader of term {term}: {reason}"))
}

/// Event `transfer-planned`: A voter with a higher priority will lead if it stays healthy for
/// `wait_ms`.
pub(super) fn transfer_planned(to: NodeId, wait: Duration) -> Record {
    let seconds = wait.as_secs_f64().ceil();
    event("transfer-planned").field("to", to).field("wait_ms", wait).line(
        "priority",
        format!("{to} has a higher priority, and will lead if it stays healthy for {seconds} s"),
    )
}

/// Event `hands-over`: The leader started a leadership transfer.
pub(super) fn transfer_begun(to: NodeId, reason: TransferReason) -> Record {
    let why = match reason {
        TransferReason::Requested | TransferReason::RequestedAny => "",
        TransferReason::Removal => ", because this server is no longer a voter",
        TransferReason::NoSpace => ", because this server's disk is full",
        TransferReason::DamagedAttachment => ", because a value file of this server is damaged",
        TransferReason::SlowDisk => ", because this server's disk is much slower",
        TransferReason::Priority => ", which has a higher priority",
    };
    event("hands-over").field("to", to).line(
        "hands over",
        format!("leadership to {to}{why}; writes wait until the transfer completes"),
    )
}

/// Event `keeps-leading`: The leadership transfer timed out.
pub(super) fn transfer_timed_out(to: NodeId) -> Record {
    event("keeps-leading")
        .field("to", to)
        .line("transfer", format!("timed out: {to} did not become leader in time"))
}

/// Event `writes-resumed`: A failover is complete. Writes were unavailable for `stopped_ms`.
pub(super) fn writes_resumed(term: u64, stopped: Duration) -> Record {
    event("writes-resumed")
        .field("term", term)
        .field("stopped_ms", stopped)
        .line("failover", format!("writes were unavailable for {} ms", milliseconds(stopped)))
}

struct Refusal(VoteRefusal);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            VoteRefusal::HasLeader(leader) => write!(f, "the leader {leader} is still active"),
            VoteRefusal::VotedFor(other) => write!(f, "already voted for {other}"),
            VoteRefusal::LogBehind { theirs, mine } => write!(
                f,
                "the candidate's log is behind: it ends at entry {} of term {}, and this server's \
                 log ends at entry {} of term {}",
                theirs.index, theirs.term, mine.index, mine.term
            ),
            VoteRefusal::StaleTerm(term) => {
                write!(f, "the candidate has missed the start of term {term}")
            }
        }
    }
}

struct Blocker(CampaignBlocker);

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            CampaignBlocker::Learner => write!(f, "it is a learner and cannot vote"),
            CampaignBlocker::NotListed => write!(f, "it is not a member of the cluster"),
            CampaignBlocker::NoState => {
                write!(f, "it has no usable state and is waiting for a snapshot")
            }
            CampaignBlocker::Damaged(entries) => {
                write!(f, "its log has damaged entries ({entries})")
            }
            CampaignBlocker::Forked { leader } => f.write_str(&fork_warning(leader)),
        }
    }
}

/// What the operator must know if a leader lacks entries that are committed on this server.
pub(in crate::server) fn fork_warning(leader: NodeId) -> String {
    format!(
        "the leader {leader} lacks writes that this server has committed, so the data directories \
         of most other voters were rolled back. This server may have the only copy of those \
         writes, and no longer takes part in the cluster. Copy its data directory before you \
         restart it, and see `kvctl help recovery`"
    )
}

struct StepDownReason(StepDown);

impl fmt::Display for StepDownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            StepDown::LaterTerm(term) => write!(f, "a newer term, {term}, has started"),
            StepDown::NoQuorum => {
                write!(f, "no response from a majority within an election timeout")
            }
            StepDown::NotAVoter => write!(f, "this server is not a voter"),
            StepDown::Damaged => write!(f, "an unapplied log entry is damaged"),
            StepDown::NoSpace => {
                write!(f, "a majority of the voters has no disk space for new entries")
            }
        }
    }
}
