//! Requests that need a damaged value.

use std::fs;

use serde_json::json;
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::base64;

use super::{Filled, LIMIT, files_below, flip_bit, key, put_if, value};

/// Damages a value in a server's oldest file, and returns the number of its key.
fn damage_one_value(filled: &Filled, id: &str) -> u64 {
    let path = filled.files(id, "data").remove(0);
    flip_bit(&path, fs::metadata(&path).unwrap().len() as usize / 2);
    let unreadable = filled.unreadable_keys(id, &filled.keys_at(filled.revision()));
    assert_eq!(unreadable.len(), 1);
    unreadable[0][2..].parse().unwrap()
}

fn wait_until_lost(filled: &Filled, key: &str) {
    eventually("the repair to fail", LIMIT, || {
        let (_, response) =
            filled.gateway("s1").post("/v3/kv/range", &json!({ "key": base64(key) }));
        response.to_string().contains("no member has supplied").then_some(())
    });
}

#[test]
fn a_single_server_refuses_only_what_needs_the_value_and_names_its_key() {
    let mut filled = Filled::new(1);
    let number = damage_one_value(&filled, "s1");
    let (damaged, gateway) = (key(number), filled.gateway("s1"));
    wait_until_lost(&filled, &damaged);
    let (status, refusal) = gateway.post("/v3/kv/txn", &put_if((&damaged, &value(number)), "x"));
    assert!(status != 200 && refusal["message"].as_str().unwrap().contains(&damaged), "{refusal}");
    let keep = json!({ "key": base64(&damaged), "ignore_value": true });
    assert_ne!(gateway.post("/v3/kv/put", &keep).0, 200);
    filled.write(&put_if((&key(number + 1), &value(number + 1)), "y"), "y", Some("done"));

    filled
        .cluster
        .sh("kvctl status")
        .expect_code(0)
        .expect_output(&format!("damaged value: {damaged}"));
    let health = filled.cluster.sh("kvctl health");
    assert!(health.code != Some(0) && format!("{health:?}").contains(&damaged), "{health:?}");
    let events = filled.cluster.server("s1").events();
    eventually("a warning", LIMIT, || {
        events.lines().iter().any(|it| it.contains(&damaged)).then_some(())
    });
    let (_, backup) = gateway.send("POST", "/v3/maintenance/snapshot", "", "{}").finish();
    assert!(backup.contains("cannot read a stored value"), "{}", backup.lines().last().unwrap());

    // The watch for the previous value ends, and another one on the same stream continues.
    filled.set(&damaged, "new");
    let watch = |prev_kv: bool| {
        let (key, start) = (base64(&damaged), filled.revision());
        json!({ "create_request": { "key": key, "start_revision": start, "prev_kv": prev_kv } })
    };
    let mut stream = gateway.stream("/v3/watch", "", &watch(true));
    let cancelled = [stream.next().unwrap(), stream.next().unwrap()][1]["result"].take();
    assert!(cancelled["cancel_reason"].as_str().unwrap().contains(&damaged), "{cancelled}");
    stream.write(&watch(false).to_string());
    assert!([stream.next().unwrap(), stream.next().unwrap()][1]["result"]["events"].is_array());

    gateway.call("/v3/kv/compaction", &json!({ "revision": filled.revision() }));
    eventually("a healthy server", LIMIT, || {
        (filled.cluster.sh("kvctl health").code == Some(0)).then_some(())
    });
    filled.cluster.server_mut("s1").kill();
    filled.cluster.start("s1");
    filled.wait_for_all_values("s1");
}

