//! Handshakes, records and reloads over real sockets.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use raft::node::NodeId;
use rustls::ClientConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::handshake::Established;
use super::reload::Outcome;
use super::{Port, Rejections, ServerTls};
use crate::clock::unix_now;
use crate::config::Config;
use crate::server::events::Logger;
use crate::service::Caller;
use crate::tls::tests::{Authority, Issued, Profile, openssl};
use crate::tls::{PemFile, Remote, Trust, client_config, explain, provider, server_name};
use crate::transport::buffered_socket::{BufferedSocket, Reading};

const HOST: &str = "127.0.0.1";
const CONFIG: &str = "cluster = 'demo'\nserver = [{ id = 's1', addr = '127.0.0.1:1' }]\n[tls]\n\
                      cert = '{id}.crt'\nkey = '{id}.key'\nca = 'ca.crt'\nclient_ca = 'ca.crt'\n\
                      crl = 'crl.pem'\npeer.names = ['{id}.example']";

/// The TLS state of a server, and the directory of its files.
struct Fixture {
    directory: TempDir,
    tls: ServerTls,
}

fn install(directory: &Path, own: &Issued) {
    fs::write(directory.join("s1.crt"), &own.cert).unwrap();
    fs::write(directory.join("s1.key"), &own.key).unwrap();
}

fn fixture(ca: &Authority, own: &Issued) -> Fixture {
    let directory = TempDir::new().unwrap();
    install(directory.path(), own);
    fs::write(directory.path().join("ca.crt"), ca.pem()).unwrap();
    fs::write(directory.path().join("crl.pem"), ca.revoke(&[])).unwrap();
    let config = Config::parse(&directory.path().join("kv.toml"), CONFIG).unwrap();
    Fixture { tls: ServerTls::load(config.tls.as_ref().unwrap(), "s1").unwrap(), directory }
}

fn server_of(ca: &Authority) -> Fixture {
    fixture(ca, &ca.issue("s1", Profile::Server(HOST)))
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let dial = TcpStream::connect(listener.local_addr().unwrap());
    let (dialed, accepted) = tokio::join!(dial, listener.accept());
    (dialed.unwrap(), accepted.unwrap().0)
}

/// Both ends of a connection: the client's, and the result of the server's handshake.
async fn connect(
    server: &Fixture,
    ca: &Authority,
    client: Option<&Issued>,
) -> (TlsStream<TcpStream>, TcpStream, Result<Established, String>) {
    let trust = Trust::new(&ca.file(), None).unwrap();
    let config = client_config(&trust, client.map(Issued::identity).as_ref()).unwrap();
    let (dialed, accepted) = sockets().await;
    let name = server_name("127.0.0.1:1").unwrap();
    let (stream, established) = tokio::join!(
        TlsConnector::from(Arc::new(config)).connect(name, dialed),
        server.tls.accept(&accepted, Port::Native, accepted.peer_addr().unwrap()),
    );
    (stream.unwrap(), accepted, established)
}

#[tokio::test]
async fn both_sides_name_the_cause_of_a_rejection() {
    let ca = Authority::new("ours");
    let (server, revoked) = (server_of(&ca), ca.issue("eve", Profile::Client));
    fs::write(server.directory.path().join("crl.pem"), ca.revoke(&[&revoked])).unwrap();
    assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
    for (client, cause) in [
        (Some(ca.issue("old", Profile::Expired)), "expired"),
        (Some(Authority::new("theirs").issue("root", Profile::Client)), "unknown CA"),
        (Some(revoked), "revoked"),
        (None, "require"),
    ] {
        let (mut stream, _socket, established) = connect(&server, &ca, client.as_ref()).await;
        let at_server = established.err().unwrap();
        let at_client = explain(&stream.read_u8().await.unwrap_err(), Remote::Server).unwrap();
        assert!(at_server.contains(cause) && at_client.contains(cause), "{at_server}; {at_client}");
    }
}

#[tokio::test]
async fn a_crl_of_another_issuer_revokes_only_with_crl_any_issuer() {
    let ca = Authority::new("ours");
    let (mut server, listed) = (server_of(&ca), ca.issue("eve", Profile::Client));
    let directory = server.directory.path().to_owned();
    fs::write(directory.join("crl.pem"), Authority::new("signer").revoke(&[&listed])).unwrap();
    for any_issuer in [false, true] {
        let text = format!("{CONFIG}\ncrl_any_issuer = {any_issuer}");
        let config = Config::parse(&directory.join("kv.toml"), &text).unwrap();
        server.tls = ServerTls::load(config.tls.as_ref().unwrap(), "s1").unwrap();
        assert_eq!(connect(&server, &ca, Some(&listed)).await.2.is_err(), any_issuer);
        assert!(connect(&server, &ca, Some(&ca.issue("ana", Profile::Client))).await.2.is_ok());
    }
}

