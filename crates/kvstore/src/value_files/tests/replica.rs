//! A single replica whose values are in files: power failures, full disks, damage and upgrades.

mod cluster;

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::bootstrap::InitialCluster;
use raft::node::{Config, Configuration, Envelope, Incarnation, NodeId, Payload, Voter};
use raft::replica::{
    Carried, Completion, ReclaimOptions, Replica, SnapshotEnvelope, SnapshotEvent, Token, Transport,
};
use raft::storage::{DataDir, LogIo, LogOptions, Preallocation, SnapshotOptions};
use wal::sim_disk::{Fault, OperationKind, SimDisk};

use super::random;
use crate::machine::observed::Machine;
use crate::store::command::Command;
use crate::store::{Action, Condition, FeatureLevel, Operation, Store, StoreLimits};
use crate::value_files::ValueOptions;

const FILE_BYTES: u64 = 8 << 10;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

struct Nowhere;

impl Transport for Nowhere {
    fn send(&mut self, _: Envelope) {}

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::Taken
    }
}

fn log_options() -> LogOptions {
    LogOptions {
        wal: wal::Options::with_segment_bytes(32 << 10),
        recent_bytes_max: 1 << 20,
        preallocation: Preallocation::Inline,
        snapshots: SnapshotOptions::default(),
        log_io: LogIo::Inline,
    }
}

fn open(disk: &SimDisk, id: &str) -> Outcome<DataDir> {
    Ok(DataDir::open(disk.disk(), NodeId::new(id)?, "demo", || Incarnation(1))?)
}

fn value(seed: u64) -> Vec<u8> {
    random(seed, 1000)
}

struct Server {
    replica: Replica<Machine>,
    _data_dir: DataDir,
    /// The seed of the last acknowledged value of each key.
    acknowledged: BTreeMap<u8, u64>,
}

impl Server {
    fn create(disk: &SimDisk, level: FeatureLevel) -> Server {
        let mut data_dir = open(disk, "s1").unwrap();
        let voter = Voter { member: data_dir.identity().member, address: "h:1".into() };
        let configuration = Configuration::new(vec![voter]).unwrap();
        let cluster = InitialCluster { name: "demo".into(), configuration };
        data_dir.create_cluster(cluster, &log_options()).unwrap();
        drop(data_dir);
        let mut server = Server::start(disk).unwrap();
        server.propose(Action::RaiseLevel(level).to_bytes(None)).unwrap();
        server
    }

    fn start(disk: &SimDisk) -> Outcome<Server> {
        Server::start_as(disk, "s1")
    }

    fn start_as(disk: &SimDisk, id: &str) -> Outcome<Server> {
        let data_dir = open(disk, id)?;
        let defaults = ValueOptions::default();
        let values = ValueOptions {
            file_bytes: FILE_BYTES,
            cache_bytes: 0,
            load_attempts_max: 3,
            ..defaults
        };
        let empty = || Machine::new(Store::new(StoreLimits::default()));
        let loaded =
            data_dir.load_with_attachments(&log_options(), Some(Arc::new(values)), empty)?;
        let config = Config::new(data_dir.identity().member, data_dir.identity().boot);
        let config = Config { snapshot_every_bytes: 2 * FILE_BYTES, tail_bytes: 0, ..config };
        let mut replica = Replica::new(config, loaded, 1)?;
        replica.enable_reclaim(ReclaimOptions {
            interval_ticks: 10,
            freed_bytes_min: 4096,
            seed: 0,
        });
        let mut server = Server { replica, _data_dir: data_dir, acknowledged: BTreeMap::new() };
        server.pass(250)?;
        Ok(server)
    }

    fn store(&self) -> &Store {
        self.replica.machine().expect("it has its state").store()
    }

    fn pass(&mut self, ticks: u32) -> Outcome {
        for _ in 0..ticks {
            self.replica.tick();
            self.run(&mut Nowhere)?;
        }
        Ok(())
    }

    /// Runs the replica and its jobs until it is idle.
    fn run(&mut self, transport: &mut dyn Transport) -> Outcome {
        // The observations keep views, and with them compacted values.
        drop(self.replica.machine_mut().map(Machine::take_observations));
        while self.replica.run_once(transport)? {}
        while let Some(job) = self.replica.take_job() {
            self.replica.finish_job(job.run(), Duration::ZERO);
            while self.replica.run_once(transport)? {}
        }
        Ok(())
    }

