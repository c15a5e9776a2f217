//! Servers that stand still: processes that are stopped, disks that hang, fail or are full. Another
//! leads, nothing acknowledged is lost, and no read is stale, neither meanwhile nor afterwards.
//!
//! Tests that need root or a tool that is not there are shown as ignored, with the reason.

mod diagnosis;
pub(crate) mod leases;
mod slow_disks;

use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use verify::cluster::{Cluster, PRODUCT_TIMING, Settings, eventually};
use verify::load::{Load, found};
use verify::mount::{Mount, cannot_mount};
use verify::register::Register;
use verify::system_calls::cannot_trace;
use verify::trials::{Trial, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

/// How long a server or its disk stands still.
const STALL: Duration = Duration::from_secs(5);

pub(crate) fn trials() -> Vec<Trial> {
    let (trace, mount) = (cannot_trace(), cannot_mount());
    let clock = leases::faketime().is_none().then_some("needs libfaketime");
    vec![
        trial(
            "stalls::a_stopped_leader_is_replaced_and_answers_nothing_stale",
            None,
            stopped_leader,
        ),
        trial(
            "stalls::a_stopped_follower_costs_bounded_memory_and_catches_up",
            None,
            stopped_follower,
        ),
        trial("stalls::a_leader_whose_disk_hangs_is_replaced", trace, || hung_disk("inline")),
        trial("stalls::a_leader_whose_disk_hangs_beside_it_hands_over", trace, || {
            hung_disk("thread")
        }),
        trial("stalls::a_slow_disk_moves_the_log_to_its_thread_by_default", trace, slow_disk),
        trial("stalls::a_follower_whose_disk_hangs_serves", trace, slow_disks::hung_follower),
        trial("stalls::slow_disks_keep_and_elect_a_leader", trace, slow_disks::all_slow),
        trial(
            "stalls::a_hung_disk_sends_clients_away",
            trace,
            slow_disks::hung_leader_sends_clients_away,
        ),
        trial(
            "stalls::a_slow_disk_is_named_and_logged_once",
            trace,
            diagnosis::slow_and_hanging_disk,
        ),
        trial("stalls::a_leader_whose_disk_fails_stops_loudly", trace, failed_disk),
        trial("stalls::a_leader_whose_disk_is_full_makes_way", mount, full_disk),
        trial("stalls::no_lease_ends_early_under_new_leaders", None, leases::new_leaders),
        trial("stalls::no_lease_ends_early_under_a_stopped_leader", None, leases::stopped_leader),
        trial("stalls::no_lease_ends_early_if_the_disk_hangs", trace, || {
            leases::hung_disk("inline")
        }),
        trial("stalls::no_lease_ends_early_if_its_thread_hangs", trace, || {
            leases::hung_disk("thread")
        }),
        trial(
            "stalls::no_lease_ends_early_if_the_wall_clock_jumps",
            clock,
            leases::wall_clock_jumps,
        ),
    ]
}

fn number_of(cluster: &Cluster, id: &str) -> usize {
    let found = cluster.servers().iter().position(|server| server.id() == id);
    found.expect("a server of the cluster")
}

fn register(cluster: &Cluster) -> Register {
    let addresses: Vec<_> = cluster.servers().iter().map(|server| server.address()).collect();
    Register::start(&addresses)
}

/// The term in which a server has been elected last.
fn term_of(cluster: &Cluster, leader: &str) -> u64 {
    let story = cluster.server(leader).events();
    let mut terms = story.lines().into_iter().filter_map(|line| {
        let event: serde_json::Value = serde_json::from_str(&line).ok()?;
        (event["event"] == "leader").then(|| event["term"].as_u64())?
    });
    terms.next_back().expect("a leader was elected")
}

/// Waits until another server leads than the one that led `term`.
fn wait_for_another(cluster: &Cluster, old: &str, term: u64, limit: Duration) {
    eventually("another leader", limit, || {
        let mut others = cluster.servers().iter().filter(|server| server.id() != old);
        let leads = |line: &String| {
            let event: Option<serde_json::Value> = serde_json::from_str(line).ok();
            event.is_some_and(|event| {
                event["event"] == "leader" && event["term"].as_u64() > Some(term)
            })
        };
        others.any(|server| server.events().lines().iter().any(leads)).then_some(())
    });
}

fn stopped_leader() {
    let cluster = started_with_disk("auto");
    let register = register(&cluster);
    let leader = cluster.leader();
    let term = term_of(&cluster, &leader);
    let begun = Instant::now();
    cluster.server(&leader).pause();
    wait_for_another(&cluster, &leader, term, LIMIT);
    register.wait_for_write();
    // The stall is what is tested, so it lasts its time.
    thread::sleep(STALL.saturating_sub(begun.elapsed()));
    cluster.server(&leader).resume();
    register.wait_for_read(number_of(&cluster, &leader));
    register.wait_for_write();
    register.stop();
    cluster.wait_until_level(LIMIT);
}

fn started_with_disk(disk: &str) -> Cluster {
    let extra = format!("{PRODUCT_TIMING}[wal]\ndisk = \"{disk}\"\n");
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    cluster
}

/// With the disk on the server's own thread heartbeats stop, and the others elect a leader. With
/// the disk on another they do not, and only the leader itself can know that it is of no use.
fn hung_disk(disk: &str) {
    let cluster = started_with_disk(disk);
    let register = register(&cluster);
    let leader = cluster.leader();
    let term = term_of(&cluster, &leader);
    let tracer = Tracer::hang_disk(cluster.server(&leader).pid());
    // The election must not wait until the disk responds again.
    wait_for_another(&cluster, &leader, term, STALL);
    register.wait_for_write();
    cluster.server(&leader).events().wait_for_event("disk-slow", LIMIT);
    let why = cluster.server(&leader).events().wait_for("the end of its term", LIMIT, |event| {
        event["event"] == "steps-down" && event["term"].as_u64() >= Some(term)
    });
    assert_eq!(why["term"].as_u64(), Some(term), "it had not even heard of a later term");
    tracer.detach();
    register.wait_for_read(number_of(&cluster, &leader));
    register.wait_for_write();
    register.stop();
    cluster.wait_until_level(LIMIT);
}

fn slow_disk() {
    let cluster = Cluster::started(KVCTL, 3);
    let register = register(&cluster);
    let server = cluster.server(&cluster.leader());
    let tracer = Tracer::attach(server.pid(), "fdatasync:delay_exit=10000");
    let is_change = |it: &serde_json::Value| it["event"] == "disk-mode" && it["mode"] == "thread";
    server.events().wait_for("the change of the mode", LIMIT, is_change);
    register.wait_for_write();
    tracer.detach();
    register.wait_for_write();
    register.stop();
    cluster.wait_until_level(LIMIT);
}

fn failed_disk() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let addresses: Vec<_> = cluster.servers().iter().map(|server| server.address()).collect();
    let load = Load::start(&addresses, 4, LIMIT);
    let leader = cluster.leader();
    let tracer = Tracer::attach(cluster.server(&leader).pid(), "fdatasync:error=EIO:when=1");
    let status = cluster.server_mut(&leader).wait();
    tracer.detach();
    assert!(!status.success(), "it must not end as if nothing was wrong: {status}");
    let told = cluster.server(&leader).events().lines().join("\n");
    assert!(told.contains("(os error 5)"), "{told}");
    cluster.leader();
    let account = load.stop();
    assert!(account.refused.is_empty(), "{:?}", account.refused);
    cluster.start(&leader);
    cluster.wait_until_level(LIMIT);
    account.check(&found(&cluster));
}

