//! Health checks and metrics.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{SocketAddrV4, TcpStream};

use serde_json::{Value, json};
use tidy::Page;
use verify::cluster::{Cluster, Server, eventually, free_addresses};
use verify::http::http2;

use crate::http_cluster::{Gateway, LIMIT, base64, configured};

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
    let mut series = BTreeMap::new();
    for (name, value) in samples {
        assert_eq!(series.insert(name.to_owned(), value.parse().unwrap()), None, "{name}");
    }
    series
}

/// The sum of all series that start with `prefix`.
fn sum(metrics: &BTreeMap<String, f64>, prefix: &str) -> f64 {
    metrics.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, value)| value).sum()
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

/// The command fails until the feature level has risen.
fn set_quota(cluster: &Cluster, command: &str) {
    eventually("the quota to be set", LIMIT, || {
        (cluster.sh(command).code == Some(0)).then_some(())
    });
}

#[test]
fn a_scrape_shows_the_quotas_that_its_client_may_read() {
    let mut cluster = with_listeners(1, "[http]\ncors = ['*']");
    cluster.start_all();
    let (server, gateway) = (cluster.server("s1"), Gateway::of(cluster.server("s1")));
    set_quota(&cluster, "kvctl quota set app/ --bytes 1KiB --keys 5");
    let odd = r#"kvctl quota set "$(printf 'é"} 1\n\\:no_suffix_total')" --keys 7"#;
    cluster.sh(&format!("{odd} && kvctl set app/a 123")).expect_code(0);
    let series = |gateway: Gateway, headers: &str| {
        let (status, text) = gateway.send("GET", "/metrics", headers, "").finish();
        assert!(status == 200 && text.contains("kvctl_prefix_quota_used_percent 20"), "{text}");
        Vec::from_iter(text.lines().filter(|it| it.contains("{prefix=")).map(str::to_owned))
    };
    let all = [
        r#"kvctl_prefix_bytes{prefix="app/"} 8"#,
        r#"kvctl_prefix_bytes{prefix="é\"} 1\\n\\\\:no_suffix_total"} 0"#,
        r#"kvctl_prefix_keys{prefix="app/"} 1"#,
        r#"kvctl_prefix_keys{prefix="é\"} 1\\n\\\\:no_suffix_total"} 0"#,
        r#"kvctl_prefix_quota_bytes{prefix="app/"} 1024"#,
        r#"kvctl_prefix_quota_keys{prefix="app/"} 5"#,
        r#"kvctl_prefix_quota_keys{prefix="é\"} 1\\n\\\\:no_suffix_total"} 7"#,
    ];
    assert_eq!(series(gateway, ""), all);
    assert_eq!(series(gateway, "Origin: http://other.example\r\n"), [""; 0]);
    assert_eq!(series(probed(server), ""), [""; 0]);

    super::clients::enable_auth(&cluster);
    let login = |login: &str| format!("Authorization: Basic {}\r\n", base64(login));
    // A login on a busy machine can take longer than a scrape waits.
    let expect = |user: &str, expected: &[&str]| {
        eventually(user, LIMIT, || (series(gateway, &login(user)) == expected).then_some(()));
    };
    expect("root:root-secret", &all);
    expect("ana:ana-secret", &[all[0], all[2], all[4], all[5]]);
    assert_eq!(series(gateway, &login("root:wrong")), [""; 0]);
    assert_eq!(series(gateway, ""), [""; 0]);
    assert_eq!(series(probed(server), &login("root:root-secret")), [""; 0]);
}

