//! A read-only parser of etcd's write-ahead log, which trusts nothing in its files.
//!
//! ```text
//! frame    u64, little endian: a record's size; with the top bit, the top byte is its padding
//! record   protobuf: type, CRC-32C of the data of all records so far, data
//! ```
//!
//! A frame of size 0 ends a segment, which is preallocated with zeros.

#![allow(missing_docs, reason = "the fields of the messages have the names of etcd's")]

#[cfg(test)]
mod tests;

use std::io::{self, Read, Seek};

use bytes::Bytes;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint};

const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const HARD_STATE: i64 = 3;
const CHECKSUM: i64 = 4;
const SNAPSHOT: i64 = 5;

/// The type of an entry that has a request.
pub const NORMAL: i32 = 0;

const FRAME_BYTES: u64 = 8;
const SECTOR_BYTES: u64 = 512;
/// etcd recommends at most 10 MiB for a request.
const RECORD_BYTES_MAX: u64 = 256 << 20;
/// A smaller record is read faster than it is skipped.
const SKIPPED_BYTES_MIN: u64 = 16 << 10;
/// No log reaches this index or term, and counting on from one could overflow.
const COUNTER_MAX: u64 = 1 << 62;

/// The reason why a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A segment violates the format.
    #[error("{what} at offset {offset}")]
    Corrupt { offset: u64, what: &'static str },
    /// The segments are intact, but do not make up a log.
    #[error("{0}")]
    Incomplete(String),
}

/// The contents of a frame.
#[derive(Message)]
pub struct Record {
    #[prost(int64, tag = "1")]
    pub kind: i64,
    #[prost(uint32, tag = "2")]
    pub checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

/// Whose log it is.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Metadata {
    #[prost(uint64, tag = "1")]
    pub member: u64,
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// An entry of the Raft log.
#[derive(Clone, PartialEq, Message)]
pub struct EtcdEntry {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// Raft's durable state.
#[derive(Clone, Copy, Message)]
pub struct HardState {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub commit: u64,
}

/// The position of a snapshot that the member has taken or received.
#[derive(Clone, Message)]
pub struct Snapshot {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// etcd 3.4 has it only in the snapshot's file.
    #[prost(message, optional, tag = "3")]
    pub members: Option<ConfState>,
}

/// The IDs of the members.
#[derive(Clone, Message)]
pub struct ConfState {
    #[prost(uint64, repeated, tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    pub learners: Vec<u64>,
}

/// What etcd would restart with.
#[derive(Debug)]
pub struct Log {
    pub metadata: Metadata,
    pub state: HardState,
    /// The last snapshot that is known to be committed. A new log has one at index 0.
    pub snapshot: Snapshot,
    /// All entries after it. Requests that the database has applied have no data, unless the
    /// reader was told to [keep](Reader::keeping) it.
    pub entries: Vec<EtcdEntry>,
    /// The changes of the members up to the snapshot, as far as the log still has them.
    pub earlier_changes: Vec<EtcdEntry>,
}

impl Log {
    /// The term and the index of the last entry.
    pub fn end(&self) -> (u64, u64) {
        self.entries
            .last()
            .map_or((self.snapshot.term, self.snapshot.index), |it| (it.term, it.index))
    }

    /// The term of the last entry up to `index`. It is 0 if a snapshot has replaced that entry.
    pub fn term_through(&self, index: u64) -> u64 {
        let entries = self.entries.iter().map(|entry| (entry.index, entry.term));
        let known = [(self.snapshot.index, self.snapshot.term)].into_iter().chain(entries);
        known.take_while(|(at, _)| *at <= index).last().map_or(0, |(_, term)| term)
    }
}

/// Reads the segments of one log, oldest first.
#[derive(Debug, Default)]
pub struct Reader {
    applied: u64,
    keeps: Option<fn(&Bytes) -> bool>,
    /// `None` before the first record.
    checksum: Option<u32>,
    metadata: Option<Metadata>,
    state: HardState,
    /// The number of records so far. Snapshots and entries are kept with theirs.
    records: u64,
    snapshots: Vec<(u64, Snapshot)>,
    /// The indexes are consecutive.
    entries: Vec<(u64, EtcdEntry)>,
}

impl Reader {
    /// `applied` is the last entry that the database has applied.
    pub fn new(applied: u64) -> Reader {
        Reader { applied, ..Reader::default() }
    }

