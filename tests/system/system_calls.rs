//! What a write costs in system calls, on the leader and on a follower: the part of its price that
//! is the same on every machine. Requests that come together share all of it.

use std::time::{Duration, Instant};

use kvstore::Client;
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use verify::cluster::{Cluster, Settings};
use verify::system_calls::{self, Calls, cannot_trace};
use verify::trials::{Trial, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

/// Batches that are written one after the other.
const BATCHES: u64 = 30;

/// The number of measurements, of which the median is used.
const ROUNDS: u32 = 5;

/// Requests that come together.
const TOGETHER: u64 = 64;

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial(
        "system_calls::requests_that_come_together_share_their_system_calls",
        cannot_trace(),
        story,
    )]
}

/// Of a process, for each batch.
#[derive(Clone, Copy, Debug)]
struct Price {
    calls: f64,
    syncs: f64,
}

fn story() {
    // Heartbeats cost calls as well. Here there are few.
    let raft = "[raft]\nheartbeat = \"500ms\"\nelection = \"5s..10s\"\n";
    // Tracing slows down the syncs, and the log must not move to its thread because of that.
    let extra = format!("io_threads = 0\n{raft}[wal]\ndisk = \"inline\"\n");
    // The variable overrides the file. Waking an I/O thread and the event loop costs more calls.
    let has_threads = std::env::var("KVCTL_IO_THREADS").is_ok_and(|threads| threads != "0");
    let wakeups = if has_threads { 6.0 } else { 0.0 };
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    let [alone_leader, alone_follower] = prices(&cluster, 1);
    let [leader, follower] = prices(&cluster, TOGETHER);
    println!("one by one: leader {alone_leader:?}, follower {alone_follower:?}");
    println!("{TOGETHER} together: leader {leader:?}, follower {follower:?}");

    // A write to the disk and a sync of it, two messages to followers, their answers, the client's
    // request and its answer; and the waits in between.
    assert!(alone_leader.calls <= 14.0 + wakeups, "{alone_leader:?}");
    // If a tick passes between two batches, a follower also receives the commit index.
    assert!(alone_follower.calls <= 9.0, "{alone_follower:?}");
    for price in [alone_leader, alone_follower] {
        assert!(price.syncs <= 1.1, "a batch is synced once on each server: {price:?}");
    }
    // What is sent in one piece may arrive in two.
    assert!(leader.calls <= 2.0 * alone_leader.calls, "{leader:?}, alone {alone_leader:?}");
    assert!(follower.calls <= 2.0 * alone_follower.calls, "{follower:?}, alone {alone_follower:?}");
}

/// What the leader and a follower call for each batch of so many requests.
fn prices(cluster: &Cluster, together: u64) -> [Price; 2] {
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let endpoint = cluster.server(&leader).address().to_string();
    let client = Client::builder().endpoints([endpoint]).timeout(Duration::from_secs(30)).build();
    let client = client.expect("the options make sense");
    let runtime = Builder::new_current_thread().enable_all().build().expect("it can be built");
    let batch = || {
        runtime.block_on(async {
            let mut writes = JoinSet::new();
            for number in 0..together {
                let client = client.clone();
                writes.spawn(async move { client.set(format!("key {number}"), "value").await });
            }
            for written in writes.join_all().await {
                written.expect("a majority is there");
            }
        });
    };
    // The first one connects.
    batch();
    let processes = [&leader, &follower].map(|id| cluster.server(id).pid());
    let round = |_| count_beyond_idle(&processes, || (0..BATCHES).for_each(|_| batch()));
    let rounds: Vec<Vec<Calls>> = (0..ROUNDS).map(round).collect();
    let median = |of: fn(&Calls) -> u64, process: usize| {
        let mut counts: Vec<u64> = rounds.iter().map(|counted| of(&counted[process])).collect();
        counts.sort_unstable();
        counts[counts.len() / 2] as f64 / BATCHES as f64
    };
    [0, 1].map(|process| Price {
        calls: median(|calls| calls.all, process),
        syncs: median(|calls| calls.syncs, process),
    })
}

/// Counts the calls during `work`, minus those of an equally long idle period. Timers and
/// heartbeats would otherwise make the result depend on the speed of the machine.
fn count_beyond_idle(processes: &[u32], work: impl FnOnce()) -> Vec<Calls> {
    let tracing = system_calls::count(processes).expect("strace works");
    let start = Instant::now();
    work();
    let took = start.elapsed();
    let mut counts = tracing.end().expect("strace works");

    let tracing = system_calls::count(processes).expect("strace works");
    std::thread::sleep(took);
    for (calls, idle) in counts.iter_mut().zip(tracing.end().expect("strace works")) {
        calls.all = calls.all.saturating_sub(idle.all);
        // While the log grows, its floor is synced once a second.
        calls.syncs = calls.syncs.saturating_sub(took.as_secs());
    }
    counts
}
