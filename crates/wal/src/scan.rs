//! Scans one segment batch by batch. The result is the segment's valid prefix, the log state after
//! that prefix, and the offset below which the segment proves its data durable.
//!
//! A scan does not decide whether an invalid batch is corruption or a torn tail. That depends on
//! proof from later segments, and is left to `open::classify`.

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, Before, batch_bytes, is_padding};
use crate::checked_reader::CheckedReader;
use crate::entry::Position;
use crate::error::{Damage, Failure};
use crate::index::Extents;
use crate::record::{Link, Row, Rows};
use crate::search::search;
use crate::segment::SEGMENT_HEADER_BYTES;
use crate::segment_state::SegmentState;
use crate::source::Source;

/// How much of a segment is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Only batch headers and directories are read.
    Directories,
    /// Payloads and padding are also verified.
    Payloads,
}

/// Where a scan begins.
#[derive(Clone, Debug)]
pub(crate) enum Begin {
    /// At the link that is stored in the segment.
    Link,
    /// After a corrupt link that was reconstructed from the previous segment.
    Given { link: Link, end: u64, crc: u32, previous_crc: u32 },
}

/// A batch with an intact header and directory, but with corrupt payloads or padding.
#[derive(Clone, Debug)]
pub(crate) struct DamagedBatch {
    pub(crate) offset: u64,
    /// The last index before the batch.
    pub(crate) last_before: u64,
    /// The entries with corrupt payloads, except those that later batches truncated or dropped.
    pub(crate) lost: Vec<Position>,
    /// The start and end offsets of the padding, if it is corrupt.
    pub(crate) padding: Option<(u64, u64)>,
    /// Whether only the padding is damaged, so that the batch is intact after opening.
    pub(crate) is_mendable: bool,
    /// The error of a failed read. A torn write never makes a sector unreadable.
    pub(crate) unreadable: Option<Failure>,
}

/// Why a scan stopped.
#[derive(Clone, Debug)]
pub(crate) enum Stop {
    /// The last batch is a seal.
    Sealed,
    /// Only zeros follow the last batch.
    End,
    /// The scan reached the caller's limit.
    Limit,
    /// The next bytes are neither a valid batch nor all zeros.
    Broken(Broken),
}

/// A location at which a batch should begin, but no valid batch exists.
#[derive(Clone, Debug)]
pub(crate) struct Broken {
    pub(crate) damage: Damage,
    pub(crate) unreadable: Option<Failure>,
    pub(crate) beyond: Option<Beyond>,
}

/// The first index and term of the first intact batch header after an invalid batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Beyond {
    pub(crate) first_index: u64,
    pub(crate) term: Option<u64>,
}

/// The result of scanning a segment.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) link: Link,
    pub(crate) link_end: u64,
    /// The CRC that the link stores for the last batch of the previous segment.
    pub(crate) link_previous_crc: u32,
    /// The state of the log after the last valid batch.
    pub(crate) log_state: SegmentState,
    pub(crate) extents: Extents,
    /// The offset at which the last valid batch ends.
    pub(crate) end: u64,
    /// The header CRC of the last valid batch. `last_before` is that batch's synced flag.
    pub(crate) last_crc: u32,
    pub(crate) last_before: Before,
    /// The offset of the seal, if there is one.
    pub(crate) seal_offset: Option<u64>,
    pub(crate) closed: bool,
    pub(crate) batches: u64,
    pub(crate) entries: u64,
    pub(crate) damaged: Vec<DamagedBatch>,
    /// A batch header in this segment proves that all bytes below this offset were durable.
    pub(crate) proof: u64,
    pub(crate) stop: Stop,
}

/// The fields of an entry's directory row that are needed to verify its payload.
#[derive(Clone, Copy, Debug)]
struct Expected {
    length: u64,
    checksum: u32,
    position: Position,
}

/// Scans a segment up to its end, its first invalid batch, or the offset `until`.
///
/// Fails if the scan begins at the link and that link is invalid.
pub(crate) fn scan(
    source: &Source,
    reader: &mut CheckedReader,
    begin: Begin,
    until: Option<u64>,
    depth: Depth,
) -> Result<Scan, Broken> {
    let state = match begin {
        Begin::Given { link, end, crc, previous_crc } => {
            Scan::begin(link, end, crc, previous_crc, Before::Synced)
        }
        Begin::Link => {
            let (header, row) = read_control(source, reader, SEGMENT_HEADER_BYTES)?;
            let (Row::Link(link) | Row::Reset(link)) = row else {
                return Err(Broken::at(Damage::Link));
            };
            let before = header.before;
            let mut state =
                Scan::begin(link, SEGMENT_HEADER_BYTES, header.crc, header.previous_crc, before);
            state.link_end = SEGMENT_HEADER_BYTES.saturating_add(u64::from(header.total_bytes));
            state
        }
    };
    let mut scanner = Scanner {
        source,
        reader,
        until,
        depth,
        directory: Vec::new(),
        expected: Vec::new(),
        state,
    };
    while scanner.step() {}
    Ok(scanner.state)
}

