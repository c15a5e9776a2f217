//! The REST API. `tests/security/permissions` covers its authorization, and the interop suite
//! `rest` runs the examples of its manual page.

mod bad_input;
mod cluster;
mod delimiter;
mod faults;
mod keys;
mod long_keys;
mod pages;
mod search;
mod streams;
mod tokens;
mod usage;

use serde_json::Value;
use verify::cluster::Cluster;

use crate::http_cluster::{Exchange, Gateway, started};

/// One server, and its HTTP address.
fn single(extra: &str) -> (Cluster, Gateway) {
    let cluster = started(1, extra);
    let server = Gateway::of(cluster.server("s1"));
    (cluster, server)
}

/// Makes a request, and returns its status and its JSON. `headers` are whole lines.
fn request(server: Gateway, method: &str, url: &str, headers: &str, body: &str) -> (u16, Value) {
    let (status, body) = server.send(method, url, headers, body).finish();
    (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("{url}: not JSON: {body}")))
}

/// Gets JSON, which must succeed.
#[track_caller]
fn get(server: Gateway, url: &str) -> Value {
    let (status, body) = request(server, "GET", url, "Accept: application/json\r\n", "");
    assert_eq!(status, 200, "{url}: {body}");
    body
}

/// Sets a key, and returns the revision.
#[track_caller]
fn put(server: Gateway, key: &str, value: &str) -> u64 {
    let (status, body) = request(server, "PUT", &format!("/v1/kv/{key}"), "", value);
    assert_eq!(status, 200, "{key}: {body}");
    body["revision"].as_u64().unwrap()
}

/// The status and the kind of an error, such as `404 not_found`.
fn failure((status, body): (u16, Value)) -> String {
    assert!(body["error"]["message"].is_string(), "{status} {body}");
    format!("{status} {}", body["error"]["kind"].as_str().unwrap())
}

fn get_failure(server: Gateway, url: &str) -> String {
    failure(request(server, "GET", url, "", ""))
}

/// What `kvctl` prints with `-o jsonl`.
fn jsonl(cluster: &Cluster, arguments: &str) -> Vec<Value> {
    let arguments: Vec<&str> = arguments.split(' ').chain(["-o", "jsonl"]).collect();
    let output = cluster.kvctl(&arguments).expect_code(0).stdout;
    output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// A stream of server-sent events, read as `EventSource` does.
struct EventSource {
    exchange: Exchange,
    last_id: String,
}

impl EventSource {
    #[track_caller]
    fn open(server: Gateway, url: &str, headers: &str) -> EventSource {
        let mut exchange = server.send("GET", url, headers, "");
        assert_eq!(exchange.status(), 200, "{url}: {:?}", exchange.finish());
        assert_eq!(exchange.header("content-type").unwrap(), "text/event-stream");
        EventSource { exchange, last_id: String::new() }
    }

    /// The data of the next event other than `progress`. `None` at the end of the stream.
    fn next(&mut self) -> Option<Value> {
        loop {
            match self.exchange.line()?.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.last_id),
                Some(("data", data)) if data.starts_with(r#"{"type":"progress""#) => {}
                Some(("data", data)) => return Some(serde_json::from_str(data).unwrap()),
                _ => {}
            }
        }
    }

    /// Reads to the end, and returns the kind of the last event, which must be an error.
    fn end(mut self) -> Value {
        let last = std::iter::from_fn(|| self.next()).last().unwrap();
        last["error"]["kind"].clone()
    }
}
