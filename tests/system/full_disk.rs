//! All servers' disks are full, by their own data or by somebody else's. Deletes work, the space
//! comes back with them, and nothing that was acknowledged is lost.
//!
//! The file systems take root to mount; without it these tests are shown as ignored.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use verify::cluster::{Cluster, Run, Settings, eventually};
use verify::http::base64;
use verify::mount::{Mount, cannot_mount};
use verify::trials::{Trial, trial};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);

pub(crate) fn trials() -> Vec<Trial> {
    let mount = cannot_mount();
    vec![
        trial(
            "full_disk::disks_that_the_keys_have_filled_are_freed_by_deleting_keys",
            mount,
            full_of_keys,
        ),
        trial(
            "full_disk::disks_that_others_have_filled_take_deletes_and_let_the_log_go",
            mount,
            full_of_other_files,
        ),
        trial(
            "full_disk::a_disk_that_another_program_has_filled_keeps_its_history",
            mount,
            keeps_the_history,
        ),
        trial("full_disk::deletes_of_30_megabytes_end_the_refusal_of_writes", mount, || {
            resumes_after_deleting(150)
        }),
        trial("full_disk::deletes_of_a_small_store_end_the_refusal_of_writes", mount, || {
            resumes_after_deleting(15)
        }),
        trial(
            "full_disk::the_procedure_of_the_runbook_frees_full_disks",
            mount,
            follow_the_runbook,
        ),
    ]
}

/// Three servers, each on a disk of its own of the same size. The mounts come second, so that
/// the caller drops them before the cluster removes its directory.
fn with_small_disks(size: &str) -> (Cluster, Vec<Mount>) {
    let extra = "[raft]\nsnapshot_every = \"4MiB\"\n[wal]\nsegment = \"4MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    let mounts = cluster.servers().iter().map(|it| Mount::of_size(it.data(), size)).collect();
    cluster.start_all();
    cluster.leader();
    (cluster, mounts)
}

const VALUE_BYTES: usize = 200 << 10;

/// Text that hardly compresses, and differs for each number.
fn value(number: usize) -> Vec<u8> {
    let mut rng = Random::new(number as u64);
    let words = (0..VALUE_BYTES * 3 / 4 / 8).map(|_| rng.below(u64::MAX).to_le_bytes());
    base64(Vec::from_iter(words.flatten())).into_bytes()
}

/// Writes keys until a majority says that its disks are full, and says how many were acknowledged.
/// The other disk may never fill then. A refused write must not have happened.
fn fill_with_keys(cluster: &Cluster, prefix: &str) -> (usize, Run) {
    let (mut number, start) = (0, Instant::now());
    loop {
        assert!(start.elapsed() < 2 * LIMIT, "the disks are not full after {number} keys");
        let key = format!("{prefix}{number:04}");
        let run = cluster.kvctl_with_input(&["set", &key, "-"], &value(number));
        if run.code == Some(0) {
            number += 1;
            continue;
        }
        assert_eq!(run.code, Some(6), "it is refused, not unknown: {run:?}");
        assert!(run.stderr.contains("no space"), "{}", run.stderr);
        cluster.kvctl(&["get", &key]).expect_code(4);
        let told = cluster.kvctl(&["status"]).expect_code(0);
        let told = format!("{}{}", told.stdout, told.stderr);
        if told.matches("no space").count() > cluster.servers().len() / 2 {
            return (number, run);
        }
    }
}

fn check_keys(cluster: &Cluster, prefix: &str, numbers: std::ops::Range<usize>) {
    for number in numbers {
        let key = format!("{prefix}{number:04}");
        let run = cluster.kvctl(&["get", &key]).expect_code(0);
        assert_eq!(run.stdout.trim_end().as_bytes(), value(number), "{key}");
    }
}

/// Files of snapshots by what they are, in all directories.
fn unfinished(cluster: &Cluster) -> BTreeMap<String, u64> {
    let listed = cluster.servers().iter().flat_map(|server| {
        let files = fs::read_dir(server.data().join("snapshots")).expect("there is a directory");
        files.flatten().map(|file| {
            let name = format!("{}/{}", server.id(), file.file_name().to_string_lossy());
            (name, file.metadata().map_or(0, |about| about.len()))
        })
    });
    listed
        .filter(|(name, _)| name.ends_with(".writing") && !name.ends_with("/next.writing"))
        .collect()
}

/// A server may be writing a file at any moment, but does not leave one behind.
fn expect_no_unfinished_files(cluster: &Cluster) {
    eventually("no unfinished files", LIMIT, || unfinished(cluster).is_empty().then_some(()));
}

fn set_works(cluster: &Cluster) -> Option<()> {
    let run = cluster.kvctl_with_input(&["set", "after", "-"], &value(0));
    (run.code == Some(0)).then_some(())
}