    /// Keeps the data of the applied requests for which `keeps` returns true.
    pub fn keeping(self, keeps: fn(&Bytes) -> bool) -> Reader {
        Reader { keeps: Some(keeps), ..self }
    }

    /// Reads the next segment. The last one may end with a torn write or with garbage, which etcd
    /// has not synced and so has not acknowledged.
    pub fn read_segment(
        &mut self,
        mut input: impl Read + Seek,
        is_last: bool,
    ) -> Result<(), Error> {
        let mut offset = 0;
        loop {
            let corrupt = move |what| Error::Corrupt { offset, what };
            let torn = |what| if is_last { Ok(()) } else { Err(corrupt(what)) };
            let frame = match <[u8; 8]>::try_from(read_at_most(&mut input, FRAME_BYTES)?) {
                Ok(frame) => u64::from_le_bytes(frame),
                Err(partial) if partial.is_empty() => return Ok(()),
                Err(_) => return torn("truncated frame"),
            };
            let (bytes, padding) = sizes(frame);
            if frame == 0 {
                return Ok(());
            }
            if bytes > RECORD_BYTES_MAX || !(bytes + padding).is_multiple_of(FRAME_BYTES) {
                let rest = read_at_most(&mut input, RECORD_BYTES_MAX)?.into();
                let what = "invalid size of a record";
                return if self.has_records(&rest) { Err(corrupt(what)) } else { torn(what) };
            }
            // In the last segment, a damaged checksum could make the next record look torn.
            let may_skip = !is_last && bytes >= SKIPPED_BYTES_MIN;
            if may_skip && self.skip_applied(&mut input, bytes, padding)? {
                offset += FRAME_BYTES + bytes + padding;
                continue;
            }
            let padded = Bytes::from(read_at_most(&mut input, bytes + padding)?);
            if (padded.len() as u64) < bytes + padding {
                let what = "truncated record";
                let is_damaged = (padded.len() as u64) < bytes && self.has_records(&padded);
                return if is_damaged { Err(corrupt(what)) } else { torn(what) };
            }
            match self.verify(padded.slice(..bytes as usize)) {
                Some(record) => self.add(record).map_err(corrupt)?,
                None if self.starts_with_record(&padded) => {
                    return Err(corrupt("invalid size of a record"));
                }
                None if has_empty_sector(offset + FRAME_BYTES, &padded) => {
                    return torn("zeroed record");
                }
                None => return Err(corrupt("checksum mismatch")),
            }
            offset += FRAME_BYTES + bytes + padding;
        }
    }

    /// Skips a record of this size, if it is a put or a transaction that the database has applied.
    /// With large values, such records can be as large as the whole database.
    ///
    /// Its checksum is not verified, so its term and index must follow from the previous entry.
    /// They decide which member has the latest data.
    fn skip_applied(
        &mut self,
        input: &mut (impl Read + Seek),
        bytes: u64,
        padding: u64,
    ) -> io::Result<bool> {
        const PUT: u32 = 4;
        const TXN: u32 = 6;
        let head = read_at_most(input, 128)?;
        let mut unread = head.as_slice();
        let record = leading_numbers(&mut unread);
        let data_bytes = bytes - (head.len() - unread.len()) as u64;
        let record = record.filter(|(.., length)| *length == data_bytes);
        let skipped = match (record, leading_numbers(&mut unread), leading_numbers(&mut unread)) {
            (
                Some(([2, checksum, _], 3, _)),
                Some(([0, term, index], 4, _)),
                Some((_, PUT | TXN, _)),
            ) if index <= self.applied && self.successor() == Some((term, index)) => {
                (self.checksum, self.records) = (Some(checksum as u32), self.records + 1);
                self.add_entry(EtcdEntry { kind: NORMAL, term, index, data: Bytes::new() });
                bytes + padding
            }
            _ => 0,
        };
        input.seek_relative(skipped.cast_signed() - head.len() as i64).map(|()| skipped > 0)
    }

