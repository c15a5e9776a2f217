//! An empty directory may be a new cluster, or an old one whose disk is not there. The first says
//! so, and the second waits where the configuration says that the cluster exists.

use std::fs;
use std::time::Duration;

use verify::cluster::{Cluster, Settings, clean_command, eventually, free_addresses, run};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

fn existing(servers: u16) -> Settings {
    // These lines stand behind the data directory, in [node].
    let extra = "cluster_exists = true\n";
    Settings { servers, extra: extra.to_owned(), ..Settings::default() }
}

/// Writes the configuration again, with or without the line that says that the cluster exists.
fn say_that_it_exists(cluster: &Cluster, exists: bool) {
    let text = fs::read_to_string(cluster.config()).expect("there is a configuration");
    let text = match exists {
        true => text.replace("[node]\n", "[node]\ncluster_exists = true\n"),
        false => text.replace("cluster_exists = true\n", ""),
    };
    fs::write(cluster.config(), text).expect("it can be written");
}

#[test]
fn a_cluster_that_is_restarted_before_its_disks_are_mounted_waits_for_them() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "a", "old"]).expect_code(0);
    say_that_it_exists(&cluster, true);
    cluster.kill_all();
    let away = |data: &std::path::Path| data.with_extension("away");
    let directories: Vec<_> = cluster.servers().iter().map(|it| it.data().to_owned()).collect();
    for data in &directories {
        fs::rename(data, away(data)).expect("it can be renamed");
    }
    cluster.start_all();
    for server in cluster.servers() {
        let why = server.events().wait_for_event("stuck", LIMIT);
        let why = why["reason"].as_str().expect("a text").to_owned();
        for words in ["is empty", "not mounted", &server.data().display().to_string()] {
            assert!(why.contains(words), "{words} is missing: {why}");
        }
    }
    let refused = cluster.kvctl(&["get", "a", "--timeout", "1s"]);
    assert_ne!(refused.code, Some(0), "{refused:?}");
    assert_ne!(refused.code, Some(4), "nobody knows that there is no such key: {refused:?}");
    // They are mounted, and the servers started again.
    cluster.kill_all();
    for data in &directories {
        fs::remove_dir_all(data).expect("it can be removed");
        fs::rename(away(data), data).expect("it can be renamed");
    }
    cluster.start_all();
    cluster.leader();
    assert_eq!(cluster.kvctl(&["get", "a"]).expect_code(0).stdout, "old\n");
}

#[test]
fn one_that_lost_its_directory_is_told_how_it_comes_back() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    say_that_it_exists(&cluster, true);
    cluster.server_mut("s2").kill();
    fs::remove_dir_all(cluster.server("s2").data()).expect("it can be removed");
    cluster.start("s2");
    let told = cluster.server("s2").events().wait_for_event("joining", LIMIT);
    let told = told["story"].as_str().expect("a text").to_owned();
    assert!(told.contains("mount it") && told.contains("leader replaces"), "{told}");
    cluster.kvctl(&["member", "replace", "s2"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
}

#[test]
fn without_the_line_the_same_servers_found_a_cluster() {
    let mut cluster = Cluster::with(KVCTL, &existing(1));
    cluster.start_all();
    cluster.server("s1").events().wait_for_event("stuck", LIMIT);
    cluster.server_mut("s1").kill();
    say_that_it_exists(&cluster, false);
    cluster.start_all();
    let founded = cluster.server("s1").events().wait_for_event("founded", LIMIT);
    let told = founded["story"].as_str().expect("a text").to_owned();
    let data = cluster.server("s1").data().display().to_string();
    assert!(told.contains(&format!("a NEW cluster in {data}")), "{told}");
}

#[test]
fn a_status_says_on_the_first_day_where_the_new_cluster_is() {
    let directory = tempfile::tempdir().expect("a directory can be made");
    let [address] = free_addresses(1)[..] else { unreachable!("one was asked for") };
    let text = format!("cluster = \"new\"\n[[server]]\nid = \"s1\"\naddr = \"{address}\"\n");
    fs::write(directory.path().join("kv.toml"), text).expect("it can be written");
    let mut command = clean_command(KVCTL);
    command.args(["serve", "--id", "s1"]).current_dir(directory.path());
    command.stdin(std::process::Stdio::null()).stderr(std::process::Stdio::null());
    let mut server = Running(command.spawn().expect("it can be started"));
    let data = fs::canonicalize(directory.path()).expect("it is there").join("data/s1");
    let status = || {
        let mut command = clean_command(KVCTL);
        command.current_dir(directory.path());
        run(command, &["status"], b"")
    };
    let is_notice = |line: &str| line.starts_with("kvctl: s1: NEW cluster") && line.len() <= 80;
    eventually("the status to say so", LIMIT, || {
        status().stderr.lines().any(is_notice).then_some(())
    });
    // The day after, nobody needs to be told.
    server.end();
    fs::write(data.join("founded-at"), "1\n").expect("it can be written");
    let mut server = Running(command.spawn().expect("it can be started"));
    let status = eventually("a leader", LIMIT, || {
        let status = status();
        (status.code == Some(0)).then_some(status)
    });
    assert!(!format!("{}{}", status.stdout, status.stderr).contains("NEW"), "{status:?}");
    server.end();
}

/// A server that ends with its test.
struct Running(std::process::Child);

impl Running {
    fn end(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.end();
    }
}
