//! What a node says of itself to people and tools.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Node;
use super::events::CampaignBlocker;
use super::membership::Configuration;
use super::replication::{Progress, ProgressState};
use super::role::{ElectionTimer, Role};
use super::snapshot::StateMachineStatus;
use super::types::{Index, Member, NodeId, Position, Term};

/// The role of a node, without what belongs to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RoleName {
    /// Follows, or waits for, a leader.
    Follower,
    /// Asks whether it would be elected.
    PreCandidate,
    /// Asks to be elected.
    Candidate,
    /// Leads.
    Leader,
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            RoleName::Follower => "follower",
            RoleName::PreCandidate => "pre-candidate",
            RoleName::Candidate => "candidate",
            RoleName::Leader => "leader",
        })
    }
}

/// A node at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The node.
    pub id: NodeId,
    /// Its role.
    pub role: RoleName,
    /// Its term.
    pub term: Term,
    /// The leader of its term, if it is known.
    pub leader: Option<NodeId>,
    /// The last leader that it followed in any term, and that term.
    pub last_leader: Option<(NodeId, Term)>,
    /// Whom it voted for in its term.
    pub vote: Option<NodeId>,
    /// Everything up to here is committed.
    pub commit: Index,
    /// Everything up to here is applied.
    pub applied: Index,
    /// Everything up to here is on its disk.
    pub durable: Index,
    /// The end of its log.
    pub last: Index,
    /// How many entries of its log are damaged on its disk.
    pub damaged: u64,
    /// The position before its log: what is gone from it.
    pub compacted: Index,
    /// The last entry that its newest snapshot covers.
    pub snapshot: Index,
    /// The size of that snapshot's file.
    pub snapshot_bytes: u64,
    /// Whether its state machine has the state before its log.
    pub state_machine: StateMachineStatus,
    /// Why it would not campaign without a leader.
    pub campaign_blocker: Option<CampaignBlocker>,
    /// A leader's view of the others.
    pub followers: Vec<FollowerStatus>,
}

/// What a leader knows of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// The follower.
    pub member: Member,
    /// Durable there and equal to the leader's log up to here.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// How it is sent entries.
    pub state: ProgressState,
}

impl Node {
    /// This server.
    #[must_use]
    pub fn me(&self) -> Member {
        self.config.me
    }

    /// The role, without what belongs to it.
    #[must_use]
    pub fn role(&self) -> RoleName {
        match &self.role {
            Role::Follower(_) => RoleName::Follower,
            Role::PreCandidate(_) => RoleName::PreCandidate,
            Role::Candidate(_) => RoleName::Candidate,
            Role::Leader(_) => RoleName::Leader,
        }
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// The latest term that is on the disk. No message of a later one has left.
    #[must_use]
    pub fn durable_term(&self) -> Term {
        self.durability.durable_term()
    }

    pub(super) fn known_leader(&self) -> Option<Member> {
        match &self.role {
            Role::Leader(_) => Some(self.config.me),
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// The leader of this term, if it is known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.known_leader().map(|leader| leader.id)
    }

    /// The last leader that this server followed, in any term, and that term.
    #[must_use]
    pub fn last_leader(&self) -> Option<(NodeId, Term)> {
        self.last_leader.map(|(leader, term)| (leader.id, term))
    }

    /// The last leader that this server followed, with its incarnation.
    #[must_use]
    pub fn last_leading_member(&self) -> Option<Member> {
        self.last_leader.map(|(leader, _)| leader)
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.commit
    }

    /// Everything up to here was applied by the state machine.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The members of the cluster, as far as this node's log says.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.membership.current()
    }

    /// Where that configuration stands in the log; it may be truncated until it is committed.
    #[must_use]
    pub fn configuration_index(&self) -> Index {
        self.membership.index()
    }

    /// Ticks between a leader's heartbeats.
    #[must_use]
    pub fn heartbeat_ticks(&self) -> u32 {
        self.config.heartbeat_ticks
    }

    /// Whether an append was handed out and is not complete.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.durability.is_writing()
    }

