//! With etcd's flags, the peer port serves no clients, and checks where its peers connect from.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddrV4, TcpListener, TcpStream};
use std::{fs, thread};

use bytes::BytesMut;
use kvstore::service::Caller;
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::wire::handshake::{PeerHello, VersionRange, Welcome};
use kvstore::wire::relay::{RELAY_HELLO, Relayed};
use kvstore::wire::{Answer, ClusterClaim, Hello, Message, Role};
use verify::cluster::{Run, eventually, free_addresses};
use verify::pki::{self, Ca};

use super::machine::{LIMIT, Machine, Member, gateway, member, member_with_tls};

const NO_CLIENTS: &str = "this is a peer URL, which serves no clients";

/// Three members whose clients use the Unix sockets `s0.sock`, `s1.sock` and `s2.sock`.
struct PrivateCluster {
    members: Vec<Member>,
    peers: Vec<SocketAddrV4>,
    machine: Machine,
}

impl PrivateCluster {
    /// `flags` has those of the member with this peer address.
    fn start(scheme: &str, flags: impl Fn(&Machine, SocketAddrV4) -> String) -> PrivateCluster {
        let (machine, peers) = (Machine::new(), [0; 3].map(|_| free_addresses(1)[0]).to_vec());
        let list = peers.iter().enumerate().map(|(at, peer)| format!("s{at}={scheme}://{peer}"));
        let list = Vec::from_iter(list).join(",");
        let start = |(at, peer): (usize, &SocketAddrV4)| {
            machine.start(&format!(
                "--name s{at} --listen-peer-urls={scheme}://{peer} --initial-cluster={list} \
                 --listen-client-urls=unix://s{at}.sock --election-timeout=5000 {}",
                flags(&machine, *peer)
            ))
        };
        let members = Vec::from_iter(peers.iter().enumerate().map(start));
        PrivateCluster { members: members.into_iter().map(Member::ready).collect(), peers, machine }
    }

    fn kvctl(&self, member: usize, line: &str) -> Run {
        self.machine.kvctl(&format!("-e unix://s{member}.sock --timeout 60s {line}"))
    }

    /// A status gives up on a slow server after a second.
    fn succeeds(&self, member: usize, line: &str) -> Run {
        eventually(line, LIMIT, || Some(self.kvctl(member, line)).filter(|it| it.code == Some(0)))
    }

    fn leader(&self) -> usize {
        self.succeeds(0, "leader show").stdout[1..2].parse().unwrap()
    }
}

#[test]
fn a_private_store_stays_closed_and_kvctl_works_on_a_follower() {
    let ca = Ca::new("peers");
    let mutual = |machine: &Machine, peer: SocketAddrV4| {
        let host = peer.ip().to_string();
        let [cert, key] = machine.install(&host, &ca.issue(pki::server(&host)));
        // The servers that have already started may be reading their own files.
        fs::write(machine.path().join(format!("{host}-ca.crt")), &ca.root).unwrap();
        format!(
            "--peer-cert-file={cert} --peer-key-file={key} --peer-trusted-ca-file={host}-ca.crt \
             --feature-gates=SetMemberLocalAddr=true"
        )
    };
    for setup in ["plaintext", "auto", "mutual"] {
        let cluster = match setup {
            "plaintext" => PrivateCluster::start("http", |_, _| String::new()),
            "auto" => PrivateCluster::start("https", |_, _| "--peer-auto-tls".to_owned()),
            _ => PrivateCluster::start("https", mutual),
        };
        let follower = (cluster.leader() + 1) % 3;
        cluster.kvctl(follower, "set key secret --ttl 1h").expect_code(0);
        cluster.kvctl(follower, "get key").expect_output("secret");
        cluster.kvctl(follower, "lease list").expect_code(0);
        assert!(cluster.succeeds(follower, "health").stdout.contains("3 members"));
        for (peer, line) in cluster.peers.iter().zip(["get key", "set key x", "log"]) {
            cluster.machine.kvctl(&format!("-e {peer} {line}")).expect_text(6, NO_CLIENTS);
        }
        cluster.succeeds(follower, &format!("leader transfer s{follower}"));
        assert_eq!(cluster.leader(), follower);
    }
}

