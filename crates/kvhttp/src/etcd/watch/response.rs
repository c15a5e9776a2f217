//! Writes notices as framed responses. Events are already encoded, so each watch adds only the
//! other fields. The output is limited in size, and a larger message is continued in the next
//! output.

use std::ops::Range;

use kvstore::frontend::stream::{Events, Notice, Refused, WatchId};
use kvstore::store::Revision;
use prost::Message;
use tonic::Status;

use crate::errors;
use crate::pb::etcdserverpb::WatchResponse;
use crate::rpc::{Call, Encoded, Encoding, to_json};

/// The output is full at this size. A client that does not read holds one output.
const OUTPUT_BYTES_MAX: usize = 32 << 10;

/// The id in a response that concerns no watch, or all.
pub(super) const NO_WATCH: WatchId = -1;

/// A revision of this size is sent in fragments if the client accepts them, as in etcd.
const FRAGMENTED_BYTES_MIN: u64 = 2 << 20;

/// Like etcd, a watch that has caught up gets one response for each revision. If more revisions
/// than this have accumulated, or many watches have events, the revisions share a response.
const SEPARATE_REVISIONS_MAX: usize = 32;

pub(super) struct Writer {
    call: Call,
    output: Vec<u8>,
    /// How much of the current notice's page was written.
    page_bytes_written: usize,
    /// Whether a response ends where the output ends.
    is_complete: bool,
    /// The number of responses that start in the output.
    messages: usize,
}

/// The part of a page that belongs to one response.
struct Piece {
    bytes: Range<usize>,
    /// The revision in the header.
    revision: Revision,
    /// If the response starts here: the size of all its events.
    starts: Option<u64>,
    ends: bool,
    /// Whether the next response continues the same revision.
    is_fragment: bool,
}

impl Writer {
    pub(super) fn new(call: Call) -> Writer {
        Writer { call, output: Vec::new(), page_bytes_written: 0, is_complete: true, messages: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.output.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.output.len() >= OUTPUT_BYTES_MAX
    }

    pub(super) fn take(&mut self) -> Encoded {
        Encoded::Framed {
            bytes: std::mem::take(&mut self.output),
            is_complete: self.is_complete,
            messages: std::mem::take(&mut self.messages),
        }
    }

    /// Writes a notice, or as much as fits. If it returns false, call it again with the same
    /// notice.
    pub(super) fn write(&mut self, notice: &Notice) -> Result<bool, Status> {
        let response = match *notice {
            Notice::Events(ref events) => return self.write_events(events),
            Notice::Created(id, at) => WatchResponse { created: true, ..self.response(id, at) },
            Notice::Refused(reason, at) => WatchResponse {
                created: true,
                canceled: true,
                cancel_reason: cancel_reason(reason),
                ..self.response(NO_WATCH, at)
            },
            Notice::Canceled(id, at) => WatchResponse { canceled: true, ..self.response(id, at) },
            Notice::Compacted { id, oldest } => WatchResponse {
                canceled: true,
                compact_revision: oldest.0.cast_signed(),
                ..self.response(id, Revision(0))
            },
            Notice::Failed(id, ref error) => WatchResponse {
                canceled: true,
                cancel_reason: error.to_string(),
                ..self.response(id, Revision(0))
            },
            Notice::Progress(id, at) => self.response(id.unwrap_or(NO_WATCH), at),
        };
        self.start_message(&response, 0)?;
        if self.call.encoding() == Encoding::Json {
            self.output.extend_from_slice(b"}}\n");
        }
        Ok(true)
    }

    fn response(&self, watch_id: WatchId, revision: Revision) -> WatchResponse {
        let header = self.call.header(self.call.handle().state().term, revision);
        WatchResponse { header, watch_id, ..WatchResponse::default() }
    }

    fn write_events(&mut self, events: &Events) -> Result<bool, Status> {
        let is_json = self.call.encoding() == Encoding::Json;
        while let Some(piece) = piece_at(events, self.page_bytes_written) {
            if self.is_full() {
                return Ok(false);
            }
            let mut from = self.page_bytes_written;
            let to = piece.bytes.end.min(from + OUTPUT_BYTES_MAX);
            self.output.reserve(to - from + 128);
            if let Some(events_bytes) = piece.starts.filter(|_| from == piece.bytes.start) {
                let response = self.response(events.id, piece.revision);
                let response = WatchResponse { fragment: piece.is_fragment, ..response };
                self.start_message(&response, events_bytes)?;
                if is_json {
                    self.output.extend_from_slice(br#","events":["#);
                    // The first event needs no comma.
                    from += 1;
                }
            }
            self.output.extend_from_slice(events.page.bytes().get(from..to).unwrap_or_default());
            self.page_bytes_written = to;
            self.is_complete = piece.ends && to == piece.bytes.end;
            if is_json && self.is_complete {
                self.output.extend_from_slice(b"]}}\n");
            }
        }
        self.page_bytes_written = 0;
        Ok(true)
    }

    /// Writes the start of a frame and the fields of `response`, after which events can follow.
    fn start_message(&mut self, response: &WatchResponse, events_bytes: u64) -> Result<(), Status> {
        self.messages += 1;
        match self.call.encoding() {
            Encoding::Protobuf => {
                let length = u32::try_from(response.encoded_len() as u64 + events_bytes);
                let length = length.map_err(|_| {
                    Status::resource_exhausted("a revision exceeds 4 GiB; watch with `fragment`")
                })?;
                self.output.push(0);
                self.output.extend_from_slice(&length.to_be_bytes());
                response.encode_raw(&mut self.output);
            }
            Encoding::Json => {
                self.output.extend_from_slice(br#"{"result":"#);
                self.output.extend_from_slice(&to_json(response)?);
                self.output.pop();
            }
        }
        Ok(())
    }
}

/// The piece that contains the byte at `offset` of the page.
fn piece_at(events: &Events, offset: usize) -> Option<Piece> {
    let revisions = events.page.revisions();
    let (revision, bytes) = match events.catching_up_to {
        None if !events.is_crowded && revisions.len() <= SEPARATE_REVISIONS_MAX => {
            revisions.iter().find(|(_, bytes)| offset < bytes.end)?.clone()
        }
        current => {
            let (last, bytes) = revisions.last().filter(|(_, bytes)| offset < bytes.end)?;
            (current.unwrap_or(*last), 0..bytes.end)
        }
    };
    let size = bytes.len() as u64;
    let whole = Piece { bytes, revision, starts: Some(size), ends: true, is_fragment: false };
    let Some(part) = events.part else { return Some(whole) };
    let is_last = part.offset + size == part.total;
    Some(match part.accepts_fragments && part.total >= FRAGMENTED_BYTES_MIN {
        true => Piece { is_fragment: !is_last, ..whole },
        false => Piece { starts: (part.offset == 0).then_some(part.total), ends: is_last, ..whole },
    })
}

fn cancel_reason(reason: Refused) -> String {
    let reason = match reason {
        Refused::Denied => return denial_reason(&errors::permission_denied()),
        Refused::Invalid(reason) => reason,
        Refused::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
        Refused::TooManyWatches => "too many watches on this stream or server; cancel unused ones",
    };
    reason.to_owned()
}

/// etcd gives a denial as the text of a Go error, which clients compare.
pub(super) fn denial_reason(denial: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", denial.code(), denial.message())
}
