//! An HTTP/2 connection. Each stream has a task of its own.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt};
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason, RecvStream};
use http::{Method, Request, Response};
use kvstore::config::HttpConfig;
use tokio::io::{AsyncRead, AsyncWrite, join};
use tokio::time::{sleep, timeout};

use super::HEADER_BYTES_MAX;
use super::authority::AuthorityFilter;
use super::connection::{Connection, InFlight};
use super::probe_delay::ProbeDelay;
use super::socket::Socket;
use crate::body::{MayPause, RequestBody, ResponseBody};
use crate::grpc;
use crate::rpc::{Budget, ResponseAborted};
use crate::sender::Responder;

/// How many streams a client may cancel before the server has read them, whatever its limit is.
const CANCELED_STREAMS_MIN: u32 = 16_384;

/// The memory that a stream is assumed to use until its response has been sent.
const STREAM_BYTES: usize = 4 << 10;

/// The bytes that a client may send ahead on one stream, and on all streams of a connection.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 2 << 20;

/// The bytes of one stream that may wait for the socket.
const SEND_BUFFER_BYTES: usize = 128 << 10;

/// The allowance for the overhead of small frames that have been read from the socket and not yet
/// by their streams. A client renews thousands of leases in one burst, with one frame for each.
const FRAME_OVERHEAD_BYTES_MAX: usize = 32 << 20;

/// A stream that the client has opened.
pub(super) type NewStream = (InFlight, Request<RecvStream>, SendResponse<Bytes>);

/// Serves a connection. `start` runs [`serve_stream`] for a stream, in another task.
pub(super) async fn serve<T: AsyncRead + AsyncWrite + Unpin>(
    connection: &Rc<Connection>,
    socket: Socket<T>,
    start: impl Fn(NewStream),
) {
    // Each stream has a timeout of its own.
    socket.allow_pauses(connection.router.worker.shared.responses.empty());
    let halves = join(AuthorityFilter::new(socket.share()), ProbeDelay::new(socket.share()));
    let settings = &connection.router.worker.shared.settings;
    let handshake = Builder::new()
        .max_concurrent_streams(settings.streams_max)
        // A client cancels all its calls at once when their common deadline passes.
        .max_pending_accept_reset_streams(settings.streams_max.max(CANCELED_STREAMS_MIN) as usize)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        .data_frame_budget(FRAME_OVERHEAD_BYTES_MAX)
        .handshake::<_, Bytes>(halves);
    let (mut protocol, pings) = (None, Cell::new(None));
    let accept = async {
        let Ok(ready) = handshake.await else { return };
        let protocol = protocol.insert(ready);
        let mut stopping = pin!(connection.stopping().fuse());
        pings.set(settings.keepalive_interval.and_then(|_| protocol.ping_pong()));
        loop {
            tokio::select! {
                biased;
                () = &mut stopping => protocol.graceful_shutdown(),
                stream = protocol.accept() => {
                    let Some(Ok((mut request, respond))) = stream else { return };
                    connection.identify(&mut request);
                    start((connection.begin_request(), request, respond));
                }
            }
        }
    };
    tokio::select! {
        biased;
        () = socket.drive(accept) => return,
        () = connection.evicted() => {}
        () = keep_alive(&pings, settings, &socket) => {}
    }
    // GOAWAY tells the client that it may repeat the calls that it is just sending.
    if let Some(protocol) = &mut protocol {
        protocol.abrupt_shutdown(Reason::NO_ERROR);
        socket.drive(poll_fn(|context| protocol.poll_closed(context))).now_or_never();
    }
}

/// Sends a PING whenever the client has been silent for the interval, so that proxies do not close
/// an idle connection. Completes when the client does not respond. The handshake fills `pings`.
async fn keep_alive<T: AsyncWrite + Unpin>(
    pings: &Cell<Option<PingPong>>,
    settings: &HttpConfig,
    socket: &Socket<T>,
) {
    let Some(interval) = settings.keepalive_interval else { return pending().await };
    loop {
        while let Some(rest) = interval.checked_sub(socket.last_read().elapsed()) {
            sleep(rest).await;
        }
        let Some(mut sender) = pings.take() else { return };
        {
            let (mut acknowledged, mut read) =
                (pin!(sender.ping(Ping::opaque())), socket.last_read());
            // On a slow network, the PING or its acknowledgement can wait behind other data.
            loop {
                match timeout(settings.keepalive_timeout, &mut acknowledged).await {
                    Ok(Ok(_)) => break,
                    Err(_) if read < socket.last_read() => read = socket.last_read(),
                    _ => return,
                }
            }
        }
        pings.set(Some(sender));
    }
}

pub(super) async fn serve_stream((in_flight, request, mut respond): NewStream) {
    let Connection { router, channel, .. } = &*in_flight.0;
    let Ok(_reservation) = router.worker.shared.responses.reserve(STREAM_BYTES) else {
        return respond.send_reset(Reason::REFUSED_STREAM);
    };
    let (head, body) = request.into_parts();
    let (body, backlog) = RequestBody::http2(&router.worker, body);
    let responder = Responder::new(respond);
    let mut served = pin!(async {
        if grpc::is_grpc(&head) && !router.awaits_auth() {
            return grpc::serve(&router.worker, &router.routes, head, body, responder).await;
        }
        let has_body = head.method != Method::HEAD;
        let response = router.respond(Request::from_parts(head, body), *channel);
        Box::pin(send(response, has_body, responder, &router.worker.shared.responses)).await
    });
    // Dropping a response that is not complete resets its stream.
    poll_fn(|context| {
        match served.as_mut().poll(context).is_ready() || backlog.collect(context).is_err() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

/// Sends a response that is not gRPC.
async fn send(
    response: impl Future<Output = Response<ResponseBody>>,
    has_body: bool,
    mut responder: Responder,
    budget: &Budget,
) -> Result<(), ResponseAborted> {
    let (head, body) = responder.unless_reset(pin!(response)).await?.into_parts();
    let may_pause = head.extensions.get::<MayPause>().is_some();
    let mut sender = responder.start(Response::from_parts(head, ()))?;
    match body {
        _ if !has_body => {}
        ResponseBody::Whole(data) => sender.send(data, || false).await?,
        ResponseBody::Stream(mut chunks) => {
            while let Some(chunk) = sender.unless_reset(pin!(chunks.next())).await? {
                sender.send(chunk?, || may_pause && budget.is_mostly_free()).await?;
            }
        }
    }
    sender.end()
}
