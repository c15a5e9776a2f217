//! Servers that no cluster lists: they wait, say what to type, and are let in only by name. A
//! server whose disk was lost is never let in as what it was.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use serde_json::Value;
use verify::cluster::{Cluster, Settings, config_text, eventually, expect_refusal, free_addresses};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

/// What the member list says of a server, life by life.
fn parts(cluster: &Cluster, id: &str) -> Vec<String> {
    let list = cluster.kvctl(&["member", "list", "-o", "json"]).expect_code(0).json();
    let members = list["members"].as_array().expect("a list of members").clone();
    let lives = members.iter().filter(|member| member["id"] == id);
    lives.map(|member| member["kind"].as_str().expect("a kind").to_owned()).collect()
}

fn wait_for_parts(cluster: &Cluster, id: &str, expected: &[&str]) {
    eventually(&format!("{id} to be {expected:?}"), LIMIT, || {
        (parts(cluster, id) == expected).then_some(())
    });
}

fn story(event: &Value) -> &str {
    event["story"].as_str().expect("a story")
}

#[test]
fn a_new_server_waits_says_what_to_type_and_votes_once_it_was_named() {
    let mut cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let add = ["member", "add", "s2", "127.0.0.1:1", "--timeout", "500ms"];
    let told = expect_refusal(6, || cluster.kvctl(&add)).stderr;
    assert!(told.contains("s2 is not waiting to join"), "{told}");
    assert!(told.contains("kvctl serve --id s2 --join"), "{told}");

    let id = cluster.start_joining_without_config();
    let event = cluster.server(&id).events().wait_for_event("joining", LIMIT);
    wait_for_parts(&cluster, &id, &["joining"]);
    let told = cluster.kvctl(&["member", "add", &id, "127.0.0.1:1"]).expect_code(6).stderr;
    assert!(told.contains("not 127.0.0.1:1; use that address"), "{told}");
    let address = cluster.server(&id).address().to_string();
    assert!(story(&event).ends_with(&format!(" member add s2 {address}")), "{event}");
    wait_for_parts(&cluster, &id, &["joining"]);
    let waiting = cluster.server(&id).address();
    expect_refusal(7, || cluster.kvctl_at(waiting, &["get", "ana", "--timeout", "1s"]));

    let run = cluster.kvctl(&["member", "add", &id, &address, "--timeout", "20s"]).expect_code(0);
    assert_eq!(run.stdout, "s2 is now a voter\n");
    assert_eq!(parts(&cluster, &id), ["voter"]);
    cluster.wait_until_level(LIMIT);
    let run = cluster.kvctl_at(cluster.server(&id).address(), &["get", "ana"]).expect_code(0);
    assert_eq!(run.stdout, "4\n");

    // The line that joined it starts it again, and it is who it was.
    cluster.server_mut(&id).kill();
    let told = cluster.kvctl(&["serve", "--id", &id]).expect_code(2).stderr;
    assert!(told.contains("the same --join and --addr options"), "{told}");
    cluster.start(&id);
    cluster.server(&id).events().wait_for_event("recovered", LIMIT);
    cluster.wait_until_level(LIMIT);
    assert_eq!(parts(&cluster, &id), ["voter"]);
}

#[test]
fn a_new_server_that_asks_where_nobody_listens_says_so_and_goes_on() {
    let mut cluster = Cluster::started(KVCTL, 1);
    let id = cluster.start_joining();
    cluster.server(&id).events().wait_for_event("joining", LIMIT);
    cluster.server_mut(&id).kill();
    cluster.server_mut("s1").kill();

    cluster.start(&id);
    let warning = cluster.server(&id).events().wait_for_event("warning", LIMIT);
    let address = cluster.server("s1").address().to_string();
    let told = warning["text"].to_string();
    assert!(told.contains(&address) && told.contains("nothing is listening"), "{told}");
    cluster.start("s1");
    cluster.server(&id).events().wait_for_event("joining", LIMIT);
}

#[test]
fn servers_that_cannot_found_a_cluster_say_why_in_their_status_too() {
    let mut cluster = Cluster::new(KVCTL, 3);
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("listening", LIMIT);
    let two: Vec<SocketAddrV4> = ["s1", "s2"].map(|id| cluster.server(id).address()).into();
    fs::write(cluster.config(), config_text(cluster.directory(), &two, "")).unwrap();
    cluster.start("s2");
    cluster.server("s2").events().wait_for_event("stuck", LIMIT);
    let status = cluster.kvctl_at(cluster.server("s2").address(), &["status"]);
    assert!(status.stderr.contains("a different server list"), "{status:?}");
}

