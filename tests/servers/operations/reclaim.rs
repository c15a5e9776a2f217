//! Memory and disk space are released after keys are deleted. `benches/reclaim` does the same with
//! a million keys and the default settings.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use verify::cluster::{Cluster, Settings, eventually};
use verify::http::base64;
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(120);
const MIB: u64 = 1 << 20;

/// Small files and short heartbeats, so that little data and time are needed.
const SMALL: &str = r#"
[raft]
heartbeat = "10ms"
snapshot_every = "2MiB"
[wal]
segment = "5MiB"
[history]
grace = "1s"
"#;

/// Three segments, the snapshot of a small store, and the reserve for one value file.
const SMALL_STORE_DISK_BYTES: u64 = 17 * MIB;

fn started(servers: u16) -> Cluster {
    let mut cluster =
        Cluster::with(KVCTL, &Settings { servers, extra: SMALL.into(), parent: None });
    cluster.start_all();
    cluster.leader();
    cluster
}

/// Writes values of 32 KiB, which hardly compress.
fn write(cluster: &Cluster, keys: impl Iterator<Item = String>) {
    let mut rng = Random::new(1);
    let line = |key| {
        let bytes = Vec::from_iter((0..3 << 10).flat_map(|_| rng.below(u64::MAX).to_le_bytes()));
        format!("{{\"key\":{key:?},\"value\":\"{}\"}}\n", base64(bytes))
    };
    let lines: String = keys.map(line).collect();
    fs::write(cluster.directory().join("keys.jsonl"), lines).unwrap();
    cluster.sh("kvctl import keys.jsonl --yes").expect_code(0);
}

/// Runs a write and compacts the history at its revision, which it returns.
fn compact_after(cluster: &Cluster, line: &str) -> u64 {
    let written = cluster.sh(&format!("{line} -o json")).expect_code(0).json();
    let revision = written["revision"].as_u64().unwrap();
    cluster.sh(&format!("kvctl compact {revision}")).expect_code(0);
    revision
}

fn files(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn disk_bytes(directory: &Path) -> u64 {
    files(directory).iter().flat_map(fs::metadata).map(|file| file.blocks() * 512).sum()
}

#[test]
fn a_delete_and_a_compaction_at_its_revision_release_memory_and_disk_on_every_server() {
    let mut cluster = started(3);
    // The keys that stay keep the allocator from shrinking its heap by itself.
    let prefix = |number| if number % 200 == 199 { "kept" } else { "deleted" };
    let keys = |numbers: std::ops::Range<u32>| numbers.map(|it| format!("{}/{it}", prefix(it)));
    write(&cluster, keys(0..600));
    // The leader keeps its log for a follower that is down, but not forever.
    let absent = cluster.follower();
    cluster.server_mut(&absent).kill();
    write(&cluster, keys(600..1200));
    cluster.wait_until_level(LIMIT);
    let running = cluster.servers().iter().filter(|server| server.is_running());
    let before: Vec<_> = running.map(|server| (server, server.resident_bytes())).collect();
    assert!(before.iter().all(|(it, _)| disk_bytes(it.data()) > 2 * SMALL_STORE_DISK_BYTES));

    let revision = compact_after(&cluster, "kvctl del --prefix deleted/ --yes");
    for (server, resident_bytes) in before {
        eventually("the release of disk space", LIMIT, || {
            (disk_bytes(server.data()) < SMALL_STORE_DISK_BYTES).then_some(())
        });
        eventually("the release of memory", LIMIT, || {
            (server.resident_bytes() + 24 * MIB < resident_bytes).then_some(())
        });
    }

    let present = cluster.leader();
    cluster.kill_all();
    // A crash can leave an older snapshot behind, or a part of one that was being received.
    let old = format!("{present}/snapshots/{:016x}-{:016x}", 1, 1);
    let leftovers = [".own", "-0-0.part"].map(|end| cluster.directory().join(old.clone() + end));
    leftovers.iter().for_each(|path| fs::write(path, "old").unwrap());
    cluster.start_all();
    cluster.wait_until_level(LIMIT);
    eventually("the release of disk space on the follower that was down", LIMIT, || {
        (disk_bytes(cluster.server(&absent).data()) < SMALL_STORE_DISK_BYTES).then_some(())
    });
    eventually("the removal of leftover files", LIMIT, || {
        leftovers.iter().all(|path| !path.exists()).then_some(())
    });
    let count = cluster.sh(&format!("kvctl get --prefix '' --count --rev {revision}"));
    assert_eq!(count.expect_code(0).stdout, "6\n");
}

#[test]
fn a_follower_that_is_down_keeps_no_old_checkpoint_on_the_leader() {
    let mut cluster = started(3);
    let (leader, absent) = (cluster.leader(), cluster.follower());
    cluster.server_mut(&absent).kill();
    let leader = cluster.server(&leader);
    let overwrite = || write(&cluster, (0..100).map(|number| number.to_string()));
    eventually("the offer of a snapshot", LIMIT, || {
        overwrite();
        leader.events().lines().iter().any(|it| it.contains("no longer in the log")).then_some(())
    });
    let checkpoints = || {
        let mut paths = files(&leader.data().join("snapshots"));
        paths.retain(|path| path.extension().is_some_and(|it| it == "own"));
        paths
    };
    let old = checkpoints();
    eventually("a newer checkpoint", LIMIT, || {
        overwrite();
        checkpoints().iter().any(|path| !old.contains(path)).then_some(())
    });
    eventually("the removal of the old checkpoints", LIMIT, || {
        old.iter().all(|path| !path.exists()).then_some(())
    });
}

#[test]
fn a_deleted_value_stays_on_disk_until_later_writes_or_a_restore_replace_the_files() {
    let cluster = started(1);
    let has_secret = |path: &str| match cluster.sh(&format!("grep -rqs hunter2 {path}")).code {
        Some(1) => Some(false),
        // With code 2, a file was removed during the search.
        code => (code == Some(0)).then_some(true),
    };
    cluster.sh("kvctl set password hunter2").expect_code(0);
    write(&cluster, (0..80).map(|_| "filler".to_owned()));
    cluster.server("s1").events().wait_for_event("snapshot", LIMIT);
    // The next snapshot can replace this one at any time after the compaction.
    assert!(eventually("a complete search", LIMIT, || has_secret("s1/snapshots")));
    cluster.sh("kvctl del password").expect_code(0);
    compact_after(&cluster, "kvctl set other 1");
    assert!(eventually("a complete search", LIMIT, || has_secret("s1/log")));

    cluster.sh("kvctl snapshot save backup").expect_code(0);
    cluster.sh("kvctl snapshot restore backup --data copy --id s1 --force").expect_code(0);
    assert_eq!(has_secret("backup copy"), Some(false));

    // One segment, the tail, and the distance between two snapshots are less than 9 MiB. The
    // compactions keep that distance from growing with the history.
    for _ in 0..9 {
        write(&cluster, (0..32).map(|_| "filler".to_owned()));
        compact_after(&cluster, "kvctl set other 1");
    }
    eventually("the removal of the value", LIMIT, || has_secret("s1").filter(|found| !found));
}
