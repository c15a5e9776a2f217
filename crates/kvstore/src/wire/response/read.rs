//! Answers to reads. Servers encode them straight out of the store, without building the owned
//! forms that clients decode.

#[cfg(feature = "server")]
use crate::store::EntryRef;
use crate::store::codec::{self, DecodeError, Raw};
use crate::store::{KeyState, KeyVersion, Revision};
use crate::wire::frame::{self, FrameError, Kind, Message, RESPONSE_FRAME_BYTES_MAX};
use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// A chunk of a scan is closed before it would grow beyond this, unless a single entry does.
pub const SCAN_CHUNK_BYTES_MAX: usize = 256 * 1024;

/// The answer to a get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The revision of the store that was read.
    pub revision: Revision,
    /// What was found; `None` if there is no such key.
    pub found: Option<Found>,
}

/// What a get found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The numbers that the store keeps with the key.
    pub state: KeyState,
    /// The value.
    pub value: Bytes,
}

#[derive(Serialize, Deserialize)]
struct ValueBody<'a> {
    revision: Revision,
    #[serde(borrow)]
    found: Option<FoundBody<'a>>,
}

#[derive(Serialize, Deserialize)]
struct FoundBody<'a> {
    state: KeyState,
    #[serde(borrow)]
    value: Raw<'a>,
}

/// Appends the answer to a get.
pub fn encode_value(
    out: &mut BytesMut,
    request_id: u64,
    revision: Revision,
    found: Option<(KeyState, &[u8])>,
) -> Result<(), FrameError> {
    let found = found.map(|(state, value)| FoundBody { state, value: Raw(value) });
    frame::encode_with(out, Kind::VALUE, request_id, RESPONSE_FRAME_BYTES_MAX, |out| {
        codec::append(out, &ValueBody { revision, found });
    })
}

impl Message for Value {
    const KIND: Kind = Kind::VALUE;

    fn encode_body(&self, out: &mut BytesMut) {
        let found = self.found.as_ref();
        let found = found.map(|it| FoundBody { state: it.state, value: Raw(&it.value) });
        codec::append(out, &ValueBody { revision: self.revision, found });
    }

    fn decode_body(body: &Bytes) -> Result<Value, DecodeError> {
        let read: ValueBody<'_> = codec::exact("Value", body)?;
        let found =
            read.found.map(|found| Found { state: found.state, value: found.value.share(body) });
        Ok(Value { revision: read.revision, found })
    }
}

/// The whole response to a scan that only counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanCount {
    /// The revision of the store that was read.
    pub revision: Revision,
    /// The number of keys.
    pub count: u64,
}

/// One part of the response to any other scan. All parts have the same revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysChunk {
    /// The revision of the store that was read.
    pub revision: Revision,
    /// Whether more parts follow, and why not.
    pub end: ChunkEnd,
    /// The keys, in the order of the scan.
    pub entries: Vec<KeyVersion>,
}

/// How a chunk ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChunkEnd {
    /// Another chunk follows.
    Continues,
    /// The last chunk: there are no more keys in the selection.
    Complete,
    /// The last chunk: there are more keys, but the limit is reached.
    LimitReached,
}

/// What stands before the entries, which fill the rest of the frame.
///
/// `end` is one byte and comes first, because it is known only when the entries are written.
#[derive(Serialize, Deserialize)]
struct ChunkHead {
    end: ChunkEnd,
    revision: Revision,
    count: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct EntryBody<'a> {
    state: KeyState,
    #[serde(borrow)]
    key: Raw<'a>,
    #[serde(borrow)]
    value: Raw<'a>,
}

/// Appends a [`KeysChunk`] whose entries the caller has selected.
#[cfg(feature = "server")]
pub(crate) fn encode_scan_entries<'e>(
    out: &mut BytesMut,
    request_id: u64,
    (revision, end): (Revision, ChunkEnd),
    entries: impl Iterator<Item = EntryRef<'e>>,
) -> Result<(), FrameError> {
    frame::encode_with(out, Kind::KEYS_CHUNK, request_id, RESPONSE_FRAME_BYTES_MAX, |out| {
        codec::append(out, &ChunkHead { end, revision, count: None });
        for EntryRef { key, value, state, lease } in entries {
            codec::append(out, &(EntryBody { state, key: Raw(key), value: Raw(value) }, lease));
        }
    })
}

/// Appends the whole answer to a scan that only counts.
pub fn encode_scan_count(
    out: &mut BytesMut,
    request_id: u64,
    revision: Revision,
    count: u64,
) -> Result<(), FrameError> {
    let head = ChunkHead { end: ChunkEnd::Complete, revision, count: Some(count) };
    frame::encode_with(out, Kind::SCAN_CHUNK, request_id, RESPONSE_FRAME_BYTES_MAX, |out| {
        codec::append(out, &head);
    })
}

impl Message for ScanCount {
    const KIND: Kind = Kind::SCAN_CHUNK;

    fn encode_body(&self, out: &mut BytesMut) {
        let (end, revision, count) = (ChunkEnd::Complete, self.revision, Some(self.count));
        codec::append(out, &ChunkHead { end, revision, count });
    }

    fn decode_body(body: &Bytes) -> Result<ScanCount, DecodeError> {
        match codec::exact("ScanCount", body)? {
            ChunkHead { end: ChunkEnd::Complete, revision, count: Some(count) } => {
                Ok(ScanCount { revision, count })
            }
            _ => Err(DecodeError::malformed("ScanCount", "it has no count")),
        }
    }
}

impl Message for KeysChunk {
    const KIND: Kind = Kind::KEYS_CHUNK;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, &ChunkHead { end: self.end, revision: self.revision, count: None });
        self.entries.iter().for_each(|entry| codec::append(out, entry));
    }

    fn decode_body(body: &Bytes) -> Result<KeysChunk, DecodeError> {
        let (ChunkHead { end, revision, count }, mut rest) = codec::take("KeysChunk", body)?;
        if count.is_some() {
            return Err(DecodeError::malformed("KeysChunk", "it has an unexpected key count"));
        }
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let ((EntryBody { state, key, value }, lease), after) = codec::take("KeysChunk", rest)?;
            let (key, value) = (key.share(body), value.share(body));
            entries.push(KeyVersion { state, key, value, lease });
            rest = after;
        }
        Ok(KeysChunk { revision, end, entries })
    }
}
