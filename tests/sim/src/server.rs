//! One simulated server: a disk that outlives it, a clock of its own, and, while it runs, the
//! production driver with everything below it; or, as long as it belongs to no cluster, its way
//! into one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kvstore::leader::maintenance::Maintenance;
use kvstore::membership::Membership;
use kvstore::peer_identity::{KnownPeers, LocalServer};
use kvstore::service::Service;
use kvstore::store::{FeatureLevel, Store, View};
use kvstore::wire::handshake::Timing;
use raft::BootstrapRunner;
use raft::bootstrap::{
    Bootstrap, BootstrapStatus, ClusterInfo, InitialCluster, NextStep, Progress, ServerAddr,
};
use raft::driver::{Driver, Input};
use raft::node::{Config, Incarnation, Index, Member, Node, NodeId, ReadId, RoleName, Term};
use raft::replica::{DiskTimer, Fatal, Job, Replica, Token};
use raft::storage::{
    DataDir, DirEpoch, LogIo, LogOptions, PeerEpochs, Preallocation, SuccessionCause, WriteMode,
};
use wal::sim_disk::{OperationKind, SimDisk};

use crate::check::levels::OLD_LEVEL;
use crate::check::retention::RevisionTimes;

use super::agenda::{MILLISECOND, Moment};
use super::clock::ServerClock;
use super::exit::StartError;
use super::history::Values;
use super::host::Waiter;
pub(super) use super::names::{address, name_of, number_of};
use super::network::Outbox;
use super::plan::Plan;
use super::recording_store::RecordingStore;
use super::stored_values::ValueReads;

/// A tick: a tenth of a heartbeat of 50 ms.
const TICK: Duration = Duration::from_micros(TICK_MICROS);
const TICK_MICROS: u64 = 5 * MILLISECOND;

/// Between the numbers of two lives of one server.
pub(super) const LIVES_APART: u64 = 16;

/// The tokens of the operator begin here, above those of the service.
const FIRST_NAME: u64 = 1 << 32;

/// What takes a disk its time.
const WRITE: Option<OperationKind> = Some(OperationKind::Write);

/// The name of the cluster.
pub(super) const CLUSTER: &str = "simulated";

/// How all servers count time.
pub(super) const TIMING: Timing =
    Timing { heartbeat_ms: 50, election_min_ms: 500, election_max_ms: 1000 };

/// A server, running or not.
pub(super) struct Server {
    pub(super) number: usize,
    /// The life of its directory.
    pub(super) incarnation: Incarnation,
    /// Which of its disks it has.
    disk_number: u128,
    /// Its directory belongs to a member of the cluster.
    pub(super) has_entered: bool,
    /// It founds nothing: its directory is empty while its cluster may exist.
    pub(super) joins: bool,
    /// It runs the previous release, whose highest level is [`OLD_LEVEL`].
    pub(super) is_old: bool,
    /// The feature level that it holds.
    pub(super) hold: Option<FeatureLevel>,
    pub(super) address: String,
    /// The servers that found the cluster, as its configuration file says.
    initial_servers: Vec<ServerAddr>,
    /// The members of a cluster that may take it in, as it was told.
    join_targets: Vec<ServerAddr>,
    pub(super) disk: SimDisk,
    /// An earlier state of its disk, and whose that was.
    pub(super) copy: Option<(Member, SimDisk)>,
    pub(super) value_reads: ValueReads,
    pub(super) clock: ServerClock,
    /// What runs, of a member of a cluster.
    pub(super) process: Option<Process>,
    /// What runs, of a server that is in no cluster.
    pub(super) entrance: Option<Box<BootstrapRunner>>,
    /// The others that this process has met.
    pub(super) known_peers: KnownPeers,
    pub(super) membership: Membership,
    /// The incarnation that it had when it last moved.
    pub(super) moved: Option<Incarnation>,
    /// When this process started, by its clock.
    pub(super) started: Duration,
    /// Counts its processes: what was planned for an earlier one does not concern a later one.
    pub(super) life: u64,
    /// Its process stands still until then, whatever comes.
    pub(super) busy_until: Moment,
    /// It is not to be started.
    pub(super) is_held_down: bool,
    /// Its disk has as little room as that, until it is cleared.
    pub(super) is_short_of_space: bool,
    /// The last of its processes whose disk has failed it.
    pub(super) failed_life: Option<u64>,
    /// How long each of its writes takes at the moment, in microseconds.
    write_micros: Arc<AtomicU64>,
    /// Its disk is slow: how long a write takes, and until when that lasts.
    slow: Option<(u64, Moment)>,
}

