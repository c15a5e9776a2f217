//! Fills disks of a fixed size with bursts of large values, and requires that deletes free them.
//!
//! The ordinary runs cannot check this. Their values are too small to exhaust the reserve for the
//! next checkpoint, and a full disk there gets new room after a while. Here, one or three replicas
//! run without a service and without network faults, and the seed delays their jobs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvstore::service::Machine;
use kvstore::store::command::Command;
use kvstore::store::nested::{Block, NestedTxn, Step};
use kvstore::store::{
    Action, Condition, Extension, FeatureLevel, Operation, SetLease, Store, StoreLimits,
};
use kvstore::value_files::ValueOptions;
use raft::bootstrap::InitialCluster;
use raft::driver::Input;
use raft::node::{Config, Configuration, Envelope, Incarnation, NodeId, Payload, RoleName, Voter};
use raft::replica::{
    Carried, Completion, Job, ReclaimOptions, Replica, SnapshotEnvelope, Token, Transport,
};
use raft::storage::{DataDir, LogOptions, Preallocation};
use wal::sim_disk::{Random, SimDisk};

use crate::check::Broken;
use crate::checks::Checks;
use crate::rng::RandomExt;
use crate::stored_values::loaded;

const INVARIANT: &str = "deletes free a full disk";

/// One in so many seeds fills its disks after its cluster has run.
const EVERY_SEEDS: u64 = 8;

/// The default sizes, divided by 256.
const SEGMENT_BYTES: u64 = 256 << 10;
const FILE_BYTES: u64 = 64 << 10;
const VALUE_BYTES: u64 = 4000;

/// The keys that are deleted afterwards.
const BASE_KEYS: u64 = 150;

/// Longer than the longest pause between two attempts to write a snapshot.
const TICKS_MAX: u64 = 20_000;

impl Checks {
    pub(crate) fn check_full_disk(&mut self, seed: u64) -> Result<(), Broken> {
        if seed % EVERY_SEEDS != 1 {
            return Ok(());
        }
        let result = Cluster::new(seed).run();
        self.switches.judge(result.map_err(|what| Broken::new(INVARIANT, what)))
    }
}

#[derive(Default)]
struct Network(Vec<(NodeId, Input)>);

impl Transport for Network {
    fn send(&mut self, envelope: Envelope) {
        self.0.push((envelope.to.id, Input::Message(envelope)));
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        self.0.push((envelope.to.id, Input::Snapshot(envelope.clone())));
        Carried::Taken
    }
}

struct Server {
    replica: Replica<Machine>,
    jobs: VecDeque<Job<Machine>>,
    disk: SimDisk,
    _data_dir: DataDir,
}

struct Cluster {
    rng: Random,
    servers: Vec<Server>,
    network: Network,
    /// The chance that a waiting job runs in a tick.
    job_permille: u64,
    next_token: u64,
    /// The numbers from which the values of the acknowledged keys are made.
    acknowledged: BTreeMap<String, u64>,
}

fn log_options() -> LogOptions {
    let options = LogOptions::with_segment_bytes(SEGMENT_BYTES);
    LogOptions { preallocation: Preallocation::Inline, ..options }
}

fn open(disk: &SimDisk, id: NodeId) -> DataDir {
    DataDir::open(disk.disk(), id, "sim", || Incarnation(1)).expect("the directory is intact")
}

fn value(number: u64) -> Vec<u8> {
    let mut rng = Random::new(number);
    (0..VALUE_BYTES / 8).flat_map(|_| rng.draw().to_le_bytes()).collect()
}

impl Server {
    fn start(disk: SimDisk, id: NodeId, seed: u64) -> Server {
        let data_dir = open(&disk, id);
        let values = ValueOptions { file_bytes: FILE_BYTES, cache_bytes: 0, ..Default::default() };
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let loaded = data_dir.load_with_attachments(&log_options(), Some(Arc::new(values)), empty);
        let mut config = Config::new(data_dir.identity().member, data_dir.identity().boot);
        (config.snapshot_every_bytes, config.tail_bytes) = (SEGMENT_BYTES, SEGMENT_BYTES / 4);
        config.in_flight_bytes_max = log_options().wal.batch_bytes_max / 2;
        let mut replica =
            Replica::new(config, loaded.expect("it starts"), seed).expect("it starts");
        let freed_bytes_min = SEGMENT_BYTES / 4;
        replica.enable_reclaim(ReclaimOptions { interval_ticks: 50, freed_bytes_min, seed });
        Server { replica, jobs: VecDeque::new(), disk, _data_dir: data_dir }
    }

