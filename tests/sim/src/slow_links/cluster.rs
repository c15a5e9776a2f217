//! Replicas on [`Links`], and the invariants that are checked in each tick.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use kvstore::service::Machine;
use kvstore::store::{Store, StoreLimits};
use kvstore::value_files::ValueOptions;
use raft::bootstrap::InitialCluster;
use raft::driver::{Driver, Input};
use raft::node::{
    Config, Configuration, Envelope, Incarnation, Index, Member, Message, Node, NodeId, ReadId,
    RoleName, Term, Voter, majority,
};
use raft::replica::{Completion, Replica, SnapshotEnvelope, SnapshotMessage, Token};
use raft::storage::{DataDir, LogOptions, Preallocation};
use wal::sim_disk::{Random, SimDisk};

use super::links::{Frame, Links};
use super::{NO_ELECTION, READ_NEEDS_A_MESSAGE, SCALE, SENT_ONCE};
use crate::check::Broken;

const TICK: Duration = Duration::from_millis(5);

/// After a loss, a late response may cause a probe and the stream to carry the same entries.
const DUPLICATE_BYTES_PER_LOSS: u64 = (2 << 20) / SCALE;

/// What happens to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Running,
    /// Its messages wait.
    Paused,
    /// Its messages are lost.
    Disconnected,
}

struct Server {
    driver: Driver<Machine>,
    state: State,
    inbox: Vec<Input>,
    /// The last entry that has arrived with no gap before it.
    received: Index,
    /// The file and the offset of each chunk that has arrived on the current connection.
    chunks: BTreeSet<([u8; 16], Index, u64)>,
    /// When the leader queued the latest append that has arrived completely.
    append_queued_at: u64,
    _data_dir: DataDir,
}

pub(super) struct Cluster {
    servers: Vec<Server>,
    pub(super) links: Links,
    clock: Arc<AtomicU64>,
    /// The server that must keep leading, and its term.
    leader: Option<(usize, Term)>,
    duplicate_bytes_left: u64,
    pub(super) next_token: u64,
    pub(super) pending_writes: u64,
    /// When each unconfirmed read began.
    reads: BTreeMap<ReadId, u64>,
}

fn log_options() -> LogOptions {
    let mut options = LogOptions::with_segment_bytes((64 << 20) / SCALE);
    options.preallocation = Preallocation::Inline;
    options.wal.batch_bytes_max = (16 << 20) / SCALE;
    options.wal.record_bytes_max = (8 << 20) / SCALE;
    options.snapshots.block_bytes = 1024;
    options.snapshots.piece_bytes_max /= SCALE;
    options.snapshots.window_bytes /= SCALE;
    options.snapshots.chunk_bytes_max /= SCALE;
    options
}

fn open(disk: &SimDisk, id: NodeId) -> DataDir {
    DataDir::open(disk.disk(), id, "sim", || Incarnation(1)).expect("the directory is intact")
}

impl Server {
    fn start(data_dir: DataDir, compacts: bool, seed: u64, clock: Arc<AtomicU64>) -> Server {
        let values = ValueOptions { file_bytes: (4 << 20) / SCALE, ..Default::default() };
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let loaded = data_dir.load_with_attachments(&log_options(), Some(Arc::new(values)), empty);
        let mut config = Config::new(data_dir.identity().member, data_dir.identity().boot);
        config.message_bytes_max /= SCALE;
        config.in_flight_bytes_min /= SCALE;
        config.in_flight_bytes_max /= SCALE;
        config.in_flight_total_bytes_max /= SCALE;
        config.window_bytes_max /= SCALE;
        if compacts {
            (config.snapshot_every_bytes, config.tail_bytes) = ((8 << 20) / SCALE, 0);
        }
        let replica = Replica::new(config, loaded.expect("it starts"), seed).expect("it starts");
        let clock = move || TICK * u32::try_from(clock.load(Relaxed)).expect("a run is short");
        Server {
            driver: Driver::new(replica, TICK, Arc::new(clock)),
            state: State::Running,
            inbox: Vec::new(),
            received: Index(0),
            chunks: BTreeSet::new(),
            append_queued_at: 0,
            _data_dir: data_dir,
        }
    }

    fn node(&self) -> &Node {
        self.driver.replica().node()
    }

    /// Takes a frame, and returns how many of its bytes have arrived before.
    fn receive(&mut self, Frame { input, queued_at, .. }: Frame) -> u64 {
        let duplicate_bytes = match &input {
            Input::Message(Envelope {
                message: Message::Append { previous, entries, .. }, ..
            }) => {
                self.append_queued_at = queued_at;
                let received = self.received.max(self.node().last().index);
                if previous.index <= received {
                    self.received = entries.last().map_or(received, |it| it.index.max(received));
                }
                entries.iter().filter(|it| it.index <= received).map(|it| it.bytes()).sum()
            }
            Input::Snapshot(SnapshotEnvelope {
                snapshot,
                message: SnapshotMessage::Chunk { offset, content },
                ..
            }) if !self.chunks.insert((snapshot.hash, snapshot.position.index, *offset)) => {
                content.bytes.len() as u64
            }
            _ => 0,
        };
        self.inbox.push(input);
        duplicate_bytes
    }

    /// Takes turns until no job is left.
    fn run(&mut self, links: &mut Links) {
        loop {
            let wait = self.driver.poll(self.inbox.drain(..), links).expect("the disk is sound");
            let jobs = Vec::from_iter(std::iter::from_fn(|| self.driver.take_job()));
            if jobs.is_empty() && !wait.is_zero() {
                break;
            }
            jobs.into_iter().for_each(|job| self.driver.finish_job(job.run(), Duration::ZERO));
        }
        drop(self.driver.replica_mut().machine_mut().map(Machine::take_observations));
    }
}

