//! gRPC over an HTTP/2 stream: messages with a length prefix, and a status in the trailers.
//!
//! Requests may be compressed with gzip. Responses never are, which gRPC always allows: their
//! length precedes them, so a large one could no longer be encoded as the client reads it.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response};
use kvstore::service::Caller;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::body::RequestBody;
use crate::errors;
use crate::metrics::CallCounts;
use crate::rpc::{
    Chunks, Credentials, Encoded, Encoding, Gzip, Metadata, Output, Replies, RequestSource,
    Reservation, ResponseAborted, Route, Routes, STREAM_MESSAGE_BYTES_MAX, WhenIsolated, Worker,
    dispatch, isolation, message_too_large,
};
use crate::sender::{Responder, Sender};

/// A flag for compression, and the length of the message.
const PREFIX_BYTES: usize = 5;

/// The largest response message. gRPC libraries keep its length in a signed 32-bit number.
const RESPONSE_BYTES_MAX: u32 = i32::MAX as u32;

/// The Go client reopens a stream at once after a reset, which would add load to a server that is
/// short of memory.
const RESET_DELAY: Duration = Duration::from_millis(500);

pub(crate) fn is_grpc(head: &Parts) -> bool {
    let content_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let subtype = content_type.and_then(|value| value.strip_prefix(b"application/grpc"));
    head.method == Method::POST && matches!(subtype, Some([] | [b'+' | b';', ..]))
}

/// Serves one call.
pub(crate) async fn serve(
    worker: &Rc<Worker>,
    routes: &Routes,
    head: Parts,
    body: RequestBody,
    mut responder: Responder,
) -> Result<(), ResponseAborted> {
    let route = routes.grpc(head.uri.path());
    let mut counted = route.map(|route| route.counts.start());
    let tracer = worker.tracer.as_ref().filter(|_| route.is_some());
    let mut traced = tracer.and_then(|tracer| tracer.start(head.uri.path(), &head.headers));
    let mut count_as = |code| {
        counted.iter_mut().for_each(|call| call.code = code);
        traced.iter_mut().for_each(|call| call.set_code(code));
    };
    let call = async {
        let route = route.ok_or_else(|| unknown(routes, head.uri.path()))?;
        let Headers { metadata, token, certificate, is_gzip } = headers(&head, &route.counts)?;
        if isolation::applies(&worker.handle, metadata)
            && route.is_retried()
            && token.is_some_and(|it| worker.handle.is_external_jwt(Credentials::token_of(it)))
        {
            Box::pin(isolation::refuse(worker, WhenIsolated::RefuseLogin, metadata, None)).await?;
        }
        let caller = match token {
            Some(token) => Credentials::presented(worker, token).await?,
            None => certificate.cloned().unwrap_or_default().into(),
        };
        let is_login = head.uri.path() == "/etcdserverpb.Auth/Authenticate";
        drop(head);
        let messages = Messages::new(worker, route, body, is_gzip.then(|| worker.gzip.clone()));
        match dispatch(worker, route, (metadata, caller), messages).await {
            Err(status) if is_login => Err(resumable_login(status, metadata)),
            result => result,
        }
    };
    let mut response = Response::new(());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let output = match responder.unless_reset(pin!(call)).await? {
        Ok(output) => output,
        Err(status) => {
            count_as(status.code());
            // After a status, the Go client would let half a second of its leases pass.
            if route.is_some_and(|it| matches!(it.when_isolated.get(), WhenIsolated::EndKeepAlive))
                && errors::is_one_of(&status, &[errors::not_started])
            {
                responder.refuse();
                return Ok(());
            }
            status.add_header(response.headers_mut()).map_err(|_| ResponseAborted)?;
            return responder.end(response);
        }
    };
    let mut sender = responder.start(response)?;
    let result = match output {
        Output::One(message) => send(worker, &mut sender, message).await?,
        Output::Many(replies) => send_all(worker, &mut sender, replies).await?,
    };
    count_as(result.as_ref().map_or_else(Status::code, |()| Code::Ok));
    let mut trailers = HeaderMap::new();
    match result {
        Ok(()) => {
            let name = const { HeaderName::from_static("grpc-status") };
            trailers.insert(name, HeaderValue::from_static("0"));
        }
        Err(status) => status.add_header(&mut trailers).map_err(|_| ResponseAborted)?,
    }
    sender.end_with(trailers)
}

