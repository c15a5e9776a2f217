//! Encodes KV responses a chunk at a time, as the client reads them. The generated encoders would
//! need the whole response in memory, once for each client that lists a large store.

mod json;
mod protobuf;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use kvstore::frontend::Handle;
use kvstore::store::{EntryRef, Unloaded};
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

pub(in crate::etcd) use self::protobuf::entry_bytes as protobuf_entry_bytes;
pub(super) use self::protobuf::response_bytes as protobuf_response_bytes;
use super::output::{Entries, Output};
use crate::errors;
use crate::etcd::work::Held;
use crate::rpc::{Call, Encoded, Encoding, Reply, ResponseAborted};

/// The approximate size of a chunk.
const CHUNK_BYTES: usize = 64 * 1024;

/// A large value is copied in pieces of this size. Base64 needs a multiple of 3.
const VALUE_PIECE_BYTES: usize = 12 * 1024;

/// Stored values are loaded for about this many bytes of a response at a time.
const LOADED_BYTES: usize = 4 * CHUNK_BYTES;

/// The approximate size of a message of RangeStream.
const STREAM_MESSAGE_BYTES: usize = 512 * 1024;

/// The largest message that gRPC implementations accept.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// A response.
pub(super) struct KvReply {
    output: Output,
    /// Its share of the limit on held entries.
    held: Option<OwnedSemaphorePermit>,
    /// Present if it has stored values.
    loader: Option<Handle>,
}

/// A message as encoded text, interrupted by lists of entries that are yet to be encoded.
#[derive(Default)]
struct Outline {
    /// Each list, with the text before it.
    lists: VecDeque<(Vec<u8>, List)>,
    /// The text after the last list.
    text: Vec<u8>,
}

struct List {
    entries: Entries,
    /// The number of its field in protobuf.
    field: u32,
}

struct Chunks {
    outline: Outline,
    encoding: Encoding,
    /// How much of the current entry's value is written, once the fields before it are.
    value_written: Option<usize>,
    loader: Option<Handle>,
    _held: Option<OwnedSemaphorePermit>,
}

impl From<Output> for KvReply {
    fn from(output: Output) -> KvReply {
        KvReply { output, held: None, loader: None }
    }
}

impl KvReply {
    /// Loads the first stored values, and tries one that is known to be damaged, while a failure
    /// can still be reported with a status. The others are loaded as the client reads the response.
    pub(super) async fn load(
        call: &Call,
        (mut output, held): Held<Output>,
    ) -> Result<KvReply, Status> {
        let loader = output.has_stored_values().then(|| call.handle().clone());
        if let Some(loader) = &loader {
            let mut lists = Vec::new();
            output.lists(&mut lists);
            let loading = async {
                if let Some(damaged) = lists.iter_mut().find_map(|it| it.damaged.take()) {
                    loader.load(Unloaded::version(&damaged)).await?;
                }
                Entries::load_front(lists.into_iter(), loader, LOADED_BYTES).await
            };
            Box::pin(loading).await.map_err(errors::service)?;
        }
        Ok(KvReply { output, held, loader })
    }

    /// Turns the response to a transaction of one write into the response to that write.
    pub(super) fn into_only_operation(mut self) -> KvReply {
        if let Output::Txn { header: outer, responses, .. } = &mut self.output
            && let Some(mut only) = responses.pop()
        {
            if let Output::Put { header, .. } | Output::Delete { header, .. } = &mut only {
                *header = *outer;
            }
            self.output = only;
        }
        self
    }

    /// Splits the response to a range into the messages of RangeStream. Only the last one has the
    /// header, the count and `more`.
    pub(super) fn into_stream_chunks(self) -> impl Iterator<Item = KvReply> {
        let wrap = |range| Output::StreamChunk(Box::new(range));
        let mut rest = Some(self);
        std::iter::from_fn(move || {
            if let Some(KvReply { output: Output::Range { entries: left, .. }, loader, .. }) =
                &mut rest
            {
                let entries = left.split_off_front(STREAM_MESSAGE_BYTES);
                if left.len() > 0 {
                    let range = Output::Range { header: None, entries, has_more: false, count: 0 };
                    return Some(KvReply {
                        output: wrap(range),
                        held: None,
                        loader: loader.clone(),
                    });
                }
                *left = entries;
            }
            rest.take().map(|last| KvReply { output: wrap(last.output), ..last })
        })
    }
}

