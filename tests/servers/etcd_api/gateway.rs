//! The gateway and the plain endpoints: health, browsers, request sizes and the loss of the leader.

use serde_json::{Value, json};
use verify::cluster::eventually;

use crate::http_cluster::{Gateway, LIMIT, base64, configured, started};

#[test]
fn a_server_announces_its_address_and_is_unavailable_until_the_cluster_exists() {
    let mut cluster = configured(3, "");
    cluster.start("s1");
    let gateway = Gateway::of(cluster.server("s1"));
    let event = cluster.server("s1").events().wait_for_event("http", LIMIT);
    assert_eq!(event["url"], format!("http://{}", gateway.address));

    let version: Value = serde_json::from_str(&gateway.get("/version").1).unwrap();
    assert_eq!(version["etcdserver"], "3.7.5");
    let (status, health) = gateway.get("/health");
    assert!(status == 503 && health.contains("RAFT NO LEADER"), "{status} {health}");
    let (status, error) = gateway.post("/v3/cluster/member/list", &json!({}));
    assert_eq!((status, &error["code"]), (503, &json!(14)), "{error}");

    cluster.start("s2");
    cluster.start("s3");
    gateway.wait_until_healthy();
    let header = &gateway.call("/v3beta/kv/range", &json!({ "key": base64("a") }))["header"];
    assert!(header["cluster_id"].is_string() && header["member_id"].is_string(), "{header}");
}

#[test]
fn the_http_address_needs_insecure_to_leave_loopback() {
    let cluster = configured(1, "");
    let address = Gateway::of(cluster.server("s1")).address.to_string();
    let serve = ["serve", "--id", "s1", "--http", &address, "--http-listen", "0.0.0.0:2379"];
    cluster.kvctl(&serve).expect_text(2, "--insecure");
}

#[test]
fn foreign_hosts_and_origins_are_rejected() {
    let cluster = started(1, "[http]\nallowed_hosts = [\"KV.test\"]");
    let gateway = Gateway::of(cluster.server("s1"));
    let put = json!({ "key": base64("a") }).to_string();
    let status = |headers: &str| gateway.send("POST", "/v3/kv/put", headers, &put).finish().0;

    assert_eq!(status("Host: other.test:2379\r\nOrigin: http://other.test:2379\r\n"), 421);
    assert_eq!(status("Host: 127.0.0.1.a.test\r\nOrigin: http://127.0.0.1.a.test\r\n"), 421);
    assert_eq!(status("Origin: http://other.test\r\n"), 403);
    assert_eq!(status("Origin: null\r\n"), 403);
    assert_eq!(status("Host: localhost:2379\r\nOrigin: http://localhost:8080\r\n"), 403);
    let range = gateway.call("/v3/kv/range", &json!({ "key": base64("a") }));
    assert_eq!(range.get("kvs"), None);

    assert_eq!(status("Host: kv.test:2379\r\nOrigin: http://kv.test:2379\r\n"), 200);
    assert_eq!(status("Host: [::1]:2379\r\nOrigin: http://[::1]:2379\r\n"), 200);
    assert_eq!(status("Origin: https://kv.test\r\n"), 200);
    assert_eq!(status(&format!("Origin: http://{}\r\n", gateway.address)), 200);
}

#[test]
fn oversized_requests_get_etcds_errors() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let put = |bytes: usize| {
        let body = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(bytes / 3 * 4));
        gateway.send("POST", "/v3/kv/put", "", &body).finish()
    };
    assert_eq!(put(1_572_000).0, 200);
    for (bytes, expected, words) in [
        (1_573_000, 400, "etcdserver: request is too large"),
        (2_100_000, 429, "received message larger than max"),
        (8_000_000, 429, "received message larger than max"),
    ] {
        let (status, error) = put(bytes);
        assert!(status == expected && error.contains(words), "{bytes}: {status} {error}");
    }
}

#[test]
fn a_stream_responds_to_each_request_as_it_arrives() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    gateway.call("/v3/lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    let mut stream = gateway.stream("/v3/lease/keepalive", "", &json!({ "ID": 7 }));
    assert_eq!(stream.next().unwrap()["result"]["TTL"], "600");
    stream.write("\n{\"I");
    stream.write("D\":\"8\"}");
    let unknown = &stream.next().unwrap()["result"];
    assert_eq!((&unknown["ID"], unknown.get("TTL")), (&json!("8"), None));
    stream.write("");
    assert_eq!(stream.next(), None);
}

#[test]
fn calls_that_require_a_leader_end_without_one() {
    const HAS_LEADER: &str = "Grpc-Metadata-Hasleader: true\r\n";
    let mut cluster = started(3, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let create = json!({ "create_request": { "key": base64("a") } });
    let mut strict = gateway.stream("/v3/watch", HAS_LEADER, &create);
    let mut patient = gateway.stream("/v3/watch", "", &create);
    assert_eq!(strict.next().unwrap()["result"]["created"], true);
    assert_eq!(patient.next().unwrap()["result"]["created"], true);

    cluster.server_mut("s2").kill();
    cluster.server_mut("s3").kill();
    assert_eq!(strict.next().unwrap()["error"]["message"], "etcdserver: no leader");
    assert_eq!(strict.next(), None);
    let range = json!({ "key": base64("a"), "serializable": true });
    let (status, _) = gateway.send("POST", "/v3/kv/range", HAS_LEADER, &range.to_string()).finish();
    assert_eq!(status, 503);
    gateway.call("/v3/kv/range", &range);
    assert_eq!(gateway.get("/health?serializable=true").0, 200);

    cluster.start("s2");
    gateway.wait_until_healthy();
    gateway.call("/v3/kv/put", &json!({ "key": base64("a") }));
    assert_eq!(patient.next().unwrap()["result"]["events"][0]["kv"]["key"], base64("a"));

    // A call waits longer than 250 ms for the first leader after a start.
    cluster.server_mut("s1").kill();
    cluster.server_mut("s2").kill();
    cluster.start("s1");
    eventually("the HTTP address", LIMIT, || std::net::TcpStream::connect(gateway.address).ok());
    let start = std::time::Instant::now();
    let (status, _) = gateway.send("POST", "/v3/kv/range", HAS_LEADER, &range.to_string()).finish();
    assert!(status == 503 && start.elapsed().as_millis() >= 500);
}

#[test]
fn a_proxy_may_send_any_host_for_the_paths_of_etcd() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    for (method, path, expected) in [
        ("POST", "/v3/maintenance/status", [200, 200]),
        ("GET", "/version", [200, 421]),
        ("GET", "/metrics", [200, 421]),
        ("GET", "/v3/kv/range", [421, 421]),
        ("GET", "/v1/kv/a", [421, 421]),
    ] {
        let statuses = ["lua-resty-http", "Mozilla/5.0"].map(|agent| {
            let headers = format!("Host: etcd_cluster\r\nUser-Agent: {agent}\r\n");
            gateway.send(method, path, &headers, "").finish().0
        });
        assert_eq!(statuses, expected, "{path}");
    }
}

#[test]
fn only_successful_calls_have_grpc_metadata() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    for (path, body, expected) in [
        ("/v3/kv/range", r#"{"key":"YQ=="}"#, Some("application/grpc")),
        ("/v3/lease/keepalive", r#"{"ID":7}"#, Some("application/grpc")),
        ("/v3/kv/range", "{}", None),
    ] {
        let header = gateway.send("POST", path, "", body).header("grpc-metadata-content-type");
        assert_eq!(header.as_deref(), expected, "{path} {body}");
    }
}
