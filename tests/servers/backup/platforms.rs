//! `kvctl backup` with archive tiers, retention locks, gateways and slow links.

use std::hash::{BuildHasher, RandomState};

use verify::cluster::{Cluster, eventually};

use super::archive::{Archive, PUBLIC_KEY, stop, wait_for_revision};
use super::bucket::{Bucket, Fault};
use super::{LIMIT, started, write};

fn archive_in(bucket: &Bucket) -> Archive {
    Archive::in_bucket(bucket, &format!("{}://backups", bucket.scheme()))
}

fn set(cluster: &Cluster, value: &str) -> u64 {
    cluster.sh(&format!("kvctl set a {value} -o json")).json()["revision"].as_u64().unwrap()
}

#[test]
fn files_in_an_archive_tier_fail_only_the_restore_that_needs_them() {
    let cluster = started(1);
    for bucket in [Bucket::in_memory(), Bucket::azure()] {
        let archive = archive_in(&bucket);
        let back_up = |options: &str| {
            let backup = archive.run(&cluster, &format!("--interval 50ms {options}"));
            backup.wait_for_text("wrote a base");
            let revision = set(&cluster, "1");
            stop(backup);
            revision
        };
        let (old, old_keys) = (back_up(""), bucket.keys());
        let new = back_up("--new-base");
        bucket.set_archived(&old_keys);
        archive.command(&cluster, "list", "").expect_text(0, "is in an archive tier");
        archive.command(&cluster, "verify", "").expect_text(0, "all other files are intact");
        let extract =
            |options: &str| archive.command(&cluster, "extract", &format!("- {options} >x"));
        extract("").expect_text(0, &format!("revision  {new}"));
        // The second base has the same revision, but not the one before it.
        let before = format!("--rev {}", old - 1);
        extract(&before).expect_text(6, &old_keys[0]).expect_text(6, "rehydrate");
        bucket.set_archived(&old_keys[1..]);
        extract(&before).expect_text(6, "/parts/");
        bucket.set_archived(&[]);
        extract(&before).expect_code(0);

        // Without any readable base, the backup starts with a new one.
        let mut keys = bucket.keys();
        keys.remove(keys.iter().rposition(|key| key.starts_with("log/")).unwrap());
        bucket.set_archived(&keys);
        archive.command(&cluster, "verify", "").expect_text(6, "the latest state needs it");
        let backup = archive.run(&cluster, "--interval 50ms --keep 1s");
        backup.wait_for_text("wrote a base");
        eventually("the archived files to expire", LIMIT, || {
            (!bucket.keys().iter().any(|key| keys.contains(key))).then_some(())
        });
        archive.command(&cluster, "verify", "").expect_text(0, "all files are intact");
    }
}

#[test]
fn an_unreadable_base_does_not_hide_that_the_archive_is_encrypted() {
    let (cluster, bucket) = (started(1), Bucket::in_memory());
    let (offline, damaged) = (archive_in(&bucket), Archive::directory("archive"));
    for archive in [&offline, &damaged] {
        let backup = archive.run(&cluster, &format!("--recipient {PUBLIC_KEY}"));
        backup.wait_for_text("wrote a base");
        stop(backup);
    }
    bucket.set_archived(&bucket.keys()[..1]);
    cluster.sh("truncate -s 9 archive/bases/*").expect_code(0);
    for archive in [offline, damaged] {
        archive.command(&cluster, "run", "--new-base").expect_text(2, "--recipient is missing");
    }
}

#[test]
fn a_backup_works_in_a_bucket_that_refuses_deletes() {
    let cluster = started(1);
    for mut bucket in [Bucket::in_memory(), Bucket::google(&cluster), Bucket::azure()] {
        bucket.set_fault(&cluster, Fault::RefusesDeletes);
        let archive = archive_in(&bucket);
        let regular = archive.run(&cluster, "--interval 300ms --keep 1s");
        regular.wait_for_text("wrote a base");
        let first = bucket.keys().remove(0);
        let new_base = || {
            archive.command(&cluster, "run", "--new-base").expect_text(0, "running backup wrote");
        };
        for _ in 0..2 {
            archive.command(&cluster, "run", "").expect_text(6, "another backup is writing");
            new_base();
        }
        regular.wait_for_text("expired files stay");
        wait_for_revision(&cluster, &archive, set(&cluster, "1"));
        archive.command(&cluster, "verify", "").expect_code(0);
        assert!(bucket.keys().contains(&first));

        bucket.set_fault(&cluster, Fault::None);
        new_base();
        eventually("the first base to be deleted", LIMIT, || {
            (!bucket.keys().contains(&first)).then_some(())
        });
        stop(regular);
    }
}

#[test]
fn the_responses_of_a_gateway_are_not_missing_or_damaged_files() {
    let cluster = started(1);
    for mut bucket in [Bucket::in_memory(), Bucket::azure()] {
        bucket.set_fault(&cluster, Fault::Gateway);
        let archive = archive_in(&bucket);
        let backup = archive.run(&cluster, "--interval 50ms");
        backup.wait_for_text("wrote a base");
        let revision = set(&cluster, "1");
        stop(backup);
        archive
            .command(&cluster, "verify", "")
            .expect_output(&format!("to        revision {revision}"));
    }
}

#[test]
fn an_upload_may_take_longer_than_a_server_may_be_silent() {
    let (cluster, mut bucket) = (started(1), Bucket::in_memory());
    let archive = archive_in(&bucket);
    let backup = archive.run(&cluster, "--interval 1h");
    backup.wait_for_text("wrote a base");
    stop(backup);
    // The next segment has all three values, and takes 18 seconds.
    let mut revision = 0;
    for _ in 0..3 {
        let random = RandomState::new();
        let words = (0..900_000 / 8).flat_map(|it| random.hash_one(it).to_le_bytes());
        write(&cluster, "value", Vec::from_iter(words));
        revision = set(&cluster, "--file value");
    }
    bucket.set_fault(&cluster, Fault::SlowLink);
    let backup = archive.run(&cluster, "--interval 1s");
    wait_for_revision(&cluster, &archive, revision);
    assert!(!backup.stderr.lines().iter().any(|line| line.contains("no response")));
}

#[test]
fn a_skewed_clock_is_named() {
    let (cluster, mut bucket) = (started(1), Bucket::in_memory());
    bucket.set_fault(&cluster, Fault::SkewedClock);
    let refused =
        archive_in(&bucket).command(&cluster, "list", "").expect_text(1, "clocks of this machine");
    assert!(!refused.stderr.contains("credentials"));
}