#[test]
fn a_large_range_names_a_damaged_key_far_from_its_start() {
    let filled = Filled::new(1);
    let damaged = key(damage_one_value(&filled, "s1"));
    wait_until_lost(&filled, &damaged);
    // The oldest file has the lowest keys, so a descending response reaches them last.
    let range = json!({ "key": base64("k/"), "range_end": base64("k0"), "sort_order": "DESCEND" });
    let txn = json!({ "success": [{ "request_range": range }] });
    for (path, request) in [("/v3/kv/range", &range), ("/v3/kv/txn", &txn)] {
        let (status, error) = filled.gateway("s1").post(path, request);
        assert!(status != 200 && error["message"].as_str().unwrap().contains(&damaged), "{path}");
    }
    for keys in [damaged.as_str(), "--prefix k/ --reverse"] {
        filled.cluster.sh(&format!("kvctl get {keys} --timeout 60s")).expect_text(6, &damaged);
    }
}

#[test]
fn only_users_who_may_read_a_damaged_key_learn_its_name() {
    let filled = Filled::new(1);
    for line in [
        "kvctl user add root:secret",
        "kvctl user add guest:secret",
        "kvctl user grant-role root root",
        "kvctl auth enable",
    ] {
        filled.cluster.sh(line).expect_code(0);
    }
    let path = filled.files("s1", "data").remove(0);
    fs::remove_file(path).unwrap();
    let run = |user: &str, command: &str| {
        filled.cluster.sh(&format!("kvctl --user {user}:secret {command}"))
    };
    assert_ne!(run("root", "get k/000").code, Some(0));
    run("root", "status").expect_output("k/000");
    let shown = run("guest", "status -o json").expect_output("damaged_values");
    assert!(!shown.stdout.contains("k/0"), "{}", shown.stdout);
    let events = filled.cluster.server("s1").events();
    eventually("a warning", LIMIT, || {
        events.lines().iter().any(|it| it.contains("no reachable")).then_some(())
    });
    assert!(!events.lines().iter().any(|line| line.contains("k/0")));
}

#[test]
fn a_stopped_server_is_saved_completely_or_not_at_all() {
    let mut filled = Filled::new(1);
    filled.set(&key(0), "later");
    let exported = filled.cluster.sh("kvctl export").expect_code(0).stdout;
    filled.cluster.server_mut("s1").kill();
    let save = |format| format!("kvctl snapshot save {format}.db --format {format} --data s1");
    for format in ["etcd", "kvctl"] {
        let saved = filled.cluster.sh(&format!("{} -o json", save(format))).expect_code(0).json();
        assert_eq!(saved["revision"], filled.revision());
        let shown =
            filled.cluster.sh(&format!("kvctl snapshot show {format}.db && rm {format}.db"));
        assert!(shown.expect_code(0).stdout == exported, "{format}");
    }
    let path = filled.files("s1", "data").remove(0);
    flip_bit(&path, fs::metadata(&path).unwrap().len() as usize / 2);
    filled.cluster.sh(&save("kvctl")).expect_code(10);
    let refused = filled.cluster.sh(&save("etcd")).expect_code(10);
    filled.cluster.sh("! ls -A | grep -e .db -e .part").expect_code(0);
    filled.recover_as_printed(&refused.stderr).expect_code(0);
    filled.cluster.sh(&save("etcd")).expect_code(0);
}

#[test]
fn a_salvage_stops_at_a_comparison_that_it_cannot_decide() {
    let mut filled = Filled::new(1);
    let intact_revision = filled.revision();
    filled.write(&put_if((&key(0), &value(0)), "x"), "x", Some("done"));
    filled.set(&key(0), "later");
    filled.cluster.server_mut("s1").kill();
    fs::remove_file(filled.files("s1", "data").remove(0)).unwrap();
    let checkpoint = filled.files("s1", "own").pop().unwrap();
    let shown = filled.cluster.sh(&format!("kvctl snapshot show {}", checkpoint.display()));
    assert!(shown.expect_text(10, &key(0)).stdout.contains(&value(500)));
    let data = filled.cluster.server("s1").data().to_owned();
    let contents = || {
        Vec::from_iter(
            ["log", "snapshots"]
                .into_iter()
                .flat_map(|it| files_below(&data.join(it)))
                .map(|it| fs::read(it).unwrap()),
        )
    };
    let before = contents();

    let verified = filled.cluster.sh("kvctl wal verify --data s1").expect_code(10);
    let report = filled.recover_as_printed(&verified.stderr).expect_code(0).json();
    assert!(before == contents());
    let (revision, lost) = filled.check_recovery(&report);
    assert_eq!((revision, &lost[0]), (intact_revision, &key(0)));
}

