//! One replica that a test drives step by step.

use std::sync::Arc;
use std::time::Duration;

use raft::bootstrap::InitialCluster;
use raft::node::{Config, Configuration, Envelope, Incarnation, Member, Message, NodeId, Voter};
use raft::replica::{Carried, Fatal, SnapshotEnvelope};
use raft::storage::{DataDir, Disk, LogOptions, Preallocation};
use raft::{Driver, Input, Replica, StateMachine, Transport};
use wal::sim_disk::SimDisk;

pub(crate) const TICK: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(crate) struct Sent(pub(crate) Vec<Message>);

impl Transport for Sent {
    fn send(&mut self, envelope: Envelope) {
        self.0.push(envelope.message);
    }

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::Taken
    }
}

pub(crate) fn member(n: u64) -> Member {
    Member { id: NodeId::new(&format!("s{n}")).unwrap(), incarnation: Incarnation(n) }
}

pub(crate) fn cluster(size: u64) -> InitialCluster {
    let voters = (1..=size).map(|n| Voter { member: member(n), address: "nowhere".into() });
    InitialCluster {
        name: "a".into(),
        configuration: Configuration::new(voters.collect()).unwrap(),
    }
}

pub(crate) fn options() -> LogOptions {
    LogOptions { preallocation: Preallocation::Inline, ..LogOptions::with_segment_bytes(64 << 10) }
}

pub(crate) fn open(disk: Arc<dyn Disk>) -> DataDir {
    DataDir::open(disk, member(1).id, None, || member(1).incarnation).unwrap()
}

/// Starts s1, in a cluster of `size` if its directory is new. Its clock stands still.
pub(crate) fn start<M: StateMachine + Default>(
    disk: Arc<dyn Disk>,
    size: u64,
    options: &LogOptions,
) -> Driver<M> {
    let mut data_dir = open(disk);
    if !data_dir.is_founded() {
        data_dir.create_cluster(cluster(size), options).unwrap();
    }
    let config = Config::new(member(1), data_dir.identity().boot);
    let config = Config { snapshot_every_bytes: 1000, tail_bytes: 0, ..config };
    let mut replica = Replica::new(config, data_dir.load(options, M::default).unwrap(), 1).unwrap();
    // A sole voter elects itself at its first tick.
    replica.tick();
    Driver::new(replica, TICK, Arc::new(|| Duration::ZERO))
}

/// Handles `input` and all the work that follows from it.
pub(crate) fn run<M: StateMachine>(
    driver: &mut Driver<M>,
    input: Option<Input>,
) -> Result<Sent, Fatal> {
    let (mut input, mut sent) = (input, Sent::default());
    while driver.poll(input.take(), &mut sent)?.is_zero() {}
    driver.run_jobs();
    while driver.poll([], &mut sent)?.is_zero() {}
    Ok(sent)
}

pub(crate) fn leader<M: StateMachine + Default>(disk: &SimDisk) -> Driver<M> {
    let mut driver = start(disk.disk(), 1, &options());
    run(&mut driver, None).unwrap();
    driver
}
