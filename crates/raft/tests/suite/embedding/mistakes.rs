//! Mistakes that a program can make with this crate. Each must be harmless, or be reported before
//! any data is at risk.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft::node::{
    Append, Config, Entry, EntryKind, Envelope, Event, Index, Message, Payload, Position, Term,
    Ticket,
};
use raft::replica::{Completion, SnapshotEvent, Token};
use raft::storage::{LogIo, LogOptions, RealDisk, Waker};
use raft::{Driver, Input, StateMachine, Undecodable};
use wal::sim_disk::{Fault, OperationKind, SimDisk};

use crate::embedding::single::{Sent, TICK, cluster, leader, member, open, options, run, start};

/// Counts commands. Its snapshots include the applied index only if `SAVES_APPLIED` is true.
#[derive(Clone, Default)]
struct Count<const SAVES_APPLIED: bool = true>(u64, Index);

impl<const SAVES_APPLIED: bool> StateMachine for Count<SAVES_APPLIED> {
    type Reply = u64;
    type Image = Self;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<u64, Undecodable> {
        if command == "undecodable" {
            return Err(Undecodable { index, reason: "unknown command".into() });
        }
        *self = Count(self.0 + 1, index);
        Ok(self.0)
    }

    fn advance(&mut self, index: Index) {
        self.1 = index;
    }

    fn applied(&self) -> Index {
        self.1
    }

    fn image(&self) -> Self {
        self.clone()
    }

    fn write(Count(count, applied): Self, out: &mut dyn Write) -> io::Result<()> {
        let applied = if SAVES_APPLIED { applied.0 } else { 0 };
        out.write_all(&[count.to_le_bytes(), applied.to_le_bytes()].concat())
    }

    fn restore(input: &mut dyn Read) -> io::Result<Self> {
        let mut numbers = [[0; 8]; 2];
        input.read_exact(numbers.as_flattened_mut())?;
        let [count, applied] = numbers.map(u64::from_le_bytes);
        Ok(Count(count, Index(applied)))
    }
}

fn contents(disk: &SimDisk) -> Vec<(String, Option<Vec<u8>>)> {
    disk.files().into_iter().map(|file| (file.clone(), disk.contents(&file))).collect()
}

fn wrong_checksum() -> Payload {
    Payload { bytes: "command".into(), checksum: 1 }
}

#[test]
fn a_directory_that_has_a_cluster_is_not_bootstrapped_again() {
    let agreed: fn(&SimDisk) = |disk| open(disk.disk()).agree(cluster(1)).unwrap();
    let created =
        |disk: &SimDisk| open(disk.disk()).create_cluster(cluster(1), &options()).unwrap();
    let joined = |disk: &SimDisk| open(disk.disk()).join(cluster(1), &options()).unwrap();
    let used = |disk: &SimDisk| drop(leader::<Count>(disk));
    for prepare in [agreed, created, joined, used] {
        let disk = SimDisk::new();
        prepare(&disk);
        let mut data_dir = open(disk.disk());
        let before = contents(&disk);
        let same = data_dir.is_founded().then(|| cluster(1));
        for initial in same.into_iter().chain([cluster(3)]) {
            for result in [
                data_dir.create_cluster(initial.clone(), &options()),
                data_dir.join(initial.clone(), &options()),
                data_dir.agree(initial),
            ] {
                let error = result.unwrap_err();
                assert!(error.is_already_initialized() && !error.is_damage(), "{error}");
                assert!(contents(&disk) == before, "the directory changed before: {error}");
            }
        }
    }
}

#[test]
fn a_used_log_with_an_outdated_identity_is_left_unchanged() {
    let disk = SimDisk::new();
    drop(open(disk.disk()));
    let outdated = disk.contents("identity").unwrap();
    drop(leader::<Count>(&disk));
    assert!(disk.corrupt("identity", |bytes| *bytes = outdated));
    let mut data_dir = open(disk.disk());
    let before = contents(&disk);
    assert!(data_dir.create_cluster(cluster(3), &options()).unwrap_err().is_damage());
    assert!(data_dir.join(cluster(3), &options()).unwrap_err().is_damage());
    assert!(data_dir.agree(cluster(3)).unwrap_err().is_damage());
    assert!(contents(&disk) == before);
}

#[test]
fn a_bootstrap_keeps_files_that_it_did_not_create() {
    let disk = SimDisk::new();
    let mut data_dir = open(disk.disk());
    for directory in ["log", "snapshots"] {
        disk.disk().subdirectory(directory).unwrap().create("notes.part").unwrap();
    }
    data_dir.create_cluster(cluster(1), &options()).unwrap();
    assert_eq!(disk.files().iter().filter(|file| file.ends_with("notes.part")).count(), 2);
}

#[test]
fn a_proposal_with_a_wrong_checksum_survives_a_restart() {
    let disk = SimDisk::new();
    let mut driver = leader::<Count>(&disk);
    run(&mut driver, Some(Input::Propose(Token(1), wrong_checksum()))).unwrap();
    assert!(matches!(driver.take_completions()[..], [Completion::Applied(Token(1), _, 1)]));
    drop(driver);
    assert_eq!(leader::<Count>(&disk).replica().machine().unwrap().0, 1);
}

