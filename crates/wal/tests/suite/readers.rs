//! What a `Reader` sees while the log is appended to, truncated, compacted, damaged and closed.

use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use wal::sim_disk::{Fault, OperationKind, SimDisk};
use wal::{
    Append, AppendFuture, Committer, Entries, EntriesError, Entry, OpenChecks, Position, Reader,
    Wal,
};

use crate::bounded::run_jobs;
use crate::durable::PATIENCE;
use crate::harness::{Harness, Model, Random, for_seeds, options};
use crate::hooked_disk::{DiskHook, hooked};

fn append(indexes: RangeInclusive<u64>, term: u64) -> Append {
    let entry = |index| Entry::new(index, term, 0, format!("<{index}@{term}>{:100}", ""));
    Append { entries: indexes.map(entry).collect(), ..Append::default() }
}

fn replace(indexes: RangeInclusive<u64>, term: u64) -> Append {
    Append { truncate_after: Some(indexes.start() - 1), ..append(indexes, term) }
}

fn commit(wal: &mut Wal, append: Append) {
    let ticket = wal.stage(append).unwrap();
    assert_eq!(wal.commit().unwrap(), ticket);
}

fn log_of(count: u64) -> (SimDisk, Wal) {
    let medium = SimDisk::new();
    let mut wal = Wal::create(medium.disk(), options(4096)).unwrap();
    (1..=count).for_each(|index| commit(&mut wal, append(index..=index, 1)));
    (medium, wal)
}

fn positions(entries: impl Iterator<Item = Result<Entry, EntriesError>>) -> Vec<String> {
    entries.map(|entry| entry.unwrap().position().to_string()).collect()
}

/// The error that ends an iterator.
fn error_of(entries: &mut Entries) -> EntriesError {
    let error = entries.next().unwrap().unwrap_err();
    assert!(entries.next().is_none());
    assert_eq!(entries.wait_next().unwrap_err().to_string(), error.to_string());
    error
}

#[test]
fn the_handles_can_move_between_threads() {
    fn check<T: Send + Sync + Unpin + 'static>() {}
    check::<(Reader, Entries, EntriesError, AppendFuture, Committer, Wal)>();
}

#[test]
fn a_change_is_visible_only_after_its_commit_has_completed() {
    let (_, mut wal) = log_of(2);
    let _ = wal.stage(replace(2..=3, 2)).unwrap();
    let _ = wal.drop_prefix(1).unwrap();
    let flush = wal.begin_commit().unwrap().unwrap();
    let _ = wal.stage(append(4..=4, 2)).unwrap();
    let reader = wal.reader();
    let done = flush.run();
    assert_eq!(positions(reader.entries()), ["1@1", "2@1"]);
    let _ = wal.finish_commit(done).unwrap();
    let mut entries = reader.entries();
    assert_eq!(positions(&mut entries), ["2@2", "3@2"]);
    assert_eq!(entries.wait_next_timeout(Duration::from_millis(1)).unwrap(), None);
    let _ = wal.commit().unwrap();
    assert_eq!(positions(&mut entries), ["4@2"]);
    assert_eq!((reader.first_index(), reader.last_index(), entries.next_index()), (2, 4, 5));
}

#[test]
fn reading_needs_no_lock_that_writers_hold() {
    let log = Committer::new(log_of(100).1).unwrap();
    let reader = log.reader();
    assert_eq!(log.with(|_| positions(reader.clone().entries()).len()), Some(100));
}

#[test]
fn a_truncation_is_an_error_only_for_iterators_that_are_past_it() {
    let (_, mut wal) = log_of(5);
    let (mut before, mut past) = (wal.reader().entries(), wal.reader().entries());
    assert_eq!(positions(before.by_ref().take(2)), ["1@1", "2@1"]);
    assert_eq!(positions(past.by_ref().take(3)), ["1@1", "2@1", "3@1"]);
    commit(&mut wal, replace(3..=6, 2));
    commit(&mut wal, replace(5..=5, 3));
    assert_eq!(positions(before), ["3@2", "4@2", "5@3"]);
    assert!(matches!(error_of(&mut past), EntriesError::Truncated { index: 3, .. }));
}

