//! The other servers. Each server makes a connection of its own to every other one and uses it only
//! to send, so there are two between any two servers; snapshots have two more.
//!
//! - `outbound.rs` keeps the connections that this server makes (`connections.rs`), `dial.rs` makes
//!   one.
//! - `inbound.rs` reads what other servers send, and hands on what counts. Whether a message counts
//!   is decided in [`peer_identity`](crate::peer_identity).
//! - `authorize.rs` decides which server the certificate of a peer may speak for.
//! - `verify.rs` dials a server that has connected, before its messages count.
//! - `join.rs` is how a server is added to a cluster, on both sides.
//! - `crash_check.rs` finds out whether a leader that hung up has crashed.
//! - `other_program.rs` tells other programs apart that listen where a server should.
//! - `rollback.rs` is what happens when others report that this server's directory is an older
//!   copy.
//! - `relocate.rs` lets a server come back whose address has changed.
//! - `overview.rs` exchanges the reports of the cluster overview (`report_cache.rs`).
//! - `snapshots.rs` has the connections for snapshots (`snapshot_channel.rs`).

pub(super) mod authorize;
pub(super) mod claims;
mod connections;
mod crash_check;
mod credential;
pub(super) mod dial;
pub(super) mod inbound;
pub(super) mod join;
mod join_requests;
mod local;
mod member_reports;
mod open_connection;
mod other_program;
pub(super) mod outbound;
mod overview;
mod own_address;
pub(super) mod relocate;
mod relocation;
mod report_cache;
mod rollback;
mod snapshot_channel;
pub(super) mod snapshots;
#[cfg(test)]
mod tests;
mod trusted_addresses;
mod verify;

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use raft::bootstrap::{BootstrapStatus, Presence, ServerAddr};
use raft::node::{Envelope, Member, NodeId};
use raft::replica::{Carried, SnapshotEnvelope, Transport};
use tokio::sync::Notify;
use tokio::time::Instant;

use self::connections::PeerConnections;
pub(super) use self::credential::PeerCredential;
use self::join_requests::{JoinRequest, JoinRequests};
use self::relocation::Relocation;
use self::report_cache::ReportCache;
use self::trusted_addresses::TrustedAddresses;
use crate::metrics::{Histogram, PeerTraffic};
use crate::peer_identity::{KnownPeers, SILENCE_MAX};
use crate::service::{ForwardMessage, SendError};
use crate::transport::buffered_socket::BufferedSocket;

/// Servers outside the cluster of which it is remembered when they were heard.
const UNKNOWN_CONTACTS_MAX: usize = 64;

/// What this server has to do with the others.
#[derive(Debug, Default)]
pub(super) struct Peers {
    connections: PeerConnections,
    known: KnownPeers,
    trusted: TrustedAddresses,
    /// Servers that ask to be added to the cluster.
    join_requests: JoinRequests,
    /// When each server was last heard from.
    last_contact: BTreeMap<NodeId, Instant>,
    /// Connections for snapshots that others have made.
    snapshot_connection_count: u32,
    /// Whether this server and its cluster find each other.
    relocation: Relocation,
    own_address: own_address::OwnAddress,
    reports: ReportCache,
    /// The sockets that are read, whichever side has connected.
    sockets: Vec<Weak<BufferedSocket>>,
    /// Forwarded messages are queued and have not been written.
    has_forwarded: bool,
    /// There may be other servers to connect to.
    members_changed: Rc<Notify>,
}

impl Peers {
    /// There may be other servers to connect to than before.
    pub(super) fn on_members_changed(&self) {
        self.members_changed.notify_one();
    }

    /// What dials have found out about the peers.
    pub(super) fn known(&self) -> &KnownPeers {
        &self.known
    }

    /// Makes every connection anew, at once.
    pub(super) fn reconnect(&self) {
        self.connections.reconnect();
    }

    /// Ends every connection. Those that are needed are made anew.
    fn close_connections(&mut self) {
        for socket in std::mem::take(&mut self.sockets).iter().filter_map(Weak::upgrade) {
            socket.close();
        }
    }

