//! `POST /v1/request`, whose body begins with the method and the URL of another request. A key can
//! be much longer than any URL that HTTP libraries and proxies accept.

use bytes::Bytes;
use http::{Method, StatusCode};

use super::error::{Error, quoted};
use super::write::unreadable;
use crate::body::RequestBody;
use crate::rpc::{Reservation, Worker};

/// Enough for the longest key with every byte percent-encoded, and for the longest cursor.
const LINE_BYTES_MAX: usize = 8 << 20;

/// The part of the body that was read to find the first line.
pub(super) struct Envelope {
    line: Vec<u8>,
    /// The first bytes of the inner request's body.
    pub(super) body_start: Bytes,
    _reservation: Reservation,
}

impl Envelope {
    /// Reads the first line. Its memory is reserved as it arrives.
    pub(super) async fn read(worker: &Worker, body: &mut RequestBody) -> Result<Envelope, Error> {
        let (mut line, mut reservation) = (Vec::new(), worker.shared.requests.empty());
        while let Some(chunk) = body.next_chunk().await.map_err(unreadable)? {
            let mut parts = chunk.splitn(2, |byte| *byte == b'\n');
            let (part, rest) = (parts.next().unwrap_or_default(), parts.next());
            if line.len() + part.len() > LINE_BYTES_MAX {
                let message = format!(
                    "the first line of the body is too long (limit {LINE_BYTES_MAX} bytes); use a \
                     shorter prefix, or send only the cursor"
                );
                return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, "refused", message));
            }
            line.extend_from_slice(part);
            let bytes = line.capacity() + rest.map_or(0, <[u8]>::len);
            reservation.resize(bytes).map_err(|_| Error::out_of_memory())?;
            if let Some(rest) = rest {
                let body_start = Bytes::copy_from_slice(rest);
                return Ok(Envelope { line, body_start, _reservation: reservation });
            }
        }
        // `curl -d @FILE` removes line breaks, which would append the value to the key.
        Err(invalid_line(&line))
    }

    pub(super) fn line_bytes(&self) -> usize {
        self.line.len()
    }

    /// Returns the method, the path and the query of the inner request.
    pub(super) fn target(&self) -> Result<(Method, &str, &str), Error> {
        parse_line(&self.line).ok_or_else(|| invalid_line(&self.line))
    }
}

pub(super) fn parse_line(line: &[u8]) -> Option<(Method, &str, &str)> {
    let line = str::from_utf8(line.strip_suffix(b"\r").unwrap_or(line)).ok()?;
    let (method, url) = line.split_once(' ')?;
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    // A trailing `HTTP/1.1` or comment must not become a part of the key.
    let is_url = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    is_url.then_some((method.parse().ok()?, path, query))
}

fn invalid_line(line: &[u8]) -> Error {
    Error::usage(format!(
        "invalid first line {}; begin the body with a method, a percent-encoded URL and a line \
         feed, such as `GET /v1/kv/KEY`",
        quoted(line)
    ))
}
