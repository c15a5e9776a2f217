//! What an extraction returns and reports for each kind of damage.

use std::ops::RangeInclusive;

use wal::extract::Certainty::{Certain, MaybeDropped, MaybeReplaced, Unconfirmed};
use wal::extract::{Cause, Certainty, Missing};
use wal::sim_disk::{Fault, OperationKind, SECTOR_BYTES, SimDisk};
use wal::{
    Append, Damage, Entry, Fsync, Inspector, LogId, OpenError, Options, Position, ReadError,
    ReadOnlyDisk, RealDisk, Wal,
};

use crate::bounded::attempts;
use crate::extraction_model::{Batch, FIRST, Outcome, batches, extract, extract_with_floor, flip};
use crate::harness::{Random, options};
use crate::sample::{append, entry, metadata};

const SECOND: &str = "0000000000000002.wal";

fn commit(wal: &mut Wal, append: Append) {
    let _ = wal.stage(append).unwrap();
    let _ = wal.commit().unwrap();
}

fn entries(indexes: RangeInclusive<u64>) -> Append {
    append(indexes.map(|index| entry(index, 1, 100)).collect())
}

/// An open log of `count` batches with two entries each.
fn log(options: Options, count: u64) -> (SimDisk, Wal) {
    let medium = SimDisk::new();
    let mut wal = Wal::create(medium.disk(), options).unwrap();
    for number in 1..=count {
        commit(&mut wal, entries(2 * number - 1..=2 * number));
    }
    (medium, wal)
}

fn closed_log(segment_bytes: u64, count: u64) -> SimDisk {
    let (medium, wal) = log(options(segment_bytes), count);
    wal.close().unwrap();
    medium
}

/// The last batch that contains an entry with this index.
fn batch_of(medium: &SimDisk, index: u64) -> Batch {
    let has_entry = |batch: &Batch| batch.payloads.iter().any(|(other, _)| *other == index);
    batches(medium).into_iter().rfind(has_entry).unwrap()
}

fn erase(medium: &SimDisk, Batch { file, bytes, .. }: &Batch) {
    medium.corrupt(file, |contents| contents[bytes.start as usize..bytes.end as usize].fill(0));
}

fn readable(outcome: &Outcome) -> Vec<(RangeInclusive<u64>, Certainty)> {
    outcome.report.readable.iter().map(|it| (it.indexes.clone(), it.certainty)).collect()
}

fn gaps(outcome: &Outcome) -> Vec<(Cause, Missing)> {
    outcome.report.gaps.iter().map(|gap| (gap.cause, gap.missing.clone())).collect()
}

#[test]
fn entries_that_a_salvage_discards_after_one_flipped_header_bit_are_extracted() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options { fsync: Fsync::UnsafeNever, ..options(1 << 20) };
    let mut wal = Wal::create(RealDisk::open(directory.path()).unwrap(), options).unwrap();
    (1..=2000).for_each(|index| commit(&mut wal, entries(index..=index)));
    wal.close().unwrap();
    let path = directory.path().join(FIRST);
    let mut contents = std::fs::read(&path).unwrap();
    // The link ends at offset 160, and each batch has 152 bytes.
    contents[160 + 465 * 152 + 17] ^= 4;
    std::fs::write(&path, &contents).unwrap();

    let inspector = Inspector::open(ReadOnlyDisk::open(directory.path()).unwrap()).unwrap();
    assert_eq!(
        inspector.plan_salvage().unwrap().unwrap().to_string(),
        "a salvage keeps entries 1..=465 and discards readable entries 467..=2000\n\
         hint: if this log is the only copy, copy its directory first"
    );
    let extraction = inspector.extract().unwrap();
    let expected = format!(
        "readable entries: 2000\n  entries 1..=2000: certain\ngaps: 1\n  \
         {}, bytes 70840..70872: a batch header is corrupt; no entries lost\nmetadata: none",
        path.display()
    );
    assert_eq!(extraction.report().to_string(), expected);
    assert!(extraction.map(|it| it.unwrap().entry).eq(entries(1..=2000).entries));
    assert!(std::fs::read(&path).unwrap() == contents);
}

