//! Whether this server votes for a candidate (dissertation 3.4, 3.6.1), and the answer to a
//! pre-vote (9.6). A server that hears from its leader votes for nobody else: leader stickiness
//! (4.2.3).

use crate::node::Node;
use crate::node::events::{Event, VoteKind, VoteRefusal};
use crate::node::message::Message;
use crate::node::role::Role;
use crate::node::types::{Incarnation, Member, Position, Term};

impl Node {
    /// Answers a request for a vote in the current term.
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
        self.hard_state.vote = Some(self.ballot_for(from));
        // A vote is a reason to wait; and the candidate, not an old leader, is waited for. If it
        // leads already, this is a late copy of the request that it won with.
        let leader = self.known_leader().filter(|leader| *leader == from);
        self.follow(leader);
        let vote =
            if self.counts(from) { Message::VoteGranted } else { Message::VoteGrantedIfUnanimous };
        self.send_when_durable(from, vote);
    }

    /// What a vote for this candidate is stored as. A start that does not count may be a copy, so
    /// its vote names that start, and is not repeated for the original or for another copy.
    fn ballot_for(&self, candidate: Member) -> Member {
        match self.starts.get(&candidate).filter(|_| !self.counts(candidate)) {
            Some(start) => {
                let incarnation = Incarnation(candidate.incarnation.0 ^ start.nonce.max(1));
                Member { incarnation, ..candidate }
            }
            None => candidate,
        }
    }

    /// Answers a pre-vote. Changes nothing: neither term nor vote nor timer.
    pub(in crate::node) fn on_pre_vote_request(
        &mut self,
        from: Member,
        campaign: Term,
        last: Position,
    ) {
        let refusal = if campaign <= self.hard_state.term {
            Some(VoteRefusal::StaleTerm(self.hard_state.term))
        } else if let Some(vote) = self.hard_state.vote.filter(|_| self.is_storing_vote()) {
            // Both responses would leave at the same time, so that `from` would always depose the
            // candidate that has just won.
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
            None if self.counts(from) => Message::PreVoteGranted { campaign },
            None => Message::PreVoteGrantedIfUnanimous { campaign },
            Some(_) => Message::PreVoteRefused { campaign },
        };
        // Nobody acts on a pre-vote but the one who asked; still it waits for what is pending,
        // since it describes a log and a term that should outlive a crash.
        self.send_when_durable(from, answer);
    }

    /// Leader stickiness: a vote request of a later term is ignored, term and all, while this
    /// server hears from its leader (4.2.3).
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

    /// Whether this server would vote for a log that ends at `last` in `campaign`.
    fn vote_refusal(&self, from: Member, campaign: Term, last: Position) -> Option<VoteRefusal> {
        let mine = self.hard_state;
        if let Some(leader) = self.active_leader().filter(|leader| *leader != from) {
            return Some(VoteRefusal::HasLeader(leader.id));
        }
        if campaign < mine.term {
            return Some(VoteRefusal::StaleTerm(mine.term));
        }
        let ballot = self.ballot_for(from);
        if let Some(vote) = mine.vote.filter(|vote| campaign == mine.term && *vote != ballot) {
            return Some(VoteRefusal::VotedFor(vote.id));
        }
        let mine = self.unreached_floor().unwrap_or(self.log.last());
        (!last.is_up_to_date_with(mine)).then_some(VoteRefusal::LogBehind { theirs: last, mine })
    }

    /// This committed entry was durable here before the start. If the disk has lost it, this server
    /// votes as if its log still ended there, and does not campaign until it has the entry again.
    pub fn set_floor(&mut self, floor: Position) {
        self.log.floor = floor;
    }

    /// The floor, while the log lacks it.
    pub(in crate::node) fn unreached_floor(&self) -> Option<Position> {
        Some(self.log.floor).filter(|floor| !self.log.last().is_up_to_date_with(*floor))
    }

    /// The leader that this server hears from: itself, or one whose message came within the
    /// shortest election timeout. While there is one, no other candidate gets a vote.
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

    #[test]
    fn a_log_below_its_floor_supports_only_candidates_that_reach_the_floor() {
        let member = |id| Member { id: NodeId::new(id).unwrap(), incarnation: Incarnation(1) };
        let voter = |id| Voter { member: member(id), address: format!("{id}:1") };
        let voters = Configuration::new(["s1", "s2", "s3"].map(voter).into()).unwrap();
        let config = Config::new(member("s1"), Boot(1));
        let mut node = Node::restore(config, DurableState::new(voters), 1).unwrap();
        assert_eq!(node.campaign_blocker(), None);

        let at = |index, term| Position { index: Index(index), term: Term(term) };
        node.set_floor(at(9, 3));
        assert!(node.campaign_blocker().is_some());
        let is_granted = |last| node.vote_refusal(member("s2"), Term(5), last).is_none();
        let candidates = [at(8, 3), at(12, 2), at(9, 3), at(10, 4)];
        assert_eq!(candidates.map(is_granted), [false, false, true, true]);
    }
}
