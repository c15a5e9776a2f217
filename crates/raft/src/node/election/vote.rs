//! The voter's side of an election (dissertation 3.4, 3.6.1) and of a pre-vote (9.6).
//!
//! A server grants its vote only if all of these conditions hold:
//!
//! 1. It has not recently heard from another leader (leader stickiness, 4.2.3).
//! 2. The candidate's term is not earlier than its own.
//! 3. It has not voted for another candidate in that term.
//! 4. The candidate's log is at least as up to date as its own.
//!
//! The first condition protects availability. The second and third ensure election safety, and the
//! fourth ensures leader completeness. The response is sent only after the vote is durable, so a
//! server that crashes and restarts cannot vote twice in one term (3.8).

use crate::node::Node;
use crate::node::events::{Event, VoteKind, VoteRefusal};
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::{Member, Position, Term};

impl Node {
    /// Handles a vote request of the current term.
    pub(in crate::node) fn on_vote_request(&mut self, from: Member, last: Position) {
        let term = self.hard_state.term;
        let refusal = self.vote_refusal(from, term, last);
        let candidate = from.id;
        self.events.push(Event::VoteRequestAnswered {
            candidate,
            term,
            vote_kind: VoteKind::Vote,
            refusal,
        });
        if refusal.is_some() {
            self.send(from, Message::VoteRefused);
            return;
        }
        self.hard_state.vote = Some(from);
        self.is_vote_repeatable = true;
        // Granting a vote restarts the election timer, which gives the candidate time to win. If
        // the candidate is already the known leader, this is a delayed duplicate of its request,
        // and this server keeps following it.
        let leader = self.known_leader().filter(|leader| *leader == from);
        self.follow(leader);
        self.send_when_durable(from, Message::VoteGranted);
    }

    /// Handles a pre-vote request. It changes neither the term, the vote nor the election timer, so
    /// a failed pre-vote has no effect on the cluster (9.6).
    pub(in crate::node) fn on_pre_vote_request(
        &mut self,
        from: Member,
        campaign: Term,
        last: Position,
    ) {
        let refusal = if campaign <= self.hard_state.term {
            Some(VoteRefusal::StaleTerm(self.hard_state.term))
        } else if let Some(vote) = self.hard_state.vote.filter(|_| self.is_storing_vote()) {
            // The pending vote and this pre-vote would be released by the same write. The vote
            // would elect one candidate, and the pre-vote would let `from` depose it immediately.
            Some(VoteRefusal::VotedFor(vote.id))
        } else {
            self.vote_refusal(from, campaign, last)
        };
        let candidate = from.id;
        self.events.push(Event::VoteRequestAnswered {
            candidate,
            term: campaign,
            vote_kind: VoteKind::PreVote,
            refusal,
        });
        let answer = match refusal {
            None => Message::PreVoteGranted { campaign },
            Some(_) => Message::PreVoteRefused { campaign },
        };
        // A pre-vote binds no server. The response still waits for pending writes, so that it
        // reflects a term and a log that survive a crash.
        self.send_when_durable(from, answer);
    }

    /// Whether leader stickiness applies to a vote request of a later term (4.2.3). While this
    /// server hears from its leader, it neither grants the vote nor adopts the term. A removed or
    /// partitioned server therefore cannot depose a working leader.
    pub(in crate::node) fn ignores_vote_request(&mut self, from: Member, term: Term) -> bool {
        let Some(leader) = self.active_leader().filter(|leader| *leader != from) else {
            return false;
        };
        let refusal = Some(VoteRefusal::HasLeader(leader.id));
        self.events.push(Event::VoteRequestAnswered {
            candidate: from.id,
            term,
            vote_kind: VoteKind::Vote,
            refusal,
        });
        true
    }