impl Reply for KvReply {
    fn encode(self, encoding: Encoding) -> Result<Encoded, Status> {
        let KvReply { output, held, loader } = self;
        let is_loaded = !output.has_stored_values();
        let length = protobuf::message_bytes(&output);
        if length > MESSAGE_BYTES_MAX {
            return Err(Status::resource_exhausted(format!(
                "grpc: trying to send message larger than max ({length} vs. {MESSAGE_BYTES_MAX})"
            )));
        }
        let mut outline = Outline::default();
        match encoding {
            Encoding::Protobuf => protobuf::write(output, &mut outline),
            Encoding::Json => json::write(output, &mut outline),
        }
        let mut chunks = Chunks { outline, encoding, value_written: None, loader, _held: held };
        if length > CHUNK_BYTES || !is_loaded {
            let chunks = stream::try_unfold(chunks, Chunks::next).boxed_local();
            return Ok(Encoded::Lazy { protobuf_length: length, chunks });
        }
        if chunks.outline.lists.is_empty() {
            return Ok(Encoded::Owned(chunks.outline.text));
        }
        let mut whole = Vec::with_capacity(length);
        chunks.fill(&mut whole, usize::MAX);
        Ok(Encoded::Owned(whole))
    }
}

impl Outline {
    fn push_list(&mut self, field: u32, entries: Entries) {
        if entries.len() > 0 {
            self.lists.push_back((std::mem::take(&mut self.text), List { entries, field }));
        }
    }
}

impl Chunks {
    async fn next(mut self) -> Result<Option<(Bytes, Chunks)>, ResponseAborted> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + 2 * VALUE_PIECE_BYTES);
        loop {
            self.fill(&mut chunk, CHUNK_BYTES);
            if chunk.len() >= CHUNK_BYTES || self.outline.lists.is_empty() {
                break;
            }
            let lists = self.outline.lists.iter_mut().map(|(_, list)| &mut list.entries);
            let loader = self.loader.as_ref().ok_or(ResponseAborted)?;
            Entries::load_front(lists, loader, LOADED_BYTES).await.map_err(|_| ResponseAborted)?;
        }
        Ok((!chunk.is_empty()).then(|| (chunk.into(), self)))
    }

    /// Appends to `out` until it has at least `bytes`, the message has ended, or the next value
    /// must be loaded.
    fn fill(&mut self, out: &mut Vec<u8>, bytes: usize) {
        while out.len() < bytes {
            let Some((text, List { entries, field })) = self.outline.lists.front_mut() else {
                return out.append(&mut self.outline.text);
            };
            out.append(text);
            if entries.len() == 0 {
                self.outline.lists.pop_front();
                continue;
            }
            let Some(entry) = entries.first() else { return };
            self.value_written =
                write_piece(self.encoding, (*field, entry), self.value_written, out);
            if self.value_written.is_none() {
                entries.remove_first();
                if self.encoding == Encoding::Json && entries.len() > 0 {
                    out.push(b',');
                }
            }
        }
    }
}

/// Writes a whole entry. In protobuf it is the field with this number.
pub(in crate::etcd) fn write_entry(
    encoding: Encoding,
    entry: (u32, EntryRef<'_>),
    out: &mut Vec<u8>,
) {
    let mut value_written = None;
    while let Some(written) = write_piece(encoding, entry, value_written, out) {
        value_written = Some(written);
    }
}

/// Writes an entry up to the end of the next piece of its value. Returns how much of the value is
/// written, or `None` if the entry is complete.
fn write_piece(
    encoding: Encoding,
    (field, entry): (u32, EntryRef<'_>),
    value_written: Option<usize>,
    out: &mut Vec<u8>,
) -> Option<usize> {
    match (value_written, encoding) {
        (Some(_), _) => {}
        (None, Encoding::Protobuf) => protobuf::begin_entry(field, entry, out),
        (None, Encoding::Json) => json::begin_entry(entry, out),
    }
    let start = value_written.unwrap_or(0);
    let end = entry.value.len().min(start + VALUE_PIECE_BYTES);
    let piece = entry.value.get(start..end).unwrap_or_default();
    match encoding {
        Encoding::Protobuf => out.extend_from_slice(piece),
        Encoding::Json => json::write_base64(piece, out),
    }
    match encoding {
        _ if end < entry.value.len() => return Some(end),
        Encoding::Protobuf => protobuf::end_entry(entry, out),
        Encoding::Json => json::end_entry(entry, out),
    }
    None
}
