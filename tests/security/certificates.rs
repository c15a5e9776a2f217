//! The certificate matrix: which certificates each listener accepts, which server certificates
//! clients and peers accept, and that both sides name the cause of a rejection.

use kvstore::wire::handshake::Welcome;
use kvstore::wire::{ClusterClaim, Role};
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rustls::version::{TLS12, TLS13};

use crate::manual;
use crate::network::Network;
use crate::probe::{Listener, Probe, Tls, peer_hello};
use crate::site::{ADMIN, Site};
use verify::pki::{self, Ca, KeyFormat, Pair};

const TLS_TABLES: &str = "[tls]\ncert = 'own.crt'\nkey = 'own.key'\nca = 'ca.crt'\n\
    client_ca = 'ca.crt'\ncrl = 'crl.pem'\n[tls.client]\ncert = 'own.crt'\nkey = 'own.key'\n";

fn plaintext_config() -> String {
    manual::SERVERS.to_owned()
}

fn install(site: &Site, machine: u8, name: &str, pair: &Pair) {
    site.write(machine, &format!("{name}.crt"), &pair.cert);
    site.write(machine, &format!("{name}.key"), &pair.key);
}

/// Gives the workstation and three servers valid certificates, and the CRL as it is now.
fn provision(site: &Site, ca: &Ca) {
    site.configure(&(plaintext_config() + TLS_TABLES));
    for machine in ADMIN..=3 {
        let params = match machine {
            ADMIN => pki::client("root"),
            host => pki::server(&site.host(host)),
        };
        install(site, machine, "own", &ca.issue(params));
        site.write(machine, "ca.crt", &ca.root);
        site.write(machine, "crl.pem", &ca.crl());
    }
}

/// How the server on a host introduces itself.
fn identity(site: &Site, host: u8, tls: Option<&Tls>) -> Welcome {
    Probe::open(site, host, Listener::Client, tls).hello(Role::Client(ClusterClaim::Any)).unwrap()
}

/// Why a client of the library, with the workstation's credentials as PEM data, cannot read.
fn library_error(site: &Site, host: u8) -> String {
    let pem = |file| site.read(ADMIN, file);
    let read = async {
        let builder = kvstore::Client::builder()
            .endpoints([format!("{}:10000", site.host(host))])
            .ca_pem(pem("ca.crt"))
            .identity_pem(pem("own.crt"), pem("own.key"))
            .crl_file(site.path(ADMIN, "crl.pem"));
        builder.build().unwrap().get("a").await.unwrap_err().to_string()
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(read)
}

/// The probes of one server. As peers, they claim to be `member`.
struct Target<'a> {
    site: &'a Site,
    host: u8,
    member: &'a Welcome,
}

impl Target<'_> {
    fn accepts(&self, listeners: &[Listener], tls: &Tls) {
        for &listener in listeners {
            let mut probe = Probe::open(self.site, self.host, listener, Some(tls));
            let outcome = probe.greet(Some(self.member));
            assert_eq!(outcome, Ok(()), "{listener:?} of s{} with {:?}", self.host, tls.version);
        }
    }

    /// Expects a failure, with its cause as the client is told it and as the server logs it.
    fn fails(&self, listeners: &[Listener], tls: Option<&Tls>, [told, logged]: [&str; 2]) {
        for &listener in listeners {
            let events = self.site.events(self.host);
            let mut probe = Probe::open(self.site, self.host, listener, tls);
            let (outcome, remote) = (probe.greet(Some(self.member)), probe.remote());
            let is_named = outcome.as_ref().is_err_and(|cause| cause.contains(told));
            assert!(is_named, "{listener:?}: expected `{told}`, got {outcome:?}");
            events.expect("tls-rejected", &[&remote, logged]);
        }
    }
}

