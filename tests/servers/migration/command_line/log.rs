//! etcd's fields in the log, and the messages from which Bitnami's startup script learns whether a
//! server is still a member.

use std::fs;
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

#[test]
fn a_full_log_file_is_rotated_and_its_backups_are_limited() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let logs = machine.path().join("logs");
    fs::create_dir(&logs).unwrap();
    fs::write(logs.join("etcd.log"), vec![b'\n'; (1 << 20) - 10]).unwrap();
    let [expired, surplus, kept] = ["2001", "2998", "2999"]
        .map(|year| logs.join(format!("etcd-{year}-01-01T00-00-00.000.log")));
    let unrelated = logs.join("etcd-notes.log");
    let start = |limits: &str| {
        let rotation = format!("--enable-log-rotation --log-rotation-config-json={{{limits}}}");
        machine.start(&format!("{flags} --log-outputs=stderr,logs/etcd.log {rotation}")).ready()
    };
    let count = |extension: &str| {
        let paths = fs::read_dir(&logs).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().unwrap() == extension).count()
    };
    [&expired, &unrelated].iter().for_each(|path| fs::write(path, "old").unwrap());
    let server = start(r#""maxsize":1,"maxage":7,"compress":true"#);
    eventually("the backup", LIMIT, || ([count("log"), count("gz")] == [2, 1]).then_some(()));
    server.stop();
    assert!(fs::read_to_string(logs.join("etcd.log")).unwrap().starts_with('{'));

    [&surplus, &kept].iter().for_each(|path| fs::write(path, "old").unwrap());
    let _server = start(r#""MaxBackups":1"#);
    eventually("the cleanup", LIMIT, || ([count("log"), count("gz")] == [3, 0]).then_some(()));
    assert!(kept.exists() && unrelated.exists());
}