#[test]
fn a_received_entry_with_a_wrong_checksum_is_not_acknowledged() {
    let mut driver = start::<Count>(SimDisk::new().disk(), 3, &options());
    run(&mut driver, None).unwrap();
    drop(driver.take_events());
    let mut receive = |payload| {
        let (term, previous) = (Term(2), Position { index: Index(1), term: Term(1) });
        let entries = Entry { index: Index(2), term, kind: EntryKind::Command, payload }.into();
        let message = Message::Append {
            previous,
            tag: Default::default(),
            entries,
            commit: Index(2),
            heartbeat_seq: 1,
        };
        let envelope = Envelope { from: member(2), to: member(1), term, message };
        (run(&mut driver, Some(Input::Message(envelope))).unwrap().0, driver.take_events())
    };
    let (sent, events) = receive(wrong_checksum());
    assert_eq!(sent, []);
    assert!(matches!(events[..], [Event::Ignored { reason, .. }] if reason.contains("checksum")));
    let (sent, _) = receive(Payload::new("command"));
    assert!(sent.contains(&Message::AppendAccepted { matched: Index(2) }));
}

#[test]
fn the_log_store_refuses_an_entry_with_a_wrong_checksum() {
    let mut data_dir = open(SimDisk::new().disk());
    data_dir.create_cluster(cluster(1), &options()).unwrap();
    let mut log = data_dir.load(&options(), Count::<true>::default).unwrap().log;
    let (kind, payload) = (EntryKind::Command, wrong_checksum());
    let entries = Entry { index: Index(2), term: Term(1), kind, payload }.into();
    let (ticket, repairs) = (Ticket(1), Vec::new());
    let append =
        Append { ticket, hard_state: None, reset: None, truncate_after: None, entries, repairs };
    assert!(log.submit(append).unwrap_err().to_string().contains("checksum"));
    assert_eq!(log.complete().unwrap(), []);
}

/// Proposes enough for several snapshots and restarts. Returns the events and the compacted index.
fn take_snapshots<const SAVES_APPLIED: bool>() -> (Vec<SnapshotEvent>, Index) {
    let disk = SimDisk::new();
    let mut driver = leader::<Count<SAVES_APPLIED>>(&disk);
    for token in 0..100 {
        run(&mut driver, Some(Input::propose(Token(token), "command"))).unwrap();
    }
    let result = (driver.take_snapshot_events(), driver.replica().status().compacted);
    drop(driver);
    assert_eq!(disk.files().iter().any(|file| file.ends_with(".own")), SAVES_APPLIED);
    let restarted = leader::<Count<SAVES_APPLIED>>(&disk);
    assert_eq!(restarted.replica().machine().map(|machine| machine.0), Some(100));
    result
}

#[test]
fn a_snapshot_without_the_applied_index_is_reported_and_the_log_is_kept() {
    let (events, compacted) = take_snapshots::<false>();
    assert_eq!(compacted, Index(0));
    assert!(!events.is_empty());
    for event in events {
        let names_cause = |reason: &str| reason.contains("must preserve the value of applied()");
        assert!(matches!(&event, SnapshotEvent::NotWritten { reason } if names_cause(reason)));
    }
    assert!(take_snapshots::<true>().1 > Index(0), "a correct snapshot compacts the log");
}

#[test]
fn every_turn_after_a_fatal_error_fails_and_does_nothing() {
    let finish = |driver: &mut Driver<Count>, mut input: Option<Input>| {
        (0..10).try_for_each(|_| {
            driver.replica_mut().run_flush();
            run(driver, input.take()).map(drop)
        })
    };
    for (command, log_io) in [
        ("undecodable", LogIo::Inline),
        ("not synced", LogIo::Inline),
        ("not synced", LogIo::Manual),
    ] {
        let disk = SimDisk::new();
        let mut driver = start(disk.disk(), 1, &LogOptions { log_io, ..options() });
        finish(&mut driver, None).unwrap();
        if command == "not synced" {
            disk.inject(0, Some(OperationKind::SyncData), Fault::Error(5));
        }
        let first = finish(&mut driver, Some(Input::propose(Token(1), command))).unwrap_err();
        let operations = disk.count(None);
        for input in [None, Some(Input::propose(Token(2), "command")), None] {
            let later = driver.turn(input, &mut Sent::default()).unwrap_err();
            assert_eq!(later.to_string(), first.to_string());
        }
        assert!(driver.replica_mut().run_once(&mut Sent::default()).is_err());
        assert!(driver.take_completions().is_empty() && driver.take_job().is_none());
        assert_eq!(disk.count(None), operations);
    }
}

/// A start creates the next segment on one thread, and its first turn starts a write on another.
#[test]
fn a_dropped_driver_releases_its_directory() {
    let segment_thread = LogOptions::with_segment_bytes(1 << 20);
    let write_thread = LogOptions { log_io: LogIo::Thread(Waker::new(|| {})), ..options() };
    for options in [segment_thread, write_thread] {
        let directory = tempfile::tempdir().unwrap();
        for _ in 0..10 {
            let mut driver = start::<Count>(RealDisk::open(directory.path()).unwrap(), 1, &options);
            if matches!(options.log_io, LogIo::Thread(_)) {
                driver.poll([], &mut Sent::default()).unwrap();
            }
            drop(driver);
            let log = RealDisk::open(directory.path().join("log")).unwrap();
            wal::Inspector::open(log).unwrap();
        }
    }
}

#[test]
fn poll_returns_the_time_to_wait_however_late_it_is() {
    let seconds = Arc::new(AtomicU64::new(0));
    let clock = Arc::clone(&seconds);
    let clock = Arc::new(move || Duration::from_secs(clock.load(Ordering::Relaxed)));
    let mut driver = Driver::new(leader::<Count>(&SimDisk::new()).stop(), TICK, clock);
    seconds.store(3600, Ordering::Relaxed);
    run(&mut driver, None).unwrap();
    let timeout = driver.poll([], &mut Sent::default()).unwrap();
    assert!((TICK..=TICK * Config::TICKS_PER_HEARTBEAT).contains(&timeout), "{timeout:?}");
    assert_eq!(driver.turn([], &mut Sent::default()).unwrap(), Duration::from_secs(3600) + timeout);
}
