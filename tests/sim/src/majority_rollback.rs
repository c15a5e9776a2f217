//! Puts back older copies of so many disks that no quorum is left, and lets the cluster return.
//!
//! The ordinary runs cannot check this, because acknowledged writes are lost here. The seed decides
//! when each disk is copied, which copies are put back, and which voter starts late. Servers lose
//! power and messages are lost during the election.
//!
//! No server may lead before all voters are present, the writes of the newest copy must survive,
//! and no revision or term may be used again.
//!
//! In a second scenario no peer reports the rollback, so the history forks, usually within one
//! term. No server may then apply writes of both histories.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kvstore::membership::{self, Membership, Others, Own, commands_after_rollback};
use kvstore::peer_identity::LocalServer;
use kvstore::service::Machine;
use kvstore::store::command::Command;
use kvstore::store::{Action, Condition, FeatureLevel, Operation, Revision, Store, StoreLimits};
use kvstore::wire::handshake::Timing;
use raft::bootstrap::{InitialCluster, ServerAddr};
use raft::driver::{Driver, Input};
use raft::node::{
    Boot, Change, Config, Configuration, Incarnation, Member, Node, RoleName, Term, Voter, majority,
};
use raft::replica::{Replica, Token};
use raft::storage::{BootId, DataDir, DirEpoch, SuccessionCause};
use wal::sim_disk::{Random, SimDisk};

use crate::check::Broken;
use crate::checks::Checks;
use crate::mismatch::cluster::{Outbox, Packet, TICK, log_options, open};
use crate::rng::RandomExt;
use crate::server::{address, name_of, number_of};

const NEEDS_ALL: &str = "a rolled-back majority waits for all voters";
const KEEPS_NEWEST: &str = "the newest copy survives a rollback";
const NOTHING_REUSED: &str = "no revision or term is used again";
const NEVER_MERGED: &str = "two histories are never merged";

/// One in so many seeds has this rollback after its cluster has run.
const EVERY_SEEDS: u64 = 8;

/// How long the voters wait before they give up their incarnations, and how often each takes a
/// step.
const WAIT_TICKS: u64 = 700;
const STEP_TICKS: u64 = 30;

const PATIENCE_TICKS: u64 = 20_000;
const CLUSTER: Option<[u8; 16]> = Some([7; 16]);

/// Every start has this epoch, because the scenario itself decides which rollbacks are reported.
const EPOCH: DirEpoch = DirEpoch { boot_id: BootId { boot: Boot(1), nonce: 1 }, term: Term(0) };

impl Checks {
    pub(crate) fn check_majority_rollback(&mut self, seed: u64) -> Result<(), Broken> {
        if seed % EVERY_SEEDS != 7 {
            return Ok(());
        }
        self.switches.judge(Scenario::new(seed).run())?;
        self.switches.judge(Scenario::new(seed).run_unreported())
    }
}

struct Process {
    driver: Driver<Machine>,
    data_dir: DataDir,
    address: String,
    membership: Membership,
    inbox: Vec<Input>,
    started: u64,
}

impl Process {
    fn node(&self) -> &Node {
        self.driver.replica().node()
    }

    fn store(&self) -> &Store {
        self.driver.replica().machine().expect("no snapshot is damaged").store()
    }

    fn own(&self) -> Own<'_> {
        let server = LocalServer {
            me: self.node().me(),
            epoch: EPOCH,
            cluster: "sim",
            cluster_id: CLUSTER,
            node: Some(self.node()),
            initial_servers: &[],
            join_targets: &[],
            timing: Timing { heartbeat_ms: 100, election_min_ms: 1000, election_max_ms: 2000 },
            level: self.store().level(),
        };
        let predecessor = self.data_dir.identity().previous;
        Own {
            server,
            address: &self.address,
            predecessor,
            damaged: None,
            sees_two_clusters: false,
            has_sole_founder: false,
        }
    }
}

struct Scenario {
    rng: Random,
    disks: Vec<SimDisk>,
    processes: Vec<Option<Process>>,
    ticks: Arc<AtomicU64>,
    has_faults: bool,
    /// Each write has a key of its own, which is its number.
    writes: u64,
    leaders: BTreeMap<Term, Member>,
}