/// Reads the header and the first row of the batch at `offset`. That row identifies a link, a reset
/// or a seal.
pub(crate) fn read_control(
    source: &Source,
    reader: &mut CheckedReader,
    offset: u64,
) -> Result<(BatchHeader, Row), Broken> {
    let room = source.capacity.saturating_sub(offset);
    let bytes = source.view(reader, offset, BATCH_HEADER_BYTES).map_err(Broken::unreadable)?;
    let header = BatchHeader::decode(bytes, &source.seed, offset, room)
        .ok_or_else(|| Broken::at(Damage::BatchHeader))?;
    let directory = read_directory(source, reader, offset, &header)?;
    match Rows::new(directory).next() {
        Some(Ok(row)) => Ok((header, row)),
        _ => Err(Broken::at(Damage::Malformed)),
    }
}

pub(crate) fn read_directory<'w>(
    source: &Source,
    reader: &'w mut CheckedReader,
    offset: u64,
    header: &BatchHeader,
) -> Result<&'w [u8], Broken> {
    let at = offset.saturating_add(BATCH_HEADER_BYTES);
    let bytes =
        source.view(reader, at, u64::from(header.directory_bytes)).map_err(Broken::unreadable)?;
    if crc32fast::hash(bytes) != header.directory_crc {
        return Err(Broken::at(Damage::Directory));
    }
    Ok(bytes)
}

impl Broken {
    pub(crate) fn at(damage: Damage) -> Broken {
        Broken { damage, unreadable: None, beyond: None }
    }

    pub(crate) fn unreadable(failure: Failure) -> Broken {
        Broken { damage: Damage::Unreadable, unreadable: Some(failure), beyond: None }
    }
}

impl Scan {
    fn begin(link: Link, end: u64, crc: u32, previous_crc: u32, before: Before) -> Scan {
        Scan {
            link,
            link_end: end,
            link_previous_crc: previous_crc,
            log_state: SegmentState::begin(link.boundary),
            extents: Extents::default(),
            end,
            last_crc: crc,
            last_before: before,
            seal_offset: None,
            closed: false,
            batches: 0,
            entries: 0,
            damaged: Vec::new(),
            proof: 0,
            stop: Stop::Limit,
        }
    }

    fn forget_lost(&mut self, keep: impl Fn(&Position) -> bool) {
        for damaged in &mut self.damaged {
            damaged.lost.retain(&keep);
        }
    }
}

struct Scanner<'a> {
    source: &'a Source,
    reader: &'a mut CheckedReader,
    until: Option<u64>,
    depth: Depth,
    directory: Vec<u8>,
    expected: Vec<Expected>,
    state: Scan,
}

