//! The parser of etcd's log, on generated logs. `tests/system/takeover.rs` and the
//! interop suite `takeover` use the directories of a real etcd.

use std::io::Cursor;

use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;

use super::{Error, EtcdEntry, HardState, Log, Metadata, Reader, Record, Snapshot};

/// Writes segments as etcd does.
#[derive(Default)]
struct Writer {
    segments: Vec<Vec<u8>>,
    checksum: u32,
    applied: u64,
}

impl Writer {
    fn new() -> Writer {
        let mut writer = Writer::default();
        writer.cut();
        writer.snapshot(0, 0);
        writer
    }

    fn record(&mut self, kind: i64, data: Vec<u8>) {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let record = Record { kind, checksum: self.checksum, data: data.into() }.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
        let segment = self.segments.last_mut().unwrap();
        segment.extend((flags | record.len() as u64).to_le_bytes());
        segment.extend(record.into_iter().chain(vec![0; padding]));
    }

    fn cut(&mut self) {
        self.segments.push(Vec::new());
        self.record(4, Vec::new());
        self.record(1, Metadata { member: 7, cluster: 9 }.encode_to_vec());
    }

    fn entry(&mut self, term: u64, index: u64, bytes: usize) -> EtcdEntry {
        let entry = EtcdEntry { kind: 0, term, index, data: vec![0xaa; bytes].into() };
        self.record(2, entry.encode_to_vec());
        entry
    }

    fn commit(&mut self, commit: u64) {
        self.record(3, HardState { term: 1, commit }.encode_to_vec());
    }

    fn snapshot(&mut self, term: u64, index: u64) {
        self.record(5, Snapshot { index, term, members: None }.encode_to_vec());
    }

    fn read(&self) -> Result<Log, Error> {
        let mut reader = Reader::new(self.applied);
        for (number, segment) in self.segments.iter().enumerate() {
            reader.read_segment(Cursor::new(segment), number + 1 == self.segments.len())?;
        }
        reader.finish()
    }
}

/// Each step replaces some entries with one, and may start a new segment first.
fn steps() -> impl Strategy<Value = Vec<(usize, usize, bool)>> {
    let replaced = prop_oneof![4 => Just(0), 1 => 1..4_usize];
    vec((replaced, 0..1500_usize, proptest::bool::weighted(0.1)), 1..30)
}

/// Returns the entries after each step.
fn write(steps: &[(usize, usize, bool)]) -> (Writer, Vec<Vec<EtcdEntry>>) {
    let (mut writer, mut logs) = (Writer::new(), vec![Vec::new()]);
    for (term, &(replaced, bytes, cuts)) in (1..).zip(steps) {
        let mut log: Vec<EtcdEntry> = logs.last().unwrap().clone();
        log.truncate(log.len().saturating_sub(replaced));
        if cuts {
            writer.cut();
        }
        log.push(writer.entry(term, log.len() as u64 + 1, bytes));
        logs.push(log);
    }
    (writer, logs)
}

proptest! {
    #[test]
    fn a_torn_write_loses_only_the_end(
        steps in steps(),
        end: prop::sample::Index,
        is_zeroed: bool,
    ) {
        let (mut writer, logs) = write(&steps);
        prop_assert_eq!(&writer.read().unwrap().entries, logs.last().unwrap());
        let (is_first, last) = (writer.segments.len() == 1, writer.segments.last_mut().unwrap());
        let kept = end.index(last.len()).max(usize::from(is_first) * 512);
        last.truncate(if is_zeroed { kept / 512 * 512 } else { kept });
        last.extend(vec![0; if is_zeroed { 4096 } else { 0 }]);
        prop_assert!(logs.contains(&writer.read().unwrap().entries));
    }

    #[test]
    fn a_flipped_bit_before_the_last_segment_never_changes_the_log(
        steps in steps(),
        places: [prop::sample::Index; 2],
        bit in 0..8_u8,
    ) {
        let (mut writer, logs) = write(&steps);
        let segments = writer.segments.len();
        writer.cut();
        let segment = &mut writer.segments[places[0].index(segments)];
        *places[1].get_mut(segment) ^= 1_u8 << bit;
        if let Ok(log) = writer.read() {
            prop_assert_eq!(&log.entries, logs.last().unwrap());
        }
    }
}

