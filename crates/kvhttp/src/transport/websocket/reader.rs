//! Reads the frames of a client (RFC 6455, section 5), without collecting them into messages.

use std::io::{self, Cursor};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// The size of the buffer, and so the largest chunk.
const READ_BYTES: usize = 4 << 10;

/// The longest payload of a control frame.
const CONTROL_BYTES_MAX: u64 = 125;

/// The status 1002 of a close frame.
const PROTOCOL_ERROR: Bytes = Bytes::from_static(&1002_u16.to_be_bytes());

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// A part of a text or binary message. As in etcd, a line feed follows each message.
    Data(Bytes),
    Ping(Bytes),
    /// The connection must close with this status, which may be empty.
    Close(Bytes),
}

pub(crate) struct Reader<T> {
    stream: T,
    unread: BytesMut,
    /// The bytes of the current frame's payload that have not been taken.
    remaining: u64,
    /// The mask of the current frame, rotated to start at the next byte.
    mask: [u8; 4],
    /// Whether the next data frame must be a continuation.
    is_in_message: bool,
    /// Whether a message ends with the current frame.
    ends_message: bool,
}

impl<T: AsyncRead + Unpin> Reader<T> {
    pub(crate) fn new(stream: T) -> Reader<T> {
        let (unread, mask) = (BytesMut::new(), [0; 4]);
        Reader { stream, unread, remaining: 0, mask, is_in_message: false, ends_message: false }
    }

    /// Fails at the end of the stream.
    pub(crate) async fn next(&mut self) -> io::Result<Received> {
        loop {
            // One buffer can hold hundreds of frames.
            tokio::task::coop::consume_budget().await;
            if self.remaining > 0 {
                self.fill(1).await?;
                return Ok(Received::Data(self.take_payload()));
            }
            if std::mem::take(&mut self.ends_message) {
                return Ok(Received::Data(Bytes::from_static(b"\n")));
            }
            let Some(header) = self.start_frame().await? else {
                return Ok(Received::Close(PROTOCOL_ERROR));
            };
            let OpCode::Control(control) = header.opcode else {
                (self.is_in_message, self.ends_message) = (!header.is_final, header.is_final);
                continue;
            };
            self.fill(self.remaining as usize).await?;
            let payload = self.take_payload();
            match control {
                Control::Ping => return Ok(Received::Ping(payload)),
                Control::Close if payload.len() < 2 => return Ok(Received::Close(Bytes::new())),
                Control::Close => return Ok(Received::Close(payload.slice(..2))),
                Control::Pong | Control::Reserved(_) => {}
            }
        }
    }

    /// Reads the header of a frame. Returns `None` if it violates the protocol.
    async fn start_frame(&mut self) -> io::Result<Option<FrameHeader>> {
        let (header, length) = loop {
            let mut cursor = Cursor::new(&self.unread);
            match FrameHeader::parse(&mut cursor) {
                Ok(Some(parsed)) => {
                    self.unread.advance(cursor.position() as usize);
                    break parsed;
                }
                Ok(None) => self.fill(self.unread.len() + 1).await?,
                Err(_) => return Ok(None),
            }
        };
        let is_valid = match header.opcode {
            _ if header.rsv1 || header.rsv2 || header.rsv3 => false,
            OpCode::Control(_) => header.is_final && length <= CONTROL_BYTES_MAX,
            OpCode::Data(data) => (data == Data::Continue) == self.is_in_message,
        };
        let Some(mask) = header.mask.filter(|_| is_valid) else { return Ok(None) };
        (self.remaining, self.mask) = (length, mask);
        Ok(Some(header))
    }

    /// Unmasks the part of the payload that has arrived.
    fn take_payload(&mut self) -> Bytes {
        let length = self.remaining.min(self.unread.len() as u64) as usize;
        let masked = self.unread.iter().take(length).zip(self.mask.iter().cycle());
        let payload: Vec<u8> = masked.map(|(byte, mask)| byte ^ mask).collect();
        self.unread.advance(length);
        self.mask.rotate_left(length % 4);
        self.remaining -= length as u64;
        payload.into()
    }

    async fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while self.unread.len() < bytes {
            self.unread.reserve(READ_BYTES - self.unread.len());
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}
