//! Reports the measurements: as metrics, and as events of the log.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::node::{Node, RoleName, StateMachineStatus};
use raft::storage::WriteMode;

use super::Meter;
use crate::activity::Recorded;
use crate::frontend::Permits;
use crate::leader::quota::StorageUsage;
use crate::metrics::{
    DiskMetrics, FollowerMetrics, MemberMetrics, RaftMetrics, ServerMetrics, SlowCause,
    StoreMetrics,
};
use crate::server::details::write_refusal;
use crate::server::events::{Level, Record};
use crate::server::local::LocalMember;
use crate::server::peer::Peers;
use crate::server::state::Server;
use crate::service::member_number;

impl Server {
    pub(in crate::server) fn metrics(&mut self) -> ServerMetrics {
        let diagnostics = self.diagnostic_source();
        let store = self.local.store().map(|store| StoreMetrics {
            revision: store.revision().0,
            compacted: store.view().last_compaction().map(|it| it.0),
            auth_revision: store.auth().revision(),
            keys: store.size().keys,
            leases: store.leases().count(),
            usage: StorageUsage::of(store, self.maintenance.quota()),
        });
        let disk = rustix::fs::statvfs(&self.settings.state).ok().map(|disk| DiskMetrics {
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        });
        let files = self.local.store().and_then(|store| store.value_files());
        let expiries = self.tls.iter().flat_map(|tls| tls.credentials().expiries.clone());
        let sending = self.local.replica().map(|it| it.sending()).unwrap_or_default();
        let receiving = self.local.replica().and_then(|it| it.receiving());
        let quotas = self.local.store().map_or(&[][..], |store| store.quotas());
        ServerMetrics {
            server: self.local.me.id.to_string(),
            cluster: self.local.cluster.clone(),
            build_commit: self.settings.build_commit,
            level: self.local.level(),
            level_hold: self.settings.level_hold,
            counters: self.meter.counters.clone(),
            raft: self
                .local
                .node()
                .map(|node| self.meter.raft_metrics(&self.local, &self.peers, node))
                .unwrap_or_default(),
            store: store.unwrap_or_default(),
            values: files.map(|files| files.usage()).unwrap_or_default(),
            changes: self.local.store().map(|it| it.change_counts().clone()).unwrap_or_default(),
            log_bytes_written: self.local.replica().map_or(0, |it| it.log_bytes_written()),
            round_trips: self.peers.connections.round_trips(),
            latency: self.latency_report(),
            peers: self.peers.connections.traffic(),
            sending_snapshots_to: sending.iter().map(|it| it.to.id).collect(),
            receiving_snapshot_from: receiving.map(|(from, ..)| from.id),
            is_loading_snapshot: receiving.is_some_and(|(_, it, bytes)| bytes == it.bytes),
            disk,
            syncs_on_thread: self
                .local
                .replica()
                .is_some_and(|it| it.write_mode() != WriteMode::Inline),
            refuses_writes: write_refusal(&self.local, self.maintenance.quota()).is_some(),
            queued_writes: self.meter.queued_writes,
            lost_audit_lines: self.recorder.lost_audit_lines(),
            prefix_quota_percent: quotas.iter().map(|it| it.percent_used()).max().unwrap_or(0),
            has_prefix_quotas: !quotas.is_empty(),
            compared_index: self.local.comparison().map_or(0, |it| it.compared_index()),
            has_mismatch: self.local.node().is_some_and(|node| node.is_quarantined()),
            sees_other_cluster: self.other_cluster().is_some(),
            alarms: self.local.store().map(|it| it.alarms().clone()).unwrap_or_default(),
            client_connections: self.meter.clients.as_ref().map_or(0, Permits::taken),
            client_connections_max: self.meter.clients.as_ref().map_or(0, Permits::count_max),
            diagnostics,
            certificates: expiries.map(|file| (file.used_as.name(), file.not_after)).collect(),
        }
    }
}

impl Meter {
    fn raft_metrics(&self, local: &LocalMember, peers: &Peers, node: &Node) -> RaftMetrics {
        let (status, configuration) = (node.status(), node.configuration());
        let elected = self.delays.leader_since.unwrap_or_default();
        let since_election = local.started.elapsed().saturating_sub(elected);
        // While a member is replaced, two members have its ID, and a series must occur once.
        let followers = status.followers.iter().map(|follower| {
            let id = follower.member.id;
            let is_learner = !configuration.is_voter(follower.member);
            let silence = peers.last_contact(id).map_or(since_election, |at| at.elapsed());
            let lag_entries = status.commit.0.saturating_sub(follower.matched.0);
            let silence = silence.min(since_election);
            ((id, is_learner), FollowerMetrics { id, is_learner, lag_entries, silence })
        });
        let members = configuration.members().map(|member| MemberMetrics {
            id: member.id,
            number: member_number(configuration, member),
            is_connected: peers.is_active(member),
        });
        RaftMetrics {
            number: member_number(configuration, local.me),
            members: members.collect(),
            is_corrupt: status.state_machine == StateMachineStatus::Missing
                || node.first_damaged().is_some_and(|index| index > status.applied),
            has_leader: status.leader.is_some(),
            is_leader: status.role == RoleName::Leader,
            is_learner: configuration.learner(local.me).is_some(),
            voters: configuration.members().filter(|it| configuration.is_voter(*it)).count() as u64,
            commit: status.commit.0,
            applied: status.applied.0,
            last: status.last.0,
            followers: BTreeMap::from_iter(followers).into_values().collect(),
        }
    }
}

impl Meter {
    /// With authentication, the log has no keys, because it has no access control per key.
    #[cold]
    pub(in crate::server) fn slow_request_record(
        &self,
        slow: Recorded,
        shows_keys: bool,
    ) -> Record {
        let Recorded { request, request_type, arrived, waited } = slow;
        let took = Duration::from_micros(request.took_us);
        let cause = self.delays.cause(request_type, arrived + waited, waited);
        let (cause, reason) = match cause {
            _ if waited < took / 2 => ("response", "its response took long to build or to send"),
            SlowCause::Disk => (cause.name(), "it waited for this server's disk"),
            SlowCause::EventLoop => (cause.name(), "this server was busy or paused"),
            SlowCause::NoLeader => (cause.name(), "it waited for a leader"),
            SlowCause::Replication => (cause.name(), "it waited for other servers"),
            SlowCause::Queue => (cause.name(), "it waited behind other writes; see `kvctl top`"),
        };
        let (request_type, keys) =
            (request_type.name(), if shows_keys { &request.keys } else { "" });
        let parts = [
            ("", &*request.operation),
            (" ", keys),
            (" by ", &request.user),
            (" from ", &request.address),
        ];
        let parts = parts.iter().filter(|(_, text)| !text.is_empty());
        let name = String::from_iter(parts.flat_map(|(lead, text)| [*lead, text]));
        let message =
            format!("a {request_type} request took {} ms: {reason} ({name})", took.as_millis());
        // Event `slow-request`: A request took `[node] slow_request` or longer. `cause` is what it
        // waited for: `disk`, `no-leader`, `replication` (other servers), `queue` (other writes),
        // `event-loop` (a busy server) or `response` (a large response). `keys` is empty if auth is
        // enabled.
        Record::new(Level::Warn, "slow-request", message)
            .field("type", request_type)
            .field("took_ms", took)
            .field("cause", cause)
            .field("operation", request.operation.as_str())
            .field("keys", keys)
            .field("user", request.user.as_str())
            .field("address", request.address.as_str())
            .field("bytes", request.bytes)
            .group(format!("{request_type} {cause}"))
    }
}
