//! What people really type: values that look like options, variables that are empty, words of other
//! stores. And the commands that messages print: a shell takes each of them as it stands.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use verify::cluster::{Cluster, Run, clean_command, eventually, free_addresses, run};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(20);

/// Runs `kvctl` with these variables, and with no cluster in sight.
fn with_variables(variables: &[(&str, &str)], arguments: &[&str]) -> Run {
    let directory = TempDir::new().unwrap();
    let mut command = clean_command(KVCTL);
    command.current_dir(directory.path()).envs(variables.iter().copied());
    run(command, arguments, b"")
}

/// A shell that finds the program under the name that messages give it.
struct Shell {
    programs: TempDir,
}

impl Shell {
    fn new() -> Shell {
        let programs = TempDir::new().unwrap();
        symlink(KVCTL, programs.path().join("kvctl")).unwrap();
        Shell { programs }
    }

    /// Runs a line in `directory`, which has the cluster's configuration in `kv.toml`.
    fn run(&self, line: &str, directory: &Path) -> Run {
        let mut command = clean_command("sh");
        let path = std::env::var("PATH").unwrap();
        command.env("PATH", format!("{}:{path}", self.programs.path().display()));
        command.current_dir(directory);
        run(command, &["-c", line], b"")
    }
}

/// The command that a message names last, or the one behind `marker`.
fn printed(text: &str, marker: &str) -> String {
    let (_, behind) = text.rsplit_once(marker).unwrap_or_else(|| panic!("no {marker:?}: {text}"));
    behind.trim().to_owned()
}

#[test]
fn a_value_may_begin_with_a_dash() {
    let cluster = Cluster::started(KVCTL, 1);
    let value = |key: &str| cluster.kvctl(&["get", key, "-o", "value"]).expect_code(0).stdout;
    let dashed = ["-h db1 -U app", "-host=db", "-hello", "-5", "-5 C", "-.5e3", "-1.2.3.4"];
    for data in dashed.into_iter().chain(["--foo bar", "--timeout 30 --retries=5"]) {
        cluster.kvctl(&["set", "k", data]).expect_code(0);
        assert_eq!(value("k"), data);
        cluster.kvctl(&["set", "k", "other", "--if-value", data]).expect_code(0);
        cluster.kvctl(&["set", "k", data, "--if-value", "other", "-q"]).expect_code(0);
        cluster.kvctl(&["cas", "k", data, data]).expect_code(0);
        assert_eq!(value("k"), data);
        cluster.kvctl(&["set", data, "as a key"]).expect_code(0);
        assert_eq!(value(data), "as a key");
        assert_eq!(cluster.kvctl(&["get", "--prefix", data, "--count"]).stdout, "1\n");
        let bounds = ["get", "--range", data, "a", "--keys-only"];
        assert!(cluster.kvctl(&bounds).expect_code(0).stdout.contains(data));
        cluster.kvctl(&["del", data]).expect_code(0);
    }
    for data in ["-v", "-h", "--help", "--", "--if-absent", "-v x"] {
        cluster.kvctl(&["set", "k", "--", data]).expect_code(0);
        assert_eq!(value("k"), data);
    }
    let lines = b"set k \"-h db1\"\nget k\nset k -5\nget k\nset -- k -h\nget k\n";
    let run = cluster.kvctl_with_input(&["shell"], lines).expect_code(0);
    assert_eq!(run.stdout, "k set to -h db1\n-h db1\nk set to -5\n-5\nk set to -h\n-h\n");
}

