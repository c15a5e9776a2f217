//! What is done with a kept directory, step by step, and what came of it. The version that wrote
//! the directory was asked first, and its answers are kept; any later one must give the same.
//!
//! ```text
//! servers 127.32.0.1 3        three servers, which listened on this host
//! start s1 s2 s3              starts them, and waits for a leader
//! run get ana -o json         runs `kvctl`; $DIR is the directory
//!   0 {"key":"ana", ...}      how it ended: the exit code, and what it printed
//! lines export                like `run`, for output with one JSON object on each line
//! kill s1                     ends a server, as a power failure would
//! ends s3 10                  waits for a server to end by itself, with this code
//! http s1                     gives a server an HTTP address, before it starts
//! user root:toor              runs all later commands as this user
//! post TOKEN kv/range {...}   calls etcd's API on s1, with this token or `-`
//!   200 {"header": ...}       the HTTP status, and the response
//! join s3                     starts a server that claims a reservation, and waits until it has
//! remaining 6fc5 100 200      checks that a lease has between 100 and 200 seconds left
//! etcd s1                     starts or restarts s1 with etcd's flags, and waits until it is ready
//! backup archive OPTIONS      continues the archive until it has the current revision
//! hold 4                      holds the feature level from the next start of s1 on; `-` releases
//! flip $DIR/file 200          inverts a bit of the byte at this offset
//! ```

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use super::traffic::PATIENCE;
use super::{archive, kept};
use crate::cluster::{Background, Cluster, Reserved, Server, eventually};
use crate::http::{Gateway, LIMIT};
use crate::rot::flip;
use tidy::repository;

/// The name of the file that holds the steps.
pub const STEPS: &str = "steps.txt";
/// Settings of every server here: the smallest segments, and a snapshot whenever there may be one.
pub const EXTRA: &str = "[raft]\nsnapshot_every = \"64KiB\"\n\n[wal]\nsegment = \"64KiB\"\n\n\
                         [limits]\nvalue = \"8KiB\"\nrequest = \"16KiB\"\n";
/// What no two runs have in common where servers elect a leader and write.
const VOLATILE: [&str; 12] = [
    "commit",
    "commit_waits_for",
    "gets",
    "heard_ms_ago",
    "last",
    "leader",
    "matched",
    "raft_term",
    "remaining_seconds",
    "sending",
    "state",
    "term",
];

/// A cluster whose servers listen where they once did. Nobody else can have these addresses
/// meanwhile.
#[derive(Debug)]
pub struct ReservedCluster {
    /// The cluster. None of its servers runs yet.
    pub cluster: Cluster,
    _reserved: Reserved,
}

impl ReservedCluster {
    /// A cluster of servers on this host, with its data in this directory.
    pub fn new(program: &str, directory: TempDir, host: Ipv4Addr, servers: u16) -> ReservedCluster {
        let reserved = Reserved::wait_for(host);
        let addresses: Vec<SocketAddrV4> =
            (0..servers).map(|at| SocketAddrV4::new(host, 10_000 + at)).collect();
        let mut cluster = Cluster::at(program, directory, &addresses, EXTRA);
        cluster.set_variable("KVCTL_TIMEOUT", PATIENCE);
        ReservedCluster { cluster, _reserved: reserved }
    }
}

/// Does with a kept directory what the steps say, on a copy. Returns the steps with what came of
/// them.
///
/// # Panics
/// If a step cannot be understood or done.
pub fn play(program: &str, kept: &Path, steps: &str) -> String {
    let directory = TempDir::with_prefix("kvctl-compat-").expect("a directory can be made");
    kept::restore(kept, directory.path());
    let mut lines = steps.lines().filter(|line| !line.starts_with("  ")).peekable();
    let first = lines.next().expect("there is a first step");
    let [_, host, servers] = first.split(' ').collect::<Vec<_>>()[..] else { panic!("{first}") };
    let (host, servers) = (host.parse().expect("a host"), servers.parse().expect("a number"));
    let mut place = ReservedCluster::new(program, directory, host, servers);
    let mut played = format!("{first}\n");
    let (mut with_etcd_flags, mut hold) = (None, None);
    for line in lines {
        played.push_str(&format!("{line}\n"));
        if line == "etcd s1" {
            drop(with_etcd_flags.take());
            with_etcd_flags = Some(start_with_etcd_flags(&place.cluster, hold));
        } else if let Some(level) = line.strip_prefix("hold ") {
            hold = level.parse().ok();
            place.cluster.server_mut("s1").hold_level(hold);
        } else if let Some(result) = step(&mut place.cluster, line) {
            played.push_str(&format!("  {result}\n"));
        }
    }
    played
}

/// The steps that inspect the data directory of a stopped server.
pub(super) fn look(id: &str) -> String {
    let commands = ["verify", "stat", "dump"];
    let lines = commands.map(|it| format!("run wal {it} --data $DIR/{id} -o json\n"));
    lines.concat()
}

