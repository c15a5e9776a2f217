//! Puts back older copies of so many disks that no quorum is left, and lets the cluster return.
//!
//! The ordinary runs cannot check this, because acknowledged writes are lost here. The seed decides
//! when each disk is copied, which copies are put back, and which voter starts late. Servers lose
//! power and messages are lost during the election.
//!
//! No server may lead before all voters are present, the writes of the newest copy must survive,
//! and no revision or term may be used again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use kvstore::peer_identity::{KnownPeers, LocalServer, PeerSession, RejoinStep};
use kvstore::service::Machine;
use kvstore::store::command::Command;
use kvstore::store::{Action, Condition, FeatureLevel, Operation, Revision, Store, StoreLimits};
use kvstore::wire::handshake::Timing;
use raft::bootstrap::InitialCluster;
use raft::driver::{Driver, Input};
use raft::node::{Boot, Config, Configuration, Member, Node, RoleName, Term, Voter, majority};
use raft::replica::{Replica, Token};
use raft::storage::{BootId, DataDir, DirEpoch};
use wal::sim_disk::{Random, SimDisk};

use crate::check::Broken;
use crate::checks::Checks;
use crate::mismatch::cluster::{Outbox, Packet, TICK, log_options, open};
use crate::rng::RandomExt;
use crate::server::{address, name_of, number_of};

const NEEDS_ALL: &str = "a rolled-back majority waits for all voters";
const KEEPS_NEWEST: &str = "the newest copy survives a rollback";
const NOTHING_REUSED: &str = "no revision or term is used again";

/// One in so many seeds has this rollback after its cluster has run.
const EVERY_SEEDS: u64 = 8;

/// The server's timeouts in `server/peer/rollback.rs`, and how often it takes a step.
const SILENT_TICKS_MIN: u64 = 500;
const ELECTION_TICKS_MAX: u64 = 2000;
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
        self.switches.judge(Scenario::new(seed).run())
    }
}

struct Process {
    driver: Driver<Machine>,
    data_dir: DataDir,
    peers: KnownPeers,
    inbox: Vec<Input>,
    led_at: u64,
    electing_since: Option<u64>,
}

impl Process {
    fn node(&self) -> &Node {
        self.driver.replica().node()
    }

    fn store(&self) -> &Store {
        self.driver.replica().machine().expect("no snapshot is damaged").store()
    }

    fn reincarnate(&mut self, random: u64) {
        let incarnation = self.node().me().incarnation.after_rollback(random);
        self.data_dir.reincarnate(incarnation).expect("the disk works");
        self.driver.replica_mut().reincarnate(incarnation);
    }

    /// Dials the running servers, and decides as the server does.
    fn rejoin_step(&mut self, running: &[Member], applicants: &[Member]) -> Option<RejoinStep> {
        let (level, node) = (self.store().level(), self.driver.replica().node());
        let local = LocalServer {
            me: node.me(),
            epoch: EPOCH,
            cluster: "sim",
            cluster_id: CLUSTER,
            node: Some(node),
            initial_servers: &[],
            join_targets: &[],
            timing: Timing { heartbeat_ms: 100, election_min_ms: 1000, election_max_ms: 2000 },
            level,
        };
        for member in running.iter().filter(|it| **it != local.me) {
            let mut peer = PeerSession::new(*member, EPOCH, CLUSTER);
            peer.level = FeatureLevel::SUPPORTED;
            let (epochs, at) = (self.data_dir.peer_epochs_mut(), address(number_of(member.id)));
            self.peers.record_dial(&local, epochs, &peer, &at).expect("the disk works");
        }
        local.rejoin_step(&self.peers, applicants)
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
                let next = data_dir.identity().member.incarnation.after_rollback(self.rng.draw());
                data_dir.reincarnate(next).expect("the disk works");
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

    fn return_with_a_late_voter(&mut self) -> Result<(), Broken> {
        let (count, late) = (self.disks.len(), self.rng.place(self.disks.len()));
        (0..count).filter(|it| *it != late).for_each(|server| self.start(server));
        self.leaders.clear();
        self.has_faults = true;
        self.pass(2 * SILENT_TICKS_MIN)?;
        if let Some(leader) = self.leaders.values().next() {
            return Err(Broken::new(
                NEEDS_ALL,
                format!("{leader} leads without {}", name_of(late)),
            ));
        }
        self.start(late);
        self.pass(4 * SILENT_TICKS_MIN)?;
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
        let replica = Replica::new(Config::new(member, boot), loaded, self.rng.draw());
        let (ticks, started) = (Arc::clone(&self.ticks), self.now());
        let clock = move || -> Duration { TICK * (ticks.load(Relaxed) - started) as u32 };
        let driver = Driver::new(replica.expect("it starts"), TICK, Arc::new(clock));
        self.processes.iter_mut().flatten().for_each(|it| it.inbox.push(Input::Restarted(member)));
        let (peers, inbox, electing_since) = Default::default();
        self.processes[server] =
            Some(Process { driver, data_dir, peers, inbox, led_at: started, electing_since });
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

    /// Waits until all servers are voters that have applied a new write, and returns its revision
    /// and term.
    fn settle(&mut self) -> Result<(Revision, Term), Broken> {
        for _ in 0..PATIENCE_TICKS / 100 {
            let write = self.writes;
            self.write();
            self.pass(100)?;
            let is_voter = |it: &Process| it.node().configuration().is_voter(it.node().me());
            if (0..self.disks.len()).all(|it| self.has_applied(it, write))
                && self.running().all(is_voter)
            {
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

    /// What `continue_rejoin` does in a server.
    fn take_step(&mut self, server: usize) {
        let running = Vec::from_iter(self.running().map(|it| it.node().me()));
        let is_unlisted = |it: &&Process| !it.node().configuration().contains(it.node().me());
        let applicants =
            Vec::from_iter(self.running().filter(is_unlisted).map(|it| it.node().me()));
        let (now, random) = (self.now(), self.rng.draw());
        let Some(process) = &mut self.processes[server] else { return };
        if process.node().leader().is_some() {
            process.led_at = now;
        }
        let may_act =
            process.node().role() == RoleName::Leader || now - process.led_at > SILENT_TICKS_MIN;
        let electing_since = process.electing_since.take();
        match process.rejoin_step(&running, &applicants).filter(|_| may_act) {
            Some(RejoinStep::Replace(member)) => {
                process.driver.replica_mut().replace_incarnation(member);
            }
            Some(RejoinStep::Reincarnate) => process.reincarnate(random),
            Some(RejoinStep::Elect(_))
                if electing_since.is_some_and(|it| now - it > ELECTION_TICKS_MAX) =>
            {
                process.reincarnate(random);
            }
            Some(RejoinStep::Elect(voters)) => {
                process.electing_since = electing_since.or(Some(now));
                // The clock supplies the term and the revision.
                let (term, commands) = (Term(now), RejoinStep::first_commands(Revision(100 * now)));
                process
                    .driver
                    .replica_mut()
                    .set_replacements_after_rollback(voters, term, commands);
            }
            Some(RejoinStep::Alone | RejoinStep::Await(_) | RejoinStep::Held(_)) | None => {}
        }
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
}
