//! The Lock and Election services: contenders that give up or expire, and kvctl's own locks.

use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::eventually;

use crate::http_cluster::{Exchange, Gateway, LIMIT, base64, started};

fn wait_for_contenders(gateway: Gateway, count: usize) {
    let range = json!({ "key": base64("x/"), "range_end": base64("x0") });
    eventually(&format!("{count} contenders"), LIMIT, || {
        let found = gateway.call("/v3/kv/range", &range)["kvs"].as_array().map_or(0, Vec::len);
        (found == count).then_some(())
    });
}

/// Starts a call on the lock `x` with a new lease, and waits until it has this place in the queue.
fn contend(gateway: Gateway, path: &str, lease: i64, place: usize) -> Exchange {
    gateway.call("/v3/lease/grant", &json!({ "ID": lease, "TTL": 600 }));
    let request = json!({ "name": base64("x"), "lease": lease, "value": base64("etcd") });
    let call = gateway.send("POST", path, "", &request.to_string());
    wait_for_contenders(gateway, place);
    call
}

fn response(call: Exchange) -> Value {
    serde_json::from_str(&call.finish().1).unwrap()
}

#[test]
fn a_waiter_that_gives_up_leaves_the_queue_and_an_expired_one_does_not_win() {
    let mut cluster = started(3, "");
    let (leader, gateway) = (cluster.leader(), Gateway::of(cluster.server(&cluster.follower())));
    let holder = response(contend(gateway, "/v3/lock/lock", -17, 1));
    assert_eq!(holder["key"], base64("x/-11"));
    let again = gateway.call("/v3/lock/lock", &json!({ "name": base64("x"), "lease": -17 }));
    assert_eq!(again, holder);

    let gives_up = contend(gateway, "/v3/lock/lock", 1, 2);
    let expired_lock = contend(gateway, "/v3/lock/lock", 2, 3);
    let expired_candidate = contend(gateway, "/v3/election/campaign", 3, 4);
    let last = contend(gateway, "/v3/election/campaign", 4, 5);
    drop(gives_up);
    wait_for_contenders(gateway, 4);
    cluster.server_mut(&leader).kill();
    for lease in [2, 3] {
        gateway.call("/v3/lease/revoke", &json!({ "ID": lease }));
    }
    gateway.call("/v3/lock/unlock", &json!({ "key": holder["key"] }));

    assert_eq!(response(expired_lock)["message"], "mutex: session is expired");
    assert_eq!(response(expired_candidate)["message"], "election: not leader");
    assert_eq!(response(last)["leader"]["key"], base64("x/4"));
}

#[tokio::test]
async fn native_candidates_and_those_of_etcds_api_take_turns() {
    let cluster = started(1, "");
    let (gateway, client) = (Gateway::of(cluster.server("s1")), cluster.client_at("s1"));
    let first = client.campaign("x", "native").ttl(Duration::from_secs(3600)).await.unwrap();
    let request = json!({ "name": base64("x") }).to_string();
    let mut observer = gateway.send("POST", "/v3/election/observe", "", &request);
    let mut observed = || observer.next().unwrap()["result"]["kv"]["value"].take();
    assert_eq!(observed(), base64("native"));

    let waiting = contend(gateway, "/v3/election/campaign", 1 << 62, 2);
    first.proclaim("still native").await.unwrap();
    assert_eq!(observed(), base64("still native"));
    first.release().await.unwrap();
    let leader = response(waiting)["leader"].take();
    assert_eq!(observed(), base64("etcd"));
    assert!(client.lock("x").try_acquire().await.unwrap().is_none());

    // The holder's key loses its lease, and still holds the lock.
    gateway.call("/v3/kv/put", &json!({ "key": leader["key"], "value": base64("no lease") }));
    assert_eq!(observed(), base64("no lease"));
    assert_eq!(client.lock("x").await.unwrap_err().kind(), kvstore::ErrorKind::Refused);
    let seen = client.observe("x").await.unwrap().changed().await.unwrap();
    assert_eq!(seen.unwrap().value, "no lease");
    gateway.call("/v3/election/resign", &json!({ "leader": leader }));
    assert!(client.lock("x").try_acquire().await.unwrap().is_some());
}
