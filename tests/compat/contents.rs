//! The fixtures of release 3e2dbf6c contain their state in both encodings: in the snapshot that a
//! server loads, and in the log entries that it applies afterwards.

use std::collections::BTreeSet;
use std::fs;

use raft::node::Configuration;
use raft::storage::SnapshotFile;
use serde_json::Value;
use verify::compat::kept::restore;
use verify::compat::replay::{STEPS, kept_at};
use wal::ReadOnlyDisk;

// The kinds of snapshot records, from `store/snapshot/mod.rs`.
const OLDER_VERSION: u8 = 5;
const LEASE: u8 = 7;
const LEASE_CLOCK: u8 = 8;
const CHECKPOINT: u8 = 9;
const EMPTY_COMPACTION: u8 = 10;
const CLIENT_URLS: u8 = 11;
const AUTH: u8 = 12;
const ROLE: u8 = 13;
const USER: u8 = 14;
const OWNED_SESSION: u8 = 15;

/// Checks that the newest snapshot of s1 has records of these kinds, and that the release found
/// these words in the commands after it. Returns the members in the snapshot.
fn check(name: &str, kinds: &[u8], commands: &[&str]) -> Configuration {
    let (kept, directory) = (kept_at("3e2dbf6c", name), tempfile::tempdir().unwrap());
    restore(&kept, directory.path());
    let list = fs::read_to_string(kept.join("files.txt")).unwrap();
    let newest = list.lines().filter(|line| line.contains(" s1/") && line.ends_with(".own"));
    let path = newest.map(|line| line.split_once(' ').unwrap().1).max().unwrap();
    let (parent, file) = path.rsplit_once('/').unwrap();
    let disk = ReadOnlyDisk::open(directory.path().join(parent)).unwrap();
    let (snapshot, mut state) = (SnapshotFile::open(&*disk, file).unwrap(), Vec::new());
    snapshot.read_state(|input| input.read_to_end(&mut state)).unwrap();
    let (mut found, mut rest) = (BTreeSet::new(), &state[..]);
    while let Some((length, records)) = rest.split_first_chunk() {
        found.insert(records[0]);
        rest = &records[u32::from_le_bytes(*length) as usize..];
    }
    assert!(kinds.iter().all(|kind| found.contains(kind)), "{name} has the records {found:?}");

    let steps = fs::read_to_string(kept.join(STEPS)).unwrap();
    let dump = steps.lines().skip_while(|line| !line.starts_with("run wal dump")).nth(1).unwrap();
    let dump: Vec<Value> = serde_json::from_str(dump.strip_prefix("  0 ").unwrap()).unwrap();
    let metadata = snapshot.metadata();
    let later = dump.iter().filter(|it| it["index"].as_u64() > Some(metadata.position.index.0));
    let later: Vec<&str> = later.filter_map(|it| it["command"].as_str()).collect();
    for words in commands {
        assert!(later.iter().any(|it| it.contains(words)), "{name} lacks `{words}`: {later:#?}");
    }
    metadata.configuration
}

#[test]
fn users_are_in_the_snapshot_and_in_the_log() {
    let commands = [
        "user add",
        "user delete",
        "user passwd",
        "user grant-role",
        "user revoke-role",
        "role add",
        "role delete",
        "role grant-permission",
        "role revoke-permission",
        "token issued",
    ];
    check("users", &[AUTH, ROLE, USER, OWNED_SESSION], &commands);
}

#[test]
fn nested_transactions_are_in_the_snapshot_and_in_the_log() {
    let kinds = [OLDER_VERSION, LEASE, EMPTY_COMPACTION, CLIENT_URLS];
    check("nested", &kinds, &["then txn", "compact 3"]);
}

#[test]
fn checkpoints_are_in_the_snapshot_and_in_the_log() {
    check("checkpoints", &[LEASE, LEASE_CLOCK, CHECKPOINT], &["recorded, 0 reset", "1 reset"]);
}

#[test]
fn reservations_are_in_the_snapshot_and_in_the_log() {
    let members = check("reservations", &[], &["members s1 s2"]);
    assert_eq!(members.reservations().len(), 2);
    assert_eq!(members.members().filter_map(|member| members.claimed_id(member)).count(), 1);
}

#[test]
fn the_state_of_etcd_is_in_a_snapshot_with_a_log_after_it() {
    check("converted", &[LEASE, AUTH, ROLE, USER], &["set app/a", "token issued"]);
}