    fn propose(&mut self, command: Bytes) -> Outcome {
        self.replica.propose(Token(0), Payload::new(command));
        self.pass(1)?;
        match self.replica.take_completions().pop() {
            Some(Completion::Applied(..)) => Ok(()),
            other => Err(format!("{other:?}").into()),
        }
    }

    fn write(&mut self, operation: Operation<'_>) -> Outcome {
        self.propose(Command { session: None, operation }.to_bytes())
    }

    fn set(&mut self, key: u8, seed: u64) -> Outcome {
        self.write(Operation::Set {
            key: &[key],
            value: &value(seed),
            condition: Condition::None,
        })?;
        self.acknowledged.insert(key, seed);
        Ok(())
    }

    fn compact(&mut self) -> Outcome {
        self.propose(Action::CompactThrough(self.store().revision()).to_bytes(None))
    }

    fn get(&self, key: u8) -> Option<Vec<u8>> {
        Some(self.store().view().record(&[key])?.load().unwrap().entry().value.to_vec())
    }

    fn restart(self, disk: &SimDisk) -> Server {
        let Server { acknowledged, .. } = { self };
        let server = Server { acknowledged, ..Server::start(disk).unwrap() };
        assert!(server.acknowledged.iter().all(|(key, it)| server.get(*key) == Some(value(*it))));
        server
    }
}

fn value_files(disk: &SimDisk) -> Vec<String> {
    disk.files().into_iter().filter(|path| path.ends_with(".data")).collect()
}

fn value_file_bytes(disk: &SimDisk) -> usize {
    value_files(disk).iter().map(|path| disk.contents(path).unwrap().len()).sum()
}

fn filled(disk: &SimDisk, keys: u8) -> Server {
    let mut server = Server::create(disk, FeatureLevel::SUPPORTED);
    (0..keys).for_each(|key| server.set(key, key.into()).unwrap());
    server
}

#[test]
fn a_power_failure_at_any_operation_loses_no_acknowledged_value() {
    // Every fourth value survives, so the collection has to move some.
    let key_of = |seed: u64| if seed.is_multiple_of(4) { 100 + seed as u8 } else { seed as u8 % 3 };
    let mut seeds = 0..56;
    let run = |server: &mut Server, seeds: &mut std::ops::Range<u64>| {
        seeds.try_for_each(|seed| server.set(key_of(seed), seed).and_then(|()| server.compact()))
    };
    let disk = SimDisk::new();
    let (mut server, before) = (filled(&disk, 0), disk.count(None));
    run(&mut server, &mut seeds).unwrap();
    assert!(server.store().value_files().unwrap().usage().collected_bytes > 0);

    for operation in sweep::sample(0..disk.count(None) - before, 6) {
        let (disk, mut seeds) = (SimDisk::new(), 0..56);
        let mut server = filled(&disk, 0);
        disk.inject(operation, None, Fault::PowerOff);
        let _ = run(&mut server, &mut seeds);
        let (Server { acknowledged, .. }, last) = ({ server }, seeds.start - 1);
        disk.crash(operation);
        disk.clear_faults();
        let server = Server::start(&disk).unwrap();
        for (key, seed) in acknowledged {
            let is_in_flight = key == key_of(last) && server.get(key) == Some(value(last));
            assert!(is_in_flight || server.get(key) == Some(value(seed)), "operation {operation}");
        }
        server.store().try_hash().unwrap();
    }
}

#[test]
fn a_start_reads_no_value_file_and_removes_those_that_no_checkpoint_lists() {
    let disk = SimDisk::new();
    drop(filled(&disk, 100));
    let orphan = format!("{:032x}.data", 7);
    disk.disk().subdirectory("snapshots").unwrap().create(&orphan).unwrap();
    disk.record_operations();
    let server = Server::start(&disk).unwrap();
    let reads = disk.operations().into_iter().filter(|it| it.kind == OperationKind::Read);
    assert!(!reads.into_iter().any(|it| it.path.ends_with(".data")));
    assert!(server.store().value_files().unwrap().usage().files > 5);
    assert!(!value_files(&disk).iter().any(|path| path.ends_with(&orphan)));
}

