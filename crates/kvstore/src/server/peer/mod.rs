//! The other servers. Each server makes a connection of its own to every other one and uses it only
//! to send, so there are two between any two servers; snapshots have two more.
//!
//! With one connection for each direction, two servers never have to agree on which connection to
//! keep.
//!
//! - `outbound.rs` keeps the connections that this server makes (`connections.rs`), `dial.rs` makes
//!   one.
//! - `inbound.rs` reads what other servers send, and hands on what counts. Whether a message counts
//!   is decided in [`peer_identity`](crate::peer_identity).
//! - `ack_timeout.rs` keeps the kernel from ending a connection that is only congested, and
//!   `send_buffer.rs` lets it fill a long link.
//! - `authorize.rs` decides which server the certificate of a peer may speak for.
//! - `verify.rs` dials a server that has connected, before its messages count.
//! - `one_way.rs` sends on the connection that a server has made, if that server cannot be dialed.
//! - `join.rs` is how a server is added to a cluster, on both sides.
//! - `crash_check.rs` finds out whether a leader that hung up has crashed.
//! - `reachability.rs` finds out whether the machine of a silent leader is gone.
//! - `other_program.rs` tells other programs apart that listen where a server should.
//! - `former_members.rs` looks for the cluster from which this one was recovered.
//! - `overview.rs` exchanges the reports of the cluster overview (`report_cache.rs`), and
//!   `activity.rs` those of `kvctl top`.
//! - `rehearsal.rs` tests the connections of a takeover's members, before their servers exist.
//! - `relay.rs` has the connections over which a member relays its clients.
//! - `repair.rs` fetches and serves copies of damaged values.
//! - `snapshots.rs` has the connections for snapshots (`snapshot_channel.rs`).

pub(super) mod ack_timeout;
mod activity;
pub(super) mod authorize;
pub(super) mod claims;
mod connections;
mod crash_check;
mod credential;
pub(super) mod dial;
pub(super) mod former_members;
pub(super) mod inbound;
pub(super) mod join;
mod join_requests;
mod one_way;
mod open_connection;
mod other_program;
pub(super) mod outbound;
mod overview;
pub(super) mod ping;
pub(super) mod reachability;
pub(super) mod rehearsal;
pub(super) mod relay;
pub(super) mod repair;
mod report_cache;
mod send_buffer;
mod snapshot_channel;
pub(super) mod snapshots;
#[cfg(test)]
mod tests;
mod urls;
mod verify;

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use raft::bootstrap::ServerAddr;
use raft::node::{Member, NodeId};
use raft::replica::Transport;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::connections::PeerConnections;
pub(super) use self::credential::PeerCredential;
use self::join_requests::{JoinRequest, JoinRequests};
use self::report_cache::ReportCache;
use super::local::LocalMember;
use crate::config::Config;
use crate::peer_identity::{KnownPeers, SILENCE_MAX};
use crate::service::{ForwardMessage, SendError};
use crate::store::FeatureLevel;
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::activity::Activity;
use crate::wire::response::LeaderHint;
use crate::wire::server_report::ServerReport;

/// Servers outside the cluster of which it is remembered when they were heard.
const UNKNOWN_CONTACTS_MAX: usize = 64;

/// What this server has to do with the others.
#[derive(Debug, Default)]
pub(super) struct Peers {
    pub(super) connections: PeerConnections,
    /// What dials have found out about the peers.
    pub(super) known: KnownPeers,
    /// Servers that ask to be added to the cluster.
    join_requests: JoinRequests,
    /// The other members of the cluster from which this server was recovered.
    former_members: Vec<ServerAddr>,
    /// When each server was last heard from.
    last_contact: BTreeMap<NodeId, Instant>,
    /// Connections for snapshots that others have made.
    snapshot_connection_count: u32,
    reports: ReportCache<ServerReport>,
    activities: ReportCache<Activity>,
    repairs: repair::Repairs,
    /// The sockets that are read, whichever side has connected.
    sockets: Vec<Weak<BufferedSocket>>,
    /// Forwarded messages are queued and have not been written.
    has_forwarded: bool,
    /// There may be other servers to connect to.
    members_changed: Rc<Notify>,
    /// The leader's machine should be probed.
    leader_is_silent: Rc<Notify>,
}

