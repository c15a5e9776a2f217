//! The Lease service: keep-alives during a failover, long lists, and lists without a quorum.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use verify::cluster::eventually;

use crate::http_cluster::{Gateway, LIMIT, base64, started};

#[test]
fn pipelined_keep_alives_are_carried_through_a_failover_in_order() {
    let mut cluster = started(3, "");
    let (leader, gateway) = (cluster.leader(), Gateway::of(cluster.server(&cluster.follower())));
    gateway.call("/v3/lease/grant", &json!({ "ID": -1, "TTL": 600 }));
    gateway.call("/v3/lease/grant", &json!({ "ID": 1, "TTL": 700 }));
    let mut stream = gateway.stream("/v3/lease/keepalive", "", &json!({ "ID": 1 }));
    assert_eq!(stream.next().unwrap()["result"]["TTL"], "700");

    cluster.server_mut(&leader).kill();
    let leases = [("-1", json!("600")), ("5", Value::Null), ("1", json!("700"))];
    let requests = || leases.iter().cycle().take(30);
    requests().for_each(|(id, _)| stream.write(&json!({ "ID": id }).to_string()));
    for (id, ttl) in requests() {
        let response = &stream.next().unwrap()["result"];
        assert_eq!((&response["ID"], &response["TTL"]), (&json!(id), ttl));
    }
}

#[tokio::test]
async fn all_keys_of_a_lease_and_all_leases_are_listed() {
    const COUNT: usize = 1100;
    let cluster = started(1, "");
    let gateway = Gateway::of(cluster.server("s1"));
    let client = cluster.client_at("s1");
    let grant = |_| client.grant_lease(Duration::from_secs(3600)).into_future();
    for granted in JoinSet::from_iter((1..COUNT).map(grant)).join_all().await {
        granted.unwrap();
    }
    gateway.call("/v3/lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    let keys: Vec<String> = (0..COUNT).map(|number| base64(format!("{number:04}"))).collect();
    for keys in keys.chunks(100) {
        let puts = keys.iter().map(|key| json!({ "request_put": { "key": key, "lease": 7 } }));
        gateway.call("/v3/kv/txn", &json!({ "success": puts.collect::<Value>() }));
    }

    let lease = gateway.call("/v3/lease/timetolive", &json!({ "ID": 7, "keys": true }));
    assert_eq!((&lease["keys"], &lease["grantedTTL"]), (&json!(keys), &json!("600")));
    let leases = &gateway.call("/v3/lease/leases", &json!({}))["leases"];
    assert_eq!((leases.as_array().unwrap().len(), &leases[0]["ID"]), (COUNT, &json!("7")));
}

#[test]
fn without_a_quorum_leases_are_listed_for_those_who_may_read_their_keys() {
    let mut cluster = started(2, "");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let gateway = Gateway::of(cluster.server(&leader));
    gateway.call("/v3/lease/grant", &json!({ "ID": 7, "TTL": 600 }));
    gateway.call("/v3/kv/put", &json!({ "key": base64("a"), "lease": 7 }));
    gateway.call("/v3/lease/grant", &json!({ "ID": 8, "TTL": 700 }));
    let users = ["root", "ana"].map(|name| json!({ "name": name, "password": "secret" }));
    users.iter().for_each(|user| drop(gateway.call("/v3/auth/user/add", user)));
    gateway.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    gateway.call("/v3/auth/enable", &json!({}));
    let [root, ana] = users.map(|user| {
        let login = gateway.call("/v3/auth/authenticate", &user);
        format!("Authorization: {}\r\n", login["token"].as_str().unwrap())
    });

    cluster.server_mut(&follower).kill();
    let list = |headers: &str| gateway.send("POST", "/v3/lease/leases", headers, "{}").finish();
    // In the first round, the leader has probably not noticed its loss yet.
    for _ in 0..2 {
        for (headers, expected, words) in [
            (root.as_str(), 200, r#""leases":[{"ID":"7"},{"ID":"8"}]"#),
            (&ana, 403, "permission denied"),
            ("", 400, "user name is empty"),
        ] {
            let (status, body) = list(headers);
            assert!(status == expected && body.contains(words), "{status} {body}");
        }
        eventually("the leader to step down", LIMIT, || {
            gateway.get("/health").1.contains("NO LEADER").then_some(())
        });
    }
}