#[test]
fn an_interrupted_salvage_does_not_hide_entries_from_an_extraction() {
    let medium = closed_log(4096, 25);
    flip(&medium, FIRST, batch_of(&medium, 5).bytes.start, 0);
    let mut interrupted = 0;
    for operation in attempts() {
        let medium = medium.fork();
        medium.inject(operation, Some(OperationKind::Rename), Fault::PowerOff);
        if Inspector::open(medium.disk()).unwrap().salvage().is_ok() {
            break;
        }
        medium.crash(operation);
        interrupted += u64::from(medium.contents("SALVAGE").is_some());
        assert_eq!(readable(&extract(&medium)), [(1..=50, Certain)], "rename {operation}");
    }
    assert!(interrupted > 0);
}

#[test]
fn a_corrupt_payload_costs_only_its_entry() {
    let medium = closed_log(4096, 5);
    let payload = batch_of(&medium, 5).payloads[0].1.clone();
    flip(&medium, FIRST, payload.start + 3, 0);
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(1..=4, Certain), (6..=10, Certain)]);
    assert_eq!(gaps(&outcome), [(Cause::Payload, Missing::Range(5..=5))]);
    assert_eq!(outcome.report.gaps[0].bytes, payload);
}

#[test]
fn a_gap_makes_only_the_entries_uncertain_that_it_has_room_to_replace() {
    let (medium, mut wal) = log(options(16384), 20);
    let replacements = append(vec![entry(39, 1, 20), entry(40, 1, 20), entry(41, 1, 20)]);
    commit(&mut wal, Append { truncate_after: Some(38), metadata: metadata(1), ..replacements });
    commit(&mut wal, entries(42..=43));
    wal.close().unwrap();
    erase(&medium, &batch_of(&medium, 41));
    let outcome = extract(&medium);
    let expected = [(1..=34, MaybeDropped), (35..=40, MaybeReplaced), (42..=43, Certain)];
    assert_eq!(readable(&outcome), expected);
    assert_eq!(gaps(&outcome), [(Cause::Damage(Damage::BatchHeader), Missing::Range(41..=41))]);
    assert_eq!((outcome.report.metadata, outcome.report.metadata_certainty), (None, MaybeReplaced));
}

#[test]
fn a_later_link_restores_the_start_and_the_metadata_that_a_gap_hides() {
    let (medium, mut wal) = log(options(4096), 4);
    let _ = wal.drop_prefix(3).unwrap();
    commit(&mut wal, Append { metadata: metadata(7), ..entries(9..=9) });
    (10..=40).for_each(|index| commit(&mut wal, entries(index..=index)));
    wal.close().unwrap();
    erase(&medium, &batch_of(&medium, 9));
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(4..=8, MaybeReplaced), (10..=40, Certain)]);
    assert_eq!(
        (outcome.report.metadata, outcome.report.metadata_certainty),
        (metadata(7), Certain)
    );
}

#[test]
fn a_truncation_in_a_gap_is_inferred_from_the_segment_that_it_made_obsolete() {
    let (medium, mut wal) = log(options(4096), 11);
    commit(&mut wal, Append { truncate_after: Some(16), ..entries(17..=23) });
    let _ = wal.drop_prefix(16).unwrap();
    commit(&mut wal, entries(24..=24));
    wal.close().unwrap();
    erase(&medium, &batch_of(&medium, 23));
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(24..=24, Certain)]);
    assert_eq!(gaps(&outcome), [(Cause::Damage(Damage::BatchHeader), Missing::Range(17..=23))]);
}

#[test]
fn a_missing_segment_is_named_with_its_entries() {
    let medium = closed_log(4096, 25);
    let missing = Cause::Damage(Damage::Missing);
    let without = |file: &str| {
        let medium = medium.fork();
        assert!(medium.destroy(file));
        let outcome = extract(&medium);
        assert_eq!(outcome.report.gaps[0].path, medium.disk().path(file));
        (readable(&outcome), gaps(&outcome))
    };
    assert_eq!(without(FIRST), (vec![(19..=50, Certain)], vec![(missing, Missing::Range(1..=18))]));
    let around = vec![(1..=18, MaybeReplaced), (37..=50, Certain)];
    assert_eq!(without(SECOND), (around, vec![(missing, Missing::Range(19..=36))]));
    let newest = without("0000000000000003.wal");
    assert_eq!(newest, (vec![(1..=36, MaybeReplaced)], vec![(missing, Missing::From(37))]));
}

