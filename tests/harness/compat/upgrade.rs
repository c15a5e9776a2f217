//! A rolling upgrade: one server after the other is stopped and started again with another program,
//! while clients of both versions go on. Whatever they are told must be explained by one order of
//! all that they asked, so nothing was lost, nothing done twice, and nothing read from the past.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use super::features::FeatureLoad;
use super::large_values;
use super::replay::EXTRA;
use super::traffic::Traffic;
use crate::cluster::{Cluster, Settings, clean_command, eventually, run};

/// Answers to every client between two steps.
const ANSWERS: u64 = 40;
/// How long a server may take to catch up, or to become a member.
const LIMIT: Duration = Duration::from_secs(60);

/// Succeeds only if no earlier attempt has.
const TXN: &[u8] = b"if version(txn/a) = 0\nthen set txn/a 1\nset txn/b 2\n";

/// Upgrades all but one of a cluster of `old` servers, takes them back, and then upgrades all.
/// Reports each step on standard error.
///
/// # Errors
/// What clients were told cannot all be true, or a log is damaged.
///
/// # Panics
/// If a server does not start, or the cluster does not go on.
pub fn upgrade(old: &Path, new: &Path) -> Result<(), String> {
    large_values::check(&old.to_string_lossy(), feature_level(old), &new.to_string_lossy());
    let settings = Settings { extra: EXTRA.to_owned(), ..Settings::default() };
    let mut cluster = Cluster::with(&old.to_string_lossy(), &settings);
    cluster.start_all();
    cluster.leader();
    let traffic = Traffic::start(&[old, new, old, new], cluster.config());
    traffic.wait_for(ANSWERS);
    match feature_level(old) {
        0 => from_level_0(&mut cluster, old, new, &traffic),
        _ => with_features(&mut cluster, old, new, &traffic),
    }
    let (history, longest) = traffic.stop();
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

/// The feature level that a program supports. The first release does not print one.
fn feature_level(program: &Path) -> u32 {
    let version = run(clean_command(&program.to_string_lossy()), &["version"], b"").stdout;
    let level = version.lines().find_map(|line| line.strip_prefix("feature level "));
    level.map_or(0, |level| level.parse().expect("a level is a number"))
}

pub(super) fn transfer_leadership(cluster: &Cluster, to: &str) {
    eventually("a transfer of leadership", LIMIT, || {
        cluster.kvctl(&["leader", "transfer", to]);
        (cluster.leader() == to).then_some(())
    });
}

/// Upgrades from a release without transactions, which are refused until its last server is gone.
fn from_level_0(cluster: &mut Cluster, old: &Path, new: &Path, traffic: &Traffic) {
    exchange(cluster, &["s1", "s2"], (new, "the new program"), traffic);
    eventually("the status to name the old member", LIMIT, || {
        (cluster.status()?["held_back_by"] == json!(["s3"])).then_some(())
    });
    for leader in ["s3", "s1"] {
        transfer_leadership(cluster, leader);
        let refused = cluster.kvctl_with_input(&["txn", "-"], TXN).expect_code(6).stderr;
        assert!(refused.contains("s3"), "{refused}");
        eprint!("a transaction while {leader} leads: {refused}");
    }
    exchange(cluster, &["s2", "s1"], (old, "the old program again"), traffic);
    exchange(cluster, &["s3", "s2", "s1"], (new, "the new program"), traffic);
    cluster.server("s1").events().wait_for_event("feature-level", LIMIT);
    let done = cluster.kvctl_with_input(&["txn", "-"], TXN).expect_code(0).stdout;
    eprint!("the same transaction now:\n{done}");
    keep_out(cluster, old, new, traffic);
}

/// Upgrades from a release with transactions, leases and watches, which clients of both versions
/// use throughout.
fn with_features(cluster: &mut Cluster, old: &Path, new: &Path, traffic: &Traffic) {
    let loads =
        [("old", old), ("new", new)].map(|(name, it)| FeatureLoad::start(name, it, cluster));
    exchange(cluster, &["s1", "s2"], (new, "the new program"), traffic);
    for leader in ["s3", "s1"] {
        transfer_leadership(cluster, leader);
        traffic.wait_for(ANSWERS);
        eprintln!("{leader} led servers of both versions");
    }
    exchange(cluster, &["s2", "s1"], (old, "the old program again"), traffic);
    exchange(cluster, &["s3", "s2", "s1"], (new, "the new program"), traffic);
    // While the level is the same, a server can be downgraded even after a complete upgrade.
    if feature_level(old) == feature_level(new) {
        exchange(cluster, &["s2"], (old, "the old program again"), traffic);
        cluster.use_program(&new.to_string_lossy());
    } else {
        let level = feature_level(new);
        eventually("the feature level to rise", LIMIT, || {
            (cluster.status()?["feature_level"] == level).then_some(())
        });
        keep_out(cluster, old, new, traffic);
    }
    loads.into_iter().for_each(FeatureLoad::finish);
}

/// After the level has risen the old program is still a client, and no server any more: neither a
/// new member, nor on the directory of one, which it leaves intact.
fn keep_out(cluster: &mut Cluster, old: &Path, new: &Path, traffic: &Traffic) {
    cluster.kvctl(&["set", "leased", "1", "--ttl", "1h"]).expect_code(0);
    cluster.use_program(&old.to_string_lossy());
    assert_eq!(cluster.kvctl(&["get", "leased"]).stdout, "1\n");
    assert_eq!(cluster.kvctl(&["get", "--prefix", "leased"]).stdout, "leased\t1\n");
    cluster.kvctl(&["status"]).expect_code(0);
    cluster.kvctl(&["log"]).expect_code(0);
    let backup = cluster.directory().join("backup").to_string_lossy().into_owned();
    cluster.kvctl(&["snapshot", "save", &backup]).expect_code(0);
    cluster.kvctl(&["snapshot", "verify", &backup]).expect_code(0);
    let id = cluster.start_joining();
    let is_refusal = |event: &Value| event.to_string().contains("too old for this cluster");
    let refusal = cluster.server(&id).events().wait_for("a refusal", LIMIT, is_refusal);
    eprintln!("{id}, with the old program: {}", refusal["story"]);
    cluster.server_mut(&id).stop();
    // The old program refuses the directory at once only if it has a snapshot of the new level.
    let index_of_s2 = |field: &str| {
        let status = cluster.status()?;
        status["members"].as_array()?.iter().find(|it| it["id"] == "s2")?[field].as_u64()
    };
    wait_until_caught_up(cluster, "s2");
    let applied = eventually("a status", LIMIT, || index_of_s2("applied"));
    eventually("a snapshot of the new level", LIMIT, || {
        index_of_s2("snapshot").filter(|index| *index >= applied)
    });
    traffic.wait_for(ANSWERS);
    cluster.server_mut("s2").stop();
    let refused = cluster.kvctl(&["serve", "--id", "s2"]);
    assert!(refused.code != Some(0) && refused.stderr.contains("version"), "{refused:?}");
    eprint!("s2, with the old program: {}", refused.stderr);
    cluster.use_program(&new.to_string_lossy());
    let saved = cluster.kvctl(&["snapshot", "show", &backup, "leased"]).expect_code(0).stdout;
    assert_eq!(saved.is_empty(), feature_level(old) < 2, "a backup has leases from level 2 on");
    cluster.start("s2");
    wait_until_caught_up(cluster, "s2");
}

/// Lets these servers run a program from now on. When the first one does, a server of that program
/// joins the others, and leaves them again.
fn exchange(
    cluster: &mut Cluster,
    ids: &[&str],
    (program, name): (&Path, &str),
    traffic: &Traffic,
) {
    cluster.use_program(&program.to_string_lossy());
    for (at, id) in ids.iter().enumerate() {
        // One of them is not asked to stop.
        match at {
            1 => cluster.server_mut(id).kill(),
            _ => drop(cluster.server_mut(id).stop()),
        }
        // What it misses is gone from the others' logs by then, so it needs a snapshot.
        traffic.wait_for(ANSWERS);
        cluster.start(id);
        wait_until_caught_up(cluster, id);
        if feature_level(program) >= 3 {
            cluster.kvctl(&["health", "--wait=60s"]).expect_code(0);
        }
        traffic.wait_for(ANSWERS);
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
    cluster.kvctl(&["member", "add", &id, "--timeout", "60s"]).expect_code(0);
    wait_until_caught_up(cluster, &id);
    cluster.kvctl(&["member", "remove", &id, "--yes", "--timeout", "60s"]).expect_code(0);
    cluster.server_mut(&id).stop();
    eprintln!("{id}, with {name}, joined and left");
}
