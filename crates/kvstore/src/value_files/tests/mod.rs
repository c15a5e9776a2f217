//! Value files on a simulated disk. `replica` tests them together with the log and snapshots.

mod replica;

use std::convert::Infallible;
use std::sync::Arc;

use proptest::prelude::*;
use raft::storage::{Attachment, Attachments};
use wal::sim_disk::{Fault, OperationKind, Random, SimDisk};

use super::file::Content;
use super::{StoredValue, ValueFiles, ValueOptions, load_all};

/// A directory in which every value is stored.
pub(crate) struct Directory {
    pub(crate) disk: SimDisk,
    attachments: Attachments,
}

impl Directory {
    pub(crate) fn new(file_bytes: u64, cache_bytes: u64) -> Directory {
        let options = ValueOptions {
            inline_bytes_max: 0,
            file_bytes,
            cache_bytes,
            ..ValueOptions::default()
        };
        let disk = SimDisk::new();
        Directory { attachments: Attachments::standalone(disk.disk(), Arc::new(options)), disk }
    }

    pub(crate) fn files(&self) -> Arc<ValueFiles> {
        ValueFiles::new(&self.attachments)
    }

    /// Inverts the last bit of every file. A second call undoes that.
    pub(crate) fn flip_last_bits(&self) {
        for path in self.disk.files() {
            self.disk.corrupt(&path, |bytes| *bytes.last_mut().unwrap() ^= 1);
        }
    }
}

fn random(seed: u64, bytes: usize) -> Vec<u8> {
    let mut rng = Random::new(seed);
    (0..bytes).map(|_| rng.below(256) as u8).collect()
}

/// An object that does not compress alone, and differs little from those of its template.
fn object(number: u64) -> Vec<u8> {
    let (name, template) = (format!("name: pod-{number}\n"), random(number % 3, 1500));
    [name.as_bytes(), &template, &[b' '; 500], &random(number + 3, 16)].concat()
}

fn insert(files: &Arc<ValueFiles>, value: &[u8]) -> Arc<StoredValue> {
    files.insert([b"head", value].concat().into(), 4)
}

fn read(value: &Arc<StoredValue>) -> Option<Vec<u8>> {
    Some(value.load().ok()?.strip_prefix(b"head").unwrap().to_vec())
}

/// Inserts random values of 96 bytes, which take 100 with their head, and writes them to files.
fn fill(files: &Arc<ValueFiles>, seeds: std::ops::Range<u64>) -> Vec<Arc<StoredValue>> {
    let values = seeds.map(|seed| insert(files, &random(seed, 96))).collect();
    (0..1000).take_while(|_| files.pending_bytes() > 0).for_each(|_| files.flush().unwrap());
    values
}

fn checkpoint(files: &ValueFiles, values: &[Arc<StoredValue>]) -> Vec<Attachment> {
    files.prepare_checkpoint(0, || values.iter())
}

#[test]
fn the_format_of_a_file_does_not_change() {
    let content = Content::of(&[b"ana", b"4"]).unwrap();
    assert_eq!(content.parts().concat(), b"KVCTLVAL\x01\0\0\0\0\0\0\0ana4");
    assert_eq!((content.header_bytes, content.places), (16, vec![(16, 3), (19, 1)]));
}

#[test]
fn similar_values_share_a_dictionary_and_random_ones_are_not_compressed() {
    let file_bytes = |value: fn(u64) -> Vec<u8>| {
        let files = Directory::new(1 << 30, 0).files();
        let values = Vec::from_iter((0..1200).map(|number| insert(&files, &value(number))));
        files.flush().unwrap();
        assert!(values.iter().zip(0..).all(|(it, number)| read(it) == Some(value(number))));
        assert_eq!(files.usage().file_reads, 1200);
        files.usage().file_bytes
    };
    assert!(file_bytes(object) < 1200 * 2000 / 10);
    assert_eq!(file_bytes(|number| random(number, 2000)), 16 + 1200 * 2000);
}

