//! Whether a message of another server counts. Everything that speaks against it is checked here,
//! in one function.

use std::io;

use raft::bootstrap::{BootstrapStatus, ServerAddr};
use raft::node::Member;
use raft::storage::PeerEpochs;

use super::{KnownPeers, LocalServer, PeerSession};
use crate::wire::peer::{PeerMessage, Recipient};

/// What becomes of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It counts.
    Accept,
    /// It is for another server, incarnation or cluster, or its sender does not count.
    Ignore,
    /// It comes from an earlier start of its sender, which has been started again since.
    StaleBoot,
    /// Its sender is to be dialled at this address first; then the question is asked again.
    Verify(ServerAddr),
    /// It does not count yet. The connection is to be closed, so that the sender makes another one
    /// and says again where it listens.
    Reconnect,
}

impl LocalServer<'_> {
    /// Decides whether a message that came over the connection of `peer` counts. A term in which a
    /// member speaks for the first time in its present start is recorded durably before.
    /// `reaches` says whether this server has an open connection to a member.
    ///
    /// # Errors
    /// The own disk failed. That says nothing of the peer: this server must stop.
    pub fn decide(
        &self,
        known_peers: &mut KnownPeers,
        epochs: &mut PeerEpochs,
        peer: &PeerSession,
        message: &PeerMessage,
        reaches: impl Fn(Member) -> bool,
    ) -> io::Result<Decision> {
        if let Some(decision) = self.reject_sender(known_peers, epochs, peer) {
            return Ok(decision);
        }
        let speaks_as_member = !matches!(
            message,
            PeerMessage::BootstrapStatus(status) if !matches!(status, BootstrapStatus::Member(_))
        );
        if speaks_as_member && known_peers.is_false_successor(self, peer.member, reaches) {
            return Ok(Decision::Ignore);
        }
        if !self.counts_unverified(message)
            && let Some(address) = known_peers.address_to_verify(self, peer)
        {
            return Ok(Decision::Verify(address));
        }
        let is_verified = known_peers.is_verified(self.cluster_id, peer);
        match message {
            PeerMessage::BootstrapStatus(_) => {
                let is_initial = self.initial_servers.iter().any(|it| it.id == peer.member.id);
                // The agreement of an initial server counts only from where that server listens. A
                // cluster that exists may know another incarnation of it, at another address.
                let is_agreement =
                    self.node.is_none() && is_initial && !self.counts_unverified(message);
                let counts = is_verified || !is_agreement;
                Ok(if counts { Decision::Accept } else { Decision::Reconnect })
            }
            PeerMessage::Raft { to, .. } | PeerMessage::Snapshot { to, .. }
                if !self.is_recipient(*to, peer.cluster) =>
            {
                Ok(Decision::Ignore)
            }
            // The peer speaks as a member, and this server does not know where it listens: when the
            // peer connected, its own log did not list it, and this server's does not list it now.
            PeerMessage::Raft { .. } | PeerMessage::Snapshot { .. } if !is_verified => {
                Ok(Decision::Reconnect)
            }
            PeerMessage::Raft { term, .. } => {
                let counts = known_peers.record_term(self, epochs, peer, *term)?;
                Ok(if counts { Decision::Accept } else { Decision::Ignore })
            }
            PeerMessage::Snapshot { .. } => Ok(Decision::Accept),
        }
    }

    /// Decides whether a forwarded request for `to`, or the response to one, is accepted from
    /// `peer`. Like a Raft message, it must come from a verified start of a server of this cluster.
    #[must_use]
    pub fn decide_forwarded(
        &self,
        known_peers: &KnownPeers,
        epochs: &PeerEpochs,
        peer: &PeerSession,
        to: Recipient,
    ) -> Decision {
        if let Some(decision) = self.reject_sender(known_peers, epochs, peer) {
            return decision;
        }
        if let Some(address) = known_peers.address_to_verify(self, peer) {
            return Decision::Verify(address);
        }
        if self.node.is_none() || !self.is_recipient(to, peer.cluster) {
            return Decision::Ignore;
        }
        match known_peers.is_verified(self.cluster_id, peer) {
            true => Decision::Accept,
            false => Decision::Reconnect,
        }
    }

    /// The decision for all messages of `peer`, if none of them can be accepted.
    fn reject_sender(
        &self,
        known_peers: &KnownPeers,
        epochs: &PeerEpochs,
        peer: &PeerSession,
    ) -> Option<Decision> {
        if peer.level < self.level {
            // The level has risen since it connected. The answer to its next hello says so.
            return Some(Decision::Reconnect);
        }
        if !epochs.is_latest(peer.member, peer.epoch.boot_id) {
            // If that process still runs, the answer to its next hello says why it must stop.
            let was_verified = known_peers.is_verified(self.cluster_id, peer);
            return Some(if was_verified { Decision::StaleBoot } else { Decision::Reconnect });
        }
        None
    }

    /// Whether a message counts before a dial has reached its sender. A server that may create a
    /// cluster listens to every peer that says that there is one. It believes nothing else for it,
    /// and must not hear it too late: its own disk may have been lost, and a second cluster would
    /// stand beside the living one.
    #[must_use]
    pub fn counts_unverified(&self, message: &PeerMessage) -> bool {
        let names_a_cluster =
            matches!(message, PeerMessage::BootstrapStatus(BootstrapStatus::Member(_)));
        names_a_cluster && self.node.is_none()
    }

    /// Whether a message to `to`, from a peer of the cluster `theirs`, is for this server. One that
    /// belongs to no cluster yet accepts any. The configuration need not list the sender: this
    /// server may have been away while that one became a member, or the leader.
    #[must_use]
    pub fn is_recipient(&self, to: Recipient, theirs: Option<[u8; 16]>) -> bool {
        to == self.recipient() && (self.cluster_id.is_none() || theirs == self.cluster_id)
    }
}