#[test]
fn a_salvage_that_stops_early_still_finds_the_members_that_were_added_later() {
    let mut filled = Filled::new(1);
    filled.write(&put_if((&key(0), &value(0)), "x"), "x", Some("done"));
    let joined = filled.cluster.start_joining();
    filled.cluster.sh(&format!("kvctl member add {joined}")).expect_code(0);
    filled.cluster.server_mut("s1").kill();
    fs::remove_file(filled.files("s1", "data").remove(0)).unwrap();
    filled.cluster.sh("kvctl recover --data s1 --yes").expect_text(6, &joined);
}

#[test]
fn a_single_server_compares_a_cached_value_only_if_a_restart_could_too() {
    let mut filled = Filled::with(1, super::SMALL.replace("0B", "64MiB"));
    for _ in 0..3 {
        filled.wait_for_all_values("s1");
    }
    let path = filled.files("s1", "data").remove(0);
    fs::File::options().write(true).open(&path).unwrap().set_len(0).unwrap();
    let txn = put_if((&key(0), &value(0)), "x");
    let before = filled.cluster.server("s1").value_files();
    eventually("the comparison", LIMIT, || {
        (filled.gateway("s1").post("/v3/kv/txn", &txn).0 == 200).then_some(())
    });
    let is_replaced = || fs::metadata(&path).map_or(true, |it| it.len() > 0);
    assert!(is_replaced() || !filled.cluster.server("s1").value_files().is_subset(&before));
    eventually("the replacement of the file", LIMIT, || is_replaced().then_some(()));
    filled.write(&txn, "x", Some("done"));
    filled.cluster.server_mut("s1").kill();
    filled.cluster.start("s1");
    filled.wait_for_all_values("s1");
}

#[test]
fn a_lost_value_keeps_a_purge_from_removing_only_its_own_file() {
    let mut filled = Filled::new(1);
    let damaged = key(damage_one_value(&filled, "s1"));
    let compact = |filled: &Filled| {
        filled.gateway("s1").call("/v3/kv/compaction", &json!({ "revision": filled.revision() }));
    };
    let is_in_log = |filled: &Filled, secret: &str| {
        let files = files_below(&filled.cluster.server("s1").data().join("log"));
        let mut contents = files.into_iter().filter_map(|path| fs::read(path).ok());
        contents.any(|bytes| bytes.windows(secret.len()).any(|it| it == secret.as_bytes()))
    };
    for (number, secret) in [(0, "Xq7vRz2mKp9LwB4t"), (1, "Yc6NhJ8dGs3FuA5e")] {
        filled.set(&key(number), secret);
        filled.set(&key(number), "replaced");
        compact(&filled);
        assert!(is_in_log(&filled, secret));
        filled.gateway("s1").call("/v3/maintenance/defragment", &json!({}));
        eventually("all but the damaged file to be purged", LIMIT, || {
            let waits = filled.cluster.sh("kvctl status").stdout.contains("of damaged values");
            (waits && !is_in_log(&filled, secret)).then_some(())
        });
    }
    filled.set(&damaged, "new");
    compact(&filled);
    filled.cluster.server("s1").events().wait_for_event("purged", LIMIT);
}