/// Loads values together, and returns them in their given order.
fn read_all(values: &[Arc<StoredValue>], mut after_each: impl FnMut()) -> Vec<Option<Vec<u8>>> {
    let mut read = vec![None; values.len()];
    let Ok(()) = load_all(values.iter().zip(0_usize..), |position, piece| {
        read[position] = piece.ok().map(|it| it.strip_prefix(b"head").unwrap().to_vec());
        after_each();
        Ok::<_, Infallible>(())
    });
    read
}

#[test]
fn values_in_any_order_take_one_open_and_one_read_for_each_file() {
    let directory = Directory::new(1000, 0);
    let values = fill(&directory.files(), 0..100);
    let seeds = || (0..100).map(|number| number * 37 % 100).chain([5]);
    let shuffled = Vec::from_iter(seeds().map(|seed| Arc::clone(&values[seed as usize])));
    let counts =
        || [OperationKind::Open, OperationKind::Read].map(|it| directory.disk.count(Some(it)));
    let before = counts();
    let expected = Vec::from_iter(seeds().map(|seed| Some(random(seed, 96))));
    assert_eq!(read_all(&shuffled, || {}), expected);
    assert_eq!(counts(), before.map(|count| count + 10));
}

#[test]
fn a_batch_fails_only_for_its_damaged_values_and_follows_those_that_move() {
    let directory = Directory::new(1000, 0);
    let files = directory.files();
    let values = fill(&files, 0..10);
    let mut expected = Vec::from_iter((0..10).map(|seed| Some(random(seed, 96))));
    directory.disk.inject(0, Some(OperationKind::Read), Fault::EIO);
    assert_eq!(read_all(&values, || {}), expected);
    // Their new offsets lie within the part of the old file that was read.
    let kept = [0, 4, 9].map(|it| Arc::clone(&values[it]));
    let moved = read_all(&kept, || drop(checkpoint(&files, &kept)));
    assert_eq!(moved, [0, 4, 9].map(|it| expected[it].clone()));
    assert!(files.usage().collected_bytes > 0 && files.usage().read_errors == 0);

    directory.flip_last_bits();
    expected[9] = None;
    assert_eq!((read_all(&values, || {}), files.usage().damaged_values), (expected, 1));
}

#[test]
fn a_load_without_a_wait_needs_an_open_file_and_an_intact_value() {
    let directory = Directory::new(1000, 0);
    let values = fill(&directory.files(), 0..10);
    assert_eq!(values[9].load_without_wait(), None);
    values[0].load().unwrap();
    assert_eq!(values[9].load_without_wait().unwrap()[4..], random(9, 96));
    directory.flip_last_bits();
    assert!(values[9].load_without_wait().is_none() && values[9].load().is_err());
}

/// Writes a file with `bytes` as two values, and keeps only the first.
fn keep_start(files: &Arc<ValueFiles>, bytes: &[u8], kept_bytes: usize) -> Arc<StoredValue> {
    let (kept, garbage) = bytes.split_at(kept_bytes);
    let (kept, _garbage) = (insert(files, kept), insert(files, garbage));
    files.flush().unwrap();
    kept
}

#[test]
fn a_purge_replaces_a_file_whose_values_overlap() {
    let files = Directory::new(1000, 0).files();
    let bytes = random(1, 300);
    let values = [100, 200].map(|end| keep_start(&files, &bytes, end));
    let old = values[0].place().unwrap().file;
    files.attachments.request_purge();
    checkpoint(&files, &values);
    assert!(old.attachment().is_stale());
}

#[test]
fn equal_files_with_different_values_are_collected_without_loss() {
    let files = Directory::new(1000, 0).files();
    let bytes = random(1, 300);
    let values = [10, 20].map(|end| keep_start(&files, &bytes, end));
    checkpoint(&files, &values);
    assert!(files.usage().collected_bytes > 0);
    assert_eq!(values.each_ref().map(read), [10, 20].map(|end| Some(bytes[..end].to_vec())));
}

#[test]
fn a_value_that_dies_before_its_flush_is_never_written() {
    let files = Directory::new(1000, 0).files();
    let (dead, kept) = (insert(&files, &random(1, 96)), insert(&files, &random(2, 96)));
    drop(dead);
    assert_eq!(files.usage().pending_bytes, 100);
    files.flush().unwrap();
    assert_eq!((files.usage().flushed_bytes, read(&kept)), (16 + 96, Some(random(2, 96))));
}

