//! Members that return without an operator after they have lost their data, and the cases in which
//! they must wait for one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use kvstore::blocking::Wait;
use serde_json::Value;
use verify::cluster::{Cluster, Settings, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(60);
const ALL: [&str; 3] = ["s1", "s2", "s3"];

fn settings(node: &str) -> Settings {
    Settings { extra: format!("{node}\n[wal]\nsegment = \"8MiB\"\n"), ..Settings::default() }
}

fn started(node: &str) -> Cluster {
    let mut cluster = Cluster::with(KVCTL, &settings(node));
    cluster.start_all();
    set(&cluster, "kept");
    cluster.wait_until_level(LIMIT);
    cluster
}

fn set(cluster: &Cluster, value: &str) {
    cluster.kvctl(&["set", "key", value, "--timeout", "60s"]).expect_code(0);
}

fn get(cluster: &Cluster) -> String {
    cluster.kvctl(&["get", "key", "--timeout", "60s"]).expect_code(0).stdout
}

/// The incarnation of a server, once it is a voter and no change is in progress.
fn voter(cluster: &Cluster, id: &str) -> Option<Value> {
    let run = cluster.kvctl(&["member", "list", "-o", "json"]);
    let list = (run.code == Some(0)).then(|| run.json())?;
    let mut same = list["members"].as_array()?.iter().filter(|member| member["id"] == id);
    let member = same.next().filter(|it| it["kind"] == "voter" && same.next().is_none())?;
    let is_settled = list["members_committed"] == true && list["joint"] == false;
    (is_settled && !list["leader"].is_null()).then(|| member["incarnation"].clone())
}

/// Stops a server, changes its directory, and waits until it is a voter in another incarnation.
pub(crate) fn expect_return(cluster: &mut Cluster, id: &str, harm: impl FnOnce(&mut Cluster)) {
    let before = eventually("the voter", LIMIT, || voter(cluster, id));
    cluster.server_mut(id).kill();
    harm(cluster);
    cluster.start(id);
    eventually("the replacement", LIMIT, || voter(cluster, id).filter(|it| *it != before));
    cluster.wait_until_level(LIMIT);
}

fn wait_for_warning(cluster: &Cluster, id: &str, kind: &str) -> String {
    let event = cluster.server(id).events().wait_for(kind, LIMIT, |it| it["kind"] == kind);
    event["text"].as_str().unwrap().to_owned()
}

fn elsewhere(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.directory().join(name)
}

/// Makes the directory unusable, and returns the damaged file with its contents.
fn damage(data: &Path) -> (PathBuf, Vec<u8>) {
    let garbage = vec![0xa5; 8192];
    fs::write(data.join("identity"), &garbage).unwrap();
    (PathBuf::from("identity"), garbage)
}

#[test]
fn all_servers_are_wiped_in_turn_under_load_and_no_write_is_lost() {
    let mut cluster = started("");
    let (client, is_done) = (cluster.client_at("s1"), AtomicBool::new(false));
    let acknowledged = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let keys = (0..3000).take_while(|_| !is_done.load(Relaxed)).map(|it| format!("k/{it}"));
            Vec::from_iter(keys.filter(|key| {
                std::thread::sleep(Duration::from_millis(50));
                client.set(key.clone(), "1").wait().is_ok()
            }))
        });
        for id in ALL {
            expect_return(&mut cluster, id, |it| it.server(id).wipe());
        }
        is_done.store(true, Relaxed);
        writer.join().unwrap()
    });
    assert!(!acknowledged.is_empty());
    for key in acknowledged {
        assert!(client.get(key.clone()).wait().unwrap().is_some(), "{key} is lost");
    }
    // A script that repeats the manual step finds nothing to do.
    cluster.kvctl(&["member", "replace", "s1"]).expect_code(0);
}

/// Wipes s3, and stops it again once the leader has added it as a learner that cannot catch up.
fn interrupt_replacement_of_s3() -> Cluster {
    let settings = settings("[raft]\nsnapshot_every = \"64KiB\"");
    let mut cluster = Cluster::behind_proxies(KVCTL, &settings);
    cluster.transfer_leadership("s1");
    cluster.kvctl_with_input(&["set", "large", "-"], &incompressible()).expect_code(0);
    set(&cluster, "kept");
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s3").kill();
    fs::rename(cluster.server("s3").data(), elsewhere(&cluster, "unmounted")).unwrap();
    cluster.server("s3").proxy().limit_bandwidth(20_000);
    cluster.start("s3");
    assert!(wait_for_warning(&cluster, "s1", "member-replaced").contains("empty data directory"));
    cluster.server_mut("s3").kill();
    cluster.server("s3").proxy().limit_bandwidth(u32::MAX);
    cluster.server("s3").wipe();
    cluster
}

