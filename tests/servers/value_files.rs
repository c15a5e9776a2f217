//! Real servers whose values are in files: restarts, transfers, damage, and the offline tools.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use verify::cluster::{Cluster, Settings, eventually};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(120);

/// Files of 512 KiB and no cache, so that nearly every read needs a file.
const SMALL: &str = r#"
[raft]
snapshot_every = "1MiB"
[wal]
segment = "5MiB"
[limits]
cache = "0B"
"#;

const KEYS: u64 = 300;

/// 20 kB of text that compresses to about half.
fn value(number: u64) -> String {
    let mut rng = Random::new(number);
    (0..2500).map(|_| format!("{:08x}", rng.below(1 << 32))).collect()
}

fn filled(servers: u16) -> Cluster {
    fill(Cluster::with(KVCTL, &Settings { servers, extra: SMALL.into(), parent: None }))
}

fn fill(mut cluster: Cluster) -> Cluster {
    cluster.start_all();
    cluster.leader();
    let line = |number| format!("{{\"key\":\"k/{number:03}\",\"value\":\"{}\"}}\n", value(number));
    fs::write(cluster.directory().join("keys.jsonl"), String::from_iter((0..KEYS).map(line)))
        .unwrap();
    cluster.sh("kvctl import keys.jsonl --yes").expect_code(0);
    cluster.wait_until_level(LIMIT);
    for server in cluster.servers() {
        eventually("a checkpoint of most values", LIMIT, || {
            let has_checkpoint = !files(&cluster, server.id(), "own").is_empty();
            (has_checkpoint && files(&cluster, server.id(), "data").len() >= 8).then_some(())
        });
    }
    cluster
}

/// The files of a server with this extension, oldest first.
fn files(cluster: &Cluster, id: &str, extension: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.server(id).data().join("snapshots")).unwrap().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort_by_cached_key(|path| fs::metadata(path).and_then(|it| it.modified()).ok());
    paths
}

/// Lists all keys from the store of one server. It never accepts a wrong or missing value.
fn wait_for_all_values(cluster: &Cluster, id: &str) {
    cluster.wait_until_caught_up(id, LIMIT);
    let arguments = ["get", "--prefix", "k/", "--stale", "-o", "jsonl"];
    let listed = eventually("a list of all values", LIMIT, || {
        let run = cluster.kvctl_at(cluster.server(id).address(), &arguments);
        (run.code == Some(0)).then_some(run.stdout)
    });
    assert_eq!(listed.lines().count() as u64, KEYS);
    assert!(listed.lines().zip(0..).all(|(line, number)| line.contains(&value(number))));
}

/// Inverts a bit of a value, and returns the new content of the file.
fn damage(path: &PathBuf) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, &bytes).unwrap();
    bytes
}

fn wait_until_replaced(path: &PathBuf, damaged: &[u8]) {
    eventually("the replacement of the damaged file", LIMIT, || {
        fs::read(path).map_or(true, |bytes| bytes != damaged).then_some(())
    });
}

#[test]
fn a_new_member_receives_the_files_and_all_members_restart_from_their_checkpoints() {
    let mut cluster = filled(3);
    let joined = cluster.start_joining();
    cluster.sh(&format!("kvctl member add {joined}")).expect_code(0);
    wait_for_all_values(&cluster, &joined);
    let names = |id: &str| {
        Vec::from_iter(
            files(&cluster, id, "data").into_iter().map(|it| it.file_name().unwrap().to_owned()),
        )
    };
    let is_received = |name| ["s1", "s2", "s3"].iter().any(|id| names(id).contains(name));
    assert!(names(&joined).iter().any(is_received));

    cluster.kill_all();
    cluster.start_all();
    ["s1", "s2", "s3", &joined].iter().for_each(|id| wait_for_all_values(&cluster, id));
}

