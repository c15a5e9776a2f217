//! Gives one of three voters a wrong value, and checks what clients get once members compare.
//!
//! The ordinary runs cannot check this, because their invariants require equal states. Here, the
//! seed decides who leads, whether the third voter is down or needs a snapshot, whether servers are
//! added during the dispute, and how it ends. Servers lose power and digests are lost throughout.

pub(crate) mod cluster;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use kvstore::service::{
    Admin, Caller, Host, Operation, Proposal, Request, ResponseBody, Routing, Scope,
};
use kvstore::store::command::{self, Command, CommandLimits};
use kvstore::store::{Action, Condition, FeatureLevel, LeaseId, Revision, Store, Ttl, View};
use kvstore::wire::lease::LeaseSubject;
use kvstore::wire::request::Consistency;
use raft::driver::Input;
use raft::node::{Change, Entry, Message, Node, Payload, RoleName};
use wal::sim_disk::{Random, SimDisk};

use self::cluster::{OPERATOR, Packet, Probe, Process, TICK, create_disks, member};
use crate::check::Broken;
use crate::checks::Checks;
use crate::rng::RandomExt;
use crate::server::{address, name_of, number_of};
use crate::stored_values::loaded;

const REFUSES: &str = "a member that may be wrong serves nothing";
const RESOLVED: &str = "a mismatch is found and resolved";

/// One in so many seeds has a mismatch after its cluster has run.
const EVERY_SEEDS: u64 = 8;

const KEY: &[u8] = b"key";
const RIGHT: &[u8] = b"right value";
const WRONG: &[u8] = b"wrong value";

/// A dispute lasts longer than the lease, which must survive it.
const LEASE_TTL: Duration = Duration::from_secs(15);
const DISPUTE: Duration = Duration::from_secs(25);
const PATIENCE: Duration = Duration::from_secs(300);

/// The three voters, two servers that may be added, and one that may replace the wrong voter.
const SERVERS: usize = 6;

impl Checks {
    pub(crate) fn check_mismatch(&mut self, seed: u64) -> Result<(), Broken> {
        if seed % EVERY_SEEDS != 2 {
            return Ok(());
        }
        self.switches.judge(Scenario::new(seed).run())
    }
}

struct Scenario {
    rng: Random,
    disks: Vec<SimDisk>,
    processes: Vec<Option<Process>>,
    ticks: u64,
    /// The server that receives the wrong value.
    wrong: Option<usize>,
    /// Whether members compare, clients make requests, and faults occur.
    is_live: bool,
    /// Only the third voter or the operator may end a quarantine.
    is_disputed: bool,
    /// The servers that have been quarantined, and must still refuse clients.
    refusing: BTreeSet<usize>,
    /// The servers that have responded with the right value.
    serving: BTreeSet<usize>,
}

fn lease() -> LeaseId {
    LeaseId::new(7).expect("it is not 0")
}

fn put(key: &[u8], value: &[u8]) -> Bytes {
    let operation = command::Operation::Set { key, value, condition: Condition::None };
    Command { session: None, operation }.to_bytes()
}

fn has_value(view: &View, value: &[u8]) -> bool {
    view.record(KEY).is_some_and(|record| loaded(record).value == value)
}

/// Alters an entry and its checksum, as faulty memory could.
fn alter(entry: &Entry) -> Entry {
    match entry.payload.bytes == put(KEY, RIGHT) {
        true => Entry { payload: Payload::new(put(KEY, WRONG)), ..entry.clone() },
        false => entry.clone(),
    }
}

impl Scenario {
    fn new(seed: u64) -> Scenario {
        Scenario {
            rng: Random::new(seed),
            disks: create_disks(SERVERS),
            processes: (0..SERVERS).map(|_| None).collect(),
            ticks: 0,
            wrong: None,
            is_live: false,
            is_disputed: false,
            refusing: BTreeSet::new(),
            serving: BTreeSet::new(),
        }
    }

