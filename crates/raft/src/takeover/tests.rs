//! A deterministic simulation of a takeover. An abstract old cluster elects leaders, replicates and
//! changes its voters, while its members are replaced, crash at every step, and return to the old
//! program unless they are fenced. Messages are lost, repeated and reordered.

use std::collections::BTreeSet;

use wal::sim_disk::Random;

use super::*;

const MEMBERS: u64 = 5;

/// An entry of the old log. Each has the voters that count from there on.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    term: u64,
    voters: BTreeSet<MemberId>,
}

#[derive(Clone, Debug, PartialEq)]
struct State {
    /// Tells apart the states that one log gives after different starts.
    nonce: u64,
    log: Vec<Entry>,
    quorums: Quorums,
}

impl Value for State {
    fn quorums(&self) -> &Quorums {
        &self.quorums
    }
}

#[derive(Clone)]
enum Message {
    Prepare(Ballot, Rank),
    Promise(Ballot),
    Accept(Ballot, State),
    Accepted(Ballot),
}

#[derive(Default)]
struct Member {
    log: Vec<Entry>,
    commit: usize,
    /// The member is fenced once this exists.
    durable: Option<Acceptor<State>>,
    /// `None` while the member runs the old program, or is down.
    running: Option<Acceptor<State>>,
    campaign: Option<(Campaign, Option<State>)>,
}

struct World {
    rng: Random,
    members: Vec<Member>,
    /// The leader of the old cluster, and the last term.
    leader: (usize, u64),
    committed: Vec<Entry>,
    network: Vec<(MemberId, MemberId, Message)>,
    decided: Option<State>,
    crash_permille: u64,
}

fn end_of(log: &[Entry]) -> LogEnd {
    LogEnd { term: log[log.len() - 1].term, index: log.len() as u64 }
}

impl Member {
    fn is_old(&self) -> bool {
        self.running.is_none() && self.durable.is_none()
    }

    /// As in etcd, a configuration counts once it is known to be committed.
    fn old_quorum(&self) -> Quorums {
        Quorums(vec![self.log[self.commit - 1].voters.clone()])
    }