impl Scenario {
    fn new(seed: u64) -> Scenario {
        let mut rng = Random::new(seed);
        let disks = Vec::from_iter((0..rng.pick(&[2, 3, 3, 5])).map(|_| SimDisk::new()));
        let data_dirs = disks.iter().enumerate().map(|(server, disk)| open(disk, name_of(server)));
        let data_dirs = Vec::from_iter(data_dirs);
        let voter = |(server, it): (usize, &DataDir)| Voter {
            member: it.identity().member,
            address: address(server),
        };
        let voters = data_dirs.iter().enumerate().map(voter).collect();
        let configuration = Configuration::new(voters).expect("valid");
        for mut data_dir in data_dirs {
            let cluster =
                InitialCluster { name: "sim".into(), configuration: configuration.clone() };
            data_dir.create_cluster(cluster, &log_options()).expect("there is room");
        }
        let processes = disks.iter().map(|_| None).collect();
        let (ticks, has_faults, writes, leaders) = Default::default();
        Scenario { rng, disks, processes, ticks, has_faults, writes, leaders }
    }

    fn run(&mut self) -> Result<(), Broken> {
        let count = self.disks.len();
        (0..count).for_each(|server| self.start(server));
        self.settle()?;
        self.propose(Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None));
        let mut copies = Vec::new();
        for server in 0..count {
            self.write_and_pass()?;
            copies.push((self.disks[server].fork(), self.applied_writes(server)));
        }
        self.write_and_pass()?;
        let (lost_revision, lost_term) = self.settle()?;

        let reported = count - self.rng.place(majority(count));
        let (first, mut kept) = (self.rng.place(count), Vec::new());
        for (server, (copy, writes)) in copies.into_iter().enumerate() {
            let is_reported = (server + first) % count < reported;
            // No peer has seen a start after the newest copy, so none reports its rollback.
            if is_reported || self.rng.permille(500) {
                kept.extend(writes);
                self.disks[server] = copy;
            } else {
                kept.extend(self.applied_writes(server));
            }
            self.stop(server);
            if is_reported {
                let mut data_dir = open(&self.disks[server], name_of(server));
                let next = Incarnation(self.rng.draw());
                data_dir.reincarnate(next, SuccessionCause::Rollback).expect("the disk works");
            }
        }
        self.return_with_a_late_voter()?;

