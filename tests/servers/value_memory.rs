//! No request takes memory in proportion to the values that it names.

use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::{Gateway, base64};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(120);
const SMALL: &str = "[raft]\nsnapshot_every = \"2MiB\"\n[limits]\ncache = \"0B\"\n";

const KEYS: u64 = 96;
const VALUE_BYTES: u64 = 128 << 10;

/// Each group of requests names at least four times as much.
const GROWTH_MAX: u64 = 48 << 20;

/// The values differ only in their last bytes, which descend.
fn value(number: u64) -> String {
    let mut rng = Random::new(1);
    let common = (0..VALUE_BYTES / 8).map(|_| format!("{:08x}", rng.below(1 << 32)));
    common.chain([format!("{:03}", KEYS - number)]).collect()
}

fn key(number: u64) -> String {
    base64(format!("k/{number:03}"))
}

fn sorted_keys() -> Value {
    let (key, end) = (base64("k/"), base64("k0"));
    json!({ "key": key, "range_end": end, "sort_target": "VALUE", "keys_only": true })
}

#[test]
fn sorted_ranges_and_kept_values_need_little_memory() {
    let mut cluster =
        Cluster::with(KVCTL, &Settings { servers: 1, extra: SMALL.into(), parent: None });
    cluster.add_http_address("s1");
    cluster.start_all();
    let gateway = Gateway::of(cluster.server("s1"));
    gateway.wait_until_healthy();
    for number in 0..KEYS {
        gateway.call("/v3/kv/put", &json!({ "key": key(number), "value": base64(value(number)) }));
    }
    eventually("value files", LIMIT, || {
        (cluster.server("s1").value_files().len() >= 8).then_some(())
    });
    let peak_max = cluster.server("s1").peak_resident_bytes() + GROWTH_MAX;

    let ranges = vec![json!({ "request_range": sorted_keys() }); 32];
    let response = gateway.call("/v3/kv/txn", &json!({ "success": ranges }));
    let keys = response["responses"][31]["response_range"]["kvs"].as_array().unwrap().iter();
    assert!(keys.map(|it| it["key"].clone()).eq((0..KEYS).rev().map(|it| json!(key(it)))));
    assert!(cluster.server("s1").peak_resident_bytes() < peak_max);

    let keep = |number| json!({ "request_put": { "key": key(number), "ignore_value": true } });
    let txn = json!({ "success": Vec::from_iter((0..KEYS).map(keep)) });
    (0..16).for_each(|_| drop(gateway.call("/v3/kv/txn", &txn)));
    assert!(cluster.server("s1").peak_resident_bytes() < peak_max);

    cluster.server_mut("s1").kill();
    cluster.start("s1");
    gateway.wait_until_healthy();
    for number in [0, KEYS - 1] {
        let found = gateway.call("/v3/kv/range", &json!({ "key": key(number) }))["kvs"][0].take();
        assert!(found["value"] == base64(value(number)) && found["version"] == "17");
    }
    assert!(cluster.server("s1").peak_resident_bytes() < peak_max);
    let files = cluster.server("s1").value_files().len();
    assert!(files < 20, "the values were copied to {files} files");
}
