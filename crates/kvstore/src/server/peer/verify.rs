//! Finds out by dials of this server's own who the others are: a start of another server counts
//! when a dial has reached it and it is recorded durably.

use std::io;

use raft::bootstrap::ServerAddr;
use raft::driver::Input;
use raft::storage::{DataDirError, EpochCheck};
use tokio::time::{sleep, timeout};

use super::dial::{self, Purpose};
use crate::peer_identity::{Decision, PeerSession, RETRY_AFTER, VERIFY_TIMEOUT};
use crate::server::state::{Server, SharedServer};
use crate::server::warnings::PeerWarning;
use crate::wire::peer::PeerMessage;

impl Server {
    /// A dial to `address` has reached a peer: records how far its data directory has come.
    ///
    /// `None` if the own disk failed. That says nothing of the peer: this server stops, and acts on
    /// nothing that comes over the connection.
    pub(super) fn record_dial(&mut self, peer: &PeerSession, address: &str) -> Option<EpochCheck> {
        let (local, epochs, known_peers) = self.local_and_peers()?;
        let recorded = known_peers.record_dial(&local, epochs, peer, address);
        let check = self.report_disk_failure(recorded)?;
        if check == EpochCheck::Restarted && self.running().is_some() {
            self.inbox.push(Input::Restarted(peer.member));
            self.inbox.wake();
        }
        Some(check)
    }

    /// Whether a message of a peer counts; see
    /// [`LocalServer::decide`](crate::peer_identity::LocalServer::decide).
    pub(super) fn decide(&mut self, peer: &PeerSession, message: &PeerMessage) -> Decision {
        let Some((local, epochs, known_peers)) = self.local_and_peers() else {
            return Decision::Ignore;
        };
        let decision = local.decide(known_peers, epochs, peer, message);
        if known_peers.take_new_addresses() {
            self.peers.on_members_changed();
        }
        self.report_disk_failure(decision).unwrap_or(Decision::Ignore)
    }

    /// What came of a write to the own directory. If it failed, this server stops.
    fn report_disk_failure<T>(&self, result: io::Result<T>) -> Option<T> {
        let report = |source| {
            let path = self.settings.data.display().to_string();
            self.failures.report(DataDirError::Io { path, source }.into());
        };
        result.map_err(report).ok()
    }

    /// Whether a dial has reached the start of a peer that its connection names.
    pub(super) fn is_verified(&self, peer: &PeerSession) -> bool {
        self.peers.known.is_verified(self.cluster_id(), peer)
    }

    /// Whether no further dial can change what a peer's messages are worth: one has reached the
    /// start that its connection names, or a later one.
    fn is_decided(&self, peer: &PeerSession) -> bool {
        let is_latest = self.data_dir().is_none_or(|data_dir| {
            data_dir.peer_epochs().is_latest(peer.member, peer.epoch.boot_id)
        });
        !is_latest || self.is_verified(peer)
    }

    fn warn_of_unverified(&mut self, peer: &PeerSession, at: &ServerAddr) {
        let (ServerAddr { id, address }, boot) = (at, peer.epoch.boot_id.boot);
        let text = format!(
            "ignoring a connection that claims to be {id} in boot {boot}: this could not be \
             verified at {address}, the address of {id} in the cluster"
        );
        self.warn_about_peer(peer.member, PeerWarning::Unverified, text);
    }
}

/// Dials a peer that has connected, if that must be done before its messages count. False if its
/// connection is to be closed.
pub(super) async fn verify_session(server: &SharedServer, peer: &PeerSession) -> bool {
    let address = match server.borrow() {
        server if server.is_reported_rolled_back() => None,
        server => server.peers.known.address_to_verify(&server.local(), peer),
    };
    match address {
        Some(address) => verify_by_dial_back(server, peer, address).await,
        None => true,
    }
}

/// Dials a peer that has connected, at the address where it should listen, until the dial reaches
/// the same start of it, or a later one. False if that does not happen in time, and its connection
/// is to be closed.
pub(super) async fn verify_by_dial_back(
    server: &SharedServer,
    peer: &PeerSession,
    at: ServerAddr,
) -> bool {
    let reached = async {
        while !server.borrow().is_decided(peer) {
            dial_back(server, &at).await;
            if server.borrow().is_decided(peer) {
                return;
            }
            sleep(RETRY_AFTER).await;
        }
    };
    if timeout(VERIFY_TIMEOUT, reached).await.is_ok() {
        return true;
    }
    server.borrow_mut().warn_of_unverified(peer, &at);
    let server = server.borrow();
    server.peers.known.verification_failed(&server.local(), peer, at)
}

/// Finds out who answers at an address. The connection that this server keeps to it may not have
/// noticed yet that the start to which it led is gone, so this is another one.
async fn dial_back(server: &SharedServer, at: &ServerAddr) {
    if let Ok(handshaken) = dial::connect(server, Some(at), &at.address, Purpose::Raft).await {
        server.borrow_mut().record_dial(&handshaken.session, &at.address);
        handshaken.socket.close();
    }
}
