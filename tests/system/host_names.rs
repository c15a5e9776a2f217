//! Servers that are found by host names, which come to have other addresses, as those of containers
//! do.
//!
//! The names stand in a file of hosts that only this test's processes see. It takes root to give
//! them one; without it the test is shown as ignored.

mod dns;
mod name_server;

use std::fs;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use verify::cluster::{Cluster, clean_command, eventually, free_addresses, run};
use verify::mount::cannot_mount;
use verify::trials::{Trial, trial};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");
const LIMIT: Duration = Duration::from_secs(30);
const IDS: [&str; 3] = ["s1", "s2", "s3"];

pub(crate) fn trials() -> Vec<Trial> {
    let tests: [(&str, fn()); 5] = [
        (
            "servers_whose_names_get_other_addresses_find_each_other",
            servers_whose_names_get_other_addresses,
        ),
        ("the_resolver_finds_what_go_finds", dns::the_resolver_finds_what_go_finds),
        (
            "a_cluster_starts_with_slow_lookups_and_an_address_that_drops_packets",
            dns::slow_lookups_and_an_address_that_drops_packets,
        ),
        (
            "a_failed_lookup_is_reported_until_the_name_server_changes",
            dns::a_failed_lookup_is_reported_until_the_name_server_changes,
        ),
        ("srv_records_supply_the_members", dns::srv_records_supply_the_members),
    ];
    tests.map(|(name, test)| trial(&format!("host_names::{name}"), cannot_mount(), test)).into()
}

/// The file of hosts in which a server is called `s1.test`.
struct Hosts {
    path: PathBuf,
    addresses: Vec<SocketAddrV4>,
}

impl Hosts {
    fn new(cluster: &Cluster) -> Hosts {
        let addresses = cluster.servers().iter().map(|server| server.address()).collect();
        let hosts = Hosts { path: cluster.directory().join("hosts"), addresses };
        hosts.write();
        hosts
    }

    /// Gives the name of this server another address.
    fn relocate(&mut self, id: &str) {
        let at = IDS.iter().position(|it| *it == id).expect("a server of the test");
        let address = free_addresses(1)[0];
        self.addresses[at] = SocketAddrV4::new(*address.ip(), self.addresses[at].port());
        self.write();
    }

    /// Writes into the file that is there, since processes see that one.
    fn write(&self) {
        let lines =
            self.addresses.iter().zip(IDS).map(|(at, id)| format!("{} {id}.test\n", at.ip()));
        fs::write(&self.path, lines.collect::<String>()).expect("a file can be written");
    }
}

/// A program that runs `kvctl` where these files of `directory` replace those in `/etc`.
fn with_files(directory: &Path, names: &[&str]) -> String {
    let mount = |name| format!("mount --bind {}/{name} /etc/{name} && ", directory.display());
    let mounts = String::from_iter(names.iter().map(mount));
    let script =
        format!("#!/bin/sh\nexec unshare -m sh -c '{mounts}exec {KVCTL} \"$@\"' sh \"$@\"\n");
    let program = directory.join("kvctl");
    // If this process wrote the script, a child of another test could inherit the open file, and
    // the script could not be executed.
    let write = ["-c", "cat >\"$0\" && chmod +x \"$0\"", program.to_str().expect("it is UTF-8")];
    run(clean_command("sh"), &write, script.as_bytes()).expect_code(0);
    program.display().to_string()
}

/// Replaces the addresses in the configuration with names such as `s1.test`.
fn use_names(cluster: &Cluster) {
    let mut config = fs::read_to_string(cluster.config()).expect("a configuration");
    for server in cluster.servers() {
        let named = format!("{}.test:{}", server.id(), server.address().port());
        config = config.replace(&server.address().to_string(), &named);
    }
    fs::write(cluster.config(), config).expect("a configuration can be written");
}

fn servers_whose_names_get_other_addresses() {
    let mut cluster = Cluster::new(KVCTL, 3);
    let mut hosts = Hosts::new(&cluster);
    use_names(&cluster);
    cluster.use_program(&with_files(cluster.directory(), &["hosts"]));
    cluster.start_all();
    cluster.leader();
    cluster.kvctl(&["set", "ana", "1"]).expect_code(0);

    for id in IDS {
        cluster.server_mut(id).stop();
        hosts.relocate(id);
        cluster.start(id);
        cluster.wait_until_level(LIMIT);
    }
    cluster.kvctl(&["set", "ana", "2"]).expect_code(0);

    cluster.kill_all();
    IDS.iter().for_each(|id| hosts.relocate(id));
    cluster.start_all();
    cluster.wait_until_level(LIMIT);
    assert_eq!(cluster.kvctl(&["get", "ana"]).expect_code(0).stdout, "2\n");
    // The log never had to change.
    let listed = eventually("a status", LIMIT, || cluster.status());
    assert_eq!(listed["members"][0]["address"], format!("s1.test:{}", hosts.addresses[0].port()));
}
