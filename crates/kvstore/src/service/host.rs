//! What the service needs from the server that it runs in. The real server and the simulator
//! implement it.

use raft::StateMachine;
use raft::driver::Input;
use raft::node::{Change, Index, Member, Node};
use raft::replica::Replica;

use super::error::ServiceError;
use super::forward::message::ForwardMessage;
use super::request::Inspection;
use super::response::Report;
use super::value_check::ValueCheck;
use crate::leader::lease_timers::LeaseTimers;
use crate::leader::quota::Quota;
use crate::machine::observed::Machine;
use crate::peer_identity::KnownPeers;
use crate::store::{FeatureLevel, Leases, Store};
use crate::wire::admin::MemberChange;
use crate::wire::response::LeaderHint;

/// A message for a peer was not sent, because there is no connection or its queue is full. A later
/// attempt may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendError;

/// The server around a [`Service`](super::Service).
pub trait Host {
    /// The state machine of the replica.
    type Machine: StateMachine<Image = Store> + AsRef<Machine>;

    /// The replica, once this server belongs to a cluster.
    fn replica(&self) -> Option<&Replica<Self::Machine>>;

    /// Queues an input for the replica's next turn.
    fn push(&mut self, input: Input);

    /// Sends a message over the connection to a peer. The message may be lost or overtaken, but
    /// must not be delivered twice.
    ///
    /// # Errors
    /// It was not sent.
    fn send(&mut self, to: Member, message: &ForwardMessage) -> Result<(), SendError>;

    /// The replica, for a call that takes effect at once. The host then takes another turn.
    fn replica_mut(&mut self) -> Option<&mut Replica<Self::Machine>>;

    /// The state machine, for its observations. The caller does not change the store.
    fn machine_mut(&mut self) -> Option<&mut Machine>;

    /// The leases and their timers, if this server leads and has applied an entry of its term.
    fn lease_timers(&mut self) -> Option<(&Leases, &mut LeaseTimers)>;

    /// Runs a check where it may wait for the disk, and then takes another turn.
    fn run_check(&mut self, check: ValueCheck);

    /// Calls [`Replica::purge`].
    fn purge(&mut self) {
        self.replica_mut().into_iter().for_each(Replica::purge);
    }

    /// Counts a successful keep-alive, for metrics.
    fn on_lease_renewed(&mut self) {}

    /// The storage quota that this server enforces while it leads.
    fn quota(&self) -> Option<Quota>;

    /// The feature levels that the peers have announced.
    fn known_peers(&self) -> &KnownPeers;

    /// The last leader that this server knew, with its address.
    fn leader_hint(&self) -> Option<LeaderHint>;

    /// Why this server serves no requests, for example because it was removed from its cluster.
    fn unavailable_reason(&self) -> Option<String>;

    /// The last log index, if this server has not learned since its start which entries after its
    /// snapshot are committed.
    fn unconfirmed_through(&self) -> Option<Index>;

    /// What to tell a client whose write does not fit on the disk.
    fn no_space_message(&self) -> String;

    /// Reports on this server.
    ///
    /// # Errors
    /// The report cannot be made.
    fn inspect(&mut self, inspection: Inspection) -> Result<Report, ServiceError>;

    /// Looks up the incarnation and address of the server that a membership change names.
    ///
    /// # Errors
    /// That server has not asked to join, or cannot be added.
    fn resolve_change(&self, change: &MemberChange) -> Result<Change, ServiceError>;

    /// Calls [`Replica::expedite_commit`].
    fn expedite_commit(&mut self, follower: Member) {
        if let Some(replica) = self.replica_mut() {
            replica.expedite_commit(follower);
        }
    }

    /// The Raft node.
    fn node(&self) -> Option<&Node> {
        self.replica().map(Replica::node)
    }

    /// The state machine. It is missing while this server waits to replace a corrupt snapshot.
    fn machine(&self) -> Option<&Machine> {
        self.replica()?.machine().map(AsRef::as_ref)
    }

    /// The store.
    fn store(&self) -> Option<&Store> {
        self.machine().map(Machine::store)
    }

    /// The feature level of the cluster, as far as this server has applied the log.
    fn level(&self) -> FeatureLevel {
        self.store().map_or(FeatureLevel::BASE, Store::level)
    }
}

/// The member that this node follows, or the node itself if it leads.
pub(super) fn current_leader(node: &Node) -> Option<Member> {
    let id = node.leader()?;
    node.last_leading_member().filter(|member| member.id == id)
}
