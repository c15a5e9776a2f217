//! Makes a request of any API on a new connection, and reduces its response to the values that it
//! shows. A key without a value counts as an empty value.

use std::io;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::BytesMut;
use kvhttp::CallDescription;
use kvstore::{Client, Error, KeyValue, Keys, Revision};
use prost::Message;
use prost_reflect::DynamicMessage;
use serde_json::Value;
use tokio::net::TcpStream;
use verify::http::{LIMIT, Request, http2};

use super::server::Server;

/// The native client retries a failed load until its timeout.
const TIMEOUT_WHILE_FAILING: Duration = Duration::from_secs(1);

pub(super) type Outcome = Result<Vec<String>, Failure>;

/// Its second argument is the number of values after which it leaves an endless stream.
pub(super) type Call = Box<dyn Fn(&Server, usize) -> Outcome + Sync>;

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) message: String,
    /// Whether the client must assume that a write may have been applied.
    pub(super) is_outcome_unknown: bool,
}

impl Failure {
    fn aborted(cause: impl ToString) -> Failure {
        Failure { message: cause.to_string(), is_outcome_unknown: true }
    }

    fn response(message: String) -> Failure {
        Failure { is_outcome_unknown: message.contains("etcdserver: request timed out"), message }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure { message: error.to_string(), is_outcome_unknown: !error.nothing_happened() }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        assert_ne!(error.kind(), io::ErrorKind::WouldBlock, "the server must respond");
        Failure::aborted(error)
    }
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let result = runtime.block_on(async { tokio::time::timeout(LIMIT, future).await });
    result.expect("the server must respond")
}

fn connect(server: &Server) -> Client {
    let timeout = if server.store.is_failing() { TIMEOUT_WHILE_FAILING } else { LIMIT };
    Client::builder()
        .endpoints([server.native.to_string().as_str()])
        .timeout(timeout)
        .build()
        .unwrap()
}

pub(super) fn values(entries: impl IntoIterator<Item = KeyValue>) -> Vec<String> {
    entries.into_iter().map(|entry| String::from_utf8(entry.value.into()).unwrap()).collect()
}

pub(super) fn native(
    call: impl AsyncFn(Client) -> Result<Vec<String>, Error> + Sync + 'static,
) -> Call {
    Box::new(move |server, _| Ok(block_on(async { call(connect(server)).await })?))
}

/// A watch without a start revision, in any API, sees this write.
fn write_live_change(server: &Server) {
    server.put("w", "after");
}

pub(super) fn native_watch(keys: Keys, since: Option<u64>) -> Call {
    Box::new(move |server, wanted| {
        block_on(async {
            let mut watch = connect(server).watch(keys.clone()).with_previous();
            if server.store.is_failing() {
                watch = watch.report_outages();
            }
            let mut watcher = watch.since(Revision(since.unwrap_or(0))).await?;
            if since.is_none() {
                write_live_change(server);
            }
            let mut shown = Vec::new();
            while shown.len() < wanted {
                for change in watcher.next().await?.changes {
                    shown.extend(values([change.entry].into_iter().chain(change.previous)));
                }
            }
            Ok(shown)
        })
    })
}

/// Appends the value of each key in a response, in the order of the response.
fn collect(json: &Value, decode: fn(&str) -> String, shown: &mut Vec<String>) {
    match json {
        Value::Array(items) => items.iter().for_each(|item| collect(item, decode, shown)),
        Value::Object(fields) => {
            if fields.contains_key("key") && fields.contains_key("version") {
                shown.push(decode(json["value"].as_str().unwrap_or_default()));
            }
            fields.values().for_each(|field| collect(field, decode, shown));
        }
        _ => {}
    }
}

/// Takes one response to a request of etcd's API.
fn receive(server: &Server, request: &Value, response: &Value, shown: &mut Vec<String>) {
    if response["created"] == true && request["create_request"]["start_revision"].is_null() {
        write_live_change(server);
    }
    collect(response, |it| String::from_utf8(BASE64_STANDARD.decode(it).unwrap()).unwrap(), shown);
}

/// The call with a name such as `KV/Range`.
pub(super) fn describe(method: &str) -> CallDescription {
    kvhttp::calls().into_iter().find(|it| it.method.ends_with(&format!(".{method}"))).unwrap()
}

fn is_endless(method: &str) -> bool {
    method.ends_with("/Watch") || method.ends_with("/Observe")
}

pub(super) fn grpc(method: &str, request: Value) -> Call {
    let call = describe(method);
    Box::new(move |server, wanted| block_on(call_grpc(server, &call, &request, wanted)))
}

