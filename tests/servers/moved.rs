//! Servers that come back at another address: one after the other, all at once, one that no file
//! lists, and a copy that runs beside its original. Running clients follow them.

use std::time::Duration;

use kvstore::blocking::Wait;
use kvstore::{Client, Endpoint};
use serde_json::Value;
use verify::cluster::{Cluster, Settings, Shell, eventually};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

/// Where the cluster says that this server listens, and its incarnation, once it is a voter in no
/// other one.
fn listed(cluster: &Cluster, id: &str) -> Option<(String, Value)> {
    let run = cluster.kvctl(&["member", "list", "-o", "json"]);
    let list = (run.code == Some(0)).then(|| run.json())?;
    let members = list["members"].as_array()?;
    let mut same = members.iter().filter(|member| member["id"] == id);
    let member = same.next().filter(|member| member["kind"] == "voter" && same.next().is_none())?;
    Some((member["address"].as_str()?.to_owned(), member["incarnation"].clone()))
}

/// Waits until the cluster lists these servers where they listen.
fn wait_until_found(cluster: &Cluster, ids: &[&str]) {
    for id in ids {
        let address = cluster.server(id).address().to_string();
        eventually(&format!("{id} to be found at {address}"), LIMIT, || {
            listed(cluster, id).filter(|(at, _)| *at == address)
        });
    }
}

#[test]
fn servers_that_move_one_after_the_other_come_back_and_keep_their_clients() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let mut shell = Shell::connected(KVCTL, &cluster, "20s");
    let watch = cluster.background("kvctl watch a --initial >&2");
    let mut lock = cluster.background("kvctl lock l --ttl 15s -- sh -c 'echo held >&2; cat'");
    lock.wait_for_text("held");
    let observer = cluster.background("kvctl elect e --observe >&2");
    let idle = cluster.client_at("s1");
    idle.get("a").wait().unwrap();
    eventually("the watch to start", LIMIT, || watch.stderr.lines().pop());
    eventually("the observer to start", LIMIT, || observer.stderr.lines().pop());

    for (id, value) in ["s1", "s2", "s3"].into_iter().zip(["1", "2", "3"]) {
        cluster.server_mut(id).stop();
        cluster.relocate(&[id]);
        cluster.kvctl(&["set", id, value, "--timeout", "20s"]).expect_code(0);
        cluster.start(id);
        wait_until_found(&cluster, &[id]);
        cluster.wait_until_level(LIMIT);
    }
    for (id, value) in ["s1", "s2", "s3"].into_iter().zip(["1\n", "2\n", "3\n"]) {
        assert_eq!(cluster.kvctl(&["get", id]).expect_code(0).stdout, value);
    }

    idle.set("a", "moved").wait().unwrap();
    watch.wait_for_text("moved");
    shell.say("get a");
    assert!(shell.answer().contains("moved"));
    let _leader = cluster.background("kvctl elect e winner -- cat");
    observer.wait_for_text("winner");
    drop(lock.child.stdin.take());
    assert_eq!(lock.wait(), Some(0));
    assert_eq!(idle.list("l/").wait().unwrap().into_iter().count(), 0, "the lock was released");
}

#[test]
fn an_idle_client_outlives_the_only_server_that_it_was_given() {
    let mut cluster = Cluster::started(KVCTL, 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let endpoints = vec![cluster.server("s1").address().to_string()];
    let client = Client::builder().endpoints(endpoints).timeout(LIMIT).build().unwrap();
    runtime.block_on(client.set("a", "1").into_future()).unwrap();

    let id = cluster.start_joining();
    cluster.kvctl(&["member", "add", &id, "--timeout", "20s"]).expect_code(0);
    wait_until_found(&cluster, &[&id]);
    eventually("the client to learn of the new member", LIMIT, || {
        runtime.block_on(async { tokio::time::sleep(Duration::from_millis(50)).await });
        (client.cluster().endpoints().len() == 2).then_some(())
    });
    cluster.kvctl(&["member", "remove", "s1", "--yes", "--timeout", "20s"]).expect_code(0);
    cluster.server_mut("s1").stop();
    runtime.block_on(client.set("a", "2").into_future()).unwrap();
}

/// As when containers are restarted one after the other as soon as the last one runs.
#[test]
fn servers_that_move_before_the_last_one_is_back_find_each_other() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let ids = ["s1", "s2", "s3"];
    for id in ids {
        cluster.server_mut(id).stop();
        cluster.relocate(&[id]);
        cluster.start(id);
        cluster.server(id).events().wait_for_event("listening", LIMIT);
    }
    wait_until_found(&cluster, &ids);
    assert_eq!(cluster.kvctl(&["get", "ana", "--timeout", "20s"]).expect_code(0).stdout, "4\n");
}

/// The cluster has begun to replace the first one, which cannot vote yet.
#[test]
fn a_server_that_moves_while_another_is_replaced_holds_up_neither() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    cluster.server_mut("s1").stop();
    cluster.relocate(&["s1"]);
    cluster.start("s1");
    let address = cluster.server("s1").address().to_string();
    eventually("the cluster to begin to replace s1", LIMIT, || {
        let run = cluster.kvctl(&["member", "list"]);
        run.stdout.contains(&address).then_some(())
    });
    for id in ["s2", "s3"] {
        cluster.server_mut(id).kill();
        cluster.relocate(&[id]);
        cluster.start(id);
    }
    wait_until_found(&cluster, &["s1", "s2", "s3"]);
    assert_eq!(cluster.kvctl(&["get", "ana", "--timeout", "20s"]).expect_code(0).stdout, "4\n");
}

