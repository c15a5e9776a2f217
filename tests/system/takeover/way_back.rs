//! One member from etcd to kvctl, behind the fence, and back through a backup of its directory.

use rustix::process::Signal;
use serde_json::Value;

use super::{Site, end};

const SAVE: &str = "kvctl snapshot save back.db --data m0 --format etcd";

pub(super) fn run() {
    let mut site = Site::new(2);
    let [peer, _] = site.addresses[0];
    site.extra[0] = format!("--wal-dir wal --initial-cluster m0=http://{peer}");
    site.extra[1] = "--initial-cluster-state existing".to_owned();
    let mut etcd = site.start("etcd", 0);
    let first = site.put(0, "first");
    site.start("kvctl etcd", 1).wait_for_text("does not speak etcd's peer protocol");
    end(&mut etcd, Signal::TERM);
    site.sh(SAVE).expect_text(6, "use m0/member/snap/db as the backup");

    let mut server = site.start("kvctl etcd", 0);
    server.wait_for_text("member/snap/db and member/wal now exist");
    let last = site.put(0, "last");
    site.sh(&format!("kvctl -e {peer} quota set k --keys 1 --timeout 60s")).expect_code(0);
    site.sh(SAVE).expect_text(6, "kvctl -e ADDRESS snapshot save back.db --format etcd");
    end(&mut server, Signal::KILL);

    let files = || site.sh("find m0 wal | sort; find m0 wal -type f | sort | xargs cksum").stdout;
    let before = files();
    let log = site.run("etcd --logger zap", 0).expect_text(2, "member/snap/db").stderr;
    assert!(!log.contains("fatal"), "{log}");
    site.run("kvctl etcd --check", 0).expect_output("belongs to kvctl already");
    site.sh(SAVE).expect_code(0);
    assert_eq!(files(), before);

    // tar drops the socket. etcd then creates a database, but still does not start.
    site.sh("rm m0/member/snap/db").expect_code(0);
    site.run("etcd", 0).expect_text(1, "file not found");
    site.run("kvctl etcd", 0).expect_text(1, "move `snap` and `wal` out of `member`");
    site.sh("rm -r m0/member/snap/db m0/member/kvctl").expect_code(0);
    site.run("kvctl etcd", 0).expect_text(1, "has lost its identity file");

    let restore = format!(
        "rm -r m0 wal && etcdctl snapshot restore back.db --data-dir m0 --wal-dir wal --name m0 \
         --initial-cluster m0=http://{peer} --initial-advertise-peer-urls http://{peer}"
    );
    site.sh(&restore).expect_code(0);
    let mut etcd = site.start("etcd", 0);
    assert_eq!(site.expect(0, &Value::Null, "last")["revision"], last["revision"]);
    site.expect(0, &first["revision"], "first");

    // etcd ignores the prefix quota, and keeps it for the next takeover.
    end(&mut etcd, Signal::TERM);
    let server = site.start("kvctl etcd", 0);
    server.wait_for_text("ready to serve");
    let write = format!("kvctl -e {peer} set key2 1 --timeout 60s");
    site.sh(&write).expect_text(6, "quota of the prefix k");
}

/// Two members have taken over and stored a write, and the third one still runs etcd.
pub(super) fn as_printed() {
    let mut site = Site::new(3);
    site.extra[1] = "--wal-dir 'the log'".to_owned();
    let mut members = site.start_etcd();
    site.put(0, "value");
    for (number, member) in members.iter_mut().enumerate().take(2) {
        end(member, Signal::KILL);
        *member = site.start("kvctl etcd", number);
    }
    members[0].wait_for_text("ready to serve");
    let last = site.put(0, "last");
    members.iter_mut().for_each(|member| end(member, Signal::KILL));
    site.start("kvctl etcd", 0).wait_for_text("which prints the way back to etcd");

    let commands = |member, step: &str| {
        let printed =
            site.run("kvctl etcd --unfence", member).expect_text(1, "has finished").stderr;
        let lines = printed.lines().skip_while(|line| !line.trim_start().starts_with(step)).skip(1);
        Vec::from_iter(lines.take_while(|line| line.starts_with("    "))).join("\n")
    };
    let saved = (0..2).map(|member| {
        let save = format!("{} -o json && mv back.db {member}.db", commands(member, "2."));
        let saved = site.sh(&save).expect_code(0).json();
        (saved["term"].as_u64().unwrap(), saved["index"].as_u64().unwrap(), member)
    });
    site.sh(&format!("mv {}.db back.db", saved.max().unwrap().2)).expect_code(0);
    let restores = [commands(0, "4."), commands(1, "4.")];
    let (data, url) = (site.path("m2"), site.addresses[2][0]);
    let shared = restores[0].split_once('\n').unwrap().1;
    let third = format!("data={} name=m2 url=http://{url}\n{shared}", data.display());
    restores.iter().chain([&third]).for_each(|restore| drop(site.sh(restore).expect_code(0)));

    let _etcd = site.start_etcd();
    for member in 0..3 {
        assert_eq!(site.expect(member, &Value::Null, "last")["revision"], last["revision"]);
    }
}

/// Patroni rejects a member whose term is lower than one that it has seen with the same cluster ID.
pub(super) fn term() {
    let site = Site::new(1);
    let ([peer, client], mut etcd) = (site.addresses[0], site.start_etcd());
    site.put(0, "value");
    site.sh(&format!("etcdctl --endpoints {client} snapshot save saved.db")).expect_code(0);
    for _ in 0..3 {
        end(&mut etcd[0], Signal::TERM);
        etcd = site.start_etcd();
    }
    let before = site.put(0, "later");
    end(&mut etcd[0], Signal::TERM);
    let restore = format!(
        "rm -r m0 && etcdctl snapshot restore saved.db --data-dir m0 --name m0 \
         --initial-cluster m0=http://{peer} --initial-advertise-peer-urls http://{peer}"
    );
    site.sh(&restore).expect_code(0);
    let server = site.start("kvctl etcd", 0);
    server.wait_for_text("ready to serve");
    let after = site.expect(0, &Value::Null, "value");
    let term = |header: &Value| header["raft_term"].as_str().unwrap().parse::<u64>().unwrap();
    assert_eq!(after["cluster_id"], before["cluster_id"]);
    assert!(term(&after) > term(&before), "{after} follows {before}");
}
