//! A member that is cut off from its peers sends the Go client to the other members.

use std::future::poll_fn;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use http::HeaderMap;
use serde_json::json;
use tokio::time::{sleep, timeout};
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::http2::{self, frame};

use super::grpc::connect;
use crate::http_cluster::{Gateway, LIMIT, PROGRAM, base64, configured};

const KEY_A: &[u8] = b"\x0a\x01a";
const SERIALIZABLE_A: &[u8] = b"\x0a\x01a\x38\x01";
const WATCH_A: &[u8] = b"\x0a\x03\x0a\x01a";
const LEASE_7: &[u8] = b"\x08\x07";
const SERVING: &[u8] = b"\x08\x01";
const NOT_SERVING: &[u8] = b"\x08\x02";

const GO: &[(&str, &str)] = &[("client-api-version", "3.7")];
const GO_WITH_LEADER: &[(&str, &str)] = &[("client-api-version", "3.7"), ("hasleader", "true")];

const OK: &str = "0 ";
const REFUSED: &str = "14 there is no connection available";
const MOVED: &str = "14 this member cannot reach a quorum of its cluster; retry on another member";
const NO_LEADER: &str = "14 etcdserver: no leader";

fn cluster() -> Cluster {
    // With a shorter timeout, a busy machine could isolate a member.
    let settings =
        Settings { extra: "[raft]\nelection = \"2s..4s\"\n".into(), ..Settings::default() };
    let mut cluster = Cluster::behind_proxies(PROGRAM, &settings);
    cluster.kill_all();
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());
    cluster
}

struct Client(SendRequest<Bytes>);

struct Call {
    response: Option<ResponseFuture>,
    received: Option<(HeaderMap, RecvStream)>,
    unread: BytesMut,
    _requests: SendStream<Bytes>,
}

impl Client {
    async fn of(cluster: &Cluster, id: &str) -> Client {
        Client(connect(Gateway::of(cluster.server(id))).await)
    }

    async fn start(&mut self, method: &str, headers: &[(&str, &str)], message: &[u8]) -> Call {
        let package = if method.starts_with("Health") { "grpc.health.v1" } else { "etcdserverpb" };
        let request = http::Request::post(format!("http://any.test/{package}.{method}"));
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        let request = request.header("content-type", "application/grpc").body(()).unwrap();
        poll_fn(|context| self.0.poll_ready(context)).await.unwrap();
        let (response, mut requests) = self.0.send_request(request, false).unwrap();
        requests.send_data(frame(message), false).unwrap();
        let response = Some(response);
        Call { response, received: None, unread: BytesMut::new(), _requests: requests }
    }

    async fn status(&mut self, method: &str, headers: &[(&str, &str)], message: &[u8]) -> String {
        self.start(method, headers, message).await.status().await
    }

    async fn await_health(&mut self, wanted: &[u8]) {
        let mut health = self.start("Health/Watch", &[], b"").await;
        while health.next().await.unwrap() != wanted {}
    }
}

impl Call {
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(response) = self.response.take() {
            let (head, body) = timeout(LIMIT, response).await.unwrap().unwrap().into_parts();
            self.received = Some((head.headers, body));
        }
        let (_, body) = self.received.as_mut().unwrap();
        loop {
            if let Some(message) = http2::take_message(&mut self.unread) {
                return Some(message);
            }
            self.unread.extend(timeout(LIMIT, http2::next_chunk(body)).await.unwrap()?.unwrap());
        }
    }

    /// Reads the call to its end, and returns its code and its text.
    async fn status(mut self) -> String {
        while self.next().await.is_some() {}
        let (headers, mut body) = self.received.unwrap();
        let status = body.trailers().await.unwrap().unwrap_or(headers);
        let field = |name| status.get(name).map_or("", |it| it.to_str().unwrap());
        format!("{} {}", field("grpc-status"), field("grpc-message").replace("%20", " "))
    }
}

