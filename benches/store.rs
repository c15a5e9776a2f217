//! What the store costs around the log: frames, applying a command, snapshots, a start. Beside each
//! stands the least that has to be done with the same bytes or the same keys.

#![allow(missing_docs, reason = "criterion's macros make items without documentation")]
#![allow(clippy::expect_used, reason = "a bench that cannot run should say so at once")]

use std::collections::HashMap;
use std::fs::{self, File};
use std::hint::black_box;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::Duration;

use benches::log::used_segments;
use benches::place::Place;
use bytes::{Bytes, BytesMut};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use kvstore::service::Machine;
use kvstore::store::command::{Command, SessionId, SessionTag};
use kvstore::store::{Condition, Operation, Store, StoreLimits};
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::wire::request::{Request, Route, Write};
use raft::bootstrap::InitialCluster;
use raft::node::{Config, Configuration, Envelope, Incarnation, NodeId, Payload, Voter};
use raft::replica::{Carried, SnapshotEnvelope, Token};
use raft::storage::{DataDir, LogOptions, RealDisk};
use raft::{Driver, Input, Transport};

const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 100;

/// Commands of one turn while a log is filled.
const TURN: u64 = 1000;

fn key(number: u64) -> String {
    format!("bench/{:010}", number % KEYS)
}

/// The command number `index` of a session, which gives a key without a pattern a value.
fn command(index: u64) -> Bytes {
    let key = key(index.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20);
    let value = [b'x'; VALUE_BYTES];
    let operation =
        Operation::Set { key: key.as_bytes(), value: &value, condition: Condition::None };
    let session = SessionId { start: 0, nonce: 7 };
    let tag = SessionTag { session, sequence: index, lowest_unanswered: index };
    Command { session: Some(tag), operation }.to_bytes()
}

/// A store in which every key has a value, and the next index.
fn full_store() -> (Store, u64) {
    let mut store = Store::new(StoreLimits::default());
    for number in 0..KEYS {
        let key = key(number);
        let value = [b'x'; VALUE_BYTES];
        let operation =
            Operation::Set { key: key.as_bytes(), value: &value, condition: Condition::None };
        let command = Command { session: None, operation }.to_bytes();
        store.execute(number + 1, &command).expect("a sound command").expect("there is room");
    }
    (store, KEYS + 1)
}

fn frames(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("frame");
    quickly(&mut group);
    let put = Request::Write(Write { timeout_ms: 5000, route: Route::Any, command: command(1) });
    let mut encoded = BytesMut::new();
    put.encode(&mut encoded, 1).expect("it fits into a frame");
    group.throughput(Throughput::Bytes(encoded.len() as u64));
    let mut out = BytesMut::new();
    group.bench_function("floor", |bencher| {
        bencher.iter(|| {
            out.clear();
            out.extend_from_slice(&encoded);
            black_box(crc32fast::hash(&out))
        });
    });
    group.bench_function("encode", |bencher| {
        bencher.iter(|| {
            out.clear();
            put.encode(&mut out, 1).expect("it fits into a frame");
        });
    });
    group.bench_function("decode", |bencher| {
        bencher.iter_batched_ref(
            || encoded.clone(),
            |input| {
                let frame = frame::decode(input, FRAME_BYTES_MAX).expect("a sound frame");
                Request::decode(&frame.expect("a whole frame")).expect("a sound request")
            },
            BatchSize::SmallInput,
        );
    });
    group.finish();
}

fn apply(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("apply");
    quickly(&mut group);
    group.throughput(Throughput::Elements(1));
    let values = (0..KEYS).map(|number| (key(number).into_bytes(), vec![b'x'; VALUE_BYTES]));
    let mut map: HashMap<Vec<u8>, Vec<u8>> = values.collect();
    let commands: Vec<Bytes> = (1..=KEYS).map(command).collect();
    let mut turns = commands.iter().cycle();
    group.bench_function("floor", |bencher| {
        bencher.iter(|| {
            let bytes = turns.next().expect("endless");
            let command = Command::decode(bytes).expect("a sound command");
            if let Operation::Set { key, value, .. } = command.operation
                && let Some(place) = map.get_mut(key)
            {
                place.copy_from_slice(value);
            }
        });
    });
    let (mut store, mut next) = full_store();
    group.bench_function("store", |bencher| {
        bencher.iter_batched(
            || {
                next += 1;
                (next, command(next))
            },
            |(index, command)| store.execute(index, &command).expect("a sound command"),
            BatchSize::LargeInput,
        );
    });
    group.finish();
}

fn on_disk(criterion: &mut Criterion) {
    let place = Place::make(None).expect("a directory on a real file system");
    snapshots(criterion, place.corner().expect("a directory").path());
    recovery(criterion, place.corner().expect("a directory").path());
}

