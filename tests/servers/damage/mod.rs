//! Damage in the data directories of real servers: what stays served, and what the tools salvage.

mod lost_log;
mod seeded;
mod values;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};
use verify::cluster::{Cluster, Run, Settings, eventually};
use verify::http::{Gateway, base64};
use wal::sim_disk::Random;

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(120);

/// Files of 512 KiB and no cache, so that nearly every read needs a file.
const SMALL: &str = r#"
[raft]
snapshot_every = "1MiB"
[wal]
segment = "5MiB"
[limits]
cache = "0B"
"#;

const LARGE_KEYS: u64 = 960;

type Keys = BTreeMap<String, String>;

/// A cluster, and its keys after each revision.
struct Filled {
    cluster: Cluster,
    writes: Vec<(u64, String, Option<String>)>,
}

fn key(number: u64) -> String {
    format!("k/{number:03}")
}

/// 3 kB of text that compresses to about half. Larger values would be too few for a dictionary.
fn value(number: u64) -> String {
    let mut rng = Random::new(number);
    (0..375).map(|_| format!("{:08x}", rng.below(1 << 32))).collect()
}

fn put(key: &str, value: &str) -> Value {
    json!({ "request_put": { "key": base64(key), "value": base64(value) } })
}

/// A transaction that puts `target` if `compared` has this value.
fn put_if((compared, expected): (&str, &str), target: &str) -> Value {
    let condition =
        json!({ "key": base64(compared), "target": "VALUE", "value": base64(expected) });
    json!({ "compare": [condition], "success": [put(target, "done")] })
}

impl Filled {
    /// Has large values in files, and small ones in the checkpoint.
    fn new(servers: u16) -> Filled {
        Filled::with(servers, SMALL.into())
    }

    fn with(servers: u16, extra: String) -> Filled {
        let mut cluster = Cluster::with(KVCTL, &Settings { servers, extra, parent: None });
        cluster.servers().iter().for_each(|server| cluster.add_http_address(server.id()));
        cluster.start_all();
        let mut filled = Filled { cluster, writes: Vec::new() };
        filled.gateway("s1").wait_until_healthy();
        for number in 0..LARGE_KEYS {
            filled.set(&key(number), &value(number));
            if number % 16 == 0 {
                filled.set(&format!("small/{number:03}"), &number.to_string());
            }
        }
        filled.cluster.wait_until_level(LIMIT);
        for server in filled.cluster.servers() {
            eventually("a checkpoint of most values", LIMIT, || {
                let has_checkpoint = !filled.files(server.id(), "own").is_empty();
                (has_checkpoint && server.value_files().len() >= 4).then_some(())
            });
        }
        filled
    }

    fn gateway(&self, id: &str) -> Gateway {
        Gateway::of(self.cluster.server(id))
    }

    /// Runs a transaction that makes this change.
    fn write(&mut self, txn: &Value, key: &str, value: Option<&str>) {
        let response = self.gateway("s1").call("/v3/kv/txn", txn);
        assert_eq!(response["succeeded"], true, "{response}");
        let revision = response["header"]["revision"].as_str().unwrap().parse().unwrap();
        self.writes.push((revision, key.to_owned(), value.map(str::to_owned)));
    }

    fn set(&mut self, key: &str, value: &str) {
        self.write(&json!({ "success": [put(key, value)] }), key, Some(value));
    }

    fn revision(&self) -> u64 {
        self.writes.last().unwrap().0
    }

    fn keys_at(&self, revision: u64) -> Keys {
        let mut keys = Keys::new();
        for (_, key, value) in self.writes.iter().filter(|write| write.0 <= revision) {
            match value {
                Some(value) => keys.insert(key.clone(), value.clone()),
                None => keys.remove(key),
            };
        }
        keys
    }

    /// The files in a server's `snapshots` with this extension, oldest first.
    fn files(&self, id: &str, extension: &str) -> Vec<PathBuf> {
        let mut paths = files_below(&self.cluster.server(id).data().join("snapshots"));
        paths.retain(|path| path.extension().is_some_and(|it| it == extension));
        paths.sort_by_cached_key(|path| fs::metadata(path).and_then(|it| it.modified()).ok());
        paths
    }

    /// The keys that one server cannot read. It must have exactly `expected`, apart from those.
    fn unreadable_keys(&self, id: &str, expected: &Keys) -> Vec<String> {
        let gateway = self.gateway(id);
        let all = json!({ "key": "AA==", "range_end": "AA==", "keys_only": true });
        let listed = gateway.call("/v3/kv/range", &all);
        let listed = listed["kvs"].as_array().into_iter().flatten().map(|it| it["key"].clone());
        assert!(listed.eq(expected.keys().map(|key| json!(base64(key)))), "{id} has other keys");
        let is_unreadable = |(key, value): &(&String, &String)| {
            let (status, response) = gateway.post("/v3/kv/range", &json!({ "key": base64(key) }));
            match status {
                200 => assert!(response["kvs"][0]["value"] == base64(value), "{key} is wrong"),
                _ => assert!(response.to_string().contains("cannot read a stored"), "{response}"),
            }
            status != 200
        };
        expected.iter().filter(is_unreadable).map(|(key, _)| key.clone()).collect()
    }

    fn wait_for_all_values(&self, id: &str) {
        self.gateway(id).wait_until_healthy();
        let expected = self.keys_at(self.revision());
        eventually("all values", LIMIT, || {
            self.unreadable_keys(id, &expected).is_empty().then_some(())
        });
    }

    /// Runs the `kvctl recover` that ends a line of `text`, and then what that command asks for.
    fn recover_as_printed(&self, text: &str) -> Run {
        let printed = |text: &str| {
            let line = text.lines().rev().find(|line| line.contains(" recover --data "))?;
            let start = line[..line.find(" recover --data ")?].rfind(": kvctl")? + 2;
            Some(line[start..].split('"').next()?.to_owned())
        };
        let mut command = printed(text).unwrap_or_else(|| panic!("no command in: {text}"));
        for _ in 0..5 {
            let run = self.cluster.sh(&command);
            let address = self.cluster.server("s1").address();
            let options = [
                ("add --id ID", "--id s1".to_owned()),
                ("add --cluster NAME", "--cluster test".to_owned()),
                ("add --addr HOST:PORT", format!("--addr {address}")),
            ];
            match options.iter().find(|(hint, _)| run.stderr.contains(hint)) {
                Some((_, option)) => command = format!("{command} {option}"),
                None if run.code == Some(2) => command = printed(&run.stderr).unwrap() + " -o json",
                None => return run,
            }
        }
        panic!("{command} keeps asking");
    }

    /// Starts the recovered server, and checks that it has exactly what the report says.
    fn check_recovery(&mut self, report: &Value) -> (u64, Vec<String>) {
        let revision = report["last_intact_revision"].as_u64().unwrap();
        let lost = report["lost_keys"].as_array().unwrap().iter();
        let lost = Vec::from_iter(lost.map(|it| it["key"].as_str().unwrap().to_owned()));
        let mut expected = self.keys_at(revision);
        lost.iter().for_each(|key| assert!(expected.remove(key).is_some(), "{key} never existed"));
        self.cluster.start("s1");
        self.gateway("s1").wait_until_healthy();
        assert_eq!(self.unreadable_keys("s1", &expected), [""; 0]);
        (revision, lost)
    }
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut files =
        Vec::from_iter(paths.flat_map(|it| if it.is_dir() { files_below(&it) } else { vec![it] }));
    files.sort();
    files
}

fn flip_bit(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 4;
    fs::write(path, bytes).unwrap();
}