    /// A socket is read from now on.
    fn add_socket(&mut self, socket: &Rc<BufferedSocket>) {
        self.sockets.retain(|socket| socket.strong_count() > 0);
        self.sockets.push(Rc::downgrade(socket));
    }

    /// Tells every connected server what this one says of itself.
    pub(super) fn send_bootstrap_status(&self, status: &BootstrapStatus) {
        self.connections.send_bootstrap_status(status);
    }

    /// The way of the replica's messages to the other servers.
    pub(super) fn transport(&mut self) -> PeerTransport<'_> {
        PeerTransport { connections: &self.connections }
    }

    /// Queues a forwarded request, or the response to one.
    pub(super) fn forward(
        &mut self,
        to: Member,
        message: &ForwardMessage,
    ) -> Result<(), SendError> {
        self.has_forwarded = true;
        self.connections.forward(to, message)
    }

    /// Writes what [`forward`](Self::forward) has queued.
    pub(super) fn flush_forwarded(&mut self) {
        if std::mem::take(&mut self.has_forwarded) {
            self.connections.flush();
        }
    }

    /// Warnings of the programs that listen where servers should, and of failed TLS handshakes.
    pub(super) fn other_programs(&self) -> impl Iterator<Item = String> {
        let warnings =
            self.connections.iter().map(|it| [it.other_program_warning(), it.tls_warning()]);
        warnings.flatten().flatten()
    }

    /// The traffic with each server that this one dials.
    pub(super) fn traffic(&self) -> BTreeMap<NodeId, PeerTraffic> {
        self.connections.traffic()
    }

    /// The round-trip times to each server that this one dials.
    pub(super) fn round_trips(&self) -> BTreeMap<NodeId, Histogram> {
        self.connections.round_trips()
    }

    /// Whether this server has a connection to exactly this member.
    pub(super) fn is_connected_to(&self, member: Member) -> bool {
        self.connections.iter().any(|connection| connection.leads_to(member))
    }

    /// The servers that ask to be added, in the order of their ids.
    pub(super) fn join_requests(&self) -> impl Iterator<Item = &JoinRequest> {
        self.join_requests.iter()
    }

    /// The server of this id, if it asks to be added.
    pub(super) fn join_request(&self, id: NodeId) -> Option<&JoinRequest> {
        self.join_requests.find(id)
    }

    /// When a server was last heard from.
    pub(super) fn last_contact(&self, id: NodeId) -> Option<Instant> {
        self.last_contact.get(&id).copied()
    }

    /// A server has said something. False if it was not heard from before.
    fn refresh_contact(&mut self, id: NodeId) -> bool {
        let at = self.last_contact.get_mut(&id);
        at.map(|at| *at = Instant::now()).is_some()
    }

    /// A server is heard for the first time. With too many unknown ones it is not remembered, and
    /// those are forgotten that are silent.
    fn add_contact(&mut self, id: NodeId, are_too_many_unknown: bool) {
        let now = Instant::now();
        match are_too_many_unknown {
            false => drop(self.last_contact.insert(id, now)),
            true => self.last_contact.retain(|_, at| now.duration_since(*at) < SILENCE_MAX),
        }
    }

    fn is_heard(&self, id: NodeId) -> bool {
        self.last_contact(id).is_some_and(|at| at.elapsed() < SILENCE_MAX)
    }

    /// How a listed server responds to the dials of this one, if it does.
    pub(super) fn response_of(&self, listed: &ServerAddr) -> Option<Presence> {
        self.connections.response_of(listed)
    }
}

/// Hands the replica's messages to the connections.
pub(super) struct PeerTransport<'a> {
    connections: &'a PeerConnections,
}

impl Transport for PeerTransport<'_> {
    fn send(&mut self, envelope: Envelope) {
        self.connections.send(&envelope);
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        self.connections.send_snapshot(envelope)
    }

    fn flush(&mut self) {
        self.connections.flush();
    }
}
