//! Writes the lines of a response as text messages.

use std::io;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Mutex;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use crate::body::ResponseBody;
use crate::rpc::Budget;

/// etcd sends each message as one frame, and simple clients rely on that. A frame starts with its
/// length and must be collected first, so a message is fragmented beyond this size.
const FRAME_BYTES_MAX: usize = 4 << 20;

/// The same limit while the memory for responses runs short.
const SHORT_FRAME_BYTES_MAX: usize = 64 << 10;

/// The lock keeps a control frame out of the middle of a data frame.
pub(super) struct Writer<T>(Mutex<T>);

/// The part of a message that has not been sent.
#[derive(Default)]
struct Unsent {
    parts: Vec<Bytes>,
    bytes: usize,
    is_continuation: bool,
}

impl<T: AsyncWrite + Unpin> Writer<T> {
    pub(super) fn new(stream: T) -> Writer<T> {
        Writer(Mutex::new(stream))
    }

    /// Sends each line as a message, without its line feed. The chunks count towards `budget`.
    pub(super) async fn send_lines(&self, body: ResponseBody, budget: &Budget) -> io::Result<()> {
        let mut chunks = match body {
            ResponseBody::Whole(bytes) => stream::iter([Ok(bytes)]).boxed_local(),
            ResponseBody::Stream(chunks) => chunks,
        };
        let mut unsent = Unsent::default();
        while let Some(chunk) = chunks.next().await {
            let mut chunk = chunk.map_err(io::Error::other)?;
            while let Some(end) = chunk.iter().position(|byte| *byte == b'\n') {
                unsent.parts.push(chunk.split_to(end + 1).slice(..end));
                self.send_text(&mut unsent, true).await?;
            }
            if chunk.is_empty() {
                continue;
            }
            unsent.bytes += chunk.len();
            unsent.parts.push(chunk);
            let bytes_max =
                if budget.is_mostly_free() { FRAME_BYTES_MAX } else { SHORT_FRAME_BYTES_MAX };
            if unsent.bytes > bytes_max {
                self.send_text(&mut unsent, false).await?;
            }
        }
        // The response of a unary call has no line feed.
        if unsent.bytes > 0 || unsent.is_continuation {
            self.send_text(&mut unsent, true).await?;
        }
        Ok(())
    }

    async fn send_text(&self, unsent: &mut Unsent, is_final: bool) -> io::Result<()> {
        let rest = Unsent { is_continuation: !is_final, ..Unsent::default() };
        let Unsent { parts, is_continuation, .. } = std::mem::replace(unsent, rest);
        let data = if is_continuation { Data::Continue } else { Data::Text };
        self.send_frame(OpCode::Data(data), is_final, &parts).await
    }

    pub(super) async fn send_frame(
        &self,
        opcode: OpCode,
        is_final: bool,
        payload: &[Bytes],
    ) -> io::Result<()> {
        let length = payload.iter().map(|part| part.len() as u64).sum();
        let (header, mut start) = (FrameHeader { is_final, opcode, ..Default::default() }, vec![]);
        header.format(length, &mut start).map_err(io::Error::other)?;
        let mut stream = self.0.lock().await;
        stream.write_all(&start).await?;
        for part in payload {
            stream.write_all(part).await?;
        }
        Ok(())
    }
}