#[test]
fn values_stay_pending_until_their_file_is_durable_and_reads_back() {
    let faults = [
        (OperationKind::Write, Fault::ENOSPC),
        (OperationKind::Write, Fault::LoseWrite),
        (OperationKind::SyncData, Fault::EIO),
    ];
    for (kind, fault) in faults {
        let directory = Directory::new(1000, 0);
        let files = directory.files();
        let value = insert(&files, b"a value");
        directory.disk.inject(0, Some(kind), fault);
        assert!(files.flush().is_err(), "{fault:?}");
        assert!(value.is_in_memory() && directory.disk.files().is_empty(), "{fault:?}");
        files.flush().unwrap();
        assert!(!value.is_in_memory() && directory.disk.pending().is_empty());
    }
}

#[test]
fn commands_wait_for_a_part_of_a_large_backlog_and_the_backlog_shrinks() {
    let files = Directory::new(1000, 0).files();
    let mut values = Vec::from_iter((0..200).map(|seed| insert(&files, &random(seed, 96))));
    for seed in 200..500 {
        if files.must_flush() {
            files.flush().unwrap();
            assert!(!files.must_flush());
        }
        values.push(insert(&files, &random(seed, 96)));
    }
    assert!(files.pending_bytes() <= 3100, "{}", files.pending_bytes());
}

#[test]
fn the_cache_keeps_values_that_are_read_while_others_are_written_or_scanned() {
    let files = Directory::new(200, 1000).files();
    let cold = fill(&files, 0..50);
    let hot = &cold[0];
    hot.load_and_cache().unwrap();
    assert!(!hot.is_in_memory(), "one read admits nothing");
    hot.load_and_cache().unwrap();
    let mut recent = Vec::new();
    for round in 25..100 {
        assert!(hot.cached().is_some(), "round {round}");
        recent.extend(fill(&files, 2 * round..2 * round + 2));
        assert!(cold.iter().all(|value| read(value).is_some()));
        assert!(files.usage().cached_bytes <= 1000);
    }
    let in_memory = recent.iter().rev().map(|value| value.is_in_memory());
    assert!(in_memory.eq((0..recent.len()).map(|age| age < 2)), "they have a quarter of the cache");
    drop((cold, recent));
    assert_eq!(files.memory_bytes(), 0);
}

#[test]
fn the_collection_bounds_the_garbage_and_older_views_keep_their_values() {
    let files = Directory::new(1000, 0).files();
    let older = fill(&files, 0..60);
    checkpoint(&files, &older);
    let live = Vec::from_iter(older.iter().step_by(5).cloned());
    let listed = checkpoint(&files, &live);
    let bytes: u64 = listed.iter().map(|file| file.bytes() - 16).sum();
    assert!(bytes <= 12 * 96 * 3 / 2, "{bytes}");
    assert!(older.iter().zip(0..).all(|(value, seed)| read(value) == Some(random(seed, 96))));
    drop(older);
    assert!(!files.wants_checkpoint(0));
    drop(live);
    assert!(files.wants_checkpoint(0) && !files.wants_checkpoint(10_000));
    assert!(checkpoint(&files, &[]).is_empty() && files.usage().files == 0);
}

#[test]
fn a_collected_file_is_still_scrubbed_if_it_has_values_newer_than_the_checkpoint() {
    let directory = Directory::new(1000, 0);
    let files = directory.files();
    let values = fill(&files, 0..10);
    let path = directory.disk.files().remove(0);
    let listed = checkpoint(&files, &values[..2]);
    assert_eq!((listed.len(), files.usage().files), (1, 2));

    directory.disk.corrupt(&path, |bytes| bytes[16] ^= 1);
    assert!(files.file_after(Some(listed[0].id())).unwrap().verify().is_err());
    assert!(files.wants_checkpoint(10_000));
    assert!(checkpoint(&files, &values).iter().all(|file| file.verify().is_ok()));
    assert!(!files.wants_checkpoint(0));
}

