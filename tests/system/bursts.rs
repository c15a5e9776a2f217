//! Many concurrent writers fill a disk faster than their values can be written to files. Deletes
//! must still free it.
//!
//! With `FAULT_SEEDS`, these tests use the default settings on disks of 500 MiB. Otherwise all
//! sizes are an eighth of that. Odd seeds have three members, and every second pair of seeds runs
//! next to two CPU-bound threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use kvstore::Client;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::{Gateway, base64};
use verify::mount::{Mount, cannot_mount};
use verify::trials::{Trial, trial};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(180);
const WRITERS: u64 = 200;
const BASE_KEYS: u64 = 1500;

pub(crate) fn trials() -> Vec<Trial> {
    let mount = cannot_mount();
    vec![
        trial("bursts::deletes_free_a_disk_that_a_burst_has_filled", mount, || {
            sweep::fault_seeds(0..1).for_each(burst);
        }),
        trial("bursts::puts_that_keep_their_values_do_not_fill_a_disk", mount, kept_values),
        trial("bursts::a_leader_with_the_smallest_disk_hands_over", mount, small_leader),
        trial("bursts::a_full_follower_skips_the_deleted_values", mount, small_follower),
    ]
}

/// The mounts are dropped before the cluster removes its directory.
struct Disks {
    _mounts: Vec<Mount>,
    cluster: Cluster,
    runtime: Runtime,
    value_bytes: u64,
}

fn value(number: u64, bytes: u64) -> Vec<u8> {
    let mut rng = Random::new(number);
    (0..bytes / 8).flat_map(|_| rng.draw().to_le_bytes()).collect()
}

impl Disks {
    /// The sizes are in MiB. Each member gets 150 MB of keys under `base/`.
    fn with_base(sizes: &[u64]) -> Disks {
        let divisor = if std::env::var_os("FAULT_SEEDS").is_some() { 1 } else { 8 };
        let snapshot_every = if divisor == 1 { 64 } else { 4 };
        let extra = format!(
            "[raft]\nsnapshot_every = \"{snapshot_every}MiB\"\n[wal]\nsegment = \"{}MiB\"\n",
            64 / divisor
        );
        let settings = Settings { servers: sizes.len() as u16, extra, parent: None };
        let mut cluster = Cluster::with(KVCTL, &settings);
        let mount = |(server, size): (&verify::cluster::Server, &u64)| {
            Mount::of_size(server.data(), &format!("{}m", size / divisor))
        };
        let _mounts = cluster.servers().iter().zip(sizes).map(mount).collect();
        cluster.add_http_address("s1");
        cluster.start_all();
        cluster.leader();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let disks = Disks { _mounts, cluster, runtime, value_bytes: 100_000 / divisor };
        eventually("the base keys", LIMIT, || {
            (disks.write("base/", 4, BASE_KEYS).len() as u64 == BASE_KEYS).then_some(())
        });
        disks
    }

    /// Writes until `count` keys were tried, or until each writer was refused ten times in a row.
    /// Returns the numbers of the acknowledged keys.
    fn write(&self, prefix: &'static str, writers: u64, count: u64) -> Vec<u64> {
        let (next, bytes) = (Arc::new(AtomicU64::new(0)), self.value_bytes);
        let write = |client: Client, next: Arc<AtomicU64>| async move {
            let (mut written, mut refusals) = (Vec::new(), 0);
            let mut number = next.fetch_add(1, Relaxed);
            while refusals < 10 && number < count {
                match client.set(format!("{prefix}{number}"), value(number, bytes)).await {
                    Ok(_) => {
                        written.push(number);
                        (refusals, number) = (0, next.fetch_add(1, Relaxed));
                    }
                    Err(_) => {
                        refusals += 1;
                        tokio::time::sleep(Duration::from_millis(200)).await;
                    }
                }
            }
            written
        };
        self.runtime.block_on(async {
            let client = self.cluster.client_at("s1");
            let tasks = (0..writers).map(|_| write(client.clone(), Arc::clone(&next)));
            JoinSet::from_iter(tasks).join_all().await.concat()
        })
    }

