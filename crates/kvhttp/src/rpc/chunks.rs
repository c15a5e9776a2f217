//! Turns an encoded message into the chunks that a connection sends.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt;

use super::reply::{Encoded, LazyChunks};
use super::worker::Worker;

/// Smaller parts of a message are copied together, so that each does not become a frame.
const COPIED_BYTES_MAX: usize = 4 << 10;

/// The size at which copied parts are sent.
const CHUNK_BYTES: usize = 32 << 10;

/// A smaller chunk is covered by the memory that is reserved for its stream.
const RESERVED_BYTES_MIN: usize = 1 << 10;

/// A response cannot be completed. It ends without a status, so its outcome is unknown.
#[derive(Debug, thiserror::Error)]
#[error("the response was aborted")]
pub(crate) struct ResponseAborted;

/// One message between a prefix and a suffix.
pub(crate) struct Chunks {
    worker: Rc<Worker>,
    copied: BytesMut,
    /// The part that follows `copied`.
    next: Option<Bytes>,
    rest: Option<LazyChunks>,
    suffix: &'static [u8],
}

impl Encoded {
    /// The length of the message, if its encoding is protobuf.
    pub(crate) fn protobuf_length(&self) -> usize {
        match self {
            Encoded::Owned(message) | Encoded::Framed { bytes: message, .. } => message.len(),
            Encoded::Lazy { protobuf_length, .. } => *protobuf_length,
        }
    }
}

impl Chunks {
    pub(crate) fn new(
        worker: &Rc<Worker>,
        prefix: &[u8],
        message: Encoded,
        suffix: &'static [u8],
    ) -> Chunks {
        let (prefix, suffix) = match message {
            Encoded::Framed { .. } => Default::default(),
            _ => (prefix, suffix),
        };
        let capacity = prefix.len() + message.protobuf_length() + suffix.len();
        let mut copied = BytesMut::with_capacity(capacity.min(COPIED_BYTES_MAX));
        copied.extend_from_slice(prefix);
        let (next, rest) = match message {
            Encoded::Owned(message) | Encoded::Framed { bytes: message, .. }
                if message.len() <= COPIED_BYTES_MAX =>
            {
                copied.extend_from_slice(&message);
                (None, None)
            }
            Encoded::Owned(message) | Encoded::Framed { bytes: message, .. } => {
                (Some(message.into()), None)
            }
            Encoded::Lazy { chunks, .. } => (None, Some(chunks)),
        };
        Chunks { worker: Rc::clone(worker), copied, next, rest, suffix }
    }

    /// Whether no chunk remains. It may be false although the next call returns `None`.
    pub(crate) fn is_done(&self) -> bool {
        self.copied.is_empty()
            && self.next.is_none()
            && self.rest.is_none()
            && self.suffix.is_empty()
    }

    /// Returns the next chunk, which is not empty. Fails if unsent responses use too much memory.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, ResponseAborted> {
        let chunk = self.produce().await?;
        if chunk.is_empty() {
            return Ok(None);
        }
        let length = chunk.len();
        let chunk = match length >= RESERVED_BYTES_MIN && chunk.is_unique() {
            true => {
                let reservation = self.worker.shared.responses.reserve(length);
                reservation.map_err(|_| ResponseAborted)?.cover(chunk)
            }
            false => chunk,
        };
        self.worker.pacer.pace(length).await;
        Ok(Some(chunk))
    }

    async fn produce(&mut self) -> Result<Bytes, ResponseAborted> {
        while self.copied.len() < CHUNK_BYTES {
            let part = match (self.next.take(), &mut self.rest) {
                (None, Some(rest)) => rest.try_next().await?,
                (next, _) => next,
            };
            let Some(part) = part else {
                self.rest = None;
                self.copied.extend_from_slice(std::mem::take(&mut self.suffix));
                break;
            };
            match part.len() {
                0..=COPIED_BYTES_MAX => self.copied.extend_from_slice(&part),
                _ if self.copied.is_empty() => return Ok(part),
                _ => {
                    self.next = Some(part);
                    break;
                }
            }
        }
        Ok(std::mem::take(&mut self.copied).freeze())
    }
}
