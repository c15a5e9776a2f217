//! How a run ends. First, faults stop for a quorum, chosen at random, while all others are dead or
//! cut off, and closed dials stay closed: it must come to rest alone, and serve. Then all servers
//! are healed, and must replace the lost members, reach the same state and serve. A cold start of
//! all must lead to that state again.

use kvstore::store::Store;
use model::InlineStore;
use raft::node::{Configuration, Index, Learner, LearnerPlan, Member, Node, Term};

use crate::check::Broken;
use crate::check::client_urls::published_by;

use super::agenda::{MILLISECOND, SECOND};
use super::history::ClientRequest;
use super::liveness_deadline::LivenessDeadline;
use super::maintenance::{checkpoint_of, leader_action};
use super::rng::RandomExt;
use super::server::{Process, Server, number_of};
use super::world::World;

/// Without faults, a cluster comes to rest within so long.
pub(super) const REST_MAX: u64 = 30 * SECOND;
/// What comes to that for each entry that a server lacks. Of what one voter wrote alone, a learner
/// gets some hundred entries a second over a network that delays and reorders messages of a few.
pub(super) const ENTRY_MAX: u64 = 10 * MILLISECOND;

/// A cluster at rest serves what it is asked for within so long.
const SERVICE_MAX: u64 = 10 * SECOND;

/// Values that are written at rest are named after the moment, and as no client names any.
const VALUES_AT_REST: u64 = 1 << 32;

/// Without its leader and without faults, it has another one within so long.
const ELECTION_MAX: u64 = 5 * SECOND;

/// Whoever hears no leader for so long has tried to be elected, however its clock runs.
const DEAF_MICROS: u64 = 1300 * MILLISECOND;
/// What it has said by then has reached the others after so long.
const HEARD_MICROS: u64 = 200 * MILLISECOND;

impl World {
    pub(super) fn end(&mut self) -> Result<(), Broken> {
        self.settle_budget();
        self.stop_faults();
        self.clients.iter_mut().for_each(|client| client.is_done = true);
        if self.checks.reservations.awaits_voters() {
            self.await_claims()?;
            self.settle_budget();
        }
        let quorum = self.choose_quorum();
        let now = self.now();
        self.trace.tell(now, || format!("calm for {quorum:?} alone"));
        self.set_apart(&quorum)?;
        self.come_to_rest("a quorum alone", &quorum)?;
        self.empty_quota("a quorum alone", &quorum)?;
        self.check_service("a quorum alone", &quorum)?;
        self.checks.quorums += 1;
        self.count_bare_quorum(&quorum);
        self.heal_all()?;
        let all: Vec<usize> = (0..self.servers.len()).collect();
        self.come_to_rest("everybody", &all)?;
        self.checks.reservations.on_requests_ended();
        self.budget.set_undecided(std::iter::empty());
        self.empty_quota("everybody", &all)?;
        self.await_holders()?;
        self.await_claims()?;
        // Requests that a client has given up may still be on their way.
        while self.travelling > 0 {
            self.step()?;
        }
        self.come_to_rest("everybody", &all)?;
        self.miss_the_leader()?;
        self.await_expiries()?;
        self.await_maintenance()?;
        self.await_client_urls()?;
        self.lose_the_leader()?;
        self.come_to_rest("everybody", &all)?;
        self.check_equal_states()?;
        self.start_cold(&all)?;
        self.check_service("everybody after a cold start", &all)?;
        self.await_watchers()
    }

    /// Counts a quorum that has served, but could not have if reservations were voters.
    fn count_bare_quorum(&mut self, quorum: &[usize]) {
        let Some(node) = self.leader_among(quorum).and_then(Server::node) else { return };
        let members = node.configuration();
        let is_bare = 2 * quorum.len() <= members.voters().len() + members.reservations().len();
        self.checks.reservations.count_if("reservation_open_with_a_bare_quorum", is_bare);
    }

    /// Unharmed voters that are a quorum of every configuration that is in force or may soon be,
    /// and some more. Harmed voters are a minority everywhere, so there is one.
    fn choose_quorum(&mut self) -> Vec<usize> {
        let mut left: Vec<usize> = (0..self.servers.len()).collect();
        let mut chosen: Vec<usize> = Vec::new();
        while !self.is_quorum(&chosen) && !left.is_empty() {
            let next = left.swap_remove(self.rng.end.place(left.len()));
            chosen.push(next);
        }
        chosen.extend(left.into_iter().filter(|_| self.rng.end.permille(200)));
        chosen.sort_unstable();
        chosen
    }