    /// Deletes the base, and returns the time until a third of its size can be written again.
    fn free(&self) -> Duration {
        let began = Instant::now();
        eventually("the delete", LIMIT, || {
            (self.cluster.sh("kvctl del --prefix base/ --yes").code == Some(0)).then_some(())
        });
        let mut written = 0;
        eventually("the space of the deleted keys", LIMIT, || {
            written += self.write("after/", 4, BASE_KEYS / 3 - written).len() as u64;
            (written == BASE_KEYS / 3).then_some(())
        });
        began.elapsed()
    }

    fn check(&self, prefix: &str, numbers: impl Iterator<Item = u64>) {
        self.runtime.block_on(async {
            let client = self.cluster.client_at("s1");
            for number in numbers {
                let found = client.get(format!("{prefix}{number}")).await.unwrap().unwrap();
                assert!(found.value == value(number, self.value_bytes), "{prefix}{number}");
            }
        });
    }
}

fn burst(seed: u64) {
    let members = 1 + 2 * (seed % 2) as usize;
    let mut disks = Disks::with_base(&vec![500; members]);
    let (is_idle, began) = (AtomicBool::new(seed % 4 < 2), Instant::now());
    let (written, took) = std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_idle.load(Relaxed) && began.elapsed() < 2 * LIMIT {
                    std::hint::spin_loop()
                }
            });
        }
        let written = disks.write("burst/", WRITERS, u64::MAX);
        let took = disks.free();
        is_idle.store(true, Relaxed);
        (written, took)
    });
    println!("seed {seed}: {members} members, {} values, free after {took:.1?}", written.len());
    disks.cluster.wait_until_level(LIMIT);
    disks.cluster.kill_all();
    disks.cluster.start_all();
    disks.cluster.leader();
    disks.check("burst/", written.into_iter().step_by(10));
    disks.cluster.kill_all();
}

fn kept_values() {
    let mut disks = Disks::with_base(&[500]);
    let key = |number| base64(format!("base/{number}"));
    let keep = |number| json!({ "request_put": { "key": key(number), "ignore_value": true } });
    // The last values are still pending. Together, the puts name more than the size of the disk.
    let txn = json!({ "success": Vec::from_iter((BASE_KEYS - 128..BASE_KEYS).map(keep)) });
    let gateway = Gateway::of(disks.cluster.server("s1"));
    for _ in 0..50 {
        // The log of the base keys can still fill the disk.
        eventually("the transaction", LIMIT, || {
            (gateway.post("/v3/kv/txn", &txn).0 == 200).then_some(())
        });
    }
    disks.cluster.kill_all();
    disks.cluster.start_all();
    disks.cluster.leader();
    disks.check("base/", BASE_KEYS - 128..BASE_KEYS);
    println!("free after {:.1?}", disks.free());
    disks.cluster.kill_all();
}

fn small_leader() {
    let mut disks = Disks::with_base(&[500, 1200, 1200]);
    disks.cluster.transfer_leadership("s1");
    let mut written = 0;
    eventually("more data than the first disk holds", LIMIT, || {
        written = disks.write("burst/", WRITERS, 2 * BASE_KEYS + 500).len() as u64;
        (written > 2 * BASE_KEYS).then_some(())
    });
    assert_ne!(disks.cluster.leader(), "s1");
    disks.cluster.kill_all();
}

fn small_follower() {
    let mut disks = Disks::with_base(&[1600, 1600, 500]);
    disks.cluster.transfer_leadership("s1");
    disks.write("base/more/", 8, 3 * BASE_KEYS);
    disks.cluster.sh("kvctl del --prefix base/ --yes").expect_code(0);
    let gateway = Gateway::of(disks.cluster.server("s1"));
    let last = gateway.call("/v3/kv/put", &json!({ "key": base64("last") }));
    gateway.call("/v3/kv/compaction", &json!({ "revision": last["header"]["revision"] }));
    eventually("the last write on the small disk", LIMIT, || {
        let address = disks.cluster.server("s3").address();
        (disks.cluster.kvctl_at(address, &["get", "last", "--stale"]).code == Some(0)).then_some(())
    });
    println!("{} values fit again", disks.write("after/", 4, BASE_KEYS).len());
    disks.cluster.wait_until_level(LIMIT);
    disks.cluster.kill_all();
}
