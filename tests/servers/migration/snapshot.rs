//! `kvctl snapshot` with files that etcd wrote. `snapshots/create` says how they were made.

use std::fs;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use tempfile::TempDir;
use verify::cluster::{Background, Run, free_addresses, run, shell_command};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(50);

const OLD: &[u8] = include_bytes!("snapshots/etcd-3.4.db");
const NEW: &[u8] = include_bytes!("snapshots/etcd-3.7.db");
/// Each snapshot, and what etcd returned for all keys.
const FIXTURES: [(&[u8], &str); 2] = [
    (OLD, include_str!("snapshots/etcd-3.4.json")),
    (NEW, include_str!("snapshots/etcd-3.7.json")),
];
/// Five keys at feature level 0, saved by the first release.
const RELEASED: &[u8] = include_bytes!("../../compat/45441be/alone/saved.snapshot");

const PAGE_BYTES: usize = 4096;
const ROOT: &str = "--user root:toor";

/// A directory with a snapshot in the file `backup`.
struct Site(TempDir);

impl Site {
    fn with(snapshot: &[u8]) -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        fs::write(site.0.path().join("backup"), snapshot).unwrap();
        site
    }

    fn sh(&self, line: &str) -> Run {
        run(shell_command(KVCTL, self.0.path(), line), &[""; 0], b"")
    }

    fn restore(&self, options: &str) -> Value {
        self.sh(&format!("kvctl snapshot restore backup -o json {options}")).expect_code(0).json()
    }

    fn start(&self, command: &Value) -> Background {
        let server = Background::start(KVCTL, self.0.path(), command.as_str().unwrap());
        server.stderr.wait_for_event("listening", LIMIT);
        server
    }

    /// Checks that every command fails with these words, and that nothing is created.
    fn assert_refused(&self, file: &str, code: i32, words: &str) {
        let address = free_addresses(1)[0];
        let restore = format!("restore --id s1 --data restored --addr {address}");
        for command in ["verify", "inspect", "show", &restore] {
            let done = self.sh(&format!("kvctl snapshot {command} {file}"));
            assert_eq!(done.expect_text(code, words).stdout, "", "{command}");
        }
        assert!(!self.0.path().join("restored").exists());
    }
}

/// Key, value, create revision, mod revision, version and lease.
type Row = (Vec<u8>, Vec<u8>, [Value; 4]);

fn base64(field: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(field.as_str().unwrap_or_default()).unwrap()
}

fn row(key: Vec<u8>, value: Vec<u8>, it: &Value) -> Row {
    (
        key,
        value,
        ["create_revision", "mod_revision", "version", "lease"].map(|name| it[name].clone()),
    )
}

fn rows_of_etcd(response: &Value) -> Vec<Row> {
    let keys = response["kvs"].as_array().unwrap().iter();
    keys.map(|it| row(base64(&it["key"]), base64(&it["value"]), it)).collect()
}

fn rows_of_kvctl(run: Run) -> Vec<Row> {
    let parse = |line| {
        let it: Value = serde_json::from_str(line).unwrap();
        let hex = it["key_hex"].as_str().unwrap_or_default();
        let hex = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
        let key = it["key"].as_str().map_or_else(|| hex.map(Result::unwrap).collect(), Vec::from);
        row(key, it["value"].as_str().map_or_else(|| base64(&it["value_b64"]), Vec::from), &it)
    };
    run.expect_code(0).stdout.lines().map(parse).collect()
}

/// A snapshot without its checksum, like a copy of `member/snap/db`.
fn database(snapshot: &[u8]) -> Vec<u8> {
    snapshot[..snapshot.len() - 32].to_vec()
}

/// The database of etcd 3.7, with every occurrence of some bytes replaced.
fn replaced(old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut file = database(NEW);
    let found: Vec<usize> = (0..file.len()).filter(|at| file[*at..].starts_with(old)).collect();
    assert!(!found.is_empty(), "{old:?}");
    found.into_iter().for_each(|at| file[at..at + old.len()].copy_from_slice(new));
    file
}

#[test]
fn a_restored_server_has_the_keys_leases_and_users_of_etcd() {
    for (snapshot, response) in FIXTURES {
        let (site, address) = (Site::with(snapshot), free_addresses(1)[0]);
        let response: Value = serde_json::from_str(response).unwrap();
        let (expected, saved) = (rows_of_etcd(&response), &response["revision"]);
        assert_eq!(rows_of_kvctl(site.sh("kvctl snapshot show backup")), expected);
        let report = site.restore(&format!("--id s1 --data restored --addr {address}"));
        assert_eq!((&report["saved_revision"], &report["source"]), (saved, &"etcd".into()));
        let _server = site.start(&report["start"]);
        let kvctl = |arguments: &str| site.sh(&format!("kvctl -e {address} {arguments}"));

        assert_eq!(rows_of_kvctl(kvctl(&format!("{ROOT} show -o jsonl"))), expected);
        kvctl(&format!("{ROOT} get app/a --rev {saved}")).expect_text(13, "compacted");
        kvctl("get app/a").expect_code(14);
        kvctl("--user ana:wrong get app/a").expect_code(14);
        kvctl("--user certificate:any get app/a").expect_code(14);
        assert_eq!(kvctl("--user ana:secret get app/a").stdout, "second\n");
        kvctl("--user ana:secret set app/a third").expect_code(15);
        kvctl("--user ana:secret get large").expect_code(15);
        let lease = expected.iter().find_map(|row| row.2[3].as_str()).unwrap();
        kvctl(&format!("{ROOT} lease revoke {lease}")).expect_code(0);
        kvctl(&format!("{ROOT} get leased")).expect_code(4);
    }
}