#[test]
fn a_transfer_keeps_its_files_when_the_connection_is_cut_or_the_receiver_is_killed() {
    let extra = SMALL.replace("[wal]", "snapshot_rate = \"1MiB\"\n[wal]");
    let settings = Settings { servers: 3, extra, parent: None };
    let mut cluster = fill(Cluster::behind_proxies(KVCTL, &settings));
    let receiver = cluster.follower();
    cluster.server_mut(&receiver).kill();
    files(&cluster, &receiver, "data").iter().for_each(|path| fs::remove_file(path).unwrap());
    cluster.start(&receiver);
    let wait_for_files = |cluster: &Cluster, count| {
        eventually("further value files", LIMIT, || {
            Some(files(cluster, &receiver, "data")).filter(|paths| paths.len() >= count)
        })
    };
    let first = wait_for_files(&cluster, 2).remove(0);
    let written_at = || fs::metadata(&first).and_then(|it| it.modified()).unwrap();
    let before = written_at();
    cluster.server(&receiver).proxy().cut_snapshots();
    wait_for_files(&cluster, 5);
    assert_eq!(written_at(), before, "a file was sent again");
    cluster.server_mut(&receiver).kill();
    cluster.start(&receiver);
    wait_for_all_values(&cluster, &receiver);
}

#[test]
fn members_that_are_damaged_at_the_same_time_repair_each_other() {
    let cluster = filled(3);
    let damaged = [("s1", 0), ("s2", 4)].map(|(id, position)| {
        let path = files(&cluster, id, "data").remove(position);
        (id, damage(&path), path)
    });
    for (id, bytes, path) in damaged {
        wait_for_all_values(&cluster, id);
        wait_until_replaced(&path, &bytes);
    }
}

#[test]
fn a_member_that_lost_a_file_while_it_was_down_gets_a_snapshot() {
    let mut cluster = filled(3);
    let follower = cluster.follower();
    cluster.server_mut(&follower).kill();
    fs::remove_file(&files(&cluster, &follower, "data")[0]).unwrap();
    cluster.start(&follower);
    wait_for_all_values(&cluster, &follower);
}

#[test]
fn the_scrubber_finds_damage_that_no_client_reads() {
    let cluster = filled(3);
    let paths = files(&cluster, "s1", "data");
    let damaged = Vec::from_iter(paths.iter().take(6).map(damage));
    // The scrubber reaches one of them within a few pauses.
    eventually("the replacement of a damaged file", LIMIT, || {
        let is_replaced = |(path, bytes)| fs::read(path).ok().as_ref() != Some(bytes);
        paths.iter().zip(&damaged).any(is_replaced).then_some(())
    });
    assert!(cluster.server("s1").events().lines().iter().any(|it| it.contains("value-damaged")));
    wait_for_all_values(&cluster, "s1");
}

#[test]
fn the_tools_read_a_checkpoint_next_to_its_files_and_refuse_a_lone_copy() {
    let mut cluster = filled(1);
    cluster.server_mut("s1").stop();
    let checkpoint = files(&cluster, "s1", "own").pop().unwrap().display().to_string();
    cluster.sh(&format!("kvctl snapshot inspect {checkpoint}")).expect_code(0);
    let shown = cluster.sh(&format!("kvctl snapshot show {checkpoint} -o jsonl")).expect_code(0);
    assert!(shown.stdout.contains(&value(0)));
    let restore = format!("kvctl snapshot restore {checkpoint} --data copy --id s1 --force");
    cluster.sh(&restore).expect_code(0);
    cluster.sh("kvctl snapshot verify copy/snapshots/*.own").expect_code(0);

    let lone = cluster.sh(&format!("cp {checkpoint} lone && kvctl snapshot verify lone"));
    assert!(lone.code != Some(0) && lone.stderr.contains("is missing"), "{}", lone.stderr);
}

#[test]
fn a_recovery_keeps_the_values_in_files() {
    let mut cluster = filled(3);
    cluster.kill_all();
    cluster.sh("kvctl recover --data s1 --cluster test --yes").expect_code(0);
    cluster.start("s1");
    wait_for_all_values(&cluster, "s1");
}
