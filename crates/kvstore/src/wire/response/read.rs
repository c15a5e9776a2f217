//! Answers to reads. Servers encode them straight out of the store, without building the owned
//! forms that clients decode.

use crate::store::codec::{self, DecodeError, Raw};
use crate::store::{EntryRef, FeatureLevel, KeyState, KeyVersion, Revision};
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

/// One part of the answer to a scan. All parts are of the same revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanChunk {
    /// The revision of the store that was read.
    pub revision: Revision,
    /// What the scan returns.
    pub content: ScanContent,
}

/// The keys of a [`ScanChunk`] as version 4 sends them: each is followed by its lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeysChunk {
    /// The revision of the store that was read.
    pub revision: Revision,
    /// Whether more parts follow, and why not.
    pub end: ChunkEnd,
    /// The keys, in the order of the scan.
    pub entries: Vec<KeyVersion>,
}

/// A scan returns keys, or only says how many there are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScanContent {
    /// The keys of this part, in the order of the scan.
    Entries {
        /// Whether more parts follow, and why not.
        end: ChunkEnd,
        /// The keys.
        entries: Vec<Entry>,
    },
    /// The number of keys. No other part follows.
    Count(u64),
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

/// A key with its value, or without it in a scan for keys only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The value; empty if only keys were asked for.
    pub value: Bytes,
    /// The numbers that the store keeps with the key.
    pub state: KeyState,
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

impl Message for ScanChunk {
    const KIND: Kind = Kind::SCAN_CHUNK;

    fn encode_body(&self, out: &mut BytesMut) {
        let revision = self.revision;
        let (end, count, entries) = match &self.content {
            ScanContent::Entries { end, entries } => (*end, None, entries.as_slice()),
            ScanContent::Count(count) => (ChunkEnd::Complete, Some(*count), [].as_slice()),
        };
        codec::append(out, &ChunkHead { end, revision, count });
        for Entry { key, value, state } in entries {
            codec::append(out, &EntryBody { state: *state, key: Raw(key), value: Raw(value) });
        }
    }

    fn decode_body(body: &Bytes) -> Result<ScanChunk, DecodeError> {
        let (head, mut rest): (ChunkHead, _) = codec::take("ScanChunk", body)?;
        let mut entries = Vec::new();
        while !rest.is_empty() {
            let (entry, after): (EntryBody<'_>, _) = codec::take("ScanChunk", rest)?;
            let (key, value) = (entry.key.share(body), entry.value.share(body));
            entries.push(Entry { key, value, state: entry.state });
            rest = after;
        }
        let content = match head.count {
            None => ScanContent::Entries { end: head.end, entries },
            Some(count) if entries.is_empty() && head.end == ChunkEnd::Complete => {
                ScanContent::Count(count)
            }
            Some(_) => {
                let why = "it has both a key count and keys".to_owned();
                return Err(DecodeError::Malformed { what: "ScanChunk", why });
            }
        };
        Ok(ScanChunk { revision: head.revision, content })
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

impl From<Entry> for KeyVersion {
    fn from(Entry { key, value, state }: Entry) -> KeyVersion {
        KeyVersion { state, key, value, lease: None }
    }
}

impl From<KeyVersion> for Entry {
    fn from(KeyVersion { state, key, value, .. }: KeyVersion) -> Entry {
        Entry { key, value, state }
    }
}
