//! `kvctl watch`, and the script that reloads a service.

use std::fs;

use verify::cluster::{EventStream, Run};

use super::*;

/// Runs `kvctl` with these words, and a script for `sh` behind them if there is one.
fn kvctl(cluster: &Cluster, words: &str, script: &[&str]) -> Run {
    let words = ["--timeout", "30s"].into_iter().chain(words.split(' '));
    let script = script.iter().flat_map(|script| ["--", "sh", "-c", script]);
    cluster.kvctl(&words.chain(script).collect::<Vec<_>>())
}

fn with_changes() -> Cluster {
    let cluster = started(1);
    for line in ["set a/1 x", "set a/1 y\tz", "set a/2 w", "del a/1"] {
        kvctl(&cluster, line, &[]).expect_code(0);
    }
    cluster
}

#[test]
fn events_are_printed_as_lines() {
    let cluster = with_changes();
    for (line, expected) in [
        ("watch a/1 --rev 3 --limit 2 --prev", "put\t3\ta/1\ty\\tz\tx\ndelete\t5\ta/1\t\ty\\tz\n"),
        ("watch a/ --prefix --initial --limit 1", "put\t4\ta/2\tw\n"),
        ("watch --range a b --rev 1 --only delete --limit 1", "delete\t5\ta/1\t\n"),
    ] {
        let run = kvctl(&cluster, line, &[]).expect_code(0);
        assert_eq!(run.stdout, expected);
        assert!(run.stderr.contains("watching"), "{}", run.stderr);
    }
    let event = kvctl(&cluster, "watch a/1 --rev 5 --limit 1 --prev -o json", &[]).json();
    assert_eq!([&event["type"], &event["prev"]["value"]], ["delete", "y\tz"]);
    kvctl(&cluster, "watch --range b a", &[]).expect_code(2);
    kvctl(&cluster, "compact 4", &[]).expect_code(0);
    assert!(kvctl(&cluster, "watch a/1 --rev 3", &[]).expect_code(13).stderr.contains("--initial"));
}

#[test]
fn a_command_runs_for_each_event_until_it_fails() {
    let cluster = with_changes();
    let script = "echo $KVCTL_TYPE $KVCTL_KEY $KVCTL_REVISION; grep -q put || exit 42";
    let run = kvctl(&cluster, "watch a/ --prefix --rev 4", &[script]).expect_code(42);
    assert_eq!(run.stdout, "put a/2 4\ndelete a/1 5\n");
    assert!(run.stderr.contains("--rev 5"), "{}", run.stderr);
    let line = format!("-e {} watch a/2 --initial --limit 1", cluster.server("s1").address());
    let run = kvctl(&cluster, &line, &["echo $KVCTL_ENDPOINTS"]).expect_code(0);
    assert_eq!(run.stdout.trim(), cluster.server("s1").address().to_string());
    kvctl(&cluster, "watch a/2 --initial -- ./missing -h", &[]).expect_code(127);
    kvctl(&cluster, "watch a/2 --initial -- /dev/null", &[]).expect_code(126);
}

#[test]
fn the_example_keeps_a_file_up_to_date_across_a_restart() {
    let mut cluster = with_changes();
    let directory = cluster.directory().to_owned();
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/reload.sh");
    let mut script = cluster.background(&format!("'{example}' a/2 file echo reloaded"));
    let printed = EventStream::follow(script.child.stdout.take().unwrap());
    let file_after = |reloads| {
        eventually("a reload", LIMIT, || (printed.lines().len() == reloads).then_some(()));
        fs::read_to_string(directory.join("file")).unwrap()
    };
    assert_eq!(file_after(1), "w");
    assert!(cluster.server_mut("s1").stop().0.success());
    cluster.start("s1");
    kvctl(&cluster, "set a/2 new", &[]).expect_code(0);
    assert_eq!(file_after(2), "new");
}

#[test]
fn debounce_runs_the_command_once_for_a_burst() {
    let cluster = with_changes();
    let sets: String = (0..100).map(|key| format!("set b/{key} v;")).collect();
    cluster.kvctl(&["txn", "--timeout=30s", "--text", &sets]).expect_code(0);
    let script = "echo $KVCTL_EVENTS $KVCTL_REVISION $(wc -l); exit 42";
    let run = kvctl(&cluster, "watch b/ --prefix --rev 1 --debounce 10ms", &[script]);
    assert_eq!(run.expect_text(42, "--rev 6").stdout, "100 6 100\n");
    let run = kvctl(&cluster, "watch a/ --prefix --rev 1 --debounce 10m --limit 3", &[script]);
    assert_eq!(run.expect_text(42, "--rev 2").stdout, "3 4 3\n");
    kvctl(&cluster, "watch a --debounce 1s", &[]).expect_text(2, "CMD");
}

#[test]
fn the_command_starts_with_no_signal_blocked_or_ignored_by_kvctl() {
    let cluster = with_changes();
    for runner in ["watch a/2 --initial --limit 1", "lock l", "elect l me"] {
        let line = format!("kvctl {runner} -- grep -E 'Sig(Blk|Ign)' /proc/self/status");
        let run = cluster.sh(&line).expect_code(0);
        let masks = run.stdout.split_whitespace().filter_map(|it| u64::from_str_radix(it, 16).ok());
        let [blocked, ignored] = masks.collect::<Vec<_>>()[..] else { panic!("{run:?}") };
        let (sigpipe, sigxfsz) = (1 << 12, 1 << 24);
        assert_eq!((blocked, ignored & (sigpipe | sigxfsz)), (0, 0), "{runner}");
    }
}

#[test]
fn the_command_may_use_huge_pages() {
    let cluster = with_changes();
    let is_supported = std::path::Path::new("/sys/kernel/mm/transparent_hugepage").exists();
    for runner in ["watch a/2 --initial --limit 1", "lock l", "elect l me"] {
        let run = cluster.sh(&format!("kvctl {runner} -- cat /proc/self/status")).expect_code(0);
        assert_eq!(run.stdout.contains("THP_enabled:\t1"), is_supported, "{runner}");
    }
}

#[test]
fn a_waiting_command_exits_with_the_reader_of_its_pipe() {
    let mut cluster = with_changes();
    for line in ["watch a/2 --initial", "elect e --observe"] {
        let run = cluster.sh(&format!("(kvctl {line}; echo code $? >&2) | head -1"));
        assert_eq!(run.expect_text(0, "code 0").stdout.lines().count(), 1, "{line}");
    }
    // Without a server, no progress notification wakes the watch.
    let mut watch = cluster.background("kvctl watch a/2");
    watch.wait_for_text("watching");
    cluster.server_mut("s1").kill();
    drop(watch.child.stdout.take());
    assert_eq!(watch.wait(), Some(0));
}