    fn run(&mut self) -> Result<(), Broken> {
        (0..3).for_each(|server| self.start(server));
        self.commit(Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None))?;
        let ttl = Ttl((LEASE_TTL.as_secs() as u32).try_into().expect("it is not 0"));
        self.commit(Action::Grant(Some(lease()), ttl).to_bytes(None))?;
        let right = self.leader().expect("it has just committed an entry");
        let (wrong, third) = ((right + 1) % 3, (right + 2) % 3);
        self.wrong = Some(wrong);
        self.commit(put(KEY, RIGHT))?;
        if self.rng.permille(500) {
            self.operate(
                || Input::Transfer(OPERATOR, name_of(wrong)),
                |it| it.leader() == Some(wrong),
            )?;
        }
        match self.rng.permille(700) {
            true => self.dispute([right, wrong, third])?,
            false => self.is_live = true,
        }
        self.wait("the right voters lead and serve", |it| {
            it.refusing.contains(&wrong)
                && it.leader().is_some_and(|leader| leader != wrong)
                && it.serving.contains(&right)
        })?;
        self.pass(LEASE_TTL / 2)?;
        self.commit(put(b"last", b""))?;
        match self.store(right).is_some_and(|store| store.leases().get(lease()).is_some()) {
            true => Ok(()),
            false => Err(Broken::new(REFUSES, "a lease has expired during the quarantine")),
        }
    }

    /// Stops the third voter before the first comparison, and ends the dispute later.
    fn dispute(&mut self, [right, wrong, third]: [usize; 3]) -> Result<(), Broken> {
        let last = self.node(third).expect("it runs").last().index;
        self.stop(third);
        let needs_snapshot = self.rng.permille(400);
        let has_log =
            |it: &Self, server| it.node(server).is_some_and(|it| it.term_at(last).is_some());
        while needs_snapshot && (has_log(self, right) || has_log(self, wrong)) {
            let filler = Vec::from_iter((0..1000).flat_map(|_| self.rng.draw().to_le_bytes()));
            self.commit(put(b"filler", &filler))?;
        }
        (self.is_live, self.is_disputed) = (true, true);
        self.wait("both sides refuse", |it| it.refusing.len() == 2)?;
        if needs_snapshot {
            self.start(third);
        }
        for server in (3..5).filter(|_| self.rng.permille(500)).collect::<Vec<_>>() {
            let (member, address) = (member(server), address(server));
            self.add(server, &Change::AddVoter { member, address })?;
        }
        self.pass(DISPUTE)?;
        self.is_disputed = false;
        self.refusing.retain(|server| *server == wrong);
        self.serving.clear();
        if !needs_snapshot && self.rng.permille(500) {
            self.start(third);
            return Ok(());
        }
        self.add(
            5,
            &Change::Replace { old: name_of(wrong), member: member(5), address: address(5) },
        )?;
        self.wait("the replacement serves", |it| it.serving.contains(&5))
    }

    fn add(&mut self, server: usize, change: &Change) -> Result<(), Broken> {
        self.start(server);
        self.operate(
            || Input::Change(OPERATOR, change.clone()),
            |it| {
                it.leader().and_then(|leader| it.node(leader)).is_some_and(|node| {
                    node.configuration().contains(member(server))
                        && node.configuration_index() <= node.commit()
                })
            },
        )
    }

    /// Proposes a command until the leader and all other running voters have applied it.
    fn commit(&mut self, command: Bytes) -> Result<(), Broken> {
        loop {
            self.wait("a leader", |it| it.leader().is_some())?;
            let leader = self.leader().expect("there is one");
            let end = self.node(leader).expect("it runs").last().index;
            self.push(leader, Input::propose(OPERATOR, command.clone()));
            for _ in 0..20 {
                self.tick()?;
            }
            let node = self.leader().and_then(|leader| self.node(leader));
            if node.is_some_and(|node| node.applied() > end) {
                return Ok(());
            }
        }
    }

    /// Gives the leader an input twice a second, until it has its effect.
    fn operate(
        &mut self,
        input: impl Fn() -> Input,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<(), Broken> {
        for _ in 0..2 * PATIENCE.as_secs() {
            if is_done(self) {
                return Ok(());
            }
            self.leader().into_iter().for_each(|leader| self.push(leader, input()));
            self.pass(Duration::from_millis(500))?;
        }
        Err(Broken::new(RESOLVED, format!("{:?} has no effect", input())))
    }

    fn wait(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Result<(), Broken> {
        for _ in 0..PATIENCE.div_duration_f64(TICK) as u64 {
            if holds(self) {
                return Ok(());
            }
            self.tick()?;
        }
        let Scenario { wrong, refusing, serving, .. } = &*self;
        let state = format!("wrong {wrong:?}, refusing {refusing:?}, serving {serving:?}");
        Err(Broken::new(RESOLVED, format!("{what}: not in time; {state}")))
    }

    fn pass(&mut self, time: Duration) -> Result<(), Broken> {
        (0..time.div_duration_f64(TICK) as u64).try_for_each(|_| self.tick())
    }

    fn tick(&mut self) -> Result<(), Broken> {
        self.ticks += 1;
        let server = self.rng.below(SERVERS as u64) as usize;
        // A restart would hide that the wrong server does not give up the leadership by itself.
        let is_spared = || !self.is_disputed && [self.wrong, self.leader()] == [Some(server); 2];
        let may_restart = self.is_live && self.processes[server].is_some() && !is_spared();
        if may_restart && self.rng.below(1000) == 0 {
            self.stop(server);
            self.start(server);
        }
        if self.is_live {
            self.probe(server);
        }
        self.deliver();
        (0..SERVERS).try_for_each(|server| self.turn(server))
    }

    fn deliver(&mut self) {
        for from in 0..SERVERS {
            let Some(process) = &mut self.processes[from] else { continue };
            for (to, mut packet) in std::mem::take(&mut process.host.outbox.0) {
                let to = number_of(to.id);
                if let Packet::Raft(Input::Message(envelope)) = &mut packet
                    && let Message::Append { entries, .. } = &mut envelope.message
                    && self.wrong == Some(to)
                {
                    *entries = Vec::from_iter(entries.iter().map(alter)).into();
                }
                let is_lost = matches!(packet, Packet::Digest(_)) && self.rng.permille(30);
                if let Some(process) = self.processes[to].as_mut().filter(|_| !is_lost) {
                    process.receive(member(from), packet);
                }
            }
        }
    }

    fn turn(&mut self, server: usize) -> Result<(), Broken> {
        let Some(process) = &mut self.processes[server] else { return Ok(()) };
        let broken = |what| Err(Broken::new(REFUSES, format!("s{} {what}", server + 1)));
        let is_known = self.wrong.is_some_and(|wrong| self.refusing.contains(&wrong));
        let responses = process.turn();
        let leads = process.host.node().is_some_and(|node| node.role() == RoleName::Leader);
        for (probe, result) in responses {
            match result.map(|response| response.body) {
                Err(_) => {}
                // A keep-alive that was forwarded before the quarantine has the leader's result.
                Ok(ResponseBody::Lease(_)) if !leads => {}
                Ok(_) if self.refusing.contains(&server) => {
                    return broken(format!("serves a {probe:?}"));
                }
                Ok(ResponseBody::View(view)) if is_known && has_value(&view, WRONG) => {
                    return broken("has a copy of the wrong value".to_owned());
                }
                Ok(ResponseBody::View(view)) if has_value(&view, RIGHT) => {
                    self.serving.insert(server);
                }
                Ok(_) => {}
            }
        }
        let has_watch = process.service.requesters().any(|probe| *probe == Probe::Watch);
        if has_watch && self.refusing.contains(&server) {
            return broken("keeps a watch".to_owned());
        }
        if self.is_live && (self.ticks + 7 * server as u64).is_multiple_of(50) {
            process.compare();
        }
        let is_quarantined = process.host.node().is_some_and(Node::is_quarantined);
        if is_quarantined && (self.is_disputed || self.wrong == Some(server)) {
            self.refusing.insert(server);
        }
        Ok(())
    }

    fn probe(&mut self, server: usize) {
        use Probe::{ForwardedWrite, KeepAlive, Read, Save, StaleRead, Watch, Write};
        let probe =
            self.rng.pick(&[Read, StaleRead, Watch, Save, Write, ForwardedWrite, KeepAlive]);
        let Some(process) = &mut self.processes[server] else { return };
        let read = |consistency| Operation::Read {
            consistency,
            level: FeatureLevel::BASE,
            scope: Scope::Root,
        };
        let operation = match probe {
            Read => read(Consistency::Linearizable),
            StaleRead => read(Consistency::Stale),
            Watch => Operation::WaitForRevision(Revision(u64::MAX)),
            Save => Operation::Admin(Box::new(Admin::Snapshot(Consistency::Stale))),
            Write | ForwardedWrite => Operation::Propose(
                Proposal::new(put(b"other", b""), &CommandLimits::default()).expect("it is valid"),
            ),
            KeepAlive => Operation::Lease(Box::new(LeaseSubject::KeepAlive(lease()))),
        };
        let routing = if probe == Write { Routing::LeaderOnly } else { Routing::Forward };
        let (now, caller) = (process.now(), Caller::Anonymous);
        let deadline = now + Duration::from_secs(2);
        let request = Request { caller, connection: 0, deadline, routing, operation };
        process.service.submit(&mut process.host, now, probe, request);
    }

    fn start(&mut self, server: usize) {
        let process = Process::start(&self.disks[server], name_of(server), self.rng.draw());
        self.processes[server] = Some(process);
    }

    fn stop(&mut self, server: usize) {
        self.processes[server] = None;
        self.disks[server].crash(self.rng.draw());
    }

    fn push(&mut self, server: usize, input: Input) {
        self.processes[server].iter_mut().next().expect("it runs").host.push(input);
    }

    fn node(&self, server: usize) -> Option<&Node> {
        self.processes[server].as_ref()?.host.node()
    }

    fn store(&self, server: usize) -> Option<&Store> {
        self.processes[server].as_ref()?.host.store()
    }

    fn leader(&self) -> Option<usize> {
        (0..SERVERS).find(|it| self.node(*it).is_some_and(|node| node.role() == RoleName::Leader))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_member_that_may_be_wrong_serves_in_many_seeds() {
        let failure = |seed| Some((seed, Scenario::new(seed).run().err()?));
        let failures = Vec::from_iter(sweep::fault_seeds(0..8).filter_map(failure));
        assert_eq!(failures.first(), None, "{} seeds fail", failures.len());
    }
}
