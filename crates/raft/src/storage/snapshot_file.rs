//! The snapshot file format: a header, the state in checksummed blocks, and a copy of the header.
//! Files are written and read as streams, so memory use does not grow with the state. The writer
//! syncs after each small piece, so that a log sync never waits for a large flush.
//!
//! ```text
//! header, one sector of 512 bytes, little endian:
//!   0  magic "KVCTLSNP"      8  version u16       10  state version u16
//!  12  configuration bytes u32
//!  16  index u64            24  term u64          32  file bytes u64
//!  40  state bytes u64      48  hash [u8; 16]     64  block bytes u32
//!  68  up to 21 terms, ascending, each as the index u64 of its first entry and the term u64; zeros
//! 412  the tag u32 of each of those terms; zeros
//! 508  crc32 of the 508 before it
//! configuration: its bytes, zeros up to a multiple of 512 less 4, crc32 of all before it
//! blocks, all but the last of the same size: crc32 over (u64 number from 0, content), content
//! the configuration again, the header again
//! ```
//!
//! In version 4, the state begins with the list of its attachments: their number as a u64, and for
//! each its hash `[u8; 16]` and its size u64.
//!
//! The hash is the first half of the BLAKE3 hash of the index, the term, the configuration with its
//! length, and the state. Equal states produce equal files, except for the list of terms, which has
//! the latest terms that the writer knows. Release 0.2.0 writes up to 27 terms and no tags. It
//! reads the list up to the first zero index, so it ignores the tags.
//!
//! The leading header and configuration are written last, after everything else is synced. The file
//! counts as a snapshot only once it has been renamed to its final name.

use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use blake3::Hasher;
use wal::File;
use wal::disk::{read_exact_at, uninterrupted, write_all_at};

use super::attachments::{Attachment, write_list};
use crate::node::{Configuration, Index, Position, SnapshotId, Term, TermTag, TermTags};

const MAGIC: &[u8; 8] = b"KVCTLSNP";
/// The format version. It is incremented when the layout or the hash changes.
const VERSION: u16 = 3;
/// The same layout, for a state that has attachments.
const WITH_ATTACHMENTS: u16 = 4;
/// The same layout, for state version 0. It is still written so that the first release can read it.
const UNVERSIONED_STATE: u16 = 2;
pub(super) const SECTOR: u64 = 512;
/// The number of terms that fit into a header with their tags.
pub(super) const TERMS_MAX: usize = 21;
/// The number of terms that fit into a header without tags.
const UNTAGGED_TERMS_MAX: usize = 27;
const TERMS_AT: usize = 68;
/// A zero index separates the tags from the terms.
const TAGS_AT: usize = TERMS_AT + 16 * TERMS_MAX + 8;
/// The valid block sizes, including the checksum.
const BLOCK_BYTES: RangeInclusive<u32> = 64..=1 << 20;
/// Configurations are small, so a greater length indicates an invalid header.
const CONFIGURATION_BYTES_MAX: u32 = 1 << 20;

/// Why a snapshot cannot be used or written.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is corrupt or cannot be read.
    #[error("{path}: {what}")]
    Damaged {
        /// The file.
        path: String,
        /// A description of the problem.
        what: String,
    },
    /// The file could not be opened for lack of file descriptors or memory. It may well be intact.
    #[error("{path} cannot be opened at the moment: {source}")]
    Exhausted {
        /// The file.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The file was written in a format version that this program does not support.
    #[error("{path}: unsupported snapshot version {version}; use the program that wrote it")]
    Version {
        /// The file.
        path: String,
        /// The version of the file, or of the state in it.
        version: u16,
    },
    /// The file could not be written. No data is lost, because nothing depends on it yet.
    #[error("{path}: {source}")]
    Write {
        /// The file.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The operation was canceled because the server is stopping.
    #[error("the server is shutting down")]
    Stopped,
}

/// A cancellation flag for long-running jobs. Clones share the same flag.
#[derive(Clone, Debug, Default)]
pub struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    /// Raises the flag permanently.
    pub fn raise(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Whether the flag was raised.
    #[must_use]
    pub fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn check(&self) -> io::Result<()> {
        match self.is_raised() {
            true => Err(io::Error::other("the server is shutting down")),
            false => Ok(()),
        }
    }
}

/// The decoded header and configuration of a snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotHeader {
    pub(crate) id: SnapshotId,
    pub(crate) configuration: Configuration,
    pub(super) state_bytes: u64,
    pub(super) block_bytes: u32,
    pub(super) state_version: u16,
    pub(super) has_attachments: bool,
    pub(super) terms: Vec<Position>,
    pub(super) tags: TermTags,
}