fn full_disk() {
    let extra = "[wal]\nsegment = \"4MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    let small = "s1";
    let mount = Mount::of_size(cluster.server(small).data(), "16m");
    cluster.start_all();
    eventually("the server with the small disk to lead", LIMIT, || {
        let leader = cluster.leader();
        if leader == small {
            return Some(());
        }
        cluster.server_mut(&leader).kill();
        cluster.start(&leader);
        None
    });
    let term = term_of(&cluster, small);
    let value = vec![b'v'; 256 << 10];
    let refusal = eventually("the disk to be full", LIMIT, || {
        // What the log lets go of is taken at once.
        mount.fill();
        let run = cluster.kvctl_with_input(&["set", "large", "-"], &value);
        (run.code != Some(0)).then_some(run)
    });
    assert!(refusal.stderr.contains("no space"), "{}", refusal.stderr);
    refusal.expect_code(6);
    wait_for_another(&cluster, small, term, LIMIT);
    cluster.kvctl_with_input(&["set", "large", "-"], &value).expect_code(0);
    cluster.kvctl(&["set", "after", "1"]).expect_code(0);
    cluster.kill_all();
}

/// What the leader may need beyond what it needs anyway: recent entries, what waits for the stopped
/// follower's socket, and buffers.
const GROWTH_BYTES_MAX: u64 = 160 << 20;

