//! The fixtures of feature levels 4 and 5: value files, a directory after a takeover, archives,
//! quotas and parity files. Each function writes one directory and returns the steps that check it.

use std::fs;

use rustix::process::Signal;
use serde_json::json;

use super::archive::catch_up;
use super::record::snapshot_of;
use super::record_features::{force_snapshot, ok};
use super::replay::{etcd_flags, look, post, start_with_etcd_flags};
use super::rollback::value;
use crate::cluster::{Cluster, eventually};
use crate::http::{LIMIT, base64};

/// A test vector of age's specification.
const PUBLIC_KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const PRIVATE_KEY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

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

/// Three members that were killed. The last one has missed the latest write.
pub(super) fn three_members(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    cluster.leader();
    ok(cluster, "set ana 4");
    ok(cluster, "set leased 1 --ttl 10000h");
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s3").kill();
    ok(cluster, "set ana 5");
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    format!("{}start s1 s2 s3\nrun show -o json\nrun set after 1 -o json\n", look("s3"))
}

/// The same at level 4.
pub(super) fn three_held_members(program: &str, cluster: &mut Cluster) -> String {
    cluster.server_mut("s1").hold_level(Some(4));
    three_members(program, cluster)
}

/// The directory of etcd 3.4 after a takeover, with the fence and with etcd's own files.
pub(super) fn taken_over(_: &str, cluster: &mut Cluster) -> String {
    take_over(cluster, "member/snap", None)
}

/// The same after the fence has become a directory with a socket.
pub(super) fn socket_fence(_: &str, cluster: &mut Cluster) -> String {
    take_over(cluster, "member/snap/db", None)
}

fn take_over(cluster: &Cluster, fence: &str, hold: Option<u32>) -> String {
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
    let server = start_with_etcd_flags(cluster, hold);
    put("app/b", "later");
    eventually("the fence", LIMIT, || cluster.server("s1").data().join(fence).metadata().ok());
    drop(server);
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

/// Quotas and compactions of etcd's API in a checkpoint and in the log, and a saved snapshot.
pub(super) fn quotas(_: &str, cluster: &mut Cluster) -> String {
    cluster.add_http_address("s1");
    cluster.start("s1");
    let mut checks = String::new();
    for (number, side) in (0..).zip(["before", "after"]) {
        if side == "after" {
            force_snapshot(cluster);
        }
        ok(cluster, &format!("quota set {side}/ --keys 1 --bytes 1MiB"));
        ok(cluster, &format!("quota set {side}-warns/ --bytes 1KiB --warn"));
        ok(cluster, "quota set gone/ --keys 1");
        ok(cluster, "quota remove gone/");
        ok(cluster, &format!("set {side}/a replaced"));
        let revision = ok(cluster, &format!("set {side}/a {} -o value", value(number, 2000)));
        let compaction = json!({ "revision": revision }).to_string();
        assert_eq!(post(cluster, "-", "kv/compaction", &compaction).0, 200);
        checks += &format!("run set {side}/b 1\nlines history {side}/a -o jsonl\n");
    }
    ok(cluster, "snapshot save saved.snapshot");
    cluster.server_mut("s1").kill();
    format!(
        "{}run snapshot verify saved.snapshot -o json\nlines snapshot show saved.snapshot\n\
         start s1\nrun quota list -o json\n{checks}run show -o json\n",
        look("s1")
    )
}

/// The parity file of a single server, from which it restores its damaged snapshot.
pub(super) fn parity(_: &str, cluster: &mut Cluster) -> String {
    cluster.start("s1");
    ok(cluster, "set app/a 1");
    force_snapshot(cluster);
    let snapshots = cluster.server("s1").data().join("snapshots");
    eventually("a parity file", LIMIT, || {
        let mut files = fs::read_dir(&snapshots).ok()?.flatten();
        files.find(|file| file.path().extension().is_some_and(|it| it == "parity"))
    });
    cluster.server_mut("s1").kill();
    let snapshot = snapshot_of(cluster, "s1");
    // The offset is after the header, of which a snapshot has a second copy.
    format!("flip {snapshot} 1100\nrun snapshot verify {snapshot} -q\nstart s1\nrun show -o json\n")
}

/// [`value_files`] while the feature level is held at 4.
pub(super) fn held_value_files(program: &str, cluster: &mut Cluster) -> String {
    cluster.server_mut("s1").hold_level(Some(4));
    let steps = value_files(program, cluster);
    let quota = "run quota set app/ --keys 99 -q\n";
    format!("hold 4\n{steps}{quota}hold -\nkill s1\nstart s1\n{quota}run show -o json\n")
}

/// [`taken_over`] while the feature level is held at 4, where the fence is a regular file.
pub(super) fn held_taken_over(_: &str, cluster: &mut Cluster) -> String {
    let steps = take_over(cluster, "member/snap", Some(4));
    let read = json!({ "key": base64("app/a") });
    format!("hold 4\n{steps}hold -\netcd s1\npost - kv/range {read}\n")
}

/// An archive of a cluster that was held at level 4. It is continued without the hold.
pub(super) fn held_archive(program: &str, cluster: &mut Cluster) -> String {
    cluster.server_mut("s1").hold_level(Some(4));
    plain_archive(program, cluster)
}
