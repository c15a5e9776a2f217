//! `kvctl history --from`.

use std::fs;

use serde_json::Value;
use verify::cluster::{Cluster, Run};

use super::archive::{Archive, backing_up, wait_for_revision};
use super::{started, write};

/// Runs a script, compacts the history, and waits until the archive has all of that.
fn change(cluster: &Cluster, archive: &Archive, script: &str) -> u64 {
    cluster.sh(&format!("set -e; {script}")).expect_code(0);
    let revision = cluster.sh("kvctl set last 1 -o json").json()["revision"].as_u64().unwrap();
    cluster.sh(&format!("kvctl compact {revision} --yes")).expect_code(0);
    wait_for_revision(cluster, archive, revision);
    revision
}

fn import(cluster: &Cluster, name: &str, keys: impl Iterator<Item = String>) -> String {
    write(
        cluster,
        name,
        String::from_iter(keys.map(|it| format!("{{\"key\":\"{it}\",\"value\":\"v\"}}\n"))),
    );
    format!("kvctl import {name} --yes")
}

/// The lines, without their times.
fn lines(listed: &Run) -> Vec<&str> {
    listed.stdout.lines().map(|line| line.rsplit_once('\t').unwrap().0).collect()
}

fn run_printed_command(cluster: &Cluster, listed: &Run) -> Run {
    let command = listed.stderr.lines().last().unwrap();
    cluster.sh(&format!("{command} --yes")).expect_code(0)
}

#[test]
fn a_large_delete_is_found_after_a_compaction_and_undone() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    let fill = import(&cluster, "keys", (10..40).map(|it| format!("my app/k{it}")));
    let first = change(&cluster, &archive, &format!("{fill}; kvctl del 'my app/k39'"));
    archive.command(&cluster, "run", "--new-base").expect_code(0);
    change(&cluster, &archive, "kvctl del --prefix 'my app/k' --yes; kvctl set 'my app/new' 1");
    let history =
        |options: &str| cluster.sh(&format!("kvctl history --prefix 'my app/' {options}"));
    history("").expect_text(0, "earlier changes are compacted");
    history("--rev 2").expect_text(13, "add --from DEST");

    let listed = history("--from archive --only delete").expect_code(0);
    let large = format!("delete\t{}\tmy app/k*\t(29 keys)", first + 1);
    assert_eq!(lines(&listed), ["delete\t32\tmy app/k39\t", &large]);
    assert!(listed.stderr.contains("the mistake was the delete of 29 keys"), "{}", listed.stderr);
    let all = history("--from archive -o json").json();
    let changes = all["changes"].as_array().unwrap();
    assert_eq!(changes.len(), 30 + 1 + 29 + 1);
    let time = changes[31]["time"].as_str().unwrap();
    let period = history(&format!("--from archive --since {time} --until {time} -o jsonl"));
    let period = period.stdout.lines().map(|it| serde_json::from_str::<Value>(it).unwrap());
    assert!(period.eq(changes.iter().filter(|it| it["time"] == time).cloned()));
    // This archive starts before the first write, so it lacks nothing.
    history("--from archive --since 2020-01-01T00:00:00Z").expect_code(0);
    history("--from archive --limit 3").expect_text(0, "continue with --rev 5");

    run_printed_command(&cluster, &listed).expect_output("29 created, 0 changed, 0 deleted");
}

#[test]
fn the_proposed_prefix_covers_a_deleted_key_that_had_a_lease() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    let fill = import(&cluster, "keys", (10..22).map(|it| format!("app/k{it}")));
    let script = format!("{fill}; kvctl set app/ttl 1 --ttl 1h; kvctl del --prefix app/ --yes");
    change(&cluster, &archive, &script);
    let listed = cluster.sh("kvctl history --prefix app/ --from archive");
    listed.expect_text(0, "the delete of 13 keys").expect_text(0, "revert --prefix app/ --rev");
}

#[test]
fn a_period_that_reaches_outside_the_archive_fails_after_the_list() {
    let cluster = started(1);
    cluster.sh("kvctl set a 1 && kvctl set a 2").expect_code(0);
    let (archive, _backup) = backing_up(&cluster, "");
    let last = change(&cluster, &archive, "kvctl set a 3");
    let history =
        |options: &str| cluster.sh(&format!("kvctl -q history a --from archive {options}"));
    let (listed, nothing) = (&["put\t4\ta\t3"][..], &[][..]);
    for (options, code, expected) in [
        ("", 0, listed),
        ("--rev 4", 0, listed),
        (&format!("--rev {}", last + 1), 0, nothing),
        ("--rev 3", 13, listed),
        ("--since 2020-01-01T00:00:00Z", 13, listed),
        ("--until 2020-01-01T00:00:00Z", 13, nothing),
        (&format!("--rev {}", last + 2), 6, nothing),
        ("--since 2100-01-01T00:00:00Z", 6, nothing),
        ("--until 2100-01-01T00:00:00Z", 6, listed),
    ] {
        assert_eq!(lines(&history(options).expect_code(code)), expected, "{options}");
    }
}

