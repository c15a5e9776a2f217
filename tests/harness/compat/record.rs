//! Data directories that a version of the program writes, so that every later one can be tried on
//! them. The servers and the commands are that version's own. Each function here makes one
//! directory and says what is to be done with it.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kvstore::store::command::Command;
use kvstore::store::{Condition, Operation};
use kvstore::wire::request::{Request, Route, Write};
use tempfile::TempDir;

use super::kept::keep;
use super::record_etcd as etcd;
use super::record_features as features;
use super::record_files as files;
use super::record_level_6 as level_6;
use super::replay::{ReservedCluster, STEPS, in_common, kept_at, look, play};
use crate::cluster::{Cluster, Raw, clean_command, eventually};
use crate::rot::flip;

const LIMIT: Duration = Duration::from_secs(60);
/// The id of a request that is repeated later.
const REQUEST: &str = "00000000000000071:1";

/// A directory to be kept.
pub struct Sample {
    /// The name of its directory.
    pub name: &'static str,
    /// Servers when it is made, and when it is opened again.
    servers: (u16, u16),
    /// Writes the data, and says what is to be done with it.
    make: fn(&str, &mut Cluster) -> String,
}

/// Everything that a release keeps.
pub const SAMPLES: [Sample; 37] = [
    Sample { name: "alone", servers: (1, 1), make: alone },
    Sample { name: "compacted", servers: (1, 1), make: compacted },
    Sample { name: "joined", servers: (3, 4), make: joined },
    Sample { name: "not-founded", servers: (3, 3), make: not_founded },
    Sample { name: "accused", servers: (3, 3), make: accused },
    Sample { name: "recovered", servers: (3, 1), make: recovered },
    Sample { name: "suspect", servers: (1, 1), make: suspect },
    Sample { name: "half-repaired", servers: (1, 1), make: half_repaired },
    Sample { name: "history", servers: (1, 1), make: features::history },
    Sample { name: "transactions", servers: (1, 1), make: features::transactions },
    Sample { name: "leases", servers: (1, 1), make: features::leases },
    Sample { name: "moved", servers: (3, 3), make: features::moved },
    Sample { name: "restored", servers: (1, 1), make: features::restored },
    Sample { name: "saved", servers: (1, 1), make: features::saved },
    Sample { name: "exported", servers: (1, 1), make: features::exported },
    Sample { name: "users", servers: (1, 1), make: etcd::users },
    Sample { name: "nested", servers: (1, 1), make: etcd::nested },
    Sample { name: "checkpoints", servers: (1, 1), make: etcd::checkpoints },
    Sample { name: "reservations", servers: (1, 2), make: etcd::reservations },
    Sample { name: "converted", servers: (1, 1), make: etcd::converted },
    Sample { name: "etcdctl-backup", servers: (1, 1), make: etcd::etcdctl_backup },
    Sample { name: "value-files", servers: (1, 1), make: files::value_files },
    Sample { name: "taken-over", servers: (1, 1), make: files::taken_over },
    Sample { name: "archive", servers: (1, 1), make: files::plain_archive },
    Sample { name: "encrypted-archive", servers: (1, 1), make: files::encrypted_archive },
    Sample { name: "quotas", servers: (1, 1), make: files::quotas },
    Sample { name: "parity", servers: (1, 1), make: files::parity },
    Sample { name: "held-value-files", servers: (1, 1), make: files::held_value_files },
    Sample { name: "held-taken-over", servers: (1, 1), make: files::held_taken_over },
    Sample { name: "held-archive", servers: (1, 1), make: files::held_archive },
    Sample { name: "socket-fence", servers: (1, 1), make: files::socket_fence },
    Sample { name: "cluster", servers: (3, 3), make: files::three_members },
    Sample { name: "held-cluster", servers: (3, 3), make: files::three_held_members },
    Sample { name: "private-tokens", servers: (1, 1), make: level_6::private_tokens },
    Sample { name: "fenced-commands", servers: (1, 1), make: level_6::fenced_commands },
    Sample { name: "start-records", servers: (3, 3), make: level_6::start_records },
    Sample { name: "successor", servers: (3, 3), make: level_6::successor },
];

