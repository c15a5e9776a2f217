//! Twenty contenders write their token under one lock, while holders are paused and killed. The
//! history tells who held the lock at each write. `LOCK_SECONDS=300` lets it go on for so long.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Instant;

use kvstore::blocking::Wait;
use kvstore::{ChangeKind, Client, Keys};
use rustix::process::{kill_process, kill_process_group};

use super::*;

#[derive(Debug, Default)]
struct Counts {
    holders: AtomicU64,
    paused: AtomicU64,
    killed: AtomicU64,
    writes_refused: AtomicU64,
}

/// Takes the lock once. Of five holders one is killed, and one paused until its key is gone.
fn contend(cluster: &Cluster, option: &str, counts: &Counts, is_over: &AtomicBool) {
    let write = format!("kvctl -q set data $KVCTL_LOCK_TOKEN {option} || echo $?");
    let script =
        format!("echo $PPID $KVCTL_LOCK_KEY; for i in 1 2 3; do {write}; sleep 0.01; done");
    let mut lock = cluster.background(&format!("setsid kvctl lock x --ttl 2s -- sh -c '{script}'"));
    let mut lines = BufReader::new(lock.child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let Some(first) = lines.next() else { return };
    let (group, supervisor) = (Pid::from_child(&lock.child), pids(&first)[0]);
    let number = counts.holders.fetch_add(1, Relaxed);
    // So that the fault meets the writes at any point.
    thread::sleep(Duration::from_millis(number * 7 % 31));
    match number % 5 {
        _ if is_over.load(Relaxed) => {}
        0 => {
            lock.signal(Signal::KILL);
            counts.killed.fetch_add(1, Relaxed);
        }
        // As if its machine stood still, and the command were the first to run afterwards. The
        // processes may have ended already.
        1 => {
            let _ =
                (kill_process(supervisor, Signal::STOP), kill_process_group(group, Signal::STOP));
            let (kv, key) = (cluster.client_at("s1"), first.split_once(' ').unwrap().1);
            eventually("an expiry", LIMIT, || kv.get(key).wait().unwrap().is_none().then_some(()));
            let _ = kill_process_group(group, Signal::CONT);
            thread::sleep(Duration::from_millis(500));
            let _ = kill_process(supervisor, Signal::CONT);
            counts.paused.fetch_add(1, Relaxed);
        }
        _ => {}
    }
    counts.writes_refused.fetch_add(lines.filter(|code| code == "12").count() as u64, Relaxed);
}

/// How many writes were made by the holder of their revision, and how many by another.
fn check_history(kv: &Client) -> (u64, u64) {
    let (mut queue, mut by_holder, mut by_former) = (BTreeMap::new(), 0, 0);
    for change in kv.history(Keys::prefix("")).wait().unwrap() {
        let entry = change.entry;
        match change.kind {
            ChangeKind::Delete => drop(queue.remove(&entry.key)),
            _ if entry.key != "data" => drop(queue.insert(entry.key, entry.create_revision.0)),
            _ if queue.values().min().is_some_and(|it| entry.value == it.to_string()) => {
                by_holder += 1
            }
            _ => by_former += 1,
        }
    }
    (by_holder, by_former)
}

/// Goes on until a former holder has tried to write, and returns how many such writes happened.
fn writes_by_former_holders(option: &str) -> u64 {
    let seconds = std::env::var("LOCK_SECONDS").map_or(0, |text| text.parse().unwrap());
    let (cluster, counts, is_over) = (started(3), Counts::default(), AtomicBool::new(false));
    let kv = cluster.client_at("s1");
    let has_tried = || counts.writes_refused.load(Relaxed) + check_history(&kv).1 > 0;
    let limit = Instant::now() + Duration::from_secs(seconds) + 2 * LIMIT;
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                while !is_over.load(Relaxed) && Instant::now() < limit {
                    contend(&cluster, option, &counts, &is_over);
                }
            });
        }
        thread::sleep(Duration::from_secs(seconds));
        eventually("a former holder that writes", 2 * LIMIT, || has_tried().then_some(()));
        is_over.store(true, Relaxed);
    });
    let (by_holder, by_former) = check_history(&kv);
    println!("{option} {counts:?}: {by_holder} writes by holders, {by_former} by former ones");
    assert!(by_holder > 0);
    by_former
}

#[test]
fn with_the_fence_no_former_holder_writes() {
    assert_eq!(writes_by_former_holders(""), 0);
}

#[test]
fn without_the_fence_some_do() {
    assert!(writes_by_former_holders("--no-fence") > 0);
}