    /// Ticks until the passing of time alone makes this node do something; its owner may sleep so
    /// long if nothing comes.
    #[must_use]
    pub fn ticks_until_due(&self) -> u32 {
        let until = |timer: &ElectionTimer| timer.timeout.saturating_sub(timer.elapsed);
        let due = match &self.role {
            Role::Follower(follower) if follower.reads.has_call_in_flight() => 1,
            Role::Follower(follower) => until(&follower.timer),
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => until(&campaign.timer),
            Role::Leader(leader) => {
                let news = self.commit == self.log.last().index
                    && leader.progress.values().any(|other| other.lacks_commit(self.commit));
                let heartbeat =
                    self.config.heartbeat_ticks.saturating_sub(leader.heartbeat_elapsed);
                let transfer = leader.transfer.as_ref();
                let transfer =
                    transfer.map_or(heartbeat, |it| it.ticks_left(self.config.election_ticks_min));
                if news { 1 } else { heartbeat.min(transfer) }
            }
        };
        let due = due.min(self.orphaned_proposals.ticks_until_due().unwrap_or(due));
        due.min(self.repair.ticks_until_due().unwrap_or(due)).max(1)
    }

    /// The ticks that have passed on the election timer, and its timeout. A leader has no timer.
    #[doc(hidden)]
    #[must_use]
    pub fn election_timer(&self) -> Option<(u32, u32)> {
        let timer = match &self.role {
            Role::Follower(follower) => follower.timer,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.timer,
            Role::Leader(_) => return None,
        };
        Some((timer.elapsed, timer.timeout))
    }

    /// The end of the log.
    #[must_use]
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// The position before the log: what is gone from it.
    #[must_use]
    pub fn log_start(&self) -> Position {
        self.log.start()
    }

    /// The term of the entry at `index`; also of the position before the log. `None` outside it.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// Everything up to here is on its disk.
    #[must_use]
    pub fn durable(&self) -> Index {
        self.durability.durable()
    }

    /// Whom it voted for in its term.
    #[must_use]
    pub fn vote(&self) -> Option<Member> {
        self.hard_state.vote
    }

    /// How many entries of its log are damaged on its disk.
    #[must_use]
    pub fn damaged(&self) -> u64 {
        self.repair.count()
    }

    /// The first entry of its log that is damaged on its disk.
    #[must_use]
    pub fn first_damaged(&self) -> Option<Index> {
        self.repair.corrupt().next().map(|corrupt| corrupt.position.index)
    }

    /// What it knows of the others, if it leads.
    pub fn followers(&self) -> impl Iterator<Item = FollowerStatus> + '_ {
        let follower = |(member, progress): (&Member, &Progress)| FollowerStatus {
            member: *member,
            matched: progress.matched(),
            next: progress.next(),
            state: progress.state(),
        };
        let progress = match &self.role {
            Role::Leader(leader) => Some(leader.progress.iter().map(follower)),
            _ => None,
        };
        progress.into_iter().flatten()
    }

    /// On a leader, the sequence number of its latest heartbeat. It starts again in each term.
    #[must_use]
    pub fn heartbeat_seq(&self) -> Option<u64> {
        let Role::Leader(leader) = &self.role else { return None };
        Some(leader.pending_reads.heartbeat_seq())
    }

    /// Whether this leader can count on `member` to store new entries: it is the leader itself, or
    /// it is receiving entries, has space for them, and has acknowledged this heartbeat.
    #[must_use]
    pub fn is_responsive(&self, member: Member, heartbeat_seq: u64) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        member == self.config.me
            || leader.progress.get(&member).is_some_and(|progress| {
                progress.state() == ProgressState::Replicate
                    && progress.seq_acked() >= heartbeat_seq
                    && !progress.lacks_space()
            })
    }

    /// The node at this moment.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            id: self.config.me.id,
            role: self.role(),
            term: self.hard_state.term,
            leader: self.leader(),
            last_leader: self.last_leader(),
            vote: self.hard_state.vote.map(|vote| vote.id),
            commit: self.commit,
            applied: self.applied,
            durable: self.durable(),
            last: self.last().index,
            damaged: self.damaged(),
            compacted: self.log.start().index,
            snapshot: self.newest_snapshot(),
            snapshot_bytes: self.snapshots.newest().map_or(0, |newest| newest.bytes),
            state_machine: match self.snapshots.state_machine_is_missing() {
                true => StateMachineStatus::Missing,
                false => StateMachineStatus::Intact,
            },
            campaign_blocker: self.campaign_blocker(),
            followers: self.followers().collect(),
        }
    }
}
