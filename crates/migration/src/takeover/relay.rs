//! Passes the connections of clients to a member that still runs etcd, byte for byte. etcd checks
//! their certificates and their logins as before.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use kvstore::config::{Url, is_loopback, is_unspecified, port_of, with_port};
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::messages::Peer;
use super::peers::{Peers, Seen};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Closes the connection if no member has a client URL with the same scheme.
pub(super) async fn relay(
    mut client: TcpStream,
    has_tls: bool,
    peers: Rc<Peers>,
) -> io::Result<()> {
    let addresses = {
        let (seen, serving) = (peers.seen.borrow(), peers.serving.borrow());
        let running = seen.values().filter(|(peer, seen)| *seen == Seen::Etcd && !peer.is_learner);
        let mut running = Vec::from_iter(running.map(|(peer, _)| peer));
        running.sort_by_key(|peer| serving.get(&peer.id) != Some(&true));
        Vec::from_iter(running.into_iter().flat_map(|peer| targets(peer, has_tls)))
    };
    for address in addresses {
        if let Ok(Ok(mut etcd)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            client.set_nodelay(true).and(etcd.set_nodelay(true))?;
            return copy_bidirectional(&mut client, &mut etcd).await.map(drop);
        }
    }
    Ok(())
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