#[test]
fn a_single_server_that_was_stopped_notices_that_the_end_of_its_log_is_gone() {
    let mut filled = Filled::new(1);
    (0..4).for_each(|number| filled.set(&key(number), &value(2000 + number)));
    filled.cluster.server_mut("s1").stop();
    let segments = files_below(&filled.cluster.server("s1").data().join("log"));
    let used = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    let mut contents = segments.iter().rev().map(|path| (path, fs::read(path).unwrap()));
    let (path, mut bytes) = contents.find(|(_, bytes)| used(bytes) > 4096).unwrap();
    let end = used(&bytes);
    bytes[end - 4000..].fill(0);
    fs::write(path, bytes).unwrap();

    let verified = filled.cluster.sh("kvctl wal verify --data s1").expect_code(10);
    filled.cluster.start("s1");
    assert_eq!(filled.cluster.server_mut("s1").wait().code(), Some(10));
    let report = filled.recover_as_printed(&verified.stderr).expect_code(0).json();
    assert!(report["losses"].to_string().contains("when the server stopped"), "{report}");
    assert!(filled.check_recovery(&report).0 < filled.revision());
}

#[test]
fn a_damaged_dictionary_or_checkpoint_of_a_single_server_costs_nothing() {
    let mut filled = Filled::new(1);
    filled.cluster.server_mut("s1").stop();
    // A small file has no dictionary.
    let mut files = filled.files("s1", "data");
    files.sort_by_key(|path| std::cmp::Reverse(fs::metadata(path).unwrap().len()));
    flip_bit(&files[0], 30);
    let mut bytes = fs::read(&files[1]).unwrap();
    bytes[..1000].fill(0);
    fs::write(&files[1], bytes).unwrap();
    let damaged = [&files[0], &files[1]].map(|path| (path, fs::read(path).ok()));
    flip_bit(&filled.files("s1", "own").pop().unwrap(), 500);
    filled.cluster.sh("kvctl wal verify --data s1").expect_code(10);

    filled.cluster.start("s1");
    filled.gateway("s1").wait_until_healthy();
    assert_eq!(filled.unreadable_keys("s1", &filled.keys_at(filled.revision())), [""; 0]);
    filled.cluster.server("s1").events().wait_for_event("snapshot", LIMIT);
    // If the scrub finds one file first, the other one is replaced by a later checkpoint.
    eventually("both files to be replaced", LIMIT, || {
        damaged.iter().all(|(path, bytes)| fs::read(path).ok() != *bytes).then_some(())
    });
    filled.cluster.server_mut("s1").stop();
    filled.cluster.sh("kvctl wal verify --data s1").expect_code(0);

    flip_bit(&filled.files("s1", "parity").pop().unwrap(), 500);
    let verified = filled.cluster.sh("kvctl wal verify --data s1").expect_code(10);
    assert!(verified.stdout.contains(".parity"), "{}", verified.stdout);
}

#[test]
fn a_single_server_writes_a_removed_checkpoint_again() {
    let mut filled = Filled::new(1);
    for path in [filled.files("s1", "own"), filled.files("s1", "parity")].concat() {
        let _ = fs::remove_file(path);
    }
    eventually("a checkpoint", LIMIT, || filled.files("s1", "own").pop());
    filled.cluster.server_mut("s1").kill();
    filled.cluster.start("s1");
    filled.wait_for_all_values("s1");
}

#[test]
fn a_single_server_that_has_lost_all_value_files_restarts_with_its_later_writes() {
    let settings = Settings { servers: 1, extra: super::SMALL.into(), parent: None };
    let mut cluster = Cluster::with(super::KVCTL, &settings);
    cluster.start_all();
    cluster.wait_until_level(LIMIT);
    let fill = "for n in $(seq 60); do head -c 150000 /dev/urandom | base64 | \
                kvctl set k/$n - || exit; done";
    cluster.sh(fill).expect_code(0);
    let has_files = || cluster.server("s1").value_files().len() > 12;
    eventually("many value files", LIMIT, || has_files().then_some(()));
    cluster.sh("rm -f s1/snapshots/*.data && kvctl set later 1").expect_code(0);
    let is_degraded = || format!("{:?}", cluster.kvctl(&["health"])).contains("damaged values");
    eventually("the damage to be reported", LIMIT, || is_degraded().then_some(()));
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(cluster.sh("kvctl get later --timeout 60s").expect_code(0).stdout, "1\n");
    let lost = cluster.sh("kvctl get k/1");
    assert!(!matches!(lost.code, Some(0 | 4)), "{lost:?}");
}

