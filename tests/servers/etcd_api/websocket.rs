//! Calls of the gateway over a WebSocket. The expected results are those of etcd 3.7.4, except for
//! foreign origins, and for calls with one request, to which etcd never responds.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};
use tungstenite::client::ClientRequestBuilder;
use tungstenite::protocol::frame::coding::{Data, OpCode};
use tungstenite::protocol::frame::{Frame, FrameSocket};
use tungstenite::{Error, HandshakeError, Message, WebSocket};

use crate::http_cluster::{Gateway, base64, started};

pub(super) struct Client(WebSocket<TcpStream>);

impl Client {
    /// Returns the status of a refused handshake as the error.
    pub(super) fn open(
        gateway: Gateway,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Client, u16> {
        let url = format!("ws://{}{path}", gateway.address).parse().unwrap();
        let add = |request: ClientRequestBuilder, (name, value): &(&str, &str)| {
            request.with_header(*name, *value)
        };
        let request = headers.iter().fold(ClientRequestBuilder::new(url), add);
        match tungstenite::client(request, gateway.connect()) {
            Ok((socket, _)) => Ok(Client(socket)),
            Err(HandshakeError::Failure(Error::Http(response))) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    fn watch(gateway: Gateway, key: &str) -> Client {
        let mut client = Client::open(gateway, "/v3/watch", &[]).unwrap();
        let created = client.call(&json!({ "create_request": { "key": base64(key) } }));
        assert_eq!(created["result"]["created"], true);
        client
    }

    pub(super) fn call(&mut self, request: &Value) -> Value {
        self.0.send(Message::text(request.to_string())).unwrap();
        self.next()
    }

    pub(super) fn next(&mut self) -> Value {
        let Message::Text(text) = self.0.read().unwrap() else { panic!("not a text message") };
        assert!(!text.ends_with('\n'));
        serde_json::from_str(&text).unwrap()
    }
}

#[test]
fn watches_keep_alives_and_observers_get_one_message_for_each_response() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let mut watch = Client::watch(gateway, "a");
    for value in ["1", "2"] {
        gateway.call("/v3/kv/put", &json!({ "key": base64("a"), "value": base64(value) }));
        assert_eq!(watch.next()["result"]["events"][0]["kv"]["value"], base64(value));
    }
    let canceled = watch.call(&json!({ "cancel_request": {} }));
    assert_eq!(canceled["result"]["canceled"], true);

    gateway.call("/v3/lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    let mut renewals = Client::open(gateway, "/v3beta/lease/keepalive", &[]).unwrap();
    assert_eq!(renewals.call(&json!({ "ID": 7 }))["result"]["TTL"], "600");

    let (name, value) = (base64("e"), base64("v"));
    gateway.call("/v3/election/campaign", &json!({ "name": name, "lease": 7, "value": value }));
    let mut observer = Client::open(gateway, "/v3/election/observe", &[]).unwrap();
    assert_eq!(observer.call(&json!({ "name": name }))["result"]["kv"]["value"], value);

    let mut range = Client::open(gateway, "/v3/kv/range", &[]).unwrap();
    assert_eq!(range.call(&json!({ "key": base64("a") }))["count"], "1");
    assert!(range.0.read().is_err(), "the connection ends with the call");
    assert_eq!(Client::open(gateway, "/v3/nothing", &[]).unwrap().next()["code"], 5);
}

#[test]
fn requests_may_be_split_and_joined_in_any_way() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let mut client = Client::open(gateway, "/v3/lease/keepalive", &[]).unwrap();
    let fragment = |text, data, is_final| Frame::message(text, OpCode::Data(data), is_final);
    client.0.send(Message::Frame(fragment(r#"{"I"#, Data::Text, false))).unwrap();
    client.0.send(Message::Ping("hello".into())).unwrap();
    assert_eq!(client.0.read().unwrap(), Message::Pong("hello".into()));
    client.0.send(Message::Frame(fragment(r#"D":1}"#, Data::Continue, true))).unwrap();
    client.0.send(Message::binary(r#"{"ID":2} {"ID":"#)).unwrap();
    client.0.send(Message::text("3}")).unwrap();
    for id in ["1", "2", "3"] {
        assert_eq!(client.next()["result"]["ID"], id);
    }
    client.0.close(None).unwrap();
    assert_eq!(client.0.read().unwrap(), Message::Close(None));
}

#[test]
fn a_large_response_is_one_frame_and_a_huge_one_is_one_message() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let mut frames = FrameSocket::new(Client::watch(gateway, "0").0.into_inner());
    let value = base64(vec![b'x'; 1 << 20]);
    for key in 0..5 {
        gateway.call("/v3/kv/put", &json!({ "key": base64(key.to_string()), "value": value }));
    }
    let frame = frames.read(None).unwrap().unwrap();
    assert!(frame.header().is_final && frame.payload().len() > value.len());

    let all = json!({ "key": base64("0"), "range_end": base64("9") });
    let range = Client::open(gateway, "/v3/kv/range", &[]).unwrap().call(&all);
    assert!(range["kvs"][4]["value"] == value);
}

#[test]
fn the_token_is_a_subprotocol_or_a_cookie() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let root = json!({ "name": "root", "password": "secret" });
    gateway.call("/v3/auth/user/add", &root);
    gateway.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    gateway.call("/v3/auth/enable", &json!({}));
    let login = gateway.call("/v3/auth/authenticate", &root);
    let token = login["token"].as_str().unwrap();
    let (protocols, cookies) = (format!("Bearer, {token}"), format!("a=b; token={token}"));
    let protocols = ("Sec-WebSocket-Protocol", protocols.as_str());
    for (headers, refusal) in [
        (&[protocols][..], None),
        (&[("Cookie", &cookies)], None),
        (&[], Some("user name is empty")),
        (&[("Authorization", token)], Some("user name is empty")),
        (&[("Sec-WebSocket-Protocol", "Bearer,wrong")], Some("invalid auth token")),
        (&[protocols, ("Cookie", "token=wrong")], Some("invalid auth token")),
    ] {
        let mut client = Client::open(gateway, "/v3/watch", headers).unwrap();
        let response = client.call(&json!({ "create_request": { "key": base64("a") } }));
        let reason = response["result"]["cancel_reason"].as_str();
        assert_eq!(response["result"]["created"], true, "{headers:?}: {response}");
        assert_eq!(reason.and_then(|it| it.rsplit(": ").next()), refusal, "{headers:?}");
    }
}

#[test]
fn the_handshake_is_checked_like_any_request_of_the_gateway() {
    let cluster = started(1, "[http]\ncors = ['http://app.test']");
    let gateway = Gateway::of(cluster.server("s1"));
    let refusal = |origin| Client::open(gateway, "/v3/watch", &[("Origin", origin)]).err();
    assert_eq!(refusal("http://other.test"), Some(403));
    assert_eq!(refusal("http://app.test"), None);
    assert_eq!(refusal(&format!("http://{}", gateway.address)), None);

    let valid = "GET /v3/watch HTTP/1.1\r\nHost: proxy.test\r\nUpgrade: WebSocket\r\n\
                 Connection: keep-alive, Upgrade\r\nSec-WebSocket-Version: 13\r\n\
                 Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    for (old, new, expected) in [
        ("", "", "101"),
        ("HTTP/1.1", "HTTP/1.0", "101"),
        ("Host:", "Origin: http://proxy.test\r\nHost:", "421"),
        ("GET", "POST", "405"),
        (": 13", ": 8", "400"),
        ("AA==", "", "400"),
    ] {
        let (mut stream, mut start) = (gateway.connect(), [0; 12]);
        stream.write_all(valid.replacen(old, new, 1).as_bytes()).unwrap();
        stream.read_exact(&mut start).unwrap();
        assert_eq!(&start[9..], expected.as_bytes(), "{new}");
        if expected == "101" {
            // A frame without a mask gets a close frame with the status 1002.
            let mut rest = Vec::new();
            stream.write_all(b"\x81\x02{}").unwrap();
            stream.read_to_end(&mut rest).unwrap();
            assert!(rest.ends_with(b"\r\n\r\n\x88\x02\x03\xea"), "{}", rest.escape_ascii());
        }
    }
}

#[test]
fn clients_that_never_read_cost_bounded_memory_and_no_election() {
    let cluster = started(3, "[raft]\nelection = \"4s..5s\"");
    let leader = cluster.server(&cluster.leader());
    let gateway = Gateway::of(leader);
    let term = || gateway.call("/v3/maintenance/status", &json!({}))["raftTerm"].clone();
    let (before, memory) = (term(), leader.resident_bytes());
    // Each of the 800 watches has 5 MiB of events, which makes 4 GiB.
    let create = json!({ "create_request": { "key": base64("a") } });
    let mut clients = [(); 8].map(|()| Client::watch(gateway, "a"));
    for client in &mut clients {
        (1..100).for_each(|_| drop(client.call(&create)));
    }
    let put = json!({ "key": base64("a"), "value": base64(vec![0; 256 << 10]) });
    (0..16).for_each(|_| drop(gateway.call("/v3/kv/put", &put)));
    // This frame claims a length of 2^62 bytes.
    let claim = b"\x81\xff\x40\0\0\0\0\0\0\0\0\0\0\0{";
    clients[0].0.get_mut().write_all(claim).unwrap();

    let mut reading = Client::watch(gateway, "b");
    gateway.call("/v3/kv/put", &json!({ "key": base64("b") }));
    assert_eq!(reading.next()["result"]["events"][0]["kv"]["key"], base64("b"));
    assert!(leader.peak_resident_bytes() < memory + (256 << 20));
    assert_eq!(term(), before);
}

#[test]
fn a_shutdown_ends_a_stream_with_an_error() {
    let mut cluster = started(1, "");
    let mut watch = Client::watch(Gateway::of(cluster.server("s1")), "a");
    cluster.server("s1").terminate();
    assert_eq!(watch.next()["error"]["code"], 14);
    assert!(watch.0.read().is_err());
    assert!(cluster.server_mut("s1").wait().success());
}