pub(crate) fn every_listener_checks_the_certificate_that_it_is_shown() {
    let (mut site, mut ca) = (Site::new(Network::loopback()), Ca::new("trusted"));
    // These certificates name the host of s3, so each has only one fault.
    let host = site.host(3);
    let invalid = [
        (Some(ca.issue(pki::expired(pki::server(&host)))), ["has expired", "expired at 2020"]),
        (Some(Ca::new("foreign").issue(pki::server(&host))), ["unknown CA", "unknown CA"]),
        (Some(ca.issue_revoked(pki::server(&host))), ["been revoked", "been revoked"]),
        (None, ["requires a client certificate", "presented no certificate"]),
    ];
    provision(&site, &ca);
    site.start_all();
    let client = Tls::new(&ca.root, &ca.issue(pki::client("ana")));
    let member = &identity(&site, 3, Some(&client));
    site.stop(3);
    site.wait_until_serving(1);
    site.wait_until_serving(2);

    // Each version has its own server, because a server limits the events for one cause.
    for (server, version) in [(1, &TLS13), (2, &TLS12)] {
        let target = Target { site: &site, host: server, member };
        let with = |params| Tls { version, ..Tls::new(&ca.root, &ca.issue(params)) };
        target.accepts(&Listener::FOR_CLIENTS, &with(pki::client("ana")));
        target.accepts(&Listener::ALL, &with(pki::server(&host)));
        for (identity, causes) in invalid.clone() {
            let tls = Tls { identity, version, ..client.clone() };
            target.fails(&Listener::ALL, Some(&tls), causes);
        }
        for (params, cause) in [
            (pki::client("root"), "presented a client certificate"),
            (pki::for_clients_only(pki::server(&host)), "presented a client certificate"),
            (pki::server("elsewhere.test"), "does not name s3"),
            (pki::server(&site.host(3 - server)), "does not name s3"),
        ] {
            target.fails(&Listener::FOR_PEERS, Some(&with(params)), [cause, cause]);
        }
    }

    // A peer's hello needs a peer's connection, on which the peer CA has verified the certificate.
    let mut probe = Probe::open(&site, 1, Listener::Client, Some(&client));
    let refusal = probe.hello(Role::Peer(peer_hello(member, 1))).unwrap_err();
    assert!(refusal.contains("peers need a peer certificate"), "{refusal}");

    for (identity, [told, _]) in invalid {
        let Some(identity) = identity else { continue };
        install(&site, ADMIN, "bad", &identity);
        let run = site.sh("kvctl -e 10.0.0.1:10000 --cert bad.crt --key bad.key get a");
        let run = run.expect_text(6, told);
        run.expect_text(6, "check --cert and --key");
    }
}

pub(crate) fn clients_and_peers_check_the_certificate_of_a_server() {
    let (mut site, mut ca) = (Site::new(Network::loopback()), Ca::new("trusted"));
    let host = site.host(2);
    let (wrong_host, usage) = ("is not valid for the host", "extended key usage");
    // The causes: as the verifier names it, as the server learns it from the alert, and as s1 names
    // it when s2 dials.
    let cases = [
        (ca.issue(pki::expired(pki::server(&host))), ["expired at 2020", "expired", "expired"]),
        (ca.issue(pki::server("elsewhere.test")), [wrong_host, "not valid for", "not name s2"]),
        (ca.issue(pki::server(&site.host(3))), [wrong_host, "not valid for", "not name s2"]),
        (Ca::new("foreign").issue(pki::server(&host)), ["unknown CA"; 3]),
        (ca.issue_revoked(pki::server(&host)), ["been revoked"; 3]),
        (ca.issue(pki::for_clients_only(pki::server(&host))), [usage; 3]),
    ];
    provision(&site, &ca);
    let tls = Tls { crl: Some(ca.crl()), ..Tls::new(&ca.root, &ca.issue(pki::server("any.test"))) };
    site.start(1);
    let member = &identity(&site, 1, Some(&tls));
    site.stop(1);
    for (pair, [verified, alerted, as_dialer]) in cases {
        install(&site, 2, "own", &pair);
        site.start(2);
        let target = Target { site: &site, host: 2, member };
        target.fails(&Listener::ALL, Some(&tls), [verified, alerted]);
        let run = site.sh("kvctl -e 10.0.0.2:10000 get a");
        let run = run.expect_text(6, verified);
        run.expect_text(6, "hint: ");
        assert!(library_error(&site, 2).contains(verified));

        let s2 = site.events(2);
        site.start(1);
        let s1 = site.events(1).and_earlier();
        s1.expect("refused", &[verified]);
        s2.expect("tls-rejected", &["the peer rejected", alerted]);
        s1.expect("tls-rejected", &["the peer", as_dialer]);
        s2.expect("refused", &[as_dialer]);
        site.stop(1);
        site.stop(2);
    }
}