#[test]
fn a_file_that_is_written_again_during_a_checkpoint_is_still_scrubbed() {
    let files = Directory::new(1000, 0).files();
    checkpoint(&files, &fill(&files, 0..10));
    let _newer = fill(&files, 0..10);
    assert!(checkpoint(&files, &[]).is_empty() && files.file_after(None).is_some());
}

#[test]
fn a_new_file_is_still_scrubbed_if_its_value_is_evicted_during_a_checkpoint() {
    for _ in 0..200 {
        let files = Directory::new(1000, 0).files();
        let value = fill(&files, 0..1).remove(0);
        let start = std::sync::Barrier::new(2);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                start.wait();
                (0..2000).for_each(|_| value.evict());
            });
            start.wait();
            checkpoint(&files, &[]);
        });
        assert!(files.file_after(None).is_some());
    }
}

#[test]
fn a_new_file_that_only_an_older_view_needed_is_released_by_a_second_checkpoint() {
    let files = Directory::new(1000, 0).files();
    let mut values = fill(&files, 0..10);
    checkpoint(&files, &values[..2]);
    values.truncate(2);
    assert!(files.wants_checkpoint(0));
    checkpoint(&files, &values);
    assert_eq!((files.usage().files, files.wants_checkpoint(0)), (1, false));
}

#[test]
fn a_damaged_file_is_replaced_once_its_values_are_repaired() {
    let directory = Directory::new(1000, 0);
    let files = directory.files();
    let values = fill(&files, 0..10);
    directory.flip_last_bits();
    assert!(files.file_after(None).unwrap().verify().is_err() && files.wants_checkpoint(0));
    assert_eq!(checkpoint(&files, &values).len(), 2, "the damaged value stays in its file");
    assert_eq!((files.usage().damaged_values, read(&values[9])), (1, None));
    assert!(!files.wants_checkpoint(0), "another checkpoint would change nothing");

    assert!(!values[9].repair(&random(8, 96)) && values[9].repair(&random(9, 96)));
    assert!(files.wants_checkpoint(0));
    assert!(checkpoint(&files, &values).iter().all(|file| file.verify().is_ok()));
    assert!(values.iter().zip(0..).all(|(value, seed)| read(value) == Some(random(seed, 96))));
}

#[test]
fn files_with_equal_content_are_counted_once_and_moved_in_portions() {
    let directory = Directory::new(1000, 0);
    let files = directory.files();
    let copies = Vec::from_iter((0..10).map(|_| fill(&files, 0..10)));
    let live = copies.into_iter().skip(1).flatten().collect::<Vec<_>>();
    assert_eq!((checkpoint(&files, &live).len(), files.wants_checkpoint(0)), (1, false));
    files.file_after(None).unwrap().report(&std::io::Error::other("a read error"));
    assert!(checkpoint(&files, &live).iter().all(|file| file.bytes() < 2200));
    assert!(live.iter().zip((0..10).cycle()).all(|(it, seed)| read(it) == Some(random(seed, 96))));
}

proptest! {
    #[test]
    fn a_changed_file_gives_the_right_value_or_an_error(
        changes in prop::collection::vec((any::<prop::sample::Index>(), 1..=255u8), 1..4),
        cut in prop::option::weighted(0.1, any::<prop::sample::Index>()),
    ) {
        let directory = Directory::new(1 << 20, 0);
        let files = directory.files();
        let value = |number: u64| if number < 3 { object(number) } else { random(number, 50) };
        let values = Vec::from_iter((0..5).map(|number| insert(&files, &value(number))));
        files.flush().unwrap();
        directory.disk.corrupt(&directory.disk.files()[0], |bytes| {
            changes.iter().for_each(|(place, mask)| *place.get_mut(bytes) ^= mask);
            bytes.truncate(cut.map_or(bytes.len(), |it| it.index(bytes.len())));
        });
        for (stored, number) in values.iter().zip(0..) {
            prop_assert!(read(stored).is_none_or(|read| read == value(number)));
        }
    }
}
