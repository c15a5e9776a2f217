//! Makes any call of etcd's API from JSON as a caller of the matrix, over gRPC or the gateway.

use std::sync::LazyLock;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::{HeaderMap, Request};
use kvhttp::CallDescription;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use verify::cluster::eventually;
use verify::http::http2;

use crate::permissions::fixture::{Fixture, LIMIT};
use crate::permissions::rules::{Outcome, Who};

pub(crate) static CALLS: LazyLock<Vec<CallDescription>> = LazyLock::new(kvhttp::calls);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    Grpc,
    /// The gateway, at this path.
    Gateway(&'static str),
}

/// A connection, and the headers of its calls.
#[derive(Clone)]
pub(crate) struct Client {
    sender: SendRequest<Bytes>,
    host: String,
    headers: Vec<(&'static str, String)>,
}

/// A call in flight. Its side of the stream stays open until it is dropped.
pub(crate) struct Exchange {
    response: Option<ResponseFuture>,
    body: Option<(HeaderMap, RecvStream)>,
    _requests: SendStream<Bytes>,
    unread: BytesMut,
    /// The type of the responses, unless they are JSON.
    descriptor: Option<MessageDescriptor>,
}

/// The call with a name such as `KV/Range`.
pub(crate) fn describe(method: &str) -> &'static CallDescription {
    let found = CALLS.iter().find(|call| call.method.ends_with(&format!(".{method}")));
    found.unwrap_or_else(|| panic!("there is no call {method}"))
}

fn response_type(call: &CallDescription) -> MessageDescriptor {
    let name = match call.method.ends_with("/RangeStream") {
        true => "etcdserverpb.RangeStreamResponse".to_owned(),
        false => call.request.full_name().replace("Request", "Response"),
    };
    call.request.parent_pool().get_message_by_name(&name).unwrap()
}

/// Classifies the first response of a call. A refused watch has its error in the response.
pub(crate) fn outcome(result: Result<Value, String>) -> Outcome {
    let error = match result {
        Ok(response) if response["canceled"] != true => return Outcome::Allowed,
        Ok(response) => response["cancel_reason"].as_str().unwrap_or_default().to_owned(),
        Err(error) => error,
    };
    match error.rsplit("desc = ").next().unwrap() {
        "etcdserver: user name is empty" => Outcome::LoginRequired,
        "etcdserver: invalid auth token" => Outcome::InvalidLogin,
        "etcdserver: permission denied" => Outcome::Denied,
        _ => Outcome::Failed(error),
    }
}

/// The next part of a body that is text. `None` at its end.
pub(crate) fn next_text(fixture: &Fixture, body: &mut RecvStream) -> Option<String> {
    let chunk = fixture.wait(http2::next_chunk(body))?.ok()?;
    Some(String::from_utf8_lossy(&chunk).into_owned())
}

impl Client {
    /// Connects with a certificate of this name, as soon as the server listens.
    pub(crate) fn connect(fixture: &Fixture, id: &str, name: Option<&str>) -> Client {
        let address = fixture.http_address(id);
        let connect = || fixture.wait(fixture.authority.connect(address, name, "h2")).ok();
        let stream = eventually("a connection", LIMIT, connect);
        let sender = fixture.wait(http2::connect(stream)).unwrap();
        Client { sender, host: address.to_string(), headers: Vec::new() }
    }

    /// Connects as a caller of the matrix. A token must take precedence over the certificate, so
    /// each comes with the certificate of `root`.
    pub(crate) fn of(fixture: &Fixture, id: &str, who: Who) -> Client {
        let connect = |name| Client::connect(fixture, id, name);
        match who {
            Who::Anonymous => connect(None),
            Who::Stranger => connect(Some("stranger")),
            Who::Invalid => connect(Some("root")).with_header("authorization", "00.0"),
            _ => connect(Some("root")).with_header("authorization", &fixture.token(who)),
        }
    }

    pub(crate) fn with_header(mut self, name: &'static str, value: &str) -> Client {
        self.headers.push((name, value.to_owned()));
        self
    }

    fn send(
        &self,
        fixture: &Fixture,
        mut request: http::request::Builder,
        path: &str,
    ) -> (ResponseFuture, SendStream<Bytes>) {
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.uri(format!("https://{}{path}", self.host)).body(()).unwrap();
        fixture.wait(self.sender.clone().ready()).unwrap().send_request(request, false).unwrap()
    }

