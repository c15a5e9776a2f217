//! Every example of the page on security, and the rule for addresses beyond loopback.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use kvstore::config::Config;

use crate::manual;
use crate::network::Network;
use crate::probe::{Listener, Probe, Tls};
use crate::site::{ADMIN, Site};

pub(crate) fn every_command_of_the_manual_works_across_network_namespaces() {
    let mut site = Site::new(Network::namespaces());
    let namespaces = site.ok("for n in 0 1 2 3; do ssh 10.0.0.$n readlink /proc/self/ns/net; done");
    assert_eq!(namespaces.lines().collect::<BTreeSet<_>>().len(), 4);

    manual::create_certificates(&site);
    site.start_all();
    let mut setup = manual::page().blocks();
    let logins = manual::blocks("Logins and tokens")[0].line;
    let rest = setup.split_off(setup.partition_point(|block| block.line < logins));
    manual::run(&site, &setup);
    for host in 1..=3 {
        let files = site.ok(&format!("ssh 10.0.0.{host} ls certs"));
        assert_eq!(files, format!("ca.crt\ns{host}.crt\ns{host}.key\n"));
        let key = site.path(host, &format!("certs/s{host}.key")).metadata().unwrap();
        assert_eq!(key.permissions().mode() & 0o777, 0o600);
        // The directory has no kv.toml, so the client has only what its options give it.
        let client = format!("cd certs; kvctl -e 10.0.0.{host}:10000");
        let ana = format!("{client} --cacert ca.crt --cert ana.crt --key ana.key");
        assert_eq!(site.ok(&format!("{ana} get app/port")), "8081\n");
        for denied in ["set app/port 1", "del app/port", "get other", "user list"] {
            site.sh(&format!("{ana} {denied}")).expect_text(15, "permission denied");
        }
        let anonymous = site.sh(&format!("{client} --cacert ca.crt get app/port"));
        anonymous.expect_text(6, "requires a client certificate");
        site.sh(&format!("{client} get app/port")).expect_text(6, "requires TLS");
    }
    assert_eq!(site.status("").matches("certificate expires").count(), 3);

    manual::run(&site, &rest);
    site.ok("KVCTL_PASSWORD=battery-staple kvctl --user root user list");
    manual::add_member(&mut site);
    assert_eq!(site.ok("kvctl -e 10.0.0.4:10000 get app/port"), "8081\n");
}

pub(crate) fn off_loopback_a_server_needs_tls_or_the_insecure_option() {
    let mut site = Site::new(Network::namespaces());
    let refuses = |site: &Site, config: &str| {
        site.configure(config);
        site.sh("ssh 10.0.0.1 kvctl serve --id s1").expect_text(2, "--insecure");
    };
    let status = |site: &Site| {
        site.ok("kvctl set a 1");
        site.status("")
    };
    let config = |addresses| format!("cluster = 'c'\nserver = [{{ id = 's1', {addresses} }}]\n");
    refuses(&site, &config("addr = '127.0.0.1:10000', http = '10.0.0.1:2379'"));
    refuses(&site, &config("addr = '127.0.0.1:10000', listen = '0.0.0.0:10000'"));
    let plaintext = config("addr = '10.0.0.1:10000'");
    refuses(&site, &plaintext);
    site.serve(1, "--id s1 --insecure");
    assert!(status(&site).contains("--insecure"));
    site.stop(1);

    site.ok("kvctl cert init >> kv.toml; tar -c certs | ssh 10.0.0.1 tar -x");
    let mutual = site.read(ADMIN, "kv.toml");
    for transition in ["dial-plaintext", "accept-plaintext"] {
        refuses(&site, &mutual.replace("[tls]", &format!("[tls]\ntransition = '{transition}'")));
    }
    let open = "clients are not authenticated";
    site.configure(&mutual);
    site.start(1);
    assert!(!status(&site).contains(open));
    site.stop(1);

    site.reconfigure("client_ca", "# client_ca");
    site.serve(1, "--id s1 --insecure");
    assert!(status(&site).contains(open));
    site.events(1).and_earlier().expect("warning", &[open]);
    site.ok("kvctl user add root:secret; kvctl user grant-role root root; kvctl auth enable");
    site.sh("kvctl get a").expect_code(14);
    assert!(!site.status("--user root:secret").contains(open));
}

pub(crate) fn a_full_server_completes_handshakes_except_for_grpc() {
    let mut site = Site::new(Network::loopback());
    let server = "{ id = 's1', addr = '10.0.0.1:10000', http = '10.0.0.1:2379' }";
    site.configure(&format!("cluster = 'c'\nserver = [{server}]\n[limits]\nconnections = 1\n"));
    site.ok("kvctl cert init >> kv.toml; tar -c certs kv.toml | ssh 10.0.0.1 tar -x");
    site.start(1);
    let tls = Tls::of(&site, "root");
    let open = |listener| Probe::open(&site, 1, listener, Some(&tls));
    let mut client = open(Listener::Client);
    client.greet(None).unwrap();

    site.ok("kvctl health --wait 60s");
    open(Listener::Http1).greet(None).unwrap();
    let refusal = open(Listener::Http1).http("GET /v1/status", None, "").unwrap_err();
    assert!(refusal.contains("too many connections"), "{refusal}");
    assert!(open(Listener::Grpc).greet(None).is_err());
}

pub(crate) fn the_tables_for_existing_authorities_are_valid() {
    for tables in manual::blocks("Existing certificate authorities") {
        Config::parse(Path::new("kv.toml"), &[manual::SERVERS, &tables.text].concat()).unwrap();
    }
}