#[tokio::test]
async fn an_isolated_member_refuses_new_writes_and_applies_none_of_them() {
    let cluster = cluster();
    let mut version = 0;
    for choose in [Cluster::follower, Cluster::leader] {
        let id = choose(&cluster);
        let mut client = Client::of(&cluster, &id).await;
        cluster.cut_off(&[&id]);
        // This write may reach the leader's log, so the client must not be told to retry it.
        let early = client.start("KV/Put", &[], b"\x0a\x01b").await;
        client.await_health(NOT_SERVING).await;
        for _ in 0..5 {
            assert_eq!(client.status("KV/Put", GO, KEY_A).await, REFUSED);
        }
        assert_eq!(client.status("KV/Range", GO, KEY_A).await, REFUSED);
        assert_eq!(client.status("Lease/LeaseRevoke", GO, LEASE_7).await, REFUSED);
        let other_library = client.start("KV/Put", &[], KEY_A).await;

        cluster.cut_off(&[]);
        client.await_health(SERVING).await;
        assert_ne!(early.status().await, REFUSED);
        assert_eq!(other_library.status().await, OK);
        version += 1;
        let gateway = Gateway::of(cluster.server(&id));
        let found = gateway.call("/v3/kv/range", &json!({ "key": base64("a") }));
        assert_eq!(found["kvs"][0]["version"], version.to_string());
    }
}

#[tokio::test]
async fn a_write_in_flight_outlasts_the_isolation_and_a_read_moves() {
    let cluster = cluster();
    let id = cluster.follower();
    let mut client = Client::of(&cluster, &id).await;
    cluster.cut_off(&[&id]);
    let write = client.start("KV/Put", GO, KEY_A).await;
    let read = client.status("KV/Range", GO, KEY_A).await;
    assert!([MOVED, REFUSED].contains(&read.as_str()), "{read}");
    cluster.cut_off(&[]);
    // On a slow machine, the member may have noticed the partition before the write arrived.
    let is_applied = match write.status().await.as_str() {
        OK => true,
        REFUSED => false,
        other => panic!("{other}"),
    };
    let gateway = Gateway::of(cluster.server(&id));
    let found = gateway.call("/v3/kv/range", &json!({ "key": base64("a") }));
    assert_eq!(found["kvs"][0]["version"].as_str(), is_applied.then_some("1"));
}

