//! Read-only accessors for the state of a node.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Node;
use super::events::CampaignBlocker;
use super::membership::Configuration;
use super::replication::{Progress, ProgressState};
use super::role::{ElectionTimer, Role};
use super::snapshot::StateMachineStatus;
use super::types::{Index, Member, NodeId, Position, Term};

/// The role of a node, without the state of that role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RoleName {
    /// Follows a leader, or waits for one.
    Follower,
    /// Collects pre-votes.
    PreCandidate,
    /// Collects votes.
    Candidate,
    /// Accepts proposals and replicates them.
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

/// The state of a node at one point in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The name of the node.
    pub id: NodeId,
    /// Its role.
    pub role: RoleName,
    /// Its term.
    pub term: Term,
    /// The leader of its term, if it is known.
    pub leader: Option<NodeId>,
    /// The last leader that it followed in any term, and that term.
    pub last_leader: Option<(NodeId, Term)>,
    /// The candidate that it voted for in its term.
    pub vote: Option<NodeId>,
    /// The commit index.
    pub commit: Index,
    /// The last applied index.
    pub applied: Index,
    /// The last index that is durable on its disk.
    pub durable: Index,
    /// The last index of its log.
    pub last: Index,
    /// The number of corrupt entries in its log.
    pub damaged: u64,
    /// The last index that compaction has removed from its log.
    pub compacted: Index,
    /// The last entry that its newest snapshot covers.
    pub snapshot: Index,
    /// The size of that snapshot's file.
    pub snapshot_bytes: u64,
    /// Whether its state machine has the state that precedes its log.
    pub state_machine: StateMachineStatus,
    /// The condition that prevents it from campaigning, if any.
    pub campaign_blocker: Option<CampaignBlocker>,
    /// On a leader, the replication progress of the other members.
    pub followers: Vec<FollowerStatus>,
}

/// The replication progress of one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStatus {
    /// The follower.
    pub member: Member,
    /// The last index up to which the follower's log is durable and matches the leader's.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
    /// The replication mode.
    pub state: ProgressState,
}

impl Node {
    /// This server.
    #[must_use]
    pub fn me(&self) -> Member {
        self.config.me
    }

    /// The current role.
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

    /// The latest durable term. This node has sent no message of a later term.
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

    /// The last index that the state machine has applied.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The latest configuration in this node's log, whether or not it is committed (4.1).
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.membership.current()
    }

    /// The index of the latest configuration. The entry may be truncated until it is committed.
    #[must_use]
    pub fn configuration_index(&self) -> Index {
        self.membership.index()
    }

    /// Ticks between a leader's heartbeats.
    #[must_use]
    pub fn heartbeat_ticks(&self) -> u32 {
        self.config.heartbeat_ticks
    }

    /// Whether an append has been handed to the disk and has not completed.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        self.durability.is_writing()
    }

    /// The number of ticks until the next timer expires. The caller may sleep this long if there is
    /// no other input.
    #[must_use]
    pub fn ticks_until_due(&self) -> u32 {
        let until = |timer: &ElectionTimer| timer.timeout.saturating_sub(timer.elapsed);
        let due = match &self.role {
            Role::Follower(follower) if follower.reads.has_call_in_flight() => 1,
            Role::Follower(follower) => until(&follower.timer),
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => until(&campaign.timer),
            Role::Leader(leader) => {
                let is_commit_due = self.commit == self.log.last().index
                    && leader.progress.values().any(|other| other.lacks_commit(self.commit));
                let heartbeat =
                    self.config.heartbeat_ticks.saturating_sub(leader.heartbeat_elapsed);
                let transfer = leader.transfer.as_ref();
                let transfer =
                    transfer.map_or(heartbeat, |it| it.ticks_left(self.config.election_ticks_min));
                if is_commit_due { 1 } else { heartbeat.min(transfer) }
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

    /// The last position of the log.
    #[must_use]
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// The position before the first entry of the log. Entries up to it have been compacted.
    #[must_use]
    pub fn log_start(&self) -> Position {
        self.log.start()
    }

    /// The term of the entry at `index`, or `None` if the index is outside the log. The term of
    /// [`log_start`](Self::log_start) is also available.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// The last index that is durable on this server's disk.
    #[must_use]
    pub fn durable(&self) -> Index {
        self.durability.durable()
    }

    /// The candidate that this server voted for in the current term.
    #[must_use]
    pub fn vote(&self) -> Option<Member> {
        self.hard_state.vote
    }

    /// The number of corrupt entries in the log.
    #[must_use]
    pub fn damaged(&self) -> u64 {
        self.repair.count()
    }

    /// The index of the first corrupt entry in the log.
    #[must_use]
    pub fn first_damaged(&self) -> Option<Index> {
        self.repair.corrupt().next().map(|corrupt| corrupt.position.index)
    }

    /// The replication progress of the other members. It is empty unless this node is the leader.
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

    /// Returns the current status of the node.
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