fn stopped_follower() {
    const VALUE_BYTES: usize = 256 << 10;
    const WRITES: usize = 1200;
    // Syncs of so much data may take long, which is not what must depose a leader here.
    let extra = "[raft]\nelection = \"3s..6s\"\n[history]\nsize = \"4MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    // The same key again and again: the state does not grow, the log does.
    let value = vec![b'v'; VALUE_BYTES];
    write_often(&cluster, &value, 16);
    let before = cluster.server(&leader).resident_bytes();
    cluster.server(&follower).pause();
    write_often(&cluster, &value, WRITES);
    let after = cluster.server(&leader).resident_bytes();
    cluster.server(&follower).resume();
    let grown = after.saturating_sub(before);
    println!("{} MiB written, {} MiB more in memory", (WRITES * VALUE_BYTES) >> 20, grown >> 20);
    assert!(grown < GROWTH_BYTES_MAX, "the leader grew by {grown} bytes");
    assert_eq!(cluster.leader(), leader, "a follower that stands still deposes nobody");
    // The follower receives 300 MiB, which takes long on a busy machine.
    cluster.wait_until_level(10 * LIMIT);
}

/// Writes one key through one client, some requests at a time.
fn write_often(cluster: &Cluster, value: &[u8], count: usize) {
    let endpoints = cluster.servers().iter().map(|it| it.address().to_string());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime can be built").block_on(async {
        let client = kvstore::Client::builder().endpoints(endpoints).timeout(LIMIT).build();
        let client = client.expect("the options make sense");
        let mut writes = tokio::task::JoinSet::new();
        for _ in 0..count {
            let (client, value) = (client.clone(), value.to_vec());
            writes.spawn(async move { client.set("large", value).await });
            if writes.len() >= 16 {
                let written = writes.join_next().await.expect("there are some");
                written.expect("a write does not panic").expect("a majority is there");
            }
        }
        for written in writes.join_all().await {
            written.expect("a majority is there");
        }
    });
}

/// `strace` at work on a running process.
struct Tracer {
    child: Child,
}

impl Tracer {
    /// Attaches to a process and all its threads, with something injected.
    fn attach(pid: u32, inject: &str) -> Tracer {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync"]);
        strace.args(["-e", &format!("inject={inject}"), "-p", &pid.to_string()]);
        strace.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Tracer { child: strace.spawn().expect("strace can be started") }
    }

    /// Has the next sync of a process take as long as a stall.
    fn hang_disk(pid: u32) -> Tracer {
        Tracer::attach(pid, &format!("fdatasync:delay_enter={}:when=1", STALL.as_micros()))
    }

    /// Lets go of the process, if it still runs.
    fn detach(self) {
        drop(self);
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // Asked, it leaves its process as it was; it ends by itself when that ends.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let _ = self.child.wait();
    }
}
