//! The KV service: writes that the leader admits gradually.

use serde_json::json;

use crate::http_cluster::{Gateway, base64, started};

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
