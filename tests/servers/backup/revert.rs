//! `kvctl revert`.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;

use verify::cluster::{Cluster, shell_command, terminal};

use super::archive::{backing_up, wait_for_revision};
use super::{KVCTL, started};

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
    let done = revert("--yes --from archive").expect_code(0);
    assert_eq!(done.stdout, format!("{PREVIEW}reverted {counts}"));
    assert_eq!(values(&cluster), "2153x");
    cluster.sh("kvctl lease revoke $(cat alive)").expect_code(0);
    assert_eq!(values(&cluster), "213x");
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