#[tokio::test]
async fn large_messages_pass_both_ways_after_a_move_to_another_thread() {
    let ca = Authority::new("ours");
    let client = ca.issue("ana", Profile::Client);
    let (stream, socket, established) = connect(&server_of(&ca), &ca, Some(&client)).await;
    let Established { session, mut input, caller, peer, .. } = established.unwrap();
    assert!(caller == Caller::certificate("ana") && peer.is_none());
    let message: Vec<u8> = (0..8_000_003_u32).map(|it| (it % 251) as u8).collect();
    let socket = BufferedSocket::with_tls(socket, Some(session));
    socket.append(|out| out.extend_from_slice(&message));
    socket.flush();
    let socket = socket.detach().unwrap().attach().unwrap();
    let (mut reader, mut writer) = tokio::io::split(stream);
    let echo = async {
        let mut received = vec![0; message.len()];
        reader.read_exact(&mut received).await.unwrap();
        writer.write_all(&received).await.unwrap();
        writer.shutdown().await.unwrap();
    };
    let read = async {
        while !socket.ready(Reading::Wanted).await.unwrap()
            || socket.try_read(&mut input).unwrap() != Some(0)
        {}
    };
    tokio::join!(echo, read);
    assert!(input[..] == message[..] && socket.queued_bytes() == 0);
}

#[tokio::test]
async fn a_revocation_ends_only_the_connections_of_that_certificate() {
    let ca = Authority::new("ours");
    let server = server_of(&ca);
    let clients = ["ana", "eve"].map(|name| ca.issue(name, Profile::Client));
    let mut open = Vec::new();
    for client in &clients {
        let (mut stream, socket, established) = connect(&server, &ca, Some(client)).await;
        stream.write_all(b"request").await.unwrap();
        open.push((stream, BufferedSocket::with_tls(socket, Some(established.unwrap().session))));
    }
    fs::write(server.directory.path().join("crl.pem"), ca.revoke(&[&clients[1]])).unwrap();
    assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
    let log = Arc::new(Mutex::new(Vec::new()));
    let sink = Arc::clone(&log);
    let logger = Logger::new("s1", move |record| sink.lock().unwrap().push(record.to_text()));
    let rejections = Rejections::new(logger);
    let (ended, ()) =
        tokio::join!(open[1].1.ready(Reading::Paused), server.tls.verify_sessions(&rejections));
    assert!(ended.is_err() && open[0].1.ready(Reading::Wanted).await.unwrap());
    assert!(matches!(&log.lock().unwrap()[..], [line] if line.contains("revoked")));
}

#[tokio::test]
async fn an_invalid_set_of_files_leaves_the_previous_one_in_use() {
    let ca = Authority::new("ours");
    let (server, next) = (server_of(&ca), ca.issue("s1", Profile::Server(HOST)));
    let (before, directory) = (server.tls.credentials(), server.directory.path());
    let fails_with = async |cause| {
        let outcome = server.tls.reload(false).await.unwrap();
        assert!(matches!(&outcome, Outcome::Failed(text) if text.contains(cause)), "{outcome:?}");
        assert!(Arc::ptr_eq(&before, &server.tls.credentials()));
        assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Unchanged);
    };
    fs::write(directory.join("s1.crt"), &next.cert).unwrap();
    fails_with("does not match").await;
    install(directory, &ca.issue("s1", Profile::Expired));
    fails_with("expired").await;
    install(directory, &Authority::new("theirs").issue("s2", Profile::Server(HOST)));
    fails_with("unknown CA").await;
    server.tls.own_host.replace(HOST.into());
    install(directory, &ca.issue("s2", Profile::Server("other.test")));
    fails_with("this server's host").await;
    install(directory, &next);
    assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
    assert_eq!(server.tls.reload_error(), None);
}