    fn quorums(&self) -> Quorums {
        Quorums(self.log[self.commit - 1..].iter().map(|entry| entry.voters.clone()).collect())
    }
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Random::new(seed);
        let log = vec![Entry { term: 1, voters: (0..=rng.below(MEMBERS)).collect() }];
        let member = |_| Member { log: log.clone(), commit: 1, ..Member::default() };
        let members = (0..MEMBERS).map(member).collect();
        let (network, decided) = Default::default();
        World { rng, members, leader: (0, 1), committed: log, network, decided, crash_permille: 50 }
    }

    /// Some of the members that run the old program, with `first`.
    fn reachable(&mut self, first: usize) -> BTreeSet<MemberId> {
        let is_reached = |id: &u64| *id as usize == first || self.rng.below(4) > 0;
        (0..MEMBERS).filter(is_reached).filter(|id| self.members[*id as usize].is_old()).collect()
    }

    fn elect_old(&mut self, id: usize) {
        let mut voters = self.reachable(id);
        let end = end_of(&self.members[id].log);
        voters.retain(|voter| end_of(&self.members[*voter as usize].log) <= end);
        let member = &mut self.members[id];
        if member.is_old() && member.old_quorum().is_met_by(&voters) {
            self.leader = (id, self.leader.1 + 1);
            let voters = member.log[member.log.len() - 1].voters.clone();
            member.log.push(Entry { term: self.leader.1, voters });
        }
    }

    fn write_old(&mut self) {
        let (id, term) = self.leader;
        let (followers, toggled) = (self.reachable(id), self.rng.below(4 * MEMBERS));
        let leader = &mut self.members[id];
        let mut voters = leader.log[leader.log.len() - 1].voters.clone();
        if !leader.is_old() || !voters.contains(&(id as u64)) {
            return;
        }
        let may_change = leader.commit == leader.log.len() && toggled != id as u64;
        if may_change && toggled < MEMBERS && !voters.remove(&toggled) {
            voters.insert(toggled);
        }
        leader.log.push(Entry { term, voters });
        let (log, commit) = (leader.log.clone(), leader.commit);
        if leader.old_quorum().is_met_by(&followers) {
            assert!(log.starts_with(&self.committed), "the model of the old cluster is wrong");
            (leader.commit, self.committed) = (log.len(), log.clone());
        }
        for follower in followers {
            let follower = &mut self.members[follower as usize];
            (follower.log, follower.commit) = (log.clone(), follower.commit.max(commit));
        }
    }

    fn start(&mut self, id: usize) {
        let member = &mut self.members[id];
        let new = Acceptor::new(id as u64, end_of(&member.log), member.quorums());
        member.running.get_or_insert(member.durable.clone().unwrap_or(new));
    }

    fn crash(&mut self, id: usize) {
        (self.members[id].running, self.members[id].campaign) = (None, None);
    }

    /// Returns false if the member crashes before or after its state is durable.
    fn persist(&mut self, id: usize) -> bool {
        let [before, after] = [(); 2].map(|()| self.rng.below(1000) < self.crash_permille);
        if !before {
            self.members[id].durable = self.members[id].running.clone();
        }
        if before || after {
            self.crash(id);
        }
        !before && !after
    }

    fn broadcast(&mut self, from: usize, message: &Message) {
        let others = (0..MEMBERS).filter(|to| *to != from as u64);
        self.network.extend(others.map(|to| (from as u64, to, message.clone())));
    }

    /// `sees` selects the members whose status arrives.
    fn campaign(&mut self, id: usize, mut sees: impl FnMut(&mut Random) -> bool) {
        let running =
            self.members.iter().filter_map(|it| it.running.as_ref().map(Acceptor::status));
        let others =
            Vec::from_iter(running.filter(|it| it.member != id as u64 && sees(&mut self.rng)));
        let acceptor = self.members[id].running.as_mut();
        let Some(campaign) = acceptor.and_then(|it| it.campaign(&others)) else { return };
        if self.persist(id) {
            self.broadcast(id, &Message::Prepare(campaign.ballot, campaign.rank));
            self.members[id].campaign = Some((campaign, None));
            self.advance(id);
        }
    }

    fn advance(&mut self, id: usize) {
        let member = &mut self.members[id];
        let own = State {
            nonce: self.rng.below(1 << 60),
            log: member.log.clone(),
            quorums: member.quorums(),
        };
        let (Some(acceptor), Some((campaign, proposed))) =
            (&mut member.running, &mut member.campaign)
        else {
            return;
        };
        if proposed.is_none() && campaign.may_propose() {
            let (ballot, state) = (campaign.ballot, acceptor.accepted().cloned().unwrap_or(own));
            if !acceptor.accept(ballot, state.clone()) {
                return;
            }
            campaign.on_accept(id as u64);
            *proposed = Some(state.clone());
            if self.persist(id) {
                self.broadcast(id, &Message::Accept(ballot, state));
            }
        }
        if let Some((campaign, Some(state))) = &self.members[id].campaign
            && campaign.is_decided()
        {
            assert_eq!(self.decided.get_or_insert(state.clone()), state, "two values are decided");
        }
    }

    fn deliver(&mut self, (from, to, message): (MemberId, MemberId, Message)) {
        let member = &mut self.members[to as usize];
        let Some(acceptor) = &mut member.running else { return };
        let campaign = member.campaign.as_mut().map(|(campaign, _)| campaign);
        let response = match (message, campaign) {
            (Message::Prepare(ballot, rank), _) => {
                acceptor.promise(ballot, rank).then_some(Message::Promise(ballot))
            }
            (Message::Accept(ballot, state), _) => {
                acceptor.accept(ballot, state).then_some(Message::Accepted(ballot))
            }
            (Message::Promise(ballot), Some(campaign)) if campaign.ballot == ballot => {
                campaign.on_promise(from);
                return self.advance(to as usize);
            }
            (Message::Accepted(ballot), Some(campaign)) if campaign.ballot == ballot => {
                campaign.on_accept(from);
                return self.advance(to as usize);
            }
            _ => None,
        };
        if let Some(response) = response.filter(|_| self.persist(to as usize)) {
            self.network.push((to, from, response));
        }
    }

    fn step(&mut self, is_replacing: bool) {
        let id = self.rng.below(MEMBERS) as usize;
        match self.rng.below(if is_replacing { 24 } else { 4 }) {
            0 => self.elect_old(id),
            1..=3 => self.write_old(),
            4..=5 => self.start(id),
            6 => self.crash(id),
            7..=9 => self.campaign(id, |rng| rng.below(4) > 0),
            _ if self.network.is_empty() => {}
            kind => {
                let message =
                    self.network.swap_remove(self.rng.below(self.network.len() as u64) as usize);
                self.network.extend((kind == 10).then(|| message.clone()));
                if kind != 11 {
                    self.deliver(message);
                }
            }
        }
        self.check();
    }

    fn check(&self) {
        if let Some(decided) = &self.decided {
            assert!(decided.log.starts_with(&self.committed), "a committed entry is lost");
        }
    }

    /// Replaces all members without further faults, except one that stays down if it can.
    fn heal(&mut self) {
        let dead = self.rng.below(MEMBERS);
        let alive: BTreeSet<MemberId> = (0..MEMBERS).filter(|id| *id != dead).collect();
        let may_die = self.members.iter().all(|member| {
            let accepted = member.durable.as_ref().map(|it| it.quorums().is_met_by(&alive));
            member.quorums().is_met_by(&alive) && accepted != Some(false)
        });
        self.crash_permille = 0;
        (0..MEMBERS as usize).for_each(|id| self.start(id));
        if may_die {
            self.crash(dead as usize);
        }
        for id in (0..MEMBERS as usize).cycle().take(2 * MEMBERS as usize) {
            self.campaign(id, |_| true);
            while let Some(message) = self.network.pop() {
                self.deliver(message);
            }
        }
        self.check();
    }
}