/// Gives all machines a CA file with these certificates.
fn trust(site: &Site, issuers: &[&Ca]) {
    let bundle: String = issuers.iter().map(|it| it.root.as_str()).collect();
    (ADMIN..=3).for_each(|machine| site.write(machine, "ca.crt", &bundle));
}

pub(crate) fn a_listed_client_and_an_expired_ca_cannot_issue_a_login_for_root() {
    let (mut site, ca) = (Site::new(Network::loopback()), Ca::new("trusted"));
    let (ana, anas_pair) = Ca::self_signed(pki::not_a_ca(pki::client("ana")));
    let (old, _) = Ca::self_signed(pki::expired(pki::authority("old")));
    provision(&site, &ca);
    trust(&site, &[&old, &ana, &ca]);
    site.start_all();
    site.ok("kvctl user add root --no-password && kvctl user add ana --no-password");
    site.ok("kvctl user grant-role root root && kvctl auth enable");

    install(&site, ADMIN, "ana", &anas_pair);
    site.sh("kvctl --cert ana.crt --key ana.key user list").expect_text(15, "permission denied");
    let member = &identity(&site, 3, Some(&Tls::new(&ca.root, &anas_pair)));
    let told = "its issuer has expired or may not sign it";
    // Each issuer has its own server, because a server limits the events for one cause.
    for (host, issuer, logged) in [(1, &ana, "which is not a CA"), (2, &old, "which expired")] {
        let (target, root) =
            (Target { site: &site, host, member }, issuer.issue(pki::client("root")));
        target.fails(&Listener::FOR_CLIENTS, Some(&Tls::new(&ca.root, &root)), [told, logged]);
        let peer = Tls::new(&ca.root, &issuer.issue(pki::server(&site.host(3))));
        target.fails(&Listener::FOR_PEERS, Some(&peer), [told, logged]);
        install(&site, ADMIN, "forged", &root);
        let options = format!("-e 10.0.0.{host}:10000 --cert forged.crt --key forged.key");
        site.sh(&format!("kvctl {options} user list")).expect_text(6, told);
    }
}

pub(crate) fn a_listed_server_and_an_expired_ca_cannot_issue_a_server_certificate() {
    let (mut site, ca) = (Site::new(Network::loopback()), Ca::new("trusted"));
    let (s1, own) = Ca::self_signed(pki::not_a_ca(pki::server(&site.host(1))));
    let (old, _) = Ca::self_signed(pki::expired(pki::authority("old")));
    provision(&site, &ca);
    trust(&site, &[&old, &s1, &ca]);
    install(&site, 1, "own", &own);
    site.start_all();
    site.ok("kvctl -e 10.0.0.1:10000 set a 1");
    site.stop(2);
    for (issuer, cause) in [(&s1, "which is not a CA"), (&old, "which expired")] {
        install(&site, 2, "own", &issuer.issue(pki::server(&site.host(2))));
        let peers = [1, 3].map(|host| site.events(host));
        site.start(2);
        let run = site.sh("kvctl -e 10.0.0.2:10000 get a").expect_text(6, cause);
        run.expect_text(6, "hint: check the CA certificates");
        assert!(library_error(&site, 2).contains(cause));
        peers.iter().for_each(|events| events.expect("tls-rejected", &["the peer's", cause]));
        site.stop(2);
    }
}

