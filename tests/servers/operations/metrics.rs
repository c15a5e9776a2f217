//! Health checks and metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::{SocketAddrV4, TcpStream};

use serde_json::json;
use verify::cluster::{Cluster, Server, eventually};
use verify::http::http2;

use crate::http_cluster::{Gateway, LIMIT, base64, configured};

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/MONITORING.md");

/// The metrics listener of a server.
fn probed(server: &Server) -> Gateway {
    let http = Gateway::of(server).address;
    Gateway { address: SocketAddrV4::new(*http.ip(), http.port() + 1000) }
}

/// A cluster whose servers have metrics listeners, and do not run yet.
fn with_listeners(servers: u16, extra: &str) -> Cluster {
    let cluster = configured(servers, extra);
    let mut text = std::fs::read_to_string(cluster.config()).unwrap();
    for server in cluster.servers() {
        let line = format!("addr = \"{}\"\n", server.address());
        let listen = format!("metrics_listen = \"{}\"\n", probed(server).address);
        text = text.replace(&line, &format!("{line}{listen}"));
    }
    std::fs::write(cluster.config(), text).unwrap();
    cluster
}

fn wait_for(server: &Server, path: &str, status: u16) -> String {
    eventually(&format!("{path} to return {status}"), LIMIT, || {
        TcpStream::connect(probed(server).address).ok()?;
        Some(probed(server).get(path)).filter(|(got, _)| *got == status).map(|(_, body)| body)
    })
}

/// The value of each series, with its labels in the name.
fn scrape(server: &Server) -> BTreeMap<String, f64> {
    let text = wait_for(server, "/metrics", 200);
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let samples = samples.map(|line| line.rsplit_once(' ').unwrap());
    samples.map(|(name, value)| (name.to_owned(), value.parse().unwrap())).collect()
}

/// Makes a gRPC call with the key "a", and returns its HTTP status if there is a response.
fn grpc(gateway: Gateway, method: &str) -> Option<u16> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(gateway.address).await.unwrap();
        let mut client = http2::connect(stream).await.ok()?;
        let request = http::Request::post(format!("http://localhost/etcdserverpb.{method}"));
        let request = request.header("content-type", "application/grpc").body(()).unwrap();
        let (response, mut body) = client.send_request(request, false).ok()?;
        body.send_data(http2::frame(b"\x0a\x01a"), true).ok()?;
        let (head, mut body) = response.await.ok()?.into_parts();
        while body.data().await.is_some() {}
        Some(head.status.as_u16())
    })
}

#[test]
fn a_server_without_a_quorum_is_live_but_not_ready() {
    let mut cluster = with_listeners(3, "");
    cluster.start("s1");
    assert_eq!(wait_for(cluster.server("s1"), "/livez", 200), "ok\n");
    let waiting = wait_for(cluster.server("s1"), "/readyz", 503);
    assert!(waiting.contains("[-]linearizable_read failed: no leader\n"), "{waiting}");
    assert_eq!(scrape(cluster.server("s1"))["etcd_server_has_leader"], 0.0);

    cluster.start("s2");
    cluster.start("s3");
    assert_eq!(
        wait_for(cluster.server("s1"), "/readyz?verbose", 200),
        "[+]shutdown ok\n[+]non_learner ok\n[+]serializable_read ok\n[+]linearizable_read ok\nok\n"
    );

    cluster.server_mut("s2").kill();
    cluster.server_mut("s3").kill();
    let server = cluster.server("s1");
    wait_for(server, "/readyz/linearizable_read", 503);
    wait_for(server, "/readyz?exclude=linearizable_read", 200);
    assert_eq!(Gateway::of(server).get("/livez/event_loop"), (200, "ok\n".to_owned()));
    assert_eq!(Gateway::of(server).get("/livez/unknown").0, 404);
    assert_eq!(scrape(server)["kvctl_voters"], 3.0);
}