fn incompressible() -> Vec<u8> {
    let mut random = wal::sim_disk::Random::new(1);
    (0..100_000).flat_map(|_| random.draw().to_le_bytes()).collect()
}

#[test]
fn a_member_that_is_wiped_again_during_its_replacement_returns() {
    let mut cluster = interrupt_replacement_of_s3();
    cluster.start("s3");
    eventually("the replacement", LIMIT, || voter(&cluster, "s3"));
    cluster.server_mut("s1").kill();
    assert_eq!(get(&cluster), "kept\n");
}

#[test]
fn a_replacement_is_cancelled_if_the_disk_is_mounted_again_in_time() {
    let mut cluster = interrupt_replacement_of_s3();
    let data = cluster.server("s3").data().to_owned();
    let _ = fs::remove_dir(&data);
    fs::rename(elsewhere(&cluster, "unmounted"), data).unwrap();
    cluster.start("s3");
    eventually("the end of the replacement", LIMIT, || voter(&cluster, "s3"));
    let events = cluster.server("s3").events().lines().concat();
    assert!(!events.contains("relocated"), "s3 keeps its incarnation");
}

fn unmount(cluster: &Cluster, id: &str) {
    fs::rename(cluster.server(id).data(), elsewhere(cluster, &format!("disk-{id}"))).unwrap();
}

/// Puts the unmounted directory over the present one.
fn mount(cluster: &Cluster, id: &str) {
    let data = cluster.server(id).data();
    fs::rename(data, elsewhere(cluster, &format!("hidden-{id}"))).unwrap();
    fs::rename(elsewhere(cluster, &format!("disk-{id}")), data).unwrap();
}

#[test]
fn a_disk_that_is_mounted_after_its_replacement_returns_too() {
    let mut cluster = started("");
    expect_return(&mut cluster, "s3", |it| unmount(it, "s3"));
    set(&cluster, "later");
    expect_return(&mut cluster, "s3", |it| mount(it, "s3"));
    cluster.server_mut("s1").kill();
    assert_eq!(get(&cluster), "later\n");
}

#[test]
fn two_disks_that_return_together_wait_and_name_the_hidden_directories() {
    let mut cluster = started("");
    for id in ["s1", "s2"] {
        expect_return(&mut cluster, id, |it| unmount(it, id));
    }
    set(&cluster, "later");
    cluster.kill_all();
    ["s1", "s2"].into_iter().for_each(|id| mount(&cluster, id));
    cluster.start_all();
    for id in ALL {
        cluster.server(id).events().wait_for("the cause", LIMIT, |it| {
            let text = it["text"].to_string();
            it["kind"] == "no-quorum" && text.contains("s1, s2 now run") && text.contains("hidden")
        });
    }
    for id in ["s1", "s2"] {
        cluster.server_mut(id).kill();
        unmount(&cluster, id);
        fs::rename(elsewhere(&cluster, &format!("hidden-{id}")), cluster.server(id).data())
            .unwrap();
        cluster.start(id);
    }
    assert_eq!(get(&cluster), "later\n");
}

#[test]
fn after_the_loss_of_two_disks_the_status_recommends_a_mount_or_a_recovery() {
    let mut cluster = started("");
    for id in ["s1", "s2"] {
        cluster.server_mut(id).kill();
        cluster.server(id).wipe();
    }
    cluster.start_all();
    let advice = eventually("advice from all servers", LIMIT, || {
        let advice = cluster.kvctl(&["status"]).stderr;
        (advice.contains("s1, s2 are empty") && !advice.contains("is empty, and")).then_some(advice)
    });
    assert!(advice.contains("mount") && advice.contains("kvctl recover"), "{advice}");
    assert!(!advice.contains("member replace"), "{advice}");
}

#[test]
fn a_damaged_directory_is_set_aside_only_after_a_leader_has_added_its_successor() {
    let mut cluster = started("");
    cluster.kill_all();
    let data = cluster.server("s3").data().to_owned();
    let (file, contents) = damage(&data);
    cluster.start("s3");
    wait_for_warning(&cluster, "s3", "data-damaged");
    cluster.start("s2");
    let run = cluster.kvctl(&["set", "key", "lost", "--timeout", "2s"]);
    assert_ne!(run.code, Some(0), "a damaged server counts in no quorum");
    assert_eq!(fs::read(data.join(&file)).unwrap(), contents);

    cluster.start("s1");
    wait_for_warning(&cluster, "s3", "data-set-aside");
    eventually("the replacement", LIMIT, || voter(&cluster, "s3"));
    assert_eq!(fs::read(data.join("set-aside-1").join(&file)).unwrap(), contents);
    assert!(data.join("set-aside-1/log").is_dir());
    cluster.kill_all();
    ["s2", "s3"].into_iter().for_each(|id| cluster.start(id));
    set(&cluster, "without s1");
}