#[test]
fn what_may_be_a_question_or_data_is_refused_and_nothing_is_written() {
    let cluster = Cluster::started(KVCTL, 1);
    for arguments in [
        &["set", "k", "-h"][..],
        &["set", "k", "--help"],
        &["set", "k", "v", "-h"],
        &["set", "k", "-vh"],
        &["set", "k", "-vhost=db"],
        &["set", "k", "v", "--if-value", "-h"],
        &["cas", "k", "-h", "v"],
        &["del", "k", "--help"],
        &["get", "--prefix", "-h"],
        &["set", "k", "-v x"],
        &["set", "k", "--foo=bar baz"],
        &["set", "k", "v", "--if-value", "-z"],
        &["set", "k", "-q"],
        &["set", "k", "-ojson"],
        &["set", "k", "-e db:1"],
        &["-h", "db1", "set", "k", "v"],
    ] {
        let run = cluster.kvctl(arguments).expect_code(2);
        assert!(run.stdout.is_empty(), "{arguments:?}: {}", run.stdout);
        assert!(run.stderr.contains("--"), "{arguments:?}: {}", run.stderr);
    }
    assert_eq!(cluster.kvctl(&["get", "--prefix", "", "--count"]).stdout, "0\n");
    for arguments in
        [&["set", "-h"][..], &["set", "--help"], &["cas", "-h"], &["-h"], &["wal", "-h"]]
    {
        let run = cluster.kvctl(arguments).expect_code(0);
        assert!(run.stdout.contains("Usage:"), "{arguments:?}: {}", run.stdout);
    }
    let shell = Shell::new();
    for word in ["-h", "-v x", "--help", "--foo=bar baz", "-vhost=it's"] {
        let refused = cluster.kvctl(&["set", "k", word, "--if-absent"]).expect_code(2).stderr;
        let line = refused.lines().find(|line| line.contains("put -- before it: ")).unwrap();
        let line = printed(line, "put -- before it: ");
        shell.run(&line, cluster.directory()).expect_code(0);
        assert_eq!(cluster.kvctl(&["get", "k"]).stdout, format!("{word}\n"), "{line}");
        cluster.kvctl(&["del", "k"]).expect_code(0);
    }
}

#[test]
fn an_empty_variable_counts_as_unset() {
    let names = ["KVCTL_ENDPOINTS", "KVCTL_CONFIG", "KVCTL_OUTPUT", "KVCTL_TIMEOUT", "KVCTL_DATA"];
    let empty = names.map(|name| (name, ""));
    with_variables(&empty, &["version"]).expect_code(0);
    let address = free_addresses(1)[0].to_string();
    let ask = ["-e", &address, "--timeout", "100ms", "get", "a"];
    with_variables(&empty, &ask).expect_code(3);
    let stat = with_variables(&empty, &["wal", "stat", "--id", "s1"]).expect_code(1);
    assert!(stat.stderr.contains("data/s1"), "the configuration says where: {}", stat.stderr);
    // It is no server of the cluster of one that runs without a configuration.
    let serve = with_variables(&empty, &["serve", "--id", "s9"]).expect_code(2);
    assert!(serve.stderr.contains("s9"), "{}", serve.stderr);
}

#[test]
fn a_wrong_variable_is_named_where_it_counts_and_ignored_elsewhere() {
    for (name, wrong) in [
        ("KVCTL_TIMEOUT", "5"),
        ("KVCTL_TIMEOUT", "soon"),
        ("KVCTL_ENDPOINTS", "nowhere"),
        ("KVCTL_OUTPUT", "yaml"),
    ] {
        let run = with_variables(&[(name, wrong)], &["get", "a"]).expect_code(2);
        assert!(run.stderr.contains(name), "{}", run.stderr);
        assert!(!run.stderr.contains("for '--"), "nobody typed that: {}", run.stderr);
        for arguments in [&["serve", "--id", "s9"][..], &["version"], &["help", "set"]] {
            let run = with_variables(&[(name, wrong)], arguments);
            assert!(!run.stderr.contains(name), "{arguments:?}: {}", run.stderr);
        }
    }
    let run = with_variables(&[("KVCTL_TIMEOUT", "5")], &["get", "a", "--timeout", "9"]);
    let stderr = run.expect_code(2).stderr;
    assert!(stderr.contains("'--timeout") && !stderr.contains("KVCTL_TIMEOUT"), "{stderr}");
    let address = free_addresses(1)[0].to_string();
    let typed = ["-e", &address, "--timeout", "100ms", "get", "a"];
    with_variables(&[("KVCTL_TIMEOUT", "5")], &typed).expect_code(3);
    let run = with_variables(&[("KVCTL_CONFIG", "missing.toml")], &["get", "a"]).expect_code(2);
    assert!(run.stderr.contains("KVCTL_CONFIG"), "{}", run.stderr);
}

/// Runs a write whose outcome stays unknown, since a majority does not answer.
fn unknown(cluster: &Cluster, line: &str) -> String {
    let run = cluster.without_quorum(|leader| {
        Shell::new().run(&line.replace("AT", &leader.to_string()), cluster.directory())
    });
    run.expect_code(8).stderr
}

