//! Servers with the production replica, service, maintenance and comparison, on a network that
//! delivers each message in the next tick.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use kvstore::comparison::Comparison;
use kvstore::config::HistoryConfig;
use kvstore::leader::lease_timers::LeaseTimers;
use kvstore::leader::maintenance::{LeaderState, Maintenance};
use kvstore::leader::quota::Quota;
use kvstore::peer_identity::KnownPeers;
use kvstore::service::{
    ForwardMessage, Host, Inspection, Machine, Report, Requester, Response, SendError, Service,
    ServiceError, ValueCheck, completed_number,
};
use kvstore::store::{Leases, Store, StoreLimits};
use kvstore::wire::admin::MemberChange;
use kvstore::wire::digest::DigestMessage;
use kvstore::wire::response::LeaderHint;
use raft::bootstrap::InitialCluster;
use raft::driver::{Driver, Input};
use raft::node::{
    Change, Config, Configuration, Envelope, Incarnation, Index, Member, NodeId, Voter,
};
use raft::replica::{Carried, Replica, SnapshotEnvelope, Token, Transport};
use raft::storage::{DataDir, LogOptions, Preallocation};
use wal::sim_disk::SimDisk;

use crate::host::service_options;
use crate::server::{address, name_of};

pub(crate) const TICK: Duration = Duration::from_millis(10);
const COMPARE_EVERY: Duration = Duration::from_secs(4);
const SEGMENT_BYTES: u64 = 64 << 10;
pub(crate) const SESSIONS_MAX: u64 = 16;

/// The service has no request with this token.
pub(crate) const OPERATOR: Token = Token(1 << 32);

pub(crate) enum Packet {
    Raft(Input),
    Forward(ForwardMessage),
    Digest(DigestMessage),
}

/// The packets that a server has sent, with their receivers.
#[derive(Default)]
pub(crate) struct Outbox(pub(crate) Vec<(Member, Packet)>);

impl Transport for Outbox {
    fn send(&mut self, envelope: Envelope) {
        self.0.push((envelope.to, Packet::Raft(Input::Message(envelope))));
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        self.0.push((envelope.to, Packet::Raft(Input::Snapshot(envelope.clone()))));
        Carried::Taken
    }
}

/// What a client has requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    Read,
    StaleRead,
    Watch,
    Save,
    Write,
    ForwardedWrite,
    KeepAlive,
}

impl Requester for Probe {
    fn is_cancelled(&self) -> bool {
        false
    }
}

pub(crate) struct Process {
    pub(crate) service: Service<Probe>,
    pub(crate) host: ProcessHost,
    comparison: Comparison,
    data_dir: DataDir,
    millis: Arc<AtomicU64>,
}

pub(crate) struct ProcessHost {
    pub(crate) driver: Driver<Machine>,
    pub(crate) outbox: Outbox,
    inbox: Vec<Input>,
    maintenance: Maintenance,
    peers: KnownPeers,
}

pub(crate) fn log_options() -> LogOptions {
    let options = LogOptions::with_segment_bytes(SEGMENT_BYTES);
    LogOptions { preallocation: Preallocation::Inline, ..options }
}

pub(crate) fn open(disk: &SimDisk, id: NodeId) -> DataDir {
    DataDir::open(disk.disk(), id, "sim", || Incarnation(1)).expect("the directory is intact")
}

pub(crate) fn member(server: usize) -> Member {
    Member { id: name_of(server), incarnation: Incarnation(1) }
}

/// The first three servers found the cluster, and the others wait to be added.
pub(crate) fn create_disks(count: usize) -> Vec<SimDisk> {
    let voters = (0..3).map(|it| Voter { member: member(it), address: address(it) });
    let configuration = Configuration::new(voters.collect()).expect("it is valid");
    let cluster = InitialCluster { name: "sim".into(), configuration };
    let disks = Vec::from_iter((0..count).map(|_| SimDisk::new()));
    for (server, disk) in disks.iter().enumerate() {
        let mut data_dir = open(disk, name_of(server));
        match server < 3 {
            true => data_dir.create_cluster(cluster.clone(), &log_options()),
            false => data_dir.join(cluster.clone(), &log_options()),
        }
        .expect("the disk works");
    }
    disks
}

