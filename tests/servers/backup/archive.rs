//! `kvctl backup`: times, keys, gaps, retention, and what it refuses.

use std::io::{BufRead, BufReader, Write};
use std::{fs, thread};

use rustix::process::Signal;
use serde_json::Value;
use verify::cluster::{Background, Cluster, Listener, Run, Settings, eventually, free_addresses};

use super::bucket::{Bucket, Fault};
use super::{KVCTL, LIMIT, sh_in, started, write};

/// A test vector of age's specification, and another key.
pub(super) const PUBLIC_KEY: &str =
    "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const PRIVATE_KEY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
const OTHER_KEY: &str =
    "AGE-SECRET-KEY-1LQ9NHERRLWJ5CPFG9U4KL3N409K58JQH87U9KRMHVN0FTVATTZJSZFEDSY";

pub(super) struct Archive {
    variables: String,
    destination: String,
}

impl Archive {
    pub(super) fn directory(destination: &str) -> Archive {
        Archive { variables: String::new(), destination: destination.to_owned() }
    }

    pub(super) fn in_bucket(bucket: &Bucket, destination: &str) -> Archive {
        Archive { variables: bucket.variables(), destination: destination.to_owned() }
    }

    pub(super) fn line(&self, command: &str, options: &str) -> String {
        format!("{} kvctl backup {command} {} {options}", self.variables, self.destination)
    }

    pub(super) fn command(&self, cluster: &Cluster, command: &str, options: &str) -> Run {
        cluster.sh(&self.line(command, options))
    }

    pub(super) fn run(&self, cluster: &Cluster, options: &str) -> Background {
        cluster.background(&self.line("run", options))
    }
}

/// Returns the ranges of `backup list`.
pub(super) fn wait_for_revision(cluster: &Cluster, archive: &Archive, revision: u64) -> Vec<Value> {
    eventually("the archive to reach a revision", LIMIT, || {
        let listed = archive.command(cluster, "list", "-o json");
        let ranges = serde_json::from_str::<Value>(&listed.stdout).ok()?["ranges"].take();
        let ranges = ranges.as_array()?.clone();
        (ranges.last()?["to"]["revision"].as_u64()? >= revision).then_some(ranges)
    })
}

/// A running backup that has its first base.
pub(super) fn backing_up(cluster: &Cluster, options: &str) -> (Archive, Background) {
    let archive = Archive::directory("archive");
    let backup = archive.run(cluster, &format!("--interval 50ms {options}"));
    backup.wait_for_text("wrote a base");
    (archive, backup)
}

pub(super) fn stop(mut backup: Background) {
    backup.signal(Signal::TERM);
    assert_eq!(backup.wait(), Some(0));
}

fn files(cluster: &Cluster, directory: &str) -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(cluster.directory().join("archive").join(directory)).unwrap();
    let mut paths = Vec::from_iter(entries.map(|it| it.unwrap().path()));
    paths.sort();
    paths
}

