//! How many bytes a batch costs, and what writing whole sectors and zeros must not destroy.

use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use wal::sim_disk::{Fate, Fault, Operation, OperationKind, SimDisk};
use wal::{Disk, Entry, Flush, FlushDone, Fsync, OpenChecks, Options, RealDisk, Wal};

use crate::harness::{observe, options};
use crate::hooked_disk::{DiskHook, hooked};
use crate::sample::{append, entry, log_end};

const FILE: &str = "0000000000000001.wal";
const LARGE_SEGMENT_BYTES: u64 = 8 << 20;

fn stage(wal: &mut Wal, bytes: usize) -> Entry {
    let entry = entry(wal.last().index + 1, 1, bytes);
    let _ = wal.stage(append(vec![entry.clone()])).unwrap();
    entry
}

fn put(wal: &mut Wal, bytes: usize) -> Entry {
    let entry = stage(wal, bytes);
    let _ = wal.commit().unwrap();
    entry
}

/// The writes of `count` batches of one entry each.
fn writes(medium: &SimDisk, wal: &mut Wal, count: usize, bytes: usize) -> Vec<Operation> {
    medium.record_operations();
    (0..count).for_each(|_| drop(put(wal, bytes)));
    medium.operations().into_iter().filter(|it| it.kind == OperationKind::Write).collect()
}

fn total_bytes(writes: &[Operation]) -> u64 {
    writes.iter().map(|write| write.bytes).sum()
}

#[test]
fn zeros_are_written_only_while_batches_are_small() {
    let medium = SimDisk::new();
    medium.record_operations();
    let mut wal = Wal::create(medium.disk(), options(LARGE_SEGMENT_BYTES)).unwrap();
    assert!(total_bytes(&medium.operations()) < 512, "a new segment is only allocated");
    for _ in 0..2 {
        writes(&medium, &mut wal, 6, 128 << 10);
        let large = writes(&medium, &mut wal, 8, 128 << 10);
        assert!(total_bytes(&large) <= 8 * (129 << 10), "{large:?}");
        let are_adjacent = |pair: &[Operation]| pair[0].offset + pair[0].bytes == pair[1].offset;
        assert!(large.windows(2).all(are_adjacent), "they go through the page cache: {large:?}");

        writes(&medium, &mut wal, 20, 4096);
        let small = writes(&medium, &mut wal, 256, 4096);
        assert_eq!(small.len(), 256);
        assert_eq!(small.iter().filter(|write| write.bytes > 5120).count(), 4);
        assert!(total_bytes(&small) * 10 < 256 * 4096 * 22, "{} bytes", total_bytes(&small));
    }
}

#[test]
fn a_log_without_syncs_writes_no_zeros() {
    let medium = SimDisk::new();
    let options = Options { fsync: Fsync::UnsafeNever, ..options(LARGE_SEGMENT_BYTES) };
    let mut wal = Wal::create(medium.disk(), options).unwrap();
    let begin = log_end(&medium, FILE);
    let written = total_bytes(&writes(&medium, &mut wal, 20, 100));
    assert_eq!(written, log_end(&medium, FILE) - begin);
}

#[test]
fn a_log_with_a_reader_writes_through_the_page_cache() {
    let medium = SimDisk::new();
    let mut wal = Wal::create(medium.disk(), options(LARGE_SEGMENT_BYTES)).unwrap();
    put(&mut wal, 1000);
    assert_eq!(writes(&medium, &mut wal, 1, 100)[0].offset, 1024);
    let reader = wal.reader();
    let end = log_end(&medium, FILE);
    assert_eq!(writes(&medium, &mut wal, 1, 100)[0].offset, end);
    assert_eq!(reader.entries().map(Result::unwrap).count(), 3);
}

#[test]
fn a_disk_that_cannot_allocate_gets_its_zeros_once() {
    #[derive(Debug)]
    struct Nothing;
    impl DiskHook for Nothing {}

    let medium = SimDisk::new();
    medium.record_operations();
    let mut wal = Wal::create(hooked(medium.disk(), Arc::new(Nothing)), options(64 << 10)).unwrap();
    assert_eq!(total_bytes(&medium.operations()), 64 << 10);
    let begin = log_end(&medium, FILE);
    let written = total_bytes(&writes(&medium, &mut wal, 20, 100));
    assert_eq!(written, log_end(&medium, FILE) - begin);
}

