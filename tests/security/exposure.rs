//! What other machines can reach with default settings.

use std::fs;

use verify::cluster::{Background, eventually};
use verify::pki::{self, Ca};

use crate::network::Network;
use crate::site::{ADMIN, LIMIT, Site};

/// Starts members with etcd's flags on the first hosts, and waits until they are ready.
fn start_etcd(
    site: &Site,
    (hosts, scheme): (u8, &str),
    wrapper: &str,
    flags: &str,
) -> Vec<Background> {
    let list = Vec::from_iter((1..=hosts).map(|n| format!("s{n}={scheme}://10.0.0.{n}:2380")));
    let start = |n| {
        site.background(&format!(
            "ssh 10.0.0.{n} exec {wrapper} kvctl etcd --name s{n} --initial-cluster {} \
             --listen-peer-urls {scheme}://0.0.0.0:2380 --election-timeout 3000 {flags}",
            list.join(",")
        ))
    };
    let members = Vec::from_iter((1..=hosts).map(start));
    members.iter().for_each(|it| drop(it.stderr.wait_for_event("ready", LIMIT)));
    members
}

/// The status of the response to a request from the workstation.
fn http_status(site: &Site, arguments: &str) -> String {
    site.ok(&format!("curl -sS -o /dev/null -w '%{{http_code}}' {arguments}"))
}

pub(crate) fn a_public_peer_url_opens_no_store_whose_clients_are_on_loopback() {
    let site = Site::new(Network::namespaces());
    let _members = start_etcd(&site, (3, "http"), "", "--listen-client-urls http://127.0.0.1:2379");
    let local = "kvctl -e 127.0.0.1:2379";
    for line in ["user add root:secret", "user grant-role root root"] {
        site.ok(&format!("ssh 10.0.0.1 {local} {line}"));
    }
    for n in 1..=3 {
        site.ok(&format!("ssh 10.0.0.{n} {local} set key {n}"));
        for line in ["get key", "set key x", "snapshot save stolen"] {
            site.sh(&format!("kvctl -e 10.0.0.{n}:2380 {line}"))
                .expect_text(6, "serves no clients");
        }
    }
    // The password stays on the machine, so it needs no option.
    site.ok(&format!("ssh 10.0.0.1 {local} auth enable"));
    for n in 1..=3 {
        site.ok(&format!("ssh 10.0.0.{n} {local} --user root:secret set key {n}"));
    }
}

pub(crate) fn one_reachable_client_url_is_enough() {
    let site = Site::new(Network::namespaces());
    let _members = start_etcd(&site, (2, "http"), "", "--listen-client-urls http://0.0.0.0:2379");
    let kvctl = |line: &str| site.sh(&format!("kvctl -e http://10.0.0.1:2379 {line}"));
    // The packets from the workstation to the second host are lost, as behind a firewall.
    site.ok("ip neighbor replace 10.0.0.2 lladdr 02:00:00:00:00:01 dev lan");
    eventually("s2 to lead", LIMIT, || {
        kvctl("leader transfer s2");
        kvctl("leader show").stdout.starts_with("s2").then_some(())
    });
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        kvctl(line).expect_code(0);
    }
    kvctl("--user root:secret set key value").expect_code(0);
    kvctl("--user root:secret health --wait 60s").expect_code(0);
}