    fn is_quorum(&self, chosen: &[usize]) -> bool {
        let chosen: Vec<Member> = chosen.iter().map(|it| self.servers[*it].member()).collect();
        let counts = |member: Member| chosen.contains(&member) && !self.budget.is_harmed(member);
        // What a learner has said last may still be on its way, and make a voter of it. Those that
        // are not chosen would then be missing, so the chosen voters must outnumber them too.
        let is_missing = |configuration: &Configuration, learner: &Learner| {
            let runs = |server: &Server| server.member() == learner.member;
            self.budget.may_be_promoted(configuration, learner)
                && !chosen.contains(&learner.member)
                && self.servers.iter().any(runs)
        };
        let has_all = |configuration: &Configuration| {
            let missing =
                configuration.learners().iter().filter(|it| is_missing(configuration, it)).count();
            let voters = configuration.voters();
            let present = voters.iter().filter(|voter| counts(voter.member)).count();
            configuration.quorum().has(|voter| counts(voter.member))
                && 2 * present > voters.len() + missing + self.budget.removals()
        };
        // Bootstrap a cluster takes all of its founders.
        self.is_founded && self.budget.in_force().all(has_all)
    }

    /// All others die, or are cut off.
    fn set_apart(&mut self, quorum: &[usize]) -> Result<(), Broken> {
        for server in (0..self.servers.len()).filter(|server| !quorum.contains(server)) {
            if self.rng.end.permille(500) {
                self.servers[server].is_held_down = true;
                self.stop_for_good(server);
            } else {
                self.network.isolated.insert(server);
            }
        }
        Ok(())
    }

    /// Everybody comes back. Those that were damaged start again, and so find out.
    fn heal_all(&mut self) -> Result<(), Broken> {
        self.network.mend_all();
        self.plan.closed_dials = 0;
        let damaged: Vec<Member> = self.budget.damaged().collect();
        for server in 0..self.servers.len() {
            self.servers[server].is_held_down = false;
            if damaged.contains(&self.servers[server].member()) {
                let killed = self.kill(server);
                self.checks.switches.judge(killed)?;
            }
            let started = self.start(server);
            self.checks.switches.judge(started)?;
        }
        Ok(())
    }

    /// Every request ends, there is a leader, and each of these that it counts on has applied all
    /// that there is and lacks nothing.
    fn come_to_rest(&mut self, who: &'static str, servers: &[usize]) -> Result<(), Broken> {
        let (lacking, mut is_extended) = (self.lacking(servers), false);
        let mut rest_max = REST_MAX + lacking * ENTRY_MAX;
        let mut deadline = LivenessDeadline::new(self.now(), rest_max);
        while !self.is_at_rest(servers) {
            if deadline.has_passed(self) {
                // A server that has joined in the meantime gets the time for what it lacks.
                if !is_extended && self.lacking(servers) > lacking {
                    is_extended = true;
                    let more = self.lacking(servers) * ENTRY_MAX;
                    rest_max += more;
                    deadline = LivenessDeadline::new(self.now(), more);
                    continue;
                }
                let state = self.describe();
                let what = format!("{who}: no rest within {} s; {state}", rest_max / SECOND);
                let broken = Broken::new("liveness", what);
                return self.checks.switches.judge(Err(broken));
            }
            for _ in 0..100 {
                self.step()?;
            }
        }
        Ok(())
    }