/// Keeps what a program writes in `tests/compat`, under the name of its commit: what has this name,
/// or everything.
///
/// # Errors
/// It is there already: what was released is not recorded again.
///
/// # Panics
/// If the program does not do what it is asked to.
pub fn record(program: &Path, commit: &str, only: Option<&str>) -> Result<(), String> {
    let program = program.to_str().ok_or("the program's path is no text")?;
    for (number, Sample { name, servers: (made, opened), make }) in (1..).zip(SAMPLES) {
        if only.is_some_and(|only| only != name) {
            continue;
        }
        let (kept, host) = (kept_at(commit, name), Ipv4Addr::new(127, 32, 0, number));
        if kept.exists() {
            return Err(format!("{} exists; remove it to begin anew", kept.display()));
        }
        let directory = TempDir::with_prefix("kvctl-compat-").map_err(|why| why.to_string())?;
        let mut place = ReservedCluster::new(program, directory, host, made);
        let steps = make(program, &mut place.cluster);
        assert!(place.cluster.servers().iter().all(|server| !server.is_running()));
        fs::remove_file(place.cluster.config()).map_err(|why| why.to_string())?;
        // A shell line may have created this link to the program.
        let _ = fs::remove_file(place.cluster.directory().join("kvctl"));
        let written = TempDir::with_prefix("kvctl-compat-").map_err(|why| why.to_string())?;
        keep(place.cluster.directory(), written.path());
        drop(place);
        let steps = format!("servers {host} {opened}\n{steps}");
        let [one, other] = [(), ()].map(|()| play(program, written.path(), &steps));
        let steps = in_common(&one, &other);
        fs::write(written.path().join(STEPS), steps).map_err(|why| why.to_string())?;
        // Only what is whole gets there.
        fs::create_dir_all(kept_at(commit, "")).map_err(|why| why.to_string())?;
        copy(written.path(), &kept);
        eprintln!("{}", kept.display());
    }
    Ok(())
}

/// Starts a server that is alone, asks for all it has, has it write, and lets it come back.
fn go_on() -> String {
    let write = "run set after 1 -o json\nkill s1\nstart s1\nrun get after -o json\n";
    format!("start s1\nrun show -o json\n{write}")
}

/// Every kind of command, and every condition.
fn alone(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    cluster.leader();
    let ok = |words: &[&str]| cluster.kvctl(&[words, &["-o", "json"]].concat()).expect_code(0);
    let set = ok(&["set", "ana", "4"]).json();
    ok(&["set", "ana", "5", "--if-rev", &set["revision"].to_string()]);
    ok(&["set", "ana", "6", "--if-value", "5"]);
    ok(&["set", "lock", "me", "--if-absent"]);
    ok(&["set", "empty", ""]);
    ok(&["set", "named", "1", "--request", REQUEST]);
    ok(&["set", "app/a", "1"]);
    ok(&["set", "app/b", "2"]);
    ok(&["del", "--prefix", "app/", "--yes"]);
    for key in ["gone", "gone-too"] {
        let set = ok(&["set", key, "1"]).json();
        ok(&["del", key, "--if-rev", &set["revision"].to_string()]);
    }
    let address = cluster.server("s1").address();
    delete_if(address);
    let set = Operation::Set { key: b"bytes", value: b"\0\xff\n", condition: Condition::None };
    write_raw(&mut Raw::welcomed(address), set);
    ok(&["snapshot", "save", &cluster.directory().join("saved.snapshot").to_string_lossy()]);
    cluster.server_mut("s1").stop();
    let saved = "run snapshot verify $DIR/saved.snapshot -o json\n\
                 run snapshot inspect $DIR/saved.snapshot -o json\n";
    let repeated = format!(
        "run set named 1 --request {REQUEST} -o json\nrun set named 2 --request {REQUEST} -o json\n"
    );
    let read = "run get named -o json\nrun log s1 --limit 9 -o json\n";
    format!("{}{saved}{}{repeated}{read}", look("s1"), go_on())
}

/// Conditions that the command line does not offer.
fn delete_if(address: SocketAddrV4) {
    let mut raw = Raw::welcomed(address);
    for condition in [Condition::Absent, Condition::Value(b"1"), Condition::None] {
        let set = Operation::Set { key: b"d", value: b"1", condition: Condition::None };
        for operation in [set, Operation::Delete { key: b"d", condition }] {
            write_raw(&mut raw, operation);
        }
    }
}

fn write_raw(raw: &mut Raw, operation: Operation<'_>) {
    let command = Command { session: None, operation }.to_bytes();
    raw.send_requests([&Request::Write(Write { timeout_ms: 9000, route: Route::Any, command })]);
    raw.next_frame().expect("the server responds");
}

