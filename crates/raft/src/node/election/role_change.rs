//! How a server becomes a follower or a leader, and what ends when it leaves its role. A leader
//! steps down by itself if it hears from no quorum for an election timeout (dissertation 6.2).

use crate::node::Node;
use crate::node::events::{Event, StepDown};
use crate::node::membership::{Reconfiguration, Voter};
use crate::node::read_index::{FollowerReads, PendingReads};
use crate::node::role::{ElectionTimer, Follower, Lag, Leader, Role};
use crate::node::types::{EntryKind, Index, Member, NodeId, Payload, Term};
use std::collections::BTreeMap;

impl Node {
    /// A later term exists, so the role of this server in the old one is over.
    pub(in crate::node) fn adopt_term(&mut self, term: Term) {
        assert!(term > self.hard_state.term, "a term is left only for a later one");
        self.leave_role(Some(StepDown::LaterTerm(term)));
        self.hard_state.term = term;
        self.hard_state.vote = None;
        let timer = self.keep_or_new_timer();
        self.become_follower(None, timer);
    }

    /// Continues in `term`, unless the present term is at least as late. This is always safe.
    pub fn raise_term(&mut self, term: Term) {
        if term > self.hard_state.term {
            self.adopt_term(term);
        }
    }

    /// Follows `leader` (or waits for one) in the current term, with a fresh election timeout.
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

    /// Drops the leader of the current term. If that leader sends another message, it is followed
    /// again.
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

    /// Starts to lead: an empty entry of the own term, since only such an entry is committed by
    /// counting, and everything before it with it (3.6.2).
    pub(super) fn become_leader(&mut self, votes: Vec<NodeId>, voters: u32) {
        let me = self.config.me;
        let term = self.hard_state.term;
        let last = self.log.last().index;
        self.role = Role::Leader(Leader {
            progress: BTreeMap::new(),
            term_start: last.next(),
            is_undialed: false,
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
        self.append_own(EntryKind::Empty, Payload::default());
    }

    /// A later term alone is no reason to wait longer before campaigning: only a leader or a vote
    /// given is. Otherwise a server that cannot win could hold the others back for ever.
    fn keep_or_new_timer(&mut self) -> ElectionTimer {
        match &self.role {
            Role::Follower(follower) => follower.timer,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.timer,
            Role::Leader(_) => self.new_timer(),
        }
    }

    /// A leader without its quorum for an election timeout steps down: it can commit nothing and
    /// confirm nothing, and its heartbeats would only keep others from electing a leader (6.2). It
    /// counts itself unless it has corrupt entries, since then it cannot commit with its own log
    /// either.
    pub(in crate::node) fn check_quorum(&mut self) {
        let (me, silent_max) = (self.config.me, self.quorum_timeout_ticks());
        let Role::Leader(leader) = &self.role else { return };
        let whole = !self.repair.is_damaged();
        let is_here = |voter: &Voter| match leader.progress.get(&voter.member) {
            Some(progress) => progress.silent_ticks() < silent_max,
            None => voter.member == me && whole,
        };
        if !self.can_decide(is_here) {
            self.step_down(StepDown::NoQuorum);
        }
    }

    /// Leads no more, though the term goes on.
    pub(in crate::node) fn step_down(&mut self, reason: StepDown) {
        self.leave_role(Some(reason));
        let timer = self.new_timer();
        self.become_follower(None, timer);
    }

    /// Ends what a role cannot take with it: reads that it would have confirmed, a transfer, and a
    /// leader's proposals and change, of which only a later leader knows the fate.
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
                // A later term is adopted only after this.
                let term = self.hard_state.term;
                self.events.push(Event::SteppedDown { term, reason });
            }
        }
    }
}
