//! The past with real servers: old revisions, cursors, `kvctl history` and compaction.

use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Cluster, Run, Settings, clean_command, eventually, terminal};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

fn kvctl(cluster: &Cluster, line: &str) -> Run {
    cluster.kvctl(&line.split(' ').chain(["--timeout=30s"]).collect::<Vec<_>>())
}

#[track_caller]
fn done(cluster: &Cluster, line: &str) -> Run {
    kvctl(cluster, line).expect_code(0)
}

#[track_caller]
fn assert_says(cluster: &Cluster, line: &str, code: i32, text: &str) {
    let told = kvctl(cluster, line).expect_code(code).stderr;
    assert!(told.contains(text), "{line}: {told}");
}

/// A cluster with the revisions 2 to 6.
fn with_changes(servers: u16, extra: &str) -> Cluster {
    let settings = Settings { servers, extra: extra.to_owned(), ..Settings::default() };
    let mut cluster = Cluster::with(KVCTL, &settings);
    cluster.start_all();
    for server in cluster.servers() {
        server.events().wait_for_event("feature-level", LIMIT);
    }
    for line in ["set a/1 one", "set a/2 x\ty", "set a/1 two", "del a/2", "set b 1"] {
        done(&cluster, line);
    }
    cluster
}

#[test]
fn keys_are_read_as_they_were() {
    let cluster = with_changes(1, "");
    assert_eq!(done(&cluster, "get a/1 --rev 3").stdout, "one\n");
    assert_eq!(done(&cluster, "get a/1 --rev 0").stdout, "two\n");
    assert_eq!(done(&cluster, "get a/ --prefix --rev 3").stdout, "a/1\tone\na/2\tx\\ty\n");
    assert_eq!(done(&cluster, "get --range a b --count --rev 4").stdout, "2\n");
    let lines = done(&cluster, "get --prefix a --rev 3 -o jsonl").stdout;
    assert_eq!(done(&cluster, "export --rev 3").stdout, lines);
    assert_eq!(done(&cluster, "show --rev 3 -o jsonl").stdout, lines);
    assert_says(&cluster, "get b --rev 5", 4, "no key `b` at revision 5");
    assert_says(&cluster, "get --range b a", 0, "FROM is greater than TO");
}

#[test]
fn history_lists_each_change_with_its_minute() {
    let cluster = with_changes(1, "");
    let all = done(&cluster, "history a/ --prefix");
    let (changes, times): (Vec<_>, Vec<_>) =
        all.stdout.lines().map(|line| line.rsplit_once('\t').unwrap()).unzip();
    let expected =
        ["put\t2\ta/1\tone", "put\t3\ta/2\tx\\ty", "put\t4\ta/1\ttwo", "delete\t5\ta/2\t"];
    assert_eq!((changes, all.stderr.as_str()), (expected.to_vec(), ""));
    assert!(times.iter().all(|time| time.replace(char::is_numeric, "0") == "0000-00-00T00:00Z"));
    assert_eq!(done(&cluster, "history --range a b --rev 1 --stale").stdout, all.stdout);

    let deleted = json!({
        "type": "delete", "key": "a/2", "create_revision": 0, "mod_revision": 5, "version": 0,
        "time": times[3].replace('Z', ":00Z"),
    });
    assert_eq!(done(&cluster, "history a/2 --rev 5 -o jsonl").json(), deleted);
    assert_eq!(done(&cluster, "history a/2 -o json").json()["changes"][1], deleted);
    assert_says(&cluster, "history a/1 --limit 1", 0, "continue with --rev 4");
    assert_says(&cluster, "history none", 0, "no change");
    assert_says(&cluster, "history --range b a", 2, "lower key first");
}

