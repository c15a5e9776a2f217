//! `DATA/member` is the whole state of a member, as in etcd.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use verify::cluster::Reserved;
use verify::compat::kept;
use verify::compat::replay::kept_at;

use super::machine::{Machine, member};

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names =
        Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
    names.sort();
    names
}

#[test]
fn member_is_deleted_copied_and_restored_as_a_whole() {
    let (machine, (peer, flags)) = (Machine::new(), member("s1"));
    let path = |name| machine.path().join(name);
    let kvctl = |line: &str| machine.kvctl(&format!("-e {peer} --timeout 60s {line}"));
    let has_key = |extra: &str| {
        let server = machine.start(&format!("{flags} {extra}")).ready();
        let keys = kvctl("export --skip-leased").expect_code(0).stdout;
        server.stop();
        keys.contains("value")
    };
    let server = machine.start(&format!("KVCTL_HOLD_FEATURE_LEVEL=4 {flags}")).ready();
    kvctl("set key value").expect_code(0);
    kvctl("snapshot save backup").expect_code(0);
    server.stop();
    assert_eq!(names(&path("s1.etcd")), ["member"]);
    assert!(path("s1.etcd/member/snap").is_file(), "an earlier release must be able to start");
    let server = machine.start(&flags);
    server.story("fence-exchanged");
    server.stop();
    assert_eq!(names(&path("s1.etcd/member/snap")), ["README.kvctl", "db"]);
    machine
        .kvctl("snapshot inspect s1.etcd/member/snap/db")
        .expect_text(1, "--data s1.etcd/member");

    fs::create_dir(path("copy")).unwrap();
    fs::rename(path("s1.etcd/member"), path("copy/member")).unwrap();
    assert!(!has_key("") && has_key("--data-dir=copy"));
    for data in ["copy", "copy/member", "copy/member/kvctl"] {
        machine.kvctl(&format!("wal verify --data {data}")).expect_code(0);
    }

    let restore = format!("snapshot restore backup --name s1 --addr {peer}");
    machine.kvctl(&restore).expect_text(6, "not empty");
    machine.kvctl(&format!("{restore} --data-dir restored")).expect_code(0);
    assert_eq!(names(&path("restored/member")), ["kvctl", "snap"]);
    fs::remove_dir_all(path("s1.etcd/member")).unwrap();
    fs::rename(path("restored/member"), path("s1.etcd/member")).unwrap();
    assert!(has_key(""));
    fs::remove_dir_all(path("copy/member/kvctl")).unwrap();
    assert!(!has_key("--data-dir=copy"), "the fence is not a database to take over");

    // This is what `rm -rf member/*` leaves, or a mount point.
    fs::remove_dir_all(path("s1.etcd/member")).unwrap();
    fs::create_dir(path("s1.etcd/member")).unwrap();
    assert!(!has_key("--wal-dir=s1.etcd/member/wal") && !has_key("--wal-dir=s1.etcd/member/wal"));
}

/// The flags of s1 in a fixture whose servers listened on `host`.
fn flags_at(host: Ipv4Addr) -> String {
    format!(
        "--name s1 --data-dir s1 --listen-peer-urls http://{host}:10000 --listen-client-urls \
         http://{host}:10100 --advertise-client-urls http://{host}:10100"
    )
}

fn with_fixture(name: &str) -> (Machine, Ipv4Addr, Reserved) {
    let (machine, fixture) = (Machine::new(), kept_at("3e2dbf6c", name));
    kept::restore(&fixture, machine.path());
    let steps = fs::read_to_string(fixture.join("steps.txt")).unwrap();
    let host = steps.split(' ').nth(1).unwrap().parse().unwrap();
    (machine, host, Reserved::wait_for(host))
}

#[test]
fn a_flat_directory_stays_in_place_while_a_rollback_is_possible() {
    let (machine, host, _reserved) = with_fixture("reservations");
    // The other members are down, so the feature level cannot rise.
    let server = machine.start(&flags_at(host));
    server.story("listening");
    server.stop();
    let names = names(&machine.path().join("s1"));
    assert!(names.contains(&"identity".into()) && !names.contains(&"member".into()), "{names:?}");
}

#[test]
fn a_flat_directory_moves_at_the_stop_or_after_a_kill_at_any_step() {
    const FILES: [&str; 5] = ["identity", "boots", "founding", "log", "snapshots"];
    for killed_after in [None].into_iter().chain((0..=FILES.len()).map(Some)) {
        let (machine, host, _reserved) = with_fixture("converted");
        let data = machine.path().join("s1");
        let kvctl = |line| {
            let options = format!("-e {host}:10000 --timeout 60s --user root:toor");
            machine.kvctl(&format!("{options} {line}")).expect_code(0).stdout
        };
        let server = machine.start(&flags_at(host)).ready();
        server.story("data-move-due");
        server.story("fence-exchanged");
        kvctl("set last write");
        let keys = kvctl("export --skip-leased");
        match killed_after {
            None => server.stop(),
            Some(_) => drop(server),
        }
        assert_eq!(names(&data) == ["member"], killed_after.is_none());
        for name in &FILES[..killed_after.unwrap_or(0)] {
            fs::rename(data.join(name), data.join("member/kvctl").join(name)).unwrap();
        }
        let _server = machine.start(&flags_at(host)).ready();
        assert!(kvctl("export --skip-leased") == keys && keys.contains("third"));
        assert_eq!(names(&data), ["member"]);
    }
}
