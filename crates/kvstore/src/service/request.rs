//! What a front end can request from the service.

use std::time::Duration;

use raft::node::Reservation;
use serde::{Deserialize, Serialize};

use super::error::{Effect, Outage};
use super::proposal::{Proposal, keys_bytes};
use crate::store::auth::Caller;
use crate::store::{FeatureLevel, Keys, Revision, UrlList};
use crate::wire::admin::MemberChange;
use crate::wire::lease::LeaseSubject;
use crate::wire::request::Consistency;

/// The memory that a request in flight is assumed to use in addition to its keys and values.
pub const REQUEST_OVERHEAD_BYTES: u64 = 256;

/// No request waits longer than this, whatever its client asks for.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// One request.
#[derive(Clone, Debug)]
pub struct Request {
    /// On whose behalf it is made.
    pub caller: Caller,
    /// The number of the connection on which it has arrived, or 0.
    pub connection: u32,
    /// When it ends at the latest, on the server's monotonic clock.
    pub deadline: Duration,
    /// What happens if this server is not the leader.
    pub routing: Routing,
    /// What is requested.
    pub operation: Operation,
}

/// The return address of a request.
pub trait Requester {
    /// Whether the response is no longer needed. A cancelled request is not retried and gets no
    /// response, but an attempt that was already made can still be applied.
    fn is_cancelled(&self) -> bool;
}

/// What a server that is not the leader does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routing {
    /// It serves reads, and names the leader in response to other requests. Without a leader, a
    /// request waits until the outage has lasted an election timeout.
    Redirect {
        /// The client was already told about this outage and found no leader elsewhere. Its request
        /// then waits for a further election timeout.
        returns_during: Option<Outage>,
    },
    /// It rejects the request immediately.
    LeaderOnly,
    /// It serves reads, and forwards writes, lease requests and numbered changes to the leader.
    /// Without a leader, a request waits until its deadline.
    Forward,
}

/// What is requested.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Returns a view of the store, on which the front end evaluates its query.
    Read {
        /// How fresh the view must be.
        consistency: Consistency,
        /// The feature level that the query needs.
        level: FeatureLevel,
        /// What the query will reveal to the caller.
        scope: Scope,
    },
    /// Returns a view when this server has reached the revision, or else at the deadline. The front
    /// end makes this request as the server, and authorizes each use of the view.
    WaitForRevision(Revision),
    /// Replicates and applies a command.
    Propose(Proposal),
    /// Renews or inspects leases, whose timers only the leader has.
    Lease(Box<LeaseSubject>),
    /// An operator's request.
    Admin(Box<Admin>),
}

/// What a read reveals, which decides who may make it.
#[derive(Clone, Debug)]
pub enum Scope {
    /// Only that the read has succeeded, as for a health check.
    Public,
    /// What any user may know, such as the revision.
    AnyUser,
    /// Anything.
    Root,
    /// These keys, at any revision.
    Keys(Box<[Keys]>),
    /// The roles of this user.
    User(Box<str>),
    /// The permissions of this role.
    Role(Box<str>),
}

impl From<Keys> for Scope {
    fn from(keys: Keys) -> Scope {
        Scope::Keys(Box::new([keys]))
    }
}

/// An operator's request.
#[derive(Clone, Debug)]
pub enum Admin {
    /// Reports on this server. Only the feed needs a leader.
    Inspect(Inspection),
    /// Returns the whole state, for a backup.
    Snapshot(Consistency),
    /// Starts to remove deleted data from this server's files, and returns a view.
    Purge,
    /// Returns a view for checking passwords and tokens. A quarantined server returns it too, so
    /// that an operator can log in to resolve the mismatch.
    Credentials,
    /// Returns the members and the leader. A stale report is made with or without a leader.
    Cluster(Consistency),
    /// Changes the membership.
    ChangeMembers(MemberChange),
    /// Changes the membership as etcd's API does. With [`Routing::Forward`], it is forwarded.
    ChangeByNumber(NumberedChange),
    /// Transfers leadership to this voter, or to the most up-to-date one.
    TransferLeadership(Option<String>),
}

/// A change of the membership. The order of the variants is part of the forwarding protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NumberedChange {
    /// Reserves a place for a server that has not started yet.
    Reserve(Reservation),
    /// Removes the member or the reservation with this number.
    Remove(u64),
    /// Makes the learner with this number a voter.
    Promote(u64),
    /// Gives the member or the reservation with this number these peer URLs. It needs
    /// [`FeatureLevel::LARGE`].
    Update(u64, UrlList),
    /// Like `Reserve`, and records the peer URLs of the server. It needs [`FeatureLevel::LARGE`].
    ReserveWithUrls(Reservation, UrlList),
}