#[test]
fn a_foreign_segment_without_its_header_is_not_taken_for_the_log() {
    let medium = closed_log(4096, 5);
    let (other, _wal) = log(Options { log_id: Some(LogId(5)), ..options(4096) }, 5);
    medium.corrupt(FIRST, |contents| *contents = other.contents(FIRST).unwrap());
    medium.corrupt(FIRST, |contents| contents[..64].fill(0));
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), []);
    assert_eq!(gaps(&outcome), [(Cause::Damage(Damage::SegmentHeader), Missing::From(1))]);
}

#[test]
fn a_segment_of_another_log_yields_no_entries() {
    let medium = closed_log(4096, 25);
    let (other, _wal) = log(Options { log_id: Some(LogId(5)), ..options(4096) }, 25);
    medium.corrupt(SECOND, |contents| *contents = other.contents(SECOND).unwrap());
    let refused = Inspector::open(medium.disk()).unwrap().extract().map(drop);
    assert!(matches!(refused, Err(OpenError::OtherLog { .. })), "{refused:?}");
    flip(&medium, SECOND, 0, 0);
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(1..=18, MaybeReplaced), (37..=50, Certain)]);
    assert_eq!(gaps(&outcome), [(Cause::Damage(Damage::SegmentHeader), Missing::Range(19..=36))]);
}

#[test]
fn segments_of_two_versions_of_a_log_make_nothing_certain() {
    let medium = closed_log(4096, 15);
    let (other, mut wal) = log(options(4096), 0);
    (1..=30).for_each(|index| commit(&mut wal, entries(index..=index)));
    medium.corrupt(SECOND, |contents| *contents = other.contents(SECOND).unwrap());
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(1..=30, MaybeReplaced)]);
    assert_eq!(gaps(&outcome), [(Cause::Damage(Damage::Chain), Missing::Unknown)]);
}

#[test]
fn a_payload_that_imitates_a_batch_is_not_taken_for_one() {
    // The payload of entry 1 starts at offset 210. It contains batches of a log with the same id,
    // either at the very offset for which they are valid, or shifted by 8 bytes.
    let original = closed_log(4096, 3).contents(FIRST).unwrap();
    let with_imitation = |shift: usize| {
        let (medium, mut wal) = log(options(4096), 0);
        let payload = original[210 + shift..1000].to_vec();
        commit(&mut wal, append(vec![Entry::new(1, 1, 0, payload)]));
        commit(&mut wal, append(vec![entry(2, 2, 10)]));
        wal.close().unwrap();
        medium
    };
    for (shift, erased, first) in [(0, 160..192, 1), (0, 192..210, 2), (8, 160..210, 2)] {
        let medium = with_imitation(shift);
        medium.corrupt(FIRST, |contents| contents[erased].fill(0));
        let outcome = extract(&medium);
        assert_eq!(readable(&outcome), [(first..=2, Certain)]);
        assert_eq!(outcome.entries[&2].entry, entry(2, 2, 10));
    }
}

#[test]
fn an_unreadable_sector_costs_the_entries_in_it() {
    let medium = closed_log(16384, 10);
    let unreadable = Cause::Damage(Damage::Unreadable);
    let spoiled = |sector| {
        let medium = medium.fork();
        assert!(medium.spoil_sector(FIRST, sector));
        extract(&medium)
    };
    let middle = spoiled(2);
    assert_eq!(readable(&middle), [(1..=6, MaybeReplaced), (13..=20, Certain)]);
    assert_eq!(gaps(&middle), [(unreadable, Missing::Range(7..=12))]);
    let end = spoiled(5);
    assert_eq!(readable(&end), [(1..=17, MaybeReplaced)]);
    assert_eq!(
        gaps(&end),
        [(unreadable, Missing::Range(18..=18)), (unreadable, Missing::From(19))]
    );
    assert_eq!(middle.report.gaps[0].bytes, 976..1792);
    let spare = medium.fork();
    let (mut wal, _) = Wal::open(spare.disk(), options(16384), Default::default()).unwrap();
    (21..=80).for_each(|index| commit(&mut wal, entries(index..=index)));
    let done = wal.take_job().unwrap().run();
    wal.finish_job(done).unwrap();
    drop(wal);
    assert!(spare.spoil_sector(SECOND, 3));
    let unused = extract(&spare);
    assert_eq!(readable(&unused), [(1..=80, Certain)]);
    assert_eq!(gaps(&unused), [(unreadable, Missing::Nothing)]);
}