#[test]
fn a_relayed_client_has_the_permissions_of_its_login_and_survives_its_leader() {
    let mut cluster = PrivateCluster::start("http", |_, _| String::new());
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    for line in [
        "user add root:one",
        "user add ana:two",
        "user grant-role root root",
        "auth enable",
        "--user root:one set key value",
    ] {
        cluster.kvctl(follower, line).expect_code(0);
    }
    cluster.kvctl(follower, "set key x").expect_code(14);
    cluster.kvctl(follower, "--user root:wrong set key x").expect_code(14);
    cluster.kvctl(follower, "--user ana:two set key x").expect_code(15);

    // This is more than the buffers of a relay hold.
    let large = "0123456789".repeat(100_000);
    fs::write(cluster.machine.path().join("large"), &large).unwrap();
    cluster.kvctl(follower, "--user root:one set large --file large").expect_code(0);
    cluster.kvctl(follower, "--user root:one get large").expect_output(&large);

    drop(cluster.members.remove(leader));
    cluster.kvctl(follower, "--user root:one set key later").expect_code(0);
    cluster
        .kvctl(follower, &format!("--user root:one member remove s{leader} --yes"))
        .expect_code(0);
}

fn send(socket: &mut TcpStream, id: u64, message: &impl Message) {
    let mut bytes = BytesMut::new();
    frame::encode(&mut bytes, id, message, FRAME_BYTES_MAX).unwrap();
    socket.write_all(&bytes).unwrap();
}

/// Returns `None` after a refusal, or if the server has closed the connection.
fn read_welcome(socket: &mut TcpStream) -> Option<Welcome> {
    let (mut input, mut byte) = (BytesMut::new(), [0]);
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    loop {
        if let Some(frame) = frame::decode(&mut input, FRAME_BYTES_MAX).unwrap() {
            let Ok(Answer::Welcome(welcome)) = Answer::decode(frame.kind, &frame.body) else {
                return None;
            };
            return Some(welcome);
        }
        socket.read_exact(&mut byte).ok()?;
        input.extend(byte);
    }
}

fn hello(address: &str, flags: u64, role: Role) -> Option<(TcpStream, Welcome)> {
    let mut socket = TcpStream::connect(address).unwrap();
    send(&mut socket, flags, &Hello { versions: VersionRange::OURS, role });
    read_welcome(&mut socket).map(|welcome| (socket, welcome))
}

#[test]
fn only_a_member_can_relay_a_client_to_the_peer_port() {
    let (machine, [(peer, a), (other, b)]) = (Machine::new(), ["a", "b"].map(member));
    let list = format!("--initial-cluster=a=http://{peer},b=http://{other}");
    let _members = [&a, &b].map(|it| machine.start(&format!("{it} {list}"))).map(Member::ready);
    let client = || Role::Client(ClusterClaim::Any);
    assert!([0, RELAY_HELLO].iter().all(|flags| hello(&peer, *flags, client()).is_none()));

    let (_, of_b) = hello(&gateway(&b).address.to_string(), 0, client()).unwrap();
    let Welcome { cluster, cluster_id, incarnation, mut epoch, timing, version, .. } = of_b;
    epoch.boot += 1;
    for node in ["stranger", "b"] {
        let (cluster, node, to) = (cluster.clone(), node.to_owned(), "a".to_owned());
        let claim = PeerHello {
            cluster,
            cluster_id,
            node,
            incarnation,
            epoch,
            timing,
            to,
            to_incarnation: None,
        };
        let (mut socket, _) = hello(&peer, RELAY_HELLO, Role::Peer(claim)).unwrap();
        let (caller, address) = (Caller::Server, socket.local_addr().unwrap());
        send(&mut socket, 0, &Relayed { version, caller, address, needs_auth: false });
        assert_eq!(read_welcome(&mut socket), None);
    }
}

#[test]
fn the_peer_port_directs_a_client_only_to_a_client_url_on_the_same_address() {
    let (machine, ca) = (Machine::new(), Ca::new("clients"));
    let ([peer, secure], private) = (free_addresses(2).try_into().unwrap(), free_addresses(1)[0]);
    let [cert, key] = machine.install("server", &ca.issue(pki::server(&peer.ip().to_string())));
    machine.install("ana", &ca.issue(pki::client("ana")));
    fs::write(machine.path().join("ca.crt"), &ca.root).unwrap();
    let _member = machine
        .start(&format!(
            "--listen-peer-urls=http://{peer} \
             --listen-client-urls=https://{secure},http://{private} \
             --cert-file={cert} --key-file={key} --trusted-ca-file=ca.crt"
        ))
        .ready();
    let kvctl = |line: String| machine.kvctl(&format!("--timeout 60s {line}"));
    let ana = "--cacert ca.crt --cert ana.crt --key ana.key";
    kvctl(format!("-e http://{private} set key value")).expect_code(0);
    for endpoint in [format!("https://{secure}"), secure.to_string(), peer.to_string()] {
        kvctl(format!("-e {endpoint} {ana} get key")).expect_output("value");
        kvctl(format!("-e {endpoint} {ana} log")).expect_output("key");
        kvctl(format!("-e {endpoint} --cacert ca.crt get key")).expect_text(6, "certificate");
    }
    kvctl(format!("-e {peer} get key")).expect_text(6, "requires TLS");
    kvctl(format!("-e http://{private} {ana} get key")).expect_text(2, "has http://");
}