#[test]
fn a_member_replaces_removed_value_files_that_no_client_reads() {
    let mut filled = Filled::new(3);
    filled.files("s1", "data").iter().for_each(|path| drop(fs::remove_file(path)));
    let is_warning = |it: &serde_json::Value| it.to_string().contains("files that were removed");
    filled.cluster.server("s1").events().wait_for("the warning", LIMIT, is_warning);
    eventually("a complete checkpoint", LIMIT, || {
        let checkpoint = filled.files("s1", "own").pop()?;
        let shown = filled.cluster.sh(&format!("kvctl snapshot show {}", checkpoint.display()));
        (shown.code == Some(0)).then_some(())
    });
    filled.cluster.kill_all();
    filled.cluster.sh("kvctl wal verify --data s1").expect_code(0);
}

#[test]
fn a_member_that_may_not_know_that_auth_is_enabled_shows_no_keys() {
    let mut filled = Filled::new(3);
    // The log of s1 will lack the change, and that of s2 will have it unapplied.
    filled.cluster.server_mut("s1").stop();
    let enable =
        "kvctl user add root:secret && kvctl user grant-role root root && kvctl auth enable";
    filled.cluster.sh(enable).expect_code(0);
    let joining = filled.cluster.start_joining();
    let at = |filled: &Filled, id: &str, command: &str| {
        let address = filled.cluster.server(id).address();
        filled.cluster.sh(&format!("kvctl -e {address} --timeout 2s {command}"))
    };
    filled.cluster.server(&joining).events().wait_for_event("joining", LIMIT);
    assert_ne!(at(&filled, &joining, "top --once").code, Some(0));
    for id in ["s1", "s2"] {
        filled.cluster.kill_all();
        fs::remove_file(filled.files(id, "data").remove(0)).unwrap();
        filled.cluster.start(id);
        let events = filled.cluster.server(id).events();
        events.wait_for("the warning", LIMIT, |it| it.to_string().contains("no reachable member"));
        at(&filled, id, "set k/private 1");
        assert_ne!(at(&filled, id, "top --once").code, Some(0), "{id}");
        let status = format!("{:?}", at(&filled, id, "status -o json"));
        assert!(!status.contains("k/0"), "{status}");
        events.wait_for("the slow request", LIMIT, |it| it["operation"] == "put");
        assert_eq!(events.lines().iter().find(|it| it.contains("k/0") || it.contains("k/p")), None);
    }
}

#[test]
fn a_leader_repairs_the_value_that_a_transaction_compares() {
    let mut filled = Filled::new(3);
    let leader = filled.cluster.leader();
    fs::remove_file(filled.files(&leader, "data").remove(0)).unwrap();
    filled.write(&put_if((&key(0), &value(0)), "x"), "x", Some("done"));
    filled.wait_for_all_values(&leader);
}

#[test]
fn two_members_that_have_each_lost_a_file_repair_each_other() {
    let mut filled = Filled::new(3);
    filled.cluster.server_mut("s3").stop();
    filled.gateway("s1").wait_until_healthy();
    filled.set("late", "1");
    filled.cluster.kill_all();
    fs::remove_file(filled.files("s1", "data").remove(0)).unwrap();
    fs::remove_file(filled.files("s2", "data").remove(3)).unwrap();
    filled.cluster.start("s1");
    filled.cluster.start("s2");
    filled.wait_for_all_values("s1");
    filled.wait_for_all_values("s2");
}