    /// The term and the index of the next entry, unless the leader changes or sends a snapshot.
    fn successor(&self) -> Option<(u64, u64)> {
        let (_, last) = self.entries.last()?;
        let is_current = self.snapshots.last().is_none_or(|(_, it)| it.index <= last.index);
        is_current.then_some((last.term, last.index + 1))
    }

    /// Whether the bytes after an invalid frame continue the log. If so, they may have
    /// acknowledged entries.
    fn has_records(&self, rest: &Bytes) -> bool {
        // Small records, such as hard states, are frequent, and bound the time of the search.
        self.starts_with_record(rest)
            || (0..rest.len()).step_by(FRAME_BYTES as usize).any(|at| {
                let pair = || {
                    let (record, next) = record_at(rest, at)?;
                    let ([_, checksum, _], ..) =
                        leading_numbers(&mut record.get(..16).unwrap_or(record))?;
                    let (second, _) = record_at(rest, next)?;
                    let second = Some(second).filter(|it| it.len() <= SECTOR_BYTES as usize)?;
                    Some(follows(checksum as u32, &Record::decode(second).ok()?))
                };
                pair() == Some(true)
            })
    }

    /// Whether the bytes after a frame start with the next record, whatever its declared size.
    fn starts_with_record(&self, rest: &Bytes) -> bool {
        let (mut first, mut fields) = (Record::default(), rest.clone());
        let is_complete = (0..3).all(|_| {
            let field = decode_key(&mut fields).and_then(|(tag, wire_type)| {
                first.merge_field(tag, wire_type, &mut fields, DecodeContext::default())
            });
            field.is_ok()
        });
        is_complete && self.checksum.is_some_and(|checksum| follows(checksum, &first))
    }

    fn verify(&mut self, encoded: Bytes) -> Option<Record> {
        let record = Record::decode(encoded).ok().filter(|record| record.kind != 0)?;
        let expected = match (record.kind, self.checksum) {
            // Earlier segments may have been purged.
            (CHECKSUM, known) => known.unwrap_or(record.checksum),
            (_, known) => crc32c::crc32c_append(known?, &record.data),
        };
        (record.checksum == expected).then(|| {
            self.checksum = Some(expected);
            record
        })
    }

    fn add(&mut self, Record { kind, data, .. }: Record) -> Result<(), &'static str> {
        const INVALID: &str = "invalid record";
        let is_possible = |counters: [u64; 2]| counters.iter().all(|it| *it <= COUNTER_MAX);
        self.records += 1;
        match kind {
            METADATA => {
                let metadata = Metadata::decode(data).map_err(|_| INVALID)?;
                if *self.metadata.get_or_insert(metadata) != metadata {
                    return Err("segment of another member");
                }
            }
            ENTRY => {
                let entry =
                    EtcdEntry::decode(data).ok().filter(|it| is_possible([it.term, it.index]));
                // No checksum covers the type of a record. A hard state would have no data.
                let entry = entry.filter(|it| it.kind == NORMAL || !it.data.is_empty());
                self.add_entry(entry.ok_or(INVALID)?);
            }
            HARD_STATE => {
                // An entry would have data, or the type 0 in the place of the term.
                let has_data = leading_numbers(&mut &data[..]).is_some();
                let state = HardState::decode(data).ok();
                let state = state.filter(|it| !has_data && (it.term > 0 || it.commit == 0));
                self.state = state.filter(|it| is_possible([it.term, it.commit])).ok_or(INVALID)?;
            }
            SNAPSHOT => {
                let snapshot =
                    Snapshot::decode(data).ok().filter(|it| is_possible([it.term, it.index]));
                self.snapshots.push((self.records, snapshot.ok_or(INVALID)?));
            }
            CHECKSUM => {}
            _ => return Err("unknown type of record"),
        }
        Ok(())
    }

    /// A repeated index replaces that entry and all later ones. A skipped index follows a received
    /// snapshot, which `finish` checks.
    fn add_entry(&mut self, mut entry: EtcdEntry) {
        let first = self.entries.first().map_or(0, |(_, first)| first.index);
        let kept = entry.index.checked_sub(first).filter(|kept| *kept <= self.entries.len() as u64);
        self.entries.truncate(kept.unwrap_or(0) as usize);
        let is_applied = entry.kind == NORMAL && entry.index <= self.applied;
        if is_applied && !self.keeps.is_some_and(|keeps| keeps(&entry.data)) {
            entry.data = Bytes::new();
        }
        self.entries.push((self.records, entry));
    }