impl SnapshotHeader {
    /// Encodes the header and the configuration, each with its padding and checksum.
    pub(super) fn encode(&self) -> (Vec<u8>, Vec<u8>) {
        let mut configuration = self.configuration.encode().to_vec();
        let configuration_bytes = u32::try_from(configuration.len()).unwrap_or(u32::MAX);
        configuration.resize(to_size(padded(configuration_bytes) - 4), 0);
        let checksum = crc32fast::hash(&configuration);
        configuration.extend_from_slice(&checksum.to_le_bytes());

        let SnapshotId { position, bytes, hash } = self.id;
        let mut header = Vec::with_capacity(to_size(SECTOR));
        header.extend_from_slice(MAGIC);
        let version = match self.state_version {
            _ if self.has_attachments => WITH_ATTACHMENTS,
            0 => UNVERSIONED_STATE,
            _ => VERSION,
        };
        header.extend_from_slice(&version.to_le_bytes());
        header.extend_from_slice(&self.state_version.to_le_bytes());
        header.extend_from_slice(&configuration_bytes.to_le_bytes());
        for number in [position.index.0, position.term.0, bytes, self.state_bytes] {
            header.extend_from_slice(&number.to_le_bytes());
        }
        header.extend_from_slice(&hash);
        header.extend_from_slice(&self.block_bytes.to_le_bytes());
        let terms = self.terms.iter().flat_map(|first| [first.index.0, first.term.0]);
        header.extend(terms.flat_map(u64::to_le_bytes));
        header.resize(TAGS_AT, 0);
        header.extend(self.terms.iter().flat_map(|it| self.tags.get(it.term).0.to_le_bytes()));
        header.resize(to_size(SECTOR) - 4, 0);
        let checksum = crc32fast::hash(&header);
        header.extend_from_slice(&checksum.to_le_bytes());
        (header, configuration)
    }

    /// The number of state bytes in a full block.
    pub(super) fn content_bytes(&self) -> u64 {
        u64::from(self.block_bytes) - 4
    }

    /// The length of the whole file.
    pub(super) fn file_bytes(&self) -> Option<u64> {
        let blocks = self.state_bytes.div_ceil(self.content_bytes());
        let both = self.state_offset().checked_mul(2)?;
        both.checked_add(self.state_bytes)?.checked_add(blocks.checked_mul(4)?)
    }

    /// The file offset of the first block.
    pub(super) fn state_offset(&self) -> u64 {
        let configuration_bytes = self.configuration.encode().len();
        SECTOR + padded(u32::try_from(configuration_bytes).unwrap_or(u32::MAX))
    }

    /// Reads the leading header, or the trailing copy if the leading one is corrupt.
    pub(crate) fn read(file: &dyn File, path: &str) -> Result<Self, SnapshotError> {
        let damaged = |what: String| SnapshotError::Damaged { path: path.to_string(), what };
        let bytes = file.len().map_err(|error| damaged(error.to_string()))?;
        Self::read_within(file, path, bytes)
    }

