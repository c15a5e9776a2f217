//! The KV service: writes that the leader admits gradually, and reads on a member that lags.

use serde_json::json;
use verify::cluster::{Cluster, Settings, eventually};

use crate::http_cluster::{Gateway, LIMIT, PROGRAM, base64, started};

/// Each transaction may copy 150 MiB, so only one is in flight at a time.
#[test]
fn concurrent_puts_that_keep_their_values_wait_for_each_other_and_all_succeed() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server(&cluster.leader()));
    let txn = |ignore_value: bool| {
        let put = |number: u8| json!({ "key": base64([number]), "ignore_value": ignore_value });
        let puts: Vec<_> = (0..100).map(|number| json!({ "request_put": put(number) })).collect();
        json!({ "success": puts })
    };
    gateway.call("/v3/kv/txn", &txn(false));
    let request = txn(true).to_string();
    let sent: Vec<_> = (0..16).map(|_| gateway.send("POST", "/v3/kv/txn", "", &request)).collect();
    for exchange in sent {
        let (status, body) = exchange.finish();
        assert_eq!(status, 200, "{body}");
    }
    let found = gateway.call("/v3/kv/range", &json!({ "key": base64([99]) }));
    assert_eq!(found["kvs"][0]["version"], "17");
}

/// Go's `concurrency.NewSTM` makes its first read on one member, and the others, which are
/// serializable and name that revision, on any member.
#[test]
fn a_member_that_lags_waits_for_a_committed_revision_in_every_api() {
    let mut cluster = Cluster::behind_proxies(PROGRAM, &Settings::default());
    cluster.kill_all();
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    cluster.start_all();
    cluster.servers().iter().for_each(|server| Gateway::of(server).wait_until_healthy());
    let [lagging, other] = ["s1", "s2"].map(|id| Gateway::of(cluster.server(id)));
    let (key, value) = (base64("k"), base64("new"));
    cluster.cut_off(&["s1"]);
    let revision: u64 = eventually("a write without s1", LIMIT, || {
        let (_, response) = other.post("/v3/kv/put", &json!({ "key": key, "value": value }));
        response["header"]["revision"].as_str()?.parse().ok()
    });
    let requests = |revision: u64| {
        let range = json!({ "key": key, "serializable": true, "revision": revision });
        let txn = json!({ "success": [{ "request_range": range }] });
        let hash = json!({ "revision": revision });
        [
            ("POST", "/v3/kv/range".to_owned(), range.to_string(), value.as_str()),
            ("POST", "/v3/kv/txn".to_owned(), txn.to_string(), value.as_str()),
            ("POST", "/v3/maintenance/hashkv".to_owned(), hash.to_string(), "hash"),
            ("GET", format!("/v1/kv/k?stale&rev={revision}"), String::new(), "new"),
            ("GET", format!("/v1/kv?stale&rev={revision}"), String::new(), "new"),
        ]
    };
    let sent = requests(revision).map(|it| (lagging.send(it.0, &it.1, "", &it.2), it));
    let address = cluster.server("s1").address();
    for keys in ["k", "--prefix k"] {
        let line = format!("kvctl -e {address} --timeout 1s get {keys} --stale --rev {revision}");
        let run = cluster.sh(&line);
        assert!(!run.stderr.contains("future"), "{run:?}");
    }
    cluster.cut_off(&[]);
    for (exchange, (method, path, body, expected)) in sent {
        let mut first = Some(exchange);
        // On a busy machine, a request may time out before the member has caught up.
        let response = eventually("the value", LIMIT, || {
            let exchange = first.take().unwrap_or_else(|| lagging.send(method, &path, "", &body));
            let (status, response) = exchange.finish();
            assert!(!response.contains("future"), "{path}: {response}");
            (status == 200).then_some(response)
        });
        assert!(response.contains(expected), "{path}: {response}");
    }
    for (method, path, body, _) in requests(revision + 1000) {
        eventually("a future revision to be refused", LIMIT, || {
            let (status, response) = lagging.send(method, &path, "", &body).finish();
            (status == 400 && response.contains("future")).then_some(())
        });
    }
}