async fn call_grpc(
    server: &Server,
    call: &CallDescription,
    request: &Value,
    wanted: usize,
) -> Outcome {
    let response_name = match call.method.ends_with("/RangeStream") {
        true => "etcdserverpb.RangeStreamResponse".to_owned(),
        false => call.request.full_name().replace("Request", "Response"),
    };
    let response_type = call.request.parent_pool().get_message_by_name(&response_name).unwrap();
    let message = DynamicMessage::deserialize(call.request.clone(), request).unwrap();
    let address = server.gateway.address;
    let client = http2::connect(TcpStream::connect(address).await.unwrap()).await.unwrap();
    let mut client = client.ready().await.unwrap();
    let head = http::Request::post(format!("http://{address}{}", call.method));
    let head = head.header("content-type", "application/grpc").body(()).unwrap();
    let (response, mut requests) = client.send_request(head, false).unwrap();
    let body = http2::frame(&message.encode_to_vec());
    requests.send_data(body, !call.method.ends_with("/Watch")).unwrap();

    let (head, mut body) = response.await.map_err(Failure::aborted)?.into_parts();
    let (mut unread, mut shown) = (BytesMut::new(), Vec::new());
    while let Some(chunk) = http2::next_chunk(&mut body).await {
        unread.extend_from_slice(&chunk.map_err(Failure::aborted)?);
        while let Some(message) = http2::take_message(&mut unread) {
            let message = DynamicMessage::decode(response_type.clone(), message).unwrap();
            receive(server, request, &serde_json::to_value(message).unwrap(), &mut shown);
        }
        if is_endless(call.method) && shown.len() >= wanted {
            return Ok(shown);
        }
    }
    let trailers = body.trailers().await.map_err(Failure::aborted)?.unwrap_or(head.headers);
    let status = tonic::Status::from_header_map(&trailers).expect("a call ends with a status");
    match status.code() {
        tonic::Code::Ok => Ok(shown),
        _ => Err(Failure::response(status.message().to_owned())),
    }
}

/// Returns the body of a response with the status 200.
fn fetch(server: &Server, line: &str, body: &str) -> Result<String, Failure> {
    let host = &server.gateway.address.to_string();
    match (Request { line, host, headers: "", body }).fetch(server.gateway.connect())? {
        (200, body) => Ok(body),
        (_, error) => Err(Failure::response(error)),
    }
}

pub(super) fn gateway(method: &'static str, request: Value) -> Call {
    let path = describe(method).paths[0];
    Box::new(move |server, wanted| {
        let mut shown = Vec::new();
        let take = |line: &str, shown: &mut Vec<String>| {
            let response: Value = serde_json::from_str(line).unwrap();
            receive(server, &request, response.get("result").unwrap_or(&response), shown);
            response.get("error").map_or(Ok(()), |it| Err(Failure::response(it.to_string())))
        };
        if !is_endless(method) {
            let body = fetch(server, &format!("POST {path}"), &request.to_string())?;
            body.lines().try_for_each(|line| take(line, &mut shown))?;
            return Ok(shown);
        }
        let mut stream = match method {
            "Watch/Watch" => server.gateway.stream(path, "", &request),
            _ => server.gateway.send("POST", path, "", &request.to_string()),
        };
        while shown.len() < wanted {
            let line = stream.try_line()?.ok_or_else(|| Failure::aborted("the stream ended"))?;
            take(&line, &mut shown)?;
        }
        Ok(shown)
    })
}

/// A REST request whose body is one value. Other bodies are ignored if no value is wanted.
pub(super) fn rest_body(line: String) -> Call {
    Box::new(move |server, wanted| Ok(vec![fetch(server, &line, "")?; wanted]))
}

/// Follows the cursors, because a slow load ends a page early.
pub(super) fn rest_pages(route: &'static str, query: &'static str) -> Call {
    Box::new(move |server, wanted| {
        let (mut shown, mut query) = (Vec::new(), query.to_owned());
        for _ in 0..=wanted {
            let page = fetch(server, &format!("GET {route}?{query}"), "")?;
            let page: Value = serde_json::from_str(&page).unwrap();
            collect(&page, str::to_owned, &mut shown);
            let Some(cursor) = page["cursor"].as_str() else { break };
            query = format!("cursor={cursor}");
        }
        Ok(shown)
    })
}

pub(super) fn rest_watch(query: String) -> Call {
    Box::new(move |server, wanted| {
        let mut stream =
            server.gateway.send("GET", &format!("/v1/watch?prev=true&{query}"), "", "");
        assert_eq!(stream.status(), 200);
        if !query.contains("rev=") {
            write_live_change(server);
        }
        let (mut shown, started) = (Vec::new(), Instant::now());
        while shown.len() < wanted {
            // Keep-alives prevent the timeout of the socket.
            assert!(started.elapsed() < LIMIT, "the server must send an event or an error");
            let line = stream.try_line()?.ok_or_else(|| Failure::aborted("the stream ended"))?;
            if let Some(data) = line.strip_prefix("data: ") {
                collect(&serde_json::from_str(data).unwrap(), str::to_owned, &mut shown);
            }
        }
        Ok(shown)
    })
}
