//! `kvctl lease`, and the options of writes about leases.

use std::time::{Duration, Instant};

use kvstore::blocking::Wait;

use super::*;

#[test]
fn keys_are_put_on_a_lease_kept_on_it_and_taken_off() {
    let cluster = started(1);
    let id = output(&cluster, "kvctl lease grant 1h -o value");
    output(&cluster, &format!("for k in c b a; do kvctl set $k 1 --lease {id} || exit; done"));
    assert_eq!(cluster.sh("kvctl cas a 1 2 --keep-lease -o json").json()["lease"], *id);
    cluster.sh("kvctl cas a 1 3 --keep-lease").expect_text(5, "revision 5");
    output(&cluster, "kvctl set c 2");
    for read in
        ["get b", "get --prefix b", "get c --rev 2", "history b", "watch b --rev 1 --limit 1"]
    {
        assert_eq!(cluster.sh(&format!("kvctl {read} -o jsonl")).json()["lease"], *id, "{read}");
    }
    assert!(
        output(&cluster, &format!("kvctl lease show {id}")).ends_with("of 1h, and 2 keys\na\nb")
    );
    assert_eq!(output(&cluster, "kvctl lease list -o value"), id);
    let mut keeper = cluster.background(&format!("kvctl lease keep-alive {id}"));
    keeper.wait_for_text("keeping");
    keeper.signal(Signal::INT);
    assert_eq!(keeper.wait(), Some(130));
    assert!(output(&cluster, &format!("kvctl lease revoke {id}")).ends_with("2 keys deleted"));
    assert_eq!(output(&cluster, "kvctl get --prefix ''"), "c\t2");
    for (line, code) in
        [("set a 1 --lease", 12), ("lease keep-alive", 12), ("lease show", 4), ("lease revoke", 4)]
    {
        cluster.sh(&format!("kvctl {line} {id}")).expect_text(code, "there is no lease");
    }
    cluster.sh("kvctl set a 1 --keep-lease").expect_text(12, "no such key");
}

#[test]
fn a_set_says_when_a_key_no_longer_expires() {
    let cluster = started(1);
    // The note is given up on a machine that is too slow.
    eventually("the note", LIMIT, || {
        let run = cluster.sh("kvctl set a 1 --ttl 1h && kvctl set a 2").expect_code(0);
        run.stderr.contains("a no longer expires").then_some(())
    });
    assert_eq!(cluster.sh("kvctl set a 3").stderr, "");
    cluster.sh("kvctl del a --if-value 2").expect_code(5);
    assert_eq!(
        output(&cluster, "kvctl del a --if-value 3; kvctl lease list -o value"),
        "a deleted"
    );
}

#[test]
fn the_keys_of_a_transaction_with_one_ttl_expire_together() {
    let cluster = started(1);
    output(&cluster, "kvctl txn --text 'set b 1 --ttl 1s; set a 1 --ttl 1; set c 1 --ttl 1h'");
    let deletes = output(&cluster, "kvctl watch --prefix '' --rev 1 --only delete --limit 2");
    assert_eq!(deletes, "delete\t3\ta\t\ndelete\t3\tb");
    let json = r#"{"if": [{"key": "c", "relation": "!=", "lease": "0"}],
                   "then": [{"op": "set", "key": "d", "value": "1", "ttl": 60}]}"#;
    assert!(output(&cluster, &format!("kvctl txn --text '{json}'")).contains("expires"));
    for wrong in ["--ttl 0", "--ttl 500ms", "--lease xyz", "--lease 0", "--ttl 1s --keep-lease"] {
        cluster.sh(&format!("kvctl set e 1 {wrong}")).expect_code(2);
        cluster.sh(&format!("kvctl txn --text 'set e 1 {wrong}'")).expect_code(2);
    }
}

#[test]
fn a_set_with_a_ttl_is_done_once_however_late_it_is_repeated() {
    let cluster = started(1);
    let id = cluster.client_at("s1").request_id().wait().unwrap();
    let set = format!("kvctl set a 1 --if-absent --ttl 1h --request {id}");
    let first = output(&cluster, &set);
    assert_eq!(output(&cluster, &set), first);
    output(&cluster, "kvctl compact $(kvctl set b 1 -o value)");
    assert_eq!(output(&cluster, &set), first);
    assert_eq!(output(&cluster, "kvctl lease list -o value | wc -l"), "1");
}

#[test]
fn an_export_leaves_out_keys_on_a_lease_and_a_restore_gives_them_their_full_time() {
    let (cluster, mut restored) = (started(1), stopped(1));
    output(&cluster, "kvctl set a 1 --ttl 1h && kvctl set b 2");
    assert_eq!(cluster.sh("kvctl export").expect_text(5, "skipped 1 key").json()["key"], "b");
    let imported = output(&cluster, "kvctl show -o jsonl | kvctl import - --skip-leased");
    assert!(imported.contains("1 with a lease skipped"), "{imported}");
    let remaining = |cluster: &Cluster| {
        cluster.sh("kvctl lease list -o jsonl").json()["remaining_seconds"].as_u64().unwrap()
    };
    eventually("some seconds to pass", LIMIT, || (remaining(&cluster) < 3595).then_some(()));
    let file = restored.directory().join("saved");
    output(&cluster, &format!("kvctl snapshot save {}", file.display()));
    assert!(restored.sh("kvctl snapshot show saved a").json()["lease"].is_string());
    output(&restored, "kvctl snapshot restore saved --id s1");
    let start = Instant::now();
    restored.start_all();
    assert!(remaining(&restored) >= 3599 - start.elapsed().as_secs());
    output(&restored, "kvctl lease revoke $(kvctl lease list -o value)");
    assert_eq!(output(&restored, "kvctl get --prefix ''"), "b\t2");
}

#[test]
fn a_key_expires_although_no_leader_lasts_as_long_as_its_ttl() {
    let cluster = started(3);
    let start = Instant::now();
    output(&cluster, "kvctl set a 1 --ttl 8s");
    let mut transferred = start;
    eventually("the key to expire", LIMIT, || {
        if transferred.elapsed() >= Duration::from_secs(4) {
            cluster.kvctl(&["leader", "transfer", &cluster.follower()]);
            transferred = Instant::now();
        }
        (cluster.kvctl(&["get", "a"]).code == Some(4)).then_some(())
    });
    assert!(start.elapsed() >= Duration::from_secs(8));
}

#[test]
fn a_restart_keeps_the_remaining_time_and_a_keep_alive_restores_the_ttl() {
    let mut cluster = started(1);
    let id = output(&cluster, "kvctl lease grant 1h -o value");
    let keep_alive = format!("kvctl lease keep-alive {id} --once");
    let log = |cluster: &Cluster| output(cluster, "kvctl log");
    let restart = |cluster: &mut Cluster| {
        cluster.kill_all();
        cluster.start_all();
        cluster.leader();
    };
    let remaining = |cluster: &Cluster| {
        cluster.sh("kvctl lease list -o jsonl").json()["remaining_seconds"].as_u64().unwrap()
    };
    output(&cluster, &keep_alive);
    assert!(!log(&cluster).contains("checkpoint"), "a routine keep-alive is not logged");

    restart(&mut cluster);
    eventually("some seconds to pass", LIMIT, || (remaining(&cluster) < 3597).then_some(()));
    restart(&mut cluster);
    assert!(remaining(&cluster) < 3599);

    let renewed = Instant::now();
    output(&cluster, &keep_alive);
    assert!(log(&cluster).contains("1 reset"));
    restart(&mut cluster);
    assert!(remaining(&cluster) >= 3599 - renewed.elapsed().as_secs());
}
