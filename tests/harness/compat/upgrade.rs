//! A rolling upgrade: one server after the other is stopped and started again with another program,
//! while clients of both versions go on. Whatever they are told must be explained by one order of
//! all that they asked, so nothing was lost, nothing done twice, and nothing read from the past.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::etcd_load::{EtcdLoad, start_secured};
use super::features::FeatureLoad;
use super::replay::EXTRA;
use super::rollback;
use super::traffic::{PATIENCE, Traffic};
use crate::cluster::{Cluster, Settings, clean_command, eventually, run};

/// Answers to every client between two steps.
const ANSWERS: u64 = 4;
/// How long a server may take to catch up, or to become a member.
const LIMIT: Duration = Duration::from_secs(60);

/// More large writes than any server needs to replace its log by a snapshot.
const FILLING_WRITES_MAX: u32 = 1000;

/// The clients that every step waits for.
struct Clients {
    native: Traffic,
    etcd: EtcdLoad,
}

impl Clients {
    fn wait_for_responses(&self) {
        self.native.wait_for(ANSWERS);
        self.etcd.use_every_server();
    }

    /// Must be called before a server is stopped.
    fn drain(&self, id: &str) {
        self.etcd.drain(id);
    }

    /// Starts a server, and uses it once it has caught up.
    fn restart(&self, cluster: &mut Cluster, id: &str) {
        cluster.start(id);
        wait_until_caught_up(cluster, id);
        self.etcd.add(cluster.server(id));
    }
}

/// Upgrades all but one of a cluster of `old` servers, takes them back, and then upgrades all.
/// Reports each step on standard error.
///
/// # Errors
/// What clients were told cannot all be true, or a log is damaged.
///
/// # Panics
/// If a server does not start, or the cluster does not go on.
pub fn upgrade(old: &Path, new: &Path) -> Result<(), String> {
    rollback::check_late_hold(old, new);
    rollback::check((old, feature_level(old)), (new, feature_level(new)));
    let settings = Settings { extra: EXTRA.to_owned(), ..Settings::default() };
    let mut cluster = Cluster::with(&old.to_string_lossy(), &settings);
    cluster.set_variable("KVCTL_TIMEOUT", PATIENCE);
    let etcd = start_secured(&mut cluster);
    cluster.start_all();
    cluster.leader();
    let native = Traffic::start(&[old, new, old, new], cluster.config());
    let clients = Clients { native, etcd };
    clients.wait_for_responses();
    with_features(&mut cluster, old, new, &clients);
    clients.etcd.finish();
    let (history, longest) = clients.native.stop();
    let (operations, keys) = history.size();
    eprintln!("{operations} operations on {keys} keys; the longest took {longest:?}");
    history.judge()?;
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    for server in cluster.servers() {
        let data = server.data().to_string_lossy().into_owned();
        let verify = ["wal", "verify", "--data", &data];
        let verified = run(clean_command(&new.to_string_lossy()), &verify, b"");
        // A last write that was cut short is no damage.
        if !matches!(verified.code, Some(0 | 11)) {
            return Err(format!("{data} is damaged: {verified:?}"));
        }
    }
    Ok(())
}

/// The feature level that a program supports.
fn feature_level(program: &Path) -> u32 {
    let version = run(clean_command(&program.to_string_lossy()), &["version"], b"").stdout;
    let level = version.lines().find_map(|line| line.strip_prefix("feature level "));
    level.and_then(|level| level.parse().ok()).expect("the program prints its level")
}

/// Upgrades while clients of both versions use transactions, leases and watches.
fn with_features(cluster: &mut Cluster, old: &Path, new: &Path, clients: &Clients) {
    let loads =
        [("old", old), ("new", new)].map(|(name, it)| FeatureLoad::start(name, it, cluster));
    exchange(cluster, &["s1", "s2"], (new, "the new program"), clients);
    // With s3 as the last leader, s1 is the follower that sends the old s2 a new snapshot.
    for leader in ["s1", "s3"] {
        cluster.transfer_leadership(leader);
        clients.wait_for_responses();
        eprintln!("{leader} led servers of both versions");
    }
    exchange(cluster, &["s2", "s1"], (old, "the old program again"), clients);
    exchange(cluster, &["s3", "s2", "s1"], (new, "the new program"), clients);
    // While the level is the same, a server can be downgraded even after a complete upgrade.
    if feature_level(old) == feature_level(new) {
        exchange(cluster, &["s2"], (old, "the old program again"), clients);
        cluster.use_program(&new.to_string_lossy());
    } else {
        let level = feature_level(new);
        eventually("the feature level to rise", LIMIT, || {
            (cluster.status()?["feature_level"] == level).then_some(())
        });
        keep_out(cluster, old, new, clients);
    }
    loads.into_iter().for_each(FeatureLoad::finish);
}