fn snapshots(criterion: &mut Criterion, directory: &Path) {
    let mut group = criterion.benchmark_group("snapshot");
    slowly(&mut group);
    let (store, _) = full_store();
    let mut image = Vec::new();
    store.write_snapshot(&mut image).expect("room in memory");
    group.throughput(Throughput::Bytes(image.len() as u64));
    let path = directory.join("image");
    fs::write(&path, &image).expect("a directory");
    group.bench_function("write/floor", |bencher| {
        bencher.iter(|| {
            let mut file = File::create(&path).expect("a directory");
            file.write_all(&image).expect("the disk works");
            file.sync_all().expect("the disk works");
        });
    });
    group.bench_function("write/store", |bencher| {
        bencher.iter(|| {
            let mut file = File::create(&path).expect("a directory");
            store.write_snapshot(&mut file).expect("the disk works");
            file.sync_all().expect("the disk works");
        });
    });
    group.bench_function("restore/floor", |bencher| {
        bencher.iter(|| crc32fast::hash(&fs::read(&path).expect("it was written")));
    });
    group.bench_function("restore/store", |bencher| {
        bencher.iter(|| {
            let mut file = File::open(&path).expect("it was written");
            Store::from_snapshot(&mut file).expect("a sound image")
        });
    });
    group.finish();
}

/// A network that goes nowhere.
struct Nowhere;

impl Transport for Nowhere {
    fn send(&mut self, _: Envelope) {}

    fn send_snapshot(&mut self, _: &SnapshotEnvelope) -> Carried {
        Carried::NotNow
    }
}

fn open(directory: &Path) -> DataDir {
    let disk = RealDisk::open(directory).expect("a directory");
    let id = NodeId::new("s1").expect("a letter and a number");
    DataDir::open(disk, id, "bench", || Incarnation(1)).expect("a sound directory")
}

fn start(data_dir: &mut DataDir) -> Driver<Machine> {
    let loaded = data_dir
        .load(&LogOptions::default(), || Machine::new(Store::new(StoreLimits::default())))
        .expect("a sound log");
    let identity = data_dir.identity();
    // One start reads the whole log: no snapshot stands for a part of it.
    let config =
        Config { snapshot_every_bytes: u64::MAX, ..Config::new(identity.member, identity.boot) };
    let replica = raft::replica::Replica::new(config, loaded, 1).expect("a sound log");
    Driver::in_real_time(replica, Duration::from_millis(1))
}

/// Makes a server alone whose log has a write for each key that there may be.
fn fill(directory: &Path) {
    let mut data_dir = open(directory);
    let voter = Voter { member: data_dir.identity().member, address: "127.0.0.1:7001".into() };
    let configuration = Configuration::new(vec![voter]).expect("one voter");
    let initial_cluster = InitialCluster { name: "bench".into(), configuration };
    data_dir.create_cluster(initial_cluster, &LogOptions::default()).expect("the disk works");
    let mut driver = start(&mut data_dir);
    while driver.replica().node().leader().is_none() {
        driver.turn([], &mut Nowhere).expect("the disk works");
    }
    for first in (1..=KEYS).step_by(TURN as usize) {
        let of = |index| Input::Propose(Token(index), Payload::new(command(index)));
        driver.turn((first..first + TURN).map(of), &mut Nowhere).expect("the disk works");
    }
    while driver.replica().status().applied < driver.replica().status().last {
        driver.turn([], &mut Nowhere).expect("the disk works");
    }
    driver.stop().close().expect("the disk works");
}

fn recovery(criterion: &mut Criterion, directory: &Path) {
    fill(directory);
    let used = used_segments(&directory.join("log")).expect("the log is there");
    let mut group = criterion.benchmark_group("recovery");
    slowly(&mut group);
    group.throughput(Throughput::Elements(KEYS));
    group.bench_function("floor", |bencher| {
        bencher.iter(|| {
            for (path, bytes) in &used {
                let mut read = vec![0; *bytes as usize];
                let mut file = File::open(path).expect("it was written");
                file.read_exact(&mut read).expect("it was written");
                black_box(crc32fast::hash(&read));
            }
        });
    });
    group.bench_function("server", |bencher| {
        bencher.iter(|| {
            let mut data_dir = open(directory);
            let mut driver = start(&mut data_dir);
            while driver.replica().status().applied < driver.replica().status().last {
                driver.turn([], &mut Nowhere).expect("the disk works");
            }
            driver.stop().close().expect("the disk works");
        });
    });
    group.finish();
}

type Group<'a> = criterion::BenchmarkGroup<'a, criterion::measurement::WallTime>;

fn quickly(group: &mut Group<'_>) {
    group.sample_size(30);
    group.warm_up_time(Duration::from_millis(300));
    group.measurement_time(Duration::from_millis(1500));
}

fn slowly(group: &mut Group<'_>) {
    group.sample_size(10);
    group.warm_up_time(Duration::from_millis(500));
    group.measurement_time(Duration::from_secs(3));
}

criterion_group!(benches, frames, apply, on_disk);
criterion_main!(benches);
