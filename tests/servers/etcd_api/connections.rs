//! The limit on connections, which the HTTP address shares with the binary protocol.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::json;
use verify::cluster::eventually;

use crate::http_cluster::{Exchange, Gateway, LIMIT, base64, started};

const CONNECTIONS: usize = 8;
const LIMIT_KIND: &str = "connection-limit";

fn watch(gateway: Gateway) -> Exchange {
    let create = json!({ "create_request": { "key": base64("a") } });
    let mut watch = gateway.stream("/v3/watch", "", &create);
    assert_eq!(watch.next().unwrap()["result"]["created"], true);
    watch
}

#[test]
fn idle_connections_make_room_for_clients_of_both_protocols() {
    for io_threads in [0, 2] {
        let extra = format!("io_threads = {io_threads}\n[limits]\nconnections = {CONNECTIONS}");
        let cluster = started(1, &extra);
        let gateway = Gateway::of(cluster.server("s1"));
        let mut watch = watch(gateway);
        let greetings = ["", "POST /v3/kv/put HTTP/1.1\r\nHo", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"];
        let open = |greeting: &&str| {
            let mut stream = gateway.connect();
            // The server may have closed it already.
            let _ = stream.write_all(greeting.as_bytes());
            stream
        };
        let mut idle: Vec<TcpStream> = greetings.iter().cycle().take(60).map(open).collect();
        assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest is closed first");
        idle.last().unwrap().read_exact(&mut [0]).unwrap();

        cluster.kvctl(&["set", "a", "1"]).expect_code(0);
        gateway.call("/v3/kv/put", &json!({ "key": base64("a"), "value": base64("2") }));
        assert_eq!(watch.next().unwrap()["result"]["events"][0]["kv"]["value"], base64("1"));
    }
}

#[test]
fn a_full_server_refuses_clients_but_serves_probes_and_administration() {
    for io_threads in [0, 2] {
        let extra = format!("io_threads = {io_threads}\n[limits]\nconnections = {CONNECTIONS}");
        let cluster = started(1, &extra);
        let (server, gateway) = (cluster.server("s1"), Gateway::of(cluster.server("s1")));
        let mut watches: Vec<Exchange> = (0..CONNECTIONS).map(|_| watch(gateway)).collect();
        // Silent connections do not keep the reserve.
        let _silent: Vec<TcpStream> = (0..70).map(|_| gateway.connect()).collect();
        for path in ["/livez", "/readyz", "/health", "/metrics"] {
            assert_eq!(gateway.get(path).0, 200, "{path}");
        }
        for command in ["health", "status", "member list", "top --once"] {
            cluster.sh(&format!("kvctl --timeout 60s {command}")).expect_code(0);
        }
        let status = cluster.sh("kvctl --timeout 60s status");
        assert!(status.stderr.contains("client connections are in use"), "{}", status.stderr);
        let logged = server.events().wait_for("the limit", LIMIT, |it| it["kind"] == LIMIT_KIND);
        assert!(logged["text"].as_str().unwrap().contains("[limits] connections"), "{logged}");

        let (status, refusal) = gateway.get("/v1/kv/a");
        assert!(status == 503 && refusal.contains("[limits] connections"), "{status} {refusal}");
        for command in ["get a", "set a 1"] {
            eventually("the refusal", LIMIT, || {
                let run = cluster.sh(&format!("kvctl --timeout 1s {command}"));
                run.stderr.contains("s1 has too many connections").then_some(())
            });
        }
        let mut grpc = gateway.connect();
        grpc.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        assert_eq!(grpc.read(&mut [0]).unwrap_or(0), 0, "the server has sent its settings");

        watches.pop();
        cluster.sh("kvctl --timeout 60s set a 2").expect_code(0);
        let event = watches[0].next().unwrap();
        assert_eq!(event["result"]["events"][0]["kv"]["value"], base64("2"));
    }
}

/// Opens an HTTP/2 connection, and returns the payload of each PING until the server closes it.
fn pings(mut stream: &TcpStream) -> impl Iterator<Item = Vec<u8>> {
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").unwrap();
    let frames = std::iter::from_fn(move || {
        (stream.peek(&mut [0]).unwrap() > 0).then(|| {
            let mut header = [0; 9];
            stream.read_exact(&mut header).unwrap();
            let mut payload = vec![0; header[2].into()];
            stream.read_exact(&mut payload).unwrap();
            (header[3] == 6).then_some(payload)
        })
    });
    frames.flatten()
}

#[test]
fn an_idle_connection_gets_pings() {
    let cluster = started(1, "[http]\nkeepalive_interval = '50ms'");
    let stream = Gateway::of(cluster.server("s1")).connect();
    let mut pings = pings(&stream);
    for _ in 0..3 {
        let acknowledgement = [b"\0\0\x08\x06\x01\0\0\0\0", &*pings.next().unwrap()].concat();
        (&stream).write_all(&acknowledgement).unwrap();
    }
}

#[test]
fn a_client_that_ignores_a_ping_is_disconnected() {
    let cluster = started(1, "[http]\nkeepalive_interval = '50ms'\nkeepalive_timeout = '2s'");
    let stream = Gateway::of(cluster.server("s1")).connect();
    assert_eq!(pings(&stream).take(2).count(), 1);
}

#[test]
fn a_connection_announces_the_configured_limit_on_streams() {
    let cluster = started(1, "[http]\nstreams = 65536");
    let mut socket = Gateway::of(cluster.server("s1")).connect();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    let mut header = [0; 9];
    socket.read_exact(&mut header).unwrap();
    let mut settings = vec![0; header[2].into()];
    socket.read_exact(&mut settings).unwrap();
    assert!(settings.chunks(6).any(|setting| setting == [0, 3, 0, 1, 0, 0]), "{settings:?}");
}
