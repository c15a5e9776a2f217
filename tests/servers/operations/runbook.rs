//! Runs the procedures of `docs/operating` as the pages show them, on clusters with
//! TLS and auth, and checks their outcome. `tests/harness/transcript.rs` describes the format of
//! examples.

mod writer;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tidy::repository;
use verify::runbook::{Site, sections};

use crate::http_cluster::PROGRAM as KVCTL;
use writer::while_writing;

/// Sections whose steps cannot be run as they are written, and the suites that cover them.
const COVERED_ELSEWHERE: &[(&str, &str)] = &[
    ("Debian package", "tests/interop/suites/package"),
    ("Release archive", "tests/interop/suites/package"),
    ("Containers", "tests/interop/suites/manifests"),
    ("Kubernetes", "tests/interop/suites/manifests"),
    ("Slow disks and links", "tests/system/stalls/diagnosis.rs"),
    ("Prefix quotas", "tests/servers/operations/clients.rs"),
    ("Audit log", "tests/servers/operations/clients.rs"),
    ("Scheduled backups", "tests/interop/suites/package"),
    ("Back up continuously", "tests/servers/backup/archive.rs"),
    ("Back up to an object store", "tests/interop/suites/backup-clouds"),
    ("Restore a Kubernetes namespace", "tests/interop/suites/kubernetes-backup"),
    ("Undo a mistake", "tests/servers/backup/revert.rs"),
    ("Change a member's address", "tests/servers/moved.rs"),
    ("Standby with etcd's flags", "tests/servers/migration/standby.rs"),
    ("Data mismatch", "tests/servers/mismatch.rs"),
    ("Hold the feature level", "tests/harness/compat/rollback.rs"),
    ("Downgrade", "tests/harness/compat/upgrade.rs"),
];

#[test]
fn every_procedure_has_a_test() {
    let tests = concat!(include_str!("runbook.rs"), include_str!("../../harness/runbook.rs"));
    for section in sections() {
        let title = &section.title;
        let is_run =
            ["follow", "section"].iter().any(|it| tests.contains(&format!("{it}({title:?})")));
        let (skipped, runnable): (Vec<_>, Vec<_>) =
            section.blocks.iter().partition(|block| block.marker.starts_with("not run: "));
        assert!(is_run || runnable.is_empty(), "no test follows `{title}`");
        let suite = COVERED_ELSEWHERE.iter().find(|(covered, _)| covered == title);
        let is_covered = suite.is_some_and(|(_, path)| repository().join(path).exists());
        let needs_suite = section.has_numbered_steps || !is_run && !skipped.is_empty();
        assert!(is_covered || !needs_suite, "no suite covers `{title}`");
    }
}

/// Checks that the cluster consists of these servers and hosts, and that each has all the data.
#[track_caller]
fn expect_members(site: &Site, expected: &[(&str, u8)]) {
    let list = site.wait_for_code("kvctl member list -o json", 0).json();
    let member = |it: &Value| format!("{} {}", it["id"], it["address"]);
    let mut members: Vec<_> = list["members"].as_array().unwrap().iter().map(member).collect();
    members.sort();
    let member =
        |(id, host): &(&str, u8)| site.localize(&format!("{id:?} \"10.0.0.{host}:10000\""));
    assert_eq!(members, expected.iter().map(member).collect::<Vec<_>>());
    for (_, host) in expected {
        assert_eq!(
            site.ok(&format!("kvctl -e 10.0.0.{host}:10000 get --stale app/port")),
            "8081\n"
        );
    }
}

const ORIGINAL: [(&str, u8); 3] = [("s1", 1), ("s2", 2), ("s3", 3)];

/// The process IDs of the three servers.
fn processes(site: &Site) -> [String; 3] {
    [1, 2, 3].map(|host| fs::read_to_string(site.machine(host).join("pid")).unwrap().trim().into())
}

fn crash(site: &Site, host: u8) {
    site.ok(&format!("ssh 10.0.0.{host} systemctl kill --signal=KILL kvctl"));
}