#[test]
fn the_line_that_repeats_a_write_of_unknown_outcome_works_as_printed() {
    let cluster = Cluster::with_fixed_leader(KVCTL);
    let shell = Shell::new();
    for (typed, value) in [
        ("kvctl -e AT --timeout 300ms set k -- -v", "-v"),
        ("kvctl -e AT --timeout 300ms set k '-h db1'", "-h db1"),
        ("kvctl -e AT --timeout 300ms set k \"it's \\$HOME\" --if-absent", "it's $HOME"),
        ("printf 'from a\\npipe\\n' | kvctl -e AT --timeout 300ms set k -", "from a\npipe\n"),
        ("printf piped | kvctl -e AT --timeout 300ms set k --file /dev/stdin", "piped"),
        ("printf @daily | kvctl -e AT --timeout 300ms set k -", "@daily"),
        ("printf 'set k \"two words\"' | kvctl -e AT --timeout 300ms shell", "two words"),
    ] {
        cluster.kvctl(&["del", "--prefix", "k"]).expect_code(0);
        let told = unknown(&cluster, typed);
        let repeat = told.split_once("applied at most once):  ").expect(&told).1;
        let repeat = repeat.split("\n  in line").next().unwrap();
        // The time that was given was meant to be too short.
        let repeat = repeat.replace("300ms", "10s");
        for _ in 0..2 {
            shell.run(&repeat, cluster.directory()).expect_code(0);
        }
        let found = cluster.kvctl(&["get", "k", "-o", "json"]).expect_code(0).json();
        assert_eq!((&found["value"], &found["version"]), (&value.into(), &1.into()), "{repeat}");
    }
}

#[test]
fn no_single_word_in_the_place_of_a_value_reads_a_file() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.sh("printf secret > file; kvctl set k old").expect_code(0);
    for write in ["set k VALUE", "cas k old VALUE", "txn --text 'set k VALUE'"] {
        let refused = |value| cluster.sh(&format!("kvctl {}", write.replace("VALUE", value)));
        for value in ["@file", "@missing"] {
            refused(value).expect_text(2, "--file").expect_text(2, "--literal");
        }
        for value in ["--file", "--file=file"] {
            refused(value).expect_code(2);
        }
    }
    cluster.sh("echo 'set k @file' | kvctl shell").expect_text(2, "--file");
    assert_eq!(cluster.kvctl(&["get", "k"]).stdout, "old\n");
}

#[test]
fn a_value_after_the_separator_or_of_a_put_reads_no_file() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.sh("printf secret > file").expect_code(0);
    let stored = |write: &str| {
        let line = format!("kvctl -q set k old && echo input | {write} && kvctl get k -o value");
        cluster.sh(&line).expect_code(0).stdout
    };
    for write in ["set -- k", "set k --", "put k"] {
        assert_eq!(stored(&format!("kvctl -q {write} @daily")), "@daily", "{write}");
        assert_eq!(stored(&format!("kvctl -q txn --text '{write} @daily'")), "@daily", "{write}");
        assert_eq!(stored(&format!("echo '{write} @daily' | kvctl -q shell")), "@daily", "{write}");
        assert_eq!(stored(&format!("kvctl -q {write} -")), "input\n", "{write}");
        for line in [format!("kvctl {write} @file"), format!("kvctl txn --text '{write} @file'")] {
            cluster.sh(&line).expect_text(2, "starts with @");
        }
    }
    assert_eq!(stored("kvctl -q cas -- k old @daily"), "@daily");
    for value in ["@file", "-"] {
        assert_eq!(stored(&format!("kvctl -q set --literal -- k {value}")), value);
        assert_eq!(stored(&format!("kvctl -q cas k old {value} --literal")), value);
    }
    for write in [
        "set k --file file",
        "put --file -- k file",
        "cas k old file --file",
        "txn --read-files --text 'set k --file file'",
    ] {
        assert_eq!(stored(&format!("kvctl -q {write}")), "secret", "{write}");
    }
    cluster.sh("kvctl txn --text 'set k --file file'").expect_text(2, "--read-files");
    cluster.sh("kvctl set --file k file").expect_text(2, "set KEY --file PATH");
    let dashed = cluster.sh("kvctl -q set -5 --file file && kvctl get -5 -o value");
    assert_eq!(dashed.expect_code(0).stdout, "secret");
    let hint = cluster.sh("kvctl set -x @file").expect_code(2).stderr;
    assert!(!hint.contains("-- -x @file"), "{hint}");
}