#[test]
fn a_time_selects_the_state_before_a_mistake_in_both_formats() {
    let cluster = started(1);
    let (archive, backup) = backing_up(&cluster, "");
    cluster.sh("kvctl set a 1 && kvctl user add ana --no-password").expect_code(0);
    // The archive proves that this time has passed before the next write.
    let covered = || wait_for_revision(&cluster, &archive, 2)[0]["to"]["time"].clone();
    stop(backup);
    let time = covered().as_str().unwrap().to_owned();
    let backup = archive.run(&cluster, "");
    backup.wait_for_text("continuing after revision 2");
    cluster.sh("kvctl user delete ana --yes && kvctl del a").expect_code(0);
    // A stop writes what is pending, without waiting for the interval.
    stop(backup);
    for format in ["kvctl", "etcd"] {
        let line = format!("TZ=XYZ-2 kvctl backup extract archive {format}.db --format {format}");
        let printed = cluster.sh(&format!("{line} --time {time}")).expect_output("revision  2");
        assert!(printed.stdout.contains(" XYZ\n"), "{}", printed.stdout);
        cluster.sh(&format!("kvctl snapshot show {format}.db")).expect_output("\"value\":\"1\"");
        cluster.sh(&line).expect_text(6, "already exists");
    }
    cluster.sh("kvctl snapshot inspect etcd.db -o json").expect_output("\"users\": 1");
    cluster
        .sh("kvctl backup extract archive - | kvctl snapshot inspect -")
        .expect_output("keys      0");
    let extract = |options| archive.command(&cluster, "extract", &format!("x {options}"));
    extract("--rev 4").expect_text(6, "use --rev 3");
    extract("--time '1h ago'").expect_text(13, "before the start of the archive");
    extract("--time '2099-01-01 9:00'").expect_text(6, "is in the future");
    archive.command(&cluster, "extract", "now.db --time now").expect_output("revision  3");
    let in_no_zone =
        |time| cluster.sh(&format!("TZ=No/Zone kvctl backup extract archive x --time {time}"));
    in_no_zone("'1h ago'").expect_text(13, "before the start of the archive");
    in_no_zone("'2099-01-01 9:00'").expect_text(2, "names no time zone");
    extract("--time soon").expect_text(2, "10m ago");
    cluster.sh("kvctl backup list nothing").expect_text(4, "there is no archive at nothing");
}

#[test]
fn a_wrong_key_and_a_damaged_file_name_the_last_restorable_revision() {
    let cluster = started(1);
    cluster.sh("kvctl set a plain-text-of-the-base").expect_code(0);
    let (archive, backup) = backing_up(&cluster, &format!("--recipient {PUBLIC_KEY}"));
    cluster.sh("kvctl set b plain-text-of-the-log").expect_code(0);
    wait_for_revision(&cluster, &archive, 3);
    let intact = files(&cluster, "log").len();
    cluster.sh("kvctl set c 3").expect_code(0);
    wait_for_revision(&cluster, &archive, 4);
    stop(backup);
    archive.command(&cluster, "run", "").expect_text(2, "--recipient is missing");
    cluster.sh("grep -r plain-text archive").expect_code(1);
    write(&cluster, "key", format!("\u{feff}# created: today\r\n\r\n{PRIVATE_KEY} \r\n"));
    write(&cluster, "other", OTHER_KEY);
    let extract = |options: &str| archive.command(&cluster, "extract", &format!("- {options} >x"));
    let last = "with the right key, the last restorable revision is 4";
    extract("").expect_text(2, "--identity FILE").expect_text(2, last);
    extract("--identity other").expect_text(2, "can decrypt").expect_text(2, last);
    extract("--identity kv.toml").expect_text(2, "not a file of private age keys");
    write(&cluster, "public", format!("# a comment\n{PUBLIC_KEY}\n"));
    extract("--identity public").expect_text(2, "line 2 is a public key");
    write(&cluster, "short", &PRIVATE_KEY[..60]);
    let refused = extract("--identity short").expect_text(2, "line 1 is a truncated");
    assert!(!refused.stderr.contains(&PRIVATE_KEY[..30]));
    extract("--identity other --identity key").expect_text(0, "keys      3");
    archive.command(&cluster, "verify", "").expect_text(0, "only the checksums");
    archive.command(&cluster, "verify", "--identity other").expect_text(2, last);
    let refused = archive.command(&cluster, "run", &format!("--recipient {PRIVATE_KEY}"));
    assert!(!refused.expect_text(2, "not a public age key").stderr.contains(PRIVATE_KEY));

    let path = &files(&cluster, "log")[intact];
    let mut content = fs::read(path).unwrap();
    content[100] ^= 1;
    for damaged in [Some(&content[..]), Some(&content[..100]), None] {
        damaged.map_or_else(|| fs::remove_file(path), |it| fs::write(path, it)).unwrap();
        let name = path.file_name().unwrap().to_str().unwrap();
        extract("--identity key").expect_text(10, name).expect_text(10, "use --rev 3");
        extract("--identity key --rev 3").expect_text(0, "keys      2");
        archive.command(&cluster, "verify", "").expect_text(10, "last restorable revision is 3");
    }
    let (_, _backup) = backing_up(&cluster, &format!("--recipient {PUBLIC_KEY} --new-base"));
    extract("--identity key").expect_text(0, "keys      3");
}

