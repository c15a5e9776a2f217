//! The Cluster service: the member list follows restarts and membership changes.

use std::fs;

use serde_json::{Value, json};
use verify::cluster::{Cluster, eventually};

use crate::http_cluster::{Gateway, LIMIT, started};

fn members(gateway: Gateway, is_linearizable: bool) -> Vec<Value> {
    let list = gateway.call("/v3/cluster/member/list", &json!({ "linearizable": is_linearizable }));
    list["members"].as_array().unwrap().clone()
}

/// The `clientURLs` of a member, in a linearizable list.
fn urls_of(gateway: Gateway, name: &str) -> Value {
    let listed = members(gateway, true).into_iter().find(|member| member["name"] == name);
    listed.unwrap()["clientURLs"].clone()
}

/// Restarts a server after replacing a text in the configuration file.
fn restart_with(cluster: &mut Cluster, id: &str, from: &str, to: &str) {
    cluster.server_mut(id).stop();
    let text = fs::read_to_string(cluster.config()).unwrap();
    fs::write(cluster.config(), text.replace(from, to)).unwrap();
    cluster.start(id);
}

#[test]
fn every_member_lists_the_urls_that_the_healthy_servers_have_now() {
    let mut cluster = started(3, "");
    let [first, _, third] = [0, 1, 2].map(|at| Gateway::of(&cluster.servers()[at]));
    for server in cluster.servers() {
        let listed = members(Gateway::of(server), false);
        let ids = listed.iter().map(|it| it["ID"].as_str().unwrap().parse::<u64>().unwrap());
        assert!(listed.len() == 3 && ids.is_sorted(), "{listed:?}");
        for member in listed {
            let server = cluster.server(member["name"].as_str().unwrap());
            let (peer, client) = (server.address(), Gateway::of(server).address);
            assert_eq!(member["peerURLs"], json!([format!("http://{peer}")]));
            assert_eq!(member["clientURLs"], json!([format!("http://{client}")]));
        }
    }

    let mut moved = third;
    moved.address.set_port(third.address.port() + 1000);
    restart_with(&mut cluster, "s3", &third.address.to_string(), &moved.address.to_string());
    moved.wait_until_healthy();
    assert_eq!(urls_of(first, "s3"), json!([format!("http://{}", moved.address)]));

    restart_with(&mut cluster, "s3", &format!("http = \"{}\"\n", moved.address), "");
    eventually("s3 to have no URL", LIMIT, || urls_of(first, "s3").is_null().then_some(()));

    cluster.kvctl(&["member", "remove", "s2", "--yes", "--timeout", "60s"]).expect_code(0);
    assert!(members(first, true).iter().all(|member| member["name"] != "s2"));
    eventually("the URL of s2 to be deleted", LIMIT, || {
        let log = cluster.kvctl_at(cluster.server("s1").address(), &["log"]);
        log.stdout.contains("client URLs of s2: none").then_some(())
    });
}
