//! What must not go wrong when something is wrong: every case ends with an error that says what to
//! do, nothing is lost, and no server falls over.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use verify::cluster::{
    Cluster, Listener, Run, clean_command, config_text, eventually, free_addresses, run,
};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

/// Runs a server that is expected to end by itself.
fn serve(id: &str, config: &Path, more: &[&str]) -> Run {
    let config = config.to_str().unwrap();
    let arguments = [&["serve", "--id", id, "--config", config], more].concat();
    run(clean_command(KVCTL), &arguments, b"")
}

/// A cluster of one with a key in it, stopped in good order.
fn stopped_cluster() -> Cluster {
    let mut cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let (status, _) = cluster.server_mut("s1").stop();
    assert!(status.success(), "{status}");
    cluster
}

/// Starts the only server again and looks whether its key is still there.
fn assert_nothing_was_lost(cluster: &mut Cluster) {
    cluster.start("s1");
    cluster.leader();
    assert_eq!(cluster.kvctl(&["get", "ana"]).expect_code(0).stdout, "4\n");
}

fn write_config(cluster: &Cluster, name: &str, text: &str) -> PathBuf {
    let path = cluster.directory().join(name);
    fs::write(&path, text).unwrap();
    path
}

#[test]
fn an_unknown_server_id_is_refused_with_those_that_exist() {
    let cluster = Cluster::new(KVCTL, 3);
    let run = serve("s9", cluster.config(), &[]).expect_code(2);
    for expected in ["s9", "s1", "s2", "s3"] {
        assert!(run.stderr.contains(expected), "{}", run.stderr);
    }
}

#[test]
fn a_missing_configuration_is_named() {
    let cluster = Cluster::new(KVCTL, 1);
    let missing = cluster.directory().join("missing.toml");
    let run = serve("s1", &missing, &[]).expect_code(2);
    assert!(run.stderr.contains("missing.toml"), "{}", run.stderr);
    let run = cluster.kvctl(&["--config", missing.to_str().unwrap(), "get", "a"]).expect_code(2);
    assert!(run.stderr.contains("missing.toml"), "{}", run.stderr);
}

#[test]
fn a_malformed_configuration_is_located() {
    let cluster = Cluster::new(KVCTL, 1);
    let good = fs::read_to_string(cluster.config()).unwrap();
    let cases = [
        (good.replace("[node]", "[node"), "kv-bad.toml:"),
        (good.replace("election", "elction"), "election"),
        (good.replace("[raft]", "[raft]\nheartbeat = '50 parsecs'"), "50 parsecs"),
        (format!("{good}\n[[server]]\nid = \"s1\"\naddr = \"127.0.0.1:1\"\n"), "s1"),
    ];
    for (text, expected) in cases {
        let path = write_config(&cluster, "kv-bad.toml", &text);
        let run = serve("s1", &path, &[]).expect_code(2);
        assert!(run.stderr.contains("kv-bad.toml"), "{}", run.stderr);
        assert!(run.stderr.contains(expected), "{expected} is missing: {}", run.stderr);
    }
}

#[test]
fn without_any_configuration_only_s1_can_be_served() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = clean_command(KVCTL);
    command.current_dir(directory.path());
    let run = run(command, &["serve", "--id", "s2"], b"").expect_code(2);
    assert!(run.stderr.contains("s1"), "{}", run.stderr);
}

#[test]
fn a_port_in_use_is_named_and_costs_nothing() {
    let mut cluster = stopped_cluster();
    let address = cluster.server("s1").address();
    let taken = Listener::bind(address).unwrap();
    let run = serve("s1", cluster.config(), &[]).expect_code(1);
    assert!(run.stderr.contains(&address.to_string()), "{}", run.stderr);
    assert!(run.stderr.to_lowercase().contains("in use"), "{}", run.stderr);
    drop(taken);
    assert_nothing_was_lost(&mut cluster);
}

#[test]
fn the_directory_of_another_server_is_refused() {
    let mut cluster = stopped_cluster();
    let addresses = free_addresses(2);
    let text = config_text(cluster.directory(), &addresses, "");
    let config = write_config(&cluster, "two.toml", &text);
    let data = cluster.server("s1").data().to_str().unwrap().to_owned();
    let run = serve("s2", &config, &["--data", &data]).expect_code(6);
    assert!(run.stderr.contains("belongs to server s1, not s2"), "{}", run.stderr);
    assert_nothing_was_lost(&mut cluster);
}

#[test]
fn the_directory_of_another_cluster_is_refused() {
    let mut cluster = stopped_cluster();
    let good = fs::read_to_string(cluster.config()).unwrap();
    let text = good.replace("cluster = \"test\"", "cluster = \"other\"");
    let config = write_config(&cluster, "other.toml", &text);
    let run = serve("s1", &config, &[]).expect_code(6);
    for expected in ["cluster \"test\"", "names \"other\""] {
        assert!(run.stderr.contains(expected), "{expected} is missing: {}", run.stderr);
    }
    assert_nothing_was_lost(&mut cluster);
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let text = config_text(cluster.directory(), &free_addresses(1), "");
    let config = write_config(&cluster, "second.toml", &text);
    let run = serve("s1", &config, &[]).expect_code(6);
    let data = cluster.server("s1").data().to_str().unwrap().to_owned();
    assert!(run.stderr.contains(&data), "{}", run.stderr);
    assert_eq!(cluster.kvctl(&["get", "ana"]).expect_code(0).stdout, "4\n");
}

