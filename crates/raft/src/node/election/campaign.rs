//! The candidate's side of an election (dissertation 3.4).
//!
//! 1. When its election timer expires, a server becomes a pre-candidate and requests pre-votes
//!    (9.6). This changes no durable state, so a server that cannot win disrupts no other server.
//! 2. With a quorum of pre-votes, it increments its term, votes for itself and becomes a candidate.
//! 3. Once that term and vote are durable, it sends its vote requests and counts its own vote.
//! 4. With a quorum of votes, it becomes the leader.
//!
//! Each server votes once per term and any two quorums intersect, so a term has at most one leader
//! (election safety). This also holds across crashes, because no vote is counted before it is
//! durable.

use crate::node::events::{CampaignBlocker, Event, VoteKind};
use crate::node::membership::Voter;
use crate::node::message::{CampaignReason, Message};
use crate::node::role::{Campaign, ElectionTimer, Role};
use crate::node::types::{HardState, Index, Member, NodeId, Term};
use crate::node::{Node, SINGLETON_ELECTION_TICKS};
use std::collections::BTreeMap;

/// A voter's response to a request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) enum VoteAnswer {
    Granted,
    Refused,
}

impl Node {
    /// Becomes a pre-candidate and requests pre-votes for the next term, unless this server may not
    /// campaign.
    pub(in crate::node) fn start_pre_vote(&mut self) {
        let me = self.config.me;
        if let Some(blocker) = self.campaign_blocker() {
            return self.wait_for_leader(blocker);
        }
        let silent_ticks = match &self.role {
            Role::Follower(follower) => follower.timer.elapsed,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => {
                campaign.silent_ticks.saturating_add(campaign.timer.elapsed)
            }
            Role::Leader(_) => 0,
        };
        let undecided = match &mut self.role {
            Role::Candidate(campaign) => Some(std::mem::take(&mut campaign.votes)),
            Role::PreCandidate(campaign) => campaign.undecided.take(),
            Role::Follower(_) | Role::Leader(_) => None,
        };
        self.leave_role(None);
        let campaign = self.hard_state.term.next();
        let timer = self.next_timer();
        let votes = BTreeMap::from([(me, VoteAnswer::Granted)]);
        self.role =
            Role::PreCandidate(Campaign { term: campaign, votes, undecided, silent_ticks, timer });
        let asked =
            self.send_to_voters(&Message::PreVoteRequest { campaign, last: self.log.last() });
        self.events.push(Event::PreVoteStarted { campaign, silent_ticks, asked });
        self.count_votes();
    }

    /// Becomes a candidate: increments the term, votes for itself and requests the other votes.
    ///
    /// The own vote is not counted until it is durable. Otherwise this server could crash, forget
    /// the vote, and vote for another candidate in the same term.
    ///
    /// The requests are held back until the term and the log are durable too. Otherwise this server
    /// could crash, lose both, and campaign in the same term again. It would then count votes that
    /// were granted for a log that it no longer has.
    pub(in crate::node) fn start_election(&mut self, reason: CampaignReason) {
        let me = self.config.me;
        let silent_ticks = match &self.role {
            Role::PreCandidate(campaign) => campaign.silent_ticks,
            _ => 0,
        };
        self.leave_role(None);
        let term = self.hard_state.term.next();
        self.hard_state.term = term;
        self.hard_state.vote = Some(me);
        let timer = self.next_timer();
        let votes = BTreeMap::new();
        self.role = Role::Candidate(Campaign { term, votes, undecided: None, silent_ticks, timer });
        let asked = self.send_to_voters(&Message::VoteRequest { last: self.log.last(), reason });
        self.events.push(Event::ElectionStarted { term, silent_ticks, reason, asked });
    }

    /// Sends a request to all other voters, and returns their IDs.
    fn send_to_voters(&mut self, request: &Message) -> Vec<NodeId> {
        let me = self.config.me;
        let voting = self.electorate().voting().map(|voter| voter.member);
        let others: Vec<Member> = voting.filter(|member| *member != me).collect();
        for &member in &others {
            self.send(member, request.clone());
        }
        others.iter().map(|member| member.id).collect()
    }

    /// Records a response to this server's campaign.
    ///
    /// A pre-candidate counts only pre-votes, and a candidate counts only votes. A delayed pre-vote
    /// names the same term as the election that follows it, but a voter may grant pre-votes to
    /// several servers. Counting it as a vote could elect two leaders in one term.
    pub(in crate::node) fn on_vote_answer(
        &mut self,
        from: Member,
        term: Term,
        vote_kind: VoteKind,
        answer: VoteAnswer,
    ) {
        if vote_kind == VoteKind::Vote && answer != VoteAnswer::Refused {
            self.resume_election(from);
        }
        let campaign = match &mut self.role {
            Role::PreCandidate(campaign) if vote_kind == VoteKind::PreVote => campaign,
            Role::Candidate(campaign) if vote_kind == VoteKind::Vote => campaign,
            _ => return,
        };
        if campaign.term != term || campaign.votes.contains_key(&from) {
            return;
        }
        let granted = answer != VoteAnswer::Refused;
        campaign.votes.insert(from, answer);
        self.events.push(Event::VoteReceived { voter: from.id, term, vote_kind, granted });
        self.count_votes();
    }

    /// Makes a pre-candidate a candidate again if a vote arrives after its election timed out. If
    /// late votes were ignored, a voter whose disk is slower than the timeout could never complete
    /// a quorum.
    ///
    /// This is safe because the pre-vote phase changes neither the term, the vote nor the log. The
    /// server is in the same state as a candidate with a longer timeout.
    fn resume_election(&mut self, voter: Member) {
        if let Role::PreCandidate(campaign) = &mut self.role
            && let Some(votes) = campaign.undecided.take_if(|votes| !votes.contains_key(&voter))
        {
            let (term, silent_ticks) = (self.hard_state.term, campaign.silent_ticks);
            let timer = self.new_timer();
            self.role =
                Role::Candidate(Campaign { term, votes, undecided: None, silent_ticks, timer });
        }
    }

