//! What the service returns.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raft::node::{Configuration, Index, Member, NodeId, SnapshotPoint, Term};

use crate::leader::quota::StorageUsage;
use crate::metrics::ServerMetrics;
use crate::store::auth::{Caller, Need};
use crate::store::command::{Body, Decoded};
use crate::store::txn::{ResultsPage, ResultsPosition, Transaction, TxnOutcome};
use crate::store::{
    Action, Alarm, AlarmKind, Alarms, FeatureLevel, PageBudget, Rejection, Revision, Store,
    Unloaded, View, WriteResult,
};
use crate::wire::activity::ClusterActivity;
use crate::wire::details::DetailReport;
use crate::wire::feed::FeedPage;
use crate::wire::lease::LeasePage;
use crate::wire::query::FeatureReport;
use crate::wire::response::{self, LogEntries, StatusReport};
use crate::wire::server_report::ServerReport;
use crate::wire::tls::CertificateReport;

/// The result of a request.
#[derive(Debug)]
pub struct Response {
    /// The Raft term of this server.
    pub term: Term,
    /// The revision of this server's store. It includes the request's own write.
    pub revision: Revision,
    /// The result itself.
    pub body: ResponseBody,
}

/// The result of each kind of request.
#[derive(Debug)]
pub enum ResponseBody {
    /// The result of a read or of a wait for a revision. The reads of one batch share a view. Drop
    /// it soon: it keeps replaced values in memory, and the next write copies what it shares.
    View(Arc<View>),
    /// The result of the command at this index. A transaction that was executed is a
    /// [`Txn`](Self::Txn) instead, and an error of users and permissions is a `ServiceError`.
    Written(Index, WriteResult),
    /// A transaction was applied at this index.
    Txn(Index, Box<TxnResults>),
    /// The result of a lease request.
    Lease(Box<Result<LeasePage, Rejection>>),
    /// The result of an inspection.
    Report(Box<Report>),
    /// The members and the leader.
    Cluster(Box<ClusterReport>),
    /// The whole state, and its position in the log.
    Snapshot(Box<(SnapshotPoint, Store)>),
    /// A membership change is committed, at this index or before.
    MembersChanged(Index),
    /// This server is now the leader.
    LeadershipTransferred(NodeId),
}

/// The result of an inspection.
#[derive(Debug)]
pub enum Report {
    /// The status of the server and its cluster.
    Status(Box<StatusReport>),
    /// Feature levels and the size of the history.
    Features(FeatureReport),
    /// When its certificates expire.
    Certificates(CertificateReport),
    /// The version, disk and settings of the server.
    Details(Box<DetailReport>),
    /// Log entries.
    Log(LogEntries),
    /// Committed log entries.
    Feed(FeedPage),
    /// The metrics of the server.
    Metrics(Box<ServerMetrics>),
    /// The members with their own reports.
    Overview(Overview),
    /// What the clients of each member do.
    Activity {
        /// The latest reports.
        report: ClusterActivity,
        /// Whether newer ones were requested and should arrive soon.
        is_awaited: bool,
    },
}

/// The members of a cluster with their own reports.
#[derive(Debug)]
pub struct Overview {
    /// The report of this server.
    pub own: Arc<ServerReport>,
    /// The members and the servers that wait to join, by ID. This server is always among them. An
    /// ID occurs twice while a server with a new data directory replaces its predecessor.
    pub members: Vec<MemberOverview>,
}

impl Overview {
    /// How long a requested report is worth waiting for.
    pub const WAIT_MAX: Duration = Duration::from_millis(300);
}

/// One member in an [`Overview`].
#[derive(Debug)]
pub struct MemberOverview {
    /// The member as this server lists it.
    pub listed: response::Member,
    /// Whether this server reaches it.
    pub state: MemberState,
    /// Whether a new report was requested and should arrive soon.
    pub is_awaited: bool,
    /// The age of its last report, and that report.
    pub report: Option<(Duration, Arc<ServerReport>)>,
}

/// Whether a server reaches a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It is connected, and responds to requests for reports.
    Up,
    /// It is not connected, or does not respond.
    Unreachable,
}

/// What a server knows of its cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterReport {
    /// This server.
    pub me: Member,
    /// The leader, if this server knows one.
    pub leader: Option<Member>,
    /// The [number](super::member_number) of that leader, or 0.
    pub leader_number: u64,
    /// The members as of the last applied entry.
    pub members: Vec<MemberReport>,
    /// The configuration that lists them, with the reservations and the recorded peer URLs.
    pub configuration: Configuration,
    /// The Raft term of this server.
    pub term: Term,
    /// The last index that this server knows to be committed.
    pub commit: Index,
    /// The last index that this server has applied.
    pub applied: Index,
    /// The revision of this server's store.
    pub revision: Revision,
    /// The feature level as of the last applied entry.
    pub level: FeatureLevel,
    /// How full this server's store is.
    pub storage: StorageUsage,
    /// The alarms that are raised.
    pub raised_alarms: Alarms,
    /// The number of the leader, while it refuses writes because its disk is full or the quota is
    /// reached.
    pub no_space: Option<u64>,
    /// Whether this server has applied the entry that publishes its attributes. From then on,
    /// every linearizable report of any member includes them.
    pub is_published: bool,
}

impl ClusterReport {
    /// The alarms that are raised, and that of a leader without space.
    #[must_use]
    pub fn alarms(&self) -> BTreeSet<Alarm> {
        let no_space = self.no_space.map(|member| Alarm { kind: AlarmKind::NoSpace, member });
        self.raised_alarms.iter().chain(no_space).collect()
    }
}

/// One member in a [`ClusterReport`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MemberReport {
    /// Its id and incarnation.
    pub member: Member,
    /// Its [number](super::member_number).
    pub number: u64,
    /// The address at which its peers reach it.
    pub address: String,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// Its full name, or its id if it has published no other name.
    pub name: String,
    /// Whether the scheme of its peer URL is `https`.
    pub peer_has_tls: bool,
    /// Its published URLs. A server reports its own even before they are published.
    pub client_urls: Vec<String>,
}

/// A transaction that was applied, with a view from which its results can be read.
#[derive(Debug)]
pub struct TxnResults {
    /// The encoded command.
    pub command: Bytes,
    /// Which branch ran, and at which revision.
    pub outcome: TxnOutcome,
    /// The store after the transaction and before any later compaction. If the command was a retry,
    /// a compaction may have come between the first attempt and this one.
    pub view: Arc<View>,
}

impl TxnResults {
    /// Selects a page of the results. `None` if the command is not a transaction, which takes a
    /// digest collision within one session.
    pub fn page(
        &self,
        from: ResultsPosition,
        budget: PageBudget,
    ) -> Option<Result<Unloaded<ResultsPage>, Rejection>> {
        Some(self.view.select_txn_results(&self.transaction()?, self.outcome, from, budget))
    }

    /// Whether a caller may read all keys that the transaction names. A page that is not the last
    /// one ends with such a key, and later pages are reads.
    pub(crate) fn may_be_paged_by(&self, caller: &Caller) -> bool {
        let may_read = |txn| self.view.authorize(caller, Need::Results(&txn)).is_ok();
        !self.view.auth().is_enabled() || self.transaction().is_some_and(may_read)
    }

    fn transaction(&self) -> Option<Transaction> {
        let Body::Action(action) = Decoded::from_bytes(&self.command).ok()?.body else {
            return None;
        };
        if let Action::Txn(txn) = *action { Some(txn) } else { None }
    }
}
