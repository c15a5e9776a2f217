//! Changes of the TLS settings and files of a running cluster, by the procedures of the manual.

use kvstore::tls::PemFile;
use rustix::process::Signal;
use verify::cluster::eventually;

use crate::load::Load;
use crate::manual;
use crate::network::Network;
use crate::probe::{Listener, Probe, Tls};
use crate::site::{ADMIN, LIMIT, Site};

pub(crate) fn a_plaintext_cluster_moves_to_tls_without_a_failed_write() {
    let page = manual::page();
    let rows = page.prose().into_iter().filter(|line| line.starts_with('|'));
    let cells = rows.flat_map(|row| row.split('`'));
    let settings: Vec<&str> = cells.filter(|it| it.starts_with("transition = ")).collect();
    let [first, second] = settings[..] else { panic!("the manual has {settings:?}") };

    let mut site = Site::new(Network::loopback());
    site.configure(manual::SERVERS);
    site.start_all();
    let plaintext = Load::plaintext(&site);
    manual::create_certificates(&site);
    let roll = |site: &mut Site, loads: &[&Load]| {
        for host in 1..=3 {
            site.restart(host);
            loads.iter().for_each(|load| load.expect_progress());
        }
    };
    site.reconfigure("[tls]\n", &format!("[tls]\n{first}\n"));
    roll(&mut site, &[&plaintext]);
    let tls = Load::tls(&site);
    site.reconfigure(first, second);
    roll(&mut site, &[&plaintext, &tls]);
    plaintext.finish(&site);
    site.reconfigure(second, "");
    roll(&mut site, &[&tls]);
    manual::follow(&site, "Enable auth");
    tls.finish(&site);

    for (host, listener) in client_listeners() {
        let refusal = Probe::open(&site, host, listener, None).greet(None).unwrap_err();
        assert!(refusal.contains("requires TLS"), "{refusal}");
    }
}