impl Peers {
    /// See [`KnownPeers::with_hold`].
    pub(super) fn with_hold(hold: Option<FeatureLevel>) -> Peers {
        Peers { known: KnownPeers::with_hold(hold), ..Peers::default() }
    }

    /// There may be other servers to connect to than before.
    pub(super) fn on_members_changed(&self) {
        self.members_changed.notify_one();
    }

    /// Accepts and dials a member that the log does not list.
    pub(super) fn add_peer(&mut self, member: Member, address: &str) {
        self.known.add_address(member, address);
        self.dial_new_addresses();
    }

    /// Dials the addresses that were learned since the last call.
    fn dial_new_addresses(&mut self) {
        if self.known.take_new_addresses() {
            self.on_members_changed();
        }
    }

    /// Where a member listens, if that is known.
    pub(super) fn address_of<'a>(
        &'a self,
        local: &'a LocalMember,
        member: Member,
    ) -> Option<&'a str> {
        self.known.address_of(&local.identity(), member)
    }

    /// The last leader that was heard from, and where it listens.
    pub(super) fn leader_hint(&self, local: &LocalMember) -> Option<LeaderHint> {
        let node = local.node()?;
        let (id, term) = node.last_leader()?;
        let address = self.address_of(local, node.last_leading_member()?)?.to_string();
        Some(LeaderHint { id: id.to_string(), address, term: term.0 })
    }

    /// Ends every connection. Those that are needed are made anew.
    pub(super) fn close_connections(&mut self) {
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
    pub(super) fn send_bootstrap_status(&self, local: &LocalMember) {
        if let Some(status) = local.bootstrap_status() {
            self.connections.send_bootstrap_status(&status);
        }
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

    /// Why this server cannot connect to others.
    pub(super) fn dial_warnings(&self) -> impl Iterator<Item = String> {
        let warnings =
            self.connections.iter().map(|it| [it.other_program_warning(), it.dial_warning()]);
        warnings.flatten().flatten()
    }

    /// Whether this server has made a connection to exactly this member.
    pub(super) fn is_connected_to(&self, member: Member) -> bool {
        self.connections.iter().any(|it| it.leads_to(member) && !it.is_one_way())
    }

    /// Whether the cluster from which this server was recovered had a server with this ID.
    pub(super) fn is_former_member(&self, id: NodeId) -> bool {
        self.former_members.iter().any(|server| server.id == id)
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

    /// Records a message from a server. If it is unknown and there are too many of those, it is not
    /// remembered, and the silent servers are forgotten.
    fn record_contact(&mut self, local: &LocalMember, id: NodeId) {
        let now = Instant::now();
        if let Some(at) = self.last_contact.get_mut(&id) {
            *at = now;
            return;
        }
        let unknown = self.last_contact.keys().filter(|id| !local.is_listed(**id)).count();
        match local.is_listed(id) || unknown < UNKNOWN_CONTACTS_MAX {
            true => drop(self.last_contact.insert(id, now)),
            false => self.last_contact.retain(|_, at| now.duration_since(*at) < SILENCE_MAX),
        }
    }

    fn is_heard(&self, id: NodeId) -> bool {
        self.last_contact(id).is_some_and(|at| at.elapsed() < SILENCE_MAX)
    }
}

/// The servers of a configuration that have valid IDs.
pub(super) fn server_addresses(config: &Config) -> Vec<ServerAddr> {
    let servers = config.servers.iter().filter_map(|server| {
        Some(ServerAddr { id: NodeId::new(&server.id).ok()?, address: server.address.clone() })
    });
    servers.collect()
}