#[test]
fn a_backup_that_was_down_too_long_records_a_gap_and_old_files_expire() {
    let extra = "[raft]\nsnapshot_every = \"64KiB\"\n[wal]\nsegment = \"8MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { servers: 1, extra, parent: None });
    cluster.start_all();
    let (archive, backup) = backing_up(&cluster, "");
    cluster.sh("kvctl set a 1").expect_code(0);
    stop(backup);
    write(&cluster, "lines", "{\"key\":\"k\",\"value\":\"v\"}\n".repeat(5));
    write(&cluster, "value", [b'x'; 100_000]);
    let fill = |cluster: &Cluster| {
        let seen = cluster.server("s1").events().lines().len();
        eventually("snapshots", LIMIT, || {
            cluster.sh("kvctl set large --file value && kvctl import lines --yes").expect_code(0);
            let lines = cluster.server("s1").events().lines().split_off(seen);
            (lines.iter().filter(|it| it.contains("\"event\":\"snapshot\"")).count() > 2)
                .then_some(())
        });
        cluster.sh("kvctl set b 2 -o json").json()["revision"].as_u64().unwrap()
    };
    // The server keeps its log for a backup that restarts.
    let revision = fill(&cluster);
    let backup = archive.run(&cluster, "--interval 50ms");
    assert_eq!(wait_for_revision(&cluster, &archive, revision).len(), 1);
    stop(backup);

    cluster.kill_all();
    cluster.start_all();
    let after_gap = fill(&cluster);
    let (_, backup) = backing_up(&cluster, "");
    backup.wait_for_text(&format!("no longer has the changes after revision {revision} "));
    assert_eq!(wait_for_revision(&cluster, &archive, after_gap).len(), 2);
    let extract = |rev: u64| archive.command(&cluster, "extract", &format!("- --rev {rev} >x"));
    extract(revision + 1).expect_text(13, "in a gap").expect_text(13, &format!("--rev {revision}"));
    extract(2).expect_code(0);
    archive.command(&cluster, "verify", "").expect_output("gap ");
    let history = |options| cluster.sh(&format!("kvctl -q history a --from archive {options}"));
    assert!(history(String::new()).expect_text(13, "has a gap").stdout.starts_with("put\t2\ta"));
    history(format!("--rev {}", after_gap + 1)).expect_code(0);
    stop(backup);

    let _backup = archive.run(&cluster, "--interval 50ms --keep 1s");
    let is_of_old_chain = |path: &std::path::PathBuf| path.to_string_lossy().contains("/000001-");
    eventually("old files to expire", LIMIT, || {
        (!files(&cluster, "log").iter().any(is_of_old_chain)).then_some(())
    });
    assert_eq!(files(&cluster, "bases").len(), 1);
    assert!(
        !files(&cluster, "parts")
            .iter()
            .any(|it| it.to_string_lossy().contains("-000001-0000000000-"))
    );
    extract(2).expect_text(13, "before the start");
    extract(after_gap).expect_code(0);
    archive.command(&cluster, "verify", "").expect_code(0);
}

#[test]
fn a_manual_run_gets_a_base_from_the_regular_backup_and_leaves_it_running() {
    let (cluster, bucket) = (started(1), Bucket::in_memory());
    for archive in [Archive::directory("archive"), Archive::in_bucket(&bucket, "s3://backups")] {
        let options = format!("--interval 50ms --keep 30d --recipient {PUBLIC_KEY}");
        let regular = archive.run(&cluster, &options);
        regular.wait_for_text("wrote a base");
        archive.command(&cluster, "run", "").expect_text(6, "another backup is writing");
        for option in ["--keep 1d", "--no-encryption"] {
            let refused = archive.command(&cluster, "run", &format!("--new-base {option}"));
            refused.expect_text(6, "does not use this --");
        }
        archive
            .command(&cluster, "run", "--new-base")
            .expect_text(0, "running backup wrote a base");
        let revision = cluster.sh("kvctl set a 1 -o json").json()["revision"].as_u64().unwrap();
        let ranges = wait_for_revision(&cluster, &archive, revision);
        assert_eq!(ranges[0]["bases"].as_array().unwrap().len(), 2);
        archive.command(&cluster, "list", "").expect_output("keep      30d");
        stop(regular);
    }
}