    /// Like [`read`](Self::read), for a snapshot that fills only the first `bytes` of the file.
    pub(super) fn read_within(
        file: &dyn File,
        path: &str,
        bytes: u64,
    ) -> Result<Self, SnapshotError> {
        let damaged = |what: String| SnapshotError::Damaged { path: path.to_string(), what };
        let mut first_error = None;
        let places = [Some(0), bytes.checked_sub(SECTOR)].into_iter().flatten();
        // An unreadable sector may be a header. The loop below reports the read error.
        let may_be_header = |place| {
            let mut begin = [0; MAGIC.len()];
            bytes >= SECTOR && read_exact_at(file, &mut begin, place).is_err() || begin == *MAGIC
        };
        if !places.clone().any(may_be_header) {
            let what = "not a snapshot file, or a damaged one: no snapshot header was found";
            return Err(damaged(what.into()));
        }
        for place in places {
            match Self::read_at(file, place, bytes) {
                Ok(HeaderStatus::Whole(header)) => return Ok(*header),
                Ok(HeaderStatus::Version(version)) => {
                    return Err(SnapshotError::Version { path: path.to_string(), version });
                }
                Err(what) => first_error = first_error.or(Some(what)),
            }
        }
        Err(damaged(first_error.unwrap_or_default()))
    }

    /// Reads the header at offset `place`, and the configuration next to it.
    pub(super) fn read_at(file: &dyn File, place: u64, bytes: u64) -> Result<HeaderStatus, String> {
        let mut header = [0; 512];
        read_exact_at(file, &mut header, place).map_err(|error| error.to_string())?;
        let raw = decode_header(&header).ok_or("its header is damaged")?;
        if ![UNVERSIONED_STATE, VERSION, WITH_ATTACHMENTS].contains(&raw.version) {
            return Ok(HeaderStatus::Version(raw.version));
        }
        if raw.id.bytes != bytes {
            return Err(format!("its size is {bytes} bytes, expected {}", raw.id.bytes));
        }
        let is_sound = raw.configuration_bytes <= CONFIGURATION_BYTES_MAX
            && BLOCK_BYTES.contains(&raw.block_bytes);
        if !is_sound {
            return Err("its header is invalid".into());
        }
        let padded = padded(raw.configuration_bytes);
        let place = match place {
            0 => SECTOR,
            end => end.checked_sub(padded).ok_or("it is too short")?,
        };
        let mut block = vec![0; to_size(padded)];
        read_exact_at(file, &mut block, place).map_err(|error| error.to_string())?;
        let (body, checksum) = block.split_last_chunk::<4>().ok_or("it is too short")?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return Err("its configuration is damaged".into());
        }
        let encoded = body.get(..to_size(raw.configuration_bytes.into())).unwrap_or_default();
        let configuration = Configuration::decode(encoded).map_err(|error| error.to_string())?;
        let RawHeader { id, state_bytes, block_bytes, state_version, terms, tags, .. } = raw;
        let has_attachments = raw.version == WITH_ATTACHMENTS;
        let header = Self {
            id,
            configuration,
            state_bytes,
            block_bytes,
            state_version,
            has_attachments,
            terms,
            tags,
        };
        match header.file_bytes() == Some(bytes) {
            true => Ok(HeaderStatus::Whole(Box::new(header))),
            false => Err("its length fields are inconsistent".into()),
        }
    }
}

pub(super) enum HeaderStatus {
    Whole(Box<SnapshotHeader>),
    Version(u16),
}

struct RawHeader {
    version: u16,
    state_version: u16,
    configuration_bytes: u32,
    id: SnapshotId,
    state_bytes: u64,
    block_bytes: u32,
    terms: Vec<Position>,
    tags: TermTags,
}

/// The file size that a header states, or `None` if `head` does not start with an intact header.
pub(super) fn declared_bytes(head: &[u8]) -> Option<u64> {
    Some(decode_header(head.first_chunk()?)?.id.bytes)
}