    /// Whether this server has voted in the current term, and that vote is not durable yet.
    pub(in crate::node) fn is_storing_vote(&self) -> bool {
        let HardState { term, vote } = self.hard_state;
        vote.is_some_and(|vote| !self.durability.is_vote_durable(term, vote))
    }

    /// Counts a candidate's own vote once it is durable.
    pub(in crate::node) fn count_own_vote(&mut self) {
        let me = self.config.me;
        let durable = self.durability.is_vote_durable(self.hard_state.term, me);
        if let Role::Candidate(campaign) = &mut self.role
            && durable
        {
            campaign.votes.entry(me).or_insert(VoteAnswer::Granted);
            self.count_votes();
        }
    }

    /// Starts the election after a quorum of pre-votes, or becomes the leader after a quorum of
    /// votes. Responses from servers that are not voters do not count.
    fn count_votes(&mut self) {
        let (Role::PreCandidate(campaign) | Role::Candidate(campaign)) = &self.role else {
            return;
        };
        let granted =
            |voter: &Voter| campaign.votes.get(&voter.member) == Some(&VoteAnswer::Granted);
        // A lost campaign is not ended early. Like an undecided one, it is retried when the timer
        // expires.
        if !self.is_won(granted) {
            return;
        }
        let configuration = self.electorate();
        let yes = configuration.voting().filter(|voter| granted(voter));
        let yes = yes.map(|voter| voter.member.id).collect();
        let total = configuration.voting().count();
        if matches!(self.role, Role::PreCandidate(_)) {
            self.start_election(CampaignReason::ElectionTimeout);
        } else {
            self.become_leader(yes, u32::try_from(total).unwrap_or(u32::MAX));
            self.append_replacements();
        }
    }

    /// Returns the condition that prevents this server from campaigning, if any.
    pub(in crate::node) fn campaign_blocker(&self) -> Option<CampaignBlocker> {
        if let Some(leader) = self.forked_leader {
            return Some(CampaignBlocker::Forked { leader });
        }
        if !self.may_campaign() {
            return Some(self.missing_qualification());
        }
        // A leader must be able to send every entry of its log, and to count its own log toward a
        // commit.
        if self.repair.is_damaged() {
            return Some(CampaignBlocker::Damaged(self.repair.count()));
        }
        if let Some(floor) = self.unreached_floor() {
            let lost = floor.index.0.saturating_sub(self.log.last().index.0);
            return Some(CampaignBlocker::Damaged(lost.max(1)));
        }
        None
    }

    /// Returns the reason why `may_campaign` is false.
    fn missing_qualification(&self) -> CampaignBlocker {
        let me = self.config.me;
        let configuration = self.membership.current();
        if self.snapshots.state_machine_is_missing() || self.snapshots.is_installing() {
            CampaignBlocker::NoState
        } else if configuration.learners().iter().any(|learner| learner.member == me) {
            CampaignBlocker::Learner
        } else {
            CampaignBlocker::NotListed
        }
    }

    /// Whether this server's state and configuration allow it to campaign.
    ///
    /// A voter may campaign. So may a non-voter whose latest configuration is not known to be
    /// committed (4.2.2). It may be the only server that has that configuration, and then only its
    /// log is recent enough to win. It must lead until the voters have the entry, although it
    /// counts toward no quorum (databendlabs/openraft#2091).
    ///
    /// A server without its state machine never campaigns, because it could neither serve clients
    /// nor send snapshots.
    pub(in crate::node) fn may_campaign(&self) -> bool {
        let has_state =
            !self.snapshots.state_machine_is_missing() && !self.snapshots.is_installing();
        // Entry 1 is the bootstrap configuration, on which all initial members have agreed.
        let is_committed = self.membership.index() <= self.commit.max(Index(1));
        has_state && (self.electorate().is_voter(self.config.me) || !is_committed)
    }

    /// Restarts the election timer of a server that may not campaign, and reports the reason once.
    pub(in crate::node) fn wait_for_leader(&mut self, blocker: CampaignBlocker) {
        self.follow(None);
        if let Role::Follower(follower) = &mut self.role
            && !std::mem::replace(&mut follower.blocker_reported, true)
        {
            self.events.push(Event::CannotCampaign { blocker });
        }
    }

    /// Returns an election timer with a random timeout, which makes split votes rare (3.4).
    pub(in crate::node) fn new_timer(&mut self) -> ElectionTimer {
        let (low, high) = (self.config.election_ticks_min, self.config.election_ticks_max);
        let timeout = if self.is_singleton() {
            SINGLETON_ELECTION_TICKS
        } else {
            self.random.between(low, high)
        };
        let timeout = timeout + self.yield_ticks();
        ElectionTimer { elapsed: 0, timeout, fast_retry_ticks: 0 }
    }

    /// Overrides the timeout of the running election timer. Safety does not depend on timing (3.9).
    pub(crate) fn set_election_timeout(&mut self, ticks: u32) {
        match &mut self.role {
            Role::Follower(follower) => follower.timer.timeout = ticks,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => {
                campaign.timer.timeout = ticks;
            }
            Role::Leader(_) => {}
        }
    }

    /// Whether this server is a majority by itself.
    pub(crate) fn is_singleton(&self) -> bool {
        let me = self.config.me;
        self.membership.current().quorum().has(|voter| voter.member == me)
    }
}