impl Scanner<'_> {
    /// Processes one batch. Returns false when the scan has stopped.
    fn step(&mut self) -> bool {
        let offset = self.state.end;
        let room = self.source.capacity.saturating_sub(offset);
        if self.state.seal_offset.is_some() {
            self.state.stop = Stop::Sealed;
            return false;
        }
        if self.until.is_some_and(|until| offset >= until) {
            self.state.stop = Stop::Limit;
            return false;
        }
        if room < BATCH_HEADER_BYTES {
            self.state.stop = Stop::End;
            return false;
        }
        match self.read_batch(offset, room) {
            Ok(()) => true,
            Err(broken) => {
                self.stop_at(offset, broken);
                false
            }
        }
    }

    fn read_batch(&mut self, offset: u64, room: u64) -> Result<(), Broken> {
        let bytes = self
            .source
            .view(self.reader, offset, BATCH_HEADER_BYTES)
            .map_err(Broken::unreadable)?;
        let header = BatchHeader::decode(bytes, &self.source.seed, offset, room)
            .ok_or_else(|| Broken::at(Damage::BatchHeader))?;
        let is_link = offset == SEGMENT_HEADER_BYTES;
        if !is_link && header.previous_crc != self.state.last_crc {
            if header.before == Before::Synced {
                // The header proves that its predecessor was durable, but a different batch
                // precedes it now. The proof includes this offset, so that the mismatch counts as
                // corruption and not as a torn tail.
                self.state.proof = self.state.proof.max(offset.saturating_add(1));
            }
            return Err(Broken::at(Damage::Splice));
        }
        // The header alone is proof, even if the sector with its directory never reached the disk.
        if header.before == Before::Synced {
            self.state.proof = self.state.proof.max(offset);
        }
        let directory = read_directory(self.source, self.reader, offset, &header)?;
        self.directory.clear();
        self.directory.extend_from_slice(directory);
        let before = self.state.log_state.boundary;
        if self.apply(&header, offset).is_none() {
            self.state.log_state.boundary = before;
            return Err(Broken::at(Damage::Malformed));
        }
        if self.depth == Depth::Payloads {
            self.verify(&header, offset, before.last.index);
        }
        self.state.end = offset.saturating_add(u64::from(header.total_bytes));
        self.state.last_crc = header.crc;
        self.state.last_before = header.before;
        self.state.batches = self.state.batches.saturating_add(1);
        Ok(())
    }

    /// Applies the rows of a batch to the log state. Returns `None` if they violate the format.
    fn apply(&mut self, header: &BatchHeader, offset: u64) -> Option<()> {
        self.expected.clear();
        let state = &mut self.state;
        let is_first = offset == SEGMENT_HEADER_BYTES;
        let mut first_index = None;
        let mut payload_bytes = 0_u64;
        state.closed = false;
        for (number, row) in Rows::new(&self.directory).enumerate() {
            match row.ok()? {
                Row::Entry(entry) => {
                    let position = state.log_state.entry(entry.term)?;
                    first_index.get_or_insert(position.index);
                    let length = u64::from(entry.length);
                    payload_bytes = payload_bytes.checked_add(length)?;
                    self.expected.push(Expected { length, checksum: entry.checksum, position });
                }
                Row::Link(_) | Row::Reset(_) => (is_first && number == 0).then_some(())?,
                Row::Metadata(metadata) => state.log_state.metadata(metadata),
                Row::Truncate(keep) => {
                    state.log_state.truncate(keep)?;
                    state.extents.truncate_after(keep.index);
                    state.forget_lost(|lost| lost.index <= keep.index);
                }
                Row::Prefix { start, first_sequence } => {
                    state.log_state.prefix(start, first_sequence, self.source.sequence)?;
                    state.forget_lost(|lost| lost.index > start.index);
                }
                Row::Seal(seal) => {
                    (seal == state.log_state.seal()).then_some(())?;
                    state.seal_offset = Some(offset);
                }
                Row::Close => state.closed = true,
            }
        }
        let next_index = state.log_state.boundary.last.index.checked_add(1)?;
        let first = first_index.unwrap_or(next_index);
        let total = batch_bytes(u64::from(header.directory_bytes), payload_bytes);
        if header.first_index != first || u64::from(header.total_bytes) != total {
            return None;
        }
        let count = self.expected.len() as u64;
        state.extents.push(first, count, offset);
        state.entries = state.entries.saturating_add(count);
        Some(())
    }

    /// Verifies the payloads and padding of a batch, and records any damage.
    fn verify(&mut self, header: &BatchHeader, offset: u64, last_before: u64) {
        let mut at = offset
            .saturating_add(BATCH_HEADER_BYTES)
            .saturating_add(u64::from(header.directory_bytes));
        let mut damaged = DamagedBatch {
            offset,
            last_before,
            lost: Vec::new(),
            padding: None,
            is_mendable: false,
            unreadable: None,
        };
        for expected in &self.expected {
            match self.source.view(self.reader, at, expected.length) {
                Ok(payload) if crc32fast::hash(payload) == expected.checksum => {}
                Ok(_) => damaged.lost.push(expected.position),
                Err(failure) => {
                    damaged.lost.push(expected.position);
                    damaged.unreadable = Some(failure);
                }
            }
            at = at.saturating_add(expected.length);
        }
        let end = offset.saturating_add(u64::from(header.total_bytes));
        match self.source.view(self.reader, at, end.saturating_sub(at)) {
            Ok(padding) if is_padding(padding) => {}
            Ok(_) => damaged.padding = Some((at, end)),
            // Unreadable padding is not rewritten by itself, because a partial write to an
            // unreadable sector fails. The payload that ends in this sector is lost too, and its
            // repair also writes the padding.
            Err(failure) => damaged.unreadable = Some(failure),
        }
        damaged.is_mendable = damaged.lost.is_empty() && damaged.unreadable.is_none();
        if !damaged.is_mendable || damaged.padding.is_some() {
            self.state.damaged.push(damaged);
        }
    }

    /// Ends the scan at `offset`. Searches the rest of the segment to distinguish the normal end
    /// from an invalid batch, and to find proof that this batch was durable.
    fn stop_at(&mut self, offset: u64, mut broken: Broken) {
        let found = search(self.source, self.reader, offset);
        if let Some(proof) = found.proof {
            self.state.proof = self.state.proof.max(proof);
        }
        let nothing = broken.damage == Damage::BatchHeader
            && found.dirty_end <= offset
            && found.unreadable.is_none();
        if nothing {
            self.state.stop = Stop::End;
            return;
        }
        broken.beyond = found.beyond.map(|(at, header)| Beyond {
            first_index: header.first_index,
            term: first_term(self.source, self.reader, at, &header),
        });
        broken.unreadable = broken.unreadable.or(found.unreadable);
        self.state.stop = Stop::Broken(broken);
    }
}

/// The term of the first entry of a batch, if it has one and its directory is intact.
fn first_term(
    source: &Source,
    reader: &mut CheckedReader,
    offset: u64,
    header: &BatchHeader,
) -> Option<u64> {
    let directory = read_directory(source, reader, offset, header).ok()?;
    Rows::new(directory).find_map(|row| match row {
        Ok(Row::Entry(entry)) => Some(entry.term),
        _ => None,
    })
}
