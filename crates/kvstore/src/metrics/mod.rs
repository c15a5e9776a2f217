//! What a server measures about itself, as plain data. The event loop counts without locks or
//! atomics, and copies its counters when a front end requests them.

mod histogram;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raft::node::NodeId;

pub use self::histogram::Histogram;
use crate::leader::quota::StorageUsage;
use crate::store::counts::ChangeCounts;
use crate::wire::diagnostics::DiagnosticReport;

/// The metrics of one server at one moment. They contain no keys, paths or addresses, because any
/// client may read them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ServerMetrics {
    /// The ID of the server.
    pub server: String,
    /// The name of its cluster.
    pub cluster: String,
    /// The Git commit from which its program was built, if that is known.
    pub build_commit: Option<&'static str>,
    /// The feature level that it has applied.
    pub level: crate::store::FeatureLevel,
    /// The feature level at which it holds the cluster.
    pub level_hold: Option<crate::store::FeatureLevel>,
    /// What it has counted since its start.
    pub counters: Counters,
    /// The state of its Raft node. All zero until it belongs to a cluster.
    pub raft: RaftMetrics,
    /// The size of its store. All zero until it has one.
    pub store: StoreMetrics,
    /// Its value files and their cache.
    pub values: crate::value_files::ValueUsage,
    /// The changes that its store has applied.
    pub changes: ChangeCounts,
    /// The size of the entries that it has written to its log.
    pub log_bytes_written: u64,
    /// The time until each server acknowledged a heartbeat, for a sample of the heartbeats.
    pub round_trips: BTreeMap<NodeId, Histogram>,
    /// The recent latency of its disk and links.
    pub latency: crate::wire::latency::LatencyReport,
    /// The traffic with each server to which it keeps a connection.
    pub peers: BTreeMap<NodeId, PeerTraffic>,
    /// The servers to which it is sending a snapshot.
    pub sending_snapshots_to: Vec<NodeId>,
    /// The server from which it is receiving a snapshot.
    pub receiving_snapshot_from: Option<NodeId>,
    /// Whether that snapshot is complete, and is being loaded.
    pub is_loading_snapshot: bool,
    /// The file system of its data directory, unless it cannot be queried.
    pub disk: Option<DiskMetrics>,
    /// Whether it syncs its log on a separate thread, and not on the event loop.
    pub syncs_on_thread: bool,
    /// Whether it refuses writes that add data.
    pub refuses_writes: bool,
    /// The writes that wait for admission.
    pub queued_writes: u64,
    /// The lines that the audit log has dropped.
    pub lost_audit_lines: u64,
    /// How much of its quota the fullest prefix uses, in percent.
    pub prefix_quota_percent: u64,
    /// Whether any prefix has a quota.
    pub has_prefix_quotas: bool,
    /// The log index at which its data was last compared with that of other members.
    pub compared_index: u64,
    /// Whether its data differed then, and did not have the majority.
    pub has_mismatch: bool,
    /// Whether it is in contact with another cluster that has the same name.
    pub sees_other_cluster: bool,
    /// The alarms that are raised.
    pub alarms: crate::store::Alarms,
    /// The number of open client connections.
    pub client_connections: u32,
    /// Their limit, which is lower than the configured one if file descriptors are scarce.
    pub client_connections_max: u32,
    /// The expiry of each certificate by its use, in seconds of Unix time.
    pub certificates: Vec<(&'static str, i64)>,
    /// Builds the server's part of a support bundle, which is only for the role `root`.
    pub(crate) diagnostics: Option<DiagnosticSource>,
}

/// A function of a server's metrics, which any thread can call.
#[derive(Clone)]
pub struct FromMetrics<T>(pub Arc<MetricsFn<T>>);

type MetricsFn<T> = dyn Fn(Box<ServerMetrics>, WatchMetrics) -> T + Send + Sync;

/// Encodes metrics in the text format of Prometheus. Only `kvhttp` knows their names.
pub type RenderMetrics = FromMetrics<Option<String>>;

pub(crate) type DiagnosticSource = FromMetrics<DiagnosticReport>;

impl<T> fmt::Debug for FromMetrics<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("FromMetrics")
    }
}

/// What the event loop has counted since the server started.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Counters {
    /// The time from the arrival of a request to its response, in the order of
    /// [`RequestType::ALL`].
    pub requests: [Histogram; RequestType::ALL.len()],
    /// The slow requests, in the order of [`SlowCause::ALL`].
    pub slow_requests: [u64; SlowCause::ALL.len()],
    /// The writes that failed because they were not committed in time, or at all.
    pub failed_writes: u64,
    /// The reads that failed for lack of a leader, of time or of capacity.
    pub failed_reads: u64,
    /// The slow requests that were reads.
    pub slow_reads: u64,
    /// The commands that took 100 ms or more to apply.
    pub slow_applies: u64,
    /// How often this server was late by a heartbeat interval while it was the leader.
    pub late_heartbeats: u64,
    /// The keep-alives that this server has served as the leader.
    pub lease_renewals: u64,
    /// When the history was last compacted, in seconds of Unix time, or 0.
    pub compacted_at: u64,
    /// The transfers of snapshots, by the other server.
    pub transfers: BTreeMap<NodeId, SnapshotTransfers>,
    /// How often this server has learned of a new leader.
    pub leader_changes: u64,
    /// The replacements of members that this server has begun by itself, as the leader.
    pub member_replacements: u64,
    /// The time to write and sync one batch of the log.
    pub log_writes: Histogram,
    /// The time to write one snapshot.
    pub snapshots: Histogram,
    /// How often the event loop has stalled.
    pub stalls: u64,
    /// The total time of those stalls.
    pub stall_time: Duration,
}

