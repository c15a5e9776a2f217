//! Each member writes the large values once, and before the pause if it was prepared.

use std::os::unix::fs::MetadataExt;

use wal::sim_disk::Random;

use super::*;

fn value(number: u64) -> String {
    let mut random = Random::new(number);
    (0..2000).map(|_| format!("{:016x}", random.draw())).collect()
}

fn put(site: &Site, member: usize, key: u64, number: u64) -> Value {
    let request = json!({"key": base64(key.to_string()), "value": base64(value(number))});
    site.call(member, "/v3/kv/put", &request)["header"]["revision"].take()
}

fn get(site: &Site, member: usize, key: u64) -> Value {
    let request = json!({"key": base64(key.to_string())});
    site.call(member, "/v3/kv/range", &request)["kvs"][0]["value"].clone()
}

/// The inodes of the value files in a directory.
fn value_files(site: &Site, directory: &str) -> Vec<u64> {
    let entries = fs::read_dir(site.path(directory)).unwrap().flatten();
    let files = entries.filter(|it| it.path().extension().is_some_and(|it| it == "data"));
    files.map(|it| it.metadata().unwrap().ino()).collect()
}

pub(super) fn prepared() {
    let site = Site::new(1);
    let mut etcd = site.start_etcd();
    (0..10).for_each(|key| drop(put(&site, 0, key, key)));
    eventually("etcd to commit its database", LIMIT, || {
        let prepared = site.run("rm -rf m0/member/values; kvctl etcd --prepare", 0).expect_code(0);
        prepared.stdout.starts_with("prepared 312.5 KiB").then_some(())
    });
    site.call(0, "/v3/kv/deleterange", &json!({"key": base64("0")}));
    let revision = put(&site, 0, 1, 100);
    site.call(0, "/v3/kv/compaction", &json!({"revision": revision, "physical": true}));
    end(&mut etcd[0], Signal::TERM);
    site.sh("mv m0 etcd").expect_code(0);
    let overwrite =
        |name| format!("echo x | dd conv=notrunc bs=1 seek=150 of=$(ls {name} | head -1)");
    for (damage, is_reused) in [
        ("true".to_owned(), true),
        (overwrite("*.data"), false),
        (overwrite("catalog") + " && truncate -s -600 catalog", false),
        ("rm *.data".to_owned(), false),
    ] {
        site.sh(&format!("rm -rf m0 && cp -a etcd m0 && cd m0/member/values && {damage}"))
            .expect_code(0);
        let mut server = site.start("kvctl etcd", 0);
        let text = if is_reused { "KiB were prepared" } else { "; 0 bytes were prepared" };
        server.wait_for_text(text);
        server.wait_for_text("ready to serve");
        end(&mut server, Signal::KILL);
        site.sh("rm -r m0/member/etcd && ! test -e m0/member/values").expect_code(0);
        let _server = site.start("kvctl etcd", 0);
        assert_eq!(get(&site, 0, 0), Value::Null);
        assert_eq!(get(&site, 0, 1), base64(value(100)));
        (2..10).for_each(|key| assert_eq!(get(&site, 0, key), base64(value(key))));
    }
}

pub(super) fn shared() {
    let site = Site::new(3);
    let mut members = site.start_etcd();
    (0..10).for_each(|key| drop(put(&site, 0, key, key)));
    // A member that returns to etcd gives the space back.
    for _ in 0..2 {
        end(&mut members[0], Signal::TERM);
        assert!(!site.path("m0/member/values").exists());
        members[0] = site.start("kvctl etcd", 0);
        members[0].wait_for_text("are relayed");
    }
    let own = value_files(&site, "m0/member/values");
    put(&site, 1, 10, 10);
    for member in [1, 2] {
        end(&mut members[member], Signal::TERM);
        members[member] = site.start("kvctl etcd", member);
        members[member].wait_for_text("ready to serve");
    }
    // The one new value is too small for a file of its own.
    assert!(!own.is_empty() && value_files(&site, "m0/member/kvctl/snapshots") == own);
    site.sh("rm -r m?/member/etcd").expect_code(0);
    for member in 0..3 {
        (0..=10).for_each(|key| assert_eq!(get(&site, member, key), base64(value(key))));
    }
}