pub(crate) fn plaintext_and_tls_name_each_other() {
    let (mut site, ca) = (Site::new(Network::loopback()), Ca::new("trusted"));
    provision(&site, &ca);
    site.write(2, "kv.toml", &plaintext_config());
    site.write(ADMIN, "plaintext.toml", &plaintext_config());
    let tls = Tls::new(&ca.root, &ca.issue(pki::server(&site.host(3))));

    // The probes come before the other server runs, whose dials would use up the limit of events.
    site.start(2);
    let member = &identity(&site, 2, None);
    let target = Target { site: &site, host: 2, member };
    target.fails(&Listener::ALL, Some(&tls), ["does not use TLS", "expects plaintext"]);
    site.sh("kvctl -e 10.0.0.2:10000 set a 1").expect_text(6, "does not use TLS");
    site.stop(2);
    site.start(1);
    Target { site: &site, host: 1, member }.fails(&Listener::ALL, None, ["requires TLS"; 2]);
    site.sh("kvctl --config plaintext.toml -e 10.0.0.1:10000 get a").expect_text(6, "requires TLS");
    site.stop(1);

    site.start(1);
    site.start(2);
    let [s1, s2] = [1, 2].map(|host| site.events(host).and_earlier());
    s1.expect("refused", &["does not use TLS"]);
    s2.expect("tls-rejected", &["expects plaintext"]);
    s2.expect("refused", &["requires TLS"]);
    s1.expect("tls-rejected", &["requires TLS"]);
}

pub(crate) fn common_key_formats_chains_and_bundles_work() {
    use KeyFormat::{Ed25519Pkcs8, P256Pkcs8, P256Sec1, P384Pkcs8, RsaPkcs1, RsaPkcs8};
    let mut site = Site::new(Network::loopback());
    let (rsa, ecdsa) = (Ca::with_key("RSA", RsaPkcs8), Ca::with_key("ECDSA", P384Pkcs8));
    let intermediate = ecdsa.intermediate("first").intermediate("second");
    let bundle = format!("{}\n# A comment between certificates.\n{}", rsa.root, ecdsa.root);
    provision(&site, &rsa);
    let servers = [(1, &rsa, RsaPkcs1), (2, &intermediate, P256Sec1), (3, &ecdsa, P384Pkcs8)];
    for (host, ca, format) in servers {
        install(&site, host, "own", &ca.issue_with_key(pki::server(&site.host(host)), format));
    }
    (ADMIN..=3).for_each(|machine| site.write(machine, "ca.crt", &bundle));
    // Kubernetes mounts keys with this mode.
    site.ok("ssh 10.0.0.1 chmod 644 own.key");
    site.start_all();
    site.events(1).and_earlier().expect("warning", &["own.key is world-readable"]);

    let member = &identity(&site, 1, Some(&Tls::new(&bundle, &rsa.issue(pki::client("ana")))));
    let formats = [RsaPkcs1, RsaPkcs8, P256Sec1, P256Pkcs8, P384Pkcs8, Ed25519Pkcs8];
    for (format, (host, ca, _)) in formats.into_iter().zip(servers.into_iter().cycle()) {
        let pair = ca.issue_with_key(pki::client("ana"), format);
        for version in [&TLS12, &TLS13] {
            let tls = Tls { version, ..Tls::new(&bundle, &pair) };
            Target { site: &site, host, member }.accepts(&Listener::FOR_CLIENTS, &tls);
        }
        install(&site, ADMIN, "own", &pair);
        site.ok(&format!("kvctl set format {format:?}"));
    }
}