fn full_of_keys() {
    let (mut cluster, _mounts) = with_small_disks("48m");
    let (written, refusal) = fill_with_keys(&cluster, "key-");
    println!("{written} keys of {VALUE_BYTES} bytes; then: {}", refusal.stderr);
    assert!(refusal.stderr.contains("kvctl del"), "{}", refusal.stderr);
    expect_no_unfinished_files(&cluster);
    cluster.kvctl(&["txn", "--text", "if version(key-0000) = 1 then get key-0000"]).expect_code(0);

    // They start as full as they were, and still take deletes.
    cluster.kill_all();
    cluster.start_all();
    cluster.leader();
    for number in 0..written / 2 {
        cluster.kvctl(&["del", &format!("key-{number:04}")]).expect_code(0);
    }
    // A released log segment can admit a few writes before the history is compacted.
    eventually("the deleted keys' space to be used again", LIMIT, || {
        let mut events = cluster.servers().iter().flat_map(|server| server.events().lines());
        let is_compacted = events.any(|line| line.contains("disk-compaction"));
        set_works(&cluster).filter(|()| is_compacted)
    });
    check_keys(&cluster, "key-", written / 2..written);
    expect_no_unfinished_files(&cluster);
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
}

fn full_of_other_files() {
    let (mut cluster, mounts) = with_small_disks("64m");
    cluster.kvctl_with_input(&["set", "kept", "-"], &value(1)).expect_code(0);
    // The space for the next snapshot is held before anybody takes it.
    eventually("space to be held", LIMIT, || {
        let held = |it: &verify::cluster::Server| it.data().join("snapshots/next.writing").exists();
        cluster.servers().iter().all(held).then_some(())
    });
    mounts.iter().for_each(Mount::fill);
    let leader = cluster.leader();
    cluster.server(&leader).events().wait_for_event("warning", LIMIT);
    let (written, refusal) = fill_with_keys(&cluster, "key-");
    println!("{written} keys of {VALUE_BYTES} bytes; then: {}", refusal.stderr);
    // What the log lets go of is taken at once by whoever fills the disk.
    mounts.iter().for_each(Mount::fill);
    cluster.kvctl(&["del", "--prefix", "key-"]).expect_code(0);
    cluster.kvctl(&["get", "kept"]).expect_code(0);
    mounts.iter().for_each(Mount::clear);
    eventually("writes to work again", LIMIT, || set_works(&cluster));
    cluster.wait_until_level(LIMIT);
    expect_no_unfinished_files(&cluster);
    cluster.kill_all();
}

fn keeps_the_history() {
    let (cluster, mounts) = with_small_disks("64m");
    for value in ["one", "two"] {
        cluster.kvctl(&["set", "key", value]).expect_code(0);
    }
    cluster.kvctl(&["set", "tiny", "abc"]).expect_code(0);
    mounts.iter().for_each(Mount::fill);
    let (written, _) = fill_with_keys(&cluster, "key-");
    cluster.kvctl(&["del", "tiny"]).expect_code(0);
    // No event marks that the leader has decided against a compaction. It decides after 2 seconds.
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(cluster.kvctl(&["get", "key", "--rev", "2"]).expect_code(0).stdout, "one\n");

    cluster.kvctl(&["del", "--prefix", "key-"]).expect_code(0);
    mounts.iter().for_each(Mount::clear);
    eventually(&format!("writes after {written} keys"), LIMIT, || set_works(&cluster));
}

/// A single server with the default settings, on a disk that stays filled by another program.
fn resumes_after_deleting(value_count: usize) {
    let mut cluster = Cluster::with(KVCTL, &Settings { servers: 1, ..Settings::default() });
    let mount = Mount::of_size(cluster.server("s1").data(), "300m");
    cluster.start_all();
    cluster.wait_until_level(LIMIT);
    for (key, value) in [("key", "one"), ("key", "two"), ("tiny", "abc")] {
        cluster.kvctl(&["set", key, value]).expect_code(0);
    }
    for number in 0..value_count {
        let key = format!("old/{number}");
        cluster.kvctl_with_input(&["set", &key, "-"], &value(number)).expect_code(0);
    }
    mount.fill();
    fill_with_keys(&cluster, "old/more-");
    cluster.kvctl(&["del", "tiny"]).expect_code(0);
    // No event marks that the leader has decided against a compaction. It decides after 2 seconds.
    std::thread::sleep(Duration::from_secs(4));
    assert_eq!(cluster.kvctl(&["get", "key", "--rev", "2"]).expect_code(0).stdout, "one\n");

    cluster.kvctl(&["del", "--prefix", "old/", "--yes"]).expect_code(0);
    eventually("writes to resume", LIMIT, || set_works(&cluster));
    cluster.kill_all();
    cluster.start_all();
    assert_eq!(cluster.kvctl(&["get", "key", "--timeout", "60s"]).expect_code(0).stdout, "two\n");
}

fn follow_the_runbook() {
    let site = verify::runbook::Site::new(KVCTL, KVCTL.as_ref());
    let data = |host| site.machine(host).join("var/lib/kvctl");
    let _mounts = [1, 2, 3].map(|host| Mount::of_size(&data(host), "32m"));
    site.deploy("");
    // More values than fit on the disks.
    for number in 0..300 {
        let file = site.workstation().join(format!("value{number}"));
        fs::write(file, value(number)).expect("a file can be written");
    }
    let fill = "n=1; while kvctl -q set old/$n - < value$n; do n=$((n + 1)); done";
    site.sh(fill).expect_text(0, "no space");
    site.follow("Full disk");
    site.ok("kvctl set new - < value0; kvctl get app/port");
}