#[test]
fn two_manual_runs_wait_for_one_slow_base() {
    let cluster = started(1);
    let (archive, regular) = backing_up(&cluster, "");
    regular.signal(Signal::STOP);
    let mut manual = [(); 2].map(|()| archive.run(&cluster, "--new-base"));
    manual.iter().for_each(|it| drop(it.wait_for_text("waiting up to")));
    cluster.server("s1").pause();
    regular.signal(Signal::CONT);
    manual.iter().for_each(|it| drop(it.wait_for_text("to write a base")));
    cluster.server("s1").resume();
    assert_eq!(manual.each_mut().map(Background::wait), [Some(0); 2]);
    stop(regular);
}

#[test]
fn a_run_without_keep_uses_the_retention_of_the_archive() {
    let cluster = started(1);
    let (archive, backup) = backing_up(&cluster, "--keep 1s");
    let first = files(&cluster, "bases").remove(0);
    // It is killed, so its successor gets no response and takes over.
    drop(backup);
    let backup = archive.run(&cluster, "--interval 50ms");
    backup.wait_for_text("continuing after");
    stop(backup);
    let (_, backup) = backing_up(&cluster, "--new-base");
    eventually("the first base to expire", LIMIT, || (!first.exists()).then_some(()));
    stop(backup);
    let (_, backup) = backing_up(&cluster, "--new-base --keep 30d");
    stop(backup);
    archive.run(&cluster, "").wait_for_text("keeping the last 30d");
}

#[test]
fn a_writer_that_does_not_respond_is_taken_over_and_another_history_is_refused() {
    let mut cluster = started(1);
    cluster.server_mut("s1").stop();
    let data = cluster.server("s1").data().display().to_string();
    cluster.sh(&format!("cp -a {data} old")).expect_code(0);
    cluster.start_all();
    let (archive, mut loser) = backing_up(&cluster, "");
    loser.signal(Signal::STOP);
    let mut winner = archive.run(&cluster, "--interval 50ms");
    winner.wait_for_text("continuing after");
    loser.signal(Signal::CONT);
    cluster.sh("kvctl set a 1").expect_code(0);
    assert_eq!(loser.wait(), Some(6));
    loser.wait_for_text("run only one");
    wait_for_revision(&cluster, &archive, 2);

    cluster.kill_all();
    cluster.sh(&format!("rm -r {data} && mv old {data}")).expect_code(0);
    cluster.start_all();
    cluster.sh("kvctl set a 2 && kvctl set a 3").expect_code(0);
    assert_eq!(winner.wait(), Some(6));
    winner.wait_for_text("the cluster lacks changes that the archive has");

    cluster.kill_all();
    cluster.server("s1").wipe();
    cluster.start_all();
    archive.command(&cluster, "run", "").expect_text(6, "archive of another cluster");
    cluster.sh("kvctl backup extract archive - | kvctl snapshot show -").expect_output(":\"1\"");
}

#[test]
fn the_age_grows_while_the_storage_is_down() {
    let (cluster, mut bucket) = (started(1), Bucket::in_memory());
    let (archive, address) = (Archive::in_bucket(&bucket, "s3://backups"), free_addresses(1)[0]);
    let backup = archive.run(&cluster, &format!("--interval 50ms --metrics {address}"));
    backup.wait_for_text("wrote a base");
    let metric = |name: &str| -> f64 {
        let text = verify::http::Gateway { address }.get("/metrics").1;
        let name = format!("kvctl_backup_{name} ");
        text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
    };
    bucket.set_fault(&cluster, Fault::Down);
    cluster.sh("kvctl set a 1").expect_code(0);
    backup.wait_for_text("retrying");
    assert!(metric("age_seconds") >= 2.0 && metric("storage_errors_total") > 0.0);
    assert_eq!(metric("revision"), 1.0);
    bucket.set_fault(&cluster, Fault::None);
    eventually("the archive to be current", LIMIT, || {
        (metric("age_seconds") < 2.0 && metric("revision") == 2.0).then_some(())
    });
}