pub(crate) fn a_wildcard_certificate_admits_a_peer_by_its_reverse_name() {
    let (site, ca) = (Site::new(Network::namespaces()), Ca::new("peers"));
    for n in 1..=2 {
        // The certificates name the peer URLs, but not the addresses from which the peers connect.
        let mut params = pki::server(&site.host(n));
        params.subject_alt_names.extend(pki::server("*.pods.test").subject_alt_names);
        let pair = ca.issue(params);
        let hosts = "127.0.0.1 localhost\n10.0.0.11 one.a.pods.test\n10.0.0.12 two.a.pods.test\n";
        let wrapper = "mount --bind hosts /etc/hosts && exec \"$@\"";
        let files = [("peer.crt", &*pair.cert), ("peer.key", &pair.key), ("ca.crt", &ca.root)];
        for (file, text) in files.into_iter().chain([("hosts", hosts), ("wrapper", wrapper)]) {
            site.write(n, file, text);
        }
        site.ok(&format!(
            "ssh 10.0.0.{n} 'ip address add 10.0.0.1{n}/32 dev eth0 && \
             ip route add 10.0.0.0/25 dev eth0 src 10.0.0.1{n}'"
        ));
    }
    let flags = "--peer-cert-file peer.crt --peer-key-file peer.key --peer-trusted-ca-file ca.crt";
    start_etcd(&site, (2, "https"), "unshare --mount sh wrapper", flags);
}

pub(crate) fn a_rebound_host_name_reaches_no_keys_on_any_plaintext_listener() {
    let mut site = Site::new(Network::namespaces());
    site.configure(
        "cluster = 'c'\nhttp.allowed_hosts = ['proxy.test']\n[[server]]\nid = 's1'\n\
         addr = '10.0.0.1:10000'\nhttp = 'kv.test:2379'\nhttp_listen = '0.0.0.0:2379'\n",
    );
    site.serve(1, "--id s1 --insecure");
    site.ok("kvctl set key secret");
    let request = |host: &str, options: &str, path: &str| {
        http_status(&site, &format!("-H 'Host: {host}:2379' {options} http://10.0.0.1:2379{path}"))
    };
    let (range, login) = ("-d '{\"key\":\"a2V5\"}'", "-u root:secret");
    for host in ["10.0.0.1", "192.0.2.1", "[2001:db8::1]", "localhost", "kv.test", "proxy.test"] {
        assert_eq!(request(host, "", "/v1/kv/key"), "200", "{host}");
    }
    let from_page = format!("{range} -H 'Origin: http://page.test:2379'");
    for (options, path, expected) in [
        ("", "/v1/kv/key", "421"),
        ("-X PUT -d x", "/v1/kv/key", "421"),
        (login, "/v1/kv/key", "421"),
        (&from_page, "/v3/kv/range", "421"),
        // A proxy sends a name of its own for etcd's clients and for monitors.
        (range, "/v3/kv/range", "200"),
        ("-A Mozilla/5.0", "/health", "200"),
    ] {
        assert_eq!(request("page.test", options, path), expected, "{options} {path}");
    }
    site.ok("kvctl user add root:secret; kvctl user grant-role root root; kvctl auth enable");
    assert_eq!(request("page.test", login, "/v1/kv/key"), "200");
    assert_eq!(request("page.test", "-u root:wrong", "/v1/kv/key"), "401");
}