    /// Returns why this server refuses to vote in term `campaign` for a candidate whose log ends at
    /// `last`, or `None` if it can grant the vote.
    fn vote_refusal(&self, from: Member, campaign: Term, last: Position) -> Option<VoteRefusal> {
        let mine = self.hard_state;
        if let Some(leader) = self.active_leader().filter(|leader| *leader != from) {
            return Some(VoteRefusal::HasLeader(leader.id));
        }
        if campaign < mine.term {
            return Some(VoteRefusal::StaleTerm(mine.term));
        }
        // Each server votes for one candidate per term, so at most one candidate can get a majority
        // (3.4). The same process may get the vote again, since the response can be lost.
        let is_spent = |vote: &Member| *vote != from || !self.is_vote_repeatable;
        if let Some(vote) = mine.vote.filter(|vote| campaign == mine.term && is_spent(vote)) {
            return Some(VoteRefusal::VotedFor(vote.id));
        }
        // This is the election restriction (3.6.1). A committed entry is on a majority, so every
        // winner needs the vote of a server that has the entry. That server refuses a log that is
        // less up to date than its own, so the winner has the entry too (3.6.3).
        let mine = self.unreached_floor().unwrap_or(self.log.last());
        (!last.is_up_to_date_with(mine)).then_some(VoteRefusal::LogBehind { theirs: last, mine })
    }

    /// Sets the floor: a committed entry that was durable on this server before it started.
    ///
    /// If the disk has lost that entry, the server compares candidates with the floor instead of
    /// its shortened log, so it cannot help elect a leader that lacks the entry. It does not
    /// campaign until it has the entry again.
    pub fn set_floor(&mut self, floor: Position) {
        self.log.floor = floor;
    }

    /// Returns the floor if the log is less up to date than the floor.
    pub(in crate::node) fn unreached_floor(&self) -> Option<Position> {
        Some(self.log.floor).filter(|floor| !self.log.last().is_up_to_date_with(*floor))
    }

    /// Returns the leader that is known to be active: this server itself, or a leader from which it
    /// has heard within the minimum election timeout.
    fn active_leader(&self) -> Option<Member> {
        match &self.role {
            Role::Leader(_) => Some(self.config.me),
            Role::Follower(follower) if follower.timer.elapsed < self.config.election_ticks_min => {
                follower.leader
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{
        Boot, Config, Configuration, DurableState, Incarnation, Index, NodeId, Voter,
    };

    fn member(id: &str) -> Member {
        Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(1) }
    }

    fn first_of_three() -> Node {
        let voter = |id| Voter { member: member(id), address: format!("{id}:1") };
        let voters = Configuration::new(["s1", "s2", "s3"].map(voter).into()).unwrap();
        let config = Config::new(member("s1"), Boot(1));
        Node::restore(config, DurableState::new(voters), 1).unwrap()
    }

    #[test]
    fn a_vote_is_repeated_only_to_the_process_that_has_received_it() {
        let (mut node, candidate) = (first_of_three(), member("s2"));
        let (term, last) = (node.term(), node.last());
        node.on_vote_request(candidate, last);
        node.on_restarted(member("s3"));
        assert_eq!(node.vote_refusal(candidate, term, last), None);
        node.on_restarted(candidate);
        assert_eq!(
            node.vote_refusal(candidate, term, last),
            Some(VoteRefusal::VotedFor(candidate.id))
        );
    }

    #[test]
    fn a_log_below_its_floor_supports_only_candidates_that_reach_the_floor() {
        let mut node = first_of_three();
        assert_eq!(node.campaign_blocker(), None);

        let at = |index, term| Position { index: Index(index), term: Term(term) };
        node.set_floor(at(9, 3));
        assert!(node.campaign_blocker().is_some());
        let is_granted = |last| node.vote_refusal(member("s2"), Term(5), last).is_none();
        let candidates = [at(8, 3), at(12, 2), at(9, 3), at(10, 4)];
        assert_eq!(candidates.map(is_granted), [false, false, true, true]);
    }
}
