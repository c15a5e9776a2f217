//! The format of a value file.
//!
//! ```text
//!   0  magic "KVCTLVAL"     8  version u32     12  crc32 of the dictionary
//!  16  the zstd dictionary, which may be empty
//!      the values, each as it is or as one zstd frame
//!      a copy of everything before the values, unless the dictionary is empty
//! ```
//!
//! Numbers are little endian. A file has no index: the checkpoint has the size of its header, and
//! the place, length and checksum of each value. A start therefore reads no value file.
//!
//! Older files lack the copy, and older programs ignore it.

use std::cell::RefCell;
use std::io::{self, Read};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use raft::storage::{Attachment, AttachmentId};
use wal::disk::is_exhaustion;
use zstd::bulk::Compressor;
use zstd::zstd_safe::{DCtx, DDict};

use super::dictionary::{self, samples, train};
use super::value::Place;

/// The magic and version 1.
const PREFIX: &[u8; 12] = b"KVCTLVAL\x01\0\0\0";
const FIXED_HEADER_BYTES: usize = PREFIX.len() + 4;

/// Higher levels gain little once there is a dictionary.
const LEVEL: i32 = 1;

/// A file is compressed only if one of this many values shrinks, judged by its first bytes.
const PROBES: usize = 32;

thread_local! {
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// A durable file.
pub(super) struct ValueFile {
    attachment: Attachment,
    header_bytes: u32,
    dictionary: OnceLock<DDict<'static>>,
    /// The size of the values that a record of any view still has here.
    pub(super) live_bytes: AtomicU64,
    /// No checkpoint has examined it since it was last written.
    pub(super) is_new: AtomicBool,
}

/// Where a read gets the bytes of a value.
#[derive(Clone, Copy)]
pub(super) enum ReadFrom<'a> {
    /// The file, which may be open already.
    File,
    /// The file that has its name now.
    Name,
    /// These bytes, which were read from its place.
    Buffer(&'a [u8]),
}

/// The bytes of a file that is to be written.
pub(super) struct Content<'a> {
    /// The whole file if it is compressed, and otherwise its header.
    start: Vec<u8>,
    /// The values that follow. They are not copied, because they are as large as the file.
    uncompressed: Vec<&'a [u8]>,
    pub(super) header_bytes: u32,
    /// The offset and the size of each value.
    pub(super) places: Vec<(u32, u32)>,
}

impl<'a> Content<'a> {
    /// The values must add up to much less than 4 GiB.
    pub(super) fn of(values: &[&'a [u8]]) -> io::Result<Content<'a>> {
        let (mut compressor, mut frame) = (Compressor::new(LEVEL)?, Vec::new());
        let is_compressible = samples(values, PROBES)
            .any(|sample| compress(&mut compressor, sample, &mut frame).is_some());
        let dictionary = if is_compressible { train(values, LEVEL) } else { Vec::new() };
        compressor.set_dictionary(LEVEL, &dictionary)?;

        let checksum = crc32fast::hash(&dictionary).to_le_bytes();
        let mut start = [PREFIX.as_slice(), &checksum, &dictionary].concat();
        let (header_bytes, mut uncompressed) = (start.len() as u32, Vec::new());
        let (mut places, mut offset) = (Vec::with_capacity(values.len()), header_bytes);
        for &value in values {
            let compressed = is_compressible.then(|| compress(&mut compressor, value, &mut frame));
            let stored = compressed.flatten().unwrap_or(value);
            match is_compressible {
                true => start.extend_from_slice(stored),
                false => uncompressed.push(value),
            }
            places.push((offset, stored.len() as u32));
            offset += stored.len() as u32;
        }
        assert!(dictionary.is_empty() || uncompressed.is_empty(), "the copy must end the file");
        start.extend_from_within(..copy_bytes(header_bytes) as usize);
        Ok(Content { start, uncompressed, header_bytes, places })
    }

    /// The file is their concatenation.
    pub(super) fn parts(&self) -> Vec<&[u8]> {
        [self.start.as_slice()].into_iter().chain(self.uncompressed.iter().copied()).collect()
    }
}

/// The size of the copy of a header.
fn copy_bytes(header_bytes: u32) -> u64 {
    if header_bytes as usize > FIXED_HEADER_BYTES { header_bytes.into() } else { 0 }
}

/// Returns the frame of a value, if that saves at least an eighth.
fn compress<'a>(
    compressor: &mut Compressor<'_>,
    value: &[u8],
    frame: &'a mut Vec<u8>,
) -> Option<&'a [u8]> {
    frame.clear();
    frame.reserve(zstd::zstd_safe::compress_bound(value.len()));
    let bytes = compressor.compress_to_buffer(value, frame).ok()?;
    (bytes < value.len() - value.len() / 8).then_some(frame.as_slice())
}

impl ValueFile {
    pub(super) fn new(attachment: Attachment, header_bytes: u32) -> ValueFile {
        let (dictionary, live_bytes) = Default::default();
        ValueFile { attachment, header_bytes, dictionary, live_bytes, is_new: true.into() }
    }

    pub(super) fn attachment(&self) -> &Attachment {
        &self.attachment
    }

    pub(super) fn id(&self) -> AttachmentId {
        self.attachment.id()
    }

    pub(super) fn header_bytes(&self) -> u32 {
        self.header_bytes
    }

    /// The size of all its values, dead or live. For an older file it is slightly too small.
    pub(super) fn value_bytes(&self) -> u64 {
        let other_bytes = u64::from(self.header_bytes) + copy_bytes(self.header_bytes);
        self.attachment.bytes().saturating_sub(other_bytes)
    }

