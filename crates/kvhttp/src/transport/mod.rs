//! HTTP connections. The first bytes of a connection tell HTTP/2 from HTTP/1.1.

mod authority;
mod connection;
mod frame;
mod http1;
mod http2;
mod probe_delay;
mod socket;
mod stream_tasks;
mod websocket;

use std::rc::Rc;

use kvstore::frontend::HttpConnection;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

pub(crate) use self::authority::AuthorityFilter;
use self::connection::Connection;
use self::socket::Socket;
pub(crate) use self::stream_tasks::StreamTasks;
pub(crate) use self::websocket::{Reader as WebSocketReader, Received};
use crate::browser::Channel;
use crate::router::Router;

/// The most bytes in the headers of a request.
const HEADER_BYTES_MAX: u32 = 64 << 10;

/// Serves a connection until it closes.
pub(crate) async fn serve(router: Router, tasks: Rc<StreamTasks>, accepted: HttpConnection) {
    let HttpConnection {
        stream, caller, is_loopback, is_metrics_only, peer_port_input, slot, ..
    } = accepted;
    let channel = match (stream.is_tls(), is_loopback) {
        _ if is_metrics_only => Channel::MetricsOnly,
        (true, _) => Channel::Tls,
        (false, true) => Channel::Loopback,
        (false, false) => Channel::Network,
    };
    let connection = Rc::new(Connection::new(router, channel, caller, slot));
    let Ok(stream) = stream.attach() else { return };
    match peer_port_input {
        None => serve_stream(&connection, &tasks, stream).await,
        Some(input) => {
            Box::pin(http1::serve_peer_port(&connection, Socket::new(stream, &input))).await;
        }
    }
}

async fn serve_stream(
    connection: &Rc<Connection>,
    tasks: &Rc<StreamTasks>,
    mut stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
) {
    // A connection has no buffers until it has sent something.
    let mut first = [0; 4];
    let is_open = tokio::select! {
        read = stream.read_exact(&mut first) => read.is_ok(),
        () = connection.evicted() => false,
        () = connection.stopping() => false,
    };
    if is_open {
        let socket = Socket::new(stream, &first);
        match &first {
            // The streams of HTTP/2 would draw on the memory that real clients need.
            b"PRI " if connection.channel == Channel::MetricsOnly => {}
            // gRPC backs off and uses other members only if it gets no HTTP/2 connection.
            b"PRI " if connection.router.refusal.is_some() => {}
            b"PRI " => Box::pin(http2::serve(connection, socket, |it| tasks.serve(it))).await,
            _ => Box::pin(http1::serve(connection, socket)).await,
        }
    }
}
