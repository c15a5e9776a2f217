//! Builds responses. A body of any size is paced, and counts towards the memory budget until it has
//! been sent.

use std::rc::Rc;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use kvstore::store::{EntryRef, KeyVersion};
use serde_json::{Map, Value};

use super::error::Error;
use crate::body::ResponseBody;
use crate::rpc::{Pacer, Reservation, Worker};

pub(super) const JSON: &str = "application/json";

/// JSON needs at most this many bytes for one byte of text, and for the rest of an entry.
pub(super) const ESCAPED_BYTES_MAX: usize = 6;
pub(super) const FIELDS_BYTES_MAX: usize = 256;

/// Building a JSON object takes about as long as encoding this many bytes.
const OBJECT_COST_BYTES: usize = 1 << 10;

/// Work is reported to the pacer in portions of this size.
const PORTION_BYTES: usize = 32 << 10;

pub(super) fn whole(
    status: StatusCode,
    content_type: &'static str,
    body: Bytes,
) -> Response<ResponseBody> {
    let length = HeaderValue::from(body.len());
    let mut response = Response::new(ResponseBody::Whole(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(CONTENT_LENGTH, length);
    response
}

/// A response that is small enough for the memory that its connection or stream is assumed to use.
pub(super) fn json(status: StatusCode, body: &Value) -> Response<ResponseBody> {
    whole(status, JSON, format!("{body}\n").into())
}

pub(super) fn borrowed(version: &KeyVersion) -> EntryRef<'_> {
    let KeyVersion { state, key, value, lease } = version;
    EntryRef { key, value, state: *state, lease: *lease }
}

/// A response body, or a part of a stream, that is being encoded.
pub(super) struct Output {
    bytes: Vec<u8>,
    reservation: Reservation,
    pacer: Rc<Pacer>,
    /// The work that the pacer has not been told about, in bytes.
    unpaced: usize,
}

impl Output {
    pub(super) fn new(worker: &Worker) -> Output {
        let (reservation, pacer) = (worker.shared.responses.empty(), Rc::clone(&worker.pacer));
        Output { bytes: Vec::new(), reservation, pacer, unpaced: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Appends a short text.
    pub(super) fn text(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
    }

    pub(super) async fn bytes(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.bytes.extend_from_slice(bytes);
        self.work(bytes.len()).await
    }

    pub(super) async fn object(&mut self, object: Map<String, Value>) -> Result<(), Error> {
        let before = self.len();
        serde_json::to_writer(&mut self.bytes, &object).map_err(Error::unexpected)?;
        drop(object);
        self.work(OBJECT_COST_BYTES + self.len() - before).await
    }

    /// Accounts for work that equals encoding `bytes` bytes, and lets other tasks run if it is
    /// their turn. Fails if the budget does not cover the output so far.
    pub(super) async fn work(&mut self, bytes: usize) -> Result<(), Error> {
        self.reserve()?;
        self.unpaced += bytes;
        if self.unpaced >= PORTION_BYTES {
            self.pacer.pace(std::mem::take(&mut self.unpaced)).await;
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<Bytes, Error> {
        self.bytes.shrink_to_fit();
        self.reserve()?;
        Ok(self.reservation.cover(self.bytes.into()))
    }

    fn reserve(&mut self) -> Result<(), Error> {
        self.reservation.resize(self.bytes.capacity()).map_err(|_| Error::out_of_memory())
    }
}

/// Counts versions that were copied out of the store towards the budget, while they wait to be
/// encoded.
pub(super) fn reserve_versions<'a>(
    worker: &Worker,
    versions: impl Iterator<Item = &'a KeyVersion>,
) -> Result<Reservation, Error> {
    worker.shared.responses.reserve(size_of_versions(versions)).map_err(|_| Error::out_of_memory())
}

pub(super) fn size_of_versions<'a>(versions: impl Iterator<Item = &'a KeyVersion>) -> usize {
    versions.map(|it| size_of::<KeyVersion>() + it.key.len() + it.value.len()).sum()
}