#[test]
fn compacted_and_future_revisions_are_refused_with_the_way() {
    let cluster = with_changes(1, "");
    assert_says(&cluster, "compact 99", 6, "in the future");
    for line in ["compact 4 -o json", "compaction 3 -o json"] {
        assert_eq!(done(&cluster, line).json(), json!({ "oldest_revision": 4 }));
    }
    for read in
        ["get a/1", "get --prefix a", "get --prefix a --count", "show", "export", "history b"]
    {
        assert_says(&cluster, &format!("{read} --rev 3"), 13, "with --rev 4");
        assert_says(&cluster, &format!("{read} --rev 99"), 6, "the store is at revision 6");
        done(&cluster, &format!("{read} --rev 4"));
    }
    assert_says(&cluster, "get b --rev 3 -o json", 13, r#""oldest_revision":4"#);
    assert_says(&cluster, "history a/1", 0, "history starts at revision 4");
}

#[test]
fn compact_asks_on_a_terminal() {
    let cluster = with_changes(1, "");
    for (answer, code, read_code) in [("n", 130, 0), ("y", 0, 13)] {
        let (mut ours, theirs) = terminal();
        writeln!(ours, "{answer}").unwrap();
        let mut command = clean_command(KVCTL);
        command.args(["compact", "4"]).env("KVCTL_CONFIG", cluster.config());
        command.stdin(theirs.try_clone().unwrap()).stderr(theirs);
        assert_eq!(command.output().unwrap().status.code(), Some(code));
        kvctl(&cluster, "get a/1 --rev 2").expect_code(read_code);
    }
}

#[test]
fn a_cursor_goes_on_at_its_revision_through_any_server_of_its_cluster() {
    let cluster = with_changes(3, "");
    done(&cluster, "set c 1");
    let list = "get --range a z --limit 1 --reverse --keys-only -q";
    let document = done(&cluster, &format!("{list} -o json")).json();
    let cursor = document["cursor"].as_str().unwrap();
    let next = format!("get --cursor {cursor}");
    assert_says(&cluster, list, 0, &format!("kvctl {next}\n"));
    let told = done(&cluster, &format!("{list} -o jsonl")).stderr;
    assert_eq!(told, format!("{}\n", json!({ "cursor": cursor })));

    done(&cluster, "del b");
    for server in cluster.servers() {
        let page = |cursor| cluster.kvctl_at(server.address(), &["get", "--cursor", cursor]);
        let second = page(cursor).expect_code(0);
        let last = page(second.stderr.split_whitespace().last().unwrap()).expect_code(0);
        assert_eq!([&second.stdout, &last.stdout, &last.stderr], ["b\n", "a/1\n", ""]);
    }
    assert_eq!(done(&cluster, &format!("{next} --limit 5")).stdout, "b\na/1\n");
    assert_says(&with_changes(1, ""), &next, 6, "another cluster");
    assert_says(&cluster, &next[..next.len() - 2], 2, "invalid or incomplete cursor");
    assert_says(&cluster, &format!("{next} --prefix a"), 2, "a cursor already sets the range");
    done(&cluster, "compact 8");
    assert_says(&cluster, &next, 13, "without --cursor");
}

#[test]
fn the_leader_compacts_at_each_limit_and_keeps_the_present() {
    for limit in ["age = \"1s\"", "size = \"64KiB\"", "revisions = 2"] {
        let cluster = with_changes(1, &format!("[history]\n{limit}\n"));
        for _ in 0..4 {
            done(&cluster, &format!("set large {}", "x".repeat(30_000)));
        }
        eventually(limit, LIMIT, || {
            (kvctl(&cluster, "get a/1 --rev 5").code == Some(13)).then_some(())
        });
        assert_eq!(done(&cluster, "get --range a c").stdout, "a/1\ttwo\nb\t1\n");
    }
}

#[test]
fn the_history_comes_with_a_snapshot_and_survives_a_restart() {
    let mut cluster = with_changes(1, "[raft]\nsnapshot_every = \"64KiB\"\n");
    done(&cluster, "compact 3");
    let expected = done(&cluster, "history --prefix a");
    eventually("the changes to leave the log", LIMIT, || {
        // A write that fails makes the log grow, and not the state.
        kvctl(&cluster, &format!("cas b 0 {}", "x".repeat(50_000))).expect_code(5);
        (!done(&cluster, "log").stdout.contains("a/2")).then_some(())
    });
    let behind = cluster.start_joining();
    done(&cluster, &format!("member add {behind}"));
    cluster.server(&behind).events().wait_for_event("installed", LIMIT);
    // The server that is asked answers a read from its own store.
    let address = cluster.server(&behind).address();
    let check = |cluster: &Cluster| {
        let found = eventually("its history", LIMIT, || {
            let run = cluster.kvctl_at(address, &["history", "--prefix", "a"]);
            (run.code == Some(0)).then_some(run)
        });
        assert_eq!((&found.stdout, &found.stderr), (&expected.stdout, &expected.stderr));
    };
    check(&cluster);
    cluster.kill_all();
    cluster.start_all();
    check(&cluster);
    assert_eq!(done(&cluster, "get a/1 --rev 3").stdout, "one\n");
}

#[test]
fn status_version_and_snapshots_name_the_feature_level() {
    let mut cluster = with_changes(3, "");
    cluster.server_mut("s3").kill();
    done(&cluster, "compact 3");
    let status = done(&cluster, "status -o json").json();
    assert_eq!((&status["feature_level"], &status["held_back_by"]), (&json!(6), &json!([])));
    assert_eq!([&status["history"]["oldest_revision"], &status["history"]["changes"]], [3, 4]);
    assert_eq!(status["members"][2]["feature_level_max"], Value::Null);
    let text = done(&cluster, "status").stdout;
    assert!(text.contains("cannot be downgraded") && text.contains("oldest revision 3"), "{text}");
    assert!(done(&cluster, "version").stdout.ends_with("feature level 6\n"));
    done(&cluster, "snapshot save saved");
    assert_eq!(done(&cluster, "snapshot inspect saved -o json").json()["feature_level"], 6);
}

const QUOTA: &str = "[history]\ncompaction = \"clients\"\n[limits]\nquota = \"256KiB\"\n";

#[test]
fn at_the_quota_the_oldest_history_is_compacted_and_writes_go_on() {
    let cluster = with_changes(1, QUOTA);
    let set = |number: u32| {
        let value = format!("{number:020000}");
        cluster.kvctl_with_input(&["set", "large", "-"], value.as_bytes()).expect_code(0);
    };
    (0..10).for_each(set);
    assert_eq!(done(&cluster, "get a/1 --rev 3").stdout, "one\n");
    (10..20).for_each(set);
    let is_logged = |event: &Value| event.to_string().contains("compacting the history");
    cluster.server("s1").events().wait_for("a compaction", LIMIT, is_logged);
    assert_says(&cluster, "get a/1 --rev 3", 13, "compacted");
    assert!(done(&cluster, "get large --rev 20").stdout.ends_with("013\n"));
}

#[test]
fn keys_that_fill_the_quota_stop_only_writes_that_add_data() {
    let cluster = with_changes(1, QUOTA);
    let lease = done(&cluster, "lease grant 1h -o value").stdout;
    done(&cluster, &format!("set leased 1 --lease {}", lease.trim()));
    let line =
        |number| format!("{}\n", json!({"key": format!("k/{number}"), "value": "v".repeat(9880)}));
    let burst: String = (0..300).map(line).collect();
    let import = cluster.kvctl_with_input(&["import", "-", "--timeout=30s"], burst.as_bytes());
    import.expect_text(1, "the storage quota is reached");
    // Each key takes about 10,000 bytes, and only the last one may cross the quota.
    assert_eq!(done(&cluster, "get --prefix k/ --count").stdout, "27\n");
    assert_says(&cluster, "set new 1", 6, "the storage quota is reached");
    assert_says(&cluster, "set b longer", 6, "the storage quota is reached");
    assert_says(&cluster, "status", 0, "storage quota of 256 KiB");

    done(&cluster, &format!("lease revoke {}", lease.trim()));
    let revision = &done(&cluster, "set b 3 -o json").json()["revision"];
    done(&cluster, &format!("compact {revision}"));
    done(&cluster, "del --prefix k/ --yes");
    done(&cluster, "set new 1");
    let too_large = cluster.kvctl_with_input(&["set", "k", "-"], &vec![b'v'; 300_000]);
    too_large.expect_text(6, "larger than the storage quota");
}