/// A request of a client that this process has to do with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Asked {
    pub(super) client: usize,
    /// Which of the client's attempts it is.
    pub(super) attempt: u64,
}

impl Asked {
    /// A late copy of something: nobody waits for its answer.
    pub(super) fn by_nobody(client: usize) -> Asked {
        Asked { client, attempt: u64::MAX }
    }
}

/// A scan that is being answered, part after part.
pub(super) struct Scanning {
    pub(super) asked: Asked,
    pub(super) view: Arc<View>,
    /// The next key, and the one at which it ends.
    pub(super) next: u64,
    pub(super) to: u64,
    pub(super) values: Values,
}

/// What runs.
pub(super) struct Process {
    pub(super) data_dir: DataDir,
    cluster_id: [u8; 16],
    pub(super) driver: Driver<RecordingStore>,
    pub(super) inbox: Vec<Input>,
    /// Long work that is under way, by number.
    pub(super) jobs: BTreeMap<u64, Job<RecordingStore>>,
    pub(super) jobs_begun: u64,
    /// The end of a write is planned.
    pub(super) flush_planned: bool,
    /// The next turn is planned for this moment.
    pub(super) wake_at: Option<Moment>,
    pub(super) service: Service<Waiter>,
    pub(super) reads_answered: u64,
    pub(super) scans: BTreeMap<ReadId, Scanning>,
    /// Changes and transfers that somebody waits for, and commands of no client.
    pub(super) orders: BTreeMap<Token, Option<Bytes>>,
    /// What it took for committed when it was last seen, and which configuration was in force.
    pub(super) seen: (Index, Index),
    /// Servers outside that have announced themselves to this one.
    pub(super) joiners: BTreeMap<NodeId, Member>,
    pub(super) named: u64,
    pub(super) maintenance: Maintenance,
    pub(super) revision_times: RevisionTimes,
    /// The same in any role, since the store was last loaded from a snapshot.
    pub(super) applied_times: RevisionTimes,
    /// When it was last elected, by its clock.
    pub(super) elected_at: Duration,
}

impl Process {
    pub(super) fn node(&self) -> &Node {
        self.driver.replica().node()
    }

    pub(super) fn store(&self) -> Option<&Store> {
        self.driver.replica().machine().map(RecordingStore::store)
    }

    /// The level of its cluster, as far as it has applied the log.
    pub(super) fn level(&self) -> FeatureLevel {
        self.store().map_or(FeatureLevel::BASE, Store::level)
    }

    /// What its cluster was founded with.
    pub(super) fn initial_cluster(&self) -> Option<&InitialCluster> {
        self.data_dir.initial_cluster()
    }

    pub(super) fn leads(&self) -> bool {
        self.node().role() == RoleName::Leader
    }

    pub(super) fn next_name(&mut self) -> u64 {
        self.named += 1;
        self.named
    }

    /// Whether somebody waits for it.
    pub(super) fn owes_answers(&self) -> bool {
        !(self.service.is_empty() && self.scans.is_empty() && self.orders.is_empty())
    }

    fn new(
        data_dir: DataDir,
        driver: Driver<RecordingStore>,
        maintenance: Maintenance,
        nonce: u64,
    ) -> Process {
        let cluster_id = data_dir
            .initial_cluster()
            .map(|initial_cluster| initial_cluster.cluster_id().0)
            .unwrap_or_default();
        let node = driver.replica().node();
        let seen = (node.commit(), node.configuration_index());
        Process {
            data_dir,
            cluster_id,
            driver,
            inbox: Vec::new(),
            jobs: BTreeMap::new(),
            jobs_begun: 0,
            flush_planned: false,
            wake_at: None,
            service: Service::new(super::host::service_options(nonce)),
            reads_answered: 0,
            scans: BTreeMap::new(),
            orders: BTreeMap::new(),
            seen,
            joiners: BTreeMap::new(),
            named: FIRST_NAME,
            maintenance,
            revision_times: RevisionTimes::default(),
            applied_times: RevisionTimes::default(),
            elected_at: Duration::ZERO,
        }
    }
}

/// How far a server came in one go.
pub(super) enum StartProgress {
    /// It waits. What it says of itself is news, or where the members of its cluster are.
    Waits { has_news: bool },
    /// It runs as a member of its cluster.
    Entered,
}

/// An empty disk. The disks of a cluster differ in the kinds of writes that they support.
fn new_disk(variant: u64) -> SimDisk {
    let disk = SimDisk::new();
    disk.vary_features(variant);
    disk
}