    fn store(&self) -> &Store {
        self.replica.machine().expect("no snapshot is damaged").store()
    }
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        let mut rng = Random::new(seed);
        let ids =
            (1..=rng.pick(&[1, 1, 3])).map(|it| NodeId::new(&format!("s{it}")).expect("valid"));
        let disks = Vec::from_iter(ids.map(|id| (id, SimDisk::new())));
        let voter = |(id, disk): &(NodeId, SimDisk)| Voter {
            member: open(disk, *id).identity().member,
            address: format!("{id}:1"),
        };
        let configuration = Configuration::new(disks.iter().map(voter).collect()).expect("valid");
        let room = rng.between(7 * SEGMENT_BYTES, 10 * SEGMENT_BYTES);
        let start = |(id, disk): (NodeId, SimDisk)| {
            let cluster =
                InitialCluster { name: "sim".into(), configuration: configuration.clone() };
            open(&disk, id).create_cluster(cluster, &log_options()).expect("there is room");
            disk.set_room(Some(room));
            Server::start(disk, id, rng.draw())
        };
        let servers = disks.into_iter().map(start).collect();
        let (network, acknowledged) = Default::default();
        Cluster { rng, servers, network, job_permille: 1000, next_token: 0, acknowledged }
    }

    fn run(&mut self) -> Result<(), String> {
        self.insist(|_| Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None))?;
        // If the keys alternate, no file dies completely.
        let (is_scattered, writers) = (self.rng.permille(300), self.rng.pick(&[8, 50, 200]));
        for number in 0..BASE_KEYS {
            let prefix = if is_scattered && number % 8 == 0 { "kept" } else { "base" };
            self.insist_on_put(format!("{prefix}/{number}"))?;
        }
        self.job_permille = self.rng.pick(&[1000, 300, 50, 20]);
        self.burst(writers)?;
        self.job_permille = self.job_permille.max(300);
        if self.rng.permille(300) {
            self.restart_all();
        }
        self.insist(|_| {
            Command { session: None, operation: Operation::DeletePrefix { prefix: b"base/" } }
                .to_bytes()
        })?;
        self.acknowledged.retain(|key, _| !key.starts_with("base/"));
        self.insist(|store| Action::CompactThrough(store.revision()).to_bytes(None))?;
        (0..BASE_KEYS / 4).try_for_each(|number| self.insist_on_put(format!("after/{number}")))?;
        self.restart_all();
        let leader = self.insist(|_| Action::MarkMinute(0).to_bytes(None))?;
        let view = self.servers[leader].store().view();
        let is_lost = |(key, number): &(&String, &u64)| {
            view.record(key.as_bytes()).is_none_or(|it| loaded(it).value != value(**number))
        };
        self.acknowledged.iter().find(is_lost).map_or(Ok(()), |it| Err(format!("{it:?} is lost")))
    }

    /// Keeps this many writes in flight, until none has succeeded for a long time.
    fn burst(&mut self, writers: usize) -> Result<(), String> {
        let (mut in_flight, mut idle_ticks) = (BTreeMap::new(), 0);
        while idle_ticks < 600 || !in_flight.is_empty() && idle_ticks < TICKS_MAX {
            while idle_ticks < 600
                && in_flight.len() < if idle_ticks < 50 { writers } else { 1 }
                && let Some(leader) = self.leader()
            {
                let (number, keeps) = (self.next_token, self.rng.permille(10));
                let key = format!("burst/{number}");
                let command = if keeps { self.keep_newest_values() } else { put(&key, number) };
                in_flight.insert(self.propose(leader, command), (!keeps).then_some(key));
            }
            idle_ticks += 1;
            for (token, is_applied) in self.tick()? {
                if let Some(key) = in_flight.remove(&token).flatten().filter(|_| is_applied) {
                    self.acknowledged.insert(key, token.0);
                    idle_ticks = 0;
                }
            }
        }
        Ok(())
    }

    /// A small transaction that names many values, some of which are still pending.
    fn keep_newest_values(&self) -> Bytes {
        let mut newest = Vec::from_iter(&self.acknowledged);
        newest.sort_by_key(|(_, number)| std::cmp::Reverse(**number));
        let keep = |(key, _): (&String, _)| Step::Put {
            key: key.clone().into(),
            value: None,
            lease: SetLease::None,
        };
        let then = newest.into_iter().take(40).map(keep).collect();
        Extension::Txn(NestedTxn::new(Block { then, ..Block::default() })).to_bytes(None)
    }

    fn insist_on_put(&mut self, key: String) -> Result<(), String> {
        let number = self.next_token;
        self.insist(|_| put(&key, number)).map_err(|what| format!("{key}: {what}"))?;
        self.acknowledged.insert(key, number);
        Ok(())
    }

    /// Retries a command until it is applied, and returns the leader.
    fn insist(&mut self, command: impl Fn(&Store) -> Bytes) -> Result<usize, String> {
        let (mut attempt, mut due) = (None, 0);
        for tick in 0..TICKS_MAX {
            if let Some(leader) = self.leader().filter(|_| attempt.is_none() && tick >= due) {
                attempt =
                    Some((self.propose(leader, command(self.servers[leader].store())), leader));
            }
            for (token, is_applied) in self.tick()? {
                match attempt.take_if(|(proposed, _)| *proposed == token) {
                    Some((_, leader)) if is_applied => return Ok(leader),
                    Some(_) => due = tick + 20,
                    None => {}
                }
            }
        }
        let describe = |it: &Server| {
            let values = it.store().value_files().map(|files| files.usage());
            format!("{:?}, {:?}, {values:?}", it.replica.disk_space(), it.replica.status())
        };
        Err(format!(
            "a command stays refused: {:?}",
            Vec::from_iter(self.servers.iter().map(describe))
        ))
    }

    fn leader(&self) -> Option<usize> {
        self.servers.iter().position(|it| it.replica.node().role() == RoleName::Leader)
    }

    fn propose(&mut self, server: usize, command: Bytes) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.servers[server].replica.propose(token, Payload::new(command));
        token
    }

    /// Returns the proposals that have ended, and whether each was applied.
    fn tick(&mut self) -> Result<Vec<(Token, bool)>, String> {
        let (messages, mut ended) = (std::mem::take(&mut self.network.0), Vec::new());
        for (to, input) in messages {
            let server = self.servers.iter_mut().find(|it| it.replica.node().me().id == to);
            match (server, input) {
                (Some(server), Input::Message(envelope)) => server.replica.step(envelope),
                (Some(server), Input::Snapshot(envelope)) => server.replica.step_snapshot(envelope),
                _ => {}
            }
        }
        for Server { replica, jobs, .. } in &mut self.servers {
            replica.tick();
            if self.rng.below(2000) == 0 {
                replica.purge();
            }
            while replica.run_once(&mut self.network).map_err(|error| error.to_string())? {}
            jobs.extend(std::iter::from_fn(|| replica.take_job()));
            for job in std::mem::take(jobs) {
                match job.is_urgent() || self.rng.permille(self.job_permille) {
                    true => replica.finish_job(job.run(), Duration::ZERO),
                    false => jobs.push_back(job),
                }
            }
            ended.extend(replica.take_completions().into_iter().filter_map(|it| match it {
                Completion::Applied(token, ..) => Some((token, true)),
                Completion::Refused(token, _) | Completion::Unknown(token) => Some((token, false)),
                _ => None,
            }));
            // The observations keep views, and with them compacted values.
            drop(replica.machine_mut().map(Machine::take_observations));
        }
        Ok(ended)
    }

    fn restart_all(&mut self) {
        self.network.0.clear();
        for server in std::mem::take(&mut self.servers) {
            let (disk, id) = (server.disk.clone(), server.replica.node().me().id);
            drop(server);
            disk.crash(self.rng.draw());
            self.servers.push(Server::start(disk, id, self.rng.draw()));
        }
    }
}

fn put(key: &str, number: u64) -> Bytes {
    let (key, value, condition) = (key.as_bytes(), &value(number), Condition::None);
    Command { session: None, operation: Operation::Set { key, value, condition } }.to_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_free_the_disks_of_many_seeds() {
        let failure = |seed| Some((seed, Cluster::new(seed).run().err()?));
        let failures = Vec::from_iter(sweep::fault_seeds(0..4).filter_map(failure));
        assert_eq!(failures.first(), None, "{} seeds fail", failures.len());
    }

    /// With this seed, a follower runs out of space while it still writes an older snapshot.
    #[test]
    fn a_full_follower_writes_another_snapshot_after_a_slow_one() {
        assert_eq!(Cluster::new(128).run(), Ok(()));
    }

    /// With this seed, one follower has no space for a put, and the other none for a snapshot.
    #[test]
    fn a_leader_yields_if_a_follower_has_no_space_for_its_snapshot() {
        assert_eq!(Cluster::new(3072).run(), Ok(()));
    }
}