pub(crate) fn peers_and_the_http_address_can_have_their_own_ca() {
    let mut site = Site::new(Network::loopback());
    let [clients, peers, http] = ["clients", "peers", "http"].map(Ca::new);
    provision(&site, &clients);
    let tables = "[tls.peer]\ncert = 'peer.crt'\nkey = 'peer.key'\nca = 'peer-ca.crt'\n\
                  names = ['{id}.peer.test']\n\
                  [tls.http]\ncert = 'http.crt'\nkey = 'http.key'\nclient_ca = 'http-ca.crt'\n";
    site.reconfigure("[tls.client]", &format!("{tables}[tls.client]"));
    for host in 1..=3 {
        install(&site, host, "peer", &peers.issue(pki::server(&format!("s{host}.peer.test"))));
        install(&site, host, "http", &http.issue(pki::server(&site.host(host))));
        site.write(host, "peer-ca.crt", &peers.root);
        site.write(host, "http-ca.crt", &http.root);
    }
    site.start_all();

    let ana = |server_ca: &Ca, ca: &Ca| Tls::new(&server_ca.root, &ca.issue(pki::client("ana")));
    let member = &identity(&site, 3, Some(&ana(&clients, &clients)));
    let (target, unknown) = (Target { site: &site, host: 1, member }, ["unknown CA"; 2]);
    target.accepts(&[Listener::Grpc, Listener::Http1], &ana(&http, &http));
    target.fails(&[Listener::Grpc, Listener::Http1], Some(&ana(&http, &clients)), unknown);
    target.fails(&[Listener::Client], Some(&ana(&clients, &http)), unknown);
    target.fails(&[Listener::Client], Some(&ana(&clients, &peers)), unknown);

    // A configured name is valid for one ID only, and only with the signature of the peer CA.
    for (ca, name, cause) in [(&peers, "s2", "not name s3"), (&clients, "s3", "unknown CA")] {
        site.stop(3);
        install(&site, 3, "peer", &ca.issue(pki::server(&format!("{name}.peer.test"))));
        let s1 = site.events(1);
        site.start(3);
        s1.expect("tls-rejected", &["the peer's certificate", cause]);
    }
}

/// The check before an upgrade must report these CAs, or the upgraded servers elect no leader.
pub(crate) fn the_configuration_check_warns_about_a_peer_ca_that_peers_would_reject() {
    let site = Site::new(Network::loopback());
    provision(&site, &Ca::new("clients"));
    let table = "[tls.peer]\ncert = 'peer.crt'\nkey = 'peer.key'\nca = 'peer-ca.crt'\n";
    site.reconfigure("[tls.client]", &format!("{table}[tls.client]"));
    let flags = "--listen-peer-urls=https://10.0.0.1:2380 --peer-cert-file=peer.crt \
                 --peer-key-file=peer.key --peer-trusted-ca-file=peer-ca.crt";
    let checks = ["config check kv.toml --id s1".into(), format!("etcd {flags} --print-config")];

    let mut for_servers_only = pki::authority("peers");
    for_servers_only.extended_key_usages = vec![ServerAuth];
    for (authority, cause) in [
        (pki::authority("peers"), None),
        (pki::expired(pki::authority("peers")), Some("which expired")),
        (for_servers_only, Some("which does not allow client authentication")),
    ] {
        let (ca, _) = Ca::self_signed(authority);
        install(&site, 1, "peer", &ca.issue(pki::server(&site.host(1))));
        site.write(1, "peer-ca.crt", &ca.root);
        for check in &checks {
            let output = site.ok(&format!("ssh 10.0.0.1 kvctl {check} 2>&1"));
            let warning = output.lines().find(|it| it.contains("reject this server as a peer"));
            assert_eq!(warning.is_some(), cause.is_some(), "{check}: {output}");
            assert!(warning.zip(cause).is_none_or(|(it, cause)| it.contains(cause)), "{output}");
        }
    }
}