    /// To come to rest is not enough: a write must be done, and each of these members must answer a
    /// read and forward a write.
    fn check_service(&mut self, who: &'static str, servers: &[usize]) -> Result<(), Broken> {
        if self.clients.is_empty() {
            return Ok(());
        }
        self.ask_until_served(who, "a write is not done", |world| {
            let write = match world.plan.store.is_small() {
                true => ClientRequest::Delete,
                false => ClientRequest::Set(VALUES_AT_REST + world.now().0),
            };
            let place = world.ask_once(write, None)?;
            Ok(world.history.is_answered(place))
        })?;
        // A learner that has caught up may take the place of one of them meanwhile.
        let counts = |world: &World, server: usize| {
            let leader = world.leader_among(servers).and_then(Server::node);
            leader.is_none_or(|leader| world.counts(leader.configuration(), server))
        };
        for server in servers.iter().copied() {
            let reads = |world: &World| {
                world.servers[server].process.as_ref().map_or(0, |process| process.reads_answered)
            };
            self.ask_until_served(who, &format!("s{} answers no read", server + 1), |world| {
                if !counts(world, server) {
                    return Ok(true);
                }
                let before = reads(world);
                world.ask_once(ClientRequest::Get, Some(server))?;
                Ok(reads(world) > before)
            })?;
            self.ask_until_served(who, &format!("s{} forwards no write", server + 1), |world| {
                Ok(!counts(world, server) || world.forward_once(server)?)
            })?;
        }
        self.checks.served += 1;
        Ok(())
    }

    /// A client wants something, first of this server, and waits until that has ended. Returns its
    /// place in the history.
    fn ask_once(&mut self, ask: ClientRequest, first: Option<usize>) -> Result<usize, Broken> {
        const CLIENT: usize = 0;
        let place = self.begin_request(CLIENT, 0, ask);
        let mut endpoints = self.endpoints();
        endpoints.retain(|endpoint| first.is_none_or(|first| endpoint.server == first));
        self.attempt(CLIENT, &endpoints);
        while !self.clients[CLIENT].is_idle() {
            self.step()?;
        }
        Ok(place)
    }

    /// Clears the alarms and deletes the keys that fill the quota, so that writes must succeed.
    fn empty_quota(&mut self, who: &'static str, servers: &[usize]) -> Result<(), Broken> {
        if !self.has_quota() {
            return Ok(());
        }
        self.ask_until_served(who, "the quota stays full", |world| {
            let leader = world.leader_among(servers).map(|leader| leader.number);
            let server = leader.unwrap_or(servers[0]);
            let has_no_alarms = world.clear_alarms(server)?;
            Ok(world.free_quota(server)? && has_no_alarms)
        })
    }

    /// Asks again and again, but not for ever.
    fn ask_until_served(
        &mut self,
        who: &'static str,
        complaint: &str,
        mut ask: impl FnMut(&mut World) -> Result<bool, Broken>,
    ) -> Result<(), Broken> {
        let mut deadline = LivenessDeadline::new(self.now(), SERVICE_MAX);
        while !ask(self)? {
            if deadline.has_passed(self) {
                let seconds = SERVICE_MAX / SECOND;
                let what = format!("{who}: {complaint} within {seconds} s\n{}", self.describe());
                return self.checks.switches.judge(Err(Broken::new("service", what)));
            }
        }
        Ok(())
    }

    /// One voter does not hear the leader for a while, though all others do, and then hears it
    /// again. It asks for votes, and the leader leads on, unless a learner replaces the leader in
    /// that time, or the leader hands over to a voter with a higher priority.
    fn miss_the_leader(&mut self) -> Result<(), Broken> {
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(node) = self.servers[leader].node() else { return Ok(()) };
        // A transfer that has already begun ends the term regardless of this check.
        if node.transferring_to().is_some() {
            return Ok(());
        }
        let (term, configuration) = (node.term(), node.configuration());
        let runs = |member: &Member| {
            let server = &self.servers[number_of(member.id)];
            server.node().is_some_and(|node| node.me() == *member)
        };
        let voters = configuration.voters().iter().map(|voter| voter.member);
        let others: Vec<Member> = voters.filter(|it| *it != node.me()).filter(runs).collect();
        if !configuration.is_voter(node.me()) || others.is_empty() {
            return Ok(());
        }
        let deaf = number_of(others[self.rng.end.place(others.len())].id);
        let rest: Vec<usize> = (0..self.servers.len()).filter(|it| *it != deaf).collect();
        if !self.is_quorum(&rest) {
            return Ok(());
        }
        let (successors, priority_transfers) =
            (successors_of(node), self.checks.priority_transfers);
        let now = self.now();
        self.trace.tell(now, || format!("s{} does not hear s{}", deaf + 1, leader + 1));
        self.cut((leader, deaf), DEAF_MICROS);
        while self.now() < now + DEAF_MICROS + HEARD_MICROS {
            self.step()?;
        }
        // The cluster is at rest as soon as a learner has applied everything, which is just before
        // the leader promotes it. A leader that is replaced by that promotion must step down.
        if self.servers[leader].node().is_some_and(|node| is_replaced(node, &successors)) {
            return Ok(());
        }
        // The priorities end shortly after the faults, but the leader can still act on the last
        // announcement that it has received.
        if self.checks.priority_transfers > priority_transfers {
            return Ok(());
        }
        self.checks.missed += 1;
        let leads_on = self.servers[leader].process.as_ref().is_some_and(Process::leads);
        if leads_on && self.servers[leader].node().map(Node::term) == Some(term) {
            return Ok(());
        }
        let what = format!(
            "s{} led term {term} until s{} did not hear it for a while: {}",
            leader + 1,
            deaf + 1,
            self.describe()
        );
        self.checks.switches.judge(Err(Broken::new("a healthy leader leads on", what)))
    }

