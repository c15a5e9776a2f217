//! The Maintenance service: alarms, hashes, leadership transfers and backups.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use verify::cluster::{Cluster, eventually};

use crate::http_cluster::{Gateway, LIMIT, base64, configured, started};

const STATUS: &str = "/v3/maintenance/status";
const ALARM: &str = "/v3/maintenance/alarm";
const HASH_KV: &str = "/v3/maintenance/hashkv";
const MOVE_LEADER: &str = "/v3/maintenance/transfer-leadership";

fn gateways(cluster: &Cluster) -> Vec<Gateway> {
    cluster.servers().iter().map(Gateway::of).collect()
}

fn put(key: &str, value: impl AsRef<[u8]>) -> Value {
    json!({ "key": base64(key), "value": base64(value) })
}

fn member_id(gateway: Gateway) -> Value {
    gateway.call(STATUS, &json!({}))["header"]["member_id"].clone()
}

/// The bytes that `etcdctl snapshot save` would write to its file.
fn download(gateway: Gateway) -> Vec<u8> {
    let mut stream = gateway.send("POST", "/v3/maintenance/snapshot", "", "{}");
    let mut file = Vec::new();
    while let Some(line) = stream.next() {
        let blob = line["result"]["blob"].as_str().unwrap_or_else(|| panic!("{line}"));
        file.extend(BASE64_STANDARD.decode(blob).unwrap());
    }
    file
}

#[test]
fn every_member_reports_the_alarm_until_keys_are_deleted() {
    let cluster = started(3, "[limits]\nquota = \"1MiB\"");
    let gateways = gateways(&cluster);
    let is_refused = |number: &u32| {
        gateways[0].post("/v3/kv/put", &put(&format!("k{number}"), vec![0; 300 << 10])).0 == 429
    };
    (0..20).find(is_refused).expect("the quota is enforced");
    for gateway in &gateways {
        eventually("the alarm", LIMIT, || {
            (gateway.post(ALARM, &json!({})).1["alarms"][0]["alarm"] == "NOSPACE").then_some(())
        });
        let status = gateway.call(STATUS, &json!({}));
        assert_eq!(status["dbSizeQuota"], "1048576");
        assert!(status["errors"][0].as_str().unwrap().ends_with("alarm:NOSPACE"), "{status}");
    }
    let disarm = json!({ "action": "DEACTIVATE", "alarm": "NOSPACE" });
    assert_eq!(gateways[0].call(ALARM, &disarm)["alarms"][0]["alarm"], "NOSPACE");

    let all = json!({ "key": base64("k"), "range_end": base64("l") });
    gateways[0].call("/v3/kv/deleterange", &all);
    for gateway in &gateways {
        eventually("no alarm", LIMIT, || {
            gateway.call(ALARM, &json!({}))["alarms"].is_null().then_some(())
        });
    }
    gateways[0].call(ALARM, &disarm);
}

#[test]
fn a_raised_alarm_refuses_writes_through_every_member_until_it_is_cleared() {
    let cluster = started(3, "");
    let gateways = gateways(&cluster);
    let writes = [
        ("/v3/kv/put", put("k", "v")),
        ("/v3/lease/grant", json!({ "TTL": 60 })),
        ("/v3/kv/deleterange", json!({ "key": base64("k") })),
    ];
    let codes = |gateway: &Gateway| {
        writes.each_ref().map(|(path, body)| gateway.post(path, body).1["code"].as_u64())
    };
    for (kind, refused) in [("NOSPACE", [Some(8), Some(8), None]), ("CORRUPT", [Some(15); 3])] {
        let alarm = json!([{ "memberID": "7", "alarm": kind }]);
        let change = |action| json!({ "action": action, "memberID": 7, "alarm": kind });
        assert_eq!(gateways[0].call(ALARM, &change("ACTIVATE"))["alarms"], alarm);
        for gateway in &gateways {
            eventually("the refusals", LIMIT, || (codes(gateway) == refused).then_some(()));
            assert_eq!(gateway.call(ALARM, &json!({}))["alarms"], alarm);
            let health = |path| gateway.send("GET", path, "", "").next().unwrap();
            assert_eq!(health("/health")["reason"], format!("ALARM {kind}"));
            gateway.call("/v3/kv/range", &json!({ "key": base64("k") }));
        }
        eventually("the alarm in the health check", LIMIT, || {
            let health = cluster.kvctl(&["health"]);
            assert_ne!(health.code, Some(0), "{health:?}");
            health.stdout.contains("refuses writes (alarm)").then_some(())
        });
        assert_eq!(gateways[1].call(ALARM, &change("DEACTIVATE"))["alarms"], alarm);
        eventually("the writes", LIMIT, || (codes(&gateways[2]) == [None; 3]).then_some(()));
    }
}