/// What a server can report about itself.
#[derive(Clone, Copy, Debug)]
pub enum Inspection {
    /// Its status and that of its cluster.
    Status,
    /// Feature levels and the size of the history.
    Features,
    /// When its certificates expire.
    Certificates,
    /// Its version, free disk space and settings, and why it refuses writes.
    Details,
    /// Its metrics.
    Metrics,
    /// The members of its cluster, each with its own report.
    Overview(PeerReports),
    /// What the clients of each member do.
    Activity(PeerReports),
    /// Entries of its own log, committed or not.
    Log {
        /// The first index.
        from: u64,
        /// The maximum number of entries.
        limit: u32,
    },
    /// Committed entries of its log. This is a linearizable read.
    Feed {
        /// The index before the first one.
        after: u64,
        /// The log is kept from this index on.
        durable: u64,
    },
}

/// Which reports of other members an overview has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerReports {
    /// None.
    Omit,
    /// The last ones that have arrived.
    Cached,
    /// The same. The server also requests new ones, unless it has just done so.
    Request,
}

/// What a request needs from the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Nothing: any state of this server will do.
    Local,
    /// What this server has applied, provided that it has heard from a leader since it started.
    StaleRead,
    /// Everything that was acknowledged before the request began.
    LinearizableRead,
    /// The same, on the leader.
    LeaderRead,
    /// A change that the leader makes.
    Write,
}

impl From<Consistency> for Access {
    fn from(consistency: Consistency) -> Access {
        match consistency {
            Consistency::Linearizable => Access::LinearizableRead,
            Consistency::Stale => Access::StaleRead,
        }
    }
}

impl Operation {
    pub(super) fn access(&self) -> Access {
        match self {
            Operation::Read { consistency, .. } => (*consistency).into(),
            Operation::WaitForRevision(_) => Access::Local,
            Operation::Propose(_) => Access::Write,
            Operation::Lease(_) => Access::LeaderRead,
            Operation::Admin(admin) => match **admin {
                Admin::Inspect(Inspection::Feed { .. }) => Access::LinearizableRead,
                Admin::Inspect(_)
                | Admin::Cluster(Consistency::Stale)
                | Admin::Purge
                | Admin::Credentials => Access::Local,
                Admin::Snapshot(consistency) | Admin::Cluster(consistency) => consistency.into(),
                Admin::ChangeMembers(_)
                | Admin::ChangeByNumber(_)
                | Admin::TransferLeadership(_) => Access::Write,
            },
        }
    }

    /// Whether it reads or changes the keys or the leases, which a quarantined server refuses.
    pub(super) fn is_refused_in_quarantine(&self) -> bool {
        let Operation::Admin(admin) = self else { return true };
        match **admin {
            Admin::Snapshot(_) | Admin::Purge | Admin::Inspect(Inspection::Feed { .. }) => true,
            Admin::Inspect(_)
            | Admin::Credentials
            | Admin::Cluster(_)
            | Admin::ChangeMembers(_)
            | Admin::ChangeByNumber(_)
            | Admin::TransferLeadership(_) => false,
        }
    }

    pub(super) fn numbered_change(&self) -> Option<&NumberedChange> {
        let Operation::Admin(admin) = self else { return None };
        if let Admin::ChangeByNumber(change) = &**admin { Some(change) } else { None }
    }

    /// The size of its command, or 0 if it is no write.
    #[must_use]
    pub(crate) fn command_bytes(&self) -> u64 {
        if let Operation::Propose(proposal) = self { proposal.command().len() as u64 } else { 0 }
    }

    /// What is known of the operation if it ends without a result.
    pub(crate) fn effect_without_result(&self) -> Effect {
        if self.access() == Access::Write { Effect::Unknown } else { Effect::NotApplied }
    }

    /// The feature level that the cluster must have.
    pub(crate) fn level(&self) -> FeatureLevel {
        match self {
            Operation::Read { level, .. } => *level,
            Operation::Propose(proposal) => proposal.level,
            Operation::Lease(_) => FeatureLevel::LEASES,
            Operation::WaitForRevision(_) => FeatureLevel::BASE,
            Operation::Admin(_) => match self.numbered_change() {
                Some(NumberedChange::Update(..) | NumberedChange::ReserveWithUrls(..)) => {
                    FeatureLevel::LARGE
                }
                Some(_) => FeatureLevel::ETCD,
                None => FeatureLevel::BASE,
            },
        }
    }

    /// The memory that the operation is assumed to use while it is in flight.
    pub(crate) fn bytes(&self) -> u64 {
        let own = match self {
            Operation::Propose(proposal) => proposal.bytes(),
            Operation::Read { scope: Scope::Keys(keys), .. } => keys_bytes(keys),
            Operation::Lease(subject) => match &**subject {
                LeaseSubject::Show(_, after) => after.len(),
                LeaseSubject::KeepAlive(_) | LeaseSubject::List(_) => 0,
            },
            Operation::Read { .. } | Operation::WaitForRevision(_) | Operation::Admin(_) => 0,
        };
        REQUEST_OVERHEAD_BYTES + own as u64
    }
}