#[test]
fn a_rolling_restart_fails_no_write_and_never_stops_a_second_server() {
    let site = Site::deployed(KVCTL);
    site.follow("Check a cluster");
    let before = processes(&site);
    while_writing(&site, || {
        site.follow("Transfer leadership");
        site.ok("kvctl health --wait");
        site.follow("Rolling restart");
    });
    let after = processes(&site);
    assert!(before.iter().zip(&after).all(|(before, after)| before != after));

    // The loop stops at a server that does not start, and does not begin while that one is down.
    site.ok("ssh 10.0.0.1 'echo mistake >> /etc/kvctl/cluster.toml'; kvctl health --wait");
    assert!(site.fail_to_follow("Rolling restart").contains("cluster.toml"));
    site.ok("sh push.sh s1 10.0.0.1; kvctl set app/port 8081");
    assert!(site.fail_to_follow("Rolling restart").contains("degraded"));
    assert_eq!(processes(&site)[1..], after[1..]);
}

/// `UPGRADE_FROM` can name the program of an earlier version that supports TLS.
#[test]
fn an_upgrade_fails_no_write() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let new = directory.path().join("kvctl");
    // A link is impossible if the static program is mounted over the one under test.
    assert!(Command::new("cp").arg(KVCTL).arg(&new).status().unwrap().success());
    let site =
        Site::new(KVCTL, &std::env::var_os("UPGRADE_FROM").map_or(KVCTL.into(), PathBuf::from));
    site.deploy("");
    fs::write(site.workstation().join("kvctl.deb"), new.to_str().unwrap()).unwrap();
    // The procedure must also work if the server that it makes the leader already is the leader.
    site.ok("kvctl leader transfer s3 || kvctl leader show");
    while_writing(&site, || site.follow("Upgrade"));
    for process in processes(&site) {
        let program = fs::read_link(format!("/proc/{process}/exe")).unwrap();
        assert_eq!(program, new.canonicalize().unwrap());
    }
    site.ok("kvctl snapshot verify before-upgrade.snapshot");
}

#[test]
fn members_are_added_removed_and_replaced_without_a_failed_write() {
    let site = Site::deployed(KVCTL);
    while_writing(&site, || {
        site.follow("Replace a member");
        assert_eq!(site.ok("ssh 10.0.0.3 ls /var/lib/kvctl").lines().count(), 2);
        expect_members(&site, &ORIGINAL);
        site.follow("Add a member");
        expect_members(&site, &[("s1", 1), ("s2", 2), ("s3", 3), ("s4", 4)]);
        site.follow("Remove a member");
        site.ok("kvctl health --wait");
        expect_members(&site, &ORIGINAL);
    });
}

#[test]
fn a_lost_machine_is_replaced_without_a_failed_write() {
    let site = Site::deployed(KVCTL);
    while_writing(&site, || {
        crash(&site, 3);
        site.follow("Replace a machine");
    });
    expect_members(&site, &[("s1", 1), ("s2", 2), ("s3", 4)]);
}

#[test]
fn a_restore_returns_to_the_backup_and_keeps_auth() {
    let site = Site::deployed(KVCTL);
    site.follow("Back up a cluster");
    site.follow("Export and import keys");
    site.ok("kvctl del app/port; kvctl set later 1");
    site.follow("Restore a cluster");
    expect_members(&site, &ORIGINAL);
    site.sh("kvctl get later").expect_code(4);
    assert_eq!(site.ok("kvctl auth status"), "auth is enabled\n");
}

#[test]
fn the_commands_that_a_restore_prints_keep_the_http_address_and_tls() {
    let site = Site::new(KVCTL, KVCTL.as_ref());
    let backup = repository().join("tests/compat/2da1591/saved/saved.snapshot");
    fs::copy(backup, site.workstation().join("backup")).unwrap();
    let restore =
        |data| site.ok(&format!("kvctl snapshot restore backup --id s1 --force --data {data}"));
    let printed = restore("default");
    assert!(printed.contains("--addr 127.0.0.1:10001 --http 127.0.0.1:2380\n"), "{printed}");

    let config = "cluster = 'a'\nserver = [{ id = 's1', addr = 'kv1.invalid:10000' }]\n";
    fs::write(site.workstation().join("kv.toml"), config).unwrap();
    let printed = restore("plaintext");
    assert!(printed.contains("--insecure") && printed.contains("--http HOST:PORT"), "{printed}");
    site.ok("kvctl cert init >> kv.toml");
    assert!(!restore("tls").contains("--insecure"));
}