#[test]
fn a_learner_does_not_vote_until_it_is_promoted() {
    let mut cluster = Cluster::started(KVCTL, 1);
    let id = cluster.start_joining();
    wait_for_parts(&cluster, &id, &["joining"]);
    cluster.kvctl(&["member", "add", &id, "--learner", "--timeout", "20s"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    assert_eq!(parts(&cluster, &id), ["learner"]);
    let to_it = cluster.kvctl(&["leader", "transfer", &id]).expect_code(6);
    assert!(to_it.stderr.contains("is not a voter"), "{}", to_it.stderr);

    // The one voter needs nobody.
    cluster.server(&id).pause();
    cluster.kvctl(&["set", "alone", "1"]).expect_code(0);
    cluster.server(&id).resume();
    cluster.kvctl(&["member", "promote", &id, "--timeout", "20s"]).expect_code(0);
    assert_eq!(parts(&cluster, &id), ["voter"]);
}

#[test]
fn a_server_that_lost_its_disk_is_refused_and_then_replaced_by_itself() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let wiped = cluster.follower();
    cluster.server_mut(&wiped).stop();
    cluster.server(&wiped).wipe();
    cluster.start(&wiped);
    let event = cluster.server(&wiped).events().wait_for_event("joining", LIMIT);
    assert_eq!(event["place"], "other-disk");
    assert!(story(&event).ends_with("until a leader replaces the member"), "{event}");

    // Whatever happens, it does not vote for what it forgot.
    let lines = cluster.server(&wiped).events().lines();
    let told =
        Vec::from_iter(lines.into_iter().take_while(|it| !it.contains("admitted"))).join("\n");
    assert!(!told.contains("\"vote\"") && !told.contains("recovered"), "{told}");

    cluster.kvctl(&["member", "replace", &wiped, "--timeout", "20s"]).expect_code(0);
    assert_eq!(parts(&cluster, &wiped), ["voter"]);
    cluster.wait_until_level(LIMIT);
    assert!(!cluster.server(&wiped).events().lines().join("\n").contains("have the same id"));
    let leader = cluster.leader();
    let mut others = ["s1", "s2", "s3"].into_iter().filter(|id| *id != leader && *id != wiped);
    cluster.server_mut(others.next().expect("a third server")).kill();
    cluster.kvctl(&["set", "ana", "5", "--timeout", "20s"]).expect_code(0);
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy(&path, &target)
        } else {
            fs::copy(&path, &target).map(|_| ()).unwrap()
        }
    }
}

/// Servers that have a leader, and small segments, so that a start is quick.
fn quick_ones(servers: u16) -> Cluster {
    let extra = "[wal]\nsegment = \"8MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { servers, extra, ..Settings::default() });
    cluster.start_all();
    cluster.leader();
    cluster
}

#[test]
fn a_server_that_was_away_while_it_was_removed_is_told() {
    let mut cluster = Cluster::started(KVCTL, 4);
    let removed = cluster.follower();
    cluster.server_mut(&removed).stop();
    cluster.kvctl(&["member", "remove", &removed, "--yes", "--timeout", "20s"]).expect_code(0);
    cluster.start(&removed);
    let events = cluster.server(&removed).events();
    let told = events.wait_for("a word on the removal", LIMIT, |event| {
        event["event"] == "warning" && story(event).contains("was removed from the cluster at")
    });
    assert!(story(&told).contains(&format!(" member add {removed}")), "{told}");
    cluster.kvctl(&["set", "in", "peace"]).expect_code(0);
    let address = cluster.server(&removed).address();
    let role = || {
        let status = cluster.kvctl_at(address, &["status", "-o", "json"]).json();
        let members = status["members"].as_array()?.clone();
        let own = members.into_iter().find(|member| member["id"] == removed.as_str())?;
        (own["role"] == "removed").then_some(())
    };
    eventually("its status to say that it was removed", LIMIT, role);
}