fn decode_header(header: &[u8; 512]) -> Option<RawHeader> {
    let (body, checksum) = header.split_last_chunk::<4>()?;
    if crc32fast::hash(body) != u32::from_le_bytes(*checksum) || !body.starts_with(MAGIC) {
        return None;
    }
    let number = |offset: usize| -> Option<u64> {
        Some(u64::from_le_bytes(body.get(offset..offset + 8)?.try_into().ok()?))
    };
    let position = |at| Some(Position { index: Index(number(at)?), term: Term(number(at + 8)?) });
    let terms = (0..UNTAGGED_TERMS_MAX).map_while(|number| position(TERMS_AT + 16 * number));
    let terms = Vec::from_iter(terms.take_while(|first| first.index > Index(0)));
    let mut tags = TermTags::default();
    if terms.len() <= TERMS_MAX {
        for (first, tag) in terms.iter().zip(body.get(TAGS_AT..)?.as_chunks().0) {
            tags.insert(first.term, TermTag(u32::from_le_bytes(*tag)));
        }
    }
    Some(RawHeader {
        version: u16::from_le_bytes(body.get(8..10)?.try_into().ok()?),
        state_version: u16::from_le_bytes(body.get(10..12)?.try_into().ok()?),
        configuration_bytes: u32::from_le_bytes(body.get(12..16)?.try_into().ok()?),
        id: SnapshotId {
            position: position(16)?,
            bytes: number(32)?,
            hash: body.get(48..64)?.try_into().ok()?,
        },
        state_bytes: number(40)?,
        block_bytes: u32::from_le_bytes(body.get(64..68)?.try_into().ok()?),
        terms,
        tags,
    })
}

/// The size of a configuration in the file, including its padding and checksum.
fn padded(configuration_bytes: u32) -> u64 {
    (u64::from(configuration_bytes) + 4).next_multiple_of(SECTOR)
}

pub(super) fn to_size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

pub(super) fn block_checksum(number: u64, content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&number.to_le_bytes());
    hasher.update(content);
    hasher.finalize()
}

/// Computes the hash of a snapshot incrementally.
#[derive(Clone, Debug, Default)]
pub struct StateHasher(Hasher);

impl StateHasher {
    /// Starts the hash of a snapshot at `position`, with the configuration in effect there.
    #[must_use]
    pub fn new(position: Position, configuration: &Configuration) -> Self {
        let configuration = configuration.encode();
        let mut hash = Hasher::new();
        hash.update(&position.index.0.to_le_bytes());
        hash.update(&position.term.0.to_le_bytes());
        hash.update(&(configuration.len() as u64).to_le_bytes());
        hash.update(&configuration);
        Self(hash)
    }

    /// Adds the next part of the state.
    pub fn update(&mut self, state: &[u8]) {
        self.0.update(state);
    }

    /// Returns the hash of the snapshot.
    #[must_use]
    pub fn finish(self) -> [u8; 16] {
        let mut half = [0; 16];
        self.0.finalize_xof().fill(&mut half);
        half
    }
}

/// The units in which a snapshot is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct PieceSizes {
    /// The size of a checksummed block.
    pub(super) block_bytes: u32,
    /// The number of bytes written between two syncs.
    pub(super) piece_bytes_max: u64,
}

/// Streams a state into the blocks of a snapshot file, and writes the headers at the end.
#[derive(Debug)]
pub(super) struct StateWriter {
    file: Box<dyn File>,
    stop: StopFlag,
    hash: StateHasher,
    /// The header. Its sizes and hash are complete only in `finish`.
    header: SnapshotHeader,
    /// The number of completed blocks.
    blocks: u64,
    content: Vec<u8>,
    /// Completed blocks that have not been written yet. They belong at `piece_offset`.
    piece: Vec<u8>,
    piece_offset: u64,
    piece_bytes_max: usize,
}

impl StateWriter {
    pub(super) fn set_state_version(&mut self, version: u16) {
        self.header.state_version = version;
    }

    pub(super) fn set_terms(&mut self, terms: Vec<Position>, tags: TermTags) {
        (self.header.terms, self.header.tags) = (terms, tags);
    }

    /// Writes the list of attachments. This must precede the first byte of the state.
    pub(super) fn list(&mut self, attachments: &[Attachment]) -> io::Result<()> {
        self.header.has_attachments = !attachments.is_empty();
        if attachments.is_empty() { Ok(()) } else { write_list(self, attachments) }
    }