#[tokio::test]
async fn streams_of_the_go_client_move_and_those_of_other_libraries_stay() {
    let cluster = cluster();
    let id = cluster.follower();
    let (mut client, gateway) = (Client::of(&cluster, &id).await, Gateway::of(cluster.server(&id)));
    gateway.call("/v3/lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    let mut keep_alive = client.start("Lease/LeaseKeepAlive", GO_WITH_LEADER, LEASE_7).await;
    let mut watch = client.start("Watch/Watch", GO, WATCH_A).await;
    let mut watch_with_leader = client.start("Watch/Watch", GO_WITH_LEADER, WATCH_A).await;
    let mut other_library = client.start("Watch/Watch", &[], WATCH_A).await;
    for stream in [&mut keep_alive, &mut watch, &mut watch_with_leader, &mut other_library] {
        stream.next().await.unwrap();
    }
    for _ in 0..3 {
        gateway.call("/v3/kv/put", &json!({ "key": base64("b") }));
    }
    gateway.call("/v3/kv/compaction", &json!({ "revision": 4 }));

    cluster.cut_off(&[&id]);
    assert_eq!(keep_alive.status().await, MOVED);
    let reopened = client.start("Lease/LeaseKeepAlive", GO, LEASE_7).await;
    let reset = timeout(LIMIT, reopened.response.unwrap()).await.unwrap().unwrap_err();
    assert_eq!(reset.reason(), Some(Reason::REFUSED_STREAM));
    assert!(watch.next().await.is_some(), "progress lets the watch resume after the compaction");
    assert_eq!(watch.status().await, MOVED);
    assert_eq!(watch_with_leader.status().await, MOVED);
    let ends =
        async { while client.status("Watch/Watch", GO_WITH_LEADER, WATCH_A).await != NO_LEADER {} };
    timeout(LIMIT, ends).await.unwrap();

    cluster.cut_off(&[]);
    gateway.wait_until_healthy();
    gateway.call("/v3/kv/put", &json!({ "key": base64("a") }));
    assert!(other_library.next().await.is_some());
}

#[tokio::test]
async fn local_calls_are_served_while_no_member_has_a_leader() {
    let cluster = cluster();
    cluster.cut_off(&["s1", "s2", "s3"]);
    for id in ["s1", "s2", "s3"] {
        let mut client = Client::of(&cluster, id).await;
        client.await_health(NOT_SERVING).await;
        let txn = [b"\x12\x07\x0a\x05", SERIALIZABLE_A].concat();
        for (method, message) in [
            ("KV/Range", SERIALIZABLE_A),
            ("KV/Txn", &txn),
            ("Maintenance/Status", b""),
            ("Cluster/MemberList", b""),
            ("Lease/LeaseLeases", b""),
        ] {
            assert_eq!(client.status(method, GO, message).await, OK, "{method}");
        }
        assert!(client.start("Watch/Watch", GO, WATCH_A).await.next().await.is_some());
    }
}

#[tokio::test]
async fn an_election_refuses_no_call() {
    let cluster = cluster();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut client = Client::of(&cluster, &follower).await;
    let mut watch = client.start("Watch/Watch", GO, WATCH_A).await;
    watch.next().await.unwrap();
    // The leader becomes silent, so the election begins only after a timeout.
    cluster.cut_off(&[&leader]);
    for _ in 0..3 {
        assert_eq!(client.status("KV/Range", GO, KEY_A).await, OK);
        assert_eq!(client.status("KV/Put", GO, KEY_A).await, OK);
        assert!(watch.next().await.is_some());
    }
}

#[tokio::test]
async fn a_call_that_the_go_client_does_not_retry_waits_for_the_partition_to_end() {
    let cluster = cluster();
    let id = cluster.follower();
    let mut client = Client::of(&cluster, &id).await;
    cluster.cut_off(&[&id]);
    client.await_health(NOT_SERVING).await;
    assert_eq!(client.status("KV/RangeStream", GO, SERIALIZABLE_A).await, OK);
    cluster.kvctl(&["set", "a", "new", "--timeout", "60s"]).expect_code(0);
    let mut list = client.start("KV/RangeStream", GO, KEY_A).await;
    assert_eq!(client.status("KV/Range", GO, KEY_A).await, REFUSED);
    cluster.cut_off(&[]);
    assert!(list.next().await.unwrap().windows(3).any(|it| it == b"new"));
}

#[tokio::test]
async fn only_the_retries_of_one_call_end_with_no_leader() {
    let cluster = cluster();
    let id = cluster.follower();
    let mut client = Client::of(&cluster, &id).await;
    cluster.cut_off(&[&id]);
    client.await_health(NOT_SERVING).await;
    let with_timeout = [GO_WITH_LEADER, &[("grpc-timeout", "60S")]].concat();
    for _ in 0..50 {
        assert_eq!(client.status("KV/Put", &with_timeout, KEY_A).await, REFUSED);
    }
    let retries = async {
        while client.status("KV/Put", GO_WITH_LEADER, KEY_A).await != NO_LEADER {
            sleep(Duration::from_millis(25)).await;
        }
    };
    timeout(LIMIT, retries).await.unwrap();
}

#[test]
fn a_silent_peer_is_not_active() {
    let cluster = cluster();
    let silent = cluster.follower();
    let wait_for_active = |count| {
        for server in cluster.servers().iter().filter(|server| server.id() != silent) {
            eventually("the number of active peers", LIMIT, || {
                let (_, metrics) = Gateway::of(server).get("/metrics");
                let series =
                    metrics.lines().filter(|it| it.starts_with("etcd_network_active_peers"));
                (series.filter(|it| it.ends_with(" 1")).count() == count).then_some(())
            });
        }
    };
    wait_for_active(2);
    cluster.server(&silent).pause();
    wait_for_active(1);
    cluster.server(&silent).resume();
    wait_for_active(2);
}

#[test]
fn a_member_without_a_quorum_passes_the_liveness_probes() {
    let mut cluster = configured(3, "");
    for is_new in [true, false] {
        cluster.start("s1");
        let gateway = Gateway::of(cluster.server("s1"));
        cluster.server("s1").events().wait_for_event("listening", LIMIT);
        for path in
            ["/livez", "/health?serializable=true", "/health?exclude=NOSPACE&serializable=true"]
        {
            assert_eq!(gateway.get(path).0, 200, "{path}, {is_new}");
        }
        assert_eq!(gateway.get("/health").0, 503);
        if !is_new {
            let is_ready = || gateway.get("/readyz?exclude=linearizable_read").0 == 200;
            eventually("readiness without the cluster", LIMIT, || is_ready().then_some(()));
        }
        cluster.start("s2");
        cluster.start("s3");
        gateway.wait_until_healthy();
        cluster.kill_all();
    }
}