#[test]
fn one_state_is_decided_and_has_every_committed_entry() {
    let mut decided_under_faults = 0;
    let seeds = sweep::size(3000, 600);
    for seed in 0..seeds {
        let run = || {
            let mut world = World::new(seed);
            (0..300).for_each(|step| world.step(step >= 20));
            let was_decided = world.decided.is_some();
            world.heal();
            assert!(world.decided.is_some(), "nothing is decided after the faults have ended");
            was_decided
        };
        let was_decided = std::panic::catch_unwind(run);
        decided_under_faults += u64::from(was_decided.unwrap_or_else(|_| panic!("seed {seed}")));
    }
    assert!(
        decided_under_faults > seeds / 3,
        "only {decided_under_faults} runs decide under faults"
    );
}

/// Compares the search with the definition, for all links among five members.
#[test]
fn partners_share_a_quorum_in_which_all_members_are_linked() {
    let pairs = Vec::from_iter((0..5).flat_map(|one| (0..one).map(move |other| (other, one))));
    let groups = (0..32).map(|bits| BTreeSet::from_iter((0..5).filter(|it| bits >> it & 1 == 1)));
    let groups = Vec::from_iter(groups.filter(|group| group.contains(&0)));
    for voters in
        [&[&[0, 1, 2, 3, 4][..]][..], &[&[0]], &[&[1, 2, 3]], &[&[0, 1, 2], &[0, 1, 2, 3]]]
    {
        let quorums = Quorums(voters.iter().map(|it| it.iter().copied().collect()).collect());
        for links in 0..1 << pairs.len() {
            let is_linked = |one: MemberId, other: MemberId| {
                let pair = pairs.iter().position(|it| *it == (one.min(other), one.max(other)));
                pair.is_none_or(|pair| links >> pair & 1 == 1)
            };
            let is_usable = |group: &&BTreeSet<MemberId>| {
                let all = || group.iter().copied();
                quorums.is_met_by(group) && all().all(|one| all().all(|it| is_linked(one, it)))
            };
            let mut expected = groups.iter().filter(is_usable).cloned().reduce(|a, b| &a | &b);
            expected.iter_mut().for_each(|members| _ = members.remove(&0));
            assert_eq!(quorums.partners(0, &(1..5).collect(), &is_linked), expected, "{links:b}");
        }
    }
}
