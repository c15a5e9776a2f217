//! The overview of a cluster, and the files of the web UI.

use std::path::Path;

use serde_json::{Value, json};
use tidy::repository;
use verify::cluster::eventually;

use super::{get, get_failure, put, request, single};
use crate::http_cluster::{Gateway, LIMIT, base64, configured, started};

/// Polls `/v1/cluster` until it satisfies `holds`.
fn overview(server: Gateway, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(what, LIMIT, || Some(get(server, "/v1/cluster")).filter(&holds))
}

fn members(overview: &Value) -> impl Iterator<Item = &Value> {
    overview["members"].as_array().unwrap().iter()
}

fn member<'a>(overview: &'a Value, id: &str) -> &'a Value {
    members(overview).find(|member| member["id"] == id).unwrap()
}

fn commands(member: &Value) -> Vec<&str> {
    let log = member["report"]["log"].as_array().into_iter().flatten();
    log.filter_map(|entry| entry["command"].as_str()).collect()
}

#[test]
fn a_follower_shows_all_members_and_keeps_the_report_of_one_that_is_lost() {
    let mut cluster = started(3, "[raft]\nelection = \"2s..4s\"");
    let (leader, me) = (cluster.leader(), cluster.follower());
    let other = ["s1", "s2", "s3"].into_iter().find(|id| *id != leader && *id != me).unwrap();
    let server = Gateway::of(cluster.server(&me));
    (0..32).for_each(|_| _ = put(server, "filler", ""));
    put(server, &"k".repeat(60), &"v".repeat(1 << 20));
    let revision = put(server, "secret", "1");
    let seen = overview(server, "all members to report the write", |it| {
        members(it).all(|it| it["state"] == "up" && it["report"]["revision"] == revision)
            && commands(member(it, &me)).contains(&"set secret 1")
    });
    assert_eq!((&seen["server"], members(&seen).count()), (&json!(me), 3));
    assert!(commands(member(&seen, &me)).iter().all(|command| command.len() <= 123), "{seen}");
    let report = &member(&seen, &leader)["report"];
    assert!(report["role"] == "leader" && report["matched"][&me].is_u64(), "{report}");
    let log = report["log"].as_array().unwrap();
    assert_eq!(log.len(), 32);
    assert_eq!(log[31], json!({ "index": report["last"], "term": report["term"] }));
    let mut events = seen["events"].as_array().unwrap().iter();
    assert!(events.any(|it| it["event"] == "leader" && it["server"] == leader), "{seen}");
    assert!(!seen["events"].to_string().contains(cluster.directory().to_str().unwrap()));
    let local = get(server, "/v1/cluster?local");
    assert!(members(&local).all(|it| it["report"].is_object() == (it["id"] == me)), "{local}");

    // The connection to a paused server stays open.
    let wait_for = |state| overview(server, state, |it| member(it, other)["state"] == state);
    cluster.server(other).pause();
    wait_for("unreachable");
    cluster.server(other).resume();
    wait_for("up");
    cluster.server_mut(other).kill();
    assert_eq!(member(&wait_for("unreachable"), other)["report"]["revision"], revision);

    cluster.server(other).wipe();
    cluster.start(other);
    overview(server, "both incarnations", |it| {
        let both = members(it).filter(|it| it["id"] == other);
        let both: Value = both.map(|it| json!([it["kind"], it["state"]])).collect();
        both == json!([["voter", "unreachable"], ["joining", "up"]])
    });
}

#[test]
fn a_server_that_waits_for_its_cluster_shows_itself() {
    let mut cluster = configured(3, "");
    cluster.start("s1");
    let server = Gateway::of(cluster.server("s1"));
    eventually("the HTTP address", LIMIT, || std::net::TcpStream::connect(server.address).ok());
    let seen = get(server, "/v1/cluster");
    let report = &member(&seen, "s1")["report"];
    assert_eq!((&report["role"], &report["log"]), (&json!("joining"), &json!([])));
    assert_eq!(get_failure(server, "/v1/cluster?local=maybe"), "400 usage");
}

#[test]
fn a_server_that_has_not_applied_auth_enable_withholds_the_reports_of_others() {
    let mut cluster = started(4, "");
    let [ahead, behind] = ["s3", "s4"].map(|id| Gateway::of(cluster.server(id)));
    cluster.server_mut("s4").stop();
    cluster.kvctl_with_input(&["user", "add", "root"], b"secret\n").expect_code(0);
    cluster.kvctl(&["user", "grant-role", "root", "root"]).expect_code(0);
    cluster.kvctl(&["auth", "enable"]).expect_code(0);
    eventually("s3 to require a login", LIMIT, || {
        (ahead.get("/v1/cluster").0 == 401).then_some(())
    });

    // Two of four servers cannot elect a leader, so s4 never receives the entry that enables auth.
    ["s1", "s2"].into_iter().for_each(|id| cluster.server_mut(id).kill());
    let login = format!("Authorization: Basic {}\r\n", base64("root:secret"));
    eventually("s3 to step down if it leads", LIMIT, || {
        let (status, seen) = request(ahead, "GET", "/v1/cluster?local", &login, "");
        (status == 200 && member(&seen, "s3")["report"]["role"] != "leader").then_some(())
    });
    cluster.start("s4");
    eventually("the HTTP address", LIMIT, || std::net::TcpStream::connect(behind.address).ok());

    // A member is `up` only if a recent report of it has arrived.
    let seen = overview(behind, "a report of s3", |it| {
        members(it).any(|it| it["id"] == "s3" && it["state"] == "up")
    });
    assert!(member(&seen, "s3")["report"].is_null(), "{seen}");
    assert!(member(&seen, "s4")["report"].is_object(), "{seen}");
    assert!(seen["events"].as_array().unwrap().iter().all(|it| it["server"] == "s4"), "{seen}");
}

fn files_under(directory: &Path) -> Vec<std::path::PathBuf> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_under(&path) } else { vec![path] }).collect()
}

/// An embedded file that is not in the directory does not compile.
#[test]
fn every_file_of_the_ui_is_served_and_the_demo_is_not() {
    let (_cluster, server) = single("");
    let directory = repository().join("crates/kvhttp/ui");
    for file in files_under(&directory) {
        let path = match file.strip_prefix(&directory).unwrap().to_str().unwrap() {
            "index.html" => "/".to_owned(),
            name => format!("/ui/{name}"),
        };
        let mut response = server.send("GET", &path, "", "");
        assert_eq!(response.status(), 200, "add {path} to crates/kvhttp/src/ui.rs");
        let policy = response.header("content-security-policy").unwrap();
        assert!(policy.starts_with("default-src 'none'; script-src 'self';"), "{policy}");
        assert_eq!(response.header("x-content-type-options").unwrap(), "nosniff");
        assert_eq!(response.header("cache-control").unwrap(), "no-cache");
        assert!(response.finish().1 == std::fs::read_to_string(&file).unwrap(), "{path}");
    }
    for (method, path, headers, status) in [
        ("POST", "/demo/command", "", 404),
        ("GET", "/demo/messages", "", 404),
        ("GET", "/ui/../Cargo.toml", "", 404),
        ("POST", "/", "", 405),
        ("GET", "/", "Host: other.example\r\n", 421),
    ] {
        assert_eq!(server.send(method, path, headers, "").status(), status, "{method} {path}");
    }
    let expected = json!({ "auth": false, "name": null, "root": true, "permissions": [] });
    assert_eq!(get(server, "/v1/user"), expected);
}