pub(crate) fn certificates_and_the_ca_are_replaced_without_a_failed_write() {
    let site = manual::secured_site();
    let load = Load::tls(&site);
    let mut certificates = served_certificates(&site);
    let mut expect_new_certificates = || {
        let now = served_certificates(&site);
        assert!(now.iter().all(|it| !certificates.contains(it)), "a certificate was not replaced");
        certificates = now;
        load.expect_progress();
    };
    manual::follow(&site, "Renew certificates");
    expect_new_certificates();

    // Kubernetes links each file into a directory link, and replaces that link.
    site.ok(r#"for n in 1 2 3; do
        ssh 10.0.0.$n "cd certs && mkdir one two && cp -p s$n.* one && ln -s one current &&
            ln -sf current/s$n.crt current/s$n.key ."
        kvctl cert issue --server s$n --force
        tar -C certs -c s$n.crt s$n.key | ssh 10.0.0.$n tar -C certs/two -x
        ssh 10.0.0.$n "cd certs && ln -s two next && mv -T next current"
    done"#);
    expect_new_certificates();

    // Nothing has changed, so only the signal can cause this reload.
    for host in 1..=3 {
        let events = site.events(host);
        site.server(host).signal(Signal::HUP);
        events.expect("reload", &[]);
        events.expect("tls-reloaded", &[]);
    }
    load.expect_progress();
    an_invalid_file_keeps_the_previous_one(&site);

    let (old_client, old_peer) = (Tls::of(&site, "root"), Tls::of(&site, "s3"));
    let mut open = Probe::open(&site, 1, Listener::Client, Some(&old_client));
    open.greet(None).unwrap();
    manual::follow(&site, "Replace the CA");
    expect_new_certificates();
    open.expect_closed();
    let ca = site.read(ADMIN, "certs/ca.crt");
    assert!(!ca.contains(&old_client.ca));
    let member = Probe::open(&site, 3, Listener::Client, Some(&Tls::of(&site, "root")))
        .hello(kvstore::wire::Role::Client(kvstore::wire::ClusterClaim::Any))
        .unwrap();
    for (host, listener) in (1..=3).flat_map(|host| Listener::ALL.map(|it| (host, it))) {
        let old = if Listener::FOR_PEERS.contains(&listener) { &old_peer } else { &old_client };
        let old = Tls { ca: ca.clone(), ..old.clone() };
        eventually("the old CA to be refused", LIMIT, || {
            let outcome = Probe::open(&site, host, listener, Some(&old)).greet(Some(&member));
            outcome.err().filter(|cause| cause.contains("unknown CA"))
        });
    }
    (1..=3).for_each(|host| site.wait_until_serving(host));
    assert_eq!(site.ok("kvctl --cert certs/ana.crt --key certs/ana.key get app/port"), "8081\n");
    load.finish(&site);
}

/// Damages one file on each server, and then restores it.
fn an_invalid_file_keeps_the_previous_one(site: &Site) {
    let truncated = site.read(1, "certs/s1.crt")[..200].to_owned();
    let damage = [
        (1, "certs/s1.crt", truncated),
        (2, "certs/s2.key", site.read(ADMIN, "certs/ana.key")),
        (3, "certs/ca.crt", String::new()),
    ];
    let originals = damage.map(|(host, file, text)| {
        let original = (host, file, site.read(host, file), site.events(host));
        site.write(host, file, &text);
        original
    });
    let warning = "the previous ones stay in use";
    for (_, file, _, events) in &originals {
        events.expect("warning", &[warning, file]);
    }
    served_certificates(site);
    assert!(site.status("").contains(warning));
    let restored = originals.map(|(host, file, text, _)| {
        let events = site.events(host);
        site.write(host, file, &text);
        events
    });
    restored.iter().for_each(|events| events.expect("tls-reloaded", &[]));
}

fn client_listeners() -> impl Iterator<Item = (u8, Listener)> {
    (1..=3).flat_map(|host| Listener::FOR_CLIENTS.map(|listener| (host, listener)))
}

/// Waits until every listener presents the certificate that the workstation has for its server, and
/// returns those certificates.
fn served_certificates(site: &Site) -> Vec<Vec<u8>> {
    let served = |(host, listener)| {
        let file = PemFile::read(&site.path(ADMIN, &format!("certs/s{host}.crt"))).unwrap();
        let expected = file.certificates().unwrap()[0].to_vec();
        eventually("the current certificate to be served", LIMIT, || {
            let mut probe = Probe::open(site, host, listener, Some(&Tls::of(site, "root")));
            probe.greet(None).unwrap();
            Some(probe.server_certificate()).filter(|served| *served == expected)
        })
    };
    client_listeners().map(served).collect()
}

pub(crate) fn a_reloaded_crl_closes_the_connection_of_a_revoked_client() {
    let mut site = manual::site_with_certificates();
    site.ok("kvctl cert issue --client ana");
    manual::follow(&site, "Revocation");
    site.reconfigure("[tls]\n", "[tls]\ncrl = 'certs/ca.crl'\n");
    site.start_all();
    let get = "kvctl --cert certs/ana.crt --key certs/ana.key get ready";
    site.sh(get).expect_text(6, "been revoked");

    site.ok(&format!("kvctl cert issue --client ana --force; {get}"));
    let connect = |name, listener| {
        let mut probe = Probe::open(&site, 1, listener, Some(&Tls::of(&site, name)));
        probe.greet(None).unwrap();
        probe
    };
    let revoked = Listener::FOR_CLIENTS.map(|listener| connect("ana", listener));
    let (mut valid, events) = (connect("root", Listener::Http1), site.events(1));
    manual::follow(&site, "Revocation");
    for probe in revoked {
        events.expect("tls-rejected", &[&probe.remote(), "been revoked"]);
        probe.expect_closed();
    }
    valid.greet(None).unwrap();
}