#[test]
fn a_snapshot_is_recognized_in_a_pipe_and_summarized() {
    let site = Site::with(NEW);
    let summary = site.sh("cat backup | kvctl snapshot inspect - -o json").expect_code(0).json();
    let fields = ["revision", "keys", "leases", "users", "roles"].map(|name| &summary[name]);
    assert_eq!(fields, [1053, 36, 1, 3, 2].map(Value::from).each_ref());
    assert_eq!(summary["members"][0]["id"], "old");
    let verified = site.sh("kvctl snapshot verify - < backup").expect_code(0);
    assert!(verified.stdout.contains("can restore this etcd snapshot: 36 keys"), "{verified:?}");
    assert_eq!(site.sh("kvctl snapshot show backup app/ -o value").stdout, "second\n");
    site.sh("cat backup /dev/zero | kvctl snapshot verify -").expect_text(10, "is longer than");
}

#[test]
fn corrupt_and_foreign_files_are_refused_even_without_the_hash_check() {
    let mut flipped = NEW.to_vec();
    flipped[3 * PAGE_BYTES + 2000] ^= 1;
    let mut cycle = database(NEW);
    let branch = cycle.chunks_mut(PAGE_BYTES).filter(|page| page[8..10] == [1, 0]);
    branch.for_each(|page| page.copy_within(0..8, 24));
    let files = [
        (flipped, "checksum mismatch"),
        (NEW[..5 * PAGE_BYTES].to_vec(), "truncated: 20480 bytes"),
        (NEW[..NEW.len() - 1].to_vec(), "it was truncated, or data was appended"),
        (cycle, "page cycle"),
        (replaced(b"meta", b"metb"), "a bbolt database, but not an etcd snapshot"),
        (replaced(b"authUsers", b"authUsert"), "missing bucket"),
        (replaced(b"authEnabled\x01", b"authEnabled\x03"), "invalid auth setting"),
        (b"\x04\0\0\0\0\0\0\x84\x08\x04\x10\0".to_vec(), "etcd's WAL"),
    ];
    for (file, words) in files {
        Site::with(&file).assert_refused("backup --skip-hash-check", 10, words);
    }
}

#[test]
fn a_file_without_a_checksum_needs_an_option_and_must_not_be_in_use() {
    let site = Site::with(&database(OLD));
    site.assert_refused("backup", 10, "add --skip-hash-check");
    site.assert_refused("backup --skip-hash-check=false", 10, "has no checksum");
    site.sh("mkdir -p etcd/member/snap && cp backup etcd/member/snap/db").expect_code(0);
    site.assert_refused("etcd", 1, "pass etcd/member/snap/db and --skip-hash-check");

    let in_use = fs::File::open(site.0.path().join("etcd/member/snap/db")).unwrap();
    in_use.lock().unwrap();
    site.assert_refused("etcd/member/snap/db --skip-hash-check", 6, "a running etcd");

    let restore = "kvctl snapshot restore backup --skip-hash-check --data-dir etcd --force";
    let refused = site.sh(restore).expect_text(6, "contains etcd's data");
    let advice = refused.stderr.lines().find_map(|line| line.split_once("backup: ")).unwrap().1;
    site.sh(advice).expect_code(0);
    site.sh(restore).expect_text(0, "may lack acknowledged writes");
}

#[test]
fn a_key_whose_lease_is_missing_is_kept_with_a_warning() {
    let mut file = database(NEW);
    // The ID is the last field of the record of `leased`.
    let record = file.windows(7).position(|it| it == b"\x05value\x30").unwrap();
    file[record + 7] ^= 1;
    let (site, address) = (Site::with(&file), free_addresses(1)[0]);
    let report = site.restore(&format!("--skip-hash-check --id s1 --data d --addr {address}"));
    assert_eq!(report["warnings"][0]["kind"], "missing_lease");
    assert_eq!(report["warnings"][0]["examples"][0], "leased");
    let _server = site.start(&report["start"]);
    let kept = rows_of_kvctl(site.sh(&format!("kvctl -e {address} {ROOT} get leased -o jsonl")));
    assert_eq!((&kept[0].1[..], &kept[0].2[3]), (&b"value"[..], &Value::Null));
}

#[test]
fn what_exceeds_a_limit_is_listed_before_anything_is_written() {
    let site = Site::with(&replaced(b"ana", b"an\xff"));
    for command in ["verify", "restore --data-dir restored --force"] {
        let done = site.sh(&format!("kvctl snapshot {command} backup --skip-hash-check"));
        done.expect_text(6, "user or role names that are not 1 to 200 bytes of UTF-8");
    }
    assert!(!site.0.path().join("restored").exists());
}