impl Process {
    pub(crate) fn start(disk: &SimDisk, id: NodeId, seed: u64) -> Process {
        let data_dir = open(disk, id);
        let mut limits = StoreLimits::default();
        limits.sessions.sessions_max = SESSIONS_MAX;
        let loaded = data_dir.load(&log_options(), || Machine::new(Store::new(limits)));
        let mut config = Config::new(data_dir.identity().member, data_dir.identity().boot);
        (config.snapshot_every_bytes, config.tail_bytes) = (SEGMENT_BYTES, SEGMENT_BYTES / 4);
        config.pinned_bytes_max = SEGMENT_BYTES;
        config.in_flight_bytes_max = log_options().wal.batch_bytes_max / 2;
        let mut replica = Replica::new(config, loaded.expect("it loads"), seed).expect("it starts");
        let comparison =
            Comparison::start(&mut replica, &data_dir, COMPARE_EVERY).expect("it reads");
        let millis = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&millis);
        let clock = Arc::new(move || Duration::from_millis(clock.load(Ordering::Relaxed)));
        let heartbeat = TICK * Config::TICKS_PER_HEARTBEAT;
        let host = ProcessHost {
            driver: Driver::new(replica, TICK, clock),
            outbox: Outbox::default(),
            inbox: Vec::new(),
            maintenance: Maintenance::new(HistoryConfig::default(), heartbeat),
            peers: KnownPeers::default(),
        };
        Process { service: Service::new(service_options(seed)), host, comparison, data_dir, millis }
    }

    pub(crate) fn now(&self) -> Duration {
        Duration::from_millis(self.millis.load(Ordering::Relaxed))
    }

    pub(crate) fn receive(&mut self, from: Member, packet: Packet) {
        let (now, host) = (self.now(), &mut self.host);
        match packet {
            Packet::Raft(input) => host.inbox.push(input),
            Packet::Forward(it) => self.service.on_forward_message(host, now, from, it),
            Packet::Digest(it) => self.comparison.on_message(host.driver.replica_mut(), from, it),
        }
    }

    pub(super) fn compare(&mut self) {
        let (now, replica) = (self.now(), self.host.driver.replica_mut());
        let send = &mut |to, message| {
            self.host.outbox.0.push((to, Packet::Digest(message)));
            true
        };
        if let Some(image) = self.comparison.poll(replica, now, send) {
            self.comparison.conclude(replica, now);
            let digest = (Index(image.applied()), image.checksum_digest());
            self.comparison.on_computed(replica.node(), digest, (now, Duration::ZERO), send);
        }
        self.comparison.conclude(replica, now);
        self.comparison.save(&self.data_dir).expect("the disk works");
    }

    /// Lets a tick pass, and returns the responses to clients.
    pub(crate) fn turn(&mut self) -> Vec<(Probe, Result<Response, ServiceError>)> {
        self.millis.fetch_add(TICK.as_millis() as u64, Ordering::Relaxed);
        let (now, host) = (self.now(), &mut self.host);
        self.service.before_turn(host, now);
        let replica = host.driver.replica();
        let mut inputs = host.maintenance.proposals(&LeaderState {
            node: replica.node(),
            store: replica.machine().expect("no snapshot is damaged").store(),
            peers: &host.peers,
            inputs: &host.inbox,
            is_disk_low: false,
            bytes_worth_freeing: replica.bytes_worth_freeing(),
            now,
            minute: 0,
        });
        inputs.append(&mut host.inbox);
        host.driver.turn(inputs, &mut host.outbox).expect("the disk works");
        host.driver.run_jobs();
        let (mut completions, events) = (host.driver.take_completions(), host.driver.take_events());
        completions.retain(|completion| !host.maintenance.on_completion(completion, now));
        completions.retain(|completion| completed_number(completion) != OPERATOR.0);
        self.service.after_turn(host, now, &events, completions);
        assert_eq!(self.service.check_invariants(), Ok(()));
        self.service.take_responses().collect()
    }
}

impl Host for ProcessHost {
    type Machine = Machine;

    fn replica(&self) -> Option<&Replica<Machine>> {
        Some(self.driver.replica())
    }

    fn push(&mut self, input: Input) {
        self.inbox.push(input);
    }

    fn send(&mut self, to: Member, message: &ForwardMessage) -> Result<(), SendError> {
        self.outbox.0.push((to, Packet::Forward(message.clone())));
        Ok(())
    }

    fn replica_mut(&mut self) -> Option<&mut Replica<Machine>> {
        Some(self.driver.replica_mut())
    }

    fn machine_mut(&mut self) -> Option<&mut Machine> {
        self.driver.replica_mut().machine_mut()
    }

    fn lease_timers(&mut self) -> Option<(&Leases, &mut LeaseTimers)> {
        let replica = self.driver.replica();
        Some((replica.machine()?.store().leases(), self.maintenance.lease_timers(replica.node())?))
    }

    fn run_check(&mut self, check: ValueCheck) {
        check.run();
    }

    fn quota(&self) -> Option<Quota> {
        None
    }

    fn known_peers(&self) -> &KnownPeers {
        &self.peers
    }

    fn leader_hint(&self) -> Option<LeaderHint> {
        None
    }

    fn unavailable_reason(&self) -> Option<String> {
        None
    }

    fn unconfirmed_through(&self) -> Option<Index> {
        None
    }

    fn no_space_message(&self) -> String {
        unreachable!("the disks have no limit")
    }

    fn inspect(&mut self, _: Inspection) -> Result<Report, ServiceError> {
        unreachable!("the checks look at servers directly")
    }

    fn resolve_change(&self, _: &MemberChange) -> Result<Change, ServiceError> {
        unreachable!("the operator gives its changes to the replica directly")
    }
}