#[test]
fn metrics_follow_the_cluster_and_match_the_manual() {
    let mut cluster = with_listeners(3, "");
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());
    let (follower, key) = (cluster.follower(), "private-key-name");
    let gateway = Gateway::of(cluster.server(&follower));
    gateway.call("/v3/kv/put", &json!({ "key": base64(key) }));
    assert_eq!(grpc(gateway, "KV/Put"), Some(200));
    let method = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    let metrics = scrape(cluster.server(&follower));
    for (series, value) in [
        ("kvctl_keys", 2.0),
        ("kvctl_request_duration_seconds_count{type=\"write\"}", 2.0),
        ("kvctl_http_requests_total{api=\"gateway\",code=\"200\"}", 1.0),
        (&format!("grpc_server_started_total{{{method}}}"), 1.0),
        (&format!("grpc_server_handled_total{{grpc_code=\"OK\",{method}}}"), 1.0),
    ] {
        assert_eq!(metrics.get(series), Some(&value), "{series}");
    }
    assert!(metrics["etcd_disk_wal_fsync_duration_seconds_count"] >= 2.0);
    assert!(metrics["etcd_server_leader_changes_seen_total"] >= 1.0);

    cluster.server_mut(&follower).kill();
    cluster.kvctl(&["set", "b", "1", "--timeout", "60s"]).expect_code(0);
    let leader = cluster.server(&cluster.leader());
    let metrics = scrape(leader);
    let lag = format!("kvctl_follower_lag_entries{{follower=\"{follower}\",role=\"voter\"}}");
    assert!(metrics[&lag] >= 1.0);
    assert!(metrics[&format!("etcd_network_peer_sent_failures_total{{To=\"{follower}\"}}")] >= 1.0);

    let text = wait_for(leader, "/metrics", 200);
    assert!(!text.contains(key) && !text.contains(leader.data().to_str().unwrap()));
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    // Only a server with TLS has certificates.
    let served: BTreeSet<&str> =
        types.chain(["kvctl_certificate_expiry_timestamp_seconds"]).collect();
    let manual = std::fs::read_to_string(MANUAL).unwrap();
    let rows = manual.lines().filter_map(|line| line.strip_prefix("| `")?.split(['`', '{']).next());
    let is_metric = |name: &&str| {
        ["etcd_", "grpc_", "kvctl_", "process_"].iter().any(|it| name.starts_with(it))
    };
    assert_eq!(rows.filter(is_metric).collect::<BTreeSet<_>>(), served);
}

#[test]
fn the_metrics_listener_serves_no_data_and_has_its_own_connections() {
    let mut cluster = with_listeners(1, "[limits]\nconnections = 8");
    cluster.start_all();
    let server = cluster.server("s1");
    Gateway::of(server).wait_until_healthy();
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    let listener = probed(server);
    for (method, path) in [
        ("POST", "/v3/kv/range"),
        ("POST", "/v3beta/kv/put"),
        ("GET", "/v1/kv/a"),
        ("PUT", "/v1/kv/a"),
        ("GET", "/v1/status"),
    ] {
        assert_eq!(listener.send(method, path, "", "{\"key\":\"YQ==\"}").finish().0, 404, "{path}");
    }
    assert_eq!(grpc(listener, "KV/DeleteRange"), None);

    let idle: Vec<TcpStream> = (0..100).map(|_| listener.connect()).collect();
    // Each of these requests more than its socket can hold, and reads nothing.
    let requests = "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n".repeat(200);
    let stall = |_| {
        let mut stream = listener.connect();
        stream.write_all(requests.as_bytes()).unwrap();
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let stalled: Vec<TcpStream> = (0..32).map(stall).collect();
    assert_eq!(listener.get("/livez").0, 200);
    drop(stalled);
    assert_eq!(cluster.kvctl(&["get", "a"]).expect_code(0).stdout, "1\n");
    drop(idle);
}

#[test]
fn a_slow_request_is_logged_with_its_cause() {
    let mut cluster = with_listeners(3, "");
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());
    cluster.server("s2").pause();
    cluster.server("s3").pause();
    let server = cluster.server("s1");
    let write = json!({ "key": base64("a") }).to_string();
    let response = Gateway::of(server).send("POST", "/v3/kv/put", "Grpc-Timeout: 60S\r\n", &write);
    assert_ne!(response.finish().0, 200);
    let event = server.events().wait_for("a slow write", LIMIT, |event| {
        event["event"] == "slow-request"
            && event["type"] == "write"
            && event["cause"] == "no-leader"
    });
    assert!(event["took_ms"].as_u64().unwrap() >= 500, "{event}");
    let metrics = scrape(server);
    assert!(metrics["kvctl_slow_requests_total{cause=\"no-leader\"}"] >= 1.0);
    assert_eq!(metrics["etcd_server_proposals_failed_total"], 1.0);

    cluster.server("s2").resume();
    eventually("the pause to count as a stall", LIMIT, || {
        (scrape(cluster.server("s2"))["kvctl_event_loop_stall_seconds_total"] >= 0.5).then_some(())
    });
}