    pub(super) fn new(
        file: Box<dyn File>,
        position: Position,
        configuration: Configuration,
        sizes: PieceSizes,
        stop: StopFlag,
    ) -> Self {
        let id = SnapshotId { position, bytes: 0, hash: [0; 16] };
        let block_bytes = sizes.block_bytes.clamp(*BLOCK_BYTES.start(), *BLOCK_BYTES.end());
        let header = SnapshotHeader {
            id,
            configuration,
            state_bytes: 0,
            block_bytes,
            state_version: 0,
            has_attachments: false,
            terms: Vec::new(),
            tags: TermTags::default(),
        };
        Self {
            file,
            stop,
            hash: StateHasher::new(position, &header.configuration),
            blocks: 0,
            content: Vec::with_capacity(to_size(header.content_bytes())),
            piece: Vec::new(),
            piece_offset: header.state_offset(),
            piece_bytes_max: to_size(sizes.piece_bytes_max),
            header,
        }
    }

    /// Writes the remaining blocks and both headers, and syncs the file. The caller renames it.
    pub(super) fn finish(mut self) -> io::Result<SnapshotId> {
        self.end_block()?;
        let too_large = || io::Error::other("the state is too large");
        self.header.id.bytes = self.header.file_bytes().ok_or_else(too_large)?;
        self.header.id.hash = std::mem::take(&mut self.hash).finish();
        let (header, configuration) = self.header.encode();
        self.piece.extend_from_slice(&configuration);
        self.piece.extend_from_slice(&header);
        self.end_piece()?;
        write_all_at(self.file.as_ref(), &configuration, SECTOR)?;
        write_all_at(self.file.as_ref(), &header, 0)?;
        if self.file.len()? > self.header.id.bytes {
            // The reserved file was longer than the snapshot.
            self.file.set_len(self.header.id.bytes)?;
        }
        uninterrupted(|| self.file.sync_all())?;
        Ok(self.header.id)
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.content.is_empty() {
            return Ok(());
        }
        self.hash.update(&self.content);
        let checksum = block_checksum(self.blocks, &self.content);
        self.blocks += 1;
        self.piece.extend_from_slice(&checksum.to_le_bytes());
        self.piece.append(&mut self.content);
        if self.piece.len() >= self.piece_bytes_max { self.end_piece() } else { Ok(()) }
    }

    /// Writes and syncs the buffered piece. Log syncs can interleave with many small flushes, but
    /// would have to wait for a single large one.
    fn end_piece(&mut self) -> io::Result<()> {
        self.stop.check()?;
        write_all_at(self.file.as_ref(), &self.piece, self.piece_offset)?;
        uninterrupted(|| self.file.sync_data())?;
        self.piece_offset += self.piece.len() as u64;
        self.piece.clear();
        Ok(())
    }
}

impl Write for StateWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let content_bytes = to_size(self.header.content_bytes());
        if self.content.len() >= content_bytes {
            self.end_block()?;
        }
        let taken = bytes.len().min(content_bytes - self.content.len());
        self.content.extend_from_slice(bytes.get(..taken).unwrap_or_default());
        self.header.state_bytes += taken as u64;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether a block matches the checksum in its first four bytes.
pub(super) fn check_block(number: u64, block: &[u8]) -> bool {
    block.split_first_chunk::<4>().is_some_and(|(checksum, content)| {
        block_checksum(number, content) == u32::from_le_bytes(*checksum)
    })
}

/// Returns the length of the intact prefix of a partially received file, which need not be sent
/// again. The file's length is not enough, because a power failure may have left unsynced ranges
/// with arbitrary content.
pub(super) fn intact_prefix(file: &dyn File, id: SnapshotId, stop: &StopFlag) -> u64 {
    let Ok(bytes) = file.len() else { return 0 };
    let Ok(HeaderStatus::Whole(header)) = SnapshotHeader::read_at(file, 0, id.bytes) else {
        return 0;
    };
    if header.id != id {
        return 0;
    }
    let (mut offset, mut number, mut left) = (header.state_offset(), 0, header.state_bytes);
    let mut block = Vec::new();
    while left > 0 && stop.check().is_ok() {
        let content = left.min(header.content_bytes());
        block.resize(to_size(content) + 4, 0);
        let end = offset + block.len() as u64;
        let whole = end <= bytes && read_exact_at(file, &mut block, offset).is_ok();
        if !whole || !check_block(number, &block) {
            return offset;
        }
        (offset, number, left) = (end, number + 1, left - content);
    }
    offset
}
