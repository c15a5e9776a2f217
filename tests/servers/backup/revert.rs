//! `kvctl revert`.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;
use std::time::Duration;

use verify::cluster::{Cluster, shell_command, terminal};

use super::archive::{backing_up, wait_for_revision};
use super::{KVCTL, started};

const HOUR: Duration = Duration::from_secs(3600);

/// Revision 8 has good keys, and later ones have mistakes.
fn make_mistakes(cluster: &Cluster) {
    let script =
        "set -e; kvctl lease grant 1h -o value >alive; kvctl lease grant 1h -o value >ended
        kvctl set app/deleted 1; kvctl set app/changed 2; kvctl set app/same 3; kvctl set other 4
        kvctl set app/leased 5 --lease $(cat alive); kvctl set app/lost 6 --lease $(cat ended)
        kvctl set app/same 3
        kvctl del app/deleted; kvctl del app/leased; kvctl lease revoke $(cat ended)
        kvctl set app/changed x; kvctl set app/new x; kvctl set other x; kvctl set app/same 3";
    cluster.sh(script).expect_code(0);
}

const PREVIEW: &str = "\
~ app/changed
+ app/deleted
+ app/leased
! app/lost (its lease has ended)
- app/new
";

fn values(cluster: &Cluster) -> String {
    let listed = cluster.sh("kvctl show -o jsonl").expect_code(0).stdout;
    let keys = listed.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    keys.map(|key| key["value"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn if_absent_restores_the_missing_keys_and_keeps_later_writes() {
    let cluster = started(1);
    make_mistakes(&cluster);
    let revert = || cluster.sh("kvctl revert --prefix app/ --rev 8 --if-absent --ttl 1h --yes");
    revert().expect_code(0).expect_output("3 created, 0 changed, 0 deleted");
    assert_eq!(values(&cluster), "x156x3x");
    revert().expect_code(0).expect_output("no key of revision 8 is missing");
}

#[test]
fn a_prefix_returns_to_its_history_or_to_an_archive() {
    let cluster = started(1);
    let (archive, _backup) = backing_up(&cluster, "");
    make_mistakes(&cluster);
    let revert = |options| cluster.sh(&format!("kvctl revert --prefix app/ --rev 8 {options}"));
    let counts = "to revision 8: 2 created, 1 changed, 1 deleted, 1 skipped\n";
    assert_eq!(
        revert("--dry-run").expect_code(0).stdout,
        format!("{PREVIEW}would revert {counts}")
    );
    revert("").expect_text(2, "--rev 8 --yes");
    let json = revert("--dry-run -o json").json();
    assert_eq!(json["changes"][4], serde_json::json!({ "action": "delete", "key": "app/new" }));
    assert_eq!(values(&cluster), "xx3x");

    cluster.sh("kvctl compact 15 --yes").expect_code(0);
    revert("--yes").expect_text(13, "--from DEST");
    wait_for_revision(&cluster, &archive, 15);
    let done = revert("--yes --from archive").expect_text(5, "1 key whose lease has ended");
    assert_eq!(done.stdout, format!("{PREVIEW}reverted {counts}"));
    assert_eq!(values(&cluster), "2153x");
    cluster.sh("kvctl lease revoke $(cat alive)").expect_code(0);
    assert_eq!(values(&cluster), "213x");
}

#[test]
fn the_archive_of_another_cluster_is_refused() {
    let (cluster, other) = (started(1), started(1));
    let (archive, _backup) = backing_up(&other, "");
    other.sh("kvctl set app/a other").expect_code(0);
    wait_for_revision(&other, &archive, 2);
    let script = "set -e; kvctl set app/a own; kvctl user add root:secret
        kvctl user grant-role root root; kvctl role add app; kvctl user add ana:secret
        kvctl role grant-permission app readwrite --prefix app/; kvctl user grant-role ana app
        kvctl auth enable";
    cluster.sh(script).expect_code(0);
    let from = other.directory().join("archive");
    let revert = format!("revert -q --yes --prefix app/ --rev 2 --from {}", from.display());
    let as_user = |user, line: &str| cluster.sh(&format!("kvctl --user {user}:secret {line}"));
    for user in ["root", "ana"] {
        as_user(user, &revert).expect_text(6, "belongs to another cluster");
    }
    assert_eq!(as_user("ana", "get app/a").stdout, "own\n");
    as_user("ana", &format!("{revert} --other-cluster")).expect_code(0);
    assert_eq!(as_user("ana", "get app/a").stdout, "other\n");
}

#[tokio::test]
async fn locks_and_keys_with_live_leases_are_left_to_their_holders() {
    let cluster = started(1);
    let kv = cluster.client_at("s1");
    let former = kv.campaign("app/lock", "").ttl(HOUR).await.unwrap();
    let revision = kv.set("app/data", "1").await.unwrap().revision;
    // The lease of the former holder is still alive.
    kv.delete(&former.fence().key).await.unwrap();
    let holder = kv.campaign("app/lock", "").ttl(HOUR).await.unwrap();
    kv.set("app/data", "x").ttl(HOUR).await.unwrap();
    let registered = kv.set("app/server", "2").ttl(HOUR).await.unwrap().revision;
    let revert =
        |revision| cluster.sh(&format!("kvctl revert --prefix app/ --rev {revision} --yes"));
    let done = revert(revision).expect_code(0);
    assert!(done.stdout.ends_with("0 created, 1 changed, 0 deleted, 3 skipped\n"), "{done:?}");
    assert_eq!((values(&cluster).as_str(), kv.count("app/lock/").await.unwrap()), ("12", 1));
    assert_eq!(kv.get("app/data").await.unwrap().unwrap().lease, None);

    holder.proclaim("3").await.unwrap();
    kv.set("app/server", "4").ttl(HOUR).await.unwrap();
    revert(registered).expect_text(5, "1 key that a live lease owns");
    assert_eq!(values(&cluster), "134");
}

#[test]
fn a_deleted_key_with_a_ttl_is_restored_only_with_a_new_one() {
    let cluster = started(1);
    cluster.sh("kvctl set session 1 --ttl 1h && kvctl del session").expect_code(0);
    let skipped = cluster.sh("kvctl revert session --rev 2 --yes").expect_text(5, "--rev 2 --ttl");
    assert!(!skipped.stdout.contains("would"), "{}", skipped.stdout);
    let restore = || cluster.sh("kvctl revert session --rev 2 --yes --ttl 1h").expect_code(0);
    restore().expect_output("1 created");
    assert!(cluster.sh("kvctl get session -o json").json()["lease"].is_string());
    restore().expect_output("no key differs");
}

#[test]
fn a_key_that_changes_after_the_preview_is_not_overwritten() {
    let cluster = started(1);
    make_mistakes(&cluster);
    let (mut screen, inside) = terminal();
    let mut command =
        shell_command(KVCTL, cluster.directory(), "exec kvctl revert --prefix app/ --rev 8");
    command.stdin(inside.try_clone().unwrap()).stderr(inside).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    drop(command);
    let mut question = Vec::new();
    BufReader::new(&screen).read_until(b']', &mut question).unwrap();
    assert_eq!(String::from_utf8_lossy(&question), "Revert 4 keys to revision 8? [y/N]");
    let line = "kvctl set app/changed a && kvctl set app/deleted b && kvctl set app/new c";
    cluster.sh(line).expect_code(0);
    screen.write_all(b"y\n").unwrap();
    let mut printed = String::new();
    child.stdout.take().unwrap().read_to_string(&mut printed).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(5));
    assert!(printed.ends_with("1 created, 0 changed, 0 deleted, 1 skipped\n"), "{printed}");
    assert_eq!(values(&cluster), "ab5c3x");
}