#[test]
fn a_rejected_direct_write_is_repeated_through_the_page_cache() {
    const EINVAL: Fault = Fault::Error(22);
    for fault in [EINVAL, Fault::Short(100)] {
        let medium = SimDisk::new();
        let mut wal = Wal::create(medium.disk(), options(64 << 10)).unwrap();
        put(&mut wal, 1000);
        medium.inject(0, Some(OperationKind::Write), fault);
        writes(&medium, &mut wal, 3, 300);
        assert_eq!(medium.struck(fault), 1);
        let model = observe(&wal);
        drop(wal);
        medium.crash_with(|_| Fate::Lose);
        let (wal, _) = Wal::open(medium.disk(), options(64 << 10), OpenChecks::default()).unwrap();
        assert_eq!(observe(&wal), model);
    }
}

/// Runs a flush on another thread during the next sync, and gives it time to finish.
#[derive(Debug, Default)]
struct Overtaker {
    flush: Mutex<Option<Flush>>,
    running: Mutex<Option<(JoinHandle<FlushDone>, bool)>>,
}

impl DiskHook for Overtaker {
    fn before_sync_data(&self) {
        let Some(flush) = self.flush.lock().unwrap().take() else { return };
        let thread = std::thread::spawn(|| flush.run());
        std::thread::sleep(Duration::from_millis(100));
        let has_overtaken = thread.is_finished();
        *self.running.lock().unwrap() = Some((thread, has_overtaken));
    }
}

#[test]
fn no_batch_is_written_while_a_repair_has_unsynced_pages() {
    let (medium, hook) = (SimDisk::new(), Arc::new(Overtaker::default()));
    let mut wal = Wal::create(hooked(medium.disk(), hook.clone()), options(64 << 10)).unwrap();
    let damaged = put(&mut wal, 1000);
    assert!(medium.damage(FILE, log_end(&medium, FILE) - 20, b"rot"));
    wal.note_lost(damaged.position()).unwrap();
    stage(&mut wal, 100);
    *hook.flush.lock().unwrap() = wal.begin_commit().unwrap();
    wal.repair(damaged.position(), damaged.payload()).unwrap();
    let (thread, has_overtaken) = hook.running.lock().unwrap().take().unwrap();
    assert!(!has_overtaken);
    let _ = wal.finish_commit(thread.join().unwrap()).unwrap();
    assert_eq!(observe(&wal).entries.len(), 2);
}

/// Batches of all sizes, with reads of the end of the log in between, and a reopening.
fn write_and_read(disk: &Arc<dyn Disk>, segment_bytes: u64) {
    let options = Options { cache_bytes: 0, ..options(segment_bytes) };
    let mut written = Vec::new();
    for _ in 0..2 {
        let (mut wal, _) = Wal::open_or_create(Arc::clone(disk), options.clone()).unwrap();
        for bytes in [0, 1, 100, 405, 461, 512, 4096, 3, 9000, 50].repeat(6) {
            let entry = put(&mut wal, bytes);
            assert_eq!(wal.read(entry.index, entry.index, 0).unwrap().first(), Some(&entry));
            written.push(entry);
        }
        assert!(wal.segment_count() > 1);
    }
    let (wal, recovery) = Wal::open(Arc::clone(disk), options, OpenChecks::default()).unwrap();
    assert_eq!((recovery.ending, recovery.lost), (wal::LogEnd::Whole, Vec::new()));
    assert_eq!(observe(&wal).entries.into_values().collect::<Vec<_>>(), written);
}

#[test]
fn cached_reads_see_every_batch_on_a_real_disk() {
    let directory = tempfile::tempdir().unwrap();
    write_and_read(&RealDisk::open(directory.path()).unwrap(), 64 << 10);
}

#[test]
fn cached_and_direct_writes_alternate_on_a_real_disk() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(directory.path()).unwrap();
    let options = Options { cache_bytes: 0, ..options(LARGE_SEGMENT_BYTES) };
    let mut wal = Wal::create(Arc::clone(&disk), options.clone()).unwrap();
    let sizes = [&[200_001][..], &[301; 12]].concat().repeat(4);
    let written: Vec<_> = sizes.into_iter().map(|bytes| put(&mut wal, bytes)).collect();
    assert_eq!(wal.read(1, wal.last().index, u64::MAX).unwrap(), written);
    drop(wal);
    let (wal, _) = Wal::open(disk, options, OpenChecks::default()).unwrap();
    assert_eq!(observe(&wal).entries.into_values().collect::<Vec<_>>(), written);
}

#[test]
fn a_segment_that_ends_inside_a_sector_keeps_its_length() {
    write_and_read(&SimDisk::new().disk(), 40_001);
}
