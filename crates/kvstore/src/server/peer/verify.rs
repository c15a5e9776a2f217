//! Dials the listed address of a peer that has connected, to find out whether the same process
//! responds there. [`peer_identity`](crate::peer_identity) has the rules.

use std::io;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::driver::Input;
use raft::storage::{DataDirError, EpochCheck};
use tokio::time::{Instant, sleep, timeout};

use super::Peers;
use super::authorize::Permission;
use super::dial::{self, Purpose};
use super::open_connection::OpenConnection;
use crate::membership::Standing;
use crate::peer_identity::{Decision, PeerSession, RETRY_AFTER, VERIFY_TIMEOUT};
use crate::server::local::LocalMember;
use crate::server::state::{Server, SharedServer};
use crate::server::warnings::PeerWarning;
use crate::wire::handshake::{Refused, RefusedReason};
use crate::wire::peer::PeerMessage;

/// No dial begins after [`VERIFY_TIMEOUT`], but one that is in flight, with a slow lookup for
/// example, may take until this time.
const SLOW_VERIFY_TIMEOUT: Duration = Duration::from_secs(6);

impl Peers {
    /// Whether a dial has reached the start of a peer that its connection names.
    pub(super) fn is_verified(&self, local: &LocalMember, peer: &PeerSession) -> bool {
        self.known.is_verified(local.cluster_id(), peer)
    }

    /// Whether no further dial can change what a peer's messages are worth: one has reached the
    /// start that its connection names, or a later one.
    fn is_decided(&self, local: &LocalMember, peer: &PeerSession) -> bool {
        let is_latest = local.data_dir().is_none_or(|data_dir| {
            data_dir.peer_epochs().is_latest(peer.member, peer.epoch.boot_id)
        });
        !is_latest || self.is_verified(local, peer)
    }
}

impl Server {
    /// A dial to `address` has reached a peer: records how far its data directory has come.
    ///
    /// `None` if the own disk failed. That says nothing of the peer: this server stops, and acts on
    /// nothing that comes over the connection.
    pub(super) fn record_dial(&mut self, peer: &PeerSession, address: &str) -> Option<EpochCheck> {
        let (local, epochs) = self.local.identity_and_epochs()?;
        let recorded = self.peers.known.record_dial(&local, epochs, peer, address);
        let check = self.report_disk_failure(recorded)?;
        self.report_changed_processes();
        Some(check)
    }

    /// A peer has dialed this server, and has refused its welcome.
    pub(super) fn on_refused_by_caller(&mut self, connection: &OpenConnection, refused: &Refused) {
        if let RefusedReason::RolledBack { seen } = refused.reason
            && self.local.epoch().is_rolled_back_from(seen.into())
            && connection.session.cluster == self.local.cluster_id()
            && self.authorizer.permission(&self.local, connection) == Permission::Member
        {
            self.on_rollback_report(connection.session.member.id, &refused.text);
        }
    }

    /// Compares the history of a peer that has connected with this server's. If they have forked,
    /// the connection must be closed.
    pub(super) fn has_same_history(&mut self, from: &OpenConnection, standing: &Standing) -> bool {
        let Server { local, peers, warnings, authorizer, .. } = self;
        let member = from.session.member;
        if !local.membership.is_forked_from(&local.own(), standing) {
            warnings.clear_peer_warning(member, PeerWarning::Forked);
            return true;
        }
        if authorizer.permission(local, from) == Permission::Member {
            let text = format!(
                "the history has forked: {member} and {} may have different writes, because most \
                 data directories were rolled back. Keep all data, and see `kvctl help recovery`",
                local.me.id
            );
            warnings.warn_about_peer(local, peers, member, PeerWarning::Forked, text);
        }
        false
    }

    /// Tells the node for which members another process speaks now.
    pub(super) fn report_changed_processes(&mut self) {
        while let Some(member) = self.peers.known.take_changed_process() {
            if self.local.running().is_some() {
                self.inbox.push(Input::Restarted(member));
                self.inbox.wake();
            }
        }
    }

    /// Records durably that two processes of a member have run at the same time, if they have.
    fn note_rival(&mut self, caller: &PeerSession, dialed: &PeerSession) {
        let contested = self.peers.known.note_rival(&self.local.identity(), caller, dialed);
        if let Some((members, data_dir)) = contested.zip(self.local.data_dir())
            && let Err(error) = data_dir.note_contested_members(members)
        {
            // A full disk must not stop the server, which still has the record in memory.
            self.events.warn("data-directory", error.to_string());
        }
    }

    /// Whether a message of a peer counts; see
    /// [`LocalServer::decide`](crate::peer_identity::LocalServer::decide).
    pub(super) fn decide(&mut self, peer: &PeerSession, message: &PeerMessage) -> Decision {
        let Some((local, epochs)) = self.local.identity_and_epochs() else {
            return Decision::Ignore;
        };
        let Peers { known, connections, .. } = &mut self.peers;
        let decision = local.decide(known, epochs, peer, message, |it| connections.is_open_to(it));
        self.peers.dial_new_addresses();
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
}

/// Dials a peer that has connected, if that must be done before its messages count. False if its
/// connection is to be closed.
pub(super) async fn verify_session(server: &SharedServer, peer: &PeerSession) -> bool {
    let address = {
        let server = server.borrow();
        server.peers.known.address_to_verify(&server.local.identity(), peer)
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
    let is_decided = || server.borrow().peers.is_decided(&server.borrow().local, peer);
    let started = Instant::now();
    let dials = async {
        while !is_decided() && started.elapsed() < VERIFY_TIMEOUT {
            dial_back(server, peer, &at).await;
            if !is_decided() {
                sleep(RETRY_AFTER).await;
            }
        }
    };
    let _ = timeout(SLOW_VERIFY_TIMEOUT, dials).await;
    if is_decided() || server.borrow_mut().admit_undialed(peer, &at) {
        return true;
    }
    let (ServerAddr { id, address }, boot) = (&at, peer.epoch.boot_id.boot);
    let text = format!(
        "ignoring a connection that claims to be {id} in boot {boot}: this could not be \
         verified at {address}, the address of {id} in the cluster"
    );
    let Server { warnings, local, peers, .. } = &mut *server.borrow_mut();
    warnings.warn_about_peer(local, peers, peer.member, PeerWarning::Unverified, text);
    peers.known.verification_failed(&local.identity(), peer, at)
}

/// Finds out who answers at an address. The connection that this server keeps to it may not have
/// noticed yet that the start to which it led is gone, so this is another one.
async fn dial_back(server: &SharedServer, caller: &PeerSession, at: &ServerAddr) {
    if let Ok(handshaken) = dial::connect(server, Some(at), &at.address, Purpose::Raft).await {
        server.borrow_mut().record_dial(&handshaken.session, &at.address);
        server.borrow_mut().note_rival(caller, &handshaken.session);
        handshaken.socket.close();
    }
}
