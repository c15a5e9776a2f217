//! Writes that take several log entries, and long keys.

use serde_json::{Value, json};

use crate::http_cluster::{Gateway, base64, started};

const LIMITS: &str = "[http]\nrequest_size = \"3MiB\"\ntxn_ops = 10000";
const PUT: &str = "/v3/kv/put";
const TXN: &str = "/v3/kv/txn";

fn puts(count: u32) -> Value {
    let put = |key: u32| json!({ "request_put": { "key": base64(key.to_string()) } });
    json!({ "success": Vec::from_iter((0..count).map(put)) })
}

#[test]
fn a_large_value_is_read_through_every_protocol_and_survives_a_backup_and_a_restart() {
    let mut cluster = started(3, LIMITS);
    let follower = Gateway::of(cluster.server(&cluster.follower()));
    let value: String = (0..250_000).map(|number| format!("{number:09},")).collect();
    follower.call(PUT, &json!({ "key": base64("large"), "value": base64(&value) }));
    let too_large = json!({ "key": base64("large"), "value": base64(vec![0; 3 << 20]) });
    assert_eq!(follower.post(PUT, &too_large).1["message"], "etcdserver: request is too large");

    let range = follower.call("/v3/kv/range", &json!({ "key": base64("large") }));
    assert!(range["kvs"][0]["value"] == base64(&value));
    assert!(follower.get("/v1/kv/large").1 == value);
    let backup = cluster.directory().join("backup").to_string_lossy().into_owned();
    cluster.kvctl(&["snapshot", "save", &backup]).expect_code(0);
    cluster.kill_all();
    cluster.start_all();
    for line in [
        &["get", "large"][..],
        &["get", "--prefix", "l"],
        &["history", "large", "-o", "json"],
        &["watch", "large", "--rev", "1", "--limit", "1", "-o", "json"],
        &["txn", "--text", "get large", "-o", "json"],
        &["export"],
        &["snapshot", "show", &backup],
    ] {
        assert!(cluster.kvctl(line).expect_code(0).stdout.contains(&value), "{line:?}");
    }
}

#[test]
fn a_long_transaction_takes_one_revision() {
    let cluster = started(3, LIMITS);
    let follower = Gateway::of(cluster.server(&cluster.follower()));
    for (count, revision) in [(129, "2"), (10_000, "3")] {
        let response = follower.call(TXN, &puts(count));
        assert_eq!(response["responses"].as_array().map(Vec::len), Some(count as usize));
        assert_eq!(response["header"]["revision"], revision);
    }
    let refused = follower.post(TXN, &puts(10_001)).1;
    assert_eq!(refused["message"], "etcdserver: too many operations in txn request");
}

#[test]
fn nested_transactions_reach_the_depth_that_etcds_defaults_allow() {
    let mut cluster = started(3, "");
    let follower = Gateway::of(cluster.server(&cluster.follower()));
    // The JSON of these tests stays text, because serde_json limits the depth of its values.
    let nested = |levels: usize, innermost: &str| {
        let (open, close) = (r#"{"success":[{"request_txn":"#, "}]}");
        let text = [&open.repeat(levels), innermost, &close.repeat(levels)].concat();
        follower.send("POST", TXN, "", &text).finish()
    };
    let read = json!({ "success": [{ "request_range": { "key": base64("0") } }] });
    let (status, text) = nested(127, &puts(1).to_string());
    assert_eq!((status, text.matches("response_txn").count()), (200, 127), "{text}");
    let (status, text) = nested(127, &read.to_string());
    assert!(status == 200 && text.contains(r#""mod_revision":"2""#), "{text}");
    assert_eq!(nested(128, "{}").0, 200);
    assert!(nested(129, "{}").1.contains("too many operations in txn request"));

    cluster.kill_all();
    cluster.start_all();
    cluster.kvctl(&["get", "0"]).expect_code(0);
}

#[test]
fn lowered_limits_and_the_quota_apply_to_large_writes() {
    let cluster = started(1, &format!("{LIMITS}\n[limits]\nvalue = 100\nquota = \"64KiB\""));
    let server = Gateway::of(cluster.server("s1"));
    let mut txn = puts(200);
    txn["success"][199]["request_put"]["value"] = base64([0; 101]).into();
    assert_eq!(server.post(TXN, &txn).1["message"], "etcdserver: request is too large");
    let refused = server.post(TXN, &puts(1000)).1;
    assert_eq!(refused["message"], "etcdserver: mvcc: database space exceeded");
    assert_eq!(server.call(TXN, &puts(200))["header"]["revision"], "2");
}

#[test]
fn a_lease_without_its_keys_does_not_reveal_a_long_key() {
    let cluster = started(1, "");
    let (server, key) = (Gateway::of(cluster.server("s1")), base64([u8::MAX; 4097]));
    server.call("/v3/lease/grant", &json!({ "ID": "7", "TTL": "3600" }));
    server.call(PUT, &json!({ "key": key, "lease": "7" }));
    let keys = |keys: bool| {
        server.call("/v3/lease/timetolive", &json!({ "ID": "7", "keys": keys }))["keys"].clone()
    };
    assert_eq!((keys(false), keys(true)), (Value::Null, json!([key])));
}

#[test]
fn a_rest_list_continues_after_long_keys() {
    let cluster = started(1, "");
    let server = Gateway::of(cluster.server("s1"));
    let keys = ["a".repeat(100_000), "b".to_owned(), "c".repeat(100_000), "d".repeat(100_000)];
    keys.iter().for_each(|key| drop(server.call(PUT, &json!({ "key": base64(key) }))));
    for first in ["limit=1", "limit=1&delimiter=/"] {
        let mut query = first.to_owned();
        for key in &keys {
            let page: Value = server.get(&format!("/v1/kv?{query}")).1.parse().unwrap();
            assert!(page["entries"][0]["key"] == *key, "{first}");
            query = format!("limit=1&cursor={}", page["cursor"].as_str().unwrap_or_default());
        }
    }
}
