//! Mistakes that would make two clusters of one: a snapshot that is restored on every server, and
//! old voters that start again after a recovery.

use std::fs;
use std::process::Command;
use std::time::Duration;

use verify::cluster::{Cluster, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);
const ALL: [&str; 3] = ["s1", "s2", "s3"];

fn started() -> Cluster {
    let cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "key", "saved", "--timeout", "60s"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster
}

fn restored_everywhere() -> Cluster {
    let mut cluster = started();
    let saved = cluster.directory().join("saved");
    let saved = saved.to_str().unwrap();
    cluster.kvctl(&["snapshot", "save", saved]).expect_code(0);
    cluster.kill_all();
    for id in ALL {
        cluster.server(id).wipe();
        cluster.kvctl(&["snapshot", "restore", saved, "--id", id]).expect_code(0);
    }
    cluster
}

fn wait_for_exit(cluster: &mut Cluster, id: &str) {
    eventually("the exit", LIMIT, || cluster.server_mut(id).has_exited().then_some(()));
}

fn exit_code(cluster: &mut Cluster, id: &str) -> Option<i32> {
    wait_for_exit(cluster, id);
    cluster.server_mut(id).wait().code()
}

/// Follows the advice of the servers that have refused to serve.
fn expect_one_cluster(mut cluster: Cluster, refusing: &[&str]) {
    for id in refusing {
        assert_eq!(exit_code(&mut cluster, id), Some(6));
        let said = cluster.server(id).events().lines().concat();
        let path = cluster.server(id).data().display();
        assert!(said.contains(&format!("Move {path} away")), "{said}");
    }
    for id in refusing {
        cluster.server(id).wipe();
        cluster.start(id);
    }
    cluster.kvctl(&["member", "sync", "--timeout", "60s"]).expect_code(0);
    cluster.kvctl(&["health", "--wait", "--timeout", "60s"]).expect_code(0);
    assert_eq!(cluster.kvctl(&["get", "key"]).stdout, "saved\n");
}

#[test]
fn of_three_restored_servers_only_the_first_to_start_serves() {
    let mut cluster = restored_everywhere();
    cluster.start("s3");
    cluster.kvctl(&["get", "key", "--timeout", "60s"]).expect_code(0);
    cluster.start("s1");
    assert_eq!(exit_code(&mut cluster, "s1"), Some(6));
    // It also refuses if it is restarted while the other one is down.
    cluster.server_mut("s3").stop();
    cluster.start("s1");
    wait_for_exit(&mut cluster, "s1");
    cluster.start("s3");
    cluster.kvctl(&["get", "key", "--timeout", "60s"]).expect_code(0);
    cluster.start("s2");
    expect_one_cluster(cluster, &["s1", "s2"]);
}

#[test]
fn of_three_restored_servers_that_start_together_only_one_serves() {
    let mut cluster = restored_everywhere();
    ALL.iter().rev().for_each(|id| cluster.start(id));
    let mut refusing = Vec::new();
    eventually("two exits", LIMIT, || {
        refusing = ALL.into_iter().filter(|id| cluster.server_mut(id).has_exited()).collect();
        (refusing.len() == 2).then_some(())
    });
    expect_one_cluster(cluster, &refusing);
}

#[test]
fn a_client_refuses_to_choose_unless_the_old_cluster_has_no_leader() {
    let mut cluster = started();
    cluster.kill_all();
    let data = cluster.server("s3").data().to_str().unwrap();
    cluster.kvctl(&["recover", "--data", data, "--cluster", "test", "--yes"]).expect_code(0);
    let get_at = |cluster: &Cluster, id| {
        let at = cluster.server(id).address();
        cluster.kvctl_at(at, &["get", "key", "--timeout", "60s"]).expect_code(0).stdout
    };
    let start_and_meet = |cluster: &mut Cluster, id| {
        cluster.start(id);
        cluster.server(id).events().wait_for("s3", LIMIT, |it| it["kind"] == "other-cluster");
    };
    cluster.start("s3");
    start_and_meet(&mut cluster, "s1");
    cluster.kvctl(&["set", "key", "new", "--timeout", "60s"]).expect_code(0);

    start_and_meet(&mut cluster, "s2");
    assert_eq!([get_at(&cluster, "s1"), get_at(&cluster, "s2")], ["saved\n"; 2]);
    let run = cluster.kvctl(&["set", "key", "lost", "--timeout", "60s"]);
    assert!(run.code != Some(0) && run.stderr.contains("stop the obsolete one"), "{}", run.stderr);
    assert_eq!([get_at(&cluster, "s1"), get_at(&cluster, "s3")], ["saved\n", "new\n"]);
    let status = cluster.kvctl(&["status"]);
    assert!(status.stderr.contains("another cluster that is also named"), "{}", status.stderr);
}

#[test]
fn restored_servers_that_have_missed_each_other_report_it_and_get_no_writes() {
    let mut cluster = restored_everywhere();
    for id in ["s1", "s2"] {
        cluster.kill_all();
        cluster.start(id);
        cluster.kvctl(&["set", "key", id, "--timeout", "60s"]).expect_code(0);
    }
    cluster.start("s1");
    for id in ["s1", "s2"] {
        cluster.server(id).events().wait_for(id, LIMIT, |it| it["kind"] == "other-cluster");
        let at = cluster.server(id).address();
        cluster.kvctl_at(at, &["get", "key", "--timeout", "60s"]).expect_output(id);
    }
    let both = ["s1", "s2"].map(|id| cluster.server(id).address().to_string()).join(",");
    let run = cluster.kvctl(&["-e", &both, "set", "key", "lost"]);
    assert!(run.code != Some(0) && run.stderr.contains("stop the obsolete one"), "{}", run.stderr);
}

#[test]
fn a_copy_of_the_directory_of_another_server_does_not_run_as_that_server() {
    let mut cluster = started();
    cluster.kill_all();
    let [original, copy] = ["s1", "s2"].map(|id| cluster.server(id).data().to_owned());
    fs::remove_dir_all(&copy).unwrap();
    assert!(Command::new("cp").arg("-a").arg(original).arg(copy).status().unwrap().success());
    cluster.start("s2");
    assert_eq!(exit_code(&mut cluster, "s2"), Some(6));
}
