//! Names that come from name servers. The program under test has the resolver of the static one.

use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener, TcpStream};
use std::time::Duration;

use verify::cluster::{Cluster, clean_command, eventually, free_addresses, run};

use super::name_server::{NameServer, Response};
use super::{IDS, KVCTL, LIMIT, use_names, with_files};

const AT_ONCE: Duration = Duration::ZERO;

/// Gives the programs of a cluster their own files, and returns the program.
fn isolate(cluster: &Cluster, hosts: &str) -> String {
    fs::write(cluster.directory().join("hosts"), hosts).unwrap();
    with_files(cluster.directory(), &["hosts", "resolv.conf"])
}

fn configure(cluster: &Cluster, servers: &[&NameServer], rest: &str) {
    let servers = servers.iter().map(|server| format!("nameserver {}\n", server.ip));
    let text = String::from_iter(servers) + rest + "\n";
    fs::write(cluster.directory().join("resolv.conf"), text).unwrap();
}

pub(super) fn the_resolver_finds_what_go_finds() {
    let cluster = Cluster::started(KVCTL, 1);
    cluster.leader();
    let (address, wrong) = (cluster.server("s1").address(), *free_addresses(1)[0].ip());
    let program = isolate(&cluster, &format!("{} Listed_Host\n", address.ip()));
    let zone = move |name: &str| match name {
        "etcd-0.etcd.ns.svc.cluster.local" | "etcd_1.cluster.local" | "a.b" => {
            Response::Addresses(vec![*address.ip()])
        }
        "listed_host.cluster.local" | "a.b.cluster.local" | "etcd_1" => {
            Response::Addresses(vec![wrong])
        }
        _ if name.ends_with(".failing") => Response::Failure,
        _ if name.ends_with(".empty") => Response::Addresses(Vec::new()),
        _ => Response::NoSuchName,
    };
    let [good, slow] = [AT_ONCE, Duration::from_millis(300)].map(|it| NameServer::start(it, zone));
    let ignorant = NameServer::start(AT_ONCE, |_| Response::NoSuchName);
    let failing = NameServer::start(AT_ONCE, |_| Response::Failure);
    let silent = NameServer::start(AT_ONCE, |_| Response::Silence);
    let referring = NameServer::start(AT_ONCE, |_| Response::Referral);
    let (down, truncating) =
        (NameServer::down(), NameServer::start(AT_ONCE, |_| Response::Truncated));
    let _tcp = truncating.serve_tcp(zone);
    let long = String::from_iter((0..6).map(|it| format!("{}{it}.test ", "x".repeat(50))));
    let cases: [(&str, &[&NameServer], &str); 15] = [
        // The command would time out if a closed port took as long as silence.
        ("etcd_1", &[&down, &good], "search a b c cluster.local\noptions timeout:30"),
        ("etcd_1", &[&referring, &good], "search cluster.local"),
        ("etcd_1", &[&truncating], "search cluster.local"),
        ("etcd_1", &[&truncating], "search cluster.local\noptions use-vc"),
        ("etcd-0.etcd.ns.svc", &[&good], "search cluster.local\noptions ndots:2"),
        ("etcd_1", &[&slow, &ignorant], "search cluster.local"),
        ("etcd_1", &[&good], "search failing empty cluster.local"),
        ("etcd_1", &[&good], &format!("search {long} cluster.local")),
        ("etcd_1", &[&failing, &good], "search cluster.local"),
        ("etcd_1", &[&silent, &good], "search cluster.local\noptions timeout:1"),
        ("etcd_1", &[&good], "unknown line\noptions unknown\ndomain cluster.local."),
        ("a.b", &[&good], "search cluster.local"),
        ("a.b.", &[&good], "search cluster.local\noptions ndots:5"),
        ("listed_hOST", &[&good], "search cluster.local"),
        (&address.ip().to_string(), &[&silent], "options ndots:5"),
    ];
    let get = |host: &str| {
        let endpoint = format!("{host}:{}", address.port());
        run(clean_command(&program), &["-e", &endpoint, "--timeout", "20s", "status"], b"")
    };
    for (host, servers, rest) in cases {
        configure(&cluster, servers, rest);
        let found = get(host);
        assert_eq!(found.code, Some(0), "{host} with {rest:?}: {found:?}");
    }
    configure(&cluster, &[&good], "search cluster.local");
    let missing = get("missing");
    assert!(format!("{missing:?}").contains("failed to lookup"), "{missing:?}");
}