/// Sends the messages of a stream, and returns the status that ends it.
async fn send_all(
    worker: &Rc<Worker>,
    sender: &mut Sender,
    mut replies: Replies,
) -> Result<Result<(), Status>, ResponseAborted> {
    loop {
        let message = match sender.unless_reset(pin!(replies.next())).await? {
            Some(Ok(message)) => message,
            Some(Err(status)) => return Ok(Err(status)),
            None => return Ok(Ok(())),
        };
        let Ok(result) = send(worker, sender, message).await else {
            drop(replies);
            sender.unless_reset(pin!(sleep(RESET_DELAY))).await?;
            return Err(ResponseAborted);
        };
        if result.is_err() {
            return Ok(result);
        }
    }
}

/// Like [`errors::resumable`], for a login. The Go client logs in before it opens a stream, and
/// ends its watches if that fails with any of etcd's texts.
#[cold]
fn resumable_login(status: Status, metadata: Metadata) -> Status {
    use errors::{is_one_of, no_leader, not_leader, stopped, timed_out, too_many_requests};
    let is_temporary = is_one_of(&status, &[not_leader, too_many_requests, timed_out, stopped])
        || !metadata.requires_leader && is_one_of(&status, &[no_leader]);
    if is_temporary { errors::retry(&status) } else { status }
}

struct Headers<'a> {
    metadata: Metadata,
    token: Option<&'a HeaderValue>,
    /// The holder of the client certificate.
    certificate: Option<&'a Caller>,
    is_gzip: bool,
}

fn headers<'a>(head: &'a Parts, counts: &CallCounts) -> Result<Headers<'a>, Status> {
    let (mut timeout, mut has_leader, mut token, mut authorization) = (None, None, None, None);
    let mut certificate = head.extensions.get::<Caller>();
    let (mut version, mut is_gzip) = (None, false);
    // One pass is faster than hashing each name.
    for (name, value) in &head.headers {
        match name.as_str() {
            "grpc-timeout" => timeout = Some(value),
            "hasleader" => has_leader = has_leader.or(Some(value)),
            "token" => token = token.or(Some(value)),
            "authorization" => authorization = authorization.or(Some(value)),
            // A gateway that forwards a call must not lend it the name in its own certificate.
            "grpcgateway-accept" => certificate = None,
            "client-api-version" if str::from_utf8(value.as_bytes()).is_err() => {
                return Err(errors::invalid_client_api_version());
            }
            "client-api-version" => version = Some(value.as_bytes()),
            "grpc-encoding" if value == "gzip" => is_gzip = true,
            "grpc-encoding" if value != "identity" => {
                let text =
                    format!("grpc: Decompressor is not installed for grpc-encoding {value:?}");
                return Err(Status::unimplemented(text));
            }
            _ => {}
        }
    }
    counts.count_client(version);
    let metadata = Metadata::parse(timeout, has_leader);
    let metadata = metadata.ok_or_else(|| Status::internal("malformed grpc-timeout"))?;
    let metadata = Metadata { is_go_client: version.is_some(), ..metadata };
    Ok(Headers { metadata, token: token.or(authorization), certificate, is_gzip })
}

#[cold]
fn unknown(routes: &Routes, path: &str) -> Status {
    Status::unimplemented(match path.trim_start_matches('/').rsplit_once('/') {
        Some((service, method)) if routes.has_service(service) => {
            format!("unknown method {method} for service {service}")
        }
        Some((service, _)) => format!("unknown service {service}"),
        None => format!("malformed method name: {path:?}"),
    })
}

#[cold]
fn invalid_flags(flags: u8) -> Status {
    Status::internal(match flags {
        1 => "grpc: compressed flag set with identity or empty encoding".to_owned(),
        _ => format!("grpc: received unexpected payload format {flags}"),
    })
}