    pub(crate) fn get(&self, fixture: &Fixture, path: &str) -> (u16, String) {
        let (status, mut body) = self.request(fixture, "GET", path);
        (status, std::iter::from_fn(|| next_text(fixture, &mut body)).collect())
    }

    /// Sends a request, and returns the status with the body of the response. The text after a
    /// space in `path` is the body of the request.
    pub(crate) fn request(&self, fixture: &Fixture, method: &str, path: &str) -> (u16, RecvStream) {
        let (path, body) = path.split_once(' ').unwrap_or((path, ""));
        let (response, mut requests) = self.send(fixture, Request::builder().method(method), path);
        // The server may have responded and reset the stream already.
        let _ = requests.send_data(body.to_owned().into(), true);
        let (head, body) = fixture.wait(response).unwrap().into_parts();
        (head.status.as_u16(), body)
    }

    /// Starts a call with one request.
    pub(crate) fn open(
        &self,
        fixture: &Fixture,
        protocol: Protocol,
        method: &str,
        request: &Value,
    ) -> Exchange {
        let (call, post) = (describe(method), Request::builder().method("POST"));
        let ((response, mut requests), body, descriptor) = match protocol {
            Protocol::Gateway(path) => {
                (self.send(fixture, post, path), request.to_string().into(), None)
            }
            Protocol::Grpc => {
                let message = DynamicMessage::deserialize(call.request.clone(), request);
                let body = http2::frame(&message.unwrap().encode_to_vec());
                let post = post.header("content-type", "application/grpc");
                (self.send(fixture, post, call.method), body, Some(response_type(call)))
            }
        };
        // A stream may have been denied and reset already.
        let _ = requests.send_data(body, method != "Watch/Watch");
        let (response, unread) = (Some(response), BytesMut::new());
        Exchange { response, body: None, _requests: requests, unread, descriptor }
    }

    /// Returns the first response of a call, or the message of its error.
    pub(crate) fn call(
        &self,
        fixture: &Fixture,
        protocol: Protocol,
        method: &str,
        request: &Value,
    ) -> Result<Value, String> {
        self.open(fixture, protocol, method, request).next(fixture)
    }

    pub(crate) fn grpc(&self, fixture: &Fixture, method: &str, request: &Value) -> Outcome {
        outcome(self.call(fixture, Protocol::Grpc, method, request))
    }
}

impl Exchange {
    /// Returns the next response, or the message with which the call has ended.
    pub(crate) fn next(&mut self, fixture: &Fixture) -> Result<Value, String> {
        if let Some(response) = self.response.take() {
            let (head, body) = fixture.wait(response).unwrap().into_parts();
            self.body = Some((head.headers, body));
        }
        loop {
            if let Some(message) = self.take_message() {
                return message;
            }
            let (headers, body) = self.body.as_mut().unwrap();
            let Some(Ok(chunk)) = fixture.wait(http2::next_chunk(body)) else {
                let trailers = fixture.wait(body.trailers()).ok().flatten();
                let status = tonic::Status::from_header_map(trailers.as_ref().unwrap_or(headers));
                return Err(status.expect("a call ends with a status").message().to_owned());
            };
            self.unread.extend_from_slice(&chunk);
        }
    }

    fn take_message(&mut self) -> Option<Result<Value, String>> {
        let Some(descriptor) = &self.descriptor else {
            let mut values = serde_json::Deserializer::from_slice(&self.unread).into_iter();
            let (value, length): (Value, _) = (values.next()?.ok()?, values.byte_offset());
            self.unread.advance(length);
            return Some(match value["error"]["message"].as_str().or(value["error"].as_str()) {
                Some(error) => Err(error.to_owned()),
                None => Ok(value.get("result").unwrap_or(&value).clone()),
            });
        };
        let message = http2::take_message(&mut self.unread)?;
        let message = DynamicMessage::decode(descriptor.clone(), message).unwrap();
        let options = SerializeOptions::new().use_proto_field_name(true);
        Some(Ok(message.serialize_with_options(serde_json::value::Serializer, &options).unwrap()))
    }
}
