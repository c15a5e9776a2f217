//! `snapshot restore` of a whole file, and the gap that it shares with `recover`.

use std::io::Write;

use verify::cluster::free_addresses;
use verify::load::{Load, found};

use super::*;

const RESTORE: &str = "kvctl snapshot restore released --data s1 --id s1";
/// The first revision of a cluster that is restored in April 2025.
const CLOCK_MIN: u64 = 1_000_000_000_000;

/// Types the commands that a restore has printed, and returns the servers that they start.
fn follow(directory: &Path, printed: &str) -> Vec<Background> {
    let mut servers = Vec::new();
    for line in printed.lines().filter(|line| line.starts_with("  kvctl ")) {
        if line.contains(" serve ") {
            let server = Background::start(KVCTL, directory, line);
            server.stderr.wait_for_event("listening", LIMIT);
            servers.push(server);
        } else {
            sh_in(directory, line).expect_code(0);
        }
    }
    assert_eq!(servers.len(), 3, "{printed}");
    servers
}

fn number(cluster: &Cluster, line: &str, field: &str) -> u64 {
    cluster.sh(&format!("{line} -o json")).expect_code(0).json()[field].as_u64().unwrap()
}

#[test]
fn a_backup_under_load_is_restored_elsewhere_and_grows_by_the_printed_commands() {
    let (old, new) = (started(3), stopped(3));
    let addresses: Vec<_> = old.servers().iter().map(|server| server.address()).collect();
    let load = Load::start(&addresses, 4, LIMIT);
    // A linearizable read has every key that was acknowledged before it.
    let before = eventually("keys", LIMIT, || Some(found(&old)).filter(|keys| keys.len() > 100));
    let saved = number(&old, "kvctl snapshot save backup", "revision");
    let account = load.stop();
    fs::copy(old.directory().join("backup"), new.directory().join("backup")).unwrap();
    drop(old);

    let printed = new.sh("kvctl snapshot restore backup --id s1").expect_code(0).stdout;
    let mut servers = follow(new.directory(), &printed);
    assert!(number(&new, "kvctl set first 1", "revision") > CLOCK_MIN);
    new.sh(&format!("kvctl get first --rev {saved}")).expect_text(13, "compacted");
    drop(servers.remove(0));
    let restored = found(&new);
    assert_eq!(restored.len() as u64, saved - 1, "each revision of the load is one key");
    assert!(before.iter().all(|(key, value)| restored.get(key) == Some(value)));
    assert!(restored.keys().all(|key| !account.refused.contains_key(key)));
}

#[test]
fn the_printed_commands_work_without_a_configuration() {
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free_addresses(3));
    fs::write(directory.path().join("released"), RELEASED).unwrap();
    let options = format!("--data 'my data' --id a --cluster copy --addr {}", addresses[0]);
    let done =
        sh_in(directory.path(), &format!("cat released | kvctl snapshot restore - {options}"));
    let _servers = follow(directory.path(), &done.expect_code(0).stdout);
    let read = sh_in(directory.path(), &format!("kvctl -e {} get ana", addresses[2]));
    assert_eq!(read.expect_code(0).stdout, "6\n");
}

#[test]
fn a_snapshot_of_the_first_release_is_restored_with_keys_and_sessions() {
    let mut cluster = stopped(1);
    fs::create_dir_all(cluster.directory().join("s1/lost+found")).unwrap();
    let gap = number(&cluster, RESTORE, "gap");
    assert!((CLOCK_MIN..10_u64.pow(14)).contains(&gap));
    cluster.start("s1");
    cluster.leader();
    let shown = cluster.sh("kvctl snapshot show released").expect_code(0).stdout;
    assert_eq!(shown.lines().count(), 5);
    assert_eq!(cluster.sh("kvctl show -o jsonl").stdout, shown);
    let one = cluster.sh("kvctl snapshot show - an --prefix -o value < released");
    assert_eq!(one.expect_code(0).stdout, "6\n");

    let repeated = "kvctl set named 1 --request 00000000000000071:1";
    assert_eq!(number(&cluster, repeated, "revision"), 6, "it is not applied again");
    assert_eq!(number(&cluster, "kvctl set ana 7 --if-rev 3", "revision"), 19 + gap + 1);
    assert_eq!(number(&cluster, "kvctl log s1", "first"), 22 + gap + 1);
    assert!(cluster.sh("kvctl log s1").stdout.contains("set ana 7"));
    cluster.sh("kvctl snapshot save again && kvctl snapshot verify again").expect_code(0);
    cluster.server_mut("s1").stop();
    for tool in ["verify", "stat", "dump"] {
        cluster.sh(&format!("kvctl wal {tool} --data s1")).expect_code(0);
    }
}

