//! What somebody who can reach the port, and is no member, can do to a cluster: call itself
//! anything, answer for a server that is down, or say nothing at all. And what is said of another
//! program, or of a copy of a server, for as long as it runs.

use std::io::{Read, Write};
use std::net::{SocketAddrV4, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use kvstore::forward;
use kvstore::service::{Attempt, Caller, ForwardMessage, ForwardedOperation};
use kvstore::store::command::{Command, Condition, Operation};
use kvstore::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use kvstore::wire::handshake::{Epoch, PeerHello, Refused, Timing, VersionRange, Welcome};
use kvstore::wire::peer::{self, Recipient};
use kvstore::wire::{Answer, ClusterClaim, Hello, RefusedReason, Role};
use raft::bootstrap::{BootstrapStatus, ClusterInfo, InitialCluster};
use raft::node::{Boot, Configuration, Incarnation, Member, NodeId, Voter};
use verify::cluster::{Cluster, Listener, Raw, Settings, eventually, free_addresses};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(20);

/// So many connections keep every place taken that servers have for those who say nothing.
const CROWD: usize = 400;

/// What a server tells everybody who connects.
fn welcome(cluster: &Cluster, id: &str) -> Welcome {
    let mut raw = Raw::connect(cluster.server(id).address());
    raw.send_hello(VersionRange::OURS, ClusterClaim::Any);
    match raw.answer() {
        Some(Answer::Welcome(welcome)) => welcome,
        other => panic!("{id} answers {other:?}"),
    }
}

/// An introduction as the server that says this of itself, but for its boot.
fn forged(welcome: &Welcome, to: &str, boot: u64) -> PeerHello {
    PeerHello {
        cluster: welcome.cluster.clone(),
        cluster_id: welcome.cluster_id,
        node: welcome.node.clone(),
        incarnation: welcome.incarnation,
        epoch: Epoch { boot, ..welcome.epoch },
        timing: welcome.timing,
        to: to.to_owned(),
        to_incarnation: None,
    }
}

fn introduce(cluster: &Cluster, to: &str, role: Role) -> Raw {
    let mut raw = Raw::connect(cluster.server(to).address());
    raw.introduce(Hello { versions: VersionRange::OURS, role });
    raw
}

#[test]
fn invented_names_leave_no_trace_in_the_status() {
    let cluster = Cluster::started(KVCTL, 1);
    let us = welcome(&cluster, "s1");
    let timing = Timing { heartbeat_ms: 1, ..us.timing };
    for number in 0..300 {
        let node = format!("x{number}");
        let hello = PeerHello { node, timing, ..forged(&us, "s1", 1) };
        assert!(introduce(&cluster, "s1", Role::Peer(hello)).answer().is_some());
    }
    let run = cluster.kvctl(&["status"]).expect_code(0);
    assert!(!run.stderr.contains("different heartbeat"), "{}", run.stderr);
    let told = cluster.server("s1").events().lines().join("\n");
    assert!(!told.contains("different heartbeat"), "nor in the story");
}

#[test]
fn a_boot_that_somebody_made_up_does_not_keep_its_server_out() {
    for boot in [2_000, 1 << 40] {
        let mut cluster = Cluster::started(KVCTL, 3);
        let victim = cluster.follower();
        let said = welcome(&cluster, &victim);
        cluster.server_mut(&victim).stop();
        let others = ["s1", "s2", "s3"].into_iter().filter(|id| *id != victim);
        for to in others {
            let hello = forged(&said, to, boot);
            for role in [Role::Peer(hello.clone()), Role::Snapshots(hello)] {
                assert!(introduce(&cluster, to, role).answer().is_some());
            }
        }
        cluster.start(&victim);
        cluster.kvctl(&["set", "a", "1", "--timeout", "20s"]).expect_code(0);
        cluster.wait_until_level(LIMIT);
        assert!(!cluster.server(&victim).data().join("lost-history").exists());
    }
}

#[test]
fn a_claim_of_another_address_does_not_displace_a_running_member() {
    let cluster = Cluster::started(KVCTL, 2);
    let said = welcome(&cluster, "s2");
    let elsewhere = TcpListener::bind(free_addresses(1)[0]).unwrap();
    let id = NodeId::new("s2").unwrap();
    let member = Member { id, incarnation: Incarnation(said.incarnation) };
    let address = elsewhere.local_addr().unwrap().to_string();
    let members = Configuration::new(vec![Voter { member, address }]).unwrap();
    let initial_cluster =
        InitialCluster { name: said.cluster.clone(), configuration: members.clone() };
    let status = ClusterInfo { initial_cluster, members, config_index: None };
    let mut bytes = BytesMut::new();
    peer::encode_bootstrap_status(&mut bytes, &BootstrapStatus::Member(status)).unwrap();
    let mut raw = introduce(&cluster, "s1", Role::Peer(forged(&said, "s1", said.epoch.boot + 1)));
    assert!(matches!(raw.answer(), Some(Answer::Welcome(_))));
    raw.send(&bytes);
    assert!(raw.next_frame().is_none(), "s1 closes the connection");
    cluster.kvctl(&["set", "a", "1", "--timeout", "20s"]).expect_code(0);
    elsewhere.set_nonblocking(true).unwrap();
    assert!(elsewhere.accept().is_err(), "s1 has dialed the claimed address");
}

#[test]
fn a_write_that_an_unverified_peer_forwards_is_not_applied() {
    let mut cluster = Cluster::started(KVCTL, 3);
    let (leader, victim) = (cluster.leader(), cluster.follower());
    let said = welcome(&cluster, &victim);
    cluster.server_mut(&victim).stop();
    let Welcome { incarnation, epoch, .. } = welcome(&cluster, &leader);
    let to = Recipient { incarnation: Incarnation(incarnation), boot: Boot(epoch.boot) };
    let operation = Operation::Set { key: b"forged", value: b"1", condition: Condition::None };
    let request = ForwardMessage::Request {
        attempt: Attempt { request: 1, number: 1 },
        caller: Caller::Anonymous,
        timeout_ms: 5000,
        operation: ForwardedOperation::Write(Command { session: None, operation }.to_bytes()),
    };
    let mut bytes = BytesMut::new();
    forward::encode(&mut bytes, to, &request).unwrap();
    // A later start of a member, and a server that no list names.
    let later_start = forged(&said, &leader, said.epoch.boot + 1);
    for hello in [later_start.clone(), PeerHello { node: "x".to_owned(), ..later_start }] {
        let mut raw = introduce(&cluster, &leader, Role::Peer(hello));
        assert!(matches!(raw.answer(), Some(Answer::Welcome(_))));
        raw.send(&bytes);
        assert!(raw.next_frame().is_none(), "the leader closes the connection");
    }
    cluster.kvctl(&["set", "a", "1", "--timeout", "20s"]).expect_code(0);
    assert!(!cluster.kvctl(&["show"]).expect_code(0).stdout.contains("forged"));
}

#[test]
fn a_word_of_another_cluster_stops_no_server_and_is_told_once() {
    let cluster = Cluster::started(KVCTL, 3);
    let said = welcome(&cluster, "s1");
    for to in ["s1", "s2", "s3"] {
        for number in 0..100 {
            let hello = PeerHello {
                node: format!("invented-{number}"),
                cluster_id: Some([7; 16]),
                to_incarnation: Some(1),
                ..forged(&said, to, 1)
            };
            let answer = introduce(&cluster, to, Role::Peer(hello)).answer();
            assert!(matches!(answer, Some(Answer::Refused(_))), "{answer:?}");
        }
    }
    cluster.kvctl(&["set", "a", "1", "--timeout", "20s"]).expect_code(0);
    for id in ["s1", "s2", "s3"] {
        let said = "runs on an unlisted server";
        let events = cluster.server(id).events();
        events.wait_for(said, LIMIT, |event| event.to_string().contains(said));
        let told = events.lines();
        assert_eq!(told.iter().filter(|line| line.contains(said)).count(), 1, "{told:?}");
        assert!(!told.iter().any(|line| line.contains("invented")), "{told:?}");
    }
    let run = cluster.kvctl(&["status"]).expect_code(0);
    assert!(!run.stderr.contains("invented"), "{}", run.stderr);
}

#[test]
fn a_name_that_no_server_can_have_is_told_to_nobody() {
    let cluster = Cluster::started(KVCTL, 3);
    let said = welcome(&cluster, "s1");
    let hello = PeerHello {
        node: "\u{1b}[2J".to_owned(),
        cluster_id: Some([7; 16]),
        to_incarnation: Some(1),
        ..forged(&said, "s1", 1)
    };
    let answer = introduce(&cluster, "s1", Role::Peer(hello)).answer();
    assert!(matches!(answer, Some(Answer::Refused(_))), "{answer:?}");
    let told = cluster.server("s1").events().lines();
    assert!(!told.iter().any(|line| line.contains("another cluster")), "{told:?}");
}

/// Another program that tells every server that its directory is an older copy, until dropped.
fn start_liar(address: SocketAddrV4) -> Listener {
    let mut answer = BytesMut::new();
    let seen = Epoch { boot: 99, nonce: 1, term: 1 };
    let refused = Refused::new(RefusedReason::RolledBack { seen }, "start 99 of you was seen");
    frame::encode(&mut answer, 0, &refused, HANDSHAKE_FRAME_BYTES_MAX).unwrap();
    let lie = move |mut socket: TcpStream| {
        let _ = socket.read(&mut [0; 256]);
        let _ = socket.write_all(&answer);
    };
    Listener::serve(address, lie).unwrap()
}

#[test]
fn a_false_report_of_a_rollback_costs_no_data() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "a", "1"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    cluster.server_mut("s2").stop();
    let lying = start_liar(cluster.server("s2").address());
    // Servers that have a leader ignore the report, because the liar responds to no probe.
    cluster.kvctl(&["set", "b", "1", "--timeout", "60s"]).expect_code(0);
    for id in ["s1", "s3"] {
        cluster.kill_all();
        cluster.start(id);
        let is_report = |event: &serde_json::Value| event["kind"] == "rolled-back";
        cluster.server(id).events().wait_for("the report", LIMIT, is_report);
    }
    cluster.start("s1");
    drop(lying);
    cluster.start("s2");
    assert_eq!(cluster.kvctl(&["get", "a", "--timeout", "60s"]).expect_code(0).stdout, "1\n");
}