/// The flags with which etcd is the only member, at the addresses of s1.
pub(super) fn etcd_flags(cluster: &Cluster) -> String {
    let (peer, client) =
        (cluster.server("s1").address(), Gateway::of(cluster.server("s1")).address);
    format!(
        "--name s1 --data-dir s1 --initial-cluster s1=http://{peer} \
         --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
         --listen-client-urls http://{client} --advertise-client-urls http://{client}"
    )
}

/// The server is killed when the result is dropped.
pub(super) fn start_with_etcd_flags(cluster: &Cluster, hold: Option<u32>) -> Background {
    let hold = hold.map(|level| format!("KVCTL_HOLD_FEATURE_LEVEL={level}")).unwrap_or_default();
    let server = cluster.background(&format!("env {hold} kvctl etcd {}", etcd_flags(cluster)));
    server.wait_for_text("ready to serve client requests");
    server
}

/// Does one step; returns what came of it if that is to be noted.
fn step(cluster: &mut Cluster, line: &str) -> Option<String> {
    let (verb, words) = line.split_once(' ').expect("a verb, and what it is about");
    let words: Vec<&str> = words.split(' ').collect();
    match verb {
        "start" => {
            words.iter().for_each(|id| cluster.start(id));
            cluster.leader();
            None
        }
        "kill" => {
            words.iter().for_each(|id| cluster.server_mut(id).kill());
            None
        }
        "ends" => {
            let code = cluster.server_mut(words[0]).wait().code();
            assert_eq!(code.map(|code| code.to_string()).as_deref(), words.get(1).copied());
            None
        }
        "http" => {
            cluster.add_http_address(words[0]);
            None
        }
        "flip" => {
            let path = words[0].replace("$DIR", &cluster.directory().to_string_lossy());
            flip(Path::new(&path), words[1].parse().expect("an offset"));
            None
        }
        "user" => {
            cluster.set_variable("KVCTL_USER", words[0]);
            None
        }
        "post" => {
            let (status, body) = post(cluster, words[0], words[1], words[2]);
            Some(format!("{status} {}", tidied(&body, &VOLATILE)))
        }
        "join" => {
            assert_eq!(join(cluster), words[0]);
            None
        }
        "backup" => {
            archive::catch_up(cluster, &words[1..].join(" "));
            None
        }
        "remaining" => {
            let lease = cluster.kvctl(&["lease", "show", words[0], "-o", "json"]).expect_code(0);
            let [min, max] = [words[1], words[2]].map(|it| it.parse().ok());
            assert!((min..=max).contains(&lease.json()["remaining_seconds"].as_u64()), "{lease:?}");
            None
        }
        "run" | "lines" => {
            let directory = cluster.directory().to_string_lossy().into_owned();
            let words: Vec<String> =
                words.iter().map(|word| word.replace("$DIR", &directory)).collect();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let run = cluster.kvctl(&words);
            let mut printed = run.stdout.replace(&directory, "$DIR");
            if verb == "lines" {
                printed = format!("[{}]", printed.lines().collect::<Vec<_>>().join(","));
            }
            let code = run.code.map_or("killed".to_owned(), |code| code.to_string());
            let is_running = cluster.servers().iter().any(Server::is_running);
            let volatile = if is_running { &VOLATILE[..] } else { &[] };
            Some(format!("{code} {}", tidied(&printed, volatile)))
        }
        _ => panic!("no step is called {verb}"),
    }
}

/// Calls etcd's API on s1 once it is healthy. Returns the HTTP status and the body.
pub(super) fn post(cluster: &Cluster, token: &str, call: &str, request: &str) -> (u16, String) {
    let gateway = Gateway::of(cluster.server("s1"));
    gateway.wait_until_healthy();
    let headers = if token == "-" { String::new() } else { format!("Authorization: {token}\r\n") };
    gateway.send("POST", &format!("/v3/{call}"), &headers, request).finish()
}

/// Starts a server at a reserved address, and waits until it is a member. Returns its ID.
pub(super) fn join(cluster: &mut Cluster) -> String {
    let id = cluster.start_joining();
    eventually("the reservation to be claimed", LIMIT, || {
        let run = cluster.kvctl(&["member", "list", "-o", "json"]);
        let list = (run.code == Some(0)).then(|| run.json())?;
        let member = list["members"].as_array()?.iter().find(|it| it["id"] == *id)?;
        let is_settled = member["kind"] == "voter" || member["kind"] == "learner";
        (is_settled && list["joint"] == false && list["members_committed"] == true).then_some(())
    });
    id
}

/// What was printed, on one line: JSON without what is volatile, or a text.
fn tidied(printed: &str, volatile: &[&str]) -> Value {
    fn forget(value: &mut Value, volatile: &[&str]) {
        match value {
            Value::Object(fields) => {
                fields.retain(|name, _| !volatile.contains(&name.as_str()));
                fields.values_mut().for_each(|value| forget(value, volatile));
            }
            Value::Array(items) => items.iter_mut().for_each(|value| forget(value, volatile)),
            _ => {}
        }
    }
    let mut value = serde_json::from_str(printed).unwrap_or_else(|_| printed.into());
    forget(&mut value, volatile);
    value
}