#[test]
fn a_checkpoint_is_small_and_within_the_space_that_is_reserved_for_it() {
    let mut server = filled(&SimDisk::new(), 0);
    for seed in 0..200 {
        server.set(seed as u8 % 150, seed).unwrap();
        for event in server.replica.take_snapshot_events() {
            let SnapshotEvent::Written { bytes, .. } = event else { panic!("{event:?}") };
            // The headers of the file take 2 KiB.
            assert!(bytes - 2048 <= server.store().snapshot_space_bytes());
            assert!(bytes < 3100 + 60 * seed, "{bytes} bytes after {seed} values");
        }
    }
    assert!(server.replica.status().snapshot.0 > 150);
}

#[test]
fn deletes_free_a_disk_that_is_full_to_the_last_byte() {
    let disk = SimDisk::new();
    let mut server = filled(&disk, 240);
    server.pass(100).unwrap();
    disk.set_room(Some(disk.used()));
    // No file dies completely, so the collection must write before it can free anything.
    for key in (0..240).filter(|key| key % 4 != 0) {
        server.write(Operation::Delete { key: &[key], condition: Condition::None }).unwrap();
        server.acknowledged.remove(&key);
    }
    server.compact().unwrap();
    server.pass(2000).unwrap();
    assert!(value_file_bytes(&disk) < 100_000, "{}", value_file_bytes(&disk));
    (0..40).for_each(|key| server.set(key, 1000).unwrap());
    server.restart(&disk);
}

#[test]
fn a_full_disk_is_freed_after_a_view_has_kept_the_newest_files() {
    // The number of keys determines which files were written since the last checkpoint.
    for keys in (60..120).step_by(6) {
        let disk = SimDisk::new();
        let mut server = filled(&disk, keys);
        let view = server.store().view();
        for key in (0..keys).filter(|key| key % 4 != 0) {
            server.write(Operation::Delete { key: &[key], condition: Condition::None }).unwrap();
            server.acknowledged.remove(&key);
        }
        server.compact().unwrap();
        disk.set_room(Some(disk.used()));
        server.pass(500).unwrap();
        drop(view);
        server.pass(2000).unwrap();
        let bytes = value_file_bytes(&disk);
        assert!(bytes < 420 * usize::from(keys), "{bytes} bytes for {keys} keys");
        server.restart(&disk);
    }
}

#[test]
fn a_collection_without_free_space_writes_into_the_reserve() {
    let disk = SimDisk::new();
    let mut server = filled(&disk, 240);
    server.pass(100).unwrap();
    disk.set_room(Some(disk.used()));
    // The replica does not run, so it cannot free space in any other way.
    let (store, files) = (server.store(), server.store().value_files().unwrap());
    let before = files.usage().collected_bytes;
    files.prepare_checkpoint(store.checkpoint_bytes_max(), || store.stored_values().step_by(4));
    assert!(files.usage().collected_bytes > before);
}

#[test]
fn a_collection_on_a_full_disk_leaves_the_space_for_its_checkpoint() {
    let disk = SimDisk::new();
    let mut server = filled(&disk, 240);
    // Small values make the checkpoint larger than a value file.
    for key in 0..240 {
        let (key, value) = (&[key, 0], &random(key.into(), 200));
        server.write(Operation::Set { key, value, condition: Condition::None }).unwrap();
    }
    server.pass(100).unwrap();
    // The reserve is lost if a follower still needs the previous checkpoint and its files.
    let needed = server.store().snapshot_space_bytes();
    drop(server);
    disk.disk().subdirectory("snapshots").unwrap().remove("next.writing").unwrap();
    disk.set_room(Some(disk.used() + needed * 3 / 4));
    let mut server = Server::start(&disk).unwrap();
    for key in (0..240).filter(|key| key % 2 != 0) {
        server.write(Operation::Delete { key: &[key], condition: Condition::None }).unwrap();
    }
    server.compact().unwrap();
    server.pass(2000).unwrap();
    let events = server.replica.take_snapshot_events();
    let failed = events.iter().find(|it| matches!(it, SnapshotEvent::NotWritten { .. }));
    assert!(failed.is_none(), "{failed:?}");
    assert!(value_file_bytes(&disk) < 170_000, "{}", value_file_bytes(&disk));
    let server = server.restart(&disk);
    assert!((0..240).step_by(2).all(|key| server.get(key) == Some(value(key.into()))));
}