#[test]
fn a_dropped_prefix_and_a_reset_are_errors() {
    let (_, mut wal) = log_of(5);
    let reader = wal.reader();
    let (mut behind, mut ahead) = (reader.entries(), reader.entries_from(4));
    assert_eq!(positions(behind.by_ref().take(1)), ["1@1"]);
    let _ = wal.drop_prefix(3).unwrap();
    let _ = wal.commit().unwrap();
    assert!(matches!(error_of(&mut behind), EntriesError::Dropped { index: 2, first: 4, .. }));
    assert!(matches!(error_of(&mut reader.entries_from(0)), EntriesError::Dropped { .. }));
    assert!(reader.entries_from(u64::MAX).next().is_none());
    assert_eq!(positions(&mut ahead), ["4@1", "5@1"]);
    commit(&mut wal, Append { reset: Some(Position::new(5, 2)), ..append(6..=6, 2) });
    assert!(matches!(error_of(&mut ahead), EntriesError::Reset { .. }));
    assert_eq!(positions(reader.entries()), ["6@2"]);
}

/// Changes the log once, between an iterator's lookup of an entry and its read, and fails the read.
#[derive(Debug, Default)]
struct Interference(Mutex<Option<(Wal, Append)>>, Mutex<Option<Wal>>);

impl DiskHook for Interference {
    fn before_read(&self, _: &str, _: u64) -> io::Result<()> {
        let Some((mut wal, append)) = self.0.lock().unwrap().take() else { return Ok(()) };
        commit(&mut wal, append);
        run_jobs(&mut wal);
        *self.1.lock().unwrap() = Some(wal);
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

#[test]
fn a_change_during_a_read_takes_precedence_over_the_result_of_the_read() {
    let first_after = |change: Append| {
        let hook = Arc::new(Interference::default());
        let mut wal =
            Wal::create(hooked(SimDisk::new().disk(), hook.clone()), options(4096)).unwrap();
        (1..=50).for_each(|index| commit(&mut wal, append(index..=index, 1)));
        let mut entries = wal.reader().entries();
        *hook.0.lock().unwrap() = Some((wal, change));
        let first = entries.next().unwrap();
        hook.1.lock().unwrap().take().unwrap();
        first
    };
    assert_eq!(first_after(replace(1..=1, 2)).unwrap().term, 2);
    let reset = Append { reset: Some(Position::new(70, 2)), ..Append::default() };
    assert!(matches!(first_after(reset), Err(EntriesError::Reset { .. })));
}

#[test]
fn a_corrupt_payload_is_an_error_and_the_entries_around_it_are_readable() {
    let (medium, wal) = log_of(4);
    medium.corrupt("0000000000000001.wal", |bytes| {
        let at = bytes.windows(5).position(|it| it == b"<3@1>").unwrap();
        bytes[at] ^= 1;
    });
    let mut entries = wal.reader().entries();
    assert_eq!(positions(entries.by_ref().take(2)), ["1@1", "2@1"]);
    let error = error_of(&mut entries);
    assert!(matches!(error, EntriesError::CorruptPayload { index: 3, .. }));
    assert!(error.to_string().ends_with("entries_from(4)"), "{error}");
    assert_eq!(positions(wal.reader().entries_from(4)), ["4@1"]);
}

#[test]
fn a_poisoned_log_yields_its_durable_entries_and_wakes_waiting_readers() {
    let (medium, mut wal) = log_of(2);
    let mut entries = wal.reader().entries();
    let mut tail = wal.reader().entries_from(3);
    let waiter = thread::spawn(move || tail.wait_next());
    medium.inject(0, Some(OperationKind::SyncData), Fault::EIO);
    let _ = wal.stage(append(3..=3, 1)).unwrap();
    wal.commit().unwrap_err();
    assert!(matches!(waiter.join().unwrap(), Err(EntriesError::Poisoned(_))));
    assert_eq!(positions(entries.by_ref().take(2)), ["1@1", "2@1"]);
    assert!(matches!(error_of(&mut entries), EntriesError::Poisoned(_)));
}

#[test]
fn a_reader_outlives_the_committer_but_not_the_log_and_does_not_lock_the_directory() {
    let (medium, wal) = log_of(1);
    let log = Committer::new(wal).unwrap();
    let reader = log.reader();
    let mut tail = reader.entries_from(3);
    let waiter = thread::spawn(move || tail.wait_next());
    let mut wal = log.stop().unwrap();
    commit(&mut wal, append(2..=2, 1));
    assert_eq!(positions(reader.entries()), ["1@1", "2@1"]);
    wal.close().unwrap();
    assert!(matches!(waiter.join().unwrap(), Err(EntriesError::Closed { .. })));
    assert!(matches!(error_of(&mut reader.entries()), EntriesError::Closed { .. }));
    Wal::open(medium.disk(), options(4096), OpenChecks::default()).unwrap();
}

#[test]
fn a_waiting_reader_gets_every_entry_of_concurrent_writers_in_order() {
    let log = Committer::new(log_of(0).1).unwrap();
    let mut entries = log.reader().entries();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..200).for_each(|_| assert!(log.append_durable(vec![1; 99]).is_ok())));
        }
        for index in 1..=800 {
            assert_eq!(entries.wait_next_timeout(PATIENCE).unwrap().unwrap().index, index);
        }
    });
}

