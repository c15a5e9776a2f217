//! Membership changes through etcd's API: reservations, claims, promotions and removals.

use std::net::{SocketAddrV4, TcpStream};

use serde_json::{Value, json};
use verify::cluster::{Background, Cluster, eventually};

use crate::http_cluster::{Gateway, LIMIT, PROGRAM, started};

const ADD: &str = "/v3/cluster/member/add";
const PROMOTE: &str = "/v3/cluster/member/promote";
const REMOVE: &str = "/v3/cluster/member/remove";
const UPDATE: &str = "/v3/cluster/member/update";

/// The peer address of the server `s{number}`, which need not be in the configuration.
fn address(cluster: &Cluster, number: u16) -> SocketAddrV4 {
    let first = cluster.server("s1").address();
    SocketAddrV4::new(*first.ip(), first.port() + number - 1)
}

fn add(through: Gateway, address: SocketAddrV4, is_learner: bool) -> Value {
    let request = json!({ "peerURLs": [format!("http://{address}")], "isLearner": is_learner });
    let response = through.call(ADD, &request);
    assert!(response["members"].as_array().unwrap().contains(&response["member"]), "{response}");
    response["member"]["ID"].clone()
}

fn listed(through: Gateway) -> Vec<Value> {
    let list = through.call("/v3/cluster/member/list", &json!({ "linearizable": true }));
    list["members"].as_array().unwrap().clone()
}

fn member(through: Gateway, id: &Value) -> Value {
    listed(through).into_iter().find(|member| member["ID"] == *id).unwrap()
}

fn id_of(through: Gateway, name: &str) -> Value {
    listed(through).into_iter().find(|member| member["name"] == name).unwrap()["ID"].clone()
}

#[track_caller]
fn assert_refused(through: Gateway, path: &str, request: Value, text: &str) {
    let (_, error) = through.post(path, &request);
    assert!(error["message"].as_str().is_some_and(|it| it.contains(text)), "{request}: {error}");
}

/// Starts a server that requests to join as `advertised`, and listens on `listen`.
fn join(cluster: &Cluster, id: &str, advertised: SocketAddrV4, listen: SocketAddrV4) -> Background {
    let (first, http) = (address(cluster, 1), listen.port() + 2000);
    let line = format!(
        "kvctl serve --id {id} --data {id} --join {first} --addr {advertised} \
         --listen {listen} --http {}:{http}",
        listen.ip()
    );
    Background::start(PROGRAM, cluster.directory(), &line)
}

#[test]
fn a_learner_claims_its_reservation_keeps_the_id_and_is_promoted() {
    let cluster = started(1, "");
    let (first, at) = (Gateway::of(cluster.server("s1")), address(&cluster, 2));
    let id = add(first, at, true);
    let unstarted = json!({ "ID": id, "peerURLs": [format!("http://{at}")], "isLearner": true });
    assert_eq!(member(first, &id), unstarted);
    assert_refused(first, PROMOTE, json!({ "ID": id }), "in sync with leader");

    let impostor = join(&cluster, "wrong", at, address(&cluster, 3));
    eventually("the status to name the unreachable server", LIMIT, || {
        cluster.kvctl(&["status"]).stderr.contains("wrong requests to join").then_some(())
    });
    let _second = join(&cluster, "s2", at, at);
    let second = Gateway { address: SocketAddrV4::new(*at.ip(), at.port() + 2000) };
    second.wait_until_healthy();
    drop(impostor);
    assert_eq!(member(second, &id)["name"], "s2");
    assert_eq!(member(second, &id)["isLearner"], true);
    assert_eq!(second.call("/v3/maintenance/status", &json!({}))["header"]["member_id"], id);

    eventually("the promotion", LIMIT, || {
        (second.post(PROMOTE, &json!({ "ID": id })).0 == 200).then_some(())
    });
    assert_eq!(member(first, &id).get("isLearner"), None);
    assert_refused(first, PROMOTE, json!({ "ID": id }), "can only promote a learner");
    first.call("/v3/maintenance/transfer-leadership", &json!({ "targetID": id }));
    assert_eq!(second.call("/v3/maintenance/status", &json!({}))["leader"], id);
}

#[test]
fn a_reserved_voter_does_not_count_until_it_has_started() {
    let mut cluster = started(1, "");
    let first = Gateway::of(cluster.server("s1"));
    let [second, third, fourth] = [2, 3, 4].map(|it| add(first, address(&cluster, it), false));
    cluster.server_mut("s1").kill();
    cluster.start("s1");
    cluster.kvctl(&["set", "alone", "1", "--timeout", "60s"]).expect_code(0);

    let status = cluster.kvctl(&["status"]).stderr;
    let number = format!("{:x}", third.as_str().unwrap().parse::<u64>().unwrap());
    assert!(status.contains(&format!("kvctl member remove {number}")), "{status}");
    cluster.kvctl(&["member", "remove", &number]).expect_code(0);
    assert_eq!(
        first.call(REMOVE, &json!({ "ID": fourth }))["members"].as_array().unwrap().len(),
        2
    );

    cluster.start_joining();
    let votes =
        json!({ "ID": second, "name": "s2", "peerURLs": member(first, &second)["peerURLs"] });
    eventually("s2 to vote", LIMIT, || (member(first, &second) == votes).then_some(()));
}

