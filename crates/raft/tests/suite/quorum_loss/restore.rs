//! A saved snapshot becomes a cluster of one, whole or not at all.

use std::collections::BTreeSet;

use raft::storage::{RestoreOptions, SnapshotFile, restore_snapshot};

use super::*;

const GAP: u64 = 5_000_000_000;

/// A snapshot of the commands a, b and c, at entry 4.
fn saved() -> SnapshotFile {
    let recovered = survivor_with_snapshot().disk().subdirectory("recovered-1");
    let snapshots = recovered.and_then(|it| it.subdirectory("snapshots")).expect("it is there");
    let name = snapshots.list().expect("a disk that works").pop().expect("a snapshot");
    SnapshotFile::open(snapshots.as_ref(), &name).expect("it is whole")
}

fn restore(disk: &SimDisk, saved: &SnapshotFile, entries: u64) -> Result<(), QuorumLossError> {
    let wanted = RestoreOptions {
        cluster: "demo".into(),
        id: id("s1"),
        address: "h:1".into(),
        term: Term(0),
    };
    restore_snapshot(&disk.disk(), saved, &wanted, &options(), Incarnation(7), gap(entries))
        .map(drop)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Directory {
    Empty,
    Refused,
    Whole,
}

/// What a server finds. Anything but these three fails the test.
fn examine(disk: &SimDisk) -> Directory {
    let subdirectories = disk.disk().subdirectories().expect("a disk that works");
    if subdirectories.is_empty() && disk.files().iter().all(|file| file == "LOCK") {
        return Directory::Empty;
    }
    match start(disk) {
        Ok((member, _, last, commands)) => {
            assert_eq!((member.incarnation, last), (Incarnation(7), Index(4 + GAP)));
            assert_eq!(commands, ["a", "b", "c"].map(Bytes::from));
            Directory::Whole
        }
        Err(error) => {
            assert!(error.is_unfinished_restore(), "{error}");
            Directory::Refused
        }
    }
}

fn operations_of_restore(disk: &SimDisk, saved: &SnapshotFile) -> u64 {
    let whole = disk.fork();
    let begun = whole.count(None);
    restore(&whole, saved, GAP).expect("a disk that works");
    whole.count(None) - begun
}

/// What a restore leaves that is killed when all but the identity is written.
fn unfinished(saved: &SnapshotFile) -> SimDisk {
    let disk = SimDisk::new();
    disk.inject(operations_of_restore(&disk, saved) - 3, None, Fault::PowerOff);
    restore(&disk, saved, GAP + 1).expect_err("the power is off");
    disk.crash_with(|_| wal::sim_disk::Fate::Keep);
    disk
}

#[test]
fn a_restore_that_fails_at_any_operation_leaves_no_half_directory_that_starts() {
    use Directory::{Empty, Refused, Whole};
    let saved = saved();
    let beginnings =
        [(SimDisk::new(), vec![Empty, Refused, Whole]), (unfinished(&saved), vec![Refused, Whole])];
    for (before, expected) in beginnings {
        let mut seen = BTreeSet::new();
        for after in 0..=operations_of_restore(&before, &saved) {
            let errors = [Fault::EIO, Fault::ENOSPC].map(|it| [(it, None), (it, Some(after))]);
            let cuts = (0..8).map(|seed| (Fault::PowerOff, Some(after * 8 + seed)));
            for (fault, crash_seed) in errors.into_iter().flatten().chain(cuts) {
                let disk = before.fork();
                disk.inject(after, None, fault);
                let result = restore(&disk, &saved, GAP);
                disk.clear_faults();
                if let Some(seed) = crash_seed {
                    disk.crash(seed);
                }
                let found = examine(&disk);
                seen.insert(found);
                assert!(result.is_err() || found == Whole, "{fault:?} at {after}");
                let again = restore(&disk, &saved, GAP);
                assert_eq!(again.is_err(), found == Whole, "{fault:?} at {after}: {again:?}");
                assert_eq!(examine(&disk), Whole, "{fault:?} at {after}");
            }
        }
        assert_eq!(Vec::from_iter(seen), expected);
    }
}

#[test]
fn a_restore_removes_nothing_that_a_server_has_used() {
    let (disk, saved) = (SimDisk::new(), saved());
    restore(&disk, &saved, GAP).expect("it is empty");
    append(&disk, 5, &["d"]);
    assert!(disk.destroy("identity"));
    let before = contents(&disk, |_| true);
    let error = restore(&disk, &saved, GAP).expect_err("there is a log");
    assert!(matches!(error, QuorumLossError::NotEmpty { .. }), "{error}");
    assert!(contents(&disk, |_| true) == before);
}

#[test]
fn an_unfinished_restore_cannot_be_recovered() {
    let error = rescue(&unfinished(&saved()), 9).expect_err("it holds no cluster");
    assert!(error.to_string().contains("did not finish"), "{error}");
}

#[test]
fn an_index_that_would_overflow_is_refused() {
    let error = restore(&SimDisk::new(), &saved(), u64::MAX).expect_err("it is too high");
    assert!(error.to_string().contains("too large to continue"), "{error}");
}

#[test]
fn a_recovery_skips_its_gap_and_reports_the_old_position() {
    let (disk, draw) = (survivor(), || Incarnation(7));
    let prepared =
        QuorumLossRecovery::prepare(disk.disk(), &demo(), &options(), default, draw, gap(GAP));
    let report = prepared.and_then(QuorumLossRecovery::carry_out).expect("it is whole");
    assert_eq!((report.kept.index, report.gap), (Index(4), GAP));
    assert_eq!(examine(&disk), Directory::Whole);
}