pub(crate) fn tls_without_authentication_serves_only_local_clients() {
    const LOCAL_ONLY: &str = "serves only clients on its own machine";
    let mut site = Site::new(Network::namespaces());
    let server =
        |n| format!("{{ id = 's{n}', addr = '10.0.0.{n}:10000', http = '10.0.0.{n}:2379' }}");
    site.configure(&format!("cluster = 'c'\nserver = [{}, {}]\n", server(1), server(2)));
    site.ok(
        "kvctl cert init >> kv.toml; for n in 1 2; do tar -c certs | ssh 10.0.0.$n tar -x; done",
    );
    site.reconfigure("client_ca", "# client_ca");
    (1..=2).for_each(|host| site.start(host));
    let get = |path: &str| format!("--cacert certs/ca.crt https://10.0.0.1:2379{path}");
    let is_closed = || {
        site.sh("kvctl --timeout 2s get key").expect_text(6, LOCAL_ONLY);
        assert!(site.ok(&format!("curl -sS {}", get("/v1/kv/key"))).contains(LOCAL_ONLY));
        let grpc = "--http2 -H 'content-type: application/grpc' -d ''";
        assert_eq!(http_status(&site, &format!("{grpc} {}", get("/etcdserverpb.KV/Range"))), "503");
        assert_eq!(http_status(&site, &get("/health")), "200");
    };
    // One of these hosts has the follower.
    site.ok("for n in 1 2; do ssh 10.0.0.$n kvctl set key $n; done");
    site.ok(&format!("ssh 10.0.0.1 curl -sSf {}", get("/v1/kv/key")));
    is_closed();

    site.ok("ssh 10.0.0.1 'kvctl user add root:secret && kvctl user grant-role root root && \
             kvctl auth enable'");
    let mut watches = [
        format!("curl -sSN -u root:secret {} -o events", get("/v1/watch?prefix=key")),
        "kvctl --user root:secret --timeout 60s watch --prefix key > changes".to_owned(),
    ]
    .map(|line| site.background(&line));
    eventually("both watches", LIMIT, || {
        site.ok("kvctl --user root:secret set key 3");
        (site.sh("grep -q key events && grep -q key changes").code == Some(0)).then_some(())
    });
    site.ok("kvctl --user root:secret auth disable && ssh 10.0.0.1 kvctl set key-without-auth 4");
    watches[0].wait();
    is_closed();
    let changes = fs::read_to_string(site.path(ADMIN, "changes")).unwrap();
    assert!(!changes.contains("key-without-auth"), "{changes}");

    // etcd serves anyone at an https URL without a CA.
    let flags = "--listen-client-urls https://10.0.0.3:2379 --cert-file certs/s1.crt \
                 --key-file certs/s1.key";
    site.ok("tar -c certs | ssh 10.0.0.3 tar -x");
    let etcd = site.background(&format!("ssh 10.0.0.3 exec kvctl etcd {flags}"));
    etcd.stderr.wait_for_event("ready", LIMIT);
    assert_eq!(http_status(&site, "-k https://10.0.0.3:2379/v1/status"), "200");
}

pub(crate) fn a_password_crosses_the_network_in_plaintext_only_on_request() {
    const NOT_SENT: &str = "the password was not sent";
    let mut site = Site::new(Network::namespaces());
    site.configure("cluster = 'c'\nserver = [{ id = 's1', addr = '10.0.0.1:10000' }]\n");
    site.serve(1, "--id s1 --insecure");
    site.ok("kvctl set key value; mkdir elsewhere; ssh 10.0.0.1 mkdir elsewhere");
    let without_file = |line: &str| site.sh(&format!("cd elsewhere; kvctl {line}"));
    without_file("-e 10.0.0.1:10000 user add root:secret").expect_text(2, NOT_SENT);
    site.ok("kvctl user add root:secret; kvctl user grant-role root root; kvctl auth enable");

    let set = "--user root:secret set key value";
    without_file(&format!("-e 10.0.0.1:10000 {set}")).expect_text(6, NOT_SENT);
    without_file(&format!("-e http://127.0.0.1:9,10.0.0.1:10000 {set}")).expect_text(6, NOT_SENT);
    for allowed in [
        "-e http://10.0.0.1:10000",
        "-e http://10.0.0.1:10000,unix://absent.sock",
        "-e 10.0.0.1:10000 --plaintext-password",
    ] {
        without_file(&format!("{allowed} {set}")).expect_code(0);
        without_file(&format!("{allowed} --user root:secret lock l -- kvctl get key"))
            .expect_code(0);
    }
    site.ok(&format!("kvctl -e 10.0.0.1:10000 {set}"));
    site.ok(&format!("ssh 10.0.0.1 'cd elsewhere; kvctl -e 10.0.0.1:10000 {set}'"));
    site.reconfigure("10.0.0.1", "127.0.0.1");
    site.sh(&format!("kvctl -e 10.0.0.1:10000 {set}")).expect_text(6, NOT_SENT);
}