impl Server {
    /// A server with an empty directory, which founds the cluster with the others or joins one.
    pub(super) fn new(number: usize, clock: ServerClock, joins: bool) -> Server {
        Server {
            number,
            incarnation: Incarnation(number as u64 + 1),
            disk_number: number as u128 + 1,
            has_entered: false,
            joins,
            is_old: false,
            hold: None,
            address: address(number),
            initial_servers: Vec::new(),
            join_targets: Vec::new(),
            disk: new_disk(number as u64),
            copy: None,
            value_reads: ValueReads::default(),
            clock,
            process: None,
            entrance: None,
            known_peers: KnownPeers::default(),
            membership: Membership::default(),
            moved: None,
            started: Duration::ZERO,
            life: 0,
            busy_until: Moment(0),
            is_held_down: false,
            is_short_of_space: false,
            failed_life: None,
            write_micros: Arc::default(),
            slow: None,
        }
    }

    pub(super) fn member(&self) -> Member {
        Member { id: name_of(self.number), incarnation: self.incarnation }
    }

    /// What decides for it, where it is a member of a cluster and runs.
    pub(super) fn node(&self) -> Option<&Node> {
        self.process.as_ref().map(Process::node)
    }

    /// Whether anything runs.
    pub(super) fn is_up(&self) -> bool {
        self.process.is_some() || self.entrance.is_some()
    }

    /// Its disk was never exchanged.
    pub(super) fn is_in_first_life(&self) -> bool {
        self.incarnation.0 < LIVES_APART
    }

    /// A new disk takes the place of the old one; the server is to join its cluster again.
    pub(super) fn wipe(&mut self) {
        assert!(!self.is_up(), "a disk is not exchanged while its server runs");
        self.disk = new_disk(self.number as u64 + 1);
        self.incarnation.0 += LIVES_APART;
        self.disk_number = self.incarnation.0.into();
        (self.joins, self.has_entered) = (true, false);
        (self.address, self.is_short_of_space) = (address(self.number), false);
    }

    /// It takes another incarnation and keeps its disk, if it runs as a member.
    pub(super) fn reincarnate(&mut self, cause: SuccessionCause) {
        let Some(process) = &mut self.process else { return };
        let incarnation = Incarnation(self.incarnation.0 + LIVES_APART);
        process.data_dir.reincarnate(incarnation, cause).expect("its disk works");
        process.driver.replica_mut().reincarnate(incarnation);
        self.incarnation = incarnation;
    }

    /// The highest feature level that its program supports and its hold allows.
    pub(super) fn level_max(&self) -> FeatureLevel {
        let supported = if self.is_old { OLD_LEVEL } else { FeatureLevel::SUPPORTED };
        self.hold.map_or(supported, |hold| hold.min(supported))
    }

