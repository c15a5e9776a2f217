//! Links on which one message takes longer than an election timeout. They cause no election, and
//! carry nothing twice. A slower machine only makes these links slower.

use serde_json::{Value, json};
use verify::cluster::{Cluster, Settings, eventually};
use verify::http::{Gateway, base64};
use wal::sim_disk::Random;

use super::{KVCTL, LIMIT};

/// At this rate, a value takes 2.5 s. The election timeout of the tests is at most 2 s.
const BYTES_PER_SECOND: u32 = 400_000;
const VALUE_BYTES: u64 = 1_000_000;

fn started(extra: &str) -> Cluster {
    Cluster::behind_proxies(KVCTL, &Settings { extra: extra.to_owned(), ..Settings::default() })
}

/// The log cannot compress it.
fn value(seed: u64) -> Vec<u8> {
    let mut rng = Random::new(seed);
    (0..VALUE_BYTES / 8).flat_map(|_| rng.draw().to_le_bytes()).collect()
}

fn set(cluster: &Cluster, number: u64) {
    cluster.kvctl_with_input(&["set", &number.to_string(), "-"], &value(number)).expect_code(0);
}

fn term(cluster: &Cluster) -> Value {
    cluster.status().expect("the cluster responds")["term"].clone()
}

fn slow_down_all(cluster: &Cluster) {
    cluster.servers().iter().for_each(|it| it.proxy().limit_bandwidth(BYTES_PER_SECOND));
}

/// Waits until a server has this many values, and checks that each has reached it once.
fn expect_values(cluster: &Cluster, id: &str, count: u64, bytes_before: u64) {
    let (server, arguments) = (cluster.server(id), ["get", "--prefix", "", "--count", "--stale"]);
    eventually("the values to arrive", LIMIT, || {
        let run = cluster.kvctl_at(server.address(), &arguments);
        (run.stdout.trim() == count.to_string()).then_some(())
    });
    cluster.wait_until_caught_up(id, LIMIT);
    let bytes = server.proxy().peer_bytes() - bytes_before;
    assert!(bytes < count * VALUE_BYTES + VALUE_BYTES / 2, "{id} has received {bytes} bytes");
}

#[test]
fn large_writes_cause_no_election() {
    let cluster = started("");
    let (follower, before) = (cluster.follower(), term(&cluster));
    slow_down_all(&cluster);
    (0..2).for_each(|number| set(&cluster, number));
    expect_values(&cluster, &follower, 2, 0);
    assert_eq!(term(&cluster), before);
}

#[test]
fn a_forwarded_write_is_sent_once() {
    let mut cluster = started("");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.server_mut(&follower).stop();
    let gateway = Gateway::of(cluster.server(&follower));
    let line = format!("id = \"{follower}\"\n");
    let with_http = format!("{line}http = \"{}\"\n", gateway.address);
    let config = std::fs::read_to_string(cluster.config()).unwrap();
    std::fs::write(cluster.config(), config.replace(&line, &with_http)).unwrap();
    cluster.start(&follower);
    let before = term(&cluster);
    gateway.wait_until_healthy();
    slow_down_all(&cluster);
    // On a busy machine the call may time out, but the write is still applied.
    gateway.post("/v3/kv/put", &json!({"key": base64("key"), "value": base64(value(0))}));
    expect_values(&cluster, &follower, 1, 0);
    expect_values(&cluster, &leader, 1, 0);
    assert_eq!(term(&cluster), before);
}

#[test]
fn a_follower_that_is_behind_gets_each_entry_once() {
    let mut cluster = started("");
    let behind = cluster.follower();
    cluster.server_mut(&behind).kill();
    (0..3).for_each(|number| set(&cluster, number));
    let before = term(&cluster);
    cluster.server(&behind).proxy().limit_bandwidth(BYTES_PER_SECOND);
    cluster.start(&behind);
    expect_values(&cluster, &behind, 3, 0);
    assert_eq!(term(&cluster), before);
}

#[test]
fn a_snapshot_is_sent_once_although_each_chunk_takes_seconds() {
    let mut cluster = started("[raft]\nsnapshot_every = \"256KiB\"\n");
    let (first, receiver) = (cluster.leader(), cluster.follower());
    let ids = ["s1", "s2", "s3"];
    let sender = ids.into_iter().find(|id| *id != first && *id != receiver).unwrap();
    cluster.server_mut(&receiver).kill();
    set(&cluster, 0);
    let missed =
        cluster.server(sender).events().wait_for_event("snapshot", LIMIT)["index"].as_u64();
    // A leader keeps the entries that a follower lacks, so another server must take over.
    eventually("the log to be compacted", LIMIT, || {
        set(&cluster, 1);
        let lines = cluster.server(sender).events().lines();
        let mut events = lines.iter().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events.any(|event| event["log_from"].as_u64() > missed).then_some(())
    });
    cluster.transfer_leadership(sender);
    cluster.server(&receiver).proxy().limit_bandwidth(BYTES_PER_SECOND / 2);
    cluster.start(&receiver);
    cluster.server(&receiver).events().wait_for_event("received", LIMIT);
    let files = cluster.server(&receiver).value_files().len() as u64;
    let bytes = cluster.server(&receiver).proxy().snapshot_bytes();
    assert!(bytes < files * VALUE_BYTES + VALUE_BYTES / 5, "{bytes} bytes for {files} values");
}
