//! Splits the body of a gateway request into JSON objects, as they arrive.

use std::rc::Rc;

use bytes::{Buf, Bytes};
use prost_reflect::MessageDescriptor;
use tonic::{Code, Status};

use super::transcode::to_protobuf;
use crate::body::RequestBody;
use crate::rpc::{Encoding, RequestSource, Reservation, Worker, message_too_large};

/// Larger JSON is converted on another thread.
const INLINE_BYTES_MAX: usize = 256 << 10;

/// etcd reports deeper JSON as invalid.
const JSON_DEPTH_MAX: usize = 10_000;

/// The request messages of a call.
pub(super) struct Messages {
    worker: Rc<Worker>,
    descriptor: MessageDescriptor,
    body: RequestBody,
    /// The rest of the last chunk.
    unread: Bytes,
    /// Covers `unread` and the object that is being read.
    reservation: Reservation,
    has_read_one: bool,
}

impl Messages {
    pub(super) fn new(
        worker: &Rc<Worker>,
        descriptor: MessageDescriptor,
        body: RequestBody,
    ) -> Messages {
        let (unread, reservation) = (Bytes::new(), worker.shared.requests.empty());
        let worker = Rc::clone(worker);
        Messages { worker, descriptor, body, unread, reservation, has_read_one: false }
    }

    /// Skips white space, and returns whether anything else has arrived.
    fn skip_space(&mut self) -> bool {
        let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        self.unread.advance(self.unread.iter().take_while(is_space).count());
        !self.unread.is_empty()
    }

    /// Reads the object that begins in `unread`.
    async fn read(&mut self) -> Result<Bytes, Status> {
        if let Some(first) = self.unread.first().filter(|first| **first != b'{') {
            let first = first.escape_ascii();
            let text = format!("invalid character '{first}' looking for beginning of an object");
            return Err(Status::invalid_argument(text));
        }
        let bytes_max = self.worker.message_bytes_max;
        // Base64 makes the largest message a third larger.
        let json_bytes_max = 2 * bytes_max;
        let (mut scanner, mut json) = (Scanner::default(), Vec::new());
        loop {
            let end = scanner.find_end(&self.unread)?;
            json.extend_from_slice(&self.unread.split_to(end.unwrap_or(self.unread.len())));
            if json.len() > json_bytes_max {
                let length = std::mem::take(&mut json).len() + self.unread.len();
                return Err(message_too_large(length + self.discard().await, json_bytes_max));
            }
            self.reservation.resize(json.capacity().min(json_bytes_max) + self.unread.len())?;
            if end.is_some() {
                break;
            }
            let chunk = self.body.next_chunk().await?;
            self.unread = chunk.ok_or_else(|| Status::invalid_argument("unexpected EOF"))?;
        }
        self.worker.pacer.pace(json.len()).await;
        self.body.end_message();
        let message = if json.len() <= INLINE_BYTES_MAX {
            to_protobuf(&self.descriptor, &json)
        } else {
            let descriptor = self.descriptor.clone();
            self.worker.shared.off_thread(move || to_protobuf(&descriptor, &json)).await
        };
        self.reservation.resize(self.unread.len())?;
        let message = message?;
        match message.len() {
            length if length > bytes_max => Err(message_too_large(length, bytes_max)),
            _ => Ok(message.into()),
        }
    }

    async fn discard(&mut self) -> usize {
        self.unread = Bytes::new();
        let _ = self.reservation.resize(0);
        self.body.discard().await
    }
}

impl RequestSource for Messages {
    const ENCODING: Encoding = Encoding::Json;

    /// An empty body is an empty message, and anything after the first object is ignored.
    async fn only(mut self) -> Result<Bytes, Status> {
        while !self.skip_space() {
            let Some(chunk) = self.body.next_chunk().await? else { return Ok(Bytes::new()) };
            self.unread = chunk;
        }
        let message = self.read().await;
        self.unread = Bytes::new();
        self.reservation.resize(message.as_ref().map_or(0, Bytes::len))?;
        self.body.discard().await;
        message
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        // One chunk can hold thousands of messages.
        tokio::task::coop::consume_budget().await;
        while !self.skip_space() {
            let Some(chunk) = self.body.first_chunk().await? else { return Ok(None) };
            self.unread = chunk;
        }
        let has_read_one = std::mem::replace(&mut self.has_read_one, true);
        match self.read().await {
            // As in etcd, invalid JSON ends the requests, and the earlier ones stay in effect.
            Err(status) if has_read_one && status.code() == Code::InvalidArgument => {
                self.discard().await;
                Ok(None)
            }
            message => message.map(Some),
        }
    }
}

/// Finds the end of a JSON object by counting brackets. The parser validates the object later.
#[derive(Default)]
struct Scanner {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    /// Returns how many bytes of `chunk` complete the object, if it ends there.
    fn find_end(&mut self, chunk: &[u8]) -> Result<Option<usize>, Status> {
        for (at, byte) in chunk.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = *byte == b'\\',
                b'{' | b'[' if self.depth == JSON_DEPTH_MAX => {
                    let text = format!("invalid character '{}' exceeded max depth", *byte as char);
                    return Err(Status::invalid_argument(text));
                }
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth <= 1 => return Ok(Some(at + 1)),
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::Scanner;

    #[test]
    fn an_object_ends_at_the_same_byte_however_it_is_split() {
        let object = br#"{"a":"}\"\\","b":[{},"]"]}"#;
        let body = [object.as_slice(), b"{}"].concat();
        for split in 0..object.len() {
            let (first, second) = body.split_at(split);
            let mut scanner = Scanner::default();
            assert_eq!(scanner.find_end(first).unwrap(), None);
            assert_eq!(scanner.find_end(second).unwrap(), Some(object.len() - split));
        }
    }
}