#[test]
fn the_members_of_the_initial_cluster_join_with_the_printed_commands() {
    let cases = [(NEW, "--name", ROOT, "app/a", "second\n"), (RELEASED, "--id", "", "ana", "6\n")];
    for (snapshot, option, login, key, value) in cases {
        let (site, at) = (Site::with(snapshot), free_addresses(3));
        let list = format!("a=http://{},b=http://{},c=http://{}", at[0], at[1], at[2]);
        let options = format!("{option} a --data-dir a --initial-cluster {list}");
        let report = site.restore(&format!("{options} --initial-cluster-token 'my token'"));
        let command = if option == "--name" { "kvctl etcd " } else { "kvctl serve " };
        assert!(report["start"].as_str().unwrap().starts_with(command), "{report}");

        let _first = site.start(&report["start"]);
        let early = site.sh(&format!("kvctl -e {} {login} get {key} --timeout 1s", at[0]));
        assert!(early.code != Some(0) && early.stdout.is_empty(), "{early:?}");
        let _others = [0, 1].map(|other| site.start(&report["reserved"][other]["start"]));
        let read = site.sh(&format!("kvctl -e {} {login} get {key}", at[2]));
        assert_eq!(read.expect_code(0).stdout, value);

        let again = format!("{option} b --data-dir again --initial-cluster {list}");
        site.sh(&format!(
            "kvctl snapshot restore backup {again} --initial-cluster-token 'my token'"
        ))
        .expect_code(6);
    }
}

#[test]
fn no_restore_reuses_revisions_by_default() {
    for snapshot in [OLD, RELEASED] {
        let site = Site::with(snapshot);
        let all = ["--id s1 --addr 127.0.0.1:1", "--data-dir d", "--name m --mark-compacted"];
        let mut earlier = 1_000_000_000;
        for options in all {
            let revision =
                site.restore(&format!("{options} --force"))["revision"].as_u64().unwrap();
            assert!(revision > earlier, "{options}: {revision}");
            earlier = revision;
        }
    }
}

#[test]
fn with_a_bump_of_zero_the_revision_continues() {
    let site = Site::with(OLD);
    // The first round restores etcd's snapshot, and the others a backup in each format.
    for (saved, address) in (53..).zip(free_addresses(3)) {
        let options = format!("--name m --data-dir {saved} --initial-cluster m=http://{address}");
        let report = site.restore(&format!("{options} --bump-revision 0"));
        assert_eq!(report["revision"], saved);
        let _server = site.start(&report["start"]);
        let kvctl = |arguments: &str| site.sh(&format!("kvctl -e {address} {ROOT} {arguments}"));
        assert_eq!(kvctl(&format!("get app/a --rev {saved}")).stdout, "second\n");
        // Only etcd's format has the history, and the first file is compacted.
        let earlier = kvctl(&format!("get app/a --rev {}", saved - 1));
        earlier.expect_code(if saved == 54 { 0 } else { 13 });
        let written: Value = serde_json::from_str(&kvctl("set new 1 -o json").stdout).unwrap();
        assert_eq!(written["revision"], saved + 1);
        let format = if saved == 53 { "etcd" } else { "kvctl" };
        kvctl(&format!("snapshot save next --format {format} && mv next backup")).expect_code(0);
    }
    let [one, other] = ["one", "other"]
        .map(|name| site.restore(&format!("--name {name} --force --bump-revision 1000")));
    assert_eq!([&one["revision"], &other["revision"]], [1056, 1056]);
    assert_ne!(one["index"], other["index"], "the same log indexes would give the same lease IDs");
    let long = "kvctl snapshot restore backup --name b --force --min-revision 100000000000000";
    assert!(site.sh(long).expect_code(0).stderr.contains("more than 14 digits"));
}

#[test]
fn the_options_of_etcdutl_are_honored_or_refused_with_advice() {
    let site = Site::with(OLD);
    let far = 4_000_000_000_000_000_u64;
    let report = site.restore(&format!("--name m --force --mark-compacted --bump-revision {far}"));
    let fields = ["directory", "address", "cluster"].map(|name| report[name].as_str().unwrap());
    assert_eq!(fields, ["m.etcd", "localhost:2380", "etcd-cluster"]);
    assert_eq!(report["revision"], far + 53);
    for (options, words) in [
        ("", "--id"),
        ("--name n --bump-revision 9000000000000000", "--bump-revision must be at most"),
        ("--name n --data a --data-dir b", "only one of"),
        ("--initial-cluster a=http://h:1", "set --name to one of \"a\""),
        (
            "--name a --initial-cluster a=http://[::1]:1 --addr [::1]:2",
            "lists it at http://[::1]:1",
        ),
        ("--name a --initial-advertise-peer-urls h:1", "must start with http://"),
    ] {
        site.sh(&format!("kvctl snapshot restore backup --force {options}")).expect_text(2, words);
    }
}
