//! No lease ends early, whatever befalls the leader. Holders stop renewing one after the other
//! during the fault, and a watcher at a follower notes when each key goes.

use kvstore::blocking::Wait;
use kvstore::{ChangeKind, Client, Keys};
use tokio::task::JoinSet;

use super::*;

const TTL: Duration = Duration::from_secs(2);
const HOLDERS: u32 = 25;

/// Where Debian has the library that fakes the wall clock of a process.
pub(crate) fn faketime() -> Option<String> {
    let path = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    std::fs::exists(&path).ok()?.then_some(path)
}

/// Holds a key for so long. Returns how long after the last promised moment it went.
async fn hold(kv: Client, key: String, time: Duration) -> Duration {
    let mut watcher = kv.watch(&key).only(ChangeKind::Delete).await.unwrap();
    let start = Instant::now();
    let id = kv.set(&key, "").ttl(TTL).await.unwrap().lease.unwrap();
    let renew = async {
        let mut promised = start + TTL;
        while start.elapsed() < time {
            let sent = Instant::now();
            match kv.keep_alive_once(id).await {
                Ok(_) => promised = sent + TTL,
                Err(error) => {
                    assert!(Instant::now() >= promised, "refused within its TTL: {error}")
                }
            }
            tokio::time::sleep(TTL / 10).await;
        }
        promised
    };
    let (promised, gone) =
        tokio::join!(renew, async { watcher.next().await.map(|_| Instant::now()) });
    gone.unwrap().checked_duration_since(promised).expect("a lease must not end early")
}

/// `fault` gets the id of the leader.
fn holds_during(mut cluster: Cluster, time: Duration, fault: impl FnOnce(&mut Cluster, &str)) {
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (kv, holders) = (cluster.client_at(&follower), cluster.client_at(&follower));
    let holding = thread::spawn(move || {
        let all = (0..HOLDERS).map(|it| hold(holders.clone(), it.to_string(), time * it / HOLDERS));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            tokio::time::timeout(2 * LIMIT, JoinSet::from_iter(all).join_all()).await
        })
    });
    let changes = || kv.history(Keys::prefix("")).wait().map_or(0, |all| all.len());
    eventually("all leases", LIMIT, || (changes() >= HOLDERS as usize).then_some(()));
    fault(&mut cluster, &leader);
    let late = holding.join().unwrap().expect("every lease ends");
    println!(
        "leases ended {:?} to {:?} late",
        late.iter().min().unwrap(),
        late.iter().max().unwrap()
    );
}

pub(crate) fn new_leaders() {
    holds_during(started_with_disk("auto"), STALL, |cluster, leader| {
        thread::sleep(TTL / 2);
        cluster.transfer_leadership(&cluster.follower());
        thread::sleep(TTL);
        // It must not go on with the timers of its former term.
        cluster.transfer_leadership(leader);
        thread::sleep(TTL / 2);
        cluster.server_mut(leader).kill();
    });
}

pub(crate) fn stopped_leader() {
    holds_during(started_with_disk("auto"), STALL, |cluster, leader| {
        cluster.server(leader).pause();
        thread::sleep(STALL);
        cluster.server(leader).resume();
    });
}

pub(crate) fn hung_disk(disk: &str) {
    holds_during(started_with_disk(disk), STALL, |cluster, leader| {
        let _tracer = Tracer::hang_disk(cluster.server(leader).pid());
        let kv = cluster.client_at(leader);
        eventually("the disk to have hung", LIMIT, || {
            kv.set("other", "").wait().unwrap();
            cluster.server(leader).events().lines().concat().contains("disk-slow").then_some(())
        });
    });
}

pub(crate) fn wall_clock_jumps() {
    let mut cluster = Cluster::new(KVCTL, 3);
    let variables = "FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_TIMESTAMP_FILE";
    let start = format!("LD_PRELOAD={} {variables}=$PWD/offset exec {KVCTL}", faketime().unwrap());
    let script = format!(r#"printf '#!/bin/sh\n%s "$@"' "{start}" >faked; chmod +x faked"#);
    cluster.sh(&format!("echo +0 >offset; {script}")).expect_code(0);
    cluster.use_program(cluster.directory().join("faked").to_str().unwrap());
    cluster.start_all();
    holds_during(cluster, TTL, |cluster, leader| {
        let kv = cluster.client_at(leader);
        for offset in ["+1h", "-1h"] {
            cluster.sh(&format!("echo {offset} >next; mv next offset")).expect_code(0);
            kv.set("time", "").wait().unwrap();
            thread::sleep(TTL / 2);
        }
        let times = kv.history("time").wait().unwrap();
        assert!(times[0].time > times[1].time, "the leader's wall clock has gone back");
    });
}
