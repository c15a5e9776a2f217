//! An HTTP/1.1 connection.

use std::cell::Cell;
use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::StreamExt;
use http::Request;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, copy, sink};
use tokio::time::timeout;

use super::HEADER_BYTES_MAX;
use super::connection::{Connection, InFlight};
use super::socket::Socket;
use super::websocket;
use crate::body::{DISCARDED_BYTES_MAX, MayPause, RequestBody, ResponseBody, SLOW_CLIENT_TIMEOUT};
use crate::gateway::Upgrade;
use crate::rest;
use crate::rpc::ResponseAborted;

pub(super) async fn serve<T: AsyncRead + AsyncWrite + Unpin + 'static>(
    connection: &Rc<Connection>,
    socket: Socket<T>,
) {
    let (upgrade, socket) = (&Cell::new(None), &socket);
    let service = service_fn(|mut request: Request<Incoming>| {
        connection.identify(&mut request);
        let in_flight = connection.begin_request();
        async move {
            let Connection { router, channel, .. } = &*in_flight.0;
            let request = request.map(|body| RequestBody::http1(&router.worker, body));
            let mut response = router.respond(request, *channel).await;
            match response.extensions().get() {
                Some(MayPause) => socket.allow_pauses(router.worker.shared.responses.empty()),
                None => socket.forbid_pauses(),
            }
            if let Some(call) = response.extensions_mut().remove::<Upgrade>() {
                upgrade.set(Some(Box::new((call, in_flight.0.begin_request()))));
            }
            Ok::<_, Infallible>(
                response.map(|body| Http1Body { body, _in_flight: Some(in_flight) }),
            )
        }
    });
    socket.ignore_shutdown();
    let protocol = async {
        let mut protocol = Builder::new()
            .max_buf_size(HEADER_BYTES_MAX as usize)
            .keep_alive(connection.router.refusal.is_none())
            .writev(true)
            .serve_connection(TokioIo::new(socket.share()), service);
        // An error concerns only this client, and hyper has responded if that was possible.
        let result = tokio::select! {
            biased;
            result = &mut protocol => result,
            () = connection.stopping() => {
                Pin::new(&mut protocol).graceful_shutdown();
                (&mut protocol).await
            }
        };
        if let Some((call, _in_flight)) = upgrade.take().map(|upgrade| *upgrade) {
            // The copy frees hyper's buffer.
            let unread = protocol.into_parts().read_buf.to_vec();
            Box::pin(websocket::serve(&connection.router, call, socket, &unread)).await;
            return;
        }
        drop(protocol);
        match result {
            Err(error) if error.is_parse_too_large() => {
                Box::pin(explain_large_head(connection, socket)).await;
            }
            // A clean shutdown could make an aborted response look complete.
            Err(error) if !error.is_parse() => {}
            _ => socket.close().await,
        }
    };
    tokio::select! {
        biased;
        () = socket.drive(protocol) => {}
        () = connection.evicted() => {}
    }
}

/// Adds the REST API's error to the empty response with which hyper has rejected the URL or the
/// headers of a request. hyper has no hook for that response.
async fn explain_large_head<T: AsyncRead + AsyncWrite + Unpin>(
    connection: &Connection,
    socket: &Socket<T>,
) {
    if let Some(response) = socket.retract_from(b"HTTP/1.") {
        let body = rest::head_too_large(HEADER_BYTES_MAX);
        let fields = format!("content-type: application/json\r\ncontent-length: {}", body.len());
        let head = String::from_utf8_lossy(&response).replace("content-length: 0", &fields);
        socket.append((head + &body).as_bytes());
    }
    socket.close().await;
    // Closing a socket with unread input resets it, and the client would lose the response.
    let (mut rest, mut sink) = (socket.share().take(DISCARDED_BYTES_MAX as u64), sink());
    tokio::select! {
        _ = timeout(SLOW_CLIENT_TIMEOUT, copy(&mut rest, &mut sink)) => {}
        () = connection.stopping() => {}
    }
}

/// Serves one request at the peer port. The connection counts as idle, so it keeps no client out.
pub(super) async fn serve_peer_port<T: AsyncRead + AsyncWrite + Unpin + 'static>(
    connection: &Connection,
    socket: Socket<T>,
) {
    let service = service_fn(|request: Request<Incoming>| async {
        let (head, _) = request.into_parts();
        let response = connection.router.respond_at_peer_port(&head, connection.channel).await;
        Ok::<_, Infallible>(response.map(|body| Http1Body { body, _in_flight: None }))
    });
    // A reload verifies some of these connections only as clients, so none may last.
    let protocol = Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(HEADER_BYTES_MAX as usize)
        .serve_connection(TokioIo::new(socket.share()), service);
    tokio::select! {
        _ = timeout(SLOW_CLIENT_TIMEOUT, socket.drive(protocol)) => {}
        () = connection.evicted() => {}
        () = connection.stopping() => {}
    }
}

struct Http1Body {
    body: ResponseBody,
    _in_flight: Option<InFlight>,
}

impl Body for Http1Body {
    type Data = Bytes;
    type Error = ResponseAborted;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ResponseAborted>>> {
        match &mut self.body {
            ResponseBody::Whole(data) if data.is_empty() => Poll::Ready(None),
            ResponseBody::Whole(data) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(data))))),
            ResponseBody::Stream(chunks) => chunks.poll_next_unpin(context).map_ok(Frame::data),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.body {
            ResponseBody::Whole(data) => SizeHint::with_exact(data.len() as u64),
            ResponseBody::Stream(_) => SizeHint::default(),
        }
    }
}
