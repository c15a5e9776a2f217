//! `kvctl status`, `kvctl health` and `kvctl man`.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{
    Cluster, Settings, clean_command, eventually, free_addresses, printed_on_terminal,
};
use verify::load::Load;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

fn wait_until_healthy(cluster: &Cluster) -> String {
    let line = cluster.kvctl(&["health", "--wait=50s"]).expect_code(0).stdout;
    assert!(line.starts_with("healthy: ") && line.lines().count() == 1, "{line}");
    line
}

/// Waits for a check that exits with this code and has this problem. No check may pass meanwhile.
fn expect_problem(cluster: &Cluster, code: i32, server: Option<&str>, kind: &str) {
    eventually(&format!("the problem {kind}"), LIMIT, || {
        let run = cluster.kvctl(&["health", "-o", "json"]);
        assert!(matches!(run.code, Some(16 | 17)) && run.stderr.is_empty(), "{run:?}");
        let is_it = |it: &Value| it["server"] == json!(server) && it["kind"] == kind;
        let is_found = run.json()["problems"].as_array()?.iter().any(is_it);
        (is_found && run.code == Some(code)).then_some(())
    });
}

fn member(cluster: &Cluster, id: &str) -> Option<Value> {
    cluster.status()?["members"].as_array()?.iter().find(|it| it["id"] == id).cloned()
}

#[test]
fn status_shows_details_differences_and_why_a_server_is_unreachable() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let (id, http) = (cluster.follower(), free_addresses(1)[0]);
    assert_eq!(cluster.status().unwrap()["differing_settings"], json!([]));
    cluster.server_mut(&id).kill();
    let dead = member(&cluster, &id).unwrap();
    assert_eq!(dead["error"]["kind"], "connection_refused");
    assert_eq!((&dead["version"], &dead["lag"]), (&Value::Null, &Value::Null));
    let on_terminal = |cluster: &Cluster| {
        let mut command = clean_command(KVCTL);
        command.env("KVCTL_CONFIG", cluster.config());
        printed_on_terminal(command, &["status"], 80)
    };
    let text = on_terminal(&cluster);
    assert!(text.contains(&format!("{id} is unreachable: connection refused")), "{text}");
    let piped = cluster.kvctl(&["status"]).expect_code(0).stdout;
    let header = piped.lines().find(|line| line.contains("role")).unwrap();
    let columns: Vec<&str> =
        header.split(|it: char| !it.is_alphabetic()).filter(|it| !it.is_empty()).collect();
    let released = "id role address term commit applied durable last snapshot reachable";
    assert_eq!(columns.join(" "), format!("{released} version uptime lag free writes sync rtt"));

    let config = fs::read_to_string(cluster.config()).unwrap().replace("..2s", "..2200ms");
    let config = config.replace(&format!("{id}\"\n"), &format!("{id}\"\nhttp = \"{http}\"\n"));
    fs::write(cluster.config(), config + "[limits]\nquota = \"1025KiB\"\n").unwrap();
    cluster.start(&id);
    wait_until_healthy(&cluster);
    let is_complete = |it: &Value| it["lag"] == 0 && it["disk_free_bytes"].as_u64() > Some(0);
    let server = eventually("details", LIMIT, || member(&cluster, &id).filter(is_complete));
    assert_eq!(server["version"], env!("CARGO_PKG_VERSION"));
    let version = cluster.kvctl(&["version"]).stdout;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit "));
    assert_eq!(server["build_commit"].as_str(), commit);
    let metrics = verify::http::Gateway { address: http }.get("/metrics").1;
    assert!(metrics.contains(&format!("commit=\"{}\"", commit.unwrap_or_default())));
    assert_eq!(server["name"], id);
    assert_eq!(server["http"], format!("http://{http}"));
    assert_eq!((&server["writes_refused"], &server["error"]), (&Value::Null, &Value::Null));
    assert_eq!(server["settings"]["limits.quota"], "1025KiB");
    let differing = json!(["limits.quota", "raft.election"]);
    eventually("the differences", LIMIT, || {
        (cluster.status()?["differing_settings"] == differing).then_some(())
    });

    let text = on_terminal(&cluster);
    for words in ["version", "uptime", "lag", "free", "writes", "limits.quota differs: "] {
        assert!(text.contains(words), "{words} is missing:\n{text}");
    }
}