#[tokio::test]
async fn a_failed_or_postponed_reload_adds_revocations_and_drops_none() {
    let ca = Authority::new("ours");
    let early = ca.pem_between("ours", unix_now() + 3600, unix_now() + 7200);
    for (file, text) in [("ca.crt", early.as_str()), ("s1.key", "not a key")] {
        let server = server_of(&ca);
        let is_loaded = async |file: &str, text: &str| {
            fs::write(server.directory.path().join(file), text).unwrap();
            server.tls.reload(false).await.unwrap() == Outcome::Loaded
        };
        let [ana, bob, eve] = ["ana", "bob", "eve"].map(|name| ca.issue(name, Profile::Client));
        assert!(is_loaded("crl.pem", &ca.revoke(&[&bob])).await);
        assert!(!is_loaded(file, text).await);
        let wrong_key = Authority::new("ours").revoke(&[&ana]);
        for list in
            [ca.revoke(&[&eve]), wrong_key, Authority::new("next").revoke(&[]), String::new()]
        {
            assert!(!is_loaded("crl.pem", &list).await);
            for (client, is_accepted) in [(&ana, true), (&bob, false), (&eve, false)] {
                assert_eq!(connect(&server, &ca, Some(client)).await.2.is_ok(), is_accepted);
            }
        }
    }
}

#[tokio::test]
async fn an_expired_ca_blocks_a_reload_only_if_the_previous_one_is_valid() {
    let ca = Authority::new("ours");
    let server = server_of(&ca);
    let reload = async |file: &str, text: String| {
        fs::write(server.directory.path().join(file), text).unwrap();
        server.tls.reload(false).await.unwrap()
    };
    let bundle = |not_after| ca.pem_until("ours", not_after) + &Authority::new("next").pem();
    let outcome = reload("ca.crt", bundle(unix_now() - 1)).await;
    assert!(matches!(&outcome, Outcome::Failed(text) if text.contains("expired")), "{outcome:?}");

    // On a slow machine the CA can expire before it is loaded.
    let mut not_after = unix_now() + 2;
    while reload("ca.crt", bundle(not_after)).await != Outcome::Loaded {
        assert!(unix_now() > not_after, "a valid CA was not loaded");
        not_after = unix_now() + 2;
    }
    while unix_now() <= not_after {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let client = ca.issue("ana", Profile::Client);
    let rejection = connect(&server, &ca, Some(&client)).await.2.err().unwrap();
    assert!(rejection.contains("\"CN=ours\", which expired"), "{rejection}");
    assert_eq!(reload("crl.pem", ca.revoke(&[&client])).await, Outcome::Loaded);
}

#[tokio::test]
async fn a_ca_is_loaded_only_when_it_becomes_valid() {
    let ca = Authority::new("ours");
    let (server, client) = (server_of(&ca), ca.issue("ana", Profile::Client));
    let reload = async |not_before: i64, other: &str| {
        let bundle = ca.pem_between("ours", not_before, not_before + 3600) + other;
        fs::write(server.directory.path().join("ca.crt"), bundle).unwrap();
        server.tls.reload(false).await.unwrap()
    };
    for other in [String::new(), Authority::new("other").pem()] {
        let outcome = reload(unix_now() + 3600, &other).await;
        assert!(matches!(&outcome, Outcome::Failed(it) if it.contains("not valid before")));
        assert!(connect(&server, &ca, Some(&client)).await.2.is_ok());
        assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Unchanged);
    }
    let expired = ca.pem_until("ours", unix_now() - 1);
    assert!(matches!(reload(unix_now() + 3600, &expired).await, Outcome::Failed(_)));
    let not_before = unix_now() + 2;
    let mut outcome = reload(not_before, "").await;
    while outcome != Outcome::Loaded {
        let is_late = unix_now() >= not_before;
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        outcome = server.tls.reload(false).await.unwrap();
        assert!(!is_late || outcome == Outcome::Loaded, "{outcome:?}");
    }
    assert!(connect(&server, &ca, Some(&client)).await.2.is_ok());
}

#[tokio::test]
async fn an_expired_ca_does_not_block_the_removal_of_another() {
    let (ca, removed) = (Authority::new("ours"), Authority::new("removed"));
    let mut server = server_of(&ca);
    let directory = server.directory.path().to_owned();
    let kept = ca.pem_until("old", unix_now() - 1) + &ca.issue("ana", Profile::Client).cert;
    fs::write(directory.join("clients.crt"), removed.pem() + &kept).unwrap();
    let text = CONFIG.replace("client_ca = 'ca.crt'", "client_ca = 'clients.crt'");
    let config = Config::parse(&directory.join("kv.toml"), &text).unwrap();
    server.tls = ServerTls::load(config.tls.as_ref().unwrap(), "s1").unwrap();
    let client = removed.issue("eve", Profile::Client);
    assert!(connect(&server, &ca, Some(&client)).await.2.is_ok());
    fs::write(directory.join("clients.crt"), kept).unwrap();
    assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
    assert!(connect(&server, &ca, Some(&client)).await.2.is_err());
}