#[test]
fn a_member_of_one_cluster_never_becomes_a_member_of_another() {
    let mut one = Cluster::started(KVCTL, 1);
    let mut other = Cluster::started(KVCTL, 1);
    let id = one.start_joining();
    let address = one.server(&id).address();
    let add = ["member", "add", &id, &address.to_string(), "--timeout", "20s"];
    one.kvctl(&add).expect_code(0);
    one.server_mut(&id).stop();

    let directory = one.server(&id).data().to_owned();
    let stranger = other.start_joining();
    assert_eq!(stranger, id, "both clusters count alike");
    other.server_mut(&id).kill();
    let data = other.server(&id).data().to_owned();
    fs::remove_dir_all(&data).ok();
    copy(&directory, &data);
    other.start(&id);
    other.server(&id).events().wait_for_event("recovered", LIMIT);
    let add = ["member", "add", &id, &address.to_string(), "--timeout", "2s"];
    let run = expect_refusal(6, || other.kvctl(&add));
    assert!(run.stderr.contains("is not waiting to join"), "{}", run.stderr);
}

/// A cluster that a lone server founded, and that two more have joined.
fn grown_from_one() -> Cluster {
    let mut cluster = quick_ones(1);
    for _ in 0..2 {
        let id = cluster.start_joining();
        cluster.server(&id).events().wait_for_event("joining", LIMIT);
        let address = cluster.server(&id).address().to_string();
        cluster.kvctl(&["member", "add", &id, &address, "--timeout", "20s"]).expect_code(0);
    }
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster
}