#[test]
fn a_server_returns_after_a_bit_flips_in_the_header_of_a_write() {
    let mut cluster = started("");
    (0..5).for_each(|number| set(&cluster, &number.to_string()));
    cluster.wait_until_level(LIMIT);
    expect_return(&mut cluster, "s3", |it| crate::repair::damage_a_header(it.server("s3").data()));
    assert!(wait_for_warning(&cluster, "s3", "data-damaged").contains("damaged at offset"));
    cluster.server_mut("s1").kill();
    assert_eq!(get(&cluster), "4\n");
}

#[test]
fn a_move_of_damaged_files_that_a_crash_has_interrupted_is_repeated() {
    let mut cluster = started("");
    expect_return(&mut cluster, "s3", |it| {
        let data = it.server("s3").data();
        damage(data);
        fs::create_dir(data.join("set-aside.tmp")).unwrap();
        fs::rename(data.join("log"), data.join("set-aside.tmp/log")).unwrap();
    });
    let kept = cluster.server("s3").data().join("set-aside-1");
    assert!(kept.join("log").is_dir() && kept.join("identity").is_file());
}

#[test]
fn a_disk_that_fails_again_and_again_waits_for_an_operator() {
    let mut cluster = started("");
    cluster.server_mut("s3").kill();
    let data = cluster.server("s3").data().to_owned();
    (1..=3).for_each(|number| fs::create_dir(data.join(format!("set-aside-{number}"))).unwrap());
    damage(&data);
    cluster.start("s3");
    assert!(wait_for_warning(&cluster, "s3", "data-damaged").contains("check the disk"));
    assert!(wait_for_warning(&cluster, "s3", "awaits-replacement").contains("cannot rejoin"));
}

#[test]
fn without_automatic_replacement_a_damaged_server_exits_and_an_empty_one_waits() {
    let mut cluster = started("auto_replace = false");
    cluster.server_mut("s3").kill();
    damage(cluster.server("s3").data());
    cluster.start("s3");
    assert_eq!(cluster.server_mut("s3").wait().code(), Some(10));
    cluster.server("s3").wipe();
    cluster.start("s3");
    let advice = wait_for_warning(&cluster, "s3", "awaits-replacement");
    assert!(advice.contains("kvctl member replace s3"), "{advice}");
    cluster.kvctl(&["member", "replace", "s3", "--timeout", "60s"]).expect_code(0);
}

#[test]
fn copies_of_all_servers_that_elect_a_leader_leave_the_original_cluster_alone() {
    let (original, mut copies) = (started(""), Cluster::with(KVCTL, &settings("")));
    let before = ALL.map(|id| eventually("the voter", LIMIT, || voter(&original, id)));
    let copy = |id| {
        let (from, to) = (original.server(id).data(), copies.server(id).data());
        fs::create_dir_all(to).unwrap();
        assert!(Command::new("cp").arg("-rT").arg(from).arg(to).status().unwrap().success());
    };
    original.servers().iter().for_each(|server| server.pause());
    ALL.into_iter().for_each(copy);
    original.servers().iter().for_each(|server| server.resume());
    set(&original, "acknowledged");

    original.servers().iter().for_each(|server| server.pause());
    copies.start_all();
    copies.server("s1").events().wait_for("the election", LIMIT, |it| it["event"] == "members");
    original.servers().iter().for_each(|server| server.resume());
    set(&copies, "of the copies");
    assert_eq!(get(&original), "acknowledged\n");
    set(&original, "later");
    original.wait_until_level(LIMIT);
    assert_eq!(ALL.map(|id| eventually("the voter", LIMIT, || voter(&original, id))), before);
    assert_eq!(get(&copies), "of the copies\n");
}

#[test]
fn two_servers_whose_volumes_were_exchanged_serve_and_can_be_exchanged_back() {
    let mut cluster = started("");
    for value in ["exchanged", "exchanged back"] {
        cluster.kill_all();
        let [one, other] = ["s1", "s2"].map(|id| cluster.server(id).data().to_owned());
        let between = cluster.directory().join("between");
        for (from, to) in [(&one, &between), (&other, &one), (&between, &other)] {
            fs::rename(from, to).unwrap();
        }
        cluster.start_all();
        set(&cluster, value);
        // The two servers are a quorum once they have applied that write.
        let at = ["s1", "s2"].map(|id| cluster.server(id).address());
        let get_at = |cluster: &Cluster, at| {
            cluster.kvctl_at(at, &["get", "key", "--timeout", "60s"]).expect_code(0).stdout
        };
        at.iter().for_each(|at| assert_eq!(get_at(&cluster, *at).trim(), value));
        cluster.server_mut("s3").kill();
        assert_eq!(get(&cluster).trim(), value);
        cluster.start("s3");
        cluster.kvctl(&["health", "--wait", "--timeout", "60s"]).expect_code(0);
    }
}
