//! The format of a value file.
//!
//! ```text
//!   0  magic "KVCTLVAL"     8  version u32     12  crc32 of the dictionary
//!  16  the zstd dictionary, which may be empty
//!      the values, each as it is or as one zstd frame
//! ```
//!
//! Numbers are little endian. A file has no index: the checkpoint has the size of its header, and
//! the place, length and checksum of each value. A start therefore reads no value file.

use std::cell::RefCell;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use raft::storage::{Attachment, AttachmentId};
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

/// The bytes of a file that is to be written.
pub(super) struct Content {
    pub(super) bytes: Vec<u8>,
    pub(super) header_bytes: u32,
    /// The offset and the size of each value.
    pub(super) places: Vec<(u32, u32)>,
}

impl Content {
    /// The values must add up to much less than 4 GiB.
    pub(super) fn of(values: &[&[u8]]) -> io::Result<Content> {
        let (mut compressor, mut frame) = (Compressor::new(LEVEL)?, Vec::new());
        let is_compressible = samples(values, PROBES)
            .any(|sample| compress(&mut compressor, sample, &mut frame).is_some());
        let dictionary = if is_compressible { train(values, LEVEL) } else { Vec::new() };
        compressor.set_dictionary(LEVEL, &dictionary)?;

        let checksum = crc32fast::hash(&dictionary).to_le_bytes();
        let mut bytes = [PREFIX.as_slice(), &checksum, &dictionary].concat();
        let header_bytes = bytes.len() as u32;
        if !is_compressible {
            bytes.reserve_exact(values.iter().map(|value| value.len()).sum());
        }
        let append = |value: &&[u8]| {
            let compressed = is_compressible.then(|| compress(&mut compressor, value, &mut frame));
            let (offset, stored) = (bytes.len(), compressed.flatten().unwrap_or(value));
            bytes.extend_from_slice(stored);
            (offset as u32, stored.len() as u32)
        };
        let places = values.iter().map(append).collect();
        Ok(Content { bytes, header_bytes, places })
    }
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

    /// The size of all its values, dead or live.
    pub(super) fn value_bytes(&self) -> u64 {
        self.attachment.bytes().saturating_sub(self.header_bytes.into())
    }

    pub(super) fn garbage_bytes(&self) -> u64 {
        self.value_bytes().saturating_sub(self.live_bytes.load(Relaxed))
    }

    /// Fills `value`, and verifies it. After an error the file counts as damaged.
    pub(super) fn read(&self, place: &Place, value: &mut [u8], checksum: u32) -> io::Result<()> {
        let read = self.read_unverified(place, value).and_then(|()| {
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

    fn read_unverified(&self, place: &Place, value: &mut [u8]) -> io::Result<()> {
        if place.bytes as usize == value.len() {
            return self.attachment.read_at(value, place.offset.into());
        }
        let (dictionary, mut frame) = (self.dictionary()?, vec![0; place.bytes as usize]);
        self.attachment.read_at(&mut frame, place.offset.into())?;
        let decompressed = DECOMPRESSOR
            .with_borrow_mut(|context| context.decompress_using_ddict(value, &frame, dictionary));
        decompressed.map(drop).map_err(|code| corrupt(zstd::zstd_safe::get_error_name(code)))
    }

    fn dictionary(&self) -> io::Result<&DDict<'static>> {
        if let Some(dictionary) = self.dictionary.get() {
            return Ok(dictionary);
        }
        let bytes = (self.header_bytes as usize).min(FIXED_HEADER_BYTES + dictionary::BYTES_MAX);
        let mut header = vec![0; bytes];
        self.attachment.read_at(&mut header, 0)?;
        let parts = header.strip_prefix(PREFIX).and_then(<[u8]>::split_first_chunk);
        let intact = parts.filter(|(sum, bytes)| crc32fast::hash(bytes).to_le_bytes() == **sum);
        let dictionary = intact.and_then(|(_, bytes)| DDict::try_create(bytes));
        let dictionary = dictionary.ok_or_else(|| corrupt("the header of the file is corrupt"))?;
        Ok(self.dictionary.get_or_init(|| dictionary))
    }
}

fn corrupt(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
