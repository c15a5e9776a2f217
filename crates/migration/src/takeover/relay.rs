//! Passes the connections of clients to a member that still runs etcd, byte for byte. etcd checks
//! their logins, and the certificates of TLS clients. A plaintext connection may be given TLS.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::header::CONTENT_TYPE;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kvstore::config::{Url, is_loopback, is_unspecified, port_of, with_port};
use kvstore::server::StandaloneTls;
use kvstore::store::auth::Auth;
use kvstore::tls::server_name;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;

use super::messages::Peer;
use super::peers::{MESSAGE_BYTES_MAX, Peers, Seen};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(30);
const AUTH_PROBE_INTERVAL: Duration = Duration::from_millis(100);
const AUTH_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a plaintext client is relayed to an https URL.
pub(super) struct AddedTls {
    anonymous: ClientConfig,
    /// It exists if clients need a certificate. The client has shown none, and must not get the
    /// permissions of this one, so it is used only while auth is disabled.
    with_certificate: Option<ClientConfig>,
    /// All connections to one address share a probe, because etcd counts its requests as failed.
    probes: Mutex<BTreeMap<String, Weak<watch::Receiver<()>>>>,
}

impl AddedTls {
    /// Returns `None` if this member cannot connect to an https URL like its own.
    pub(super) fn new(tls: &StandaloneTls) -> Option<AddedTls> {
        let with_certificate = match tls.requires_client_certificates() {
            true => Some(tls.for_relaying_with_certificate()?),
            false => None,
        };
        Some(AddedTls {
            anonymous: tls.for_relaying()?,
            with_certificate,
            probes: Mutex::default(),
        })
    }

    /// Returns a channel that closes when auth may have been enabled at `address`. Returns `None`
    /// if that is so already.
    async fn watch_auth(
        &self,
        config: &ClientConfig,
        address: &str,
    ) -> Option<Rc<watch::Receiver<()>>> {
        let mut probes = self.probes.lock().await;
        let running = probes.get(address).and_then(Weak::upgrade);
        if let Some(running) = running.filter(|it| it.has_changed().is_ok()) {
            return Some(running);
        }
        let mut probe = AuthProbe::connect(config, address).await?;
        let (sender, receiver) = watch::channel(());
        spawn_local(async move {
            while !sender.is_closed() && probe.is_auth_disabled().await {
                sleep(AUTH_PROBE_INTERVAL).await;
            }
        });
        let receiver = Rc::new(receiver);
        probes.insert(address.to_owned(), Rc::downgrade(&receiver));
        Some(receiver)
    }

    pub(super) fn is_usable(&self, auth: &Auth) -> bool {
        self.with_certificate.is_none() || !auth.is_enabled()
    }
}

/// Closes the connection if no member has a client URL with the same scheme. With `added_tls`, a
/// plaintext client is also relayed to an https URL.
pub(super) async fn relay(
    mut client: TcpStream,
    (has_tls, added_tls): (bool, Option<Rc<AddedTls>>),
    peers: Rc<Peers>,
) -> io::Result<()> {
    let addresses = |has_tls| {
        let (seen, serving) = (peers.seen.borrow(), peers.serving.borrow());
        let running = seen.values().filter(|(peer, seen)| *seen == Seen::Etcd && !peer.is_learner);
        let mut running = Vec::from_iter(running.map(|(peer, _)| peer));
        running.sort_by_key(|peer| serving.get(&peer.id) != Some(&true));
        Vec::from_iter(running.into_iter().flat_map(|peer| targets(peer, has_tls)))
    };
    client.set_nodelay(true)?;
    for address in addresses(has_tls) {
        if let Ok(Ok(mut etcd)) = timeout(CONNECT_TIMEOUT, connect(&address)).await {
            return copy_bidirectional(&mut client, &mut etcd).await.map(drop);
        }
    }
    let Some(tls) = added_tls else { return Ok(()) };
    // The preface of HTTP/2 starts with `PRI`.
    let mut head = [0; 3];
    timeout(FIRST_BYTES_TIMEOUT, client.read_exact(&mut head)).await??;
    let protocol = if head == *b"PRI" { "h2" } else { "http/1.1" };
    for address in addresses(true) {
        let (config, auth) = match &tls.with_certificate {
            Some(config) => match tls.watch_auth(config, &address).await {
                Some(probe) => (config, Some(probe)),
                None => continue,
            },
            None => (&tls.anonymous, None),
        };
        let Some(mut etcd) = connect_with_tls(config, &address, protocol).await else { continue };
        etcd.write_all(&head).await?;
        let auth_is_enabled = async {
            let Some(probe) = &auth else { return pending().await };
            let _ = watch::Receiver::clone(probe).changed().await;
        };
        return tokio::select! {
            copied = copy_bidirectional(&mut client, &mut etcd) => copied.map(drop),
            () = auth_is_enabled => Ok(()),
        };
    }
    Ok(())
}

/// A connection on which etcd has reported that auth is disabled.
struct AuthProbe(SendRequest<Full<Bytes>>, String);

impl AuthProbe {
    async fn connect(config: &ClientConfig, address: &str) -> Option<AuthProbe> {
        let socket = TokioIo::new(connect_with_tls(config, address, "h2").await?);
        let (sender, connection) = handshake(TokioExecutor::new(), socket).await.ok()?;
        tokio::spawn(connection);
        let url = Url { has_tls: true, address: address.to_owned() };
        let mut probe = AuthProbe(sender, format!("{url}/etcdserverpb.Auth/Authenticate"));
        probe.is_auth_disabled().await.then_some(probe)
    }

    /// Tries to log in without a name, because etcd 3.4 has no request for the status of auth.
    async fn is_auth_disabled(&mut self) -> bool {
        let request = Request::post(&self.1).header(CONTENT_TYPE, "application/grpc");
        let Ok(request) = request.body(Full::from(vec![0; 5])) else { return false };
        let message = async {
            let (head, body) = self.0.send_request(request).await.ok()?.into_parts();
            let body = Limited::new(body, MESSAGE_BYTES_MAX).collect().await.ok()?;
            body.trailers().unwrap_or(&head.headers).get("grpc-message").cloned()
        };
        let message = timeout(AUTH_PROBE_TIMEOUT, message).await.ok().flatten();
        message.is_some_and(|it| it == "etcdserver: authentication is not enabled")
    }
}

async fn connect_with_tls(
    config: &ClientConfig,
    address: &str,
    protocol: &str,
) -> Option<TlsStream<TcpStream>> {
    let mut config = config.clone();
    config.alpn_protocols = vec![protocol.into()];
    let (connector, host) = (TlsConnector::from(Arc::new(config)), server_name(address)?);
    let handshake = async { connector.connect(host, connect(address).await?).await };
    timeout(CONNECT_TIMEOUT, handshake).await.ok()?.ok()
}

async fn connect(address: &str) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true).map(|()| socket)
}

/// A URL that names no other machine would lead back to this one.
pub(super) fn targets(peer: &Peer, has_tls: bool) -> Vec<String> {
    let urls = peer.client_urls.iter().filter_map(|url| Url::parse(url).ok());
    let target = |address: String| match is_unspecified(&address) {
        true => Some(with_port(&peer.address, port_of(&address)?)),
        false => (is_loopback(&peer.address) || !is_loopback(&address)).then_some(address),
    };
    urls.filter(|url| url.has_tls == has_tls).filter_map(|url| target(url.address)).collect()
}