    /// The leader is cut off, and nothing else is wrong: the others soon have another one.
    fn lose_the_leader(&mut self) -> Result<(), Broken> {
        let Some(leader) = self.leader() else { return Ok(()) };
        let others: Vec<usize> = (0..self.servers.len()).filter(|it| *it != leader).collect();
        if !self.is_quorum(&others) {
            return Ok(());
        }
        self.await_no_isolation()?;
        let (begin, voters) = (self.now(), self.running_voters(&others));
        self.trace.tell(begin, || format!("s{} is cut off", leader + 1));
        self.network.isolated.insert(leader);
        let old = self.latest_term_led_by(&[leader]);
        while self.latest_term_led_by(&others) <= old {
            if self.now() > begin + ELECTION_MAX {
                let what = format!("after {} s: {}", ELECTION_MAX / SECOND, self.describe());
                return self.checks.switches.judge(Err(Broken::new("elections end", what)));
            }
            self.step()?;
            self.check_not_isolated(&voters)?;
        }
        self.checks.elections_timed += 1;
        self.await_isolation(leader, begin)?;
        self.network.isolated.remove(&leader);
        self.await_no_isolation()?;
        voters.first().map_or(Ok(()), |voter| self.isolate_briefly(*voter))
    }

    /// The latest term that one of these leads.
    fn latest_term_led_by(&self, servers: &[usize]) -> Option<Term> {
        let processes = servers.iter().filter_map(|server| self.servers[*server].process.as_ref());
        processes.filter(|it| it.leads()).map(|it| it.node().term()).max()
    }

    /// The one of these that leads the latest term.
    fn leader_among(&self, servers: &[usize]) -> Option<&Server> {
        let servers = servers.iter().map(|server| &self.servers[*server]);
        let leaders = servers.filter(|it| it.process.as_ref().is_some_and(Process::leads));
        leaders.max_by_key(|server| server.node().map(Node::term))
    }

    /// Whether a cluster of these members can count on a server.
    fn counts(&self, listed: &Configuration, server: usize) -> bool {
        let member = self.servers[server].member();
        listed.contains(member) && !self.budget.is_lost(member) && !self.is_stranded(server)
    }

    fn is_at_rest(&self, servers: &[usize]) -> bool {
        let Some(leader) = self.leader_among(servers) else { return false };
        let Some(node) = leader.node() else { return false };
        let (all, listed) = (node.commit(), node.configuration());
        let has_all = |server: &Server| {
            server.process.as_ref().is_some_and(|process| {
                let node = process.node();
                node.applied() == all && node.damaged() == 0 && !process.owes_answers()
            })
        };
        let mut counting = servers.iter().filter(|server| self.counts(listed, **server));
        self.clients.iter().all(super::client::Client::is_idle)
            && all == node.last().index
            && !listed.is_joint()
            && !self.awaits_replacement(leader, servers)
            && counting.all(|server| has_all(&self.servers[*server]))
    }

