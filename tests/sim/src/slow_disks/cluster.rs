//! Replicas whose disks take a given number of ticks for each sync, and a client that writes to the
//! leader.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kvstore::service::Machine;
use kvstore::store::command::Command;
use kvstore::store::{Condition, Operation, Store, StoreLimits};
use raft::bootstrap::InitialCluster;
use raft::driver::{Driver, Input};
use raft::node::{
    Config, Configuration, Event, Incarnation, Index, Member, Node, NodeId, ReadId, RoleName, Term,
    TransferReason, Voter,
};
use raft::replica::{Completion, ReclaimOptions, Replica, Token};
use raft::storage::{DataDir, LogIo, LogOptions, Preallocation};
use wal::sim_disk::{Random, SimDisk};

use crate::check::Broken;
use crate::server::{name_of, number_of};
use crate::slow_links::links::Links;

const TICK: Duration = Duration::from_millis(5);

/// The client writes once in so many ticks.
pub(super) const WRITE_EVERY: u64 = 10;

pub(super) struct Server {
    disk: SimDisk,
    process: Option<(Driver<Machine>, DataDir)>,
    inbox: Vec<Input>,
    pub(super) priority: u8,
    pub(super) sync_ticks: u64,
    /// No sync completes before this tick.
    pub(super) stalled_until: u64,
    /// Whether the process waits for a stalled sync, as it does if that runs on the event loop.
    pub(super) is_blocked_by_stalls: bool,
    /// When the sync in flight began.
    sync_began: Option<u64>,
    pub(super) confirmed_reads: u64,
}

pub(super) struct Cluster {
    pub(super) servers: Vec<Server>,
    links: Links,
    clock: Arc<AtomicU64>,
    pub(super) rng: Random,
    /// The latest write that the client has seen applied, and when.
    pub(super) acknowledged: (Index, u64),
    transfers: Vec<TransferReason>,
}

fn log_options() -> LogOptions {
    let (preallocation, log_io) = (Preallocation::Inline, LogIo::Manual);
    LogOptions { preallocation, log_io, ..LogOptions::with_segment_bytes(256 << 10) }
}

fn open(disk: &SimDisk, id: NodeId) -> DataDir {
    DataDir::open(disk.disk(), id, "sim", || Incarnation(1)).expect("the directory is intact")
}

fn value_at(tick: u64) -> String {
    format!("written in tick {tick}.")
}

fn member(server: usize) -> Member {
    Member { id: name_of(server), incarnation: Incarnation(1) }
}

impl Server {
    /// Takes turns until nothing but the disk is left to wait for.
    fn run(&mut self, links: &mut Links) {
        let Some((driver, _)) = &mut self.process else { return };
        let now = links.now;
        driver.replica_mut().set_priority(self.priority);
        loop {
            if let Some(began) = self.sync_began {
                if now >= (began + self.sync_ticks).max(self.stalled_until) {
                    self.sync_began = None;
                    driver.replica_mut().run_flush();
                } else if self.is_blocked_by_stalls && now < self.stalled_until {
                    return;
                }
            }
            let wait = driver.poll(self.inbox.drain(..), links).expect("the disk is sound");
            let jobs = Vec::from_iter(std::iter::from_fn(|| driver.take_job()));
            let begins_sync = self.sync_began.is_none() && driver.replica().node().is_writing();
            if begins_sync {
                self.sync_began = Some(now);
            } else if jobs.is_empty() && !wait.is_zero() {
                break;
            }
            jobs.into_iter().for_each(|job| driver.finish_job(job.run(), Duration::ZERO));
        }
        drop(driver.replica_mut().machine_mut().map(Machine::take_observations));
    }
}

impl Cluster {
    pub(super) fn new(count: usize, links: Links, rng: Random) -> Result<Cluster, Broken> {
        let voter = |it| Voter { member: member(it), address: format!("{}:1", name_of(it)) };
        let configuration = Configuration::new((0..count).map(voter).collect()).expect("valid");
        let create = |server| {
            let disk = SimDisk::new();
            let cluster =
                InitialCluster { name: "sim".into(), configuration: configuration.clone() };
            let mut data_dir = open(&disk, name_of(server));
            data_dir.create_cluster(cluster, &log_options()).expect("there is room");
            Server {
                disk,
                process: None,
                inbox: Vec::new(),
                priority: 0,
                sync_ticks: 0,
                stalled_until: 0,
                is_blocked_by_stalls: false,
                sync_began: None,
                confirmed_reads: 0,
            }
        };
        let (servers, clock) = ((0..count).map(create).collect(), Arc::default());
        let (acknowledged, transfers) = Default::default();
        let mut cluster = Cluster { servers, links, clock, rng, acknowledged, transfers };
        (0..count).try_for_each(|server| cluster.start(server))?;
        Ok(cluster)
    }