/// A listener whose queue is full, so that the kernel drops further packets for it.
fn drop_packets(address: SocketAddrV4) -> (TcpListener, TcpStream) {
    let listener = TcpListener::bind(address).unwrap();
    rustix::net::listen(&listener, 0).unwrap();
    (listener, TcpStream::connect(address).unwrap())
}

/// The names of the servers. Each has the addresses in `first` before that of its server.
fn zone_of(cluster: &Cluster, first: &[Ipv4Addr]) -> impl Fn(&str) -> Response + use<> {
    let addresses = [first, &[*cluster.server("s1").address().ip()]].concat();
    move |name| match IDS.iter().any(|id| name == format!("{id}.test")) {
        true => Response::Addresses(addresses.clone()),
        false => Response::NoSuchName,
    }
}

pub(super) fn slow_lookups_and_an_address_that_drops_packets() {
    let (mut cluster, dropping) = (Cluster::new(KVCTL, 3), free_addresses(3));
    let _listeners = Vec::from_iter(dropping.iter().copied().map(drop_packets));
    let names = NameServer::start(Duration::from_secs(3), zone_of(&cluster, &[*dropping[0].ip()]));
    configure(&cluster, &[&names], "");
    use_names(&cluster);
    cluster.use_program(&isolate(&cluster, ""));
    cluster.start_all();
    cluster.kvctl(&["set", "ana", "1", "--timeout", "60s"]).expect_code(0);
    eventually("every server to follow the leader", LIMIT, || {
        let status = cluster.kvctl(&["status", "--timeout", "20s"]).stdout;
        (status.matches("follower").count() == 2).then_some(())
    });
    for server in cluster.servers() {
        let lines = server.events().lines();
        assert!(!lines.iter().any(|it| it.contains("could not be verified")), "{lines:#?}");
    }
}

pub(super) fn a_failed_lookup_is_reported_until_the_name_server_changes() {
    let mut cluster = Cluster::new(KVCTL, 2);
    let names = NameServer::start(AT_ONCE, zone_of(&cluster, &[]));
    let ignorant = NameServer::start(AT_ONCE, |_| Response::NoSuchName);
    configure(&cluster, &[&ignorant], "");
    use_names(&cluster);
    let first = cluster.server("s1").address();
    cluster.use_program(&isolate(&cluster, &format!("{} s1.test\n", first.ip())));
    cluster.start("s1");
    let event = cluster.server("s1").events().wait_for_event("peer-unreachable", LIMIT);
    assert!(event["reason"].to_string().contains("failed to lookup"), "{event}");
    let status = cluster.kvctl_at(first, &["status"]);
    assert!(status.stderr.contains("cannot connect to s2 at s2.test"), "{status:?}");

    configure(&cluster, &[&names], "");
    cluster.start("s2");
    cluster.kvctl(&["set", "ana", "1", "--timeout", "30s"]).expect_code(0);
}

pub(super) fn srv_records_supply_the_members() {
    let cluster = Cluster::new(KVCTL, 1);
    let names = NameServer::start(AT_ONCE, |name| match name {
        "_etcd-server._tcp.etcd.cluster.local" => Response::Service("s1.test", 2380),
        _ => Response::NoSuchName,
    });
    configure(&cluster, &[&names], "search cluster.local");
    let flags = "etcd --discovery-srv=etcd --initial-advertise-peer-urls=http://s1.test:2380 \
                 --print-config";
    let flags = Vec::from_iter(flags.split_whitespace());
    run(clean_command(&isolate(&cluster, "")), &flags, b"").expect_output("srv_s1.test-2380");
}