#[test]
fn a_flipped_bit_does_not_turn_an_entry_into_a_hard_state_or_back() {
    let entry = |kind, data: &'static str| EtcdEntry { kind, term: 2, index: 1, data: data.into() };
    for (flipped_kind, data) in [
        (3, entry(0, "").encode_to_vec()),
        (3, entry(0, "request").encode_to_vec()),
        (3, entry(1, "change of the members").encode_to_vec()),
        (2, HardState { term: 1, commit: 1 }.encode_to_vec()),
    ] {
        let mut writer = Writer::new();
        writer.entry(1, 1, 10);
        writer.record(flipped_kind, data);
        assert!(matches!(writer.read(), Err(Error::Corrupt { what: "invalid record", .. })));
    }
}

#[test]
fn a_gap_is_an_error_unless_a_committed_snapshot_covers_it() {
    let mut writer = Writer::new();
    writer.entry(1, 1, 0);
    writer.snapshot(2, 5);
    assert_eq!(writer.read().unwrap().end(), (1, 1));
    writer.entry(2, 6, 0);
    assert_eq!(writer.read().unwrap_err().to_string(), "the entries 1 to 5 are missing");
    writer.commit(5);
    assert_eq!(writer.read().unwrap().end(), (2, 6));
    writer.commit(7);
    assert_eq!(
        writer.read().unwrap_err().to_string(),
        "it ends at entry 6, but entry 7 is committed"
    );
}

#[test]
fn a_received_snapshot_replaces_a_longer_log_of_another_term() {
    for (term, end) in [(1, (1, 4)), (2, (2, 3))] {
        let mut writer = Writer::new();
        (1..=4).for_each(|index| drop(writer.entry(1, index, 0)));
        writer.snapshot(term, 3);
        writer.commit(3);
        assert_eq!(writer.read().unwrap().end(), end);
    }
}

#[test]
fn a_missing_segment_is_an_error() {
    let (mut writer, _) = write(&[(0, 1, false), (0, 1, true), (0, 1, true)]);
    writer.segments.remove(1);
    assert_eq!(writer.read().unwrap_err().to_string(), "checksum mismatch at offset 0");
}

#[test]
fn garbage_ends_the_log_unless_records_follow_it() {
    let written = || {
        let mut writer = Writer::new();
        writer.entry(1, 1, 700);
        let frame = writer.segments[0].len();
        writer.entry(1, 2, 700);
        (writer, frame)
    };
    for garbage in [&[0xff; 100][..], b"some text at the end", &[3, 0, 0, 0, 0, 0, 0, 0, 1]] {
        let (mut writer, _) = written();
        writer.segments[0].extend(garbage.iter().chain(&[0; 4096]));
        assert_eq!(writer.read().unwrap().end(), (1, 2));
    }
    for byte in [1, 2, 5] {
        let (mut writer, frame) = written();
        writer.segments[0].extend([0; 8192]);
        writer.segments[0][frame + byte] ^= 8;
        assert!(writer.read().is_err(), "the last record has lost only its frame");
    }
    let (mut writer, frame) = written();
    writer.entry(1, 3, 700);
    writer.commit(3);
    writer.segments[0][frame..][..512].fill(0xff);
    assert!(writer.read().is_err());
}

/// An empty entry and two large puts, and the offset of the first put. Another segment follows.
fn large_puts() -> (Writer, usize) {
    let mut writer = Writer::new();
    writer.entry(3, 1, 0);
    let offset = writer.segments[0].len();
    let put = [&[8, 1, 4 << 3 | 2, 0x80, 0x80, 2][..], &[7; 32 << 10]].concat();
    for index in [2, 3] {
        let entry = EtcdEntry { kind: 0, term: 3, index, data: put.clone().into() };
        writer.record(2, entry.encode_to_vec());
    }
    writer.cut();
    (writer, offset)
}

#[test]
fn a_large_put_is_read_only_if_the_database_lacks_it() {
    let (mut writer, offset) = large_puts();
    writer.segments[0][offset + 1000] ^= 1;
    assert!(writer.read().is_err());
    writer.applied = 2;
    let is_read = writer.read().unwrap().entries.into_iter().map(|entry| !entry.data.is_empty());
    assert_eq!(Vec::from_iter(is_read), [false, false, true]);
}

#[test]
fn a_flipped_bit_in_a_skipped_put_does_not_move_the_end_of_the_log() {
    for applied in [2, 3] {
        let (mut writer, first) = large_puts();
        let last = first + (writer.segments[0].len() - first) / 2;
        writer.applied = applied;
        for bit in last * 8..(last + 40) * 8 {
            writer.segments[0][bit / 8] ^= 1 << (bit % 8);
            if let Ok(log) = writer.read() {
                assert_eq!(log.end(), (3, 3), "bit {bit}");
                assert!(applied == 3 || !log.entries[2].data.is_empty(), "bit {bit}");
            }
            writer.segments[0][bit / 8] ^= 1 << (bit % 8);
        }
    }
}
