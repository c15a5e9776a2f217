//! Reads arbitrary bytes, and arbitrary records with valid checksums, as etcd's write-ahead log.

#![no_main]

use etcdfile::wal;
use prost::Message;

/// Each record is a byte for its type, a byte for its length, and its data. The type 4, a checksum,
/// starts a segment. The fuzzer could not guess a checksum.
fn framed(mut data: &[u8]) -> Vec<Vec<u8>> {
    let (mut segments, mut checksum) = (vec![Vec::new()], 0);
    while let [kind, length, rest @ ..] = data {
        let (payload, after) = rest.split_at(rest.len().min(usize::from(*length)));
        let kind = i64::from(kind % 7);
        data = after;
        if kind == 4 && !segments[0].is_empty() {
            segments.push(Vec::new());
        }
        checksum = crc32c::crc32c_append(checksum, payload);
        let record = wal::Record { kind, checksum, data: payload.to_vec().into() }.encode_to_vec();
        let last = segments.len() - 1;
        segments[last].extend((record.len() as u64).to_le_bytes().into_iter().chain(record));
    }
    segments
}

fn read(segments: &[Vec<u8>], applied: u64) -> Result<wal::Log, wal::Error> {
    let mut reader = wal::Reader::new(applied);
    for (number, segment) in segments.iter().enumerate() {
        reader.read_segment(std::io::Cursor::new(&segment[..]), number + 1 == segments.len())?;
    }
    reader.finish()
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    for segments in [vec![data.to_vec()], framed(data)] {
        let Ok(log) = read(&segments, data.len() as u64 % 4) else { continue };
        let indexes = log.entries.iter().map(|entry| entry.index);
        assert!(indexes.eq(log.snapshot.index + 1..=log.end().1), "the log must have no gap");
        assert!(log.state.commit <= log.end().1, "no committed entry may be missing");
    }
});
