//! Where servers listen and where others reach them: behind relays, under a name with several
//! addresses, and what is said of an address that is none.

use std::net::{SocketAddr, ToSocketAddrs};
use std::process::{Child, Stdio};
use std::time::Duration;

use verify::cluster::{Cluster, EventStream, Listener, Settings, clean_command, run};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);

#[test]
fn behind_relays_a_cluster_is_created_and_a_wiped_server_catches_up() {
    let mut cluster = Cluster::behind_proxies(KVCTL, &Settings::default());
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let wiped = cluster.follower();
    let (listed, own) =
        (cluster.server(&wiped).proxy().address(), cluster.server(&wiped).address());
    let listening = cluster.server(&wiped).events().wait_for_event("listening", LIMIT);
    assert_eq!(listening["address"], listed.to_string());
    assert_eq!(listening["listen"], own.to_string());

    cluster.server_mut(&wiped).stop();
    cluster.server(&wiped).wipe();
    cluster.start(&wiped);
    cluster.server(&wiped).events().wait_for_event("joining", LIMIT);
    cluster.kvctl(&["member", "replace", &wiped, "--timeout", "20s"]).expect_code(0);
    cluster.wait_until_level(LIMIT);
    assert_eq!(cluster.kvctl_at(own, &["get", "ana", "--stale"]).expect_code(0).stdout, "4\n");
    let members = cluster.status().expect("a status")["members"].clone();
    let members = members.as_array().expect("a list of members").clone();
    let member = members.iter().find(|member| member["id"] == *wiped).expect("it is a member");
    assert_eq!(member["address"], listed.to_string());
}

/// A server that ends with its test.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// What `localhost` is on this machine, with a port that is free at each of its addresses.
fn localhost() -> Vec<SocketAddr> {
    // Below the ports that the kernel gives to connections.
    let first = 20_000 + u16::try_from(std::process::id() % 10_000).unwrap();
    let is_free = |port: &u16| {
        let addresses: Vec<SocketAddr> = ("localhost", *port).to_socket_addrs().unwrap().collect();
        addresses.iter().all(|it| match Listener::bind(it) {
            Ok(_) => true,
            Err(error) => error.kind() != std::io::ErrorKind::AddrInUse,
        })
    };
    let port = (first..first + 100).find(is_free).expect("a free port");
    let addresses = ("localhost", port).to_socket_addrs().unwrap();
    addresses.filter(|it| Listener::bind(it).is_ok()).collect()
}

#[test]
fn localhost_is_served_at_every_address_that_it_has() {
    let addresses = localhost();
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("kv.toml");
    let address = format!("localhost:{}", addresses[0].port());
    let text = format!("cluster = \"c\"\n[[server]]\nid = \"s1\"\naddr = \"{address}\"\n");
    std::fs::write(&config, text).unwrap();
    let mut command = clean_command(KVCTL);
    command.current_dir(directory.path()).args(["serve", "--id", "s1", "--config", "kv.toml"]);
    command.args(["--exit-with", &std::process::id().to_string()]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut server = Server(command.spawn().unwrap());
    let events = EventStream::follow(server.0.stderr.take().unwrap());
    let listening = events.wait_for_event("listening", LIMIT);
    assert_eq!(listening["address"], address);
    let listens_on = listening["listen"].as_str().unwrap();
    for own in &addresses {
        assert!(listens_on.split(',').any(|it| it == own.to_string()), "{listening}");
        let endpoint = own.to_string();
        run(clean_command(KVCTL), &["-e", &endpoint, "set", "ana", "4"], b"").expect_code(0);
    }
}

#[test]
fn who_may_reach_a_server_depends_on_where_it_listens() {
    let cluster = Cluster::new(KVCTL, 1);
    let run = cluster.kvctl(&["serve", "--id", "s1", "--listen", "0.0.0.0:10000"]).expect_code(2);
    assert!(run.stderr.contains("0.0.0.0:10000 is reachable from other"), "{}", run.stderr);
    let text = std::fs::read_to_string(cluster.config()).unwrap();
    let text = text.replace("\n[node]", "listen = \"0.0.0.0:10000\"\n\n[node]");
    std::fs::write(cluster.config(), text).unwrap();
    let run = cluster.kvctl(&["serve", "--id", "s1"]).expect_code(2);
    assert!(run.stderr.contains("0.0.0.0:10000 is reachable from other"), "{}", run.stderr);
}

#[test]
fn an_address_that_is_none_has_the_same_answer_everywhere() {
    let cluster = Cluster::new(KVCTL, 1);
    let serve = |option| ["serve", "--id", "s1", "--join", "h:1", option, "http://kv_1:1/v1"];
    let url = "http://kv_1:1/v1";
    let lines = [
        &["-e", url, "get", "a"][..],
        &["member", "add", "s2", url],
        &["recover", "--data", "d", "--addr", url],
        &serve("--join"),
        &serve("--addr"),
        &serve("--listen"),
    ];
    let mut answers: Vec<String> =
        lines.iter().map(|line| cluster.kvctl(line).expect_code(2).stderr).collect();
    let mut command = clean_command(KVCTL);
    command.env("KVCTL_ENDPOINTS", url);
    answers.push(run(command, &["get", "a"], b"").expect_code(2).stderr);
    let text = std::fs::read_to_string(cluster.config()).unwrap();
    let address = cluster.server("s1").address().to_string();
    std::fs::write(cluster.config(), text.replace(&address, url)).unwrap();
    answers.push(cluster.kvctl(&["get", "a"]).expect_code(2).stderr);
    for answer in answers {
        assert!(answer.contains("is a URL; use kv_1:1"), "{answer}");
    }
}