#[test]
fn a_torn_tail_is_unconfirmed_and_removes_nothing() {
    let (medium, mut wal) = log(options(4096), 3);
    commit(&mut wal, Append { truncate_after: Some(5), metadata: metadata(1), ..entries(6..=8) });
    drop(wal);
    flip(&medium, FIRST, batch_of(&medium, 8).payloads[2].1.start, 0);
    let outcome = extract(&medium);
    assert_eq!(
        readable(&outcome),
        [(1..=5, Certain), (6..=6, MaybeReplaced), (7..=7, Unconfirmed)]
    );
    let missing = [Missing::Withheld(6..=6), Missing::Range(8..=8)];
    assert_eq!(gaps(&outcome), missing.map(|missing| (Cause::TornTail, missing)));
    assert_eq!(outcome.report.metadata_certainty, Unconfirmed);
}

#[test]
fn a_floor_turns_a_short_log_into_a_gap() {
    let (medium, wal) = log(options(4096), 3);
    drop(wal);
    erase(&medium, &batch_of(&medium, 6));
    assert_eq!(gaps(&extract(&medium)), []);
    let expected = [(Cause::Damage(Damage::BelowFloor), Missing::From(5))];
    assert_eq!(gaps(&extract_with_floor(&medium, Some(6))), expected);
}

#[test]
fn a_floor_does_not_prove_a_torn_reset_or_truncation() {
    let reset = Append { reset: Some(Position::new(100, 1)), ..entries(101..=102) };
    let truncation = Append { truncate_after: Some(2), ..entries(3..=3) };
    for (index, append) in [(101, reset), (3, truncation)] {
        let (medium, mut wal) = log(options(4096), 5);
        commit(&mut wal, append);
        drop(wal);
        let Batch { file, bytes, payloads } = batch_of(&medium, index);
        // The header, the directory, a payload and the end marker.
        for offset in [bytes.start + 17, bytes.start + 40, payloads[0].1.start, bytes.end - 1] {
            let medium = medium.fork();
            flip(&medium, &file, offset, 0);
            let outcome = extract_with_floor(&medium, Some(5));
            assert_eq!(outcome.report, extract(&medium).report, "entry {index}, byte {offset}");
            let before = outcome.entries.into_values().take(10).map(|it| it.entry);
            assert!(before.eq(entries(1..=10).entries), "entry {index}, byte {offset}");
        }
    }
}

#[test]
fn replacements_in_a_torn_tail_are_reported_as_withheld() {
    let (medium, mut wal) = log(options(4096), 3);
    let replacements = append(vec![entry(5, 1, 20), entry(6, 1, 20)]);
    commit(&mut wal, Append { truncate_after: Some(4), ..replacements });
    drop(wal);
    flip(&medium, FIRST, batch_of(&medium, 6).bytes.start + 17, 0);
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(1..=4, Certain), (5..=6, MaybeReplaced)]);
    let missing = [Missing::Nothing, Missing::Withheld(5..=6)];
    assert_eq!(gaps(&outcome), missing.map(|missing| (Cause::TornTail, missing)));
}

#[test]
fn a_gap_with_room_for_replacements_reports_an_unknown_loss() {
    let (medium, mut wal) = log(options(16384), 20);
    let replacements = append(vec![entry(39, 1, 20), entry(40, 1, 20)]);
    commit(&mut wal, Append { truncate_after: Some(38), ..replacements });
    wal.close().unwrap();
    erase(&medium, &batch_of(&medium, 40));
    assert_eq!(gaps(&extract(&medium)), [(Cause::Damage(Damage::BatchHeader), Missing::Unknown)]);
}

#[test]
fn corrupt_padding_is_reported_and_costs_nothing() {
    let medium = closed_log(4096, 5);
    flip(&medium, FIRST, batch_of(&medium, 5).bytes.end - 1, 0);
    let outcome = extract(&medium);
    assert_eq!(readable(&outcome), [(1..=10, Certain)]);
    assert_eq!(gaps(&outcome), [(Cause::Padding, Missing::Nothing)]);
}

#[test]
fn a_salvage_that_discards_nothing_readable_does_not_suggest_a_copy() {
    let medium = closed_log(4096, 5);
    erase(&medium, &batch_of(&medium, 10));
    let plan = Inspector::open(medium.disk()).unwrap().plan_salvage().unwrap().unwrap();
    assert_eq!(plan.to_string(), "a salvage keeps entries 1..=8");
}