#[test]
fn a_lone_founder_that_lost_its_disk_hears_of_its_cluster_and_founds_no_other() {
    let mut cluster = grown_from_one();
    cluster.server_mut("s1").kill();
    cluster.server("s1").wipe();
    cluster.start("s1");
    let event = cluster.server("s1").events().wait_for_event("joining", LIMIT);
    assert_eq!(event["place"], "other-disk");
    let waiting = cluster.server("s1").address();
    expect_refusal(7, || cluster.kvctl_at(waiting, &["get", "ana", "--timeout", "1s"]));
    cluster.kvctl(&["member", "replace", "s1", "--timeout", "20s"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    let run = cluster.kvctl_at(cluster.server("s1").address(), &["get", "ana"]).expect_code(0);
    assert_eq!(run.stdout, "4\n");
    let told = cluster.server("s1").events().lines().join("\n");
    assert!(!told.contains("\"founded\""), "{told}");
}

#[test]
fn a_lone_founder_that_founded_again_stops_when_it_hears_of_its_cluster() {
    let mut cluster = grown_from_one();
    for id in ["s1", "s2", "s3"] {
        cluster.server_mut(id).stop();
    }
    cluster.server("s1").wipe();
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("founded", LIMIT);
    cluster.start("s2");
    cluster.server("s2").events().wait_for_event("listening", LIMIT);
    assert_eq!(cluster.server_mut("s1").wait().code(), Some(6));
    let told = cluster.server("s1").events().lines().join("\n");
    assert!(told.contains("bootstrapped a new cluster"), "{told}");
    let told = cluster.server("s2").events().lines().join("\n");
    assert!(!told.contains("an empty "), "its directory is all that is left: {told}");
    // What the others have is served again when a majority of them runs.
    cluster.start("s3");
    let address = cluster.server("s2").address();
    eventually("the old cluster to serve", LIMIT, || {
        let run = cluster.kvctl_at(address, &["get", "ana"]);
        (run.stdout == "4\n").then_some(())
    });
}

/// Whoever knows a server by another disk, on the same machine, tries every tenth of a second.
#[test]
fn a_cluster_is_founded_only_when_its_servers_have_listened() {
    for servers in [1, 3] {
        let cluster = Cluster::started(KVCTL, servers);
        for server in cluster.servers() {
            let at =
                |name| server.events().wait_for_event(name, LIMIT)["time_ms"].as_u64().unwrap();
            assert!(at("founded") - at("listening") >= 250, "{}", server.id());
        }
    }
}

#[test]
fn two_founders_that_lost_their_disks_do_not_found_their_cluster_again() {
    let mut cluster = quick_ones(2);
    for _ in 0..2 {
        let id = cluster.start_joining();
        cluster.server(&id).events().wait_for_event("joining", LIMIT);
        let address = cluster.server(&id).address().to_string();
        cluster.kvctl(&["member", "add", &id, &address, "--timeout", "20s"]).expect_code(0);
    }
    cluster.wait_until_level(LIMIT);
    for id in ["s1", "s2"] {
        cluster.server_mut(id).kill();
        cluster.server(id).wipe();
    }
    // The file knows only these two, and they hear each other first.
    for id in ["s1", "s2"] {
        cluster.start(id);
    }
    for id in ["s1", "s2"] {
        let event = cluster.server(id).events().wait_for_event("joining", LIMIT);
        assert_eq!(event["place"], "other-disk");
        let told = cluster.server(id).events().lines().join("\n");
        assert!(!told.contains("\"founded\""), "{told}");
    }
}

/// The process of a server that has a directory and an address of its own, and the name of another.
struct Heir {
    command: Command,
    process: Child,
}

impl Drop for Heir {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Heir {
    /// Starts one for a server, which waits to be named; returns where it listens, too.
    fn start(cluster: &Cluster, replaced: &str) -> (Heir, SocketAddrV4) {
        let address = free_addresses(1)[0];
        let data = cluster.directory().join(format!("heir-of-{replaced}"));
        let mut command = verify::cluster::clean_command(KVCTL);
        let join = cluster.server(replaced).address().to_string();
        command.args(["serve", "--id", replaced, "--join", &join, "--addr"]);
        command.arg(address.to_string()).arg("--data").arg(&data);
        command.stdout(std::process::Stdio::null()).stderr(std::process::Stdio::null());
        let process = command.spawn().expect("kvctl can be started");
        wait_for_parts(cluster, replaced, &["voter", "joining"]);
        (Heir { command, process }, address)
    }

    /// A new process dials only whom its log lists.
    fn restart(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).expect("it ran");
        self.process = self.command.spawn().expect("kvctl can be started");
    }
}

/// The file still says where all of them once listened. Nobody is there who knows of the cluster
/// but the one server that a living member dials at its old address.
#[test]
fn a_cluster_that_has_moved_is_not_founded_again_by_those_that_start_from_its_old_file() {
    let mut cluster = quick_ones(3);
    cluster.transfer_leadership("s1");
    let mut heirs = Vec::new();
    for id in ["s2", "s3"] {
        heirs.push(Heir::start(&cluster, id));
        cluster.kvctl(&["member", "replace", id, "--timeout", "20s"]).expect_code(0);
    }
    cluster.kvctl_at(heirs[0].1, &["set", "ana", "4", "--timeout", "20s"]).expect_code(0);
    heirs.iter_mut().for_each(|(heir, _)| heir.restart());
    cluster.kvctl_at(heirs[0].1, &["get", "ana", "--timeout", "20s"]).expect_code(0);
    for id in ["s1", "s2", "s3"] {
        cluster.server_mut(id).kill();
        cluster.server(id).wipe();
    }
    for id in ["s1", "s2", "s3"] {
        cluster.start(id);
    }
    let event = cluster.server("s1").events().wait_for_event("joining", LIMIT);
    assert_eq!(event["place"], "other-disk");
    for id in ["s1", "s2", "s3"] {
        let told = cluster.server(id).events().lines().join("\n");
        assert!(!told.contains("\"founded\""), "{told}");
    }
    let run = cluster.kvctl_at(heirs[1].1, &["get", "ana", "--timeout", "20s"]);
    assert_eq!(run.expect_code(0).stdout, "4\n");
}

#[test]
fn a_live_server_gives_way_to_another_directory_of_it_also_while_it_leads() {
    for leads in [false, true] {
        let cluster = quick_ones(2);
        let replaced = if leads { cluster.leader() } else { cluster.follower() };
        let (_heir, address) = Heir::start(&cluster, &replaced);
        // The answer may be lost with the leadership of a leader that goes.
        let run = cluster.kvctl(&["member", "replace", &replaced, "--timeout", "20s"]);
        assert!(leads || run.code == Some(0), "{}", run.stderr);
        let list = ["member", "list", "-o", "json"];
        eventually("the heir to vote alone under its name", LIMIT, || {
            let list = cluster.kvctl_at(address, &list);
            let members = list.code.filter(|code| *code == 0).map(|_| list.json())?;
            let members = members["members"].as_array()?.clone();
            let lives: Vec<&Value> =
                members.iter().filter(|member| member["id"] == replaced.as_str()).collect();
            let [life] = lives[..] else { return None };
            (life["kind"] == "voter" && life["address"] == address.to_string()).then_some(())
        });
        cluster.kvctl_at(address, &["set", "key", "1", "--timeout", "20s"]).expect_code(0);
    }
}
