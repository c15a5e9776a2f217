//! The state of the service.

use std::sync::Arc;
use std::time::Duration;
use std::vec::Drain;

use raft::node::{Node, NodeId, RoleName, Term};

use super::admission::state::{Admission, AdmissionLimits};
use super::alarm::SpaceAlarm;
use super::catch_up::CatchUp;
use super::error::{Outage, ServiceError};
use super::forward::forwarder::Forwarder;
use super::forward::watching::Watching;
use super::isolation::{Isolation, Prober};
use super::members::MemberChanges;
use super::publisher::Publisher;
use super::request::Requester;
use super::response::Response;
use super::table::{Origin, RequestTable};
use crate::leader::maintenance::has_applied_own_term;
use crate::store::command::CommandLimits;
use crate::store::compression::{Compression, Compressor};
use crate::store::{Store, View};

/// The settings of a service.
#[derive(Clone, Debug)]
pub struct ServiceOptions {
    /// The longest election timeout.
    pub election_timeout: Duration,
    /// The limits for commands that other members forward.
    pub limits: CommandLimits,
    /// A random number that is new at each start. It names forwarded requests and their sessions.
    pub nonce: u64,
    /// Which commands are compressed while this server leads.
    pub compression: Compression,
    /// How many writes may be in flight, and how many may wait.
    pub admission: AdmissionLimits,
}

/// Everything about the Raft node that a waiting request can be waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Leadership {
    role: RoleName,
    pub(super) leader: Option<NodeId>,
    pub(super) term: Term,
    transferring_to: Option<NodeId>,
    has_applied_own_term: bool,
}

impl Leadership {
    pub(super) fn of(node: &Node) -> Leadership {
        Leadership {
            role: node.role(),
            leader: node.leader(),
            term: node.term(),
            transferring_to: node.transferring_to(),
            has_applied_own_term: has_applied_own_term(node),
        }
    }
}

/// The requests of one server. `R` is the return address that its front ends use.
///
/// `invariants.rs` lists what holds between any two calls.
#[derive(Debug)]
pub struct Service<R> {
    pub(super) options: ServiceOptions,
    pub(super) compressor: Compressor,
    pub(super) admission: Admission,
    pub(super) table: RequestTable<R>,
    pub(super) forwarder: Forwarder,
    pub(super) watching: Watching,
    pub(super) prober: Prober,
    pub(super) publisher: Publisher,
    pub(super) alarm: SpaceAlarm,
    pub(super) member_changes: MemberChanges,
    /// The leader's count of ended checkpoint commands when waiting keep-alives were last tried.
    pub(super) checkpoints_ended: Option<u64>,
    /// `None` until the replica runs.
    pub(super) leadership: Option<Leadership>,
    /// The latest outage, and when it began.
    pub(super) outage: Outage,
    pub(super) leaderless_since: Duration,
    pub(super) next_scan: Duration,
    pub(super) is_stopping: bool,
    pub(super) catch_up: CatchUp,
    pub(super) pinned_views: Vec<Arc<View>>,
    /// The view that the responses of the current batch share.
    view: Option<Arc<View>>,
    pub(super) responses: Vec<(R, Result<Response, ServiceError>)>,
}

impl<R: Requester> Service<R> {
    /// A service without requests.
    #[must_use]
    pub fn new(options: ServiceOptions) -> Service<R> {
        Service {
            compressor: Compressor::new(options.compression),
            admission: Admission::new(&options.admission),
            table: RequestTable::new(options.nonce),
            forwarder: Forwarder::new(options.nonce),
            watching: Watching::default(),
            prober: Prober::default(),
            publisher: Publisher::default(),
            alarm: SpaceAlarm::new(options.election_timeout),
            member_changes: MemberChanges::new(options.election_timeout),
            checkpoints_ended: None,
            leadership: None,
            outage: Outage::FIRST,
            leaderless_since: Duration::ZERO,
            next_scan: Duration::ZERO,
            is_stopping: false,
            catch_up: CatchUp::default(),
            pinned_views: Vec::new(),
            view: None,
            responses: Vec::new(),
            options,
        }
    }

    /// Takes the responses that are ready, and ends the batch. Call it before each turn of the
    /// replica, so that the service holds no view while commands are applied.
    pub fn take_responses(&mut self) -> Drain<'_, (R, Result<Response, ServiceError>)> {
        self.view = None;
        self.responses.drain(..)
    }

    /// The requesters that still wait for a response.
    pub fn requesters(&self) -> impl Iterator<Item = &R> {
        self.table.iter().filter_map(|(_, pending)| match &pending.origin {
            Origin::Local(requester) => Some(requester),
            Origin::Member(_) | Origin::ClientUrls(_) | Origin::Ended => None,
        })
    }

    /// Whether the service holds no request, not even one that has timed out.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of requests that the service holds.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Whether this server is cut off from its cluster, as of the last turn.
    #[must_use]
    pub fn isolation(&self) -> Isolation {
        self.prober.isolation()
    }

    /// Whether this server hears its leader, and has applied all that the leader has announced.
    #[cfg(feature = "server")]
    pub(crate) fn is_up_to_date(&self, host: &impl super::host::Host) -> bool {
        host.replica().is_some_and(|replica| {
            let node = replica.node();
            self.prober.hears_leader()
                && node.applied() >= replica.announced_commit()
                && has_applied_own_term(node)
        })
    }

    /// When this server last lost its leader.
    #[must_use]
    pub(crate) fn leaderless_since(&self) -> Duration {
        self.leaderless_since
    }

    /// The current view of `store`.
    pub(super) fn view(&mut self, store: &Store) -> Arc<View> {
        let view = self.view.take().filter(|view| view.applied() == store.applied());
        Arc::clone(self.view.insert(view.unwrap_or_else(|| Arc::new(store.view()))))
    }
}