    /// Entries that the server furthest behind has not applied.
    fn lacking(&self, servers: &[usize]) -> u64 {
        let nodes = || servers.iter().filter_map(|server| self.servers[*server].node());
        // If all servers are down, they may have to replay the whole log.
        let Some(last) = nodes().map(|node| node.last().index.0).max() else {
            return self.checks.committed().0;
        };
        last - nodes().map(|node| node.applied().0).min().unwrap_or(last)
    }

    pub(super) fn describe(&self) -> String {
        let states = self.servers.iter().map(|server| match (&server.process, &server.entrance) {
            (Some(process), _) => {
                let state = server.own().map(|own| server.membership.state(&own));
                format!("\n  {state:?} {:?}", process.driver.replica().status())
            }
            (_, Some(entrance)) => format!("\n  {} {:?}", server.member(), entrance.step()),
            _ => format!("\n  {} is down", server.member()),
        });
        let waiting = self.clients.iter().filter(|client| !client.is_idle()).count();
        let owed = |server: &Server| {
            let (process, number) = (server.process.as_ref()?, server.number + 1);
            let owed = (process.service.requesters().count(), process.orders.len());
            (owed != (0, 0)).then(|| format!("s{number} {owed:?}"))
        };
        let owed: Vec<String> = self.servers.iter().filter_map(owed).collect();
        let states: String = states.collect();
        let in_force: Vec<_> = self.budget.in_force().collect();
        format!(
            "{waiting} clients wait; (requests, orders) owed: {owed:?}{states}\n  \
             in force: {in_force:?}"
        )
    }

    fn check_equal_states(&mut self) -> Result<(), Broken> {
        for server in &self.servers {
            let process = server.process.as_ref();
            if let Some(machine) = process.and_then(|it| it.driver.replica().machine()) {
                self.checks.on_state(machine.store())?;
            }
        }
        Ok(())
    }

    /// All machines lose power at once and start again: but for what new leaders append by
    /// themselves, the state is the same.
    fn start_cold(&mut self, all: &[usize]) -> Result<(), Broken> {
        let leader = self.leader().and_then(|leader| self.servers[leader].process.as_ref());
        let machine = leader.and_then(|process| process.driver.replica().machine());
        let Some(before) = machine.map(|machine| machine.store().clone()) else { return Ok(()) };
        // Its value files may be gone after the restart.
        let mut snapshot = Vec::new();
        before.write_snapshot(&mut snapshot).expect("its values can be read");
        let mut before = Store::from_snapshot(&mut &snapshot[..]).expect("it was just written");
        for server in all {
            self.cut_power(*server);
        }
        self.come_to_rest("everybody after a cold start", all)?;
        self.check_equal_states()?;
        let leader = self.leader().and_then(|leader| self.servers[leader].process.as_ref());
        let machine = leader.and_then(|process| process.driver.replica().machine());
        let Some(after) = machine.map(|machine| machine.store()) else { return Ok(()) };
        let was_at = before.applied();
        for (index, command) in self.checks.agreement.entries_after(Index(was_at)) {
            let is_own = || {
                leader_action(command).is_some()
                    || checkpoint_of(command).is_some()
                    || published_by(command).is_some()
            };
            if index.0 <= after.applied() && is_own() {
                before.apply(index.0, command).expect("a server has applied it");
            }
        }
        if after.applied() > before.applied() {
            before.advance(after.applied());
        }
        self.checks.cold_restarts += 1;
        if before.hash() == after.hash() {
            return Ok(());
        }
        let what = format!(
            "at {} {:?} {:?}, then at {} {:?} {:?}",
            was_at,
            before.revision(),
            before.size(),
            after.applied(),
            after.revision(),
            after.size()
        );
        self.checks.switches.judge(Err(Broken::new("cold restart", what)))
    }
}

/// The learners that are to replace this server when they have caught up.
fn successors_of(node: &Node) -> Vec<Member> {
    let plan = LearnerPlan::Promote { replaces: Some(node.me()) };
    let learners = node.configuration().learners().iter();
    learners.filter(|learner| learner.plan == plan).map(|learner| learner.member).collect()
}

/// Whether one of `successors` has become a voter, and this server has ceased to be one.
fn is_replaced(node: &Node, successors: &[Member]) -> bool {
    let configuration = node.configuration();
    !configuration.is_voter(node.me()) && successors.iter().any(|it| configuration.is_voter(*it))
}