#[test]
fn a_recovery_is_confirmed_with_all_that_was_asked_for() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    let data = cluster.directory().join("it's s1");
    std::fs::rename(cluster.server("s1").data(), &data).unwrap();
    let address = free_addresses(1)[0].to_string();
    let arguments = ["recover", "--data", data.to_str().unwrap(), "--addr", &address, "--force"];
    let told = cluster.kvctl(&arguments).expect_code(2).stderr;
    let line = printed(&told, "to confirm, run: ");
    let done = Shell::new().run(&format!("{line} -o json"), cluster.directory()).expect_code(0);
    assert_eq!(done.json()["address"], address.as_str(), "{line}");
}

#[test]
fn a_hint_goes_to_the_servers_that_were_asked() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let key = "it's\ta key";
    cluster.kvctl(&["set", key, "1"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    let leader = cluster.leader();
    let follower = cluster.follower();
    cluster.server_mut(&leader).kill();
    cluster.server_mut(&follower).kill();
    let left = cluster.servers().iter().find(|server| server.is_running()).unwrap();
    let address = left.address().to_string();
    let elsewhere = TempDir::new().unwrap();
    for command in [&["get", key][..], &["set", key, "2"]] {
        let words = [&["-e", &address, "--timeout", "1s"], command].concat();
        // On a busy machine the answer that nobody leads may come too late.
        let told = eventually("an answer that nobody leads", LIMIT, || {
            let mut asked = clean_command(KVCTL);
            asked.current_dir(elsewhere.path());
            let run = run(asked, &words, b"");
            (run.code == Some(7)).then_some(run.stderr)
        });
        let line = printed(&told, "may still work: ");
        let found = Shell::new().run(&line, elsewhere.path()).expect_code(0);
        assert_eq!(found.stdout, "1\n", "{line}");
    }
}

#[test]
fn a_server_that_waits_prints_the_line_that_takes_it_in() {
    let mut cluster = Cluster::started(KVCTL, 1);
    let id = cluster.start_joining();
    let event = cluster.server(&id).events().wait_for_event("joining", LIMIT);
    let line = printed(event["story"].as_str().unwrap(), "to add it, run: ");
    let elsewhere = TempDir::new().unwrap();
    Shell::new().run(&line, elsewhere.path()).expect_code(0);
    let members = cluster.kvctl(&["member", "list", "-o", "json"]).expect_code(0).json();
    assert_eq!(members["members"].as_array().unwrap().len(), 2, "{line}");
}

#[test]
fn words_of_other_stores_work_or_say_what_is_meant() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["put", "/app/a", "1"]).expect_code(0);
    cluster.kvctl(&["put", "/app/b", "2"]).expect_code(0);
    cluster.kvctl(&["put", "/b", "3"]).expect_code(0);
    for arguments in [
        &["get", "/app/", "--prefix", "--keys-only"][..],
        &["get", "--prefix", "--keys-only", "/app/"],
        &["get", "--prefix", "/app/", "--keys-only"],
    ] {
        assert_eq!(cluster.kvctl(arguments).expect_code(0).stdout, "/app/a\n/app/b\n");
    }
    for list in ["ls", "list"] {
        let run = cluster.kvctl(&[list, "/app/", "-o", "jsonl"]).expect_code(0);
        assert_eq!(run.stdout.lines().count(), 2);
    }
    cluster.kvctl(&["del", "/app/", "--prefix"]).expect_code(0);
    assert_eq!(cluster.kvctl(&["get", "--prefix", "", "--keys-only"]).stdout, "/b\n");
    for (arguments, expected) in [
        (&["campaign", "me"][..], "kvctl elect"),
        (&["rm", "/b"], "kvctl del"),
        (&["SET", "a", "1"], "kvctl set"),
        (&["keys", "*"], "--keys-only"),
        (&["endpoint", "health"], "kvctl status"),
        (&["subscribe", "/b"], "kvctl watch"),
        (&["kv", "get", "/b"], "kvctl get"),
        (&["get", "/b", "-w", "json"], "-o"),
        (&["get", "--prefix", "/", "--count-only"], "--count"),
        (&["member", "elect"], "kvctl help member"),
        (&["set", "/b", "v", "--expire", "5"], "--ttl"),
        (&["set", "/b", "it's", "two words"], r"kvctl set /b 'it'\''s two words'"),
        (&["set", "/b", "v", "NX"], "--if-absent"),
        (&["set", "/b", "v", "ex", "10"], "--ttl"),
        (&["show", "--prefix", "/b"], "kvctl show PREFIX"),
        (&[], "kvctl help COMMAND"),
    ] {
        let told = cluster.kvctl(arguments).expect_code(2).stderr;
        assert!(told.contains(expected), "{arguments:?}: {told}");
        assert!(!told.contains("delete"), "{arguments:?}: {told}");
    }
    assert_eq!(cluster.kvctl(&["get", "/b"]).stdout, "3\n");
}

