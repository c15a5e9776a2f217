//! How a server asks to be elected (dissertation 3.4): first whether it would win (a pre-vote,
//! 9.6), then for the votes of a new term. Also what keeps a server from asking.

use crate::node::events::{CampaignBlocker, Event, VoteKind};
use crate::node::membership::Voter;
use crate::node::message::{CampaignReason, Message};
use crate::node::role::{Campaign, ElectionTimer, Role};
use crate::node::types::{HardState, Index, Member, NodeId, Term};
use crate::node::{Node, SINGLETON_ELECTION_TICKS};
use std::collections::BTreeMap;

/// The answer of a voter to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) enum VoteAnswer {
    Granted,
    GrantedIfUnanimous,
    Refused,
}

impl Node {
    /// Asks every voter whether it would vote for this server in the next term.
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

    /// Campaigns: a new term, the own vote in it, and a request to every voter. Request and own
    /// vote wait for the disk. A candidate that asked first, crashed, and voted for another in
    /// the same term could win with the votes it had asked for.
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

    /// Sends a request to all other voters; returns their names.
    fn send_to_voters(&mut self, request: &Message) -> Vec<NodeId> {
        let me = self.config.me;
        let voting = self.electorate().voting().map(|voter| voter.member);
        let others: Vec<Member> = voting.filter(|member| *member != me).collect();
        for &member in &others {
            self.send(member, request.clone());
        }
        others.iter().map(|member| member.id).collect()
    }

    /// An answer to this server's own request. A pre-candidate counts pre-votes and a candidate
    /// counts votes: a pre-vote that arrives late names the very term of the campaign that
    /// followed it, and promises nothing in it.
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

    /// A vote has arrived after the election timeout. If it were ignored, a voter whose disk takes
    /// that long could never complete a quorum.
    ///
    /// The pre-vote since then has changed neither the term, the vote nor the log of this server,
    /// so it is in the same state as a candidate whose timeout was longer.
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

    /// Whether this server has voted in its term, and that vote cannot be sent or counted yet.
    pub(in crate::node) fn is_storing_vote(&self) -> bool {
        let HardState { term, vote } = self.hard_state;
        vote.is_some_and(|vote| !self.durability.is_vote_durable(term, vote))
    }

    /// The own vote counts once it is on the disk.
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

    /// Moves on when a quorum has said yes. Only voters count.
    fn count_votes(&mut self) {
        let (Role::PreCandidate(campaign) | Role::Candidate(campaign)) = &self.role else {
            return;
        };
        let answer = |voter: &Voter| campaign.votes.get(&voter.member).copied();
        let granted = |voter: &Voter| answer(voter).is_some_and(|it| it != VoteAnswer::Refused);
        let counts_me = |voter: &Voter| answer(voter) == Some(VoteAnswer::Granted);
        let configuration = self.electorate();
        let is_unanimous =
            !configuration.voters().is_empty() && configuration.voting().all(granted);
        // A lost campaign ends with its timer, as an undecided one does.
        if !(is_unanimous && self.trusts_unanimity() || self.is_won(counts_me)) {
            if is_unanimous {
                self.request_dials();
            }
            return;
        }
        let is_undialed = !configuration.quorum().has(counts_me);
        let yes = configuration.voting().filter(|voter| granted(voter));
        let yes = yes.map(|voter| voter.member.id).collect();
        let total = configuration.voting().count();
        if matches!(self.role, Role::PreCandidate(_)) {
            self.start_election(CampaignReason::ElectionTimeout);
        } else {
            self.become_leader(yes, u32::try_from(total).unwrap_or(u32::MAX));
            if let Role::Leader(leader) = &mut self.role {
                leader.is_undialed = is_undialed;
            }
            self.append_replacements();
        }
    }

    /// Why this server does not campaign without a leader, if there is a reason.
    pub(in crate::node) fn campaign_blocker(&self) -> Option<CampaignBlocker> {
        if let Some(leader) = self.forked_leader {
            return Some(CampaignBlocker::Forked { leader });
        }
        if !self.may_campaign() {
            return Some(self.missing_qualification());
        }
        // A leader must be able to send every entry of its log, and to count itself.
        if self.repair.is_damaged() {
            return Some(CampaignBlocker::Damaged(self.repair.count()));
        }
        if let Some(floor) = self.unreached_floor() {
            let lost = floor.index.0.saturating_sub(self.log.last().index.0);
            return Some(CampaignBlocker::Damaged(lost.max(1)));
        }
        None
    }

    /// Why this server may not campaign in its configuration or state.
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

    /// Whether it is for this server to campaign: it votes, or may be the only one that holds the
    /// configuration in which it does not. That one's voters then need it to lead until they hold
    /// it too, although it counts nowhere itself (databendlabs/openraft#2091). One without its
    /// state could lead nobody anywhere.
    pub(in crate::node) fn may_campaign(&self) -> bool {
        let has_state =
            !self.snapshots.state_machine_is_missing() && !self.snapshots.is_installing();
        // The founders agreed on entry 1 before there was a leader.
        let is_committed = self.membership.index() <= self.commit.max(Index(1));
        has_state && (self.electorate().is_voter(self.config.me) || !is_committed)
    }

    /// The election timeout is over, but this server may not campaign.
    pub(in crate::node) fn wait_for_leader(&mut self, blocker: CampaignBlocker) {
        self.follow(None);
        if let Role::Follower(follower) = &mut self.role
            && !std::mem::replace(&mut follower.blocker_reported, true)
        {
            self.events.push(Event::CannotCampaign { blocker });
        }
    }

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

    /// Replaces the timeout that the running election timer has drawn. Safety does not depend on
    /// any timeout.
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
