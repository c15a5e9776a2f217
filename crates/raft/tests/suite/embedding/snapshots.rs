//! When snapshots are written, and how large ones are loaded on several threads.

use std::io::{self, Read, Write};

use bytes::Bytes;
use raft::node::Index;
use raft::replica::{SnapshotEvent, Token};
use raft::storage::{LogOptions, Preallocation, StartupState};
use raft::{Driver, Input, StateMachine, Undecodable};
use wal::sim_disk::SimDisk;

use crate::embedding::single::{leader, open, options, run};

/// More than the size from which a snapshot is loaded on several threads.
const LARGE: usize = 5 << 20;

/// Its snapshot has `PADDING` more bytes. Its history is as long as the last command says.
#[derive(Clone, Debug, Default)]
struct Padded<const PADDING: usize> {
    applied: Index,
    history_bytes: u64,
}

fn padding(bytes: usize) -> Vec<u8> {
    let mut padding = (0..251).collect::<Vec<u8>>().repeat(bytes / 251 + 1);
    padding.truncate(bytes);
    padding
}

impl<const PADDING: usize> StateMachine for Padded<PADDING> {
    type Reply = ();
    type Image = Index;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<(), Undecodable> {
        let history_bytes = str::from_utf8(command).unwrap().trim().parse().unwrap();
        *self = Self { applied: index, history_bytes };
        Ok(())
    }

    fn advance(&mut self, index: Index) {
        self.applied = index;
    }

    fn applied(&self) -> Index {
        self.applied
    }

    fn image(&self) -> Index {
        self.applied
    }

    fn history_bytes(&self) -> u64 {
        self.history_bytes
    }

    fn write(applied: Index, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&applied.0.to_le_bytes())?;
        out.write_all(&padding(PADDING))
    }

    fn restore(input: &mut dyn Read) -> io::Result<Self> {
        let (mut applied, mut rest) = ([0; 8], vec![0; PADDING]);
        input.read_exact(&mut applied)?;
        input.read_exact(&mut rest)?;
        assert!(rest == padding(PADDING), "unverified bytes were passed on");
        Ok(Self { applied: Index(u64::from_le_bytes(applied)), history_bytes: 0 })
    }
}

/// Applies a command of 100 bytes. Returns whether a snapshot was written.
fn propose<M: StateMachine>(driver: &mut Driver<M>, history_bytes: u64) -> bool {
    run(driver, Some(Input::propose(Token(1), format!("{history_bytes:100}")))).unwrap();
    driver.replica_mut().tick();
    driver.take_snapshot_events().iter().any(|it| matches!(it, SnapshotEvent::Written { .. }))
}

#[test]
fn the_longest_history_since_a_snapshot_postpones_the_next_one() {
    let mut driver = leader::<Padded<0>>(&SimDisk::new());
    let mut commands_until_snapshot =
        |history: fn(u64) -> u64| (1..1000).find(|n| propose(&mut driver, history(*n))).unwrap();
    commands_until_snapshot(|_| 0);
    let plain = commands_until_snapshot(|_| 0);
    assert!(plain <= 21, "{plain}");
    let postponed = commands_until_snapshot(|n| if n == 1 { 3000 } else { 0 });
    assert!((22..=41).contains(&postponed), "{postponed}");
    let limited = commands_until_snapshot(|n| if n == 1 { u64::MAX } else { 0 });
    assert!((postponed - 10..=51).contains(&limited), "{limited}");
    let afterwards = commands_until_snapshot(|_| 0);
    assert!(afterwards <= 21, "{afterwards}");
}

/// A disk with a large snapshot and three entries after it, and the name of that snapshot.
fn with_large_snapshot() -> (SimDisk, String) {
    let disk = SimDisk::new();
    let mut driver = leader::<Padded<LARGE>>(&disk);
    assert!((0..100).any(|_| propose(&mut driver, 0)));
    assert!(!(0..3).any(|_| propose(&mut driver, 0)));
    drop(driver);
    let name = disk.files().into_iter().find(|file| file.ends_with(".own")).unwrap();
    (disk, name)
}

