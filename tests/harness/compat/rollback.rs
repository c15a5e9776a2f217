//! An upgrade that is undone. One member holds the feature level while all run the new program, so
//! the old program must read everything that the new one has written: the log, value files,
//! checkpoints and the archive of a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::archive;
use super::record_features::ok;
use super::traffic::PATIENCE;
use crate::cluster::{Cluster, Settings, eventually};

const LIMIT: Duration = Duration::from_secs(120);
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];

/// Files of 512 KiB and no cache, so that nearly every read needs a file.
const SMALL_FILES: &str =
    "[raft]\nsnapshot_every = \"1MiB\"\n[wal]\nsegment = \"5MiB\"\n[limits]\ncache = \"0B\"\n";

const KEYS: u64 = 160;
const VALUE_BYTES: usize = 20_000;

/// A cluster, and the keys that it must have.
struct Site {
    cluster: Cluster,
    expected: BTreeMap<String, String>,
    round: u64,
}

/// Text without spaces that compresses to about half, and differs for each number.
pub(super) fn value(number: u64, bytes: usize) -> String {
    let next = |it: &u64| Some(it.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let words = std::iter::successors(Some(number), next).skip(2).take(bytes / 8);
    words.map(|word| format!("{:08x}", word >> 32)).collect()
}

/// A hold below the level of a young cluster must not make the old servers refuse its member. That
/// member has no snapshot, so it has applied nothing when it starts.
pub(super) fn check_late_hold(old: &Path, new: &Path) {
    let mut cluster = Cluster::started(&old.to_string_lossy(), 3);
    ok(&cluster, "set a 1");
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s1").stop();
    cluster.server_mut("s1").hold_level(Some(1));
    cluster.use_program(&new.to_string_lossy());
    cluster.start("s1");
    ok(&cluster, "set a 2");
    cluster.wait_until_caught_up("s1", LIMIT);
    eprintln!("a hold below the level of the cluster does not exclude its server");
}

/// Upgrades a cluster with a hold, returns to the old program, and then upgrades without a hold.
/// Each program comes with the feature level that it supports.
pub(super) fn check((old, old_level): (&Path, u32), (new, new_level): (&Path, u32)) {
    let extra = SMALL_FILES.to_owned();
    let mut cluster =
        Cluster::with(&old.to_string_lossy(), &Settings { extra, ..Default::default() });
    cluster.set_variable("KVCTL_TIMEOUT", PATIENCE);
    cluster.start_all();
    let mut site = Site { cluster, expected: BTreeMap::new(), round: 0 };
    site.write(|_| true);
    site.verify();
    let first_files = site.value_files();

    site.cluster.server_mut("s1").hold_level(Some(old_level));
    site.restart_all(new);
    for leader in SERVERS {
        site.cluster.transfer_leadership(leader);
        site.write(|number| number % 8 == 1);
    }
    site.collect_garbage(&first_files);
    let status = eventually("a status", LIMIT, || site.cluster.status());
    assert_eq!(status["feature_level"], old_level);
    assert_eq!(status["feature_level_held_by"], json!(["s1"]));
    site.verify();
    eprintln!("all servers run the new program, and s1 holds level {old_level}");

    // The variable is still set, and the old program must ignore it.
    site.restart_all(old);
    site.verify();
    eprintln!("all servers run the old program again, and have every key");

    site.cluster.server_mut("s1").hold_level(None);
    site.restart_all(new);
    eventually("the feature level of the new program", LIMIT, || {
        let status = site.cluster.status()?;
        (status["feature_level"] == new_level && status["feature_level_held_by"] == json!([]))
            .then_some(())
    });
    site.verify();
    eprintln!("all servers run the new program at level {new_level}, and have every key");

    fs::remove_dir_all(site.cluster.directory().join("archive")).expect("it is there");
    archive::run_until_current(&site.cluster, &old.to_string_lossy(), "");
    site.write(|number| number % 8 == 2);
    archive::run_until_current(&site.cluster, &old.to_string_lossy(), "");
    site.verify();
    eprintln!("the old program still writes an archive, and the new one restores it");
}

impl Site {
    /// Gives new values to the selected keys.
    fn write(&mut self, selects: impl Fn(u64) -> bool) {
        self.round += 1;
        let mut lines = String::new();
        for number in (0..KEYS).filter(|number| selects(*number)) {
            let (key, value) =
                (format!("k/{number:03}"), value(self.round * KEYS + number, VALUE_BYTES));
            lines += &format!("{}\n", json!({ "key": key, "value": value }));
            self.expected.insert(key, value);
        }
        self.cluster.kvctl_with_input(&["import", "-", "--yes"], lines.as_bytes()).expect_code(0);
    }

    /// Restarts one server after the other with a program, and writes while each is down.
    fn restart_all(&mut self, program: &Path) {
        self.cluster.use_program(&program.to_string_lossy());
        for id in SERVERS {
            match id {
                "s2" => self.cluster.server_mut(id).kill(),
                _ => drop(self.cluster.server_mut(id).stop()),
            }
            self.cluster.leader();
            self.write(|number| number % 16 == 3);
            self.cluster.start(id);
            self.cluster.wait_until_caught_up(id, LIMIT);
        }
    }

    /// The value files of each server, once it has flushed most values.
    fn value_files(&self) -> [BTreeSet<OsString>; 3] {
        SERVERS.map(|id| {
            let files = || self.cluster.server(id).value_files();
            eventually("value files", LIMIT, || Some(files()).filter(|files| files.len() >= 4))
        })
    }

    /// Replaces three quarters of the values, and waits until each server has removed two of its
    /// first files. Those still have the other values, so only a garbage collection can do that.
    fn collect_garbage(&mut self, first_files: &[BTreeSet<OsString>; 3]) {
        ok(&self.cluster, "del k/004");
        self.expected.remove("k/004");
        self.write(|number| number % 4 != 0);
        let status = eventually("a status", LIMIT, || self.cluster.status());
        ok(&self.cluster, &format!("compact {} --yes", status["revision"]));
        for (id, first) in SERVERS.into_iter().zip(first_files) {
            eventually("a garbage collection", LIMIT, || {
                let files = self.cluster.server(id).value_files();
                (first.difference(&files).count() >= 2).then_some(())
            });
        }
    }

    /// Checks the keys of each server, and those of the archive after continuing it.
    fn verify(&self) {
        let Site { cluster, expected, .. } = self;
        let check = |source: &str, lines: &str| {
            let entries = lines.lines().map(|line| {
                let entry: Value = serde_json::from_str(line).expect("a line is JSON");
                let [key, value] = ["key", "value"].map(|it| entry[it].as_str().map(str::to_owned));
                key.zip(value).expect("an entry has a key and a value")
            });
            assert!(BTreeMap::from_iter(entries) == *expected, "{source} has other keys or values");
        };
        for id in SERVERS {
            cluster.wait_until_caught_up(id, LIMIT);
            let list = ["get", "--prefix", "k/", "--stale", "-o", "jsonl", "--timeout", PATIENCE];
            check(id, &cluster.kvctl_at(cluster.server(id).address(), &list).expect_code(0).stdout);
            // A server that cannot read its own files would get them again from the others.
            let events = cluster.server(id).events().lines();
            let damage = events.iter().find(|line| line.contains("damaged"));
            assert_eq!(damage, None, "{id} could not read its data");
        }
        archive::catch_up(cluster, "");
        cluster.kvctl(&["backup", "verify", "archive"]).expect_code(0);
        cluster.kvctl(&["backup", "extract", "archive", "extracted"]).expect_code(0);
        let shown = cluster.kvctl(&["snapshot", "show", "extracted"]).expect_code(0);
        check("the archive", &shown.stdout);
        fs::remove_file(cluster.directory().join("extracted")).expect("it is there");
    }
}