/// Writes until there is a snapshot, and a little behind it.
fn compact(cluster: &Cluster) {
    let value = "4".repeat(1000);
    eventually("a snapshot", LIMIT, || {
        for key in ["a", "b", "c", "d"] {
            cluster.kvctl(&["set", key, &value]).expect_code(0);
        }
        let member = &cluster.status()?["members"][0];
        (member["snapshot"].as_u64() > Some(0)).then_some(())
    });
    cluster.kvctl(&["set", "named", "1", "--request", REQUEST]).expect_code(0);
}

/// The newest snapshot of a server, by the path that steps give it.
pub(super) fn snapshot_of(cluster: &Cluster, id: &str) -> String {
    let files = fs::read_dir(cluster.server(id).data().join("snapshots")).expect("it has some");
    let names = files.map(|file| file.expect("a file").file_name().into_string().expect("text"));
    let newest = names.filter(|name| name.ends_with(".own")).max().expect("it has one");
    format!("$DIR/{id}/snapshots/{newest}")
}

/// A log that begins behind a snapshot, and ends as a power cut leaves it.
fn compacted(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    cluster.leader();
    cluster.kvctl(&["set", "before", "1", "--request", "00000000000000081:1"]).expect_code(0);
    compact(cluster);
    cluster.server_mut("s1").kill();
    let snapshot = snapshot_of(cluster, "s1");
    let verify = format!("run snapshot verify {snapshot} -o json\n");
    let inspect = format!("run snapshot inspect {snapshot} -o json\n");
    let repeated = format!(
        "run set before 1 --request 00000000000000081:1 -o json\n\
         run set named 1 --request {REQUEST} -o json\n"
    );
    format!("{}{verify}{inspect}{}{repeated}", look("s1"), go_on())
}

/// Three servers, a fourth that joined them, and a fifth that only learned and left.
fn joined(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    cluster.leader();
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    for learner in [&[][..], &["--learner"]] {
        let id = cluster.start_joining();
        cluster.server(&id).events().wait_for_event("joining", LIMIT);
        let add = [&["member", "add", &id, "--timeout", "30s"], learner].concat();
        cluster.kvctl(&add).expect_code(0);
    }
    cluster.kvctl(&["member", "remove", "s5", "--yes", "--timeout", "30s"]).expect_code(0);
    let to = cluster.follower();
    cluster.kvctl(&["leader", "transfer", &to, "--timeout", "30s"]).expect_code(0);
    cluster.kvctl(&["set", "ana", "5", "--request", REQUEST, "--timeout", "30s"]).expect_code(0);
    cluster.kill_all();
    fs::remove_dir_all(cluster.server("s5").data()).expect("it is there");
    let looks: String = ["s1", "s2", "s3", "s4"].map(look).concat();
    format!(
        "{looks}start s1 s2 s3 s4\nrun member list -o json\nrun get ana -o json\n\
         run set ana 5 --request {REQUEST} -o json\nrun set after 1 -o json\n\
         kill s1 s2 s3 s4\nstart s2 s3 s4\nrun show -o json\n"
    )
}

/// A server of three that has not met the others yet.
fn not_founded(_: &str, cluster: &mut Cluster) -> String {
    cluster.start("s1");
    let data = cluster.server("s1").data().to_owned();
    eventually("an identity", LIMIT, || data.join("identity").exists().then_some(()));
    let refused = cluster.kvctl(&["get", "ana", "--timeout", "1s"]);
    assert_eq!(refused.code, Some(7), "{refused:?}");
    cluster.server_mut("s1").kill();
    "start s1 s2 s3\nrun set after 1 -o json\nrun member list -o json\n".to_owned()
}

pub(super) fn copy(from: &Path, to: &Path) {
    let copied = std::process::Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.is_ok_and(|it| it.success()), "{} cannot be copied", from.display());
}