/// Forwards a port, as Docker's `-p` does, until the test program ends.
fn forward(from: SocketAddrV4, to: SocketAddrV4) {
    let listener = TcpListener::bind(from).unwrap();
    let copy = |source: &TcpStream, sink: &TcpStream| {
        let [mut source, mut sink] = [source, sink].map(|it| it.try_clone().unwrap());
        thread::spawn(move || {
            let _ = io::copy(&mut source, &mut sink);
            let _ = sink.shutdown(Shutdown::Write);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(to) else { continue };
            copy(&client, &server);
            copy(&server, &client);
        }
    });
}

#[test]
fn a_forwarded_peer_port_leads_no_client_into_another_cluster() {
    let [prod, test, host, own_host] = [0; 4].map(|_| free_addresses(3));
    let at = |ip: &[SocketAddrV4], port: SocketAddrV4| SocketAddrV4::new(*ip[0].ip(), port.port());
    let (client, peer, other_port) = (test[0], test[1], test[2]);
    let machines = [Machine::new(), Machine::new()];
    let _members = [(&machines[0], &prod), (&machines[1], &test)].map(|(machine, it)| {
        let flags =
            format!("--listen-client-urls=http://{} --listen-peer-urls=http://{}", it[0], it[1]);
        machine.start(&flags).ready()
    });
    let kvctl = |endpoint, line| machines[0].kvctl(&format!("-e {endpoint} --timeout 60s {line}"));
    kvctl(prod[0], "set who prod").expect_code(0);
    kvctl(client, "set who test").expect_code(0);

    forward(at(&host, client), prod[0]);
    for exposed in [at(&host, other_port), at(&host, peer)] {
        forward(exposed, peer);
        for line in ["del who", "--user root:secret get who"] {
            kvctl(exposed, line).expect_text(6, "ports are forwarded; connect to a client URL");
        }
    }
    kvctl(prod[0], "get who").expect_output("prod");

    forward(at(&own_host, client), client);
    forward(at(&own_host, peer), peer);
    kvctl(at(&own_host, peer), "get who").expect_output("test");
}

#[test]
fn a_restore_notices_a_member_that_it_cannot_use_as_a_client() {
    let (machine, peer) = (Machine::new(), free_addresses(1)[0]);
    let flags = format!("--listen-peer-urls=http://{peer} --listen-client-urls=unix://s.sock");
    let _member = machine.start(&flags).ready();
    machine.kvctl("-e unix://s.sock --timeout 60s snapshot save backup").expect_code(0);
    let restore = format!("snapshot restore backup --data copy --id s1 --addr {peer}");
    machine.kvctl(&restore).expect_text(6, NO_CLIENTS);
}

/// Without `SetMemberLocalAddr`, the members connect from 127.0.0.1.
#[test]
fn a_peer_connects_only_from_an_address_that_its_certificate_names() {
    let skip = "--peer-skip-client-san-verification";
    for (name, flag, is_admitted) in [
        ("elsewhere.invalid", "", false),
        ("elsewhere.invalid", skip, true),
        ("127.0.0.1", "", true),
        ("localhost", "", true),
    ] {
        let (machine, ca) = (Machine::new(), Ca::new("peers"));
        let members = ["a", "b"].map(|name| member_with_tls(&machine, &ca, name));
        let list =
            format!("--initial-cluster=a=https://{},b=https://{}", members[0].0, members[1].0);
        let running = members.map(|(peer, flags)| {
            let host = peer.split(':').next().unwrap();
            let mut params = pki::server(host);
            params.subject_alt_names.extend(pki::server(name).subject_alt_names);
            machine.install(host, &ca.issue(params));
            machine.start(&format!("{} {list} {flag}", flags.replace("Addr=true", "Addr=false")))
        });
        match is_admitted {
            true => drop(running.map(Member::ready)),
            false => assert!(running[0].story("tls-rejected").contains("connects from 127.0.0.1")),
        }
    }
}