#[test]
fn servers_that_have_yet_to_rejoin_are_not_reported_as_removed() {
    let mut cluster = stopped(3);
    cluster.sh(RESTORE).expect_code(0);
    cluster.start("s1");
    // The file lacks s4, so the next start of s1 logs a warning that lists all differences.
    let id = cluster.start_joining();
    cluster.sh(&format!("kvctl member add {id}")).expect_code(0);
    cluster.server_mut("s1").stop();
    cluster.start("s1");
    let text = |event: &serde_json::Value| event["text"].to_string();
    let events = cluster.server("s1").events();
    let warning = text(&events.wait_for("a warning", LIMIT, |it| text(it).contains("out of date")));
    assert!(warning.contains("out of date: s4 joined;"), "{warning}");
}

#[test]
fn a_recovery_skips_as_many_revisions_as_log_indexes() {
    let mut cluster = started(2);
    let before = number(&cluster, "kvctl set a 1", "revision");
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    let done = cluster.sh("kvctl recover --id s1 --cluster test -y -o json").expect_code(0).json();
    let (gap, kept) = (done["gap"].as_u64().unwrap(), done["kept"]["index"].as_u64().unwrap());
    assert!(gap >= CLOCK_MIN);
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("listening", LIMIT);
    assert_history_starts_at(&cluster, before + gap);
    assert_eq!(number(&cluster, "kvctl log s1", "first"), kept + gap + 1);
}

/// Checks that reads and watches work at the first revision of a new cluster, but not before it.
fn assert_history_starts_at(cluster: &Cluster, first: u64) {
    assert_eq!(
        number(cluster, &format!("kvctl show --rev {first} --timeout 30s"), "revision"),
        first
    );
    assert_eq!(number(cluster, "kvctl set next 1", "revision"), first + 1);
    let watched = cluster.sh(&format!("kvctl watch --prefix '' --rev {first} --limit 1"));
    assert_eq!(watched.expect_code(0).stdout, format!("put\t{}\tnext\t1\n", first + 1));
    cluster.sh(&format!("kvctl watch next --rev {}", first - 1)).expect_text(13, "compacted");
}

/// Replaces the single server of a cluster with a restore, and returns the first revision.
fn replace(cluster: &mut Cluster, arguments: &str) -> u64 {
    cluster.kill_all();
    cluster.server("s1").wipe();
    let first = number(cluster, &format!("kvctl snapshot restore --id s1 {arguments}"), "revision");
    cluster.start("s1");
    cluster.leader();
    first
}

#[test]
fn every_restore_issues_higher_fencing_tokens_and_can_be_watched_from_its_first_revision() {
    let mut cluster = started(1);
    let mut highest = 0;
    // `backup` is saved from a restored cluster, and `released` is older and has no history.
    for file in ["released", "released", "backup", "released", "backup"] {
        let first = replace(&mut cluster, file);
        assert_history_starts_at(&cluster, first);
        let held = cluster.sh("kvctl lock l -- sh -c 'echo $KVCTL_LOCK_TOKEN'").expect_code(0);
        let token: u64 = held.stdout.trim().parse().unwrap();
        assert!(highest < first && first < token && token < 1 << 53, "{highest} {first} {token}");
        highest = token;
        cluster.sh("test -e backup || kvctl snapshot save backup").expect_code(0);
    }
}

