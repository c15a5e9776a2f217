//! Passes the connections of clients to a member that still runs etcd, byte for byte. etcd checks
//! their certificates and their logins as before.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kvstore::config::{Url, is_loopback, is_unspecified, port_of, with_port};
use kvstore::tls::server_name;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use super::messages::Peer;
use super::peers::{Peers, Seen};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(30);

/// Closes the connection if no member has a client URL with the same scheme. With `added_tls`, a
/// plaintext client is also relayed to an https URL.
pub(super) async fn relay(
    mut client: TcpStream,
    (has_tls, added_tls): (bool, Option<Rc<ClientConfig>>),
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
    let mut config = ClientConfig::clone(&tls);
    config.alpn_protocols = vec![if head == *b"PRI" { "h2" } else { "http/1.1" }.into()];
    let connector = TlsConnector::from(Arc::new(config));
    for address in addresses(true) {
        let Some(host) = server_name(&address) else { continue };
        let handshake = async { connector.connect(host, connect(&address).await?).await };
        if let Ok(Ok(mut etcd)) = timeout(CONNECT_TIMEOUT, handshake).await {
            etcd.write_all(&head).await?;
            return copy_bidirectional(&mut client, &mut etcd).await.map(drop);
        }
    }
    Ok(())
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
