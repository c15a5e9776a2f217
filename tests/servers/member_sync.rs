//! `kvctl member sync`, which makes the members equal to the servers of a configuration file.

use std::fs;
use std::time::Duration;

use verify::cluster::{Cluster, Run};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

/// Runs the command with a file that lists these servers.
fn sync(cluster: &Cluster, ids: &[&str], options: &[&str]) -> Run {
    let table = |id: &&str| {
        format!("[[server]]\nid = \"{id}\"\naddr = \"{}\"\n", cluster.server(id).address())
    };
    let file = cluster.directory().join("wanted.toml");
    let servers: String = ids.iter().map(table).collect();
    fs::write(&file, format!("cluster = \"test\"\n{servers}")).unwrap();
    cluster.kvctl(&[&["member", "sync", "--config", file.to_str().unwrap()], options].concat())
}

fn members(cluster: &Cluster) -> Vec<String> {
    cluster.leader();
    let list = cluster.kvctl(&["member", "list", "-o", "json"]).expect_code(0).json();
    let name = |it: &serde_json::Value| {
        format!("{} {}", it["id"].as_str().unwrap(), it["kind"].as_str().unwrap())
    };
    list["members"].as_array().unwrap().iter().map(name).collect()
}

#[test]
fn it_adds_before_it_removes_keeps_a_standby_learner_and_can_be_repeated() {
    let mut cluster = Cluster::started(KVCTL, 2);
    cluster.kvctl(&["set", "key", "kept"]).expect_code(0);
    let (voter, standby) = (cluster.start_joining(), cluster.start_joining());
    cluster.server(&standby).events().wait_for_event("joining", LIMIT);
    cluster.kvctl(&["member", "add", &standby, "--learner", "--timeout", "60s"]).expect_code(0);
    let wanted = ["s2", &voter, &standby];

    let plan = sync(&cluster, &wanted, &["--dry-run", "--timeout", "60s"]).expect_code(0).stdout;
    let address = |id| cluster.server(id).address();
    assert_eq!(plan, format!("add s3 at {}\nremove s1 at {}\n", address("s3"), address("s1")));
    assert!(sync(&cluster, &wanted, &[]).expect_code(2).stderr.contains("--yes"));
    assert_eq!(members(&cluster), ["s1 voter", "s2 voter", "s3 joining", "s4 learner"]);

    for _ in 0..2 {
        sync(&cluster, &wanted, &["--yes", "--timeout", "60s"]).expect_code(0);
        assert_eq!(members(&cluster), ["s2 voter", "s3 voter", "s4 learner"]);
    }
    assert_eq!(cluster.kvctl(&["get", "key"]).stdout, "kept\n");
}

#[test]
fn it_changes_nothing_if_a_new_server_is_down_or_the_quorum_would_be_lost() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.transfer_leadership("s1");
    let absent = cluster.start_joining();
    cluster.server_mut(&absent).kill();
    let run = sync(&cluster, &["s1", "s2", &absent], &["--yes", "--timeout", "2s"]);
    assert!(run.expect_code(6).stderr.contains("is not waiting there to join"));

    cluster.server_mut("s2").kill();
    verify::cluster::eventually("s2 to be missed", LIMIT, || {
        cluster.kvctl(&["member", "list"]).stdout.contains("no response").then_some(())
    });
    let run = sync(&cluster, &["s1", "s2"], &["--yes"]);
    assert!(run.expect_code(6).stderr.contains("would leave no quorum"));
    assert_eq!(members(&cluster), ["s1 voter", "s2 voter", "s3 voter"]);
}