#[test]
fn a_quorum_returns_after_a_crash_and_is_recovered_after_a_loss() {
    let site = Site::deployed(KVCTL);
    site.follow("Inspect and repair a log");
    site.ok("kvctl health --wait");
    (2..=3).for_each(|host| crash(&site, host));
    site.sh("kvctl health").expect_code(17);
    site.follow("No leader");
    site.ok("ssh 10.0.0.2 systemctl start kvctl");
    site.follow("Unreachable member");

    // The disk of s2 is lost. s3 is down, and comes back with its old directory.
    site.ok("kvctl set last 1; kvctl -e 10.0.0.1:10000 get last");
    (2..=3).for_each(|host| crash(&site, host));
    site.ok("ssh 10.0.0.2 rm -r /var/lib/kvctl/s2; ssh 10.0.0.2 systemctl start kvctl");
    site.follow("Recovery from quorum loss");
    expect_members(&site, &ORIGINAL);
    assert_eq!(site.ok("kvctl get last"), "1\n");
}

#[test]
fn a_standby_takes_over_and_both_sites_report_each_other_until_the_return() {
    let site = Site::deployed(KVCTL);
    let status = |host: u8| format!("kvctl -e 10.0.0.{host}:10000 status 2>&1 | grep");
    site.follow("Set up a standby");
    site.wait_for_code("kvctl -e 10.0.0.4:10000 get --stale app/port", 0);
    (1..=3).for_each(|host| crash(&site, host));
    site.follow("Fail over to the standby");
    site.ok("kvctl -e 10.0.0.4:10000 set new 1");

    // The old site starts although it was shut out.
    site.ok("for n in 1 2 3; do ssh 10.0.0.$n systemctl start kvctl; done");
    site.ok("kvctl -e 10.0.0.1:10000 set old 1");
    site.wait_for_code(&format!("{} 'another cluster.* runs on s4'", status(1)), 0);
    site.wait_for_code(&format!("{} 'another cluster.* runs on s1, s2, s3'", status(4)), 0);
    for host in 1..=4 {
        site.wait_for_code(&format!("ssh 10.0.0.{host} grep other-cluster journal"), 0);
    }

    site.follow("Return to the first site");
    expect_members(&site, &[("s1", 1), ("s2", 2), ("s3", 3), ("s4", 4)]);
    site.ok("kvctl member list | grep 's4.*learner'");
    assert_eq!(site.ok("kvctl get --prefix '' --keys-only"), "app/port\nnew\n");
    site.wait_for_code(&format!("{} 'another cluster'", status(1)), 1);
}

/// `tests/system/full_disk.rs` follows "Full disk" on file systems that are full, which needs root.
#[test]
fn writes_resume_after_a_delete_and_after_the_quota_is_raised() {
    let site = Site::new(KVCTL, KVCTL.as_ref());
    site.deploy("[limits]\nquota = '64KiB'\n");
    let fill = || {
        site.ok("for n in 1 2; do kvctl set old/$n $(printf %040000d 0); done");
        site.sh("kvctl set new 1").expect_text(6, "quota");
    };
    fill();
    site.wait_for_code("kvctl health | grep '^degraded.*quota'", 0);
    site.follow("Full disk");
    site.ok("kvctl set new 1; kvctl del new");

    fill();
    site.ok("sed -i -e '\\,^\\[limits],d' -e '\\,^quota,d' kv.toml");
    site.follow("Raise the quota");
    site.ok("for n in 1 3; do kvctl leader transfer s$n; kvctl set new/$n 1; done");
}

#[test]
fn a_prefix_moves_to_a_second_cluster() {
    let (site, second) = (Site::deployed(KVCTL), Site::deployed(KVCTL));
    symlink(second.workstation(), site.workstation().join("jobs")).unwrap();
    site.ok("kvctl set jobs/1 queued");
    site.follow("Outgrowing a cluster");
    assert_eq!(second.ok("kvctl get jobs/1"), "queued\n");
    assert_eq!(site.ok("kvctl get --prefix '' --keys-only"), "app/port\n");
}
