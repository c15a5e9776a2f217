//! The flags for tracing, for warnings about slow requests, and for the source address of peers.

use std::io::Read;
use std::net::{SocketAddr, TcpListener};

use serde_json::json;
use verify::cluster::{eventually, free_addresses};
use verify::http::base64;

use super::machine::{LIMIT, Machine, gateway, member};

fn listener() -> (TcpListener, SocketAddr) {
    let address = SocketAddr::from(free_addresses(1)[0]);
    let listener = TcpListener::bind(address).unwrap();
    listener.set_nonblocking(true).unwrap();
    (listener, address)
}

#[test]
fn sampled_calls_reach_the_collector_although_it_never_responds() {
    let (machine, (_, flags), (collector, address)) = (Machine::new(), member("s1"), listener());
    let tracing = format!(
        "--enable-distributed-tracing --distributed-tracing-address={address} \
         --distributed-tracing-sampling-rate=1000000 --distributed-tracing-instance-id=first"
    );
    let _server = machine.start(&format!("{flags} {tracing}")).ready();
    // A second member calls the first one with gRPC, to read the size of its cluster.
    let discovery =
        format!("--discovery-endpoints={} --discovery-token=t", gateway(&flags).address);
    let (peer, client) = member("s2");
    let _client =
        machine.start(&format!("{client} {discovery} --initial-advertise-peer-urls=http://{peer}"));
    let (mut socket, _) = eventually("an export", LIMIT, || collector.accept().ok());
    socket.set_nonblocking(true).unwrap();
    let mut received = Vec::new();
    eventually("the span", LIMIT, || {
        let _ = socket.read_to_end(&mut received);
        let text = String::from_utf8_lossy(&received);
        let parts = ["etcdserverpb.KV/Range", "first", "status_code\x12\x04\n\x02OK"];
        parts.iter().all(|part| text.contains(part)).then_some(())
    });
    gateway(&flags).call("/v3/kv/put", &json!({ "key": base64("k") }));
}

#[test]
fn the_flags_set_what_counts_as_slow() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let slow = "--warning-unary-request-duration=2s --experimental-warning-apply-duration=1us";
    let printed = machine.etcd(&format!("{flags} {slow} --print-config"));
    assert!(printed.stdout.contains("slow_request = \"2000ms\"\nslow_apply = \"1ms\""));
    let server = machine.start(&format!("{flags} --warning-unary-request-duration=1ms")).ready();
    let put = json!({ "key": base64("k"), "value": base64(vec![0; 1 << 20]) });
    eventually("a slow request", LIMIT, || {
        gateway(&flags).call("/v3/kv/put", &put);
        server.has_logged("slow-request").then_some(())
    });
}

#[test]
fn the_corruption_checks_become_the_comparison_of_members() {
    let (machine, (_, flags)) = (Machine::new(), member("s1"));
    let alarm = |interval| format!("compare_every = \"{interval}ms\"\nalarm_on_mismatch = true");
    let initial = "exit_on_initial_mismatch = true".to_owned();
    for (given, expected) in [
        ("--corrupt-check-time=5m", Some(alarm(300_000))),
        ("--corrupt-check-time=5m --feature-gates=CompactHashCheck=true", Some(alarm(60_000))),
        ("--experimental-initial-corrupt-check", Some(initial.clone())),
        ("--feature-gates=InitialCorruptCheck=true", Some(initial)),
        ("--compact-hash-check-time=1s --corrupt-check-time=0s", None),
    ] {
        let printed = machine.etcd(&format!("{flags} {given} --print-config")).stdout;
        assert_eq!(printed.contains("mismatch"), expected.is_some(), "{given}");
        assert!(printed.contains(&expected.unwrap_or_default()), "{given}: {printed}");
    }
}

#[test]
fn a_member_connects_from_its_own_address_if_the_gate_is_set() {
    let (machine, (peer, flags), (other, address)) = (Machine::new(), member("s1"), listener());
    let list = format!("--initial-cluster=s1=http://{peer},s2=http://{address}");
    let gates = "--feature-gates=SetMemberLocalAddr=true,LeaseCheckpoint=true";
    let server = machine.start(&format!("{flags} {list} {gates}"));
    let (_, source) = eventually("a connection", LIMIT, || other.accept().ok());
    assert_eq!(source.ip(), peer.parse::<SocketAddr>().unwrap().ip());
    eventually("the warning", LIMIT, || server.has_logged("kvctl: LeaseCheckpoint").then_some(()));
}