#[test]
fn the_last_change_of_one_key_is_undone_alone() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    change(&cluster, &archive, "kvctl set -- -a 1; kvctl set -- -a 2; kvctl set -- -ab 3");
    let listed = cluster.sh("kvctl history --from archive -- -a").expect_code(0);
    assert_eq!(lines(&listed), ["put\t2\t-a\t1", "put\t3\t-a\t2"]);
    let command = listed.stderr.lines().last().unwrap().replace("revert", "revert --yes");
    cluster.sh(&command).expect_output("0 created, 1 changed, 0 deleted");
}

#[test]
fn a_namespace_returns_to_the_moment_before_it_was_marked() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    write(&cluster, "active", b"k8s\0\x1a\x08\x0a\x06Active");
    write(&cluster, "marked", b"k8s\0\x1a\x0d\x0a\x0bTerminating");
    let fill = import(&cluster, "keys", (0..12).map(|it| format!("/registry/secrets/shop/{it}")));
    let script = format!(
        "kvctl set /registry/namespaces/shop --file active; {fill}
        kvctl set /registry/namespaces/shop --file marked; kvctl set /registry/pods/other/shop 1
        kvctl del --prefix /registry/secrets/ --yes
        kvctl set /registry/namespaces/shop --file marked
        kvctl del /registry/namespaces/shop"
    );
    change(&cluster, &archive, &script);
    let expected = "kvctl revert --prefix /registry/ --namespace shop --rev 14 --from archive\n";
    let listings =
        ["--prefix /registry/ --rev 17", "/registry/namespaces/shop", "--namespace shop"]
            .map(|keys| cluster.sh(&format!("kvctl history {keys} --from archive")));
    for listed in &listings {
        assert!(listed.stderr.ends_with(expected), "{}", listed.stderr);
    }
    assert!(!listings[2].stdout.contains("/other/"));
    let revert = |options| cluster.sh(&format!("kvctl revert --from archive --dry-run {options}"));
    revert("--namespace shop --rev 15").expect_text(6, "Kubernetes was deleting");
    revert("--prefix /registry/ --rev 15").expect_text(0, "will delete it again");
    revert("--namespace shopp --rev 14").expect_text(4, "had no keys");
    run_printed_command(&cluster, &listings[0]).expect_output("13 created, 0 changed, 0 deleted");
    cluster.sh("kvctl get /registry/namespaces/shop | grep -a Active").expect_code(0);

    // The mark now precedes the base at which the replay starts.
    let marked = change(&cluster, &archive, "kvctl set /registry/namespaces/shop --file marked");
    archive.command(&cluster, "run", "--new-base").expect_code(0);
    change(&cluster, &archive, "kvctl del --prefix /registry/ --yes");
    let line = format!("kvctl history --namespace shop --rev {} --from archive", marked + 1);
    let listed = cluster.sh(&line).expect_text(0, "was not found; start earlier");
    assert!(!listed.stderr.contains("kvctl revert"), "{}", listed.stderr);
}

#[test]
fn a_large_request_is_kept_apart_from_routine_deletes() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    let keys = (10..24).flat_map(|it| [format!("app/job/{it}"), format!("app/config/{it}")]);
    let script = format!(
        "{}; for n in $(seq 10 22); do echo del app/job/$n; done | kvctl shell
        kvctl del --prefix app/config/ --yes; kvctl del app/job/23; kvctl set app/order 1",
        import(&cluster, "keys", keys)
    );
    change(&cluster, &archive, &script);
    let history = |options| cluster.sh(&format!("kvctl history --from archive {options}"));
    let listed = history("--prefix app/").expect_output("delete\t43\tapp/config/*\t(14 keys)");
    assert!(listed.stderr.ends_with("--prefix app/config/ --rev 42 --from archive\n"));
    history("--prefix app/ --rev 44 --only delete").expect_text(0, "revert app/job/23 --rev 43");
}

#[test]
fn damage_hides_only_the_changes_until_the_next_base() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    change(&cluster, &archive, "kvctl set a 1");
    let parts = fs::read_dir(cluster.directory().join("archive/parts")).unwrap();
    let parts = Vec::from_iter(parts.map(|it| it.unwrap().path()));
    archive.command(&cluster, "run", "--new-base").expect_code(0);
    change(&cluster, &archive, "kvctl set a 2");
    fs::write(&parts[0], "damaged").unwrap();
    let listed = cluster.sh("kvctl history a --from archive").expect_text(10, "may lack changes");
    assert_eq!(lines(&listed), ["put\t4\ta\t2"]);
    cluster.sh("kvctl history a --from archive --rev 4").expect_code(0);
}