/// The steps with what two runs of them have in common: the rest is chance.
pub fn in_common(one: &str, other: &str) -> String {
    let lines = one.lines().zip(other.lines()).map(|(one, other)| {
        let (Some((code, answer)), Some((_, again))) = (result(one), result(other)) else {
            return format!("{one}\n");
        };
        format!("  {code} {}\n", shared(answer, &again))
    });
    lines.collect()
}

/// Two answers without what differs.
fn shared(one: Value, other: &Value) -> Value {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            let fields = one.into_iter().filter_map(|(name, value)| {
                let again = other.get(&name)?;
                let is_same = value == *again || value.is_object() || value.is_array();
                is_same.then(|| (name, shared(value, again)))
            });
            Value::Object(fields.collect())
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            one.into_iter().zip(other).map(|(one, other)| shared(one, other)).collect()
        }
        (one, _) => one,
    }
}

/// The exit code and the answer in a line that says what came of a step.
fn result(line: &str) -> Option<(String, Value)> {
    let (code, answer) = line.strip_prefix("  ")?.split_once(' ')?;
    Some((code.to_owned(), serde_json::from_str(answer).ok()?))
}

/// What of the old answers is missing in the new ones, or other there.
pub fn differences(old: &str, new: &str) -> Vec<String> {
    let mut differences = Vec::new();
    let (mut old, mut new) = (old.lines(), new.lines());
    let mut asked = "";
    while let (Some(before), Some(now)) = (old.next(), new.next()) {
        match (result(before), result(now)) {
            (Some((code, _)), Some((code_now, _))) if code != code_now => {
                differences.push(format!("{asked}\n  ended with {code}, now with {code_now}"));
            }
            (Some((_, before)), Some((_, now))) => {
                if let Err(why) = covers(&before, &now, "") {
                    differences.push(format!("{asked}\n  {why}"));
                }
            }
            _ => asked = before,
        }
    }
    assert!(old.next().is_none() && new.next().is_none(), "other steps were done");
    differences
}

/// Whether everything of an old answer stands in a new one. New fields are no difference, nor are
/// other words: a text with blanks in it is for people.
fn covers(old: &Value, new: &Value, path: &str) -> Result<(), String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old.iter().try_for_each(|(name, value)| {
            let path = format!("{path}.{name}");
            covers(value, new.get(name).ok_or(format!("{path} is missing"))?, &path)
        }),
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            let mut pairs = old.iter().zip(new).enumerate();
            pairs.try_for_each(|(at, (old, new))| covers(old, new, &format!("{path}[{at}]")))
        }
        (Value::String(old), Value::String(_)) if old.contains(' ') => Ok(()),
        _ if old == new => Ok(()),
        _ => Err(format!("{path} was {old}, and is {new}")),
    }
}

/// Where a release keeps what has this name.
pub fn kept_at(release: &str, name: &str) -> PathBuf {
    repository().join("tests/compat").join(release).join(name)
}

/// All directories that are kept under this name, by whatever release, each with its steps.
///
/// # Panics
/// If a folder cannot be listed.
pub fn kept_as(name: &str) -> Vec<(PathBuf, String)> {
    let releases = fs::read_dir(repository().join("tests/compat")).expect("it can be listed");
    let kept = releases.map(|release| release.expect("it can be listed").path().join(name));
    let with_steps = |path: PathBuf| {
        let steps = fs::read_to_string(path.join(STEPS)).ok()?;
        Some((path, steps))
    };
    kept.filter_map(with_steps).collect()
}

#[cfg(test)]
mod tests {
    use super::{differences, in_common};

    #[test]
    fn what_differs_between_two_runs_is_forgotten() {
        let steps =
            |id: u32| format!("run get a\n  0 {{\"a\":[{{\"b\":1,\"id\":{id}}}]}}\nkill s1\n");
        let common = "run get a\n  0 {\"a\":[{\"b\":1}]}\nkill s1\n";
        assert_eq!(in_common(&steps(1), &steps(2)), common);
    }

    #[test]
    fn new_fields_are_no_difference_and_missing_or_other_ones_are() {
        let steps = |answer: &str| format!("run get a\n  0 {answer}\nkill s1\n");
        let old = steps(r#"{"a":[{"b":1}]}"#);
        assert_eq!(differences(&old, &steps(r#"{"c":2,"a":[{"b":1,"d":3}]}"#)), [""; 0]);
        let told = |answer| differences(&old, &steps(answer)).join("\n");
        assert_eq!(told(r#"{"a":[{"b":2}]}"#), "run get a\n  .a[0].b was 1, and is 2");
        assert_eq!(told(r#"{"a":[{}]}"#), "run get a\n  .a[0].b is missing");
        assert!(told(r#"{"a":[]}"#).contains(".a was"));
        let failed = old.replace("  0 ", "  8 ");
        assert!(differences(&old, &failed)[0].contains("ended with 0, now with 8"));
    }
}