#[test]
fn the_hash_of_a_revision_is_the_same_on_all_members_and_after_a_compaction() {
    let cluster = started(3, "");
    let gateways = gateways(&cluster);
    for value in ["1", "2", "3"] {
        gateways[0].call("/v3/kv/put", &put("a", value));
    }
    let hash_at = |gateway: Gateway, revision: u64| {
        // The linearizable read makes the server catch up.
        gateway.call("/v3/kv/range", &json!({ "key": base64("a") }));
        gateway.post(HASH_KV, &json!({ "revision": revision })).1
    };
    let before = hash_at(gateways[0], 3);
    assert_eq!(before["compact_revision"], "-1");
    assert_ne!(before["hash"], hash_at(gateways[0], 0)["hash"]);
    gateways[0].call("/v3/kv/compaction", &json!({ "revision": 3 }));
    for gateway in gateways {
        let after = hash_at(gateway, 3);
        assert_eq!((&after["hash"], &after["compact_revision"]), (&before["hash"], &json!("3")));
        assert!(hash_at(gateway, 2)["message"].as_str().unwrap().ends_with("compacted"));
        assert!(hash_at(gateway, 9)["message"].as_str().unwrap().ends_with("future revision"));
        assert!(gateway.call("/v3/maintenance/hash", &json!({}))["hash"].is_u64());
    }
}

#[test]
fn only_the_leader_moves_leadership_and_only_to_a_voter() {
    let cluster = started(3, "");
    let is_moved = || {
        let [leader, follower] = [cluster.leader(), cluster.follower()];
        let [leader, follower] = [leader, follower].map(|id| Gateway::of(cluster.server(&id)));
        let target = json!({ "targetID": member_id(follower) });
        // An election at any point changes these results, and the attempt is then repeated.
        follower.post(MOVE_LEADER, &target).1["message"] == "etcdserver: not leader"
            && leader.post(MOVE_LEADER, &json!({ "targetID": "7" })).1["message"]
                == "etcdserver: bad leader transferee"
            && leader.post(MOVE_LEADER, &target).0 == 200
            && leader.call(STATUS, &json!({}))["leader"] == target["targetID"]
    };
    eventually("leadership to move", LIMIT, || is_moved().then_some(()));
}

#[test]
fn snapshots_beyond_the_limit_on_downloads_wait_for_their_turn() {
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    // A snapshot must exceed the buffers of a socket.
    for key in 0..10 {
        gateway.call("/v3/kv/put", &put(&key.to_string(), vec![b'x'; 1 << 20]));
    }
    let begin = || gateway.send("POST", "/v3/maintenance/snapshot", "", "{}");
    let mut running = [(); 4].map(|()| begin());
    running.iter_mut().for_each(|it| assert!(it.next().unwrap()["result"]["blob"].is_string()));
    let mut waiting = begin();
    let [first, _others @ ..] = running;
    assert_eq!(first.finish().0, 200);
    assert!(waiting.next().unwrap()["result"]["blob"].is_string());
}

#[test]
fn a_snapshot_is_saved_without_a_quorum_and_kvctl_verifies_and_restores_it() {
    let mut cluster = started(2, "");
    let gateway = Gateway::of(cluster.server("s1"));
    gateway.call("/v3/kv/put", &put("large", vec![b'x'; 200 << 10]));
    gateway.call("/v3/kv/put", &put("small", "kept"));
    let with_leader = download(gateway);
    assert_eq!(with_leader.len() % 512, 32);
    cluster.server_mut("s2").kill();
    eventually("s1 to have no leader", LIMIT, || {
        (gateway.call(STATUS, &json!({}))["errors"][0] == "etcdserver: no leader").then_some(())
    });
    let mut file = download(gateway);

    let mut restored = configured(1, "");
    let path = restored.directory().join("backup");
    let name = path.to_str().unwrap();
    fs::write(&path, &file).unwrap();
    restored.kvctl(&["snapshot", "verify", name]).expect_code(0);
    restored.kvctl_with_input(&["snapshot", "inspect", "-"], &with_leader).expect_code(0);
    restored.kvctl(&["snapshot", "restore", name, "--id", "s1"]).expect_code(0);
    restored.start("s1");
    Gateway::of(restored.server("s1")).wait_until_healthy();
    assert_eq!(restored.kvctl(&["get", "small", "-o", "value"]).expect_code(0).stdout, "kept");

    *file.last_mut().unwrap() ^= 1;
    fs::write(&path, &file).unwrap();
    restored.kvctl(&["snapshot", "verify", name]).expect_code(10);
    restored.kvctl(&["snapshot", "show", name]).expect_text(10, "SHA-256");
}