#[test]
fn a_key_or_value_over_the_limit_is_refused_with_the_limit() {
    let cluster = Cluster::started(KVCTL, 1);
    let long_key = "k".repeat(1536 * 1024 + 1);
    let script = |key: &str| format!("set {key} 1\n");
    let run = cluster.kvctl_with_input(&["shell"], script(&long_key).as_bytes()).expect_code(6);
    assert!(run.stderr.contains("1572864") || run.stderr.contains("1.5 MiB"), "{}", run.stderr);
    let long_value = vec![b'v'; 1536 * 1024 + 1];
    let run = cluster.kvctl_with_input(&["set", "k", "-"], &long_value).expect_code(6);
    assert!(run.stderr.contains("1572864"), "{}", run.stderr);
    let run = cluster.kvctl(&["set", "k", "--file", "/dev/zero"]).expect_code(1);
    assert!(run.stderr.contains("/dev/zero: the value is too large"), "{}", run.stderr);
    cluster.kvctl(&["get", "k"]).expect_code(4);

    cluster.kvctl_with_input(&["shell"], script(&long_key[1..]).as_bytes()).expect_code(0);
    cluster.kvctl_with_input(&["set", "k", "-"], &long_value[1..]).expect_code(0);
    let run = cluster.kvctl(&["get", "k", "-o", "value"]).expect_code(0);
    assert_eq!(run.stdout.len(), 1536 * 1024, "a value of exactly the limit is kept whole");
}

#[test]
fn off_loopback_a_server_wants_to_be_told_that_it_is_meant() {
    let cluster = Cluster::new(KVCTL, 1);
    let good = fs::read_to_string(cluster.config()).unwrap();
    let address = cluster.server("s1").address();
    let text = good.replace(&address.to_string(), "192.0.2.1:10000");
    let config = write_config(&cluster, "public.toml", &text);
    let run = serve("s1", &config, &[]).expect_code(2);
    assert!(run.stderr.contains("--insecure"), "{}", run.stderr);
    assert!(!cluster.server("s1").data().exists(), "a refused server leaves nothing behind");
}

#[test]
fn endless_input_is_rejected_with_bounded_memory_and_disk_space() {
    let cluster = Cluster::started(KVCTL, 1);
    for (line, code, text) in [
        ("kvctl shell </dev/zero", 2, "line 1 is too long"),
        ("yes [ | tr '\\n' ' ' | head -c 9000 | kvctl shell", 2, "too many words"),
        ("kvctl --config /dev/zero get a", 2, "limit 1048576 bytes"),
        ("yes '#' | kvctl serve --id s1 --config /dev/stdin", 2, "limit 1048576 bytes"),
        ("kvctl snapshot verify - </dev/zero", 10, "does not start with a snapshot header"),
        ("kvctl snapshot save s; cat s /dev/zero | kvctl snapshot show -", 10, "is longer than"),
        ("mkfifo pipe; kvctl snapshot inspect pipe", 1, "not a regular file"),
        ("kvctl import /dev/zero", 2, "the line is longer"),
        ("kvctl txn </dev/zero", 2, "the input is larger"),
        ("kvctl set a - </dev/zero", 1, "too large"),
    ] {
        cluster.sh(&format!("ulimit -d 1000000; ulimit -f 100000; {line}")).expect_text(code, text);
    }
}

#[test]
fn an_invalid_configuration_is_reported_when_endpoints_override_it() {
    let cluster = Cluster::started(KVCTL, 1);
    let set = format!("kvctl -e {} set a 1 --config", cluster.server("s1").address());
    write_config(&cluster, "bad.toml", "cluster = ");
    for file in ["bad.toml", "missing.toml", "/dev/zero"] {
        let run = cluster.sh(&format!("{set} {file}"));
        run.expect_text(0, "warning: -e overrides --config").expect_text(0, file);
    }
    assert_eq!(cluster.sh(&format!("{set} kv.toml")).expect_code(0).stderr, "");
}

#[test]
fn hints_that_cannot_help_are_omitted() {
    let mut cluster = Cluster::new(KVCTL, 3);
    for line in ["get a -e tcp://h:2379", "set a 1 -q -e tcp://h:2379"] {
        let run = cluster.sh(&format!("kvctl {line}")).expect_text(2, "is a URL");
        assert!(!run.stderr.contains("put --"), "{}", run.stderr);
    }
    cluster.start("s1");
    // A client that starts before the server listens may still report it as unreachable.
    cluster.server("s1").events().wait_for_event("waiting", Duration::from_secs(60));
    for line in ["get a", "set a 1"] {
        let run = eventually("a response", Duration::from_secs(60), || {
            Some(cluster.sh(&format!("kvctl {line} --timeout 500ms")))
                .filter(|it| it.code == Some(7))
        });
        assert!(run.stderr.contains("joining") && !run.stderr.contains("--stale"), "{run:?}");
    }
}