#[test]
fn a_state_that_is_ahead_of_the_clock_needs_a_minimum_revision() {
    const AHEAD: u64 = 1 << 52;
    let mut cluster = started(1);
    assert_eq!(replace(&mut cluster, &format!("released --min-revision {AHEAD}")), AHEAD);
    cluster.server("s1").events().wait_for("a warning", LIMIT, |it| it["kind"] == "long-revisions");
    let joined = cluster.start_joining();
    let address = cluster.server(&joined).address();
    cluster.sh(&format!("kvctl member add {joined} {address} --timeout 30s")).expect_code(0);
    cluster.sh("kvctl snapshot save backup").expect_code(0);
    cluster.kill_all();

    let restore = "kvctl snapshot restore backup --id s1 --data copy";
    for command in [restore, "kvctl recover --id s1 --cluster test -y"] {
        cluster.sh(command).expect_text(6, "is behind the saved revision");
        for minimum in [AHEAD, 1 << 53] {
            cluster.sh(&format!("{command} --min-revision {minimum}")).expect_text(2, "must be");
        }
        assert!(!cluster.server("s1").data().join("recovered-1").exists());
        assert_eq!(cluster.directory().join("copy").exists(), command != restore);
        let command = format!("{command} --min-revision {}", AHEAD + 1000);
        assert_eq!(number(&cluster, &command, "gap"), 1000);
    }
}

#[test]
fn a_used_directory_a_running_cluster_and_wrong_names_are_refused() {
    let cluster = started(1);
    cluster.sh(RESTORE).expect_text(6, "s1 is not empty");
    cluster.sh(&format!("{RESTORE} --force")).expect_text(6, "s1 is not empty");
    let beside = "kvctl snapshot restore released --data copy --id s1";
    cluster.sh(beside).expect_text(6, "on one server only");
    cluster.sh(&format!("{beside} --cluster other")).expect_text(2, "specifies test");
    cluster.sh(&format!("{beside} --cluster 'a b'")).expect_text(2, "letters");
    cluster.sh(&beside.replace("s1", "s9")).expect_text(2, "--addr");
    assert!(!cluster.directory().join("copy").exists());
    cluster.sh(&format!("{beside} --force")).expect_code(0);
}

#[test]
fn after_a_disk_that_takes_no_more_no_server_starts_and_the_next_restore_works() {
    let mut cluster = stopped(1);
    // The snapshot fits, and the log does not.
    cluster.sh(&format!("ulimit -f 64; {RESTORE}")).expect_text(1, "run this command again");
    cluster.sh("exec kvctl serve --id s1").expect_text(6, "did not finish");
    cluster.sh(RESTORE).expect_code(0);
    cluster.start("s1");
    cluster.leader();
    assert_eq!(cluster.sh("kvctl get ana").stdout, "6\n");
}

#[test]
fn ctrl_c_while_the_snapshot_arrives_leaves_no_directory() {
    let cluster = stopped(1);
    let mut restore =
        Background::start(KVCTL, cluster.directory(), &RESTORE.replace("released", "-"));
    // More than a pipe holds, so the command is reading when this returns.
    restore.child.stdin.as_mut().unwrap().write_all(&vec![0; 2 << 20]).unwrap();
    restore.signal(Signal::INT);
    assert_eq!(restore.wait(), Some(130));
    assert!(!cluster.server("s1").data().exists());
}

#[test]
fn a_signal_while_the_directory_is_written_leaves_it_whole_or_refused() {
    for signal in [Signal::INT, Signal::KILL] {
        let mut cluster = stopped(1);
        let data = cluster.server("s1").data().to_owned();
        let mut restore = Background::start(KVCTL, cluster.directory(), RESTORE);
        eventually("the restore to begin", LIMIT, || data.join("log").exists().then_some(()));
        restore.signal(signal);
        restore.wait();
        if !data.join("identity").exists() {
            cluster.sh("exec kvctl serve --id s1").expect_text(6, "did not finish");
            cluster.sh(RESTORE).expect_code(0);
        }
        cluster.start("s1");
        cluster.leader();
        assert_eq!(cluster.sh("kvctl get ana").stdout, "6\n");
    }
}