#[test]
fn a_snapshot_goes_through_a_pipe() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    let shell = Shell::new();
    let in_shell = |line: &str| shell.run(line, cluster.directory());
    let saved = in_shell("kvctl snapshot save - | gzip > a.gz && gunzip -t a.gz").expect_code(0);
    assert!(saved.stdout.is_empty() && saved.stderr.contains("keys      1"), "{}", saved.stderr);
    in_shell("gunzip -c a.gz > a.snapshot && kvctl snapshot verify a.snapshot").expect_code(0);
    in_shell("kvctl snapshot save b.snapshot && cmp a.snapshot b.snapshot").expect_code(0);
    let through = in_shell("gunzip -c a.gz | kvctl snapshot inspect - -o json").expect_code(0);
    assert_eq!(through.json()["keys"], 1);
    in_shell("gunzip -c a.gz | head -c 700 | kvctl snapshot verify -").expect_code(10);
    assert!(!cluster.directory().join("-").exists());
    let full = in_shell("kvctl snapshot save - > /dev/full").expect_code(1);
    assert!(full.stderr.contains("the output is incomplete"), "{}", full.stderr);
}

#[test]
fn a_failed_command_before_a_pipe_does_not_erase_a_value() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.sh("kvctl set a 1").expect_code(0);
    for write in ["set a -", "cas a 1 -"] {
        let line = format!("kvctl get missing -o value | kvctl {write}");
        cluster.sh(&line).expect_text(2, "standard input is empty");
    }
    assert_eq!(cluster.sh("kvctl get a").stdout, "1\n");
    let emptied =
        cluster.sh("true | kvctl -q set a --file /dev/stdin && kvctl get a").expect_code(0);
    assert_eq!(emptied.stdout, "\n");
}

#[test]
fn keys_that_differ_look_different_in_a_list() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "x\\ny", "a\\tb"]).expect_code(0);
    cluster.kvctl(&["set", "x\ny", "a\tb"]).expect_code(0);
    let list = cluster.kvctl(&["get", "--prefix", "x"]).expect_code(0).stdout;
    assert_eq!(list, "x\\ny\ta\\tb\nx\\\\ny\ta\\\\tb\n");
    let shell = Shell::new();
    let copy = "kvctl get 'x\\ny' -o value | kvctl set copy - && kvctl get copy -o value";
    let copied = shell.run(copy, cluster.directory()).expect_code(0).stdout;
    assert!(copied.ends_with("\na\\tb"), "{copied:?}");
}

#[test]
fn the_last_line_of_a_bench_deletes_its_keys_and_no_others() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "bench/mine", "1"]).expect_code(0);
    let address = cluster.server("s1").address().to_string();
    let bench = ["-e", &address, "bench", "put", "--clients=2", "--rate=100", "--duration=100ms"];
    let count = || cluster.kvctl(&["get", "--prefix", "bench/", "--count"]).expect_code(0).stdout;
    let told = run(clean_command(KVCTL), &bench, b"").expect_code(0).stderr;
    assert_ne!(count(), "1\n");
    let elsewhere = TempDir::new().unwrap();
    Shell::new().run(told.lines().last().unwrap(), elsewhere.path()).expect_code(0);
    assert_eq!(count(), "1\n");
    let clean = [&bench[..], &["--clean"]].concat();
    run(clean_command(KVCTL), &clean, b"").expect_code(0);
    assert_eq!(count(), "1\n");
}