    /// Whether distinct values of this total size are all that it has.
    pub(super) fn has_only(&self, value_bytes: u64) -> bool {
        let has_copy = || self.read_copy().is_ok_and(|copy| intact_dictionary(&copy).is_some());
        self.attachment.bytes() == u64::from(self.header_bytes) + value_bytes
            || self.value_bytes() == value_bytes && has_copy()
    }

    pub(super) fn garbage_bytes(&self) -> u64 {
        self.value_bytes().saturating_sub(self.live_bytes.load(Relaxed))
    }

    /// Fills `value`, and verifies it. After an error the file counts as damaged.
    pub(super) fn read(
        &self,
        (place, from): (&Place, ReadFrom<'_>),
        value: &mut [u8],
        checksum: u32,
    ) -> io::Result<()> {
        let read = self.read_unverified(place, from, value).and_then(|()| {
            (crc32fast::hash(value) == checksum)
                .then_some(())
                .ok_or_else(|| corrupt("checksum mismatch"))
        });
        read.map_err(|error| {
            self.attachment.report(&error);
            let what = format!("{} at offset {}: {error}", self.attachment.path(), place.offset);
            io::Error::new(error.kind(), what)
        })
    }

    /// The bytes at a place, if they can be turned into a value of `length` without any wait.
    pub(super) fn cached_bytes(&self, place: &Place, length: u32) -> Option<Vec<u8>> {
        if place.bytes != length {
            self.dictionary.get()?;
        }
        let mut bytes = vec![0; place.bytes as usize];
        self.attachment.read_cached(&mut bytes, place.offset.into()).then_some(bytes)
    }

    fn read_unverified(
        &self,
        place: &Place,
        from: ReadFrom<'_>,
        value: &mut [u8],
    ) -> io::Result<()> {
        let fill = |stored: &mut [u8]| match from {
            ReadFrom::File => self.attachment.read_at(stored, place.offset.into()),
            ReadFrom::Name => self.attachment.read_by_name(stored, place.offset.into()),
            ReadFrom::Buffer(mut bytes) => bytes.read_exact(stored),
        };
        if place.bytes as usize == value.len() {
            return fill(value);
        }
        let (dictionary, mut frame) = (self.dictionary()?, vec![0; place.bytes as usize]);
        fill(&mut frame)?;
        let decompressed = DECOMPRESSOR
            .with_borrow_mut(|context| context.decompress_using_ddict(value, &frame, dictionary));
        decompressed.map(drop).map_err(|code| corrupt(zstd::zstd_safe::get_error_name(code)))
    }

    fn dictionary(&self) -> io::Result<&DDict<'static>> {
        if let Some(dictionary) = self.dictionary.get() {
            return Ok(dictionary);
        }
        let bytes = match copy_bytes(self.header_bytes) {
            0 => Vec::new(),
            _ => self.read_dictionary()?,
        };
        let dictionary = DDict::try_create(&bytes).ok_or_else(corrupt_header)?;
        Ok(self.dictionary.get_or_init(|| dictionary))
    }

    /// One damaged dictionary would make all values unreadable, so it is restored if possible. A
    /// wrong result cannot be served, because each value has a checksum.
    fn read_dictionary(&self) -> io::Result<Vec<u8>> {
        let mut header = match self.read_header(0) {
            Err(error) if is_exhaustion(&error) => return Err(error),
            read => read,
        };
        if let Some(dictionary) = header.as_deref().ok().and_then(intact_dictionary) {
            return Ok(dictionary.to_vec());
        }
        self.attachment.report(&corrupt_header());
        let copy = self.read_copy();
        let restored = copy.as_deref().ok().and_then(intact_dictionary);
        match restored.or_else(|| correct_one_bit(header.as_deref_mut().ok()?)) {
            Some(dictionary) => Ok(dictionary.to_vec()),
            None => header.and(Err(corrupt_header())),
        }
    }

    fn read_copy(&self) -> io::Result<Vec<u8>> {
        self.read_header(self.attachment.bytes().saturating_sub(self.header_bytes.into()))
    }

    fn read_header(&self, offset: u64) -> io::Result<Vec<u8>> {
        let bytes = (self.header_bytes as usize).min(FIXED_HEADER_BYTES + dictionary::BYTES_MAX);
        let mut header = vec![0; bytes];
        self.attachment.read_at(&mut header, offset).map(|()| header)
    }
}

fn intact_dictionary(header: &[u8]) -> Option<&[u8]> {
    let (checksum, dictionary) = header.strip_prefix(PREFIX)?.split_first_chunk()?;
    (crc32fast::hash(dictionary).to_le_bytes() == *checksum).then_some(dictionary)
}

/// Returns the dictionary of a header in which at most one bit is wrong.
fn correct_one_bit(header: &mut [u8]) -> Option<&[u8]> {
    const POLYNOMIAL: u32 = 0xedb8_8320;
    let (checksum, dictionary) = header.get_mut(PREFIX.len()..)?.split_first_chunk_mut()?;
    let difference = crc32fast::hash(dictionary) ^ u32::from_le_bytes(*checksum);
    if difference.count_ones() > 1 {
        // A CRC is linear. These are the changes that each bit causes, from the last bit backwards.
        let next = |change: &u32| Some((change >> 1) ^ ((change & 1) * POLYNOMIAL));
        let mut changes = std::iter::successors(Some(POLYNOMIAL), next).take(8 * dictionary.len());
        let from_end = changes.position(|change| change == difference)?;
        *dictionary.iter_mut().nth_back(from_end / 8)? ^= 0x80 >> (from_end % 8);
    }
    Some(dictionary)
}

fn corrupt_header() -> io::Error {
    corrupt("the header of the file is corrupt")
}

fn corrupt(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