/// After the level has risen the old program is still a client, and no server any more: neither a
/// new member, nor on the directory of one, which it leaves intact.
fn keep_out(cluster: &mut Cluster, old: &Path, new: &Path, clients: &Clients) {
    cluster.kvctl(&["set", "leased", "1", "--ttl", "1h"]).expect_code(0);
    cluster.use_program(&old.to_string_lossy());
    assert_eq!(cluster.kvctl(&["get", "leased"]).stdout, "1\n");
    assert_eq!(cluster.kvctl(&["get", "--prefix", "leased"]).stdout, "leased\t1\n");
    cluster.kvctl(&["status"]).expect_code(0);
    cluster.kvctl(&["log"]).expect_code(0);
    let backup = cluster.directory().join("backup").to_string_lossy().into_owned();
    cluster.kvctl(&["snapshot", "save", &backup]).expect_code(0);
    cluster.kvctl(&["snapshot", "verify", &backup]).expect_code(0);
    // This is the manual's procedure for a downgrade after the level has risen.
    let restored = format!("{backup}.restored");
    cluster
        .kvctl(&["snapshot", "restore", &backup, "--id", "s1", "--data", &restored, "--force"])
        .expect_code(0);
    let id = cluster.start_joining();
    let is_refusal = |event: &Value| event.to_string().contains("too old for this cluster");
    let refusal = cluster.server(&id).events().wait_for("a refusal", LIMIT, is_refusal);
    eprintln!("{id}, with the old program: {}", refusal["story"]);
    cluster.server_mut(&id).stop();
    // The old program refuses the directory at once only if it has a snapshot of the new level.
    wait_until_caught_up(cluster, "s2");
    compact_log(cluster, "s2", log_index(cluster, "s2", "last"));
    clients.wait_for_responses();
    clients.drain("s2");
    cluster.server_mut("s2").stop();
    let refused = cluster.kvctl(&["serve", "--id", "s2"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("version"), "{refused:?}");
    eprint!("s2, with the old program: {}", refused.stderr);
    cluster.use_program(&new.to_string_lossy());
    let saved = cluster.kvctl(&["snapshot", "show", &backup, "leased"]).expect_code(0).stdout;
    assert!(!saved.is_empty(), "the backup has the key with a lease");
    clients.restart(cluster, "s2");
}

/// The index of the `first` or `last` entry in the log of a server.
fn log_index(cluster: &Cluster, id: &str, field: &str) -> u64 {
    let log = || Some(cluster.kvctl(&["log", id, "--limit", "1", "-o", "json"]));
    let log = eventually("a log", LIMIT, || log().filter(|it| it.code == Some(0)));
    log.json()[field].as_u64().expect("an index is a number")
}

/// Writes until a server has replaced its entries through `index` by a snapshot. A snapshot is due
/// after an amount of log, so time alone never ends this wait.
fn compact_log(cluster: &Cluster, id: &str, index: u64) {
    let (value, start, mut writes) = ("4".repeat(7000), Instant::now(), 0);
    while log_index(cluster, id, "first") <= index {
        let is_overdue = writes > FILLING_WRITES_MAX && start.elapsed() > LIMIT;
        assert!(!is_overdue, "{id} has not compacted entry {index} after {writes} writes");
        // The condition fails, so the write grows only the log.
        cluster.kvctl(&["cas", "missing", &value, &value]);
        writes += 1;
    }
}

/// Restarts a stopped server under a leader that has compacted the entries that it missed.
fn restart_from_snapshot(cluster: &mut Cluster, id: &str, clients: &Clients) {
    // A leader keeps the entries for a silent member for 30 s. A follower does not.
    let follower = cluster.follower();
    compact_log(cluster, &follower, log_index(cluster, &cluster.leader(), "last"));
    cluster.transfer_leadership(&follower);
    let leadership = |cluster: &Cluster| {
        let status = eventually("a status", LIMIT, || cluster.status());
        (status["leader"] == *follower).then(|| status["term"].clone())
    };
    let before = leadership(cluster);
    clients.restart(cluster, id);
    // On a busy machine, a server that still has the entries may have been elected.
    if before.is_some() && leadership(cluster) == before {
        cluster.server(id).events().wait_for_event("installed", LIMIT);
    }
}

/// Lets these servers run a program from now on. When the first one does, a server of that program
/// joins the others, and leaves them again.
fn exchange(
    cluster: &mut Cluster,
    ids: &[&str],
    (program, name): (&Path, &str),
    clients: &Clients,
) {
    cluster.use_program(&program.to_string_lossy());
    for (at, id) in ids.iter().enumerate() {
        clients.drain(id);
        // One of them is not asked to stop.
        match at {
            1 => cluster.server_mut(id).kill(),
            _ => drop(cluster.server_mut(id).stop()),
        }
        clients.wait_for_responses();
        restart_from_snapshot(cluster, id, clients);
        cluster.kvctl(&["health", "--wait=60s"]).expect_code(0);
        clients.wait_for_responses();
        eprintln!("{id} runs {name}");
        if at == 0 {
            join_and_leave(cluster, name);
        }
    }
}

/// Waits until a server has applied all that any other had applied when this began.
fn wait_until_caught_up(cluster: &Cluster, id: &str) {
    let applied = |id: Option<&str>| {
        let status = cluster.status()?;
        let members = status["members"].as_array()?.iter();
        let asked = members.filter(|member| id.is_none_or(|id| member["id"] == id));
        asked.filter_map(|member| member["applied"].as_u64()).max()
    };
    let wanted = eventually("a status", LIMIT, || applied(None));
    eventually(&format!("{id} to have caught up"), LIMIT, || {
        (applied(Some(id))? >= wanted).then_some(())
    });
}

fn join_and_leave(cluster: &mut Cluster, name: &str) {
    let id = cluster.start_joining();
    cluster.server(&id).events().wait_for_event("joining", LIMIT);
    let address = cluster.server(&id).address().to_string();
    // With TLS, the command must confirm the address.
    cluster.kvctl(&["member", "add", &id, &address, "--timeout", "60s"]).expect_code(0);
    wait_until_caught_up(cluster, &id);
    cluster.kvctl(&["member", "remove", &id, "--yes", "--timeout", "60s"]).expect_code(0);
    cluster.server_mut(&id).stop();
    eprintln!("{id}, with {name}, joined and left");
}
