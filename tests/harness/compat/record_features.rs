//! The fixtures of feature level 2: history, transactions, leases, a moved member and backups.
//! Each function writes one directory and returns the steps that check it.
//!
//! State is stored in two encodings, as commands in the log and inside snapshots. So most fixtures
//! write before a snapshot and after it.

use std::fs;
use std::time::Duration;

use super::replay::look;
use crate::cluster::{Cluster, eventually};

const LIMIT: Duration = Duration::from_secs(60);

/// Runs a command that must succeed, and returns its output. Spaces separate the arguments.
pub(super) fn ok(cluster: &Cluster, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').chain(["--timeout", "30s"]).collect();
    cluster.kvctl(&words).expect_code(0).stdout.trim_end().to_owned()
}

fn write_file(cluster: &Cluster, name: &str, content: &str) {
    fs::write(cluster.directory().join(name), content).expect("the directory is writable");
}

/// Grows the log until the server takes a snapshot. The writes fail their condition, so that they
/// do not make the snapshot larger.
pub(super) fn force_snapshot(cluster: &Cluster) {
    let value = "4".repeat(4000);
    eventually("a snapshot", LIMIT, || {
        cluster.kvctl(&["cas", "missing", "1", &value]).expect_code(5);
        (cluster.status()?["members"][0]["snapshot"].as_u64() > Some(0)).then_some(())
    });
}

/// Versions on both sides of a snapshot, and a compaction on each side.
pub(super) fn history(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    let before = ["set app/a 1", "set app/a 2", "set app/b 1", "set app/a 3", "del app/b"];
    before.into_iter().chain(["compact 3 --yes"]).for_each(|line| drop(ok(cluster, line)));
    force_snapshot(cluster);
    for line in ["set app/b 2", "del --prefix app/ --yes", "set app/a 4", "compact 4 --yes"] {
        ok(cluster, line);
    }
    cluster.server_mut("s1").kill();
    let reads = "run get app/a --rev 3 -o json\nrun get app/a --rev 4 -o json\n\
                 run get --prefix app/ --rev 7 -o json\nrun get --prefix app/ --rev 7\n";
    format!(
        "{}start s1\n{reads}lines history --prefix app/ -o jsonl\n\
         lines watch --prefix app/ --rev 5 --limit 6 --prev -o json\n\
         run watch --prefix app/ --rev 5 --limit 6\n\
         run set app/a 5 -o json\nkill s1\nstart s1\n{reads}run get app/a -o json\n",
        look("s1")
    )
}

/// Both branches, every comparison and every operation. A retry must return the stored results.
pub(super) fn transactions(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    ok(cluster, "set app/a 1");
    let then = "if value(app/a) != 0 and version(app/a) > 0 and create_revision(app/a) = 2 \
                and mod_revision(--prefix app/) < 99 and lease(--range a b) = 0\n\
                then del --prefix old/\nset app/a 2\nset app/b 3\nget app/a\n\
                get --prefix app/ --reverse --limit 1\nget --range a b --count\n";
    let otherwise = "if value(app/a) = 0\nthen del app/a\n\
                     else set old/a 1\ndel app/b\nget --prefix app/ --keys-only\n";
    write_file(cluster, "then.txn", then);
    write_file(cluster, "else.txn", otherwise);
    let mut retries = String::new();
    for side in ["7", "8"] {
        if side == "8" {
            force_snapshot(cluster);
        }
        for (file, session, code) in [("else.txn", 1, 9), ("then.txn", 2, 0)] {
            let request = format!("000000000000000{side}{session}:1");
            cluster.kvctl(&["txn", file, "--request", &request]).expect_code(code);
            retries += &format!("run txn {file} --request {request} -o json\n");
        }
    }
    cluster.server_mut("s1").kill();
    format!(
        "{}start s1\nrun show -o json\n{retries}run txn else.txn -o json\n\
         kill s1\nstart s1\nrun show -o json\n",
        look("s1")
    )
}

/// Granted, implicit and revoked leases, and a lock that is held, on both sides of a snapshot.
pub(super) fn leases(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    let (mut reads, mut writes) = (String::new(), String::new());
    for side in ["before", "after"] {
        if side == "after" {
            force_snapshot(cluster);
        }
        let [kept, revoked] = [(); 2].map(|()| ok(cluster, "lease grant 1h -o value"));
        ok(cluster, &format!("set {side}/kept 1 --lease {kept}"));
        ok(cluster, &format!("set {side}/kept 2 --keep-lease"));
        ok(cluster, &format!("set {side}/revoked 1 --lease {revoked}"));
        ok(cluster, &format!("set {side}/implicit 1 --ttl 2h"));
        ok(cluster, &format!("lease revoke {revoked}"));
        let holder = format!("locks/{side}/{kept}");
        let token = ok(cluster, &format!("set {holder} holder --lease {kept} -o value"));
        let fenced = format!("set {side}/fenced 1 --fence {holder}:{token}");
        ok(cluster, &fenced);
        reads += &format!("run lease show {kept} -o json\nrun lease show {revoked} -o json\n");
        writes += &format!(
            "run lease keep-alive {kept} --once -o json\nrun {fenced} -o json\n\
             run lease revoke {kept} -o json\nrun {fenced} -o json\n\
             run del {side}/implicit -o json\n"
        );
    }
    cluster.server_mut("s1").kill();
    let all = "run lease list -o json\nrun show -o json\n";
    format!("{}start s1\n{all}{reads}{writes}kill s1\nstart s1\n{all}", look("s1"))
}