#[test]
fn files_appear_only_at_the_feature_level_and_then_take_the_earlier_values() {
    let disk = SimDisk::new();
    let mut server = Server::create(&disk, FeatureLevel::ETCD);
    (0..100).for_each(|key| server.set(key, key.into()).unwrap());
    let mut server = server.restart(&disk);
    assert!(value_files(&disk).is_empty() && server.replica.status().snapshot_bytes > 50_000);

    server.propose(Action::RaiseLevel(FeatureLevel::LARGE).to_bytes(None)).unwrap();
    server.pass(500).unwrap();
    assert!(
        server.store().value_files().is_some_and(|files| files.memory_bytes() < 30_000)
            && server.replica.status().snapshot_bytes < 10_000
    );
    server.restart(&disk);
}

#[test]
fn dead_values_leave_nothing_in_memory_below_the_feature_level() {
    let mut server = Server::create(&SimDisk::new(), FeatureLevel::ETCD);
    (0..200).for_each(|seed| server.set(0, seed).and_then(|()| server.compact()).unwrap());
    let files = server.store().value_files().unwrap();
    assert!(files.incoming.lock().unwrap().len() + files.backlog.lock().unwrap().len() < 40);
}

/// Damages the value of the key 0, and proposes a command that compares it.
fn compare_damaged(disk: &SimDisk, server: &mut Server) -> String {
    let has_it = |path: &String| disk.contents(path).unwrap()[16..].starts_with(&value(0));
    let path = value_files(disk).into_iter().find(has_it).unwrap();
    disk.corrupt(&path, |bytes| bytes[20] ^= 1);
    let condition = Condition::Value(&value(0));
    assert!(server.write(Operation::Set { key: &[0], value: b"new", condition }).is_err());
    path
}

#[test]
fn a_command_waits_for_the_repair_of_its_value() {
    let disk = SimDisk::new();
    let mut server = filled(&disk, 100);
    let path = compare_damaged(&disk, &mut server);
    let [damaged] = &server.store().damaged_versions()[..] else { panic!("one is damaged") };
    assert_eq!(server.store().view().find_version(&damaged.value_name()).unwrap().key(), [0]);
    assert!(damaged.repair(&value(0)));
    server.pass(100).unwrap();
    assert_eq!(server.get(0).unwrap(), b"new");
    assert!(
        !value_files(&disk).contains(&path)
            || disk.contents(&path).unwrap()[16..].starts_with(&value(0))
    );
}

#[test]
fn a_command_keeps_waiting_while_other_values_are_repaired() {
    let disk = SimDisk::new();
    let mut server = filled(&disk, 100);
    for path in value_files(&disk) {
        disk.corrupt(&path, |bytes| bytes[16..].fill(0));
    }
    let condition = Condition::Value(&value(0));
    assert!(server.write(Operation::Set { key: &[0], value: b"new", condition }).is_err());
    for key in (0..50).rev() {
        let record = server.store().view().record(&[key]).unwrap().clone();
        assert!(record.load().is_err() && record.repair(&value(key.into())));
        server.pass(5).unwrap();
    }
    server.pass(100).unwrap();
    assert_eq!(server.get(0).unwrap(), b"new");
}

#[test]
fn a_server_that_cannot_repair_a_value_stops_and_then_needs_a_snapshot_or_an_intact_file() {
    let disk = SimDisk::new();
    let mut server = filled(&disk, 100);
    let path = compare_damaged(&disk, &mut server);
    assert!(server.pass(100).unwrap_err().to_string().contains("checksum mismatch"));
    drop(server);
    assert!(Server::start(&disk).unwrap().replica.machine().is_none());

    assert!(disk.corrupt(&path.replace(".data", ".damaged"), |bytes| bytes[20] ^= 1));
    assert_eq!(Server::start(&disk).unwrap().get(0).unwrap(), b"new");
}