/// Sends one message. The inner error ends the call, and means that nothing was sent.
async fn send(
    worker: &Rc<Worker>,
    sender: &mut Sender,
    message: Encoded,
) -> Result<Result<(), Status>, ResponseAborted> {
    let length = message.protobuf_length();
    let Some(prefix) = u32::try_from(length).ok().filter(|it| *it <= RESPONSE_BYTES_MAX) else {
        return Ok(Err(Status::resource_exhausted(format!(
            "grpc: trying to send message larger than max ({length} vs. {RESPONSE_BYTES_MAX})"
        ))));
    };
    let [a, b, c, d] = prefix.to_be_bytes();
    let is_watch = matches!(message, Encoded::Framed { .. });
    let mut unsent = length + if is_watch { 0 } else { PREFIX_BYTES };
    // Some clients never resume a watch, so a paused one is kept unless its memory is needed. Other
    // responses can keep an old version of the store in memory, which the budget does not count.
    let may_wait = || is_watch && worker.shared.responses.is_mostly_free();
    let mut chunks = Chunks::new(worker, &[0, a, b, c, d], message, &[]);
    // A message that differs from its announced length would corrupt the rest of the stream.
    while let Some(chunk) = chunks.next().await? {
        unsent = unsent.checked_sub(chunk.len()).ok_or(ResponseAborted)?;
        sender.send(chunk, may_wait).await?;
    }
    if unsent == 0 { Ok(Ok(())) } else { Err(ResponseAborted) }
}

/// The request messages of a call.
struct Messages {
    body: RequestBody,
    /// The rest of the last chunk.
    unread: Bytes,
    /// Covers `unread` and the message that is being read.
    reservation: Reservation,
    bytes_max: usize,
    /// Present if the call has announced gzip. Each message says whether it is compressed.
    gzip: Option<Gzip>,
    may_share_buffer: bool,
}

impl Messages {
    fn new(worker: &Worker, route: &Route, body: RequestBody, gzip: Option<Gzip>) -> Messages {
        let reservation = worker.shared.requests.empty();
        Messages {
            body,
            unread: Bytes::new(),
            reservation,
            bytes_max: worker.message_bytes_max,
            gzip,
            may_share_buffer: route.drops_request,
        }
    }

    /// Reads a message whose first bytes are due. It is copied if its handler may keep a part of
    /// it, which must not keep a read buffer in memory.
    async fn read(&mut self) -> Result<Bytes, Status> {
        let mut prefix = [0; PREFIX_BYTES];
        for byte in &mut prefix {
            if self.unread.is_empty() {
                self.fill().await?;
            }
            *byte = self.unread.get_u8();
        }
        let [flags, length @ ..] = prefix;
        let length = u32::from_be_bytes(length) as usize;
        if length > self.bytes_max {
            return Err(message_too_large(length, self.bytes_max));
        }
        if flags > u8::from(self.gzip.is_some()) {
            return Err(invalid_flags(flags));
        }
        let message = match self.may_share_buffer && self.unread.len() >= length {
            true => self.unread.split_to(length),
            false => self.copy_message(length).await?,
        };
        self.body.end_message();
        if self.unread.is_empty() {
            self.unread = Bytes::new();
        }
        self.reservation.resize(self.unread.len())?;
        match &self.gzip {
            Some(gzip) if flags == 1 => {
                let memory = self.reservation.budget().empty();
                // The box keeps the futures of uncompressed calls small.
                Box::pin(gzip.decompress(message, self.bytes_max, memory)).await
            }
            _ => Ok(message),
        }
    }

    async fn copy_message(&mut self, length: usize) -> Result<Bytes, Status> {
        let mut message = Vec::new();
        while message.len() < length {
            self.fill().await?;
            let taken = self.unread.len().min(length - message.len());
            // Memory follows the bytes that have arrived, not the length that the client claims.
            if message.capacity() < message.len() + taken {
                let capacity = (2 * (message.len() + taken)).min(length);
                if message.len() + taken < length {
                    self.reservation.resize(capacity)?;
                }
                message.reserve_exact(capacity - message.len());
            }
            message.extend_from_slice(self.unread.get(..taken).unwrap_or_default());
            self.unread.advance(taken);
        }
        Ok(message.into())
    }

    /// Makes `unread` non-empty.
    async fn fill(&mut self) -> Result<(), Status> {
        while self.unread.is_empty() {
            let chunk = self.body.next_chunk().await?;
            self.unread = chunk.ok_or_else(|| Status::internal("unexpected EOF"))?;
        }
        Ok(())
    }
}

impl RequestSource for Messages {
    const ENCODING: Encoding = Encoding::Protobuf;

    async fn only(mut self) -> Result<Bytes, Status> {
        self.read().await
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        // One chunk can hold thousands of messages.
        tokio::task::coop::consume_budget().await;
        while self.unread.is_empty() {
            let Some(chunk) = self.body.first_chunk().await? else { return Ok(None) };
            self.unread = chunk;
        }
        self.bytes_max = STREAM_MESSAGE_BYTES_MAX;
        self.read().await.map(Some)
    }
}
