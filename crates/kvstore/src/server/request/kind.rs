//! What every kind of request that needs the replica has to say of itself. The files of the kinds
//! implement it.

use crate::store::FeatureLevel;
use crate::store::txn::TxnOutcome;
use crate::wire::admin::{Change, Transfer};
use crate::wire::lease::LeaseRequest;
use crate::wire::query::{Query, ScanAt, Watch};
use crate::wire::request::{Consistency, Get, Route, Scan, Write};
use crate::wire::snapshot::SnapshotRequest;

/// A request that needs the replica.
#[derive(Debug)]
pub(super) enum RequestKind {
    Get(Get),
    Scan(Scan),
    ScanAt(ScanAt),
    Query(Query),
    Watch(Watch),
    Lease(LeaseRequest),
    Write(Write),
    /// A transaction that was applied, and whose results are still to be read.
    AppliedTxn(Write, TxnOutcome),
    Change(Change),
    Transfer(Transfer),
    Snapshot(SnapshotRequest),
}

impl RequestKind {
    /// Whether its answer is read from the history in one go.
    pub(super) fn reads_history(&self) -> bool {
        matches!(self, RequestKind::Query(_) | RequestKind::AppliedTxn(..))
    }
}

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Reads everything that was acknowledged before it began.
    LinearizableRead,
    /// The same, of what only the leader has.
    LeaderRead,
    /// Reads what this server has applied.
    StaleRead,
    /// Asks the leader to do something.
    Write,
}

impl From<Consistency> for Access {
    fn from(consistency: Consistency) -> Self {
        match consistency {
            Consistency::Linearizable => Access::LinearizableRead,
            Consistency::Stale => Access::StaleRead,
        }
    }
}

/// What the server must know of a request, whatever its kind.
pub(super) trait Properties {
    /// What it needs.
    fn access(&self) -> Access;

    /// The feature level that the cluster must have.
    fn level(&self) -> FeatureLevel {
        FeatureLevel::BASE
    }

    /// Which servers may answer.
    fn route(&self) -> Route {
        Route::Any
    }

    /// How much longer its client waits.
    fn timeout_ms(&self) -> u32;

    /// The length of its byte strings.
    fn bytes(&self) -> usize;

    /// Copies its byte strings out of the frame that it came in. A request that waits for long
    /// would keep all of the frame's memory, whatever else came in it.
    fn detach_from_frame(&mut self) {}
}

/// Calls the same method of whatever kind a request is.
macro_rules! properties_of {
    ($kind:expr, $request:ident => $call:expr) => {
        match $kind {
            RequestKind::Get($request) => $call,
            RequestKind::Scan($request) => $call,
            RequestKind::ScanAt($request) => $call,
            RequestKind::Query($request) => $call,
            RequestKind::Watch($request) => $call,
            RequestKind::Lease($request) => $call,
            RequestKind::Write($request) | RequestKind::AppliedTxn($request, _) => $call,
            RequestKind::Change($request) => $call,
            RequestKind::Transfer($request) => $call,
            RequestKind::Snapshot($request) => $call,
        }
    };
}

impl Properties for RequestKind {
    fn access(&self) -> Access {
        properties_of!(self, request => request.access())
    }

    fn level(&self) -> FeatureLevel {
        properties_of!(self, request => request.level())
    }

    fn route(&self) -> Route {
        properties_of!(self, request => Properties::route(request))
    }

    fn timeout_ms(&self) -> u32 {
        properties_of!(self, request => Properties::timeout_ms(request))
    }

    fn bytes(&self) -> usize {
        properties_of!(self, request => Properties::bytes(request))
    }

    fn detach_from_frame(&mut self) {
        properties_of!(self, request => request.detach_from_frame());
    }
}