#[tokio::test]
async fn a_trusted_certificate_is_useless_without_its_key() {
    let ca = Authority::new("ours");
    let server = server_of(&ca);
    let [listed, other] = [0, 1].map(|_| Authority::new("theirs").issue("ana", Profile::Client));
    fs::write(server.directory.path().join("ca.crt"), ca.pem() + &listed.cert).unwrap();
    assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
    for version in [&TLS12, &TLS13] {
        for (holder, is_accepted) in [(&listed, true), (&other, false)] {
            let key = PemFile::from_bytes("key", holder.key.as_str()).private_key().unwrap();
            let key = provider().key_provider.load_private_key(key).unwrap();
            let identity = CertifiedKey::new(listed.identity().chain().to_vec(), key);
            let config = ClientConfig::builder_with_provider(provider())
                .with_protocol_versions(&[version])
                .unwrap()
                .dangerous()
                .with_custom_certificate_verifier(Trust::new(&ca.file(), None).unwrap().servers)
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let (dialed, accepted) = sockets().await;
            let name = server_name("127.0.0.1:1").unwrap();
            let (_, established) = tokio::join!(
                TlsConnector::from(Arc::new(config)).connect(name, dialed),
                server.tls.accept(&accepted, Port::Native, accepted.peer_addr().unwrap()),
            );
            assert_eq!(established.is_ok(), is_accepted, "{version:?}");
        }
    }
}

#[tokio::test]
async fn a_bundle_expires_with_the_ca_of_the_server() {
    let (ca, soon) = (Authority::new("ours"), unix_now() + 3600);
    let server = server_of(&ca);
    let expiry_with = async |other: String| {
        let bundle = ca.pem_until("ours", soon) + &other;
        fs::write(server.directory.path().join("ca.crt"), bundle).unwrap();
        assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
        server.tls.credentials().expiries.iter().find(|it| it.used_as.is_ca()).unwrap().not_after
    };
    assert_eq!(expiry_with(Authority::new("next").pem()).await, soon);
    assert_eq!(expiry_with(ca.issue("ana", Profile::Client).cert).await, soon);
    assert_eq!(expiry_with(ca.pem_until("ours", soon + 1)).await, soon + 1);
}

#[test]
fn the_configurable_cipher_suites_are_those_that_rustls_has_for_tls_1_2() {
    let provider = provider();
    let suites = provider.cipher_suites.iter().filter(|suite| suite.tls13().is_none());
    let mut names: Vec<&str> = suites.filter_map(|suite| suite.suite().as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, crate::config::CIPHER_SUITES);
}

#[tokio::test]
async fn a_dialed_peer_needs_its_host_or_a_configured_name() {
    let (ca, foreign) = (Authority::new("ours"), Authority::new("theirs"));
    let dialer = server_of(&ca);
    let dial = async |own: Issued| {
        let (server, (dialed, accepted)) = (fixture(&ca, &own), sockets().await);
        let accept = server.tls.accept(&accepted, Port::Native, accepted.peer_addr().unwrap());
        let (dialed, _) = tokio::join!(dialer.tls.connect(&dialed, "127.0.0.1:1"), accept);
        dialed.map(|it| it.peer.unwrap()).map_err(|error| explain(&error, Remote::Peer).unwrap())
    };
    let by_host = dial(ca.issue("any", Profile::Server(HOST))).await.unwrap();
    assert!(by_host.names_host_of("127.0.0.1:2") && !by_host.names_host_of("127.0.0.2:1"));
    let by_name = dial(ca.issue("any", Profile::Server("s2.example"))).await.unwrap();
    let is_named = |id| by_name.has_configured_name(NodeId::new(id).unwrap());
    assert!(is_named("s2") && !is_named("s3"));
    let wrong = dial(ca.issue(HOST, Profile::Server("other.test"))).await.unwrap_err();
    assert!(wrong.ends_with("not valid for the host 127.0.0.1: it names other.test"), "{wrong}");
    let unsigned = dial(foreign.issue("any", Profile::Server("s2.example"))).await.unwrap_err();
    assert!(unsigned.contains("unknown CA"), "{unsigned}");
}

