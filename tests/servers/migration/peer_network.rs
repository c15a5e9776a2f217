//! Peers behind proxies and on long links, changes of peer TLS, and peers that cannot be reached.

use std::io::Read;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_rustls::TlsAcceptor;
use verify::cluster::{Listener, eventually};
use verify::pki::{self, Ca, Pair};

use super::machine::{LIMIT, Machine, Member, gateway, member, member_with_tls};
use super::member_update::{first_member, put};

/// The delay of a [`Proxy`] in each direction.
const DELAY: Duration = Duration::from_millis(150);

/// A proxy at the end of a long link. It runs until it is dropped.
struct Proxy {
    _stop: oneshot::Sender<()>,
}

impl Proxy {
    /// With a certificate, the proxy ends TLS.
    fn start(address: &str, target: &str, pair: Option<&Pair>) -> Proxy {
        let listener = TcpListener::bind(address).unwrap();
        listener.set_nonblocking(true).unwrap();
        let (target, tls, (stop, stopped)) =
            (target.to_owned(), pair.map(acceptor), oneshot::channel());
        let runtime: Runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(relay(socket, target.clone(), tls.clone()));
            }
        });
        std::thread::spawn(move || runtime.block_on(stopped));
        Proxy { _stop: stop }
    }
}

fn acceptor(pair: &Pair) -> TlsAcceptor {
    let chain = vec![CertificateDer::from_pem_slice(pair.cert.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
    let provider = kvstore::tls::provider();
    let config =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_no_client_auth().with_single_cert(chain, key);
    Arc::new(config.unwrap()).into()
}

async fn relay(socket: TcpStream, target: String, tls: Option<TlsAcceptor>) -> std::io::Result<()> {
    // This is the round trip of TCP's own handshake.
    sleep(2 * DELAY).await;
    let (mut near, far) = tokio::io::duplex(1 << 20);
    let ((from_socket, to_socket), (from_far, to_far)) =
        (socket.into_split(), tokio::io::split(far));
    tokio::spawn(delay(from_socket, to_far));
    tokio::spawn(delay(from_far, to_socket));
    let mut server = TcpStream::connect(target).await?;
    match tls {
        Some(tls) => tokio::io::copy_bidirectional(&mut tls.accept(near).await?, &mut server).await,
        None => tokio::io::copy_bidirectional(&mut near, &mut server).await,
    }
    .map(drop)
}

async fn delay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let read = async move {
        let mut bytes = Vec::with_capacity(1 << 16);
        while let Ok(1..) = from.read_buf(&mut bytes).await {
            let _ = sender.send((Instant::now() + DELAY, bytes.split_off(0)));
        }
    };
    let write = async {
        while let Some((due, bytes)) = receiver.recv().await {
            sleep_until(due).await;
            let _ = to.write_all(&bytes).await;
        }
        let _ = to.shutdown().await;
    };
    tokio::join!(read, write);
}

fn host_of(address: &str) -> &str {
    address.split(':').next().unwrap()
}

#[test]
fn members_advertise_https_behind_proxies_that_end_tls() {
    let (machine, ca) = (Machine::new(), Ca::new("peers"));
    let members = ["s0", "s1", "s2"].map(|name| {
        let (listen, flags) = member_with_tls(&machine, &ca, name);
        let address = format!("{}:2380", host_of(&listen));
        let proxy = Proxy::start(&address, &listen, Some(&ca.issue(pki::server(host_of(&listen)))));
        let (url, flags) = (format!("https://{address}"), flags.replace("https:", "http:"));
        (format!("{flags} --initial-advertise-peer-urls={url}"), url, proxy)
    });
    let [(a, url_a, _), (b, url_b, _), (c, url_c, _)] = &members;
    let list = format!("--initial-cluster=s0={url_a},s1={url_b}");
    let running = [a, b].map(|flags| machine.start(&format!("{flags} {list}"))).map(Member::ready);
    eventually("the new member", LIMIT, || {
        let request = json!({ "peerURLs": [url_c] });
        (gateway(a).post("/v3/cluster/member/add", &request).0 == 200).then_some(())
    });
    let joined = machine.start(&format!("{c} {list},s2={url_c} --initial-cluster-state=existing"));
    drop((joined.ready(), running));

    let _running = [a, b, c].map(|flags| machine.start(flags)).map(Member::ready);
    put(c);
    assert_eq!(first_member(c).1, json!([url_a]));
}

#[test]
fn a_client_with_tls_connects_over_a_long_link() {
    let (machine, ca, (peer, flags)) = (Machine::new(), Ca::new("clients"), member("s0"));
    let [listen, address] = [2378, 2379].map(|port| format!("{}:{port}", host_of(&peer)));
    let [cert, key] = machine.install("own", &ca.issue(pki::server(host_of(&peer))));
    std::fs::write(machine.path().join("ca.crt"), &ca.root).unwrap();
    // The handshake of TLS 1.2 takes two round trips.
    let tls = format!("--cert-file={cert} --key-file={key} --tls-max-version=TLS1.2");
    let _member = machine.start(&format!("{flags} --listen-client-urls=https://{listen} {tls}"));
    let (_member, _proxy) = (_member.ready(), Proxy::start(&address, &listen, None));
    for command in ["set a 1", "status"] {
        let line = format!("-e {address} --cacert ca.crt --timeout 20s {command}");
        eventually(command, LIMIT, || (machine.kvctl(&line).code == Some(0)).then_some(()));
    }
}

#[test]
fn peer_tls_is_switched_on_and_off_with_one_restart_of_each_member() {
    let (machine, ca) = (Machine::new(), Ca::new("peers"));
    let members = ["s0", "s1", "s2"].map(|name| member_with_tls(&machine, &ca, name));
    let list = members.iter().enumerate().map(|(at, (peer, _))| format!("s{at}=http://{peer}"));
    let list = format!("--initial-cluster={}", Vec::from_iter(list).join(","));
    let start = |flags: &str, scheme: &str| {
        let words = flags.split(' ').filter(|it| scheme == "https" || !it.starts_with("--peer-"));
        let flags = Vec::from_iter(words).join(" ").replace("https", scheme);
        machine.start(&format!("{flags} {list}"))
    };
    let running = members.each_ref().map(|(_, flags)| start(flags, "http"));
    let mut running = Vec::from(running.map(Member::ready));
    let orders = [("https", false), ("http", true), ("https", true), ("http", false)];
    for (scheme, is_update_first) in orders {
        for (at, (peer, flags)) in members.iter().enumerate() {
            let other = gateway(&members[(at + 1) % 3].1);
            let list = other.call("/v3/cluster/member/list", &json!({}));
            let mut listed = list["members"].as_array().unwrap().iter();
            let id = &listed.find(|it| it["name"] == format!("s{at}")).unwrap()["ID"];
            let request = json!({ "ID": id, "peerURLs": [format!("{scheme}://{peer}")] });
            let is_updated = || other.post("/v3/cluster/member/update", &request).0 == 200;
            let update = || eventually("the update", LIMIT, || is_updated().then_some(()));
            is_update_first.then(update);
            running.remove(0).stop();
            let restarted = start(flags, scheme);
            (!is_update_first).then(update);
            running.push(restarted.ready());
            for (_, flags) in &members {
                put(flags);
                gateway(flags).wait_until_healthy();
            }
        }
    }
}

/// Whether each of the next dials to `peer` begins a TLS handshake.
fn dials_use_tls(peer: &str, count: usize) -> Vec<bool> {
    let (sender, receiver) = std::sync::mpsc::channel();
    let _listener = Listener::serve(peer, move |mut socket| {
        let mut start = [0; 2];
        let _ = socket.read_exact(&mut start).map(|()| sender.send(start == [0x16, 3]));
    });
    Vec::from_iter((0..count).map(|_| receiver.recv_timeout(LIMIT).unwrap()))
}

#[test]
fn a_member_that_verifies_peers_dials_in_plaintext_only_what_the_log_has_as_http() {
    for has_tls in [false, true] {
        let (machine, ca) = (Machine::new(), Ca::new("peers"));
        let [(a, first), (b, second)] = ["s0", "s1"].map(|it| member_with_tls(&machine, &ca, it));
        let scheme = if has_tls { "https:" } else { "http:" };
        let list = format!("--initial-cluster=s0={scheme}//{a},s1={scheme}//{b}");
        let start = |flags: &String| format!("{} {list}", flags.replace("https:", scheme));
        let running = [&first, &second].map(|it| machine.start(&start(it))).map(Member::ready);
        [&first, &second].into_iter().for_each(|flags| put(flags));
        drop(running);

        // The flags of a restart prove nothing. In the first case, they are also of no use.
        let claimed = if has_tls { "http:" } else { "https:" };
        let list = format!("--initial-cluster=s0=https://{a},s1={claimed}//{b}");
        let _member = machine.start(&format!("{first} {list}"));
        assert_eq!(dials_use_tls(&b, 20).contains(&false), !has_tls);
    }
}

#[test]
fn a_member_cannot_make_its_peers_leave_tls() {
    let (machine, ca) = (Machine::new(), Ca::new("peers"));
    let [(a, first), (b, second)] = ["s0", "s1"].map(|it| member_with_tls(&machine, &ca, it));
    let list = format!("--initial-cluster=s0=https://{a},s1=https://{b}");
    let running = [&first, &second].map(|it| machine.start(&format!("{it} {list}")));
    let [_first, with_https] = running.map(Member::ready);
    with_https.stop();
    let with_http = machine.start(&second.replace("https:", "http:")).ready();
    put(&first);
    with_http.stop();
    assert!(!dials_use_tls(&b, 20).contains(&false));
}

#[test]
fn a_reload_keeps_the_connections_of_peers_whose_certificates_have_expired() {
    let (machine, ca) = (Machine::new(), Ca::new("peers"));
    let members = ["s0", "s1"].map(|name| member_with_tls(&machine, &ca, name));
    let [(a, first), (b, _)] = &members;
    let renew = || machine.install("clients", &ca.issue(pki::server(host_of(a))));
    let [cert, key] = renew();
    let flags = members.each_ref().map(|(peer, flags)| {
        let urls = format!("http://{},https://{}:2379", gateway(flags).address, host_of(peer));
        format!(
            "{flags} --listen-client-urls={urls} --cert-file={cert} --key-file={key} \
             --initial-cluster=s0=https://{a},s1=https://{b}"
        )
    });
    // On a slow machine, the certificates may expire before the members have connected.
    let connect_within = |seconds: u64| {
        let expiry = SystemTime::now() + Duration::from_secs(seconds);
        for host in [a, b].map(|peer| host_of(peer)) {
            let mut params = pki::server(host);
            params.not_after = expiry.into();
            machine.install(host, &ca.issue(params));
        }
        let (running, mut is_ready) = (flags.each_ref().map(|it| machine.start(it)), false);
        while SystemTime::now() < expiry + Duration::from_secs(1) {
            is_ready = running.iter().all(|member| member.has_logged("ready to serve"));
            std::thread::sleep(Duration::from_millis(100));
        }
        is_ready.then_some(running)
    };
    let running = [6, 20, 60].into_iter().find_map(connect_within).unwrap();
    renew();
    for member in &running {
        member.events.wait_for_event("tls-reloaded", LIMIT);
    }
    put(first);
    assert!(running.iter().all(|member| !member.has_logged("closed after a reload")));
}

#[test]
fn a_member_without_a_quorum_says_why_it_cannot_connect() {
    let machine = Machine::new();
    let [(a, first), (b, second)] = ["s0", "s1"].map(member);
    let list = format!("--initial-cluster=s0=http://{a},s1=http://{b}");
    drop([&first, &second].map(|it| machine.start(&format!("{it} {list}"))).map(Member::ready));
    let member = machine.start(&first);
    let expect = |reason: &str| {
        member.events.wait_for(reason, LIMIT, |event| {
            event["event"] == "peer-unreachable" && event["reason"] == reason
        });
        let (status, text) =
            (format!("-e {} status", gateway(&first).address), format!("s1 at {b}: {reason}"));
        eventually(&text, LIMIT, || machine.kvctl(&status).stderr.contains(&text).then_some(()));
    };
    expect("connection refused");
    let (_, error) = gateway(&first).post("/v3/kv/range", &json!({ "key": "aw==" }));
    assert!(error.to_string().contains("no leader"), "{error}");
    let _frozen = Listener::bind(&b).unwrap();
    expect("the handshake timed out");
}
