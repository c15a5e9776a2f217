//! Servers that clients reach and other servers do not. What was asked of one of them is done by
//! the others, once; and where nobody leads, a request waits, and is told why in the end.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvstore::wire::request::{Get, Request};
use kvstore::wire::{Consistency, ErrorCode, Response, Route};
use verify::cluster::{
    Cluster, PRODUCT_TIMING, Raw, Run, Settings, clean_command, eventually, run,
};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

/// The longest election timeout of the clusters here.
const ELECTION: Duration = Duration::from_secs(1);

/// Longer than a command may run here: one that only waits for its time to be over fails the test.
const FOR_EVER: &str = "5m";

fn cluster() -> Cluster {
    Cluster::behind_proxies(
        KVCTL,
        &Settings { extra: PRODUCT_TIMING.into(), ..Settings::default() },
    )
}

/// Runs a command that asks this server first, and knows all others.
fn ask_first(cluster: &Cluster, first: &str, arguments: &[&str]) -> Run {
    let others = cluster.servers().iter().filter(|server| server.id() != first);
    let servers = std::iter::once(cluster.server(first)).chain(others);
    let addresses: Vec<String> = servers.map(|server| server.address().to_string()).collect();
    let mut command = clean_command(KVCTL);
    command.env("KVCTL_ENDPOINTS", addresses.join(",")).env("KVCTL_TIMEOUT", FOR_EVER);
    run(command, arguments, b"")
}

#[test]
fn what_is_asked_of_a_leader_that_is_cut_off_is_done_once_by_the_others() {
    let cluster = cluster();
    let old = cluster.leader();
    ask_first(&cluster, &old, &["set", "a", "1"]).expect_code(0);
    cluster.cut_off(&[&old]);
    // This one the old leader proposes too, unless it has stepped down by now.
    ask_first(&cluster, &old, &["set", "a", "2"]).expect_code(0);
    // These it can only send away.
    for value in ["3", "4"] {
        ask_first(&cluster, &old, &["set", "a", value]).expect_code(0);
        let read = ask_first(&cluster, &old, &["get", "a"]).expect_code(0);
        assert_eq!(read.stdout, format!("{value}\n"));
        let scan = ask_first(&cluster, &old, &["get", "--prefix", "a", "--count"]).expect_code(0);
        assert_eq!(scan.stdout, "1\n");
    }
    cluster.cut_off(&[]);
    cluster.wait_until_level(LIMIT);
    let found = ask_first(&cluster, &old, &["get", "a", "-o", "json"]).expect_code(0).json();
    assert_eq!((&found["value"], &found["version"]), (&"4".into(), &4.into()));
}

#[test]
fn what_is_asked_of_a_follower_that_is_cut_off_is_done_by_the_leader() {
    let cluster = cluster();
    let follower = cluster.follower();
    cluster.cut_off(&[&follower]);
    cluster.server(&follower).events().wait_for_event("asks", LIMIT);
    ask_first(&cluster, &follower, &["set", "a", "1"]).expect_code(0);
    let read = ask_first(&cluster, &follower, &["get", "a"]).expect_code(0);
    assert_eq!(read.stdout, "1\n");
}

/// Reads a key from a server that has no leader, and returns what it says and how long that took.
fn read(server: &mut Raw) -> (Response, Duration) {
    let get = Get {
        timeout_ms: 300_000,
        consistency: Consistency::Linearizable,
        route: Route::Any,
        key: Bytes::from_static(b"a"),
    };
    let asked = Instant::now();
    server.send_requests([&Request::Get(get)]);
    let frame = server.next_frame().expect("an answer");
    (Response::decode(&frame).expect("an answer to a read"), asked.elapsed())
}

#[test]
fn a_client_that_comes_back_to_a_server_without_a_leader_waits_there_and_does_not_poll() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster.kill_all();
    cluster.start("s1");
    cluster.server("s1").events().wait_for_event("asks", LIMIT);
    let mut client = Raw::welcomed(cluster.server("s1").address());
    let mut waited = 0;
    while waited < 2 {
        let (answer, took) = read(&mut client);
        let Response::Error(error) = answer else { panic!("{answer:?}") };
        assert_eq!(error.code, ErrorCode::NoLeader, "{error:?}");
        // It is sent away a few times until it must have read that there is no leader.
        waited += u32::from(took >= ELECTION);
        std::thread::sleep(Duration::from_millis(if waited == 0 { 50 } else { 0 }));
    }
    cluster.start("s2");
    let is_found = eventually("the read to be answered", LIMIT, || match read(&mut client).0 {
        Response::Value(value) => Some(value.found.is_some()),
        Response::Error(error) => {
            assert_eq!(error.code, ErrorCode::NoLeader, "{error:?}");
            None
        }
        other => panic!("{other:?}"),
    });
    assert!(is_found);
}

#[test]
fn servers_that_reach_clients_and_not_each_other_say_so() {
    let cluster = cluster();
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    cluster.cut_off(&["s1", "s2", "s3"]);
    let address = |id: &str| cluster.server(id).proxy().address();
    let reason = format!(
        "s1: no leader, and no messages from s2 at {}, s3 at {}; check that the servers can reach \
         each other at these addresses",
        address("s2"),
        address("s3")
    );
    // Each server notices the silence of each other one at a time of its own.
    let told = eventually("s1 to miss both others", LIMIT, || {
        let run = cluster.kvctl(&["get", "a", "--timeout", "2s"]);
        run.stderr.contains(&reason).then(|| run.expect_code(7).stderr)
    });
    let head = "kvctl: no leader: 3 of 3 servers reachable, but none was elected\n";
    assert!(told.starts_with(head), "{told}");
}

#[test]
fn a_server_that_was_removed_is_not_counted_where_no_leader_is_found() {
    let mut cluster = Cluster::started(KVCTL, 4);
    let removed = cluster.follower();
    cluster.kvctl(&["member", "remove", &removed, "--yes"]).expect_code(0);
    let left: Vec<String> = cluster.servers().iter().map(|it| it.id().to_owned()).collect();
    let left: Vec<&String> = left.iter().filter(|id| **id != removed).collect();
    for id in &left[1..] {
        cluster.server_mut(id).kill();
    }
    let told = eventually("the last one to miss the leader", LIMIT, || {
        let run = cluster.kvctl(&["set", "a", "1", "--timeout", "1s"]);
        (run.code == Some(7)).then_some(run.stderr)
    });
    assert!(told.starts_with("kvctl: no leader: 1 of 3 servers reachable, 2 needed\n"), "{told}");
    assert!(!told.contains(&format!("  {removed} ")), "{told}");
}
