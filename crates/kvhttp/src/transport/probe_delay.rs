//! Delays the responses to the bandwidth probes of Go's gRPC client.
//!
//! That client sends a PING whenever it receives data and has no PING outstanding. With small
//! responses, this doubles the packets and wake-ups on both sides. The client uses a probe only to
//! enlarge its window, which it does if 43 KiB or more arrive before the acknowledgement. So the
//! acknowledgement waits until the connection has carried almost that much. All other PINGs, such
//! as keep-alives, are acknowledged at once.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::time::{Sleep, sleep};

use super::frame::{CONTINUATION, END_HEADERS, FRAME_HEADER_BYTES, HEADERS};
use super::socket::Socket;

/// The PING frame that acknowledges a probe. All probes have the same payload.
const ACK: &[u8] = &[0, 0, 8, 6, 1, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];

/// An acknowledgement waits until this much was written since the previous one, or for this time.
const DELAY_BYTES_MAX: usize = 32 << 10;
const DELAY_MAX: Duration = Duration::from_millis(100);

/// The writing half of an HTTP/2 connection, from the first byte that the server writes.
pub(super) struct ProbeDelay<T> {
    socket: Socket<T>,
    position: FramePosition,
    bytes_since_ack: usize,
    /// Runs while an acknowledgement waits.
    delay: Option<Pin<Box<Sleep>>>,
}

/// Follows the frames in a stream of bytes.
#[derive(Default)]
struct FramePosition {
    /// The header of the current frame, and how much of it has passed.
    header: [u8; FRAME_HEADER_BYTES],
    header_bytes: usize,
    payload_bytes_left: usize,
}

impl FramePosition {
    fn advance(&mut self, mut data: &[u8]) {
        loop {
            let skipped = self.payload_bytes_left.min(data.len());
            self.payload_bytes_left -= skipped;
            data = data.get(skipped..).unwrap_or_default();
            if let (0, Some((header, rest))) = (self.header_bytes, data.split_first_chunk()) {
                (self.header, self.header_bytes, data) = (*header, FRAME_HEADER_BYTES, rest);
            }
            for byte in self.header.iter_mut().skip(self.header_bytes) {
                let Some(next) = data.split_off_first() else { return };
                (*byte, self.header_bytes) = (*next, self.header_bytes + 1);
            }
            let [a, b, c, ..] = self.header;
            self.payload_bytes_left = u32::from_be_bytes([0, a, b, c]) as usize;
            self.header_bytes = 0;
        }
    }

    /// Whether any frame may come next. Nothing may interrupt a header block (RFC 9113, 4.3).
    fn is_between_frames(&self) -> bool {
        let [_, _, _, kind, flags, ..] = self.header;
        let is_in_block = matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS == 0;
        self.header_bytes == 0 && self.payload_bytes_left == 0 && !is_in_block
    }
}

impl<T> ProbeDelay<T> {
    pub(super) fn new(socket: Socket<T>) -> ProbeDelay<T> {
        ProbeDelay { socket, position: FramePosition::default(), bytes_since_ack: 0, delay: None }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ProbeDelay<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        // The library writes an acknowledgement first. If it ever does not, nothing is delayed.
        if self.delay.is_none() && self.position.is_between_frames() && data.starts_with(ACK) {
            self.delay = Some(Box::pin(sleep(DELAY_MAX)));
            return Poll::Ready(Ok(ACK.len()));
        }
        let written = ready!(Pin::new(&mut self.socket).poll_write(context, data))?;
        self.position.advance(data.get(..written).unwrap_or_default());
        self.bytes_since_ack = self.bytes_since_ack.saturating_add(written);
        Poll::Ready(Ok(written))
    }

    /// The library flushes whenever it has nothing more to write.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ProbeDelay { socket, position, bytes_since_ack, delay } = &mut *self;
        let is_due = |delay: &mut Pin<Box<Sleep>>| {
            *bytes_since_ack >= DELAY_BYTES_MAX || delay.as_mut().poll(context).is_ready()
        };
        if position.is_between_frames() && delay.take_if(is_due).is_some() {
            socket.append(ACK);
            *bytes_since_ack = 0;
        }
        Pin::new(socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let [_, a, b, c] = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&[a, b, c, kind, flags, 0, 0, 0, 0], payload].concat()
    }

    /// What a client receives if each part is written and flushed.
    async fn received(parts: &[&[u8]]) -> Vec<u8> {
        let (server, mut client) = duplex(1 << 20);
        let mut socket = ProbeDelay::new(Socket::new(server, &[]));
        for part in parts {
            socket.write_all(part).await.unwrap();
            socket.flush().await.unwrap();
        }
        socket.shutdown().await.unwrap();
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        received
    }

    #[tokio::test]
    async fn data_that_looks_like_an_acknowledgement_is_unchanged() {
        let data = frame(0, 0, &ACK.repeat(2)).repeat(2);
        for at in 0..data.len() {
            let (first, second) = data.split_at(at);
            assert_eq!(received(&[first, second]).await, data, "split at {at}");
        }
    }

    #[tokio::test]
    async fn a_large_response_releases_the_acknowledgement_outside_frames_and_header_blocks() {
        let (headers, last) = (frame(1, 0, &[7; DELAY_BYTES_MAX + 1]), frame(9, 4, &[7]));
        let (start, end) = headers.split_at(headers.len() - 1);
        let expected = [start, end, &last, ACK].concat();
        assert_eq!(received(&[&[ACK, start].concat(), end, &last]).await, expected);
    }

    async fn read_until(client: &mut DuplexStream, end: &[u8]) -> Vec<u8> {
        let mut received = Vec::new();
        while !received.ends_with(end) {
            received.push(client.read_u8().await.unwrap());
        }
        received
    }

    #[tokio::test]
    async fn another_ping_overtakes_a_probe_and_an_idle_connection_acknowledges_both() {
        let (server, mut client) = duplex(1 << 10);
        let socket = Socket::new(server, &[]);
        let server = socket.drive(async {
            let builder = h2::server::Builder::new();
            let halves = tokio::io::join(socket.share(), ProbeDelay::new(socket.share()));
            let handshake = builder.handshake::<_, Bytes>(halves);
            handshake.await.unwrap().accept().await
        });
        let client = async {
            client.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
            client.write_all(&frame(4, 0, &[])).await.unwrap();
            read_until(&mut client, &frame(4, 1, &[])).await;
            let pings = [frame(6, 0, &ACK[FRAME_HEADER_BYTES..]), frame(6, 0, &[0; 8])];
            client.write_all(&pings.concat()).await.unwrap();
            read_until(&mut client, ACK).await
        };
        tokio::select! {
            () = server => panic!("the connection has closed"),
            received = client => assert_eq!(received, [&frame(6, 1, &[0; 8]), ACK].concat()),
        }
    }
}
