//! The fixtures of feature level 6: private tokens, fenced commands, start records and successors.
//! Each function writes one directory and returns the steps that check it.

use std::fs;

use serde_json::{Value, json};

use super::record::copy;
use super::record_etcd::{ROOT, SIDES, enable_auth, start_with_http};
use super::record_features::{force_snapshot, ok};
use super::replay::look;
use crate::cluster::{Cluster, eventually};
use crate::http::{Gateway, LIMIT};

fn edit_config(cluster: &Cluster, edit: impl FnOnce(String) -> String) {
    let text = fs::read_to_string(cluster.config()).expect("it was written");
    fs::write(cluster.config(), edit(text)).expect("it can be written");
}

/// Private tokens and logouts on both sides of a snapshot, and in a saved one. The tokens expire,
/// so the steps do not use them.
pub(super) fn private_tokens(_: &str, cluster: &mut Cluster) -> String {
    start_with_http(cluster);
    enable_auth(cluster);
    let gateway = Gateway::of(cluster.server("s1"));
    for side in SIDES {
        if side == "after" {
            force_snapshot(cluster);
        }
        ok(cluster, &format!("set {side} 1"));
        let login = json!({ "name": "root", "password": "toor" });
        let [_, ended] = [(); 2].map(|()| gateway.call("/v1/token", &login)["token"].take());
        let header = format!("Authorization: Bearer {}\r\n", ended.as_str().expect("a token"));
        assert!(gateway.send("DELETE", "/v1/token", &header, "").status() < 300);
    }
    ok(cluster, "snapshot save saved.snapshot");
    cluster.server_mut("s1").kill();
    format!(
        "{}run snapshot verify saved.snapshot -o json\nlines snapshot show saved.snapshot\n\
         user {ROOT}\nstart s1\nrun show -o json\nrun snapshot save replayed.snapshot -o json\n",
        look("s1")
    )
}

/// Revocations and compactions in the log whose fence has held, and others whose fence has not.
pub(super) fn fenced_commands(_: &str, cluster: &mut Cluster) -> String {
    cluster.start("s1");
    let fence = format!("--fence lock:{}", ok(cluster, "set lock 1 -o value"));
    for (key, fence, code) in [("revoked", &*fence, 0), ("kept", "--fence lock:1", 12)] {
        let lease = ok(cluster, "lease grant 10000h -o value");
        let revision = ok(cluster, &format!("set {key} 1 --lease {lease} -o value"));
        cluster.sh(&format!("kvctl lease revoke {lease} {fence}")).expect_code(code);
        cluster.sh(&format!("kvctl compact {revision} --yes {fence}")).expect_code(code);
    }
    cluster.server_mut("s1").kill();
    let reads = "run get lock --rev 2 -o json\nrun get lock --rev 3 -o json\n";
    format!("{}start s1\nrun show -o json\n{reads}", look("s1"))
}

/// A member that has restarted where its peers cannot dial it, so that its start is recorded.
pub(super) fn start_records(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    ok(cluster, "set ana 4");
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s3").stop();
    let address = cluster.server("s3").address();
    let line = format!("addr = \"{address}\"\n");
    let listen = format!("{line}listen = \"{}:11002\"\n", address.ip());
    edit_config(cluster, |text| text.replace(&line, &listen));
    cluster.start("s3");
    cluster.server("s3").events().wait_for("its recorded start", LIMIT, |event: &Value| {
        event["event"] == "members"
            && event["outgoing"].as_array().is_some_and(Vec::is_empty)
            && event["starts"].to_string().contains("s3")
    });
    ok(cluster, "set ana 5");
    cluster.kill_all();
    format!("{}start s1 s2 s3\nrun set after 1 -o json\nrun show -o json\n", look("s3"))
}

/// A member that was rolled back, and has rejoined as its own successor.
pub(super) fn successor(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    ok(cluster, "set ana 4");
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s3").stop();
    let (data, old) = (cluster.server("s3").data().to_owned(), cluster.directory().join("old"));
    copy(&data, &old);
    cluster.start("s3");
    for id in ["s1", "s2"] {
        cluster.wait_until_level(LIMIT);
        cluster.transfer_leadership(id);
    }
    cluster.server_mut("s3").stop();
    fs::remove_dir_all(&data).expect("it is there");
    fs::rename(&old, &data).expect("it can be renamed");
    cluster.start("s3");
    let is_replaced = |it: &Value| it["story"].to_string().contains("will replace");
    cluster.server("s3").events().wait_for("its replacement", LIMIT, is_replaced);
    eventually("a healthy cluster", LIMIT, || {
        (cluster.kvctl(&["health"]).code == Some(0)).then_some(())
    });
    ok(cluster, "set ana 5");
    cluster.kill_all();
    // Without s1, there is a quorum only if s3 counts.
    let steps = "start s2 s3\nrun set after 1 -o json\nstart s1\nrun show -o json\n";
    ["s1", "s3"].map(look).concat() + steps
}
