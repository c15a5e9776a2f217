//! A log that loses its end while its server is down, or its files while the server runs.

use std::fs;
use std::os::unix::fs::FileExt;

use serde_json::Value;
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::Gateway;

use super::{KVCTL, LIMIT};

const KEYS: u64 = 12;
const SEGMENT: &str = "log/0000000000000001.wal";

/// Returns a cluster whose members have all applied [`KEYS`] writes. `wal` extends that table of
/// the configuration.
fn written(servers: u16, wal: &str) -> Cluster {
    let extra = format!("[wal]\nsegment = \"5MiB\"\n{wal}");
    let mut cluster = Cluster::with(KVCTL, &Settings { servers, extra, parent: None });
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    cluster.start_all();
    cluster.wait_until_level(LIMIT);
    (0..KEYS).for_each(|number| set(&cluster, &format!("k{number:02}")));
    cluster
}

fn set(cluster: &Cluster, key: &str) {
    cluster.kvctl(&["set", key, "value"]).expect_code(0);
}

fn key_count(cluster: &Cluster, options: &str) -> u64 {
    let listed = cluster.sh(&format!("kvctl get --prefix k -o jsonl {options}")).expect_code(0);
    listed.stdout.lines().count() as u64
}

fn recorded_floor(cluster: &Cluster, id: &str) -> Option<u64> {
    let record = fs::read_to_string(cluster.server(id).data().join("stopped-at")).ok()?;
    record.split(' ').next()?.parse().ok()
}

/// Waits until every member has recorded all writes so far.
fn wait_for_floors(cluster: &Cluster) {
    let members = eventually("a status", LIMIT, || cluster.status())["members"].clone();
    let applied = members.as_array().unwrap().iter().filter_map(|it| it["applied"].as_u64());
    let commit = applied.max();
    assert!(commit > Some(KEYS), "{members}");
    for server in cluster.servers() {
        let is_recorded = || recorded_floor(cluster, server.id()) >= commit;
        eventually("the floor", LIMIT, || is_recorded().then_some(()));
    }
}

/// Zeroes the log from the batch that sets `key` to its end.
fn zero_from(cluster: &Cluster, id: &str, key: &str) {
    let dump = cluster.sh(&format!("kvctl wal dump --data {id} -o jsonl")).expect_code(0).stdout;
    let entry = dump.lines().find(|line| line.contains(&format!("set {key} "))).unwrap();
    let payload = serde_json::from_str::<Value>(entry).unwrap()["offset"].as_u64().unwrap();
    let path = cluster.server(id).data().join(SEGMENT);
    let bytes = fs::read(&path).unwrap();
    let batch_bytes = |at: u64| {
        let size = &bytes[at as usize + 16..][..4];
        u64::from(u32::from_le_bytes(size.try_into().unwrap()))
    };
    let batches = std::iter::successors(Some(64), |at| Some(at + batch_bytes(*at)));
    let batch = batches.take(1000).take_while(|at| *at < payload).last().unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&vec![0; 1 << 20], batch).unwrap();
}

#[test]
fn a_single_server_that_was_killed_notices_that_the_end_of_its_log_is_gone() {
    let mut cluster = written(1, "");
    wait_for_floors(&cluster);
    cluster.kill_all();
    zero_from(&cluster, "s1", "k01");
    cluster.sh("kvctl wal verify --data s1").expect_code(10);
    for _ in 0..2 {
        cluster.start("s1");
        assert_eq!(cluster.server_mut("s1").wait().code(), Some(10));
    }
    cluster.sh("kvctl wal repair --data s1").expect_code(10);

    let report =
        cluster.sh("kvctl recover --data s1 --cluster test --yes -o json").expect_code(0).json();
    assert!(report["losses"].to_string().contains("it had reached entry"), "{report}");
    cluster.start("s1");
    assert_eq!(key_count(&cluster, ""), 1);
}

#[test]
fn a_repair_that_accepts_the_loss_resets_the_floor() {
    let mut cluster = written(1, "");
    wait_for_floors(&cluster);
    cluster.kill_all();
    zero_from(&cluster, "s1", "k01");
    cluster.sh("kvctl wal repair --data s1 --accept-data-loss --yes").expect_code(0);
    let verified = cluster.sh("kvctl wal verify --data s1").expect_code(10);
    assert!(verified.stderr.contains("in one place"), "only the marker remains: {verified:?}");
    assert_eq!(recorded_floor(&cluster, "s1"), None);
}

#[test]
fn members_whose_logs_have_lost_their_end_wait_for_the_member_that_has_it() {
    let mut cluster = written(3, "");
    // The lost end also has the record of the latest term.
    cluster.transfer_leadership(&cluster.follower());
    wait_for_floors(&cluster);
    cluster.kill_all();
    for id in ["s1", "s2"] {
        zero_from(&cluster, id, "k01");
        cluster
            .sh(&format!("kvctl wal verify --data {id}"))
            .expect_text(10, &format!("start {id}"));
        cluster.start(id);
    }
    // The two are a majority, and would otherwise elect a leader that lacks the keys.
    for id in ["s1", "s2"] {
        let events = cluster.server(id).events();
        events.wait_for("the warning", LIMIT, |it| it.to_string().contains("has lost its end"));
        events.wait_for("its timeout", LIMIT, |it| it.to_string().contains("has damaged entries"));
    }
    cluster.start("s3");
    assert_eq!(key_count(&cluster, ""), KEYS);
    cluster.transfer_leadership("s1");
    cluster.server_mut("s3").kill();
    assert_eq!(key_count(&cluster, ""), KEYS);
    cluster.server_mut("s1").stop();
    cluster.sh("kvctl wal verify --data s1").expect_code(0);
}