    /// How it shows itself to others; `None` while it is down.
    pub(super) fn host(&self) -> Option<LocalServer<'_>> {
        let level = self.process.as_ref().map_or(FeatureLevel::BASE, Process::level);
        let (data_dir, cluster_id, node) = match (&self.process, &self.entrance) {
            (Some(process), _) => {
                (&process.data_dir, Some(process.cluster_id), Some(process.node()))
            }
            (_, Some(entrance)) => (entrance.data_dir(), None, None),
            _ => return None,
        };
        let (me, epoch) = (data_dir.identity().member, epoch_of(data_dir, node));
        let settings =
            Settings { initial_servers: &self.initial_servers, join_targets: &self.join_targets };
        Some(settings.host(me, epoch, cluster_id, node, level))
    }

    /// The same, with its directory, where it notes the starts of others, and whom it has met.
    pub(super) fn local_and_peers(
        &mut self,
    ) -> Option<(LocalServer<'_>, &mut PeerEpochs, &mut KnownPeers)> {
        let level = self.process.as_ref().map_or(FeatureLevel::BASE, Process::level);
        let (data_dir, cluster_id, node) = match (&mut self.process, &mut self.entrance) {
            (Some(Process { data_dir, cluster_id, driver, .. }), _) => {
                (data_dir, Some(*cluster_id), Some(driver.replica().node()))
            }
            (_, Some(entrance)) => (entrance.data_dir_mut(), None, None),
            _ => return None,
        };
        let (me, epoch) = (data_dir.identity().member, epoch_of(data_dir, node));
        let settings =
            Settings { initial_servers: &self.initial_servers, join_targets: &self.join_targets };
        Some((
            settings.host(me, epoch, cluster_id, node, level),
            data_dir.peer_epochs_mut(),
            &mut self.known_peers,
        ))
    }

    /// What it says of itself; `None` while it is down.
    pub(super) fn bootstrap_status(&self) -> Option<BootstrapStatus> {
        if let Some(entrance) = &self.entrance {
            return Some(entrance.bootstrap_status());
        }
        let process = self.process.as_ref()?;
        if self.requests_to_join() {
            return Some(BootstrapStatus::Joining { address: self.address.clone() });
        }
        let initial_cluster = process.initial_cluster()?.clone();
        Some(BootstrapStatus::Member(ClusterInfo::of_member(process.node(), initial_cluster)))
    }

    /// Opens its directory. What it is to do next, [`advance`](Self::advance) does.
    pub(super) fn open(
        &mut self,
        initial_servers: &[ServerAddr],
        now: Moment,
    ) -> Result<(), StartError> {
        assert!(!self.is_up(), "a server runs once");
        self.life += 1;
        self.busy_until = now;
        self.clock.show(now);
        let Member { id, incarnation } = self.member();
        self.known_peers = KnownPeers::with_hold(Some(self.level_max()));
        (self.membership, self.started) = (Membership::default(), self.clock.read(now));
        self.initial_servers = if self.joins { Vec::new() } else { initial_servers.to_vec() };
        self.join_targets = Vec::new();
        // An empty directory draws who it is, and every one a nonce for this start.
        let is_new = self.disk.contents("identity").is_none();
        let mut drawn = is_new.then_some(incarnation);
        let nonce = Incarnation(u64::MAX - self.life);
        let draw = || drawn.take().unwrap_or(nonce);
        let data_dir = DataDir::open(self.value_reads.disk(&self.disk), id, CLUSTER, draw);
        let data_dir = data_dir.map_err(StartError::DataDir)?;
        let (me, initial_cluster) =
            (data_dir.identity().member, data_dir.initial_cluster().cloned());
        let bootstrap = if self.joins {
            Bootstrap::joining(me, self.address.clone(), Some(CLUSTER.into()), initial_cluster)
        } else {
            Bootstrap::new(me, CLUSTER.into(), initial_servers.to_vec(), initial_cluster)
        };
        let mut entrance = BootstrapRunner::new(bootstrap, data_dir);
        // Some founder that was not wiped always hears it, and knows of their cluster.
        entrance.end_discovery();
        self.entrance = Some(Box::new(entrance));
        Ok(())
    }

    /// Goes on as far as it can without news.
    pub(super) fn advance(&mut self, plan: &Plan, seed: u64) -> Result<StartProgress, StartError> {
        let options = self.log_options(plan);
        let mut has_news = false;
        loop {
            let Some(entrance) = &mut self.entrance else {
                return Ok(StartProgress::Waits { has_news });
            };
            match entrance.advance(&options).map_err(StartError::DataDir)? {
                Progress::Agreed => has_news = true,
                Progress::Created(_) => {}
                Progress::Waiting(step) => {
                    if let NextStep::RequestJoin(cluster_to_join) = step {
                        has_news |= self.join_targets != cluster_to_join.members;
                        self.join_targets = cluster_to_join.members;
                    }
                    return Ok(StartProgress::Waits { has_news });
                }
                Progress::Discovering => return Ok(StartProgress::Waits { has_news }),
                Progress::Ready => break,
            }
        }
        if let Some(entrance) = self.entrance.take() {
            self.process = Some(self.boot(plan, entrance.into_data_dir(), seed)?);
        }
        Ok(StartProgress::Entered)
    }

    fn boot(&self, plan: &Plan, data_dir: DataDir, seed: u64) -> Result<Process, StartError> {
        let options = self.log_options(plan);
        let (values, empty) = (Arc::new(plan.values), || RecordingStore::new(plan.store_limits()));
        let load = || data_dir.load_with_attachments(&options, Some(values), empty);
        let loaded = self.value_reads.as_server(load);
        let loaded = loaded.map_err(StartError::DataDir)?;
        let mut config = Config::new(data_dir.identity().member, data_dir.identity().boot);
        config.nonce = (!self.is_old).then_some(data_dir.identity().nonce);
        config.priority_wait_timeouts = 1; // Few runs are calm for longer.
        plan.limits.apply_to(&mut config);
        let replica = Replica::new(config, loaded, seed);
        let mut replica = replica.map_err(|error| StartError::Restore(error.to_string()))?;
        if let Some(options) = plan.reclaim.options(seed) {
            replica.enable_reclaim(options);
            if options.seed.is_multiple_of(2) {
                replica.purge();
            }
        }
        let mut driver = Driver::new(replica, TICK, self.clock.view());
        if !plan.disk.is_beside || plan.disk.switches() {
            driver.replica_mut().set_disk_timer(self.disk_timer());
        }
        let heartbeat = TICK * Config::TICKS_PER_HEARTBEAT;
        let maintenance = Maintenance::new(plan.store.history(), heartbeat);
        Ok(Process::new(data_dir, driver, maintenance, seed))
    }

    /// The loop stands still for as long as its disk writes. It looks at the watch before anything
    /// that may write and after it.
    fn disk_timer(&self) -> DiskTimer {
        let (clock, micros) = (self.clock.clone(), Arc::clone(&self.write_micros));
        let (disk, seen) = (self.disk.clone(), AtomicU64::new(0));
        let is_at_work = AtomicBool::new(false);
        Box::new(move || {
            let written = disk.count(WRITE);
            let has_written = seen.swap(written, Ordering::Relaxed) < written;
            if is_at_work.fetch_xor(true, Ordering::Relaxed) && has_written {
                clock.stand_still(micros.load(Ordering::Relaxed));
            }
            clock.shown() / TICK_MICROS
        })
    }

    /// One turn of its loop: everything that came, and the time that passed. The clock shows the
    /// moment at which it begins.
    pub(super) fn turn(&mut self, outbox: &mut Outbox) -> Result<Moment, Fatal> {
        let process = self.process.as_mut().expect("only a running server takes a turn");
        let inbox = std::mem::take(&mut process.inbox);
        let deadline = self.value_reads.as_server(|| process.driver.turn(inbox, outbox))?;
        Ok(self.clock.moment(deadline))
    }

    /// Moves its later writes to the disk's thread, or back to the loop.
    pub(super) fn switch_write_mode(&mut self) {
        let Some(process) = &mut self.process else { return };
        let replica = process.driver.replica_mut();
        let is_inline = replica.write_mode() == WriteMode::Inline;
        replica.set_write_mode(if is_inline { WriteMode::Background } else { WriteMode::Inline });
    }

    pub(super) fn note_elected(&mut self, now: Moment) {
        if let Some(process) = &mut self.process {
            process.elected_at = self.clock.read(now);
        }
    }

    /// Each write takes so long, unless the disk is slow.
    pub(super) fn set_base_write_micros(&mut self, micros: u64, now: Moment) {
        let micros = if self.is_slow(now) { self.slow.map_or(0, |(slow, _)| slow) } else { micros };
        self.write_micros.store(micros, Ordering::Relaxed);
    }

    /// Whether its writes take long at the moment.
    pub(super) fn is_slow(&self, now: Moment) -> bool {
        self.slow.is_some_and(|(_, until)| until > now)
    }

    /// Until then each write takes so long.
    pub(super) fn slow_down(&mut self, micros: u64, until: Moment) {
        self.slow = Some((micros, until));
    }

    pub(super) fn speed_up(&mut self) {
        self.slow = None;
    }

    pub(super) fn write_micros(&self) -> u64 {
        self.write_micros.load(Ordering::Relaxed)
    }

    pub(super) fn log_options(&self, plan: &Plan) -> LogOptions {
        let mut wal = wal::Options::with_segment_bytes(plan.limits.segment_bytes);
        wal.log_id = Some(wal::LogId(7 + self.disk_number));
        wal.cache_bytes = plan.limits.cache_bytes;
        LogOptions {
            wal,
            recent_bytes_max: plan.limits.cache_bytes,
            preallocation: Preallocation::Inline,
            snapshots: plan.limits.snapshots,
            log_io: if plan.disk.is_beside { LogIo::Manual } else { LogIo::Inline },
        }
    }
}

/// The servers that one knows of without a log.
struct Settings<'a> {
    initial_servers: &'a [ServerAddr],
    join_targets: &'a [ServerAddr],
}

impl<'a> Settings<'a> {
    fn host(
        self,
        me: Member,
        epoch: DirEpoch,
        cluster_id: Option<[u8; 16]>,
        node: Option<&'a Node>,
        level: FeatureLevel,
    ) -> LocalServer<'a> {
        let Settings { initial_servers, join_targets } = self;
        LocalServer {
            me,
            epoch,
            cluster: CLUSTER,
            cluster_id,
            node,
            initial_servers,
            join_targets,
            timing: TIMING,
            level,
        }
    }
}

fn epoch_of(data_dir: &DataDir, node: Option<&Node>) -> DirEpoch {
    let term = node.map_or(Term(0), Node::durable_term);
    DirEpoch { boot_id: data_dir.identity().boot_id(), term }
}

/// How long a process that died takes to come back, at least.
pub(super) const RESTART_MICROS: u64 = 20 * MILLISECOND;
