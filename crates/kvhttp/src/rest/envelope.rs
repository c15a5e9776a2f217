//! `POST /v1/request`, whose body begins with the method and the URL of another request. A key can
//! be much longer than any URL that HTTP libraries and proxies accept.

use bytes::Bytes;
use http::header::ORIGIN;
use http::{HeaderMap, Method, StatusCode};
use kvstore::service::Scope;

use super::error::{Error, quoted};
use super::write::unreadable;
use crate::body::RequestBody;
use crate::rpc::{Call, Reservation, Worker};

/// Enough for the longest key with every byte percent-encoded, and for the longest cursor.
const LINE_BYTES_MAX: usize = 8 << 20;

/// With auth, a line that is longer than the limit of a URL is read only for a user.
const ANONYMOUS_LINE_BYTES_MAX: usize = 64 << 10;

/// The part of the body that was read to find the first line.
pub(super) struct Envelope {
    line: Vec<u8>,
    /// The first bytes of the inner request's body.
    pub(super) body_start: Bytes,
    _reservation: Reservation,
}

impl Envelope {
    /// Reads the first line. Its memory is reserved as it arrives.
    pub(super) async fn read(
        worker: &Worker,
        call: &Call,
        headers: &HeaderMap,
        body: &mut RequestBody,
    ) -> Result<Envelope, Error> {
        // A browser sends a plain POST without a preflight, and with its client certificate. A page
        // on another port of an allowed host could otherwise use it for a PUT or a DELETE.
        if headers.contains_key(ORIGIN) && !headers.contains_key("x-requested-with") {
            let message = "a page must send the header X-Requested-With to /v1/request";
            return Err(Error::new(StatusCode::FORBIDDEN, "refused", message.to_owned()));
        }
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
            if (line.len()..line.len() + part.len()).contains(&ANONYMOUS_LINE_BYTES_MAX) {
                call.check_access(Scope::AnyUser).await?;
            }
            line.extend_from_slice(part);
            // The parsed URL takes up to twice the size of the line.
            let bytes = line.capacity() + 2 * line.len() + rest.map_or(0, <[u8]>::len);
            reservation.resize(bytes).map_err(|_| Error::out_of_memory())?;
            if let Some(rest) = rest {
                let body_start = Bytes::copy_from_slice(rest);
                return Ok(Envelope { line, body_start, _reservation: reservation });
            }
        }
        // `curl -d @FILE` removes line breaks, which would append the value to the key.
        Err(invalid_line(&line))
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