#[test]
fn an_archive_of_a_running_server_starts_although_its_floor_is_newer_than_its_log() {
    let mut cluster = written(1, "");
    wait_for_floors(&cluster);
    cluster.sh("tar -cf s1.tar --exclude stopped-at s1 || test $? = 1").expect_code(0);
    set(&cluster, "later");
    wait_for_floors(&cluster);
    cluster.kill_all();
    // The extracted files may get the inode numbers of the removed ones.
    cluster.sh("tar -rf s1.tar s1/stopped-at && rm -r s1 && tar -xf s1.tar").expect_code(0);
    cluster.start("s1");
    assert_eq!(key_count(&cluster, ""), KEYS);
    cluster.kvctl(&["get", "later"]).expect_code(4);
}

#[test]
fn a_missing_or_torn_floor_does_not_prevent_a_start() {
    let mut cluster = written(1, "");
    for damage in ["rm s1/stopped-at", ": >s1/stopped-at", "printf 9999 1<>s1/stopped-at"] {
        wait_for_floors(&cluster);
        cluster.kill_all();
        cluster.sh(damage).expect_code(0);
        cluster.start("s1");
        assert_eq!(key_count(&cluster, ""), KEYS);
    }
}

#[test]
fn a_single_server_whose_log_is_removed_refuses_writes_and_keeps_serving_reads() {
    let elsewhere = tempfile::tempdir().unwrap();
    let cases = [
        ("rm s1/log/*.wal", String::new()),
        ("cp -al s1 links && rm -r s1", String::new()),
        ("cp -a s1/log copy && mv copy/*.wal s1/log", String::new()),
        ("rm -r s1", format!("dir = {:?}\n", elsewhere.path())),
    ];
    for (removal, wal) in cases {
        let mut cluster = written(1, &wal);
        wait_for_floors(&cluster);
        cluster.sh(removal).expect_code(0);
        assert_ne!(cluster.kvctl(&["set", "k-first", "lost"]).code, Some(0), "{removal}");
        for write in ["kvctl set k-second lost", "kvctl del k00"] {
            cluster.sh(write).expect_text(6, "was removed");
        }
        let health = cluster.kvctl(&["health"]);
        assert!(
            health.code != Some(0) && format!("{health:?}").contains("log removed"),
            "{health:?}"
        );
        let gateway = Gateway::of(cluster.server("s1"));
        assert_eq!((gateway.get("/health").0, gateway.get("/livez").0), (503, 200));
        let events = cluster.server("s1").events();
        events.wait_for("the warning", LIMIT, |it| it["kind"] == "log-removed");
        assert_eq!(key_count(&cluster, ""), KEYS);

        cluster.sh("kvctl snapshot save saved").expect_code(0);
        assert_eq!(cluster.server_mut("s1").stop().0.code(), Some(10));
        let restore = "rm -rf s1 && kvctl snapshot restore saved --data s1 --id s1";
        cluster.sh(restore).expect_code(0);
        cluster.start("s1");
        assert_eq!(key_count(&cluster, ""), KEYS);
    }
}

#[test]
fn a_single_server_refuses_writes_without_another_file_that_a_start_needs() {
    for name in ["identity", "founding", "snapshots"] {
        let mut cluster = written(1, "");
        cluster.sh(&format!("mv s1/{name} away")).expect_code(0);
        cluster
            .server("s1")
            .events()
            .wait_for("the warning", LIMIT, |it| it["kind"] == "log-removed");
        cluster.sh("kvctl set k-next lost").expect_text(6, "was removed");
        cluster.sh("kvctl status").expect_text(0, &format!("{name} was removed"));
        cluster.sh("kvctl snapshot save saved").expect_code(0);
        cluster.sh(&format!("mv away s1/{name}")).expect_code(0);
        assert_eq!(cluster.server_mut("s1").stop().0.code(), Some(10));
        cluster.start("s1");
        set(&cluster, "k-next");
        assert_eq!(key_count(&cluster, ""), KEYS + 1);
    }
}

#[test]
fn a_copy_that_links_to_the_log_is_recognized_also_while_it_is_locked() {
    let elsewhere = tempfile::tempdir().unwrap();
    let mut cluster = written(1, &format!("dir = {:?}\n", elsewhere.path()));
    cluster.kill_all();
    cluster.sh("cp -a s1 copy").expect_code(0);
    // Another start holds this lock for a moment. A command that continued would find it free.
    let lock = fs::File::open(cluster.directory().join("copy/LOCK")).unwrap();
    lock.lock().unwrap();
    cluster.sh("kvctl wal repair --data copy --yes").expect_text(1, "is a copy of");
}

#[test]
fn a_member_whose_data_directory_is_removed_exits() {
    for (is_leader, part) in [(true, ""), (false, ""), (false, "/identity")] {
        let mut cluster = written(3, "");
        let id = if is_leader { cluster.leader() } else { cluster.follower() };
        cluster.sh(&format!("mv {id}{part} removed && rm -r removed")).expect_code(0);
        assert_eq!(cluster.server_mut(&id).wait().code(), Some(10));
        set(&cluster, "k-next");
        assert_eq!(key_count(&cluster, ""), KEYS + 1);
    }
}
