//! HTTP/2 connections, and the framing of gRPC messages.

use bytes::{Buf, Bytes, BytesMut};
use h2::RecvStream;
use h2::client::SendRequest;
use tokio::io::{AsyncRead, AsyncWrite};

/// Starts HTTP/2 on a plaintext or TLS stream. A task drives the connection.
pub async fn connect(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<Bytes>, h2::Error> {
    // Some tests read their responses late, and h2 must not take the small frames for a flood.
    let handshake = h2::client::Builder::new().data_frame_budget(1 << 30).handshake(stream);
    let (client, connection) = handshake.await?;
    tokio::spawn(connection);
    Ok(client)
}

/// The next part of a body, after which the server may send more. `None` at the end of the body.
pub async fn next_chunk(body: &mut RecvStream) -> Option<Result<Bytes, h2::Error>> {
    let chunk = body.data().await?;
    Some(chunk.inspect(|chunk| body.flow_control().release_capacity(chunk.len()).unwrap()))
}

/// A gRPC message with its prefix.
pub fn frame(message: &[u8]) -> Bytes {
    [&[0], u32::try_from(message.len()).unwrap().to_be_bytes().as_slice(), message].concat().into()
}

/// Removes the first gRPC message from `unread`, if it is complete.
pub fn take_message(unread: &mut BytesMut) -> Option<Bytes> {
    let ([_, length @ ..], rest) = unread.split_first_chunk::<5>()?;
    let length = rest.get(..u32::from_be_bytes(*length) as usize)?.len();
    unread.advance(5);
    Some(unread.split_to(length).freeze())
}
