//! etcd's fields in the log, and the messages from which Bitnami's startup script learns whether a
//! server is still a member.

use std::net::TcpListener;

use serde_json::Value;
use verify::cluster::eventually;

use super::{LIMIT, Machine, Member, member};

const CONNECTED: &str = "established TCP streaming connection with remote peer";
const REMOVED: &str = "the member has been permanently removed from the cluster";
const OTHER_CLUSTER: &str = r#""error":"cluster ID mismatch""#;
const FATAL: &str = r#""level":"fatal""#;

/// The script stops the server at the first of these messages.
fn first_message(member: &Member) -> &'static str {
    let messages = [CONNECTED, REMOVED, OTHER_CLUSTER, FATAL];
    eventually("a message for the script", LIMIT, || {
        let lines = member.events.lines();
        lines.iter().find_map(|line| messages.into_iter().find(|it| line.contains(it)))
    })
}

#[test]
fn a_restarted_server_logs_whether_it_is_still_a_member() {
    let machine = Machine::new();
    let [(peer_a, a), (peer_b, b), (peer_c, c)] = ["a", "b", "c"].map(member);
    let list = format!("a=http://{peer_a},b=http://{peer_b},c=http://{peer_c}");
    let start = |flags| machine.start(&format!("{flags} --initial-cluster={list}"));
    let remove = |id| machine.kvctl(&format!("-e {peer_a} --timeout 60s member remove {id} --yes"));
    let [first, second, third] = [&a, &b, &c].map(start).map(Member::ready);
    for line in first.events.lines() {
        let event: Value = serde_json::from_str(&line).unwrap();
        assert!(event["level"] == event["severity"] || event["event"] == "feature-level", "{line}");
        assert!(event["ts"].is_string() && event["msg"].is_string(), "{line}");
    }
    assert_eq!(
        first.events.wait_for_event("ready", LIMIT)["msg"],
        "ready to serve client requests"
    );

    third.stop();
    assert_eq!(first_message(&start(&c)), CONNECTED);

    remove("c").expect_code(0);
    assert_eq!(first_message(&start(&c)), REMOVED, "it was removed while it was down");

    remove("b").expect_code(0);
    second.events.wait_for("the removal", LIMIT, |event| event["error"] == REMOVED);
    drop(second);
    assert_eq!(first_message(&start(&b)), REMOVED, "its own log has the removal");
}

#[test]
fn a_server_logs_that_its_peer_belongs_to_another_cluster() {
    let machine = Machine::new();
    let [(peer_a, a), (peer_b, b)] = ["a", "b"].map(member);
    let list = format!("a=http://{peer_a},b=http://{peer_b}");
    let start = |flags| machine.start(&format!("{flags} --initial-cluster={list}"));
    drop([&a, &b].map(start).map(Member::ready));
    let alone = format!("{a} --data-dir=new --initial-cluster=a=http://{peer_a}");
    let _other = machine.start(&format!("{alone} --initial-cluster-token=other")).ready();
    assert_eq!(first_message(&start(&b)), OTHER_CLUSTER);
}

#[test]
fn a_server_that_cannot_start_logs_the_level_fatal() {
    let (machine, (peer, flags)) = (Machine::new(), member("a"));
    let _taken = TcpListener::bind(&peer).unwrap();
    let server = machine.start(&format!("{flags} --initial-cluster=a=http://{peer}"));
    assert_eq!(first_message(&server), FATAL);
}