/// A server with this configuration and these files.
fn server_with(config: &str, files: &[(&str, &str)]) -> Fixture {
    let directory = TempDir::new().unwrap();
    files.iter().for_each(|(name, text)| fs::write(directory.path().join(name), text).unwrap());
    let config = Config::parse(&directory.path().join("kv.toml"), config).unwrap();
    Fixture { tls: ServerTls::load(config.tls.as_ref().unwrap(), "s1").unwrap(), directory }
}

#[tokio::test]
async fn peers_can_use_p521_and_version_1_until_they_are_revoked() {
    use openssl::{CA, CRL, P521, V1};
    let no_revocations = Authority::new("other").revoke(&[]);
    for (version, own) in [("1.2", P521), ("1.3", P521), ("1.2", V1), ("1.3", V1)] {
        let config = format!("{CONFIG}\nmax_version = '{version}'").replace("{id}.example", "v1");
        let [server, strict] = [no_revocations.as_str(), CRL].map(|crl| {
            server_with(
                &config,
                &[("s1.crt", own), ("s1.key", own), ("ca.crt", CA), ("crl.pem", crl)],
            )
        });
        let rejection = async |from: &Fixture, to: &Fixture| {
            let (dialed, accepted) = sockets().await;
            let accept = to.tls.accept(&accepted, Port::Native, accepted.peer_addr().unwrap());
            tokio::join!(from.tls.connect(&dialed, "127.0.0.1:1"), accept).1.err()
        };
        assert_eq!(rejection(&server, &server).await, None);
        assert!(rejection(&server, &strict).await.unwrap().contains("revoked"));
        assert!(rejection(&strict, &server).await.unwrap().contains("revoked"));
    }
}

#[tokio::test]
async fn a_renewal_is_loaded_even_with_other_hosts_usages_or_issuers() {
    let ca = Authority::new("ours");
    for (renewal, warnings) in [
        (ca.issue("s1", Profile::Server("other.test")), 0),
        (ca.issue("s1", Profile::Client), 1),
        (Authority::new("next").issue("s1", Profile::Server(HOST)), 1),
    ] {
        let server = server_of(&ca);
        server.tls.own_host.replace(HOST.into());
        install(server.directory.path(), &renewal);
        assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
        assert_eq!(server.tls.credentials().warnings().count(), warnings);
    }
}

#[tokio::test]
async fn files_that_would_lock_clients_out_are_postponed_or_reported() {
    let ca = Authority::new("ours");
    let own = ca.issue("s1", Profile::Server(HOST));
    let config = CONFIG.split("\nca = ").next().unwrap().to_owned();
    let server = server_with(
        &(config + "\nca = 'ca.crt'\nclient_ca = 'ca.crt'\npeer.mode = 'off'"),
        &[("s1.crt", &own.cert), ("s1.key", &own.key), ("ca.crt", &ca.pem())],
    );
    let warnings_with = async |bundle: &str| {
        fs::write(server.directory.path().join("ca.crt"), bundle).unwrap();
        assert_eq!(server.tls.reload(false).await.unwrap(), Outcome::Loaded);
        server.tls.credentials().warnings().map(|(_, text)| text).collect::<String>()
    };
    let listed = ca.issue("ana", Profile::Client).cert;
    assert_eq!(warnings_with(&listed).await, "");
    assert!(warnings_with(&own.cert).await.contains("\"CN=s1\" is not a CA"));
    let expiring = ca.pem_until("ours", unix_now() + 3600) + &listed;
    assert!(warnings_with(&expiring).await.contains("expires soon"));

    install(server.directory.path(), &ca.issue("s1", Profile::NotValidYet));
    let outcome = server.tls.reload(false).await.unwrap();
    assert!(matches!(&outcome, Outcome::Failed(it) if it.contains("not valid before 3000")));
}

#[tokio::test]
async fn peers_use_the_post_quantum_key_exchange() {
    let server = server_of(&Authority::new("ours"));
    let config = Arc::clone(&server.tls.credentials().dialer.as_ref().unwrap().config);
    let (dialed, accepted) = sockets().await;
    let (stream, _) = tokio::join!(
        TlsConnector::from(config).connect(server_name("127.0.0.1:1").unwrap(), dialed),
        server.tls.accept(&accepted, Port::Native, accepted.peer_addr().unwrap()),
    );
    let group = stream.unwrap().get_ref().1.negotiated_key_exchange_group().unwrap();
    assert_eq!(group.name(), rustls::NamedGroup::X25519MLKEM768);
}