    pub(super) fn now(&self) -> u64 {
        self.links.now
    }

    pub(super) fn start(&mut self, server: usize) -> Result<(), Broken> {
        let data_dir = open(&self.servers[server].disk, name_of(server));
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let loaded = data_dir.load(&log_options(), empty);
        let loaded = loaded.map_err(|it| Broken::new("a sound disk starts", it.to_string()))?;
        let mut config = Config::new(member(server), data_dir.identity().boot);
        config.snapshot_every_bytes = 2000;
        let mut replica = Replica::new(config, loaded, self.rng.draw()).expect("it starts");
        replica.enable_reclaim(ReclaimOptions {
            interval_ticks: 5,
            freed_bytes_min: 2000,
            seed: 0,
        });
        let clock = Arc::clone(&self.clock);
        let clock = move || TICK * u32::try_from(clock.load(Relaxed)).expect("a run is short");
        self.servers[server].process =
            Some((Driver::new(replica, TICK, Arc::new(clock)), data_dir));
        self.servers.iter_mut().for_each(|it| it.inbox.push(Input::Restarted(member(server))));
        self.servers[server].inbox.clear();
        Ok(())
    }

    pub(super) fn cut_power(&mut self, server: usize) {
        let it = &mut self.servers[server];
        (it.process, it.sync_began) = (None, None);
        it.disk.crash(self.rng.draw());
        self.links.reset(member(server));
    }

    pub(super) fn node(&self, server: usize) -> Option<&Node> {
        self.servers[server].process.as_ref().map(|(driver, _)| driver.replica().node())
    }

    /// The server that leads the latest term, and that term.
    pub(super) fn leader(&self) -> Option<(usize, Term)> {
        let nodes = (0..self.servers.len()).filter_map(|it| Some((it, self.node(it)?)));
        let leaders = nodes.filter(|(_, node)| node.role() == RoleName::Leader);
        leaders.map(|(server, node)| (server, node.term())).max_by_key(|(_, term)| *term)
    }

    /// How many transfers of the leadership have begun for this reason.
    pub(super) fn transfers(&self, reason: TransferReason) -> usize {
        self.transfers.iter().filter(|it| **it == reason).count()
    }

    pub(super) fn purge(&mut self, server: usize) {
        self.servers[server].process.iter_mut().for_each(|(it, _)| it.replica_mut().purge());
    }

    pub(super) fn is_purging(&self, server: usize) -> bool {
        self.servers[server].process.iter().any(|(it, _)| it.replica().purge_status().is_some())
    }

    /// Whether a file of this server contains the value that was written in this tick.
    pub(super) fn has_on_disk(&self, server: usize, tick: u64) -> bool {
        let (disk, value) = (&self.servers[server].disk, value_at(tick));
        let contains = |bytes: Vec<u8>| bytes.windows(value.len()).any(|it| it == value.as_bytes());
        disk.files().iter().filter_map(|file| disk.contents(file)).any(contains)
    }

    pub(super) fn read(&mut self, server: usize) {
        self.servers[server].inbox.push(Input::Read(ReadId(self.links.now)));
    }

    pub(super) fn tick(&mut self) {
        for frame in self.links.tick() {
            self.servers[number_of(frame.connection.1.id)].inbox.push(frame.input);
        }
        let now = self.now();
        self.clock.store(now, Relaxed);
        if let Some((leader, _)) = self.leader().filter(|_| now.is_multiple_of(WRITE_EVERY)) {
            let value = value_at(now);
            let (key, value, condition) = (b"key", value.as_bytes(), Condition::None);
            let operation = Operation::Set { key, value, condition };
            let command = Command { session: None, operation }.to_bytes();
            self.servers[leader].inbox.push(Input::propose(Token(now), command));
        }
        for server in &mut self.servers {
            server.run(&mut self.links);
            let Some((driver, _)) = &mut server.process else { continue };
            for completion in driver.take_completions() {
                match completion {
                    Completion::Applied(_, index, _) => self.acknowledged = (index, now),
                    Completion::ReadReady(_) => server.confirmed_reads += 1,
                    _ => {}
                }
            }
            for event in driver.take_events() {
                if let Event::TransferBegun { reason, .. } = event {
                    self.transfers.push(reason);
                }
            }
        }
    }
}