/// The transfers of snapshots to and from one other server.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SnapshotTransfers {
    /// The durations of the completed transfers to it.
    pub sent: Histogram,
    /// The durations of the completed transfers from it.
    pub received: Histogram,
    /// The transfers to it that were interrupted, and have been started again.
    pub send_failures: u64,
    /// The transfers from it that have failed.
    pub receive_failures: u64,
}

/// The watch streams of etcd's API.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct WatchMetrics {
    /// The open streams.
    pub streams: u64,
    /// Their watches.
    pub watches: u64,
    /// The watches that have not read the latest revision.
    pub slow_watches: u64,
    /// The events that are queued for clients.
    pub pending_events: u64,
    /// The events that were sent since the server started.
    pub sent_events: u64,
}

/// A member of the cluster.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct MemberMetrics {
    /// Its server ID.
    pub id: NodeId,
    /// Its ID in etcd's API.
    pub number: u64,
    /// Whether this server has a connection to it.
    pub is_connected: bool,
}

/// The state of a Raft node.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RaftMetrics {
    /// Whether it knows the leader of its term.
    pub has_leader: bool,
    /// Whether it is that leader.
    pub is_leader: bool,
    /// Whether it is a member without a vote.
    pub is_learner: bool,
    /// The number of voting members.
    pub voters: u64,
    /// The last index that it knows to be committed.
    pub commit: u64,
    /// The last index that it has applied.
    pub applied: u64,
    /// The last index of its log.
    pub last: u64,
    /// The other members, if it is the leader.
    pub followers: Vec<FollowerMetrics>,
    /// Its ID in etcd's API.
    pub number: u64,
    /// All members.
    pub members: Vec<MemberMetrics>,
    /// Whether corrupt data keeps it from applying its log.
    pub is_corrupt: bool,
}

/// A member, as its leader sees it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FollowerMetrics {
    /// Its ID.
    pub id: NodeId,
    /// Whether it has no vote.
    pub is_learner: bool,
    /// The committed entries that it has not acknowledged.
    pub lag_entries: u64,
    /// The time since its last message, or since the election if that is later.
    pub silence: Duration,
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct StoreMetrics {
    /// The current revision.
    pub revision: u64,
    /// The revision of the last compaction, if there was one.
    pub compacted: Option<u64>,
    /// The revision of the users and roles.
    pub auth_revision: u64,
    /// The number of keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: u64,
    /// The memory of the keys and the history, and its limit.
    pub usage: StorageUsage,
}

/// The traffic with one other server.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct PeerTraffic {
    /// The bytes of the messages to it.
    pub sent_bytes: u64,
    /// The bytes of the messages from it.
    pub received_bytes: u64,
    /// The Raft messages that were dropped because its connection was closed or congested.
    pub dropped_messages: u64,
    /// The messages from it that could not be decoded.
    pub invalid_messages: u64,
    /// How often the connection to it was closed.
    pub disconnects: u64,
}

/// The size of a file system.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct DiskMetrics {
    /// The space that an unprivileged process can still use.
    pub free_bytes: u64,
    /// Its capacity.
    pub size_bytes: u64,
}

/// The types of requests whose latency is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestType {
    /// A linearizable or stale read.
    Read,
    /// A command that is written to the log.
    Write,
    /// A keep-alive, or a query about leases.
    Lease,
    /// A report, a backup, a membership change or a leadership transfer.
    Admin,
}

impl RequestType {
    /// All types, in the order of their discriminants.
    pub const ALL: [RequestType; 4] =
        [RequestType::Read, RequestType::Write, RequestType::Lease, RequestType::Admin];

    /// The name in metrics and in the log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            RequestType::Read => "read",
            RequestType::Write => "write",
            RequestType::Lease => "lease",
            RequestType::Admin => "admin",
        }
    }
}

/// What a slow request has mostly waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowCause {
    /// This server's disk.
    Disk,
    /// This server's event loop.
    EventLoop,
    /// An election.
    NoLeader,
    /// Other servers, or the network.
    Replication,
    /// Other writes, behind which it waited for admission.
    Queue,
}

impl SlowCause {
    /// All causes, in the order of their discriminants.
    pub const ALL: [SlowCause; 5] = [
        SlowCause::Disk,
        SlowCause::EventLoop,
        SlowCause::NoLeader,
        SlowCause::Replication,
        SlowCause::Queue,
    ];

    /// The name in metrics and in the log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            SlowCause::Disk => "disk",
            SlowCause::EventLoop => "event-loop",
            SlowCause::NoLeader => "no-leader",
            SlowCause::Replication => "replication",
            SlowCause::Queue => "queue",
        }
    }
}