        let first_write = self.writes;
        let (_, term) = self.settle()?;
        let view = self.running().next().expect("all run").store().view();
        let revision_of =
            |write: u64| Some(view.record(&write.to_be_bytes())?.state().mod_revision);
        let revision = (first_write..self.writes).find_map(revision_of).expect("it has settled");
        if revision <= lost_revision || term <= lost_term {
            let what = format!("{revision:?}, {term:?} follow {lost_revision:?}, {lost_term:?}");
            return Err(Broken::new(NOTHING_REUSED, what));
        }
        let lacks = |server: &usize| kept.iter().any(|it| !self.has_applied(*server, *it));
        match (0..count).find(lacks) {
            Some(server) => {
                Err(Broken::new(KEEPS_NEWEST, format!("{} lacks a write", name_of(server))))
            }
            None => Ok(()),
        }
    }

    fn run_unreported(&mut self) -> Result<(), Broken> {
        let count = self.disks.len();
        (0..count).for_each(|server| self.start(server));
        self.settle()?;
        let copies = Vec::from_iter(self.disks.iter().take(majority(count)).map(SimDisk::fork));
        // The restart begins a term that the copies do not know.
        self.stop_all();
        (0..count).for_each(|server| self.start(server));
        let first_lost = self.writes;
        self.settle()?;
        self.write_and_pass()?;
        self.stop_all();

        let first_new = self.writes;
        for (server, copy) in copies.into_iter().enumerate() {
            self.disks[server] = copy;
            self.start(server);
        }
        self.settle()?;
        for _ in 0..self.rng.below(3) {
            self.write_and_pass()?;
        }
        (majority(count)..count).for_each(|server| self.start(server));
        for _ in 0..10 {
            self.write();
            self.pass(50)?;
        }
        let has_both = |server: &usize| {
            let applied = self.applied_writes(*server);
            applied.iter().any(|it| (first_lost..first_new).contains(it))
                && applied.iter().any(|it| *it >= first_new)
        };
        (0..count).find(has_both).map_or(Ok(()), |server| {
            Err(Broken::new(NEVER_MERGED, format!("{} has writes of both", name_of(server))))
        })
    }

    /// The next leaders may reuse a term if disks are rolled back meanwhile.
    fn stop_all(&mut self) {
        (0..self.disks.len()).for_each(|server| self.stop(server));
        self.leaders.clear();
    }

    fn return_with_a_late_voter(&mut self) -> Result<(), Broken> {
        let (count, late) = (self.disks.len(), self.rng.place(self.disks.len()));
        (0..count).filter(|it| *it != late).for_each(|server| self.start(server));
        self.leaders.clear();
        self.has_faults = true;
        self.pass(2 * WAIT_TICKS)?;
        if let Some(leader) = self.leaders.values().next() {
            return Err(Broken::new(
                NEEDS_ALL,
                format!("{leader} leads without {}", name_of(late)),
            ));
        }
        self.start(late);
        self.pass(4 * WAIT_TICKS)?;
        self.has_faults = false;
        Ok(())
    }

    fn now(&self) -> u64 {
        self.ticks.load(Relaxed)
    }

    fn running(&self) -> impl Iterator<Item = &Process> {
        self.processes.iter().flatten()
    }

    fn has_applied(&self, server: usize, write: u64) -> bool {
        let store = self.processes[server].as_ref().expect("it runs").store();
        store.view().record(&write.to_be_bytes()).is_some()
    }

    fn applied_writes(&self, server: usize) -> Vec<u64> {
        (0..self.writes).filter(|write| self.has_applied(server, *write)).collect()
    }

    fn start(&mut self, server: usize) {
        let data_dir = open(&self.disks[server], name_of(server));
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let loaded = data_dir.load(&log_options(), empty).expect("it loads");
        let (member, boot) = (data_dir.identity().member, data_dir.identity().boot);
        let config = Config { nonce: Some(self.rng.draw()), ..Config::new(member, boot) };
        let replica = Replica::new(config, loaded, self.rng.draw());
        let (ticks, started) = (Arc::clone(&self.ticks), self.now());
        let clock = move || -> Duration { TICK * (ticks.load(Relaxed) - started) as u32 };
        let driver = Driver::new(replica.expect("it starts"), TICK, Arc::new(clock));
        self.processes.iter_mut().flatten().for_each(|it| it.inbox.push(Input::Restarted(member)));
        let (address, (membership, inbox)) = (address(server), Default::default());
        self.processes[server] =
            Some(Process { driver, data_dir, address, membership, inbox, started });
    }

    fn stop(&mut self, server: usize) {
        self.processes[server] = None;
        self.disks[server].crash(self.rng.draw());
    }

    fn propose(&mut self, command: bytes::Bytes) {
        let leads = |it: &&mut Process| it.node().role() == RoleName::Leader;
        if let Some(leader) = self.processes.iter_mut().flatten().find(leads) {
            leader.inbox.push(Input::propose(Token(self.writes), command));
        }
        self.writes += 1;
    }

    fn write(&mut self) {
        let key = self.writes.to_be_bytes();
        let operation = Operation::Set { key: &key, value: b"", condition: Condition::None };
        self.propose(Command { session: None, operation }.to_bytes());
    }

    fn write_and_pass(&mut self) -> Result<(), Broken> {
        (0..=self.rng.below(6)).try_for_each(|_| {
            self.write();
            let ticks = 1 + self.rng.below(4);
            self.pass(ticks)
        })
    }

    /// Waits until all running servers are voters that have applied a new write, and returns its
    /// revision and term.
    fn settle(&mut self) -> Result<(Revision, Term), Broken> {
        for _ in 0..PATIENCE_TICKS / 100 {
            let write = self.writes;
            self.write();
            self.pass(100)?;
            let is_voter = |it: &Process| it.node().configuration().is_voter(it.node().me());
            let mut running = (0..self.disks.len()).filter(|it| self.processes[*it].is_some());
            if running.all(|it| self.has_applied(it, write)) && self.running().all(is_voter) {
                let first = self.running().next().expect("all run");
                return Ok((first.store().revision(), first.node().term()));
            }
        }
        Err(Broken::new("liveness", "the cluster does not return from a rollback".to_owned()))
    }

    fn pass(&mut self, ticks: u64) -> Result<(), Broken> {
        (0..ticks).try_for_each(|_| self.tick())
    }

    fn tick(&mut self) -> Result<(), Broken> {
        self.ticks.fetch_add(1, Relaxed);
        for server in 0..self.disks.len() {
            let Some(process) = &mut self.processes[server] else { continue };
            let mut outbox = Outbox::default();
            process.driver.turn(process.inbox.drain(..), &mut outbox).expect("the disk works");
            process.driver.run_jobs();
            drop((process.driver.take_completions(), process.driver.take_events()));
            let node = process.driver.replica().node();
            let (me, leads) = (node.me(), node.role() == RoleName::Leader);
            if leads && *self.leaders.entry(node.term()).or_insert(me) != me {
                return Err(Broken::new("election safety", format!("{me} is a second leader")));
            }
            // A new leader is the most likely to lose power, because its first entries matter most.
            let crash_odds = if leads && node.commit() < node.last().index { 6 } else { 4000 };
            self.deliver(outbox);
            if self.has_faults && self.rng.below(crash_odds) == 0 {
                self.stop(server);
                self.start(server);
            } else if self.rng.below(STEP_TICKS) == 0 {
                self.take_step(server);
            }
        }
        Ok(())
    }

    fn deliver(&mut self, outbox: Outbox) {
        for (to, packet) in outbox.0 {
            if let (Packet::Raft(input), Some(process)) =
                (packet, &mut self.processes[number_of(to.id)])
                && process.node().me() == to
                && !(self.has_faults && self.rng.permille(100))
            {
                process.inbox.push(input);
            }
        }
    }

    /// Runs the state machine of a server, and executes its actions.
    fn take_step(&mut self, server: usize) {
        let at = |number| ServerAddr { id: name_of(number), address: address(number) };
        let all = Vec::from_iter((0..self.disks.len()).map(at));
        let standings = Vec::from_iter(self.running().map(|it| it.membership.standing(&it.own())));
        let (now, random) = (self.now(), self.rng.draw());
        let Some(process) = &mut self.processes[server] else { return };
        let uptime = TICK * (now - process.started) as u32;
        let others = Others { peers: &Default::default(), configured: &all, applicants: &all };
        let mut machine = std::mem::take(&mut process.membership);
        for action in machine.step(&process.own(), &others, uptime) {
            let (replica, data_dir) = (process.driver.replica_mut(), &mut process.data_dir);
            match action {
                membership::Action::Probe(address) => {
                    let standing = standings.iter().find(|it| it.address == address);
                    machine.on_probed(&address, standing.cloned(), uptime);
                }
                membership::Action::Reincarnate(cause) => {
                    data_dir.reincarnate(Incarnation(random), cause).expect("the disk works");
                    replica.reincarnate(Incarnation(random));
                }
                membership::Action::ForgetPredecessor => {
                    data_dir.forget_previous_incarnation().expect("the disk works");
                }
                membership::Action::Replace { member, address, .. } => {
                    replica.begin_unreported(&Change::Replace { old: member.id, member, address });
                }
                membership::Action::Elect(voters, SuccessionCause::Move) => {
                    replica.set_replacements(voters);
                }
                // The clock supplies the term and the revision.
                membership::Action::Elect(voters, SuccessionCause::Rollback) => {
                    let commands = commands_after_rollback(Revision(100 * now));
                    replica.set_replacements_after_rollback(voters, Term(now), commands);
                }
                membership::Action::RefuseFork(leader) => replica.refuse_fork(leader),
                // This network delivers the messages of every server, without connections.
                _ => {}
            }
        }
        process.membership = machine;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_returns_from_a_rolled_back_majority_in_many_seeds() {
        let failure = |seed| Some((seed, Scenario::new(seed).run().err()?));
        assert_eq!(Vec::from_iter(sweep::fault_seeds(0..16).filter_map(failure)), []);
    }

    #[test]
    fn an_unreported_rollback_merges_no_histories_in_many_seeds() {
        let failure = |seed| Some((seed, Scenario::new(seed).run_unreported().err()?));
        assert_eq!(Vec::from_iter(sweep::fault_seeds(0..16).filter_map(failure)), []);
    }
}