#[test]
fn a_cluster_that_moves_as_a_whole_finds_itself() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let ids = ["s1", "s2", "s3"];
    cluster.kill_all();
    cluster.relocate(&ids);
    cluster.start_all();
    assert_eq!(cluster.kvctl(&["get", "ana", "--timeout", "20s"]).expect_code(0).stdout, "4\n");
    wait_until_found(&cluster, &ids);
    cluster.kvctl(&["set", "ana", "5"]).expect_code(0);
    cluster.server_mut("s2").kill();
    cluster.kvctl(&["set", "ana", "6", "--timeout", "20s"]).expect_code(0);
}

/// Kills all servers after s1 has appended entries that no other server has read. Returns the last
/// index of its log.
fn kill_with_uncommitted_entries(cluster: &mut Cluster) -> u64 {
    const ENTRIES: u64 = 50;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let endpoint: Endpoint = cluster.server("s1").address().to_string().into();
    let followers = &cluster.servers()[1..];
    // The attempt is repeated if s1 steps down before the writes arrive.
    let last = eventually("s1 to have uncommitted entries", 4 * LIMIT, || {
        followers.iter().for_each(|server| server.resume());
        cluster.transfer_leadership("s1");
        runtime.block_on(async {
            let endpoints = vec![endpoint.clone()];
            let client = Client::builder().endpoints(endpoints).timeout(LIMIT).build().unwrap();
            client.set("a", "old").await.unwrap();
            followers.iter().for_each(|server| server.pause());
            let mut writes = tokio::task::JoinSet::new();
            for number in 0..ENTRIES {
                let client = client.clone();
                writes.spawn(async move { client.set(format!("lost{number}"), "").await });
            }
            for _ in 0..100 {
                let status = client.cluster().status_of(&endpoint).await.ok()?;
                if status.durable >= status.commit + ENTRIES {
                    return Some(status.durable);
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            None
        })
    });
    cluster.kill_all();
    last
}

#[test]
fn a_cluster_moves_although_its_longest_log_has_outdated_members() {
    let mut cluster = Cluster::started(KVCTL, 4);
    let longest = kill_with_uncommitted_entries(&mut cluster);
    for id in ["s2", "s3", "s4"] {
        cluster.start(id);
    }
    cluster.transfer_leadership("s2");
    cluster.kvctl(&["member", "remove", "s4", "--yes", "--timeout", "20s"]).expect_code(0);
    cluster.kvctl(&["set", "a", "new", "--timeout", "20s"]).expect_code(0);
    let newest = eventually("the status of s2", LIMIT, || {
        let status = cluster.status()?;
        status["members"].as_array()?.iter().find(|it| it["id"] == "s2")?["last"].as_u64()
    });
    assert!(newest < longest);

    let ids = ["s1", "s2", "s3"];
    cluster.kill_all();
    cluster.relocate(&ids);
    for id in ids {
        cluster.start(id);
    }
    wait_until_found(&cluster, &ids);
    assert_eq!(cluster.kvctl(&["get", "a", "--timeout", "20s"]).expect_code(0).stdout, "new\n");
}

#[test]
fn the_only_server_of_a_cluster_moves_and_another_joins_it() {
    let mut cluster = Cluster::started(KVCTL, 1);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    cluster.server_mut("s1").stop();
    cluster.relocate(&["s1"]);
    cluster.start("s1");
    wait_until_found(&cluster, &["s1"]);
    let id = cluster.start_joining();
    cluster.kvctl(&["member", "add", &id, "--timeout", "20s"]).expect_code(0);
    wait_until_found(&cluster, &[&id]);
    assert_eq!(cluster.kvctl(&["get", "ana"]).expect_code(0).stdout, "4\n");
}

#[test]
fn a_server_that_no_file_lists_moves_too() {
    let mut cluster = Cluster::started(KVCTL, 2);
    let id = cluster.start_joining_without_config();
    cluster.server(&id).events().wait_for_event("joining", LIMIT);
    cluster.kvctl(&["member", "add", &id, "--timeout", "20s"]).expect_code(0);
    wait_until_found(&cluster, &[&id]);
    cluster.server_mut(&id).stop();
    cluster.relocate(&[&id]);
    cluster.start(&id);
    wait_until_found(&cluster, &[&id]);
    cluster.wait_until_level(LIMIT);
}

#[test]
fn a_copy_beside_its_original_takes_no_place() {
    let extra = "[wal]\nsegment = \"8MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    cluster.leader();
    cluster.wait_until_level(LIMIT);
    let before = listed(&cluster, "s3").expect("s3 is a member");
    let copy = cluster.start_copy_of("s3");
    let text = format!("s3 is also running at {}", cluster.server("s3").address());
    copy.events().wait_for("a word on the original", LIMIT, |event| {
        event["event"] == "warning" && event["text"].to_string().contains(&text)
    });
    assert_eq!(listed(&cluster, "s3"), Some(before));
    let origin = std::fs::read_to_string(copy.data().join("origin")).unwrap();
    assert!(origin.contains("same time as its original"), "a restart must not forget that");
}