#[test]
fn a_server_without_a_quorum_is_live_but_not_ready() {
    let mut cluster = with_listeners(3, "");
    cluster.start("s1");
    assert_eq!(wait_for(cluster.server("s1"), "/livez", 200), "ok\n");
    wait_for(cluster.server("s1"), "/livez/serializable_read", 200);
    let waiting = wait_for(cluster.server("s1"), "/readyz", 503);
    assert!(waiting.contains("[-]linearizable_read failed: no leader\n"), "{waiting}");
    assert_eq!(scrape(cluster.server("s1"))["etcd_server_has_leader"], 0.0);

    cluster.start("s2");
    cluster.start("s3");
    assert_eq!(
        wait_for(cluster.server("s1"), "/readyz?verbose", 200),
        "[+]shutdown ok\n[+]data_corruption ok\n[+]non_learner ok\n[+]serializable_read ok\n\
         [+]linearizable_read ok\nok\n"
    );

    cluster.server_mut("s2").kill();
    cluster.server_mut("s3").kill();
    let server = cluster.server("s1");
    wait_for(server, "/readyz/linearizable_read?exclude=linearizable_read", 503);
    wait_for(server, "/readyz/data_corruption", 200);
    wait_for(server, "/health", 503);
    wait_for(server, "//health", 307);
    wait_for(server, "/%6civez", 200);
    assert_eq!(probed(server).send("POST", "/metrics", "", "").finish().0, 200);
    wait_for(server, "/readyz?exclude=linearizable_read", 200);
    assert_eq!(Gateway::of(server).get("/livez/event_loop"), (200, "ok\n".to_owned()));
    assert_eq!(Gateway::of(server).get("/livez/unknown").0, 404);
    let metrics = scrape(server);
    assert_eq!(metrics["kvctl_voters"], 3.0);
    assert_eq!(metrics["etcd_server_health_failures"], 1.0);
    assert_eq!(metrics[r#"etcd_server_healthcheck{name="linearizable_read",type="readyz"}"#], 0.0);
}

#[test]
fn metrics_follow_the_cluster() {
    let mut cluster = with_listeners(3, "[http]\ngrpc_histograms = true");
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
        (&format!("grpc_server_started_total{{{method}}}"), 2.0),
        (&format!("grpc_server_handled_total{{grpc_code=\"OK\",{method}}}"), 2.0),
        (&format!("grpc_server_handled_total{{grpc_code=\"Unavailable\",{method}}}"), 0.0),
        (&format!("grpc_server_handling_seconds_count{{{method}}}"), 2.0),
        (&format!("grpc_server_msg_sent_total{{{method}}}"), 2.0),
        ("etcd_server_request_duration_seconds_count{success=\"true\",type=\"Put\"}", 2.0),
        ("etcd_network_client_grpc_received_bytes_total", 21.0),
    ] {
        assert_eq!(metrics.get(series), Some(&value), "{series}");
    }
    assert!(metrics["etcd_disk_wal_fsync_duration_seconds_count"] >= 2.0);
    assert!(metrics["etcd_server_leader_changes_seen_total"] >= 1.0);

    assert!(metrics["etcd_network_client_grpc_sent_bytes_total"] > 0.0);
    eventually("a round trip", LIMIT, || {
        let metrics = scrape(cluster.server(&cluster.leader()));
        (sum(&metrics, "etcd_network_peer_round_trip_time_seconds_sum") > 0.0).then_some(())
    });

    cluster.server_mut(&follower).kill();
    cluster.kvctl(&["set", "b", "1", "--timeout", "60s"]).expect_code(0);
    let leader = cluster.server(&cluster.leader());
    let metrics = scrape(leader);
    let lag = format!("kvctl_follower_lag_entries{{follower=\"{follower}\",role=\"voter\"}}");
    assert!(metrics[&lag] >= 1.0);
    assert!(metrics[&format!("etcd_network_peer_sent_failures_total{{To=\"{follower}\"}}")] >= 1.0);

    eventually("the closed connection", LIMIT, || {
        (sum(&scrape(leader), "etcd_network_active_peers") == 1.0).then_some(())
    });
    assert_eq!(sum(&metrics, "etcd_network_known_peers"), 3.0);

    let text = wait_for(leader, "/metrics", 200);
    assert!(!text.contains(key) && !text.contains(leader.data().to_str().unwrap()));
}

/// Scrapes a leader and a backup. Some metrics exist only in a certain state, which this sets up.
fn scrape_every_metric() -> String {
    let extra = "[http]\ngrpc_histograms = true\npublic_quota_metrics = true\n\
                 [tls]\nmode = 'off'\npeer.mode = 'auto'";
    let mut cluster = with_listeners(3, extra);
    cluster.start_all();
    set_quota(&cluster, "kvctl quota set q/ --keys 1 --bytes 1");
    let address = free_addresses(1)[0];
    let backup = cluster.background(&format!("kvctl backup run archive --metrics {address}"));
    backup.wait_for_text("wrote a base");
    let alarm = json!({ "action": "ACTIVATE", "alarm": "NOSPACE", "memberID": 1 });
    Gateway::of(cluster.server("s1")).call("/v3/maintenance/alarm", &alarm);
    let server = eventually("the metrics of a leader", LIMIT, || {
        let leader = cluster.server(&cluster.leader());
        grpc(Gateway::of(leader), "KV/Range")?;
        grpc(Gateway::of(leader), "Cluster/MemberPromote")?;
        wait_for(leader, "/livez", 200);
        let late = ["follower_round_trip", "peer_round_trip", "server_alarms"];
        Some(wait_for(leader, "/metrics", 200)).filter(|it| late.iter().all(|n| it.contains(n)))
    });
    server + &Gateway { address }.get("/metrics").1
}

#[test]
fn the_metrics_reference_is_up_to_date() {
    // A metric belongs to the table of its first prefix in this list.
    const PREFIXES: [&str; 9] = [
        "kvctl_backup_",
        "kvctl_",
        "etcd_server_",
        "etcd_network_",
        "etcd_debugging_",
        "etcd_",
        "grpc_",
        "process_",
        "os_",
    ];
    let mut tables = BTreeMap::<&str, Vec<_>>::new();
    for family in scrape_every_metric().split("# HELP ").skip(1) {
        let lines = Vec::from_iter(family.lines());
        let (name, help) = lines[0].split_once(' ').unwrap();
        let kind = lines[1].rsplit(' ').next().unwrap();
        let labels = lines[2].split(['{', ',']).filter_map(|it| it.split_once('='));
        let labels = labels.filter(|(label, _)| *label != "le");
        let labels = Vec::from_iter(labels.map(|(label, _)| format!("`{label}`"))).join(", ");
        let prefix = PREFIXES.iter().find(|it| name.starts_with(**it)).expect(name);
        let row = vec![format!("`{name}`"), kind.to_owned(), labels, help.to_owned()];
        tables.entry(prefix).or_default().push(row);
    }
    let mut page = Page::read("docs/reference/METRICS.md");
    for prefix in PREFIXES {
        let mut rows = tables.remove(prefix).expect(prefix);
        rows.sort_by_key(|row| row[0].replace('`', ""));
        page.set_table(prefix, &["Metric", "Type", "Labels", "Description"], &rows);
    }
    page.assert_up_to_date();
}

#[test]
fn keys_leases_and_watches_are_counted() {
    let mut cluster = with_listeners(1, "");
    cluster.start_all();
    let (server, gateway) = (cluster.server("s1"), Gateway::of(cluster.server("s1")));
    gateway.wait_until_healthy();
    let expect = |prefix: &str, value: u32| {
        eventually(&format!("{prefix} to be {value}"), LIMIT, || {
            (sum(&scrape(server), prefix) == f64::from(value)).then_some(())
        });
    };
    assert_eq!(scrape(server)["etcd_debugging_mvcc_db_compaction_last"], 0.0);
    let request = json!({ "create_request": { "key": base64("a"), "range_end": base64("z") } });
    let mut watch = gateway.send("POST", "/v3/watch", "", &request.to_string());
    watch.next().unwrap();
    gateway.call("/v3/lease/grant", &json!({ "ID": 1, "TTL": 1000 }));
    gateway.call("/v3/lease/grant", &json!({ "ID": 2, "TTL": 4 }));
    gateway.call("/v3/lease/keepalive", &json!({ "ID": 1 }));
    let put = |key| json!({ "request_put": { "key": base64(key), "lease": 1 } });
    gateway.call("/v3/kv/txn", &json!({ "success": [put("a"), put("bc")] }));
    watch.next().unwrap();
    gateway.call("/v3/lease/revoke", &json!({ "ID": 1 }));
    watch.next().unwrap();
    gateway.call("/v3/kv/compaction", &json!({ "revision": 3 }));
    for (prefix, value) in [
        ("etcd_mvcc_put_total", 2),
        ("etcd_mvcc_delete_total", 2),
        ("etcd_mvcc_txn_total", 1),
        ("etcd_debugging_mvcc_total_put_size_in_bytes", 3),
        ("etcd_debugging_mvcc_compact_revision", 3),
        ("etcd_debugging_mvcc_watcher_total", 1),
        ("etcd_debugging_mvcc_watch_stream_total", 1),
        ("etcd_debugging_mvcc_events_total", 4),
        ("etcd_debugging_lease_granted_total", 2),
        ("etcd_debugging_lease_renewed_total", 1),
        ("etcd_debugging_lease_revoked_total", 2),
        ("etcd_debugging_lease_ttl_total_sum", 1004),
        ("etcd_debugging_server_lease_expired_total", 1),
        (r#"grpc_server_msg_sent_total{grpc_method="Watch""#, 3),
        (r#"grpc_server_handled_total{grpc_code="OK",grpc_method="LeaseKeepAlive""#, 1),
        ("grpc_server_handling_seconds", 0),
    ] {
        expect(prefix, value);
    }
    assert!(scrape(server)["etcd_debugging_mvcc_db_compaction_last"] > 0.0);
    drop(watch);
    expect("etcd_debugging_mvcc_watcher_total", 0);
    expect(r#"grpc_server_handled_total{grpc_code="Canceled",grpc_method="Watch""#, 1);
    let _native = cluster.background("kvctl watch a");
    expect("etcd_debugging_mvcc_watcher_total", 1);
}

#[test]
fn a_corrupt_snapshot_fails_its_check_until_a_transfer_replaces_it() {
    let mut cluster =
        with_listeners(3, "[raft]\nsnapshot_every = '64KiB'\n[wal]\nsegment = '4MiB'");
    cluster.start_all();
    let server = cluster.server("s1");
    Gateway::of(server).wait_until_healthy();
    let put = json!({ "key": base64("a"), "value": base64("v".repeat(256 << 10)) });
    eventually("a compaction of the log", LIMIT, || {
        Gateway::of(server).call("/v3/kv/put", &put);
        let lines = server.events().lines();
        let mut events = lines.iter().map(|it| serde_json::from_str::<Value>(it).unwrap());
        events.find(|event| event["log_from"].as_u64() > Some(1))
    });
    // Another write makes the compaction durable.
    Gateway::of(server).call("/v3/kv/put", &put);
    for id in ["s1", "s2", "s3"] {
        cluster.server_mut(id).stop();
    }
    for file in std::fs::read_dir(cluster.server("s1").data().join("snapshots")).unwrap() {
        std::fs::write(file.unwrap().path(), "corrupt").unwrap();
    }
    cluster.start("s1");
    let failure = wait_for(cluster.server("s1"), "/readyz/data_corruption", 503);
    assert!(failure.contains("corrupt data"), "{failure}");
    wait_for(cluster.server("s1"), "/livez/serializable_read", 200);

    cluster.start("s2");
    cluster.start("s3");
    wait_for(cluster.server("s1"), "/readyz", 200);
    for name in ["etcd_network_snapshot_send_success", "etcd_network_snapshot_receive_success"] {
        eventually(name, LIMIT, || {
            cluster.servers().iter().find(|it| sum(&scrape(it), name) > 0.0)
        });
    }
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