/// Three servers, of which s3 joined at one address and came back at another.
pub(super) fn moved(_: &str, cluster: &mut Cluster) -> String {
    let config = fs::read_to_string(cluster.config()).expect("it was written");
    let address = cluster.server("s3").address().to_string();
    write_file(cluster, "kv.toml", &config.replace(":10002", ":10009"));
    cluster.start_all();
    ok(cluster, "set ana 4");
    cluster.server_mut("s3").stop();
    write_file(cluster, "kv.toml", &config);
    cluster.start("s3");
    eventually("s3 to be a voter at its new address", LIMIT, || {
        let run = cluster.kvctl(&["member", "list", "-o", "json"]);
        let list = (run.code == Some(0)).then(|| run.json())?;
        let [_, _, s3] = &list["members"].as_array()?[..] else { return None };
        (s3["address"] == *address && s3["kind"] == "voter").then_some(())
    });
    ok(cluster, "set ana 5");
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    // Without s1 there is a majority only if s3 votes.
    format!(
        "{}start s2 s3\nrun set after 1 -o json\nstart s1\nrun member list -o json\n\
         run show -o json\n",
        look("s3")
    )
}

/// Writes a few keys, saves them as `saved.snapshot` and `keys.jsonl`, and removes the server's
/// data directory.
fn back_up(cluster: &mut Cluster) {
    cluster.start_all();
    let binary = r#"{"key_hex":"6170702fff","value_b64":"AP8K"}"#;
    cluster.kvctl_with_input(&["import", "-"], binary.as_bytes()).expect_code(0);
    for line in ["set app/a 1", "set app/a 2", "set app/empty ", "set app/leased 1 --ttl 1h"] {
        ok(cluster, line);
    }
    ok(cluster, "snapshot save saved.snapshot");
    write_file(cluster, "keys.jsonl", &format!("{}\n", ok(cluster, "export")));
    cluster.server_mut("s1").stop();
    fs::remove_dir_all(cluster.server("s1").data()).expect("it is there");
}

/// A saved snapshot, from which the program under test restores a cluster.
pub(super) fn saved(_: &str, cluster: &mut Cluster) -> String {
    back_up(cluster);
    fs::remove_file(cluster.directory().join("keys.jsonl")).expect("it is there");
    "run snapshot verify saved.snapshot -o json\nrun snapshot inspect saved.snapshot -o json\n\
     lines snapshot show saved.snapshot\n\
     run snapshot restore saved.snapshot --data $DIR/s1 --id s1 -o json\n\
     start s1\nrun show -o json\nrun lease list -o json\nrun set app/a 3 --if-value 2 -o json\n"
        .to_owned()
}

/// Exported lines, which the program under test imports into a new cluster.
pub(super) fn exported(_: &str, cluster: &mut Cluster) -> String {
    back_up(cluster);
    fs::remove_file(cluster.directory().join("saved.snapshot")).expect("it is there");
    // An import writes its lines concurrently, so their revisions are not compared.
    "start s1\nrun import keys.jsonl -o json\nrun get --prefix app/ --count\n\
     run get app/a\nrun get app/empty\nrun get --prefix app/\n"
        .to_owned()
}

/// A cluster that the release restored from a snapshot, and wrote to afterwards.
pub(super) fn restored(_: &str, cluster: &mut Cluster) -> String {
    back_up(cluster);
    let restore = ["snapshot", "restore", "saved.snapshot", "--data", "s1", "--id", "s1"];
    cluster.kvctl(&restore).expect_code(0);
    for file in ["saved.snapshot", "keys.jsonl"] {
        fs::remove_file(cluster.directory().join(file)).expect("it is there");
    }
    cluster.start("s1");
    ok(cluster, "set app/a 3");
    cluster.server_mut("s1").kill();
    format!(
        "{}start s1\nrun show -o json\nrun lease list -o json\nlines history app/a -o jsonl\n\
         run get app/a --rev 3 -o json\nrun set after 1 -o json\n\
         kill s1\nstart s1\nlines export\n",
        look("s1")
    )
}
