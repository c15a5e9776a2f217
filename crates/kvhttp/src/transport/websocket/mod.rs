//! A WebSocket that carries one call of the gateway. The client's messages form the body of the
//! request, and each line of the response is one text message.
//!
//! Only the frame headers are left to the library. Its message API would allocate the length that
//! a client claims, outside the server's budget.

mod reader;
mod writer;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::sync::mpsc;
use tungstenite::protocol::frame::coding::{Control, OpCode};

pub(crate) use self::reader::{Reader, Received};
use self::writer::Writer;
use super::socket::Socket;
use crate::body::{MayPause, RequestBody};
use crate::gateway::{self, Upgrade};
use crate::router::Router;

/// Serves an upgraded connection until its call ends. `unread` has arrived with the handshake.
///
/// Like etcd, the server sends no close frame of its own accord. Many clients would take it as a
/// reason not to reconnect.
pub(super) async fn serve<T: AsyncRead + AsyncWrite + Unpin>(
    router: &Router,
    Upgrade(head): Upgrade,
    socket: &Socket<T>,
    unread: &[u8],
) {
    let Router { worker, routes, .. } = router;
    let writer = Writer::new(socket.share());
    let (requests, body) = mpsc::channel(1);
    let respond = async {
        let body = RequestBody::websocket(worker, body);
        let response = gateway::serve(worker, routes, head, body).await;
        if let Some(MayPause) = response.extensions().get() {
            socket.allow_pauses(worker.shared.responses.empty());
        }
        // The client has gone or is too slow, so it cannot be told about an error.
        let _ = writer.send_lines(response.into_body(), &worker.shared.responses).await;
    };
    let reader = Reader::new(unread.chain(socket.share()));
    // A fair choice keeps a busy direction from starving the other.
    tokio::select! {
        () = respond => {}
        () = receive(reader, requests, &writer) => {}
    }
    socket.close().await;
}

/// Passes messages to the call and responds to control frames, until the client closes.
async fn receive(
    mut reader: Reader<impl AsyncRead + Unpin>,
    requests: mpsc::Sender<Bytes>,
    writer: &Writer<impl AsyncWrite + Unpin>,
) {
    while let Ok(received) = reader.next().await {
        let (control, payload) = match received {
            Received::Data(chunk) => {
                // A call that needs no further requests continues without them.
                let _ = requests.send(chunk).await;
                continue;
            }
            Received::Ping(payload) => (Control::Pong, payload),
            Received::Close(status) => (Control::Close, status),
        };
        let sent = writer.send_frame(OpCode::Control(control), true, &[payload]).await;
        if sent.is_err() || control == Control::Close {
            return;
        }
    }
}