fn load<M: StateMachine + Default>(disk: &SimDisk, how: Preallocation) -> StartupState<M> {
    let options = LogOptions { preallocation: how, ..options() };
    open(disk.fork().disk()).load(&options, M::default).unwrap()
}

/// Loads the disk with and without a thread for the log, and checks that both find the same.
fn load_both_ways<M: StateMachine + Default>(disk: &SimDisk) -> StartupState<M> {
    let [serial, parallel] =
        [Preallocation::Inline, Preallocation::Thread].map(|how| load::<M>(disk, how));
    let describe = |it: &StartupState<M>| {
        let applied = it.machine.as_ref().map(M::applied);
        format!("{:?}", (applied, &it.state, &it.log_findings, &it.snapshot_findings))
    };
    assert_eq!(describe(&parallel), describe(&serial));
    parallel
}

#[test]
fn a_large_snapshot_is_loaded_with_the_entries_after_it() {
    let loaded = load_both_ways::<Padded<LARGE>>(&with_large_snapshot().0);
    assert_eq!(loaded.machine.unwrap().applied.0 + 3, loaded.state.last.index.0);
}

#[test]
fn a_damaged_large_snapshot_is_reported_together_with_a_torn_tail() {
    let (intact, name) = with_large_snapshot();
    for offset in [2000, LARGE / 2, LARGE] {
        let disk = intact.fork();
        assert!(disk.corrupt(&name, |bytes| bytes[offset] ^= 1));
        let segment = disk.files().into_iter().find(|file| file.ends_with(".wal")).unwrap();
        let tear = |bytes: &mut Vec<u8>| *bytes.iter_mut().rfind(|it| **it != 0).unwrap() = 0;
        assert!(disk.corrupt(&segment, tear));
        let loaded = load_both_ways::<Padded<LARGE>>(&disk);
        assert!(loaded.machine.is_none() && loaded.log_findings.torn_tail.is_some());
        assert!(loaded.snapshot_findings.damaged[0].contains("is damaged"));
    }
}

#[test]
fn a_large_state_must_be_consumed_exactly() {
    let (disk, _) = with_large_snapshot();
    let short = load_both_ways::<Padded<0>>(&disk).snapshot_findings;
    assert!(short.damaged[0].contains(&format!("{LARGE} unexpected bytes")));
    assert!(load_both_ways::<Padded<{ LARGE + 1 }>>(&disk).machine.is_none());
}

#[test]
fn a_damaged_received_snapshot_does_not_erase_what_an_own_one_proves_durable() {
    let disk = SimDisk::new();
    let mut driver = leader::<Padded<LARGE>>(&disk);
    assert!((0..100).any(|_| propose(&mut driver, 0)));
    let last = driver.replica().status().snapshot;
    drop(driver);
    let named = |end| disk.files().into_iter().find(|file| file.ends_with(end)).unwrap();
    // Its name does not match its header, which is found only after it has been read.
    let directory = disk.disk().subdirectory("snapshots").unwrap();
    let received = directory.create("0000000000001000-0000000000000009.received").unwrap();
    wal::disk::write_all_at(&*received, &disk.contents(&named(".own")).unwrap(), 0).unwrap();
    received.sync_all().unwrap();
    directory.sync().unwrap();
    // The last entry is damaged, and the batch after it was never written.
    let rot = |bytes: &mut Vec<u8>| {
        let payload = bytes.windows(50).rposition(|it| it == [b' '; 50]).unwrap();
        let end_marker = payload + bytes[payload..].iter().position(|it| *it == 0xbe).unwrap();
        bytes[payload] = b'x';
        bytes[end_marker + 1..].fill(0);
    };
    assert!(disk.corrupt(&named(".wal"), rot));
    let loaded = load_both_ways::<Padded<LARGE>>(&disk);
    assert_eq!((loaded.state.last.index, loaded.snapshot_findings.damaged.len()), (last, 1));
}