    /// The log after the last segment.
    pub fn finish(self) -> Result<Log, Error> {
        let Reader { metadata, state, mut snapshots, mut entries, .. } = self;
        let incomplete = |what: &str| Error::Incomplete(what.to_owned());
        let metadata = metadata.ok_or_else(|| incomplete("it does not name its member"))?;
        // After a crash, a received snapshot may be recorded without the state that commits it.
        snapshots.retain(|(_, snapshot)| snapshot.index <= state.commit);
        let newest = snapshots.into_iter().max_by_key(|(_, snapshot)| snapshot.index);
        let (written, snapshot) =
            newest.ok_or_else(|| incomplete("its first segment is missing"))?;
        // A received snapshot replaces a log that conflicts with it, also beyond its index.
        let conflicts =
            entries.iter().any(|(_, it)| it.index == snapshot.index && it.term != snapshot.term);
        let earlier =
            entries.iter().filter(|(_, it)| it.kind != NORMAL && it.index <= snapshot.index);
        let earlier_changes = earlier.map(|(_, entry)| entry.clone()).collect();
        entries
            .retain(|(number, it)| it.index > snapshot.index && (!conflicts || *number > written));
        let entries = Vec::from_iter(entries.into_iter().map(|(_, entry)| entry));
        if let Some(first) = entries.first().filter(|first| first.index != snapshot.index + 1) {
            let (from, to) = (snapshot.index + 1, first.index - 1);
            return Err(incomplete(&format!("the entries {from} to {to} are missing")));
        }
        let log = Log { metadata, state, snapshot, entries, earlier_changes };
        match log.end() {
            (_, last) if last < state.commit => Err(incomplete(&format!(
                "it ends at entry {last}, but entry {} is committed",
                state.commit
            ))),
            _ => Ok(log),
        }
    }
}

/// Whether `record` continues the checksum of the record before it.
fn follows(checksum: u32, record: &Record) -> bool {
    !record.data.is_empty() && crc32c::crc32c_append(checksum, &record.data) == record.checksum
}

/// Reads the fields 1 to 3 of a message as numbers, up to the contents of its first other field.
/// Also returns the tag and the length of that field.
fn leading_numbers(message: &mut &[u8]) -> Option<([u64; 3], u32, u64)> {
    let mut numbers = [0; 3];
    loop {
        let ((tag, wire_type), number) = (decode_key(message).ok()?, decode_varint(message).ok()?);
        match wire_type {
            WireType::Varint => *numbers.get_mut(tag as usize - 1)? = number,
            WireType::LengthDelimited => return Some((numbers, tag, number)),
            _ => return None,
        }
    }
}

/// The size and the padding of the record after a frame.
fn sizes(frame: u64) -> (u64, u64) {
    (frame << 8 >> 8, (frame >> 63) * (frame >> 56 & 7))
}

/// The bytes of the record whose frame is at this offset, and the offset of the next frame.
fn record_at(segment: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let (frame, rest) = segment.get(at..)?.split_first_chunk()?;
    let (bytes, padding) = sizes(u64::from_le_bytes(*frame));
    Some((rest.get(..usize::try_from(bytes).ok()?)?, at + (FRAME_BYTES + bytes + padding) as usize))
}

/// The buffer grows with the input, so a false size takes no memory.
fn read_at_most(input: &mut impl Read, bytes: u64) -> io::Result<Vec<u8>> {
    let mut buffer = Vec::with_capacity(bytes.min(1 << 20) as usize);
    input.take(bytes).read_to_end(&mut buffer).map(|_| buffer)
}

/// Whether the part of `data` in some sector is all zeros, as after a write that did not reach it.
fn has_empty_sector(offset: u64, data: &[u8]) -> bool {
    let head_bytes = (SECTOR_BYTES - offset % SECTOR_BYTES).min(data.len() as u64);
    let (head, rest) = data.split_at(head_bytes as usize);
    let mut parts = [head].into_iter().chain(rest.chunks(SECTOR_BYTES as usize));
    parts.any(|part| part.iter().all(|byte| *byte == 0))
}