#[test]
fn an_unusable_storage_is_reported_at_the_start() {
    let (cluster, mut bucket) = (started(1), Bucket::in_memory());
    let run = |bucket: &Bucket, to| Archive::in_bucket(bucket, to).command(&cluster, "run", "");
    run(&bucket, "s3://other/a").expect_text(1, "NoSuchBucket");
    bucket.set_fault(&cluster, Fault::IgnoresConditions);
    run(&bucket, "s3://backups/a").expect_text(2, "ignores conditional writes");
    bucket.set_fault(&cluster, Fault::RejectsConditions);
    run(&bucket, "s3://backups/b").expect_text(1, "does not support conditional writes");
    bucket.set_fault(&cluster, Fault::Maintenance);
    run(&bucket, "s3://backups/b").expect_text(1, "not a complete list of objects");
    bucket.set_fault(&cluster, Fault::ReadOnly);
    run(&bucket, "s3://backups/b").expect_text(1, "AccessDenied");
    let line = format!("{} AWS_SECRET_ACCESS_KEY= kvctl backup list s3://b", bucket.variables());
    cluster.sh(&line).expect_text(2, "no credentials");
    cluster.sh("kvctl backup run kv.toml").expect_text(1, "Not a directory");
}

#[test]
fn a_backup_continues_if_the_storage_refuses_requests_for_missing_objects() {
    let (cluster, mut bucket) = (started(1), Bucket::in_memory());
    bucket.set_fault(&cluster, Fault::HidesMissing);
    let archive = Archive::in_bucket(&bucket, "s3://backups");
    let backup = archive.run(&cluster, "--interval 50ms");
    backup.wait_for_text("wrote a base");
    bucket.set_fault(&cluster, Fault::ExpiredToken);
    cluster.sh("kvctl set a 1").expect_code(0);
    backup.wait_for_text("/log/");
    backup.wait_for_text("/requests");
    let printed = backup.wait_for_text("ExpiredToken; renew the credentials");
    assert!(!printed.contains("Bad Request"), "{printed}");
    bucket.set_fault(&cluster, Fault::HidesMissing);
    wait_for_revision(&cluster, &archive, 2);
    archive.command(&cluster, "run", "--new-base").expect_text(0, "running backup wrote a base");
}

#[test]
fn a_versioned_bucket_gets_a_warning() {
    let (cluster, mut bucket) = (started(1), Bucket::in_memory());
    bucket.set_fault(&cluster, Fault::Versioned);
    let backup = Archive::in_bucket(&bucket, "s3://backups").run(&cluster, "");
    backup.wait_for_text("--keep frees no space");
}

#[test]
fn a_backup_of_etcd_says_that_it_needs_kvctl() {
    // Like etcd, it waits for the end of a line.
    let etcd = Listener::serve(free_addresses(1)[0], |stream| {
        thread::spawn(move || {
            let mut lines = BufReader::new(&stream).split(b'\n').map_while(Result::ok);
            if lines.any(|line| line.starts_with(b"GET /version")) {
                let _ = (&stream).write_all(b"HTTP/1.0 200 OK\r\n\r\n{\"etcdserver\":\"3.7.4\"}");
            }
        });
    });
    let (address, directory) = (etcd.as_ref().unwrap().address(), tempfile::tempdir().unwrap());
    let line = format!("kvctl --endpoints {address} backup run archive");
    sh_in(directory.path(), &line)
        .expect_text(3, "is etcd")
        .expect_text(3, "etcdctl snapshot save");
}