#[test]
fn invalid_changes_get_the_errors_of_etcd() {
    let cluster = started(1, "");
    let first = Gateway::of(cluster.server("s1"));
    let (id, own) = (id_of(first, "s1"), format!("http://{}", address(&cluster, 1)));
    let reserved = add(first, address(&cluster, 2), true);
    for url in [own.clone(), format!("https://{}", address(&cluster, 2))] {
        assert_refused(first, ADD, json!({ "peerURLs": [url] }), "Peer URLs already exists");
    }
    let long = format!("http://{}:1", "a".repeat(300));
    for url in ["", "a:1", "unix://", "http://a", "http://a:1/path", "http://a\n:1", &long] {
        assert_refused(first, ADD, json!({ "peerURLs": [url] }), "given member URLs are invalid");
    }
    for path in [REMOVE, PROMOTE] {
        assert_refused(first, path, json!({ "ID": "1" }), "member not found");
    }
    assert_refused(first, REMOVE, json!({ "ID": id }), "not enough started members");
    first.call(UPDATE, &json!({ "ID": id, "peerURLs": [own] }));
    assert_refused(first, UPDATE, json!({ "ID": reserved, "peerURLs": [own] }), "already exists");
    let elsewhere = json!([format!("https://{}", address(&cluster, 3))]);
    first.call(UPDATE, &json!({ "ID": reserved, "peerURLs": elsewhere }));
    assert_eq!(member(first, &reserved)["peerURLs"], elsewhere);
    assert_eq!(listed(first).len(), 2);
}

#[test]
fn any_member_removes_any_member_unless_the_quorum_would_be_lost() {
    let mut cluster = started(5, "");
    let remove = |cluster: &Cluster, through: &str, name: &str| {
        let through = Gateway::of(cluster.server(through));
        let response = through.call(REMOVE, &json!({ "ID": id_of(through, name) }));
        let members = response["members"].as_array().unwrap().iter();
        members.map(|it| it["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let left = remove(&cluster, &follower, &follower);
    assert!(left.len() == 4 && !left.contains(&follower), "{left:?}");
    let through = left.iter().find(|name| **name != leader).unwrap();
    let mut left = remove(&cluster, through, &leader);
    assert!(left.len() == 3 && !left.contains(&leader), "{left:?}");

    // The leader has no time to notice the failure by itself.
    let leader = cluster.leader();
    let down = left.iter().find(|name| **name != leader).unwrap().clone();
    left.retain(|name| *name != down);
    cluster.server_mut(&down).kill();
    let through = Gateway::of(cluster.server(&left[0]));
    assert_refused(through, REMOVE, json!({ "ID": id_of(through, &left[1]) }), "unhealthy cluster");
    assert_eq!(remove(&cluster, &left[0], &down).len(), 2);
}

#[test]
fn a_removed_server_closes_its_http_address_and_its_streams() {
    let cluster = started(3, "");
    let removed = Gateway::of(cluster.server("s3"));
    let mut watch =
        removed.stream("/v3/watch", "", &json!({ "create_request": { "key": "YQ==" } }));
    assert_eq!(watch.next().unwrap()["result"]["created"], true);
    cluster.kvctl(&["member", "remove", "s3", "--yes"]).expect_code(0);
    assert!(watch.next().unwrap().to_string().contains("server stopped"));
    eventually("the listener to close", LIMIT, || TcpStream::connect(removed.address).err());
    TcpStream::connect(address(&cluster, 3)).expect("the server still runs");
}

#[test]
fn member_list_shows_a_reservation_under_the_id_that_removes_it() {
    let cluster = started(1, "");
    let at = address(&cluster, 2);
    let number = add(Gateway::of(cluster.server("s1")), at, true);
    let id = format!("{:x}", number.as_str().unwrap().parse::<u64>().unwrap());
    let reserved = eventually("the reservation in JSON", LIMIT, || {
        let run = cluster.sh("kvctl member list -o json");
        (run.code == Some(0)).then(|| run.json())?["members"].get(1).cloned()
    });
    let fields = ["id", "kind", "address", "becomes"].map(|name| reserved[name].clone());
    assert_eq!(json!(fields), json!([id, "reserved", at.to_string(), "learner"]));
    eventually("the reservation in the table", LIMIT, || {
        let table = cluster.sh("kvctl member list").stdout;
        table.lines().any(|it| it.contains(&id) && it.contains("unstarted learner")).then_some(())
    });
    cluster.kvctl(&["member", "remove", &id]).expect_code(0);
    assert!(!cluster.sh("kvctl member list").stdout.contains(&id));
}
