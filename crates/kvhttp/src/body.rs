//! The bodies of requests and responses, for both versions of HTTP and for WebSockets.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::LocalBoxStream;
use h2::RecvStream;
use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::rpc::{Pacer, Reservation, ResponseAborted, Worker};

/// A client that takes this long to send one message, or to read any part of a response, loses the
/// call or the connection.
pub(crate) const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The most bytes that are read and dropped so that a client can read its error.
pub(crate) const DISCARDED_BYTES_MAX: usize = 64 << 20;

/// The body of a response that is not gRPC.
pub(crate) enum ResponseBody {
    Whole(Bytes),
    Stream(LocalBoxStream<'static, Result<Bytes, ResponseAborted>>),
}

/// Returns a response in plain text.
pub(crate) fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Whole(text.into()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// The extension of a response whose client may stop reading for any time, unless the memory for
/// responses runs short.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MayPause;

pub(crate) struct RequestBody {
    source: Source,
    pacer: Rc<Pacer>,
    /// When the message that is being read must be complete. It is set by the first wait.
    deadline: Option<Instant>,
    discarded: usize,
}

enum Source {
    Http1(Incoming),
    Http2(Rc<RefCell<Inbound>>),
    WebSocket(mpsc::Receiver<Bytes>),
}

/// The receiving half of an HTTP/2 stream.
struct Inbound {
    stream: RecvStream,
    /// Data that has arrived while the handler was not reading. Flow control still counts it.
    backlog: BytesMut,
    reservation: Reservation,
    /// What follows the backlog, once it is known.
    end: Option<Result<(), Status>>,
    reader: Option<Waker>,
}

/// Moves the data that a handler does not read out of the HTTP/2 library, whose buffers are limited
/// for each connection only, and counts it towards the server's budget.
pub(crate) struct Backlog(Weak<RefCell<Inbound>>);

impl RequestBody {
    fn new(worker: &Worker, source: Source) -> RequestBody {
        RequestBody { source, pacer: Rc::clone(&worker.pacer), deadline: None, discarded: 0 }
    }

    pub(crate) fn http1(worker: &Worker, body: Incoming) -> RequestBody {
        RequestBody::new(worker, Source::Http1(body))
    }

    pub(crate) fn http2(worker: &Worker, stream: RecvStream) -> (RequestBody, Backlog) {
        let (backlog, reservation) = (BytesMut::new(), worker.shared.requests.empty());
        let inbound = Inbound { stream, backlog, reservation, end: None, reader: None };
        let inbound = Rc::new(RefCell::new(inbound));
        let backlog = Backlog(Rc::downgrade(&inbound));
        (RequestBody::new(worker, Source::Http2(inbound)), backlog)
    }

    pub(crate) fn websocket(worker: &Worker, chunks: mpsc::Receiver<Bytes>) -> RequestBody {
        RequestBody::new(worker, Source::WebSocket(chunks))
    }

    /// Waits without limit for the first chunk of a message. Returns `None` at the end of the body.
    pub(crate) async fn first_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        self.end_message();
        let chunk = poll_fn(|context| self.poll_chunk(context)).await?;
        Ok(self.paced(chunk).await)
    }

    /// Waits for a chunk of a message that must be complete within [`SLOW_CLIENT_TIMEOUT`].
    pub(crate) async fn next_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        let too_slow = || Status::deadline_exceeded("the request was not received within 30 s");
        if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Err(too_slow());
        }
        // Most requests arrive with their headers, and need no timer.
        if let Poll::Ready(chunk) = poll_fn(|context| Poll::Ready(self.poll_chunk(context))).await {
            return Ok(self.paced(chunk?).await);
        }
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + SLOW_CLIENT_TIMEOUT);
        let chunk = Box::pin(timeout_at(deadline, poll_fn(|context| self.poll_chunk(context))));
        let chunk = chunk.await.map_err(|_| too_slow())??;
        Ok(self.paced(chunk).await)
    }

    /// Keeps a fast sender from occupying the worker.
    async fn paced(&self, chunk: Option<Bytes>) -> Option<Bytes> {
        self.pacer.pace(chunk.as_ref().map_or(0, Bytes::len)).await;
        chunk
    }

    /// Whether it is known that nothing more can be read.
    pub(crate) fn is_over(&self) -> bool {
        match &self.source {
            Source::Http1(body) => body.is_end_stream(),
            Source::Http2(inbound) => inbound.borrow().stream.is_end_stream(),
            Source::WebSocket(_) => false,
        }
    }

    /// Gives the next message a deadline of its own.
    pub(crate) fn end_message(&mut self) {
        self.deadline = None;
    }

    /// Discards the rest of the body, up to a limit, and returns its length. Many HTTP/1.1 clients
    /// read no response until they have sent their whole request.
    pub(crate) async fn discard(&mut self) -> usize {
        // The body of a WebSocket ends only with its connection.
        if let Source::WebSocket(chunks) = &mut self.source {
            chunks.close();
        }
        while self.discarded < DISCARDED_BYTES_MAX
            && let Ok(Some(chunk)) = self.next_chunk().await
        {
            self.discarded += chunk.len();
        }
        self.discarded
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        match &mut self.source {
            Source::Http1(body) => Pin::new(body).poll_frame(context).map(|frame| {
                Ok(frame.transpose().map_err(broken)?.and_then(|frame| frame.into_data().ok()))
            }),
            Source::Http2(inbound) => inbound.borrow_mut().poll_chunk(context),
            Source::WebSocket(chunks) => chunks.poll_recv(context).map(Ok),
        }
    }
}

impl Inbound {
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let chunk = if !self.backlog.is_empty() {
            self.reservation.resize(0)?;
            std::mem::take(&mut self.backlog).freeze()
        } else if let Some(end) = &self.end {
            return Poll::Ready(end.clone().map(|()| None));
        } else {
            let polled = self.stream.poll_data(context);
            self.reader = polled.is_pending().then(|| context.waker().clone());
            let Some(chunk) = ready!(polled) else { return Poll::Ready(Ok(None)) };
            chunk.map_err(broken)?
        };
        self.stream.flow_control().release_capacity(chunk.len()).map_err(broken)?;
        Poll::Ready(Ok(Some(chunk)))
    }
}

impl Backlog {
    /// Takes what has arrived. Fails if the budget is exhausted.
    pub(crate) fn collect(&self, context: &mut Context<'_>) -> Result<(), Status> {
        let Some(inbound) = self.0.upgrade() else { return Ok(()) };
        let inbound = &mut *inbound.borrow_mut();
        while inbound.end.is_none()
            && let Poll::Ready(chunk) = inbound.stream.poll_data(context)
        {
            match chunk {
                Some(Ok(chunk)) => inbound.backlog.extend_from_slice(&chunk),
                Some(Err(error)) => inbound.end = Some(Err(broken(error))),
                None => inbound.end = Some(Ok(())),
            }
            inbound.reservation.resize(inbound.backlog.capacity())?;
            inbound.reader.take().into_iter().for_each(Waker::wake);
        }
        Ok(())
    }
}

#[cold]
fn broken(error: impl std::fmt::Display) -> Status {
    Status::cancelled(format!("cannot read the request: {error}"))
}