#[test]
fn an_iterator_reads_a_bounded_amount_ahead_in_large_batches_and_segments() {
    let medium = SimDisk::new();
    let mut wal = Wal::create(medium.disk(), options(4 << 20)).unwrap();
    let mut entries = wal.reader().entries();
    commit(&mut wal, append(1..=10_000, 1));
    (10..20).for_each(|it| commit(&mut wal, append(it * 1000 + 1..=it * 1000 + 1000, 1)));
    commit(&mut wal, replace(15_500..=18_000, 2));
    medium.record_operations();
    assert_eq!(entries.next().unwrap().unwrap().index, 1);
    assert!(medium.operations().iter().map(|read| read.bytes).sum::<u64>() < 1 << 20);
    let rest: Vec<Entry> = entries.map(Result::unwrap).collect();
    assert!(rest == wal.read(2, 18_000, u64::MAX).unwrap());
}

/// One iterator runs through random appends, truncations, resets, prefix removals and restarts.
#[test]
fn a_reader_always_sees_a_committed_state_and_never_mixes_two() {
    for_seeds(100, |seed| {
        let mut random = Random::new(seed);
        let mut harness = Harness::create(4096);
        let (mut entries, mut seen) = (harness.wal().reader().entries(), Vec::<Entry>::new());
        for _ in 0..200 {
            harness.step(&mut random).unwrap();
            let reader = harness.wal().reader();
            let all: Vec<Entry> = reader.entries().map(Result::unwrap).collect();
            let first = reader.first_index();
            let is_seen = |it: &Model| it.start.index + 1 == first && it.entries.values().eq(&all);
            assert!(harness.allowed.iter().any(is_seen));
            if !harness.wal().has_staged() && !harness.wal().is_committing() {
                assert!(is_seen(&harness.model));
            }
            match entries.by_ref().take(random.below(4) as usize + 1).collect::<Result<Vec<_>, _>>()
            {
                Ok(more) => seen.extend(more),
                Err(error @ (EntriesError::Read(_) | EntriesError::CorruptPayload { .. })) => {
                    panic!("{error}")
                }
                Err(_) => (entries, seen) = (reader.entries(), Vec::new()),
            }
            seen.retain(|entry| entry.index >= first);
            assert!(all.starts_with(&seen), "the iterator returned a replaced entry");
        }
    });
}