#[test]
fn a_transient_io_error_is_never_reported_as_a_gap() {
    // The log has more segments than the file cache keeps open. Its torn tail needs a second pass.
    let (medium, wal) = log(options(4096), 310);
    drop(wal);
    let last = batch_of(&medium, 620);
    flip(&medium, &last.file, last.bytes.start + 17, 0);
    let probe = medium.fork();
    let expected = extract(&probe).report;
    for (kind, fault) in
        [(OperationKind::Open, Fault::Error(24)), (OperationKind::Read, Fault::EIO)]
    {
        let mut errors = 0;
        let calls = sweep::sample(0..probe.count(Some(kind)), 5);
        for (at, run) in calls.flat_map(|at| [(at, 1), (at, 2)]) {
            let medium = medium.fork();
            let inspector = Inspector::open(medium.disk()).unwrap();
            (at..at + run).for_each(|after| medium.inject(after, Some(kind), fault));
            match inspector.extract() {
                Ok(it) => assert_eq!(*it.report(), expected, "{run} x {kind:?} from {at}"),
                Err(OpenError::Io(_)) => errors += 1,
                Err(error) => panic!("{run} x {kind:?} from {at}: {error}"),
            }
        }
        assert!(errors > 0);
    }
}

#[test]
fn a_bad_sector_is_not_read_again_for_every_entry_before_it() {
    const BAD: u64 = 1000 * SECTOR_BYTES;
    let medium = closed_log(1 << 20, 2500);
    assert!(medium.spoil_sector(FIRST, BAD / SECTOR_BYTES));
    medium.record_operations();
    assert!(extract(&medium).report.entry_count() >= 4990);
    let reads = medium.operations().into_iter().filter(|it| it.kind == OperationKind::Read);
    let failed = reads.filter(|it| it.offset < BAD + SECTOR_BYTES && BAD < it.offset + it.bytes);
    let failed = failed.count();
    assert!(failed <= 60, "{failed} reads failed");
}

#[test]
fn data_that_changes_after_the_report_is_an_error_and_the_iteration_continues() {
    let medium = closed_log(4096, 25);
    let payload = batch_of(&medium, 30).payloads[1].1.start;
    let inspector = Inspector::open(medium.disk()).unwrap();
    let extraction = inspector.extract().unwrap();
    flip(&medium, SECOND, payload, 0);
    // The reader retries a failed read once without read-ahead.
    (0..2).for_each(|after| medium.inject(after, Some(OperationKind::Read), Fault::EIO));
    let (entries, errors): (Vec<_>, Vec<_>) = extraction.partition(Result::is_ok);
    assert!(
        matches!(errors[..], [Err(ReadError::Io(_)), Err(ReadError::Lost { .. })]),
        "{errors:?}"
    );
    let indexes = entries.into_iter().map(|it| it.unwrap().entry.index);
    assert!(indexes.eq((19..=50).filter(|index| *index != 30)));
}

#[test]
fn any_damage_is_read_in_linear_time() {
    const BYTES: u64 = 4 << 20;
    // Without syncs no header is a proof, so a search for one would run to the end of the file.
    let (medium, wal) = log(Options { fsync: Fsync::UnsafeNever, ..options(BYTES) }, 12_000);
    drop(wal);
    let batches = batches(&medium);
    let check = |expected: u64, damage: &dyn Fn(&mut Vec<u8>)| {
        let medium = medium.fork();
        medium.corrupt(FIRST, damage);
        medium.record_operations();
        assert_eq!(extract(&medium).report.entry_count(), expected);
        let reads = medium.operations().into_iter().filter(|it| it.kind == OperationKind::Read);
        let bytes: u64 = reads.map(|read| read.bytes).sum();
        assert!(bytes <= 10 * BYTES, "{bytes} bytes were read");
    };
    check(0, &|contents| {
        let mut random = Random::new(1);
        contents[160..].fill_with(|| random.draw() as u8);
    });
    // After a corrupt header, the whole file consists of valid rows of empty entries.
    check(0, &|contents| {
        contents[160..].fill(0);
        contents[192..].iter_mut().step_by(18).for_each(|kind| *kind = 5);
    });
    check(12_000, &|contents| {
        for batch in batches.iter().skip(1).step_by(2) {
            contents[batch.bytes.start as usize..][..40].fill(0xff);
        }
    });
}