#[test]
fn whoever_says_nothing_keeps_no_server_out() {
    let mut settings = Settings::default();
    settings.extra.push_str("\n[limits]\nconnections = 8\n");
    let mut cluster = Cluster::with(KVCTL, &settings);
    cluster.start_all();
    cluster.leader();
    cluster.server_mut("s3").stop();
    let addresses = ["s1", "s2"].map(|id| cluster.server(id).address());
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = Arc::clone(&stop);
    let connected = Arc::new(AtomicUsize::new(0));
    let connects = Arc::clone(&connected);
    let silent = std::thread::spawn(move || {
        let mut sockets = std::collections::VecDeque::new();
        while !stopped.load(Ordering::Relaxed) {
            for address in addresses {
                sockets.extend(TcpStream::connect(address));
                connects.fetch_add(1, Ordering::Relaxed);
            }
            sockets.drain(..sockets.len().saturating_sub(CROWD));
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    eventually("the door to be crowded", LIMIT, || {
        (connected.load(Ordering::Relaxed) >= CROWD).then_some(())
    });
    let begun = Instant::now();
    cluster.start("s3");
    cluster.server("s3").events().wait_for("s3 to follow a leader", LIMIT, |event| {
        event["event"] == "follower" && event["story"].to_string().contains("of s")
    });
    cluster.kvctl(&["set", "a", "1", "--timeout", "20s"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    assert!(begun.elapsed() < LIMIT);
    stop.store(true, Ordering::Relaxed);
    silent.join().unwrap();
}

#[test]
fn another_program_in_the_place_of_a_server_is_named_until_that_server_runs() {
    let mut cluster = Cluster::new(KVCTL, 3);
    let address = cluster.server("s3").address();
    let first = cluster.server("s1").address();
    let warnings = |cluster: &Cluster| cluster.kvctl_at(first, &["status"]).stderr;
    let speaks_first = |mut socket: TcpStream| {
        let _ = socket.write_all(b"SSH-2.0-OpenSSH_9.2\r\n");
        let _ = socket.read(&mut [0; 256]);
    };
    // It waits for the end of a line, and a handshake has none.
    let reads_lines = |mut socket: TcpStream| {
        let _ = socket.read_to_end(&mut Vec::new());
        let _ = socket.write_all(b"HTTP/1.0 400 Bad Request\r\n\r\n");
    };
    cluster.start("s1");
    cluster.start("s2");
    let mut named = Vec::new();
    let programs: [fn(TcpStream); 2] = [speaks_first, reads_lines];
    for (serve, name) in programs.into_iter().zip(["an SSH server", "an HTTP server"]) {
        let program = Listener::serve(address, serve).unwrap();
        let text = format!("{name} responds at {address}, where s3 should listen");
        cluster.server("s1").events().wait_for(&text, LIMIT, |event| {
            event["event"] == "warning" && event["text"].to_string().contains(&text)
        });
        eventually("its status to say so", LIMIT, || {
            warnings(&cluster).contains(&text).then_some(())
        });
        drop(program);
        named.push(text);
    }
    cluster.start("s3");
    cluster.leader();
    eventually("the warning to end", LIMIT, || {
        (!warnings(&cluster).contains("should listen")).then_some(())
    });
    let told = cluster.server("s1").events().lines();
    for text in named {
        assert_eq!(told.iter().filter(|line| line.contains(&text)).count(), 1, "{told:?}");
    }
}

#[test]
fn a_copy_of_a_server_that_ran_elsewhere_is_soon_forgotten() {
    let extra = "[wal]\nsegment = \"8MiB\"\n".to_owned();
    let mut cluster = Cluster::with(KVCTL, &Settings { extra, ..Settings::default() });
    cluster.start_all();
    cluster.leader();
    cluster.wait_until_level(LIMIT);
    let mut copy = cluster.start_copy_of("s3");

    let text = "could not be verified";
    cluster.server("s1").events().wait_for(text, LIMIT, |event| {
        event["event"] == "warning" && event["text"].to_string().contains(text)
    });
    let warns = || cluster.kvctl(&["status"]).expect_code(0).stderr.contains(text);
    assert!(warns());
    copy.kill();
    eventually("the warning to end", LIMIT, || (!warns()).then_some(()));
}