/// A server whose directory was put back from an older copy, which one of the others has told it.
fn accused(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    let leader = cluster.leader();
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    if leader == "s3" {
        cluster.kvctl(&["leader", "transfer", "s1", "--timeout", "30s"]).expect_code(0);
    }
    cluster.server_mut("s3").stop();
    let (data, old) = (cluster.server("s3").data().to_owned(), cluster.directory().join("old"));
    copy(&data, &old);
    // However often it is started later, it must not count up to where it was.
    for _ in 0..4 {
        cluster.start("s3");
        cluster.wait_until_level(LIMIT);
        cluster.server_mut("s3").stop();
    }
    cluster.server_mut("s2").kill();
    fs::remove_dir_all(&data).expect("it is there");
    fs::rename(&old, &data).expect("it can be renamed");
    cluster.start("s3");
    eventually("a note of the accusation", LIMIT, || data.join("accused").exists().then_some(()));
    assert!(!data.join("lost-history").exists(), "one voice is not enough");
    cluster.kill_all();
    format!("{}start s1 s2\nstart s3\nends s3 10\nrun get ana -o json\n", look("s3"))
}

/// The last of three servers, as a cluster of its own.
fn recovered(_: &str, cluster: &mut Cluster) -> String {
    cluster.start_all();
    cluster.leader();
    cluster.kvctl(&["set", "ana", "4", "--request", REQUEST]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    let data = cluster.server("s1").data().to_string_lossy().into_owned();
    cluster.kvctl(&["recover", "--data", &data, "--cluster", "test", "--yes"]).expect_code(0);
    for lost in ["s2", "s3"] {
        fs::remove_dir_all(cluster.server(lost).data()).expect("it is there");
    }
    format!("{}{}run set ana 4 --request {REQUEST} -o json\n", look("s1"), go_on())
}

/// The segments of a stopped server, oldest first.
fn segments(cluster: &Cluster, id: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(cluster.server(id).data().join("log")).expect("it has a log");
    let paths = files.map(|file| file.expect("a file").path());
    let mut segments: Vec<PathBuf> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "wal")).collect();
    segments.sort();
    segments
}

/// Writes until the log has this many segments, and no snapshot.
fn fill(cluster: &mut Cluster, count: usize) {
    let config = fs::read_to_string(cluster.config()).expect("it was written");
    let rarely = config.replace("snapshot_every = \"64KiB\"", "snapshot_every = \"64MiB\"");
    fs::write(cluster.config(), rarely).expect("it can be written");
    cluster.start_all();
    cluster.leader();
    let value = "4".repeat(4000);
    while segments(cluster, "s1").len() < count {
        cluster.kvctl(&["set", "long", &value]).expect_code(0);
    }
}

/// Where the header of a batch lies, in a segment's first batch behind its link.
const IN_A_BATCH: u64 = 170;

/// A server that could not read its disk once, and has noted where.
fn suspect(_: &str, cluster: &mut Cluster) -> String {
    // The newest entries are in memory.
    fill(cluster, 4);
    let first = segments(cluster, "s1").remove(0);
    flip(&first, IN_A_BATCH);
    let read = cluster.kvctl(&["log", "s1", "--limit", "9"]);
    assert_ne!(read.code, Some(0), "{read:?}");
    cluster.server_mut("s1").wait();
    flip(&first, IN_A_BATCH);
    assert!(cluster.server("s1").data().join("suspect").exists(), "it has noted nothing");
    format!("{}{}", look("s1"), go_on())
}

/// A log that lost history, and a repair of it that was killed when it could not go back any more.
fn half_repaired(program: &str, cluster: &mut Cluster) -> String {
    fill(cluster, 3);
    cluster.server_mut("s1").stop();
    flip(&segments(cluster, "s1")[0], IN_A_BATCH);
    let (data, whole) = (cluster.server("s1").data().to_owned(), cluster.directory().join("whole"));
    copy(&data, &whole);
    let is_half_done = (1..20).any(|number| {
        fs::remove_dir_all(&data).expect("it is there");
        copy(&whole, &data);
        let mut strace = clean_command("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=rename", "-e"]);
        strace.arg(format!("inject=rename:signal=KILL:when={number}"));
        strace.args([program, "wal", "repair", "--accept-data-loss", "--data"]).arg(&data);
        let ended = strace.stdin(Stdio::null()).output().expect("strace can be run").status;
        assert!(ended.signal().is_some() || ended.code() == Some(137), "it was never half done");
        data.join("log/SALVAGE").exists()
    });
    assert!(is_half_done, "no repair was killed when it was half done");
    fs::remove_dir_all(&whole).expect("it is there");
    let repair = "run wal repair --data $DIR/s1 --accept-data-loss -o json\n";
    format!("{0}{repair}{0}", look("s1"))
}
