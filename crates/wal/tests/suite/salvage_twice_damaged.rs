//! A salvage of a log that is damaged in a second way, or whose newest segment is full.

use wal::sim_disk::{Fate, Fault, SimDisk};
use wal::{Inspector, OpenChecks, OpenError, Position, Wal};

use crate::bounded::attempts;
use crate::harness::options;
use crate::sample::{SEGMENT_BYTES, append, entry, log_end};

/// The offset of a segment's link.
const LINK: usize = 64;

fn write(wal: &mut Wal, bytes: usize) {
    let _ = wal.stage(append(vec![entry(wal.last().index + 1, 1, bytes)])).unwrap();
    let _ = wal.commit().unwrap();
}

/// A log of four segments, whose last entry has `last_bytes`.
fn four_segments(last_bytes: usize) -> SimDisk {
    let medium = SimDisk::new();
    let mut wal = Wal::create(medium.disk(), options(SEGMENT_BYTES)).unwrap();
    while wal.segment_count() < 4 {
        write(&mut wal, 900);
    }
    write(&mut wal, 900);
    write(&mut wal, last_bytes);
    medium
}

fn salvage(medium: &SimDisk) -> Result<(Position, Position), OpenError> {
    Inspector::open(medium.disk())?.salvage().map(|left| (left.start, left.last))
}

#[test]
fn a_link_that_can_be_rebuilt_costs_no_entries_after_a_missing_first_segment() {
    let base = four_segments(100);
    let files = base.files();
    assert!(base.destroy(&files[0]));
    let expected = salvage(&base.fork()).unwrap();
    for damaged in [&files[2..3], &files[3..4], &files[2..4]] {
        let medium = base.fork();
        for file in damaged {
            medium.corrupt(file, |bytes| bytes[LINK + 9] ^= 1);
        }
        assert_eq!(salvage(&medium).unwrap(), expected, "{damaged:?}");
    }
}

#[test]
fn a_full_segment_can_be_sealed_after_a_salvage() {
    for last_bytes in (600..=1024).step_by(4) {
        let medium = four_segments(last_bytes);
        assert!(medium.destroy(&medium.files()[0]));
        salvage(&medium).unwrap();
        let open = || Wal::open(medium.disk(), options(SEGMENT_BYTES), OpenChecks::default());
        let mut wal = open().unwrap().0;
        write(&mut wal, 900);
        let last = wal.last();
        drop(wal);
        assert_eq!(open().unwrap().0.last(), last, "{last_bytes}");
    }
}

#[test]
fn a_resumed_salvage_does_not_use_a_prepared_file_whose_last_batch_is_corrupt() {
    let base = four_segments(100);
    base.corrupt(&base.files()[2], |bytes| {
        // The directory of a batch ends just before its payload.
        let payload = bytes.windows(8).position(|it| it == b"entry 6 ").unwrap();
        bytes[payload - 2] ^= 1;
    });
    let expected = salvage(&base.fork()).unwrap();
    let mut resumed = 0;
    for step in attempts() {
        let medium = base.fork();
        medium.inject(step, None, Fault::PowerOff);
        if salvage(&medium).is_ok() {
            break;
        }
        medium.crash_with(|_| Fate::Keep);
        let files = medium.files();
        let prepared = files.iter().find(|file| file.ends_with("3-salvage.wal.tmp"));
        let Some(prepared) = prepared.filter(|_| files.iter().any(|it| it == "SALVAGE")) else {
            continue;
        };
        let end = log_end(&medium, prepared) as usize;
        medium.corrupt(prepared, |bytes| bytes[end - 100] ^= 1);
        assert_eq!(salvage(&medium).unwrap(), expected, "step {step}");
        resumed += 1;
    }
    assert!(resumed > 0);
}
