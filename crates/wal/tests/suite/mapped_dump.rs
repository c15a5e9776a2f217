//! A dump of a stopped server's log reads sealed segments through memory maps. It shows what
//! `pread` shows, whatever became of the files.

use std::fs::{self, OpenOptions};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;
use wal::disk::read_exact_at;
use wal::{Append, Disk, Entry, Inspector, Item, Payload, ReadOnlyDisk, RealDisk, Record, Wal};

use crate::harness::options;

/// A closed log of several segments.
fn log() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let mut wal = Wal::create(RealDisk::open(directory.path()).unwrap(), options(16384)).unwrap();
    while wal.segment_count() < 5 {
        assert!(wal.last().index < 10_000, "the log starts no new segments");
        let entry = Entry::new(wal.last().index + 1, 1, 0, vec![7; 1500]);
        let _ = wal.stage(Append { entries: vec![entry], ..Append::default() }).unwrap();
        let _ = wal.commit().unwrap();
    }
    wal.close().unwrap();
    directory
}

fn segment(directory: &Path, sequence: u64) -> PathBuf {
    directory.join(format!("{sequence:016x}.wal"))
}

/// All items, and whether a segment of this log was mapped meanwhile.
fn dump(disk: Arc<dyn Disk>, directory: &Path) -> (Vec<Item>, bool) {
    let inspector = Inspector::open(disk).unwrap();
    let (mut items, mut is_mapped) = (Vec::new(), false);
    let visit = |item| {
        let maps = fs::read_to_string("/proc/self/maps").unwrap_or_default();
        is_mapped |= maps.contains(directory.to_str().unwrap());
        items.push(item);
        ControlFlow::Continue(())
    };
    inspector.dump(visit).unwrap();
    (items, is_mapped)
}

/// What is shown through maps, once it is the same that `pread` shows.
fn dump_both_ways(directory: &Path) -> Vec<Item> {
    let (mapped, is_mapped) = dump(ReadOnlyDisk::open(directory).unwrap(), directory);
    assert_eq!(is_mapped, cfg!(target_os = "linux"));
    let (read, is_mapped) = dump(RealDisk::open(directory).unwrap(), directory);
    assert!(!is_mapped, "an owner reads with pread");
    assert!(mapped == read, "both ways show the same");
    mapped
}

fn lost_payloads(items: &[Item]) -> usize {
    let is_lost = |item: &&Item| {
        matches!(item, Item::Record(Record::Entry { payload: Payload::Damaged, .. }))
    };
    items.iter().filter(is_lost).count()
}

fn broken_segments(items: &[Item]) -> Vec<u64> {
    let broken = items.iter().filter_map(|item| match item {
        Item::Segment { sequence, problem: Some(_), .. } => Some(*sequence),
        _ => None,
    });
    broken.collect()
}

#[test]
fn a_whole_log_is_shown_as_pread_shows_it() {
    let directory = log();
    let items = dump_both_ways(directory.path());
    assert_eq!((lost_payloads(&items), broken_segments(&items)), (0, vec![]));
}

#[test]
fn damaged_cut_empty_and_foreign_segments_are_shown_as_pread_shows_them() {
    let directory = log();
    let open = |sequence| {
        OpenOptions::new().write(true).open(segment(directory.path(), sequence)).unwrap()
    };
    open(1).write_all_at(&[8], 5000).unwrap();
    let items = dump_both_ways(directory.path());
    assert_eq!((lost_payloads(&items), broken_segments(&items)), (1, vec![]));
    open(2).set_len(5000).unwrap();
    open(3).set_len(0).unwrap();
    fs::write(segment(directory.path(), 4), "a letter, and no segment".repeat(1000)).unwrap();
    let items = dump_both_ways(directory.path());
    assert_eq!((lost_payloads(&items), broken_segments(&items)), (1, vec![2, 3, 4]));
}

#[test]
fn a_segment_that_is_cut_while_it_is_mapped_is_an_error_and_no_signal() {
    let directory = log();
    let disk = ReadOnlyDisk::open(directory.path()).unwrap();
    let lock = disk.lock("LOCK").unwrap();
    let file = disk.open_sealed("0000000000000001.wal").unwrap();
    let mut page = [0; 4096];
    read_exact_at(&*file, &mut page, 8192).unwrap();
    let path = segment(directory.path(), 1);
    OpenOptions::new().write(true).open(path).unwrap().set_len(4096).unwrap();
    let error = read_exact_at(&*file, &mut page, 8192).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    read_exact_at(&*file, &mut page, 0).unwrap();
    drop(lock);
    assert!(RealDisk::open(directory.path()).unwrap().lock("LOCK").is_err(), "it is mapped still");
    drop(file);
    RealDisk::open(directory.path()).unwrap().lock("LOCK").unwrap();
}

#[test]
fn without_a_lock_nothing_is_mapped() {
    let directory = log();
    fs::remove_file(directory.path().join("LOCK")).unwrap();
    let (_, is_mapped) = dump(ReadOnlyDisk::open(directory.path()).unwrap(), directory.path());
    assert!(!is_mapped, "nothing keeps others from writing to a copy");
}
