//! etcd's JSON gateway: each call is a `POST` with JSON in place of protobuf. A streaming call has
//! one line for each response, and takes any number of concatenated requests. A call can also use
//! a WebSocket.

mod messages;
mod transcode;
mod upgrade;

use std::borrow::Cow;
use std::rc::Rc;
use std::task::Poll;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode};
use serde_json::json;
use tonic::{Code, Status};

use self::messages::Messages;
pub(crate) use self::transcode::to_protobuf;
pub(crate) use self::upgrade::{Upgrade, handshake, is_upgrade};
use crate::body::{MayPause, RequestBody, ResponseBody};
use crate::metrics::CountedCall;
use crate::rpc::{
    Chunks, Credentials, Encoded, Metadata, Output, Replies, ResponseAborted, Route, Routes,
    Worker, dispatch,
};

/// The headers that can contain a token, in the order of their precedence.
const TOKEN_HEADERS: [&str; 3] =
    ["grpc-metadata-token", "authorization", "grpc-metadata-authorization"];

/// The only response metadata of etcd's calls, which its gateway passes on as a header.
const METADATA_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

pub(crate) fn serves(path: &str) -> bool {
    path.starts_with("/v3/") || path.starts_with("/v3beta/")
}

pub(crate) async fn serve(
    worker: &Rc<Worker>,
    routes: &Routes,
    head: Parts,
    body: RequestBody,
) -> Response<ResponseBody> {
    let route = match route(routes, &head) {
        Ok(route) => route,
        Err(status) => return error(&status),
    };
    let mut counted = route.counts.start();
    route.counts.count_client(None);
    let mut response = match call(worker, route, head, body).await {
        Ok(Output::One(message)) => {
            counted.code = Code::Ok;
            json(StatusCode::OK, one(worker, message).await)
        }
        Ok(Output::Many(replies)) => {
            let mut response = many(worker, count_end(replies, counted)).await;
            // Other responses can keep an old version of the store in memory, which the budget does
            // not count.
            if route.request.name() == "WatchRequest" {
                response.extensions_mut().insert(MayPause);
            }
            response
        }
        Err(status) => {
            counted.code = status.code();
            return error(&status);
        }
    };
    if response.status() == StatusCode::OK {
        let content_type = HeaderValue::from_static("application/grpc");
        response.headers_mut().insert(METADATA_CONTENT_TYPE, content_type);
    }
    response.map(|body| count_bytes(body, Rc::clone(route)))
}

fn error(status: &Status) -> Response<ResponseBody> {
    // `error` is what etcd 3.5 and older send. Clients written for them read only that.
    let (code, message) = (status.code() as i32, status.message());
    let error = json!({ "error": message, "code": code, "message": message });
    json(http_status(status.code()), ResponseBody::Whole(error.to_string().into()))
}

/// Counts the end of a streaming call when its responses are dropped.
fn count_end(mut replies: Replies, mut counted: CountedCall) -> Replies {
    let mut code = Code::Ok;
    let replies = stream::poll_fn(move |context| {
        let (reply, counted) = (replies.poll_next_unpin(context), &mut counted);
        match &reply {
            Poll::Ready(Some(Err(status))) => (code, counted.code) = (status.code(), status.code()),
            Poll::Ready(None) => counted.code = code,
            _ => {}
        }
        reply
    });
    replies.boxed_local()
}

fn count_bytes(body: ResponseBody, route: Rc<Route>) -> ResponseBody {
    let count = move |bytes: &Bytes| route.counts.count_sent_bytes(bytes.len());
    match body {
        ResponseBody::Whole(bytes) => {
            count(&bytes);
            ResponseBody::Whole(bytes)
        }
        ResponseBody::Stream(chunks) => {
            ResponseBody::Stream(chunks.inspect_ok(count).boxed_local())
        }
    }
}

pub(crate) fn json(status: StatusCode, body: ResponseBody) -> Response<ResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn route<'a>(routes: &'a Routes, head: &Parts) -> Result<&'a Rc<Route>, Status> {
    let path = match head.uri.path().strip_prefix("/v3beta/") {
        Some(rest) => Cow::Owned(format!("/v3/{rest}")),
        None => Cow::Borrowed(head.uri.path()),
    };
    let route = routes.gateway(&path).ok_or_else(|| Status::not_found("Not Found"))?;
    if head.method != Method::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }
    Ok(route)
}

async fn call(
    worker: &Rc<Worker>,
    route: &Rc<Route>,
    head: Parts,
    body: RequestBody,
) -> Result<Output, Status> {
    let timeout = head.headers.get("grpc-timeout").filter(|value| !value.is_empty());
    let metadata = Metadata::parse(timeout, head.headers.get("grpc-metadata-hasleader"));
    let metadata = metadata.ok_or_else(|| {
        let timeout = String::from_utf8_lossy(timeout.map_or(&[], HeaderValue::as_bytes));
        Status::invalid_argument(format!("invalid grpc-timeout: {timeout}"))
    })?;
    // As in etcd, the certificate is never used here: a browser would present it for any web page.
    let token = TOKEN_HEADERS.iter().find_map(|name| head.headers.get(*name));
    let caller = match token {
        Some(token) => Credentials::presented(worker, token).await?,
        None => Credentials::default(),
    };
    drop(head);
    let messages = Messages::new(worker, route.request.clone(), body);
    dispatch(worker, route, (metadata, caller), messages).await
}

/// The body of a call with one response. A small one gets a `Content-Length`.
async fn one(worker: &Rc<Worker>, message: Encoded) -> ResponseBody {
    let mut chunks = Chunks::new(worker, &[], message, &[]);
    match chunks.next().await {
        Ok(first) if chunks.is_done() => ResponseBody::Whole(first.unwrap_or_default()),
        first => {
            let chunks = stream::iter(first.transpose()).chain(into_stream(chunks));
            ResponseBody::Stream(chunks.boxed_local())
        }
    }
}

/// The response of a streaming call. Its first message or error decides the HTTP status.
async fn many(worker: &Rc<Worker>, mut replies: Replies) -> Response<ResponseBody> {
    let first = replies.next().await;
    let status = match &first {
        Some(Err(status)) => http_status(status.code()),
        _ => StatusCode::OK,
    };
    let worker = Rc::clone(worker);
    let lines = stream::iter(first).chain(replies).flat_map(move |reply| {
        into_stream(match reply {
            Ok(message) => Chunks::new(&worker, b"{\"result\":", message, b"}\n"),
            Err(status) => Chunks::new(&worker, b"{\"error\":", stream_error(&status), b"}\n"),
        })
    });
    json(status, ResponseBody::Stream(lines.boxed_local()))
}

fn into_stream(chunks: Chunks) -> impl Stream<Item = Result<Bytes, ResponseAborted>> {
    stream::try_unfold(chunks, async |mut chunks| Ok(chunks.next().await?.map(|it| (it, chunks))))
}

/// An error in a stream, with the fields of etcd 3.7 and those of etcd 3.5 and older.
fn stream_error(status: &Status) -> Encoded {
    let (code, http) = (status.code() as i32, http_status(status.code()));
    let error = json!({
        "code": code,
        "grpc_code": code,
        "http_code": http.as_u16(),
        "http_status": http.canonical_reason().unwrap_or_default(),
        "message": status.message(),
    });
    Encoded::Owned(error.to_string().into_bytes())
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
