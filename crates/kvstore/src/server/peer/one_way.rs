//! Serves links that work in one direction only, for example because a member's peer port is
//! closed, or because it cannot resolve the others. Each server normally sends only on connections
//! that it has made. While it has none to a peer, it sends on the one that the peer has made.

use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use tokio::time::{Instant, sleep};

use super::connections::PeerConnection;
use super::open_connection::OpenConnection;
use super::verify::verify_session;
use crate::peer_identity::PeerSession;
use crate::server::state::{Server, SharedServer};
use crate::server::warnings::PeerWarning;
use crate::wire::texts::CHECK_THE_NETWORK;

/// How often an accepted connection checks whether it is needed for sending.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Sends on an accepted connection whenever there is no other. Returns if it must be closed.
pub(super) async fn stand_by(server: &SharedServer, open: &Rc<OpenConnection>) {
    if !open.session.is_duplex {
        return std::future::pending().await;
    }
    for connection in server.borrow().peers.connections.iter() {
        if connection.to.id == open.session.member.id {
            connection.accepted_at.set(Some(Instant::now()));
        }
    }
    loop {
        sleep(CHECK_INTERVAL).await;
        // The address of a silent peer may have become known since its last message.
        if !verify_session(server, &open.session).await {
            return;
        }
        server.borrow_mut().send_on_accepted(open);
    }
}

impl Server {
    /// Begins to hear a peer that was not found at its address, unless another process has its
    /// place.
    pub(super) fn admit_undialed(&mut self, peer: &PeerSession, at: &ServerAddr) -> bool {
        let connections = &self.peers.connections;
        let rival = connections.to_member(peer.member).or(connections.at(at));
        let rival = rival.and_then(|connection| connection.open.borrow().clone());
        let start = |it: &PeerSession| (it.member, it.epoch.boot_id);
        if let Some(rival) = rival.filter(|it| start(&it.session) != start(peer)) {
            // If the machine of that process is gone, a write ends its connection.
            self.local.bootstrap_status().inspect(|status| rival.send_bootstrap_status(status));
            return false;
        }
        let is_admitted =
            self.peers.known.admit_undialed(&self.local.identity(), peer, &at.address);
        self.report_changed_processes();
        is_admitted
    }

    /// Makes an accepted connection the one on which this server sends, if it has no better one.
    pub(super) fn send_on_accepted(&mut self, open: &Rc<OpenConnection>) {
        let Some(connection) = self.connection_to_replace(&open.session) else { return };
        if let Some(earlier) = connection.open.replace(Some(Rc::clone(open))) {
            earlier.socket.close();
        }
        self.local.bootstrap_status().inspect(|status| open.send_bootstrap_status(status));
        self.inbox.push_connected(open.session.member);
        // If a dial has reached this start, the failure of the next one has a warning of its own.
        if !self.peers.known.is_undialed(open.session.member) {
            return;
        }
        let (member, ServerAddr { id, address }) = (open.session.member, &connection.to);
        let text = format!(
            "{id} cannot be reached at {address}, so this server uses the connection that {id} has \
             made; {CHECK_THE_NETWORK}"
        );
        let Server { warnings, local, peers, .. } = self;
        warnings.warn_about_peer(local, peers, member, PeerWarning::Unverified, text);
    }

    /// The connection to the peer of an accepted session, if that is down or has an older session.
    fn connection_to_replace(&self, peer: &PeerSession) -> Option<Rc<PeerConnection>> {
        let Server { peers, local, .. } = self;
        // A listed server without a log is not verified before it has received one.
        let is_new = peer.cluster.is_none() && local.is_member(peer.member);
        if !peer.is_duplex || !is_new && !peers.is_verified(local, peer) {
            return None;
        }
        let is_listed_at = |it: &&PeerConnection| match peers.address_of(local, peer.member) {
            Some(address) => it.to.address == address,
            None => !local.knows_members(),
        };
        let mut of_peer = peers.connections.iter().filter(|it| it.to.id == peer.member.id);
        let connection = peers.connections.at(&of_peer.find(is_listed_at)?.to)?;
        let is_outdated = |open: &Rc<OpenConnection>| {
            open.session.is_duplex && open.session.cluster.is_none() && peer.cluster.is_some()
        };
        connection.open.borrow().as_ref().is_none_or(is_outdated).then(|| Rc::clone(connection))
    }

    /// An accepted connection has ended.
    pub(super) fn stop_sending_on(&self, open: &Rc<OpenConnection>) {
        for connection in self.peers.connections.iter() {
            if connection.open.borrow_mut().take_if(|it| Rc::ptr_eq(it, open)).is_some() {
                connection.count_disconnect();
            }
        }
    }
}
