//! Transitions to the follower and leader roles (dissertation 3.3), and the cleanup when a role
//! ends. A leader steps down if no quorum responds within an election timeout (6.2).

use crate::node::Node;
use crate::node::events::{Event, StepDown};
use crate::node::membership::{Reconfiguration, Voter};
use crate::node::read_index::{FollowerReads, PendingReads};
use crate::node::replication::TermTag;
use crate::node::role::{ElectionTimer, Follower, Lag, Leader, Role};
use crate::node::types::{EntryKind, Index, Member, NodeId, Payload, Term};
use std::collections::BTreeMap;

impl Node {
    /// Becomes a follower in a later term (3.3). The vote is cleared, because it applies to one
    /// term only. No message of the new term is sent before that term is durable.
    pub(in crate::node) fn adopt_term(&mut self, term: Term) {
        assert!(term > self.hard_state.term, "a term is left only for a later one");
        self.leave_role(Some(StepDown::LaterTerm(term)));
        self.hard_state.term = term;
        self.hard_state.vote = None;
        let timer = self.keep_or_new_timer();
        self.become_follower(None, timer);
    }

    /// Advances to `term` if it is later than the current term. This is always safe, because it has
    /// the same effect as a message of that term.
    pub fn raise_term(&mut self, term: Term) {
        if term > self.hard_state.term {
            self.adopt_term(term);
        }
    }

    /// Follows `leader` in the current term, or waits for a leader if it is `None`. Restarts the
    /// election timer.
    pub(in crate::node) fn follow(&mut self, leader: Option<Member>) {
        let timer = if leader.is_some() { self.new_timer() } else { self.next_timer() };
        let same = matches!(&self.role, Role::Follower(follower) if follower.leader == leader);
        if let (true, Role::Follower(follower)) = (same, &mut self.role) {
            follower.timer = timer;
            return;
        }
        self.leave_role(None);
        self.become_follower(leader, timer);
    }

    /// Stops following the leader of the current term. Another append from that leader makes this
    /// server follow it again.
    pub(in crate::node) fn abandon_leader(&mut self, timer: ElectionTimer) {
        self.leave_role(None);
        self.become_follower(None, timer);
    }

    fn become_follower(&mut self, leader: Option<Member>, timer: ElectionTimer) {
        let term = self.hard_state.term;
        if leader.is_some() {
            self.replacements = None;
        }
        self.last_leader = leader.map(|leader| (leader, term)).or(self.last_leader);
        let (leader_id, timeout_ticks) = (leader.map(|leader| leader.id), timer.timeout);
        self.events.push(Event::BecameFollower { term, leader: leader_id, timeout_ticks });
        self.role = Role::Follower(Follower {
            leader,
            verified: Index(0),
            lag: Lag::Unreported,
            seq_acked: 0,
            space_refused_seq: None,
            blocker_reported: false,
            timer,
            reads: FollowerReads::default(),
            postponed: Default::default(),
        });
    }

    /// Becomes the leader, and appends an empty entry.
    ///
    /// Only an entry of the current term can be committed by counting replicas (3.6.2). The empty
    /// entry commits the entries of earlier terms without waiting for a proposal, and reads need
    /// that commit too (6.4).
    pub(super) fn become_leader(&mut self, votes: Vec<NodeId>, voters: u32) {
        let me = self.config.me;
        let term = self.hard_state.term;
        let last = self.log.last().index;
        self.role = Role::Leader(Leader {
            progress: BTreeMap::new(),
            term_start: last.next(),
            heartbeat_elapsed: 0,
            pending_reads: PendingReads::default(),
            uncommitted: std::collections::VecDeque::new(),
            uncommitted_bytes: 0,
            reconfiguration: Reconfiguration::default(),
            transfer: None,
            unresponsive: Vec::new(),
            retry_transfer_in: None,
            pause_ticks_left: 0,
            contenders: BTreeMap::new(),
        });
        self.track_members();
        self.track_former_members();
        self.last_leader = Some((me, term));
        self.events.push(Event::BecameLeader { term, votes, voters });
        let number = self.config.nonce.map(|nonce| nonce.to_le_bytes().to_vec());
        let payload = Payload::new(number.unwrap_or_default());
        self.tags.insert(term, TermTag(payload.checksum));
        self.append_own(EntryKind::Empty, payload);
    }

    /// Returns the election timer to use after a term change.
    ///
    /// Only a message from the leader or a granted vote restarts the timer. If a later term did, a
    /// candidate with a stale log could keep the servers that can win from ever timing out.
    fn keep_or_new_timer(&mut self) -> ElectionTimer {
        match &self.role {
            Role::Follower(follower) => follower.timer,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.timer,
            Role::Leader(_) => self.new_timer(),
        }
    }

    /// Steps down if no quorum has responded within an election timeout (6.2). Such a leader can
    /// neither commit entries nor confirm reads, and its heartbeats would keep the followers that
    /// still receive them from voting for a successor.
    ///
    /// A leader with corrupt entries does not count itself, because its log does not count toward
    /// new commits either.
    pub(in crate::node) fn check_quorum(&mut self) {
        let (me, silent_max) = (self.config.me, self.quorum_timeout_ticks());
        let Role::Leader(leader) = &self.role else { return };
        let is_log_intact = !self.repair.is_damaged();
        let is_active = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.silent_ticks() < silent_max,
            None => voter.member == me && is_log_intact,
        };
        if !self.can_decide(is_active) {
            self.step_down(StepDown::NoQuorum);
        }
    }

    /// Becomes a follower without changing the term. The vote is kept, so this server cannot vote
    /// for another candidate in the term that it led.
    pub(in crate::node) fn step_down(&mut self, reason: StepDown) {
        self.leave_role(Some(reason));
        let timer = self.new_timer();
        self.become_follower(None, timer);
    }

    /// Completes the operations that cannot outlive the current role. Unconfirmed reads fail, and a
    /// transfer ends. The outcome of a leader's uncommitted proposals and of its membership change
    /// now depends on later leaders.
    pub(super) fn leave_role(&mut self, reason: Option<StepDown>) {
        let reads = match &mut self.role {
            Role::Leader(leader) => leader.pending_reads.abandon(),
            Role::Follower(follower) => follower.reads.abandon(),
            _ => Vec::new(),
        };
        self.abandon_reads(reads);
        if let Role::Leader(leader) = &mut self.role {
            self.changes.extend(leader.reconfiguration.take_asked(self.commit));
            let transfer = leader.transfer.take();
            self.transfers.extend(transfer.and_then(|it| it.end_with_leadership(reason)));
            let first = self.commit.max(leader.term_start).next();
            self.orphan_proposals(first, reason);
            if let Some(reason) = reason {
                // This is still the term that was led, because `adopt_term` changes it afterwards.
                let term = self.hard_state.term;
                self.events.push(Event::SteppedDown { term, reason });
            }
        }
    }
}
