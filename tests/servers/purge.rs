//! After a delete, a compaction and a defragmentation, no file of a server has the deleted value.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Cluster, Server, Settings, eventually};
use verify::http::{Gateway, base64};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(180);
const SMALL: &str = "[raft]\nsnapshot_every = \"1MiB\"\n[wal]\nsegment = \"5MiB\"\n";

/// It has no repetition, so the log's compression leaves its first occurrence in an entry as it is.
const SECRET: &str = "Xq7vRz2mKp9LwB4tYc6NhJ8d";

fn filler(number: u64) -> String {
    let mut rng = Random::new(number);
    (0..1000).map(|_| format!("{:08x}", rng.below(1 << 32))).collect()
}

fn put(gateway: Gateway, key: &str, value: &str) -> Value {
    gateway.call("/v3/kv/put", &json!({ "key": base64(key), "value": base64(value) }))
}

fn positions<'a>(bytes: &'a [u8], wanted: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    let starts = bytes.iter().enumerate().filter(|(_, byte)| **byte == wanted[0]);
    starts.map(|(at, _)| at).filter(|at| bytes[*at..].starts_with(wanted))
}

/// The content of all zstd frames in a value file.
fn decompressed(file: &[u8]) -> Vec<u8> {
    let frames = Vec::from_iter(positions(file, &[0x28, 0xb5, 0x2f, 0xfd]));
    let Some(first) = frames.first() else { return Vec::new() };
    let mut decompressor = zstd::bulk::Decompressor::with_dictionary(&file[16..*first]).unwrap();
    let decompress = |at: &usize| {
        let bytes = zstd::zstd_safe::find_frame_compressed_size(&file[*at..]).ok()?;
        decompressor.decompress(&file[*at..at + bytes], 1 << 20).ok()
    };
    frames.iter().filter_map(decompress).flatten().collect()
}

/// The extensions of the files that have the secret.
fn search(path: &Path) -> Vec<String> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| search(&entry.unwrap().path())).collect();
    }
    let extension = path.extension().unwrap_or_default().to_string_lossy().into_owned();
    let mut bytes = fs::read(path).unwrap_or_default();
    if extension == "data" {
        bytes.extend(decompressed(&bytes));
    }
    Vec::from_iter(positions(&bytes, SECRET.as_bytes()).next().map(|_| extension))
}

/// A cluster that has deleted and compacted the secret, which all kinds of files still have.
fn after_a_leak(servers: u16) -> Cluster {
    let mut cluster =
        Cluster::with(KVCTL, &Settings { servers, extra: SMALL.into(), parent: None });
    cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
    cluster.start_all();
    let gateway = Gateway::of(cluster.server("s1"));
    gateway.wait_until_healthy();
    put(gateway, "secret/small", SECRET);
    for number in 0..400 {
        put(gateway, &format!("kept/{number:03}"), &filler(number));
        if number % 50 == 0 {
            put(gateway, &format!("secret/{number}"), &format!("{SECRET}{}", filler(number)));
        }
    }
    eventually("the secret in all kinds of files", LIMIT, || {
        let found = search(cluster.server("s1").data());
        ["data", "own", "wal"].iter().all(|kind| found.iter().any(|it| it == kind)).then_some(())
    });
    let secrets = json!({ "key": base64("secret/"), "range_end": base64("secret0") });
    let revision = gateway.call("/v3/kv/deleterange", &secrets)["header"]["revision"].take();
    gateway.call("/v3/kv/compaction", &json!({ "revision": revision }));
    cluster
}

fn defragment(server: &Server) {
    Gateway::of(server).call("/v3/maintenance/defragment", &json!({}));
}

fn expect_purged(cluster: &Cluster, server: &Server) {
    server.events().wait_for_event("purged", LIMIT);
    assert_eq!(search(server.data()), [""; 0], "{}", server.id());
    let listed =
        cluster.kvctl_at(server.address(), &["get", "--prefix", "kept/", "--stale", "-o", "jsonl"]);
    assert_eq!(listed.stdout.lines().count(), 400);
    assert!(listed.stdout.lines().zip(0..).all(|(line, number)| line.contains(&filler(number))));
}

#[test]
fn an_idle_server_purges_its_files_even_if_it_restarts_meanwhile() {
    let mut cluster = after_a_leak(1);
    defragment(cluster.server("s1"));
    cluster.sh("kvctl status").expect_output("s1 is purging deleted data");
    cluster.server_mut("s1").kill();
    cluster.start("s1");
    expect_purged(&cluster, cluster.server("s1"));
    assert!(!cluster.sh("kvctl status").stdout.contains("purging"));

    // Files without deleted data are not rewritten.
    let before = cluster.server("s1").value_files();
    cluster.server_mut("s1").stop();
    cluster.start("s1");
    Gateway::of(cluster.server("s1")).wait_until_healthy();
    defragment(cluster.server("s1"));
    expect_purged(&cluster, cluster.server("s1"));
    assert!(cluster.server("s1").value_files().is_superset(&before));
}

#[test]
fn a_purge_of_all_members_under_load_leaves_no_gap_in_a_backup() {
    let cluster = after_a_leak(3);
    let backup = cluster.background("kvctl backup run archive --interval 50ms");
    backup.wait_for_text("wrote a base");
    let (gateway, is_done) = (Gateway::of(cluster.server("s1")), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let began = std::time::Instant::now();
            for number in (0..).take_while(|_| !is_done.load(Relaxed) && began.elapsed() < LIMIT) {
                put(gateway, &format!("load/{}", number % 100), &filler(number)[..1000]);
                std::thread::sleep(Duration::from_millis(5));
            }
        });
        cluster.servers().iter().for_each(defragment);
        cluster.servers().iter().for_each(|server| expect_purged(&cluster, server));
        is_done.store(true, Relaxed);
    });
    let last = put(gateway, "last", "1")["header"]["revision"].as_str().unwrap().parse().ok();
    let ranges = eventually("the backup of the last write", LIMIT, || {
        let ranges = cluster.sh("kvctl backup list archive -o json").json()["ranges"].take();
        (ranges.as_array()?.last()?["to"]["revision"].as_u64() == last).then_some(ranges)
    });
    assert_eq!(ranges.as_array().unwrap().len(), 1, "{ranges}");
}
