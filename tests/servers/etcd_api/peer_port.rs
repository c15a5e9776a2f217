//! HTTP requests at the peer port. The expected results are those of etcd 3.7.4, except for web
//! pages. `migration/listeners.rs` has the cases with TLS.

use serde_json::{Value, json};

use crate::http_cluster::{Gateway, started};

#[test]
fn the_peer_port_lists_the_members_without_a_login_or_a_quorum() {
    let mut cluster = started(2, "io_threads = 1");
    let gateway = Gateway::of(cluster.server("s1"));
    let peer_port = Gateway { address: cluster.server("s1").address() };
    let unstarted = format!("http://{}:1", peer_port.address.ip());
    gateway.call("/v3/cluster/member/add", &json!({ "peerURLs": [unstarted], "isLearner": true }));
    let list = gateway.call("/v3/cluster/member/list", &json!({ "linearizable": true }));
    let number = |text: &Value| text.as_str().unwrap().parse::<u64>().unwrap();
    let mut expected = list["members"].clone();
    for member in expected.as_array_mut().unwrap() {
        member["id"] = number(&member.as_object_mut().unwrap().remove("ID").unwrap()).into();
    }
    gateway.call("/v3/auth/user/add", &json!({ "name": "root", "password": "secret" }));
    gateway.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    gateway.call("/v3/auth/enable", &json!({}));
    cluster.server_mut("s2").kill();

    let mut response = peer_port.send("GET", "/members", "", "");
    let cluster_id = format!("{:x}", number(&list["header"]["cluster_id"]));
    assert_eq!(response.header("x-etcd-cluster-id"), Some(cluster_id));
    assert_eq!(response.header("content-type").unwrap(), "application/json");
    assert_eq!(response.next(), Some(expected));
    assert_eq!(peer_port.get("/version"), gateway.get("/version"));
}

#[test]
fn the_peer_port_serves_nothing_else() {
    let cluster = started(1, "");
    let peer_port = Gateway { address: cluster.server("s1").address() };
    for (method, path, headers, expected) in [
        ("GET", "/members", "Host: any.test\r\n", 200),
        ("GET", "/members", "Host: any.test\r\nUser-Agent: Mozilla/5.0\r\n", 421),
        ("POST", "/members", "", 405),
        ("POST", "/v3/kv/range", "", 404),
        ("GET", "/v1/status", "", 404),
        ("GET", "/metrics", "", 404),
        ("GET", "/", "", 404),
    ] {
        assert_eq!(peer_port.send(method, path, headers, "").status(), expected, "{path}");
    }
}
