//! Running clients notice that a restore has replaced their cluster, and never switch to it.

use kvstore::ErrorKind;

use super::*;

const REPLACED: &str = "the cluster was replaced";

/// Restores a backup on `s1`. The servers in `stopped` are stopped, and the others keep running.
fn restore_on_s1(cluster: &mut Cluster, stopped: &[&str]) {
    cluster.sh("kvctl snapshot save backup --timeout 30s").expect_code(0);
    stopped.iter().for_each(|id| cluster.server_mut(id).kill());
    cluster.server("s1").wipe();
    cluster.sh("kvctl snapshot restore backup --id s1 --force").expect_code(0);
    cluster.start("s1");
}

#[test]
fn long_running_commands_exit_when_one_restored_server_replaces_three() {
    let mut cluster = started(3);
    let granted = cluster.sh("kvctl lease grant 30s -o json").expect_code(0).json();
    let lease = granted["lease"].as_str().unwrap();
    let holder = cluster.background("kvctl lock l --ttl 1h -- sh -c 'echo held >&2; exec cat'");
    holder.wait_for_text("held");
    let commands = [
        ("kvctl watch k".to_owned(), "watching", 3),
        ("kvctl elect l --observe >&2".to_owned(), "leader", 3),
        ("kvctl lock l --ttl 1h -- true".to_owned(), "waiting for", 3),
        (format!("kvctl lease keep-alive {lease}"), "keeping lease", 12),
    ];
    let mut running = vec![(holder, 12)];
    for (line, ready, code) in commands {
        let command = cluster.background(&line);
        command.wait_for_text(ready);
        running.push((command, code));
    }
    restore_on_s1(&mut cluster, &["s1", "s2", "s3"]);
    for (mut command, code) in running {
        command.wait_for_text(REPLACED);
        assert_eq!(command.wait(), Some(code));
    }
}

#[tokio::test]
async fn observers_fail_even_if_an_old_server_and_an_empty_one_respond() {
    let mut cluster = started(3);
    let kv = cluster.client_at("s2");
    let mut watcher = kv.watch("k").await.unwrap();
    let mut observer = kv.observe("l").await.unwrap();
    assert_eq!(observer.changed().await.unwrap(), None);
    restore_on_s1(&mut cluster, &["s1", "s3"]);
    cluster.server("s3").wipe();
    let join = format!("kvctl serve --id s3 --join {}", cluster.server("s1").address());
    let joining = cluster.background(&join);
    joining.stderr.wait_for_event("listening", LIMIT);

    let errors = async { [watcher.next().await.err(), observer.changed().await.err()] };
    for error in tokio::time::timeout(LIMIT, errors).await.unwrap().map(Option::unwrap) {
        assert_eq!((error.kind(), error.is_retryable()), (ErrorKind::Unreachable, false));
        assert!(error.to_string().contains(REPLACED), "{error:?}");
    }

    // The client connected to s3 while it was empty. It must not reach the new cluster that way.
    let at_s1 = format!("kvctl -e {} --timeout 30s", cluster.server("s1").address());
    cluster.sh(&format!("{at_s1} member add s3 {}", cluster.server("s3").address())).expect_code(0);
    cluster.sh(&format!("{at_s1} leader transfer s3")).expect_code(0);
    kv.set("k", "old client").timeout(Duration::from_secs(1)).await.unwrap_err();
    assert_eq!(cluster.sh(&format!("{at_s1} get k")).code, Some(4));
}

#[tokio::test]
async fn a_stray_restored_server_does_not_end_the_watches_of_a_working_cluster() {
    let mut cluster = started(3);
    let mut watcher = cluster.client_at("s1").watch("k").with_progress().await.unwrap();
    restore_on_s1(&mut cluster, &["s1"]);
    // Each notification takes long enough for the client to examine the stray server.
    for _ in 0..2 {
        let events = tokio::time::timeout(LIMIT, watcher.next()).await.unwrap().unwrap();
        assert_eq!(events.changes, []);
    }
}
