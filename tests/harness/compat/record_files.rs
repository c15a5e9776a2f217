//! The fixtures of feature level 4: value files, a directory after a takeover, and archives. Each
//! function writes one directory and returns the steps that check it.

use std::fs;

use rustix::process::Signal;
use serde_json::json;

use super::archive::catch_up;
use super::record_features::{force_snapshot, ok};
use super::replay::{etcd_flags, look, post, start_with_etcd_flags};
use super::rollback::value;
use crate::cluster::Cluster;
use crate::http::base64;

/// A test vector of age's specification.
const PUBLIC_KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const PRIVATE_KEY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

/// A shell line has created this link to the program.
fn remove_link(cluster: &Cluster) {
    fs::remove_file(cluster.directory().join("kvctl")).expect("it is there");
}

/// Current, replaced and deleted values in the files of a checkpoint, and further ones in the log.
pub(super) fn value_files(_: &str, cluster: &mut Cluster) -> String {
    cluster.start("s1");
    let set = |key: &str, number| ok(cluster, &format!("set {key} {}", value(number, 2000)));
    (0..24).for_each(|number| drop(set(&format!("app/{:02}", number % 20), number)));
    ok(cluster, "del app/04");
    ok(cluster, &format!("set app/leased {} --ttl 10000h", value(24, 300)));
    force_snapshot(cluster);
    assert!(!cluster.server("s1").value_files().is_empty(), "the values are not in files");
    set("app/05", 25);
    ok(cluster, &format!("set app/repetitive {}", "ab".repeat(3500)));
    ok(cluster, &format!("set app/{} 1", "long".repeat(1100)));
    cluster.server_mut("s1").kill();
    format!(
        "{}start s1\nrun show -o json\nlines history app/00 -o jsonl\n\
         run get app/04 --rev 6 -o json\nrun set app/06 1 --if-value {} -o json\n\
         kill s1\nstart s1\nrun get app/06\nrun get app/07\n",
        look("s1"),
        value(6, 2000)
    )
}

/// The directory of etcd 3.4 after a takeover, with the fence and with etcd's own files.
pub(super) fn taken_over(_: &str, cluster: &mut Cluster) -> String {
    let call = |name: &str, request: serde_json::Value| {
        let (status, body) = post(cluster, "-", name, &request.to_string());
        assert_eq!(status, 200, "{name}: {body}");
    };
    let put =
        |key, value: &str| call("kv/put", json!({ "key": base64(key), "value": base64(value) }));
    let mut etcd = cluster.background(&format!("etcd {}", etcd_flags(cluster)));
    etcd.wait_for_text("ready to serve client requests");
    call("lease/grant", json!({ "ID": 7, "TTL": 360_000 }));
    call("kv/put", json!({ "key": base64("app/leased"), "value": base64("1"), "lease": 7 }));
    put("app/a", "first");
    put("app/a", &value(0, 1000));
    etcd.signal(Signal::TERM);
    etcd.wait();
    let server = start_with_etcd_flags(cluster);
    put("app/b", "later");
    drop(server);
    remove_link(cluster);
    let all = json!({ "key": base64("app/"), "range_end": base64("app0") });
    let first = json!({ "key": base64("app/a"), "revision": 3 });
    let after = json!({ "key": base64("after"), "value": base64("1") });
    format!(
        "{}etcd s1\npost - kv/range {all}\npost - kv/range {first}\npost - lease/leases {{}}\n\
         post - cluster/member/list {{}}\npost - kv/put {after}\n\
         etcd s1\npost - kv/range {after}\n",
        look("s1")
    )
}

/// An archive without encryption.
pub(super) fn plain_archive(_: &str, cluster: &mut Cluster) -> String {
    archive(cluster, "", "")
}

/// An archive that is encrypted to one key.
pub(super) fn encrypted_archive(_: &str, cluster: &mut Cluster) -> String {
    fs::write(cluster.directory().join("key.txt"), PRIVATE_KEY).expect("it can be written");
    archive(cluster, &format!(" --recipient {PUBLIC_KEY}"), " --identity key.txt")
}

/// A base and segments after it, next to the server from which the archive is continued.
fn archive(cluster: &mut Cluster, recipient: &str, identity: &str) -> String {
    cluster.start("s1");
    for (number, side) in (0..).zip(["base", "log"]) {
        ok(cluster, &format!("set app/a {side}"));
        ok(cluster, &format!("set app/{side} {} --ttl 10000h", value(number, 1000)));
        ok(cluster, &format!("user add {side} --no-password"));
        catch_up(cluster, recipient);
    }
    cluster.server_mut("s1").stop();
    remove_link(cluster);
    let extract = |file: &str, options: &str| {
        format!(
            "run backup extract archive {file}{options}{identity} -o json\n\
             lines snapshot show {file}\n"
        )
    };
    format!(
        "run backup list archive -o json\nrun backup verify archive{identity} -o json\n{}{}\
         start s1\nrun set after 1 -o json\nbackup archive{recipient}\n\
         run backup extract archive continued{identity} -q\nlines snapshot show continued\n",
        extract("base", " --rev 3"),
        extract("latest", "")
    )
}