#[test]
fn health_follows_a_restart_and_a_loss_of_quorum_under_load() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let addresses: Vec<_> = cluster.servers().iter().map(|server| server.address()).collect();
    let load = Load::start(&addresses, 2, Duration::from_secs(2));
    assert!(wait_until_healthy(&cluster).starts_with("healthy: 3 members, leader s"));

    let id = cluster.follower();
    cluster.server_mut(&id).kill();
    expect_problem(&cluster, 16, Some(&id), "unreachable");
    let written = cluster.kvctl(&["set", "a", "1", "-o", "json", "--timeout=30s"]).expect_code(0);
    cluster.start(&id);
    wait_until_healthy(&cluster);
    let stale = ["get", "a", "--stale", "-o", "json"];
    let read = cluster.kvctl_at(cluster.server(&id).address(), &stale).expect_code(0);
    assert_eq!(read.json()["mod_revision"], written.json()["revision"]);
    assert!(!load.stop().acknowledged.is_empty());

    cluster.server_mut("s1").kill();
    cluster.server_mut("s2").kill();
    expect_problem(&cluster, 17, None, "no_leader");
    cluster.server_mut("s3").kill();
    let line = cluster.kvctl(&["health", "--wait", "300ms"]).expect_code(17).stdout;
    assert!(line.starts_with("unavailable: no leader, 0 of 3 servers reachable; s1 "), "{line}");
}

#[test]
fn a_partition_is_never_healthy_although_clients_reach_every_server() {
    let cluster = Cluster::behind_proxies(KVCTL, &Settings::default());
    wait_until_healthy(&cluster);
    let leader = cluster.leader();
    let followers: Vec<_> = ["s1", "s2", "s3"].into_iter().filter(|id| *id != leader).collect();
    let id = followers[0];
    cluster.cut_link(id, followers[1]);
    // Both followers replicate, but they could not elect a leader without the present one.
    eventually("the missing link", LIMIT, || {
        let line = cluster.kvctl(&["health"]).stdout;
        line.contains(&format!("degraded: {id} has no connection to {}", followers[1]))
            .then_some(())
    });
    cluster.cut_off(&[id]);
    expect_problem(&cluster, 16, Some(id), "disconnected");
    // The leader still claims its role for an election timeout.
    cluster.cut_off(&["s1", "s2", "s3"]);
    cluster.kvctl(&["health"]).expect_code(17);
}

#[test]
fn health_counts_learners_but_not_servers_that_wait_to_join() {
    let mut cluster = Cluster::started(KVCTL, 1);
    let id = cluster.start_joining();
    let line = wait_until_healthy(&cluster);
    assert!(line.contains("1 member,") && line.contains("interrupts service"), "{line}");
    cluster.kvctl(&["member", "add", &id, "--learner", "--timeout=30s"]).expect_code(0);
    assert!(wait_until_healthy(&cluster).contains("2 members"));
    cluster.server_mut(&id).kill();
    expect_problem(&cluster, 16, Some(&id), "unreachable");
    cluster.server(&id).wipe();
    cluster.start(&id);
    expect_problem(&cluster, 16, Some(&id), "wrong_data");
}

#[test]
fn a_reached_quota_is_degraded_and_a_failed_login_is_not_unavailable() {
    let extra = "[limits]\nquota = \"64KiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { servers: 1, extra, parent: None });
    cluster.start_all();
    wait_until_healthy(&cluster);
    for key in ["a", "b"] {
        cluster.kvctl_with_input(&["set", key, "-"], &[b'v'; 40_000]).expect_code(0);
    }
    assert_eq!(member(&cluster, "s1").unwrap()["writes_refused"], "quota");
    let line = cluster.kvctl(&["health"]).expect_code(16).stdout;
    assert_eq!(line, "degraded: s1 refuses writes (quota)\n");
    cluster.kvctl(&["del", "a"]).expect_code(0);

    let setup = "kvctl user add root:secret && kvctl user grant-role root root && \
                 kvctl user add none:secret && kvctl auth enable";
    cluster.sh(&format!("export KVCTL_TIMEOUT=30s; {setup}")).expect_code(0);
    cluster.kvctl(&["health", "--wait"]).expect_text(14, "--user");
    cluster.kvctl(&["health", "--user", "none:wrong", "--timeout=30s"]).expect_code(14);
    cluster.kvctl(&["health", "--user", "none:secret", "--wait=50s"]).expect_code(0);
}

#[test]
fn man_writes_a_page_for_every_command() {
    let cluster = Cluster::new(KVCTL, 1);
    cluster.kvctl(&["man", "share/man1"]).expect_code(0);
    let page = |name| fs::read_to_string(cluster.directory().join("share/man1").join(name));
    let overview = page("kvctl.1".to_owned()).unwrap();
    let commands: Vec<_> = overview.lines().filter_map(|line| line.strip_suffix("(1)")).collect();
    assert!(commands.len() > 30 && overview.contains("EXIT STATUS"), "{overview}");
    for name in commands.into_iter().chain(["kvctl-member-add"]) {
        let text = page(format!("{}.1", name.replace('\\', ""))).unwrap();
        assert!(text.contains(".SH EXAMPLES"), "{name}:\n{text}");
    }
    cluster.kvctl(&["man", "kv.toml/man1"]).expect_text(1, "cannot create kv.toml/man1");
}