impl Cluster {
    pub(super) fn new(count: usize, links: Links, compacts: bool, rng: &mut Random) -> Cluster {
        let ids = (1..=count).map(|it| NodeId::new(&format!("s{it}")).expect("valid"));
        let data_dirs = Vec::from_iter(ids.map(|id| open(&SimDisk::new(), id)));
        let voter = |member: Member| Voter { member, address: format!("{}:1", member.id) };
        let voters = data_dirs.iter().map(|it| voter(it.identity().member)).collect();
        let configuration = Configuration::new(voters).expect("valid");
        let clock = Arc::new(AtomicU64::new(0));
        let start = |mut data_dir: DataDir| {
            let cluster =
                InitialCluster { name: "sim".into(), configuration: configuration.clone() };
            data_dir.create_cluster(cluster, &log_options()).expect("there is room");
            Server::start(data_dir, compacts, rng.draw(), Arc::clone(&clock))
        };
        let servers = data_dirs.into_iter().map(start).collect();
        let (leader, duplicate_bytes_left, next_token, pending_writes, reads) = Default::default();
        Cluster {
            servers,
            links,
            clock,
            leader,
            duplicate_bytes_left,
            next_token,
            pending_writes,
            reads,
        }
    }

    /// Fixes the leader, once all servers know it. Returns whether there is one.
    pub(super) fn fix_leader(&mut self) -> bool {
        let leads = |it: &Server| it.node().role() == RoleName::Leader;
        let Some(leader) = self.servers.iter().position(leads) else { return false };
        let node = self.servers[leader].node();
        let follows = |it: &Server| it.node().commit() == node.last().index;
        self.leader = self.servers.iter().all(follows).then(|| (leader, node.term()));
        self.leader.is_some()
    }

    fn leader(&self) -> usize {
        self.leader.expect("the workload waits for a leader").0
    }

    pub(super) fn write(&mut self, command: Bytes) {
        let (leader, token) = (self.leader(), Token(self.next_token));
        self.servers[leader].inbox.push(Input::propose(token, command));
        self.next_token += 1;
        self.pending_writes += 1;
    }

    pub(super) fn read(&mut self) {
        let (leader, id) = (self.leader(), ReadId(self.next_token));
        self.servers[leader].inbox.push(Input::Read(id));
        self.next_token += 1;
        self.reads.insert(id, self.links.now);
    }

    /// Whether all requests have ended, and the running servers have applied everything.
    pub(super) fn is_settled(&self) -> bool {
        let last = self.servers[self.leader()].node().last().index;
        let mut running = self.servers.iter().filter(|it| it.state == State::Running);
        self.pending_writes == 0
            && self.reads.is_empty()
            && running.all(|it| it.node().applied() == last)
    }

    /// Changes the state of one follower, which is always the same.
    pub(super) fn set_follower(&mut self, state: State) {
        let follower = (self.leader() + 1) % self.servers.len();
        if std::mem::replace(&mut self.servers[follower].state, state) == State::Disconnected {
            self.reset_follower();
        }
    }

    /// Resets the connections of that follower.
    pub(super) fn reset_follower(&mut self) {
        let (leader, follower) = (self.leader(), (self.leader() + 1) % self.servers.len());
        let members = [leader, follower].map(|it| self.servers[it].node().me());
        self.links.reset(members[1]);
        self.servers[leader].inbox.push(Input::SnapshotStreamLost(members[1]));
        self.servers[follower].inbox.push(Input::SnapshotStreamLost(members[0]));
        self.servers[follower].chunks.clear();
        self.duplicate_bytes_left += DUPLICATE_BYTES_PER_LOSS;
    }

    pub(super) fn tick(&mut self) -> Result<(), Broken> {
        for frame in self.links.tick() {
            let to = frame.connection.1;
            let server = self.servers.iter_mut().find(|it| it.node().me() == to).expect("listed");
            if server.state != State::Disconnected {
                let left = self.duplicate_bytes_left.checked_sub(server.receive(frame));
                let twice = || Broken::new(SENT_ONCE, format!("{to} gets the same bytes again"));
                self.duplicate_bytes_left =
                    self.leader.map_or(Some(0), |_| left).ok_or_else(twice)?;
            }
        }
        self.clock.store(self.links.now, Relaxed);
        for server in self.servers.iter_mut().filter(|it| it.state == State::Running) {
            server.run(&mut self.links);
        }
        let Some((leader, term)) = self.leader else { return Ok(()) };
        let node = self.servers[leader].node();
        if (node.role(), node.term()) != (RoleName::Leader, term) {
            let what = format!("{} has stopped leading in tick {}", node.me(), self.links.now);
            return Err(Broken::new(NO_ELECTION, what));
        }
        let completions = self.servers[leader].driver.take_completions();
        completions.into_iter().try_for_each(|completion| match completion {
            Completion::ReadReady(id) => self.check_read(id),
            Completion::Applied(..) => {
                self.pending_writes -= 1;
                Ok(())
            }
            other => Err(Broken::new("service", format!("a request ends as {other:?}"))),
        })
    }

    fn check_read(&mut self, id: ReadId) -> Result<(), Broken> {
        let began = self.reads.remove(&id).expect("a read ends once");
        let witnesses = 1 + self.servers.iter().filter(|it| it.append_queued_at > began).count();
        if witnesses < majority(self.servers.len()) {
            let what = format!("{witnesses} servers know of the read of tick {began}");
            return Err(Broken::new(READ_NEEDS_A_MESSAGE, what));
        }
        Ok(())
    }
}
