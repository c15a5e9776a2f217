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
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::HEADER_BYTES_MAX;
use super::connection::{Connection, InFlight};
use super::socket::Socket;
use super::websocket;
use crate::body::{MayPause, RequestBody, ResponseBody, SLOW_CLIENT_TIMEOUT};
use crate::gateway::Upgrade;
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
                socket.ignore_shutdown();
                upgrade.set(Some(Box::new((call, in_flight.0.begin_request()))));
            }
            Ok::<_, Infallible>(
                response.map(|body| Http1Body { body, _in_flight: Some(in_flight) }),
            )
        }
    });
    let protocol = async {
        let mut protocol = Builder::new()
            .max_buf_size(HEADER_BYTES_MAX as usize)
            .keep_alive(connection.router.refusal.is_none())
            .writev(true)
            .serve_connection(TokioIo::new(socket.share()), service);
        // An error concerns only this client, and hyper has responded if that was possible.
        tokio::select! {
            biased;
            _ = &mut protocol => {}
            () = connection.stopping() => {
                Pin::new(&mut protocol).graceful_shutdown();
                let _ = (&mut protocol).await;
            }
        }
        if let Some((call, _in_flight)) = upgrade.take().map(|upgrade| *upgrade) {
            // The copy frees hyper's buffer.
            let unread = protocol.into_parts().read_buf.to_vec();
            Box::pin(websocket::serve(&connection.router, call, socket, &unread)).await;
        }
    };
    tokio::select! {
        biased;
        () = socket.drive(protocol) => {}
        () = connection.evicted() => {}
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
