//! The names and descriptions of the metrics that the event loop reports.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;

use kvstore::metrics::{
    Counters, FollowerMetrics, RaftMetrics, RequestType, ServerMetrics, SlowCause,
};
use kvstore::store::{Alarm, AlarmKind};
use kvstore::value_files::ValueUsage;

use super::family::Sample::{self, Counter, FloatGauge, Gauge, Histogram, Seconds, SignedGauge};
use super::family::{Families, Labels};
use crate::version::{CLUSTER_VERSION, VERSION};

pub(super) fn encode(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let labels = vec![
        ("cluster", metrics.cluster.clone()),
        ("server", metrics.server.clone()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("commit", metrics.build_commit.unwrap_or_default().to_owned()),
    ];
    let help = "Always 1. The labels identify the server and its build.";
    out.many("kvctl_build_info", help, [(labels, Gauge(1))])?;
    out.one("kvctl_feature_level", "The applied feature level.", Gauge(metrics.level.0.into()))?;
    let is_held = Sample::flag(metrics.level_hold.is_some());
    out.one("kvctl_feature_level_held", "Whether this server holds the feature level.", is_held)?;
    let help = "Replacements of members that this server has begun by itself, as the leader.";
    out.one("kvctl_member_replacements", help, Counter(metrics.counters.member_replacements))?;
    etcd_identity(out, metrics)?;
    raft(out, &metrics.raft, &metrics.counters)?;
    latency(out, &metrics.counters)?;
    storage(out, metrics)?;
    value_files(out, &metrics.values)?;
    network(out, metrics)
}

fn etcd_identity(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let info = |label, value: &str| [(vec![(label, value.to_owned())], Gauge(1))];
    let help = "Always 1. The label is the version of etcd's API.";
    out.many("etcd_server_version", help, info("server_version", VERSION))?;
    let version = CLUSTER_VERSION.trim_end_matches(".0");
    out.many("etcd_cluster_version", help, info("cluster_version", version))?;
    if metrics.raft.number == 0 {
        return Ok(());
    }
    let id = format!("{:x}", metrics.raft.number);
    let help = "Always 1. The label is the hexadecimal member ID.";
    out.many("etcd_server_id", help, info("server_id", &id))?;
    let own = Alarm { kind: AlarmKind::NoSpace, member: metrics.raft.number };
    let alarms = metrics.alarms.iter().chain(metrics.refuses_writes.then_some(own));
    let alarms = BTreeSet::from_iter(alarms).into_iter().map(|Alarm { kind, member }| {
        let labels = [("alarm_type", kind.name().to_owned()), ("server_id", format!("{member:x}"))];
        (labels.to_vec(), Gauge(1))
    });
    let help = "1 for each active alarm, including NOSPACE while this server refuses writes.";
    out.many("etcd_debugging_server_alarms", help, alarms)
}

fn raft(out: &mut Families<'_>, raft: &RaftMetrics, counters: &Counters) -> fmt::Result {
    let metrics = [
        ("has_leader", "Whether this server knows a leader.", Sample::flag(raft.has_leader)),
        ("is_leader", "Whether this server is the leader.", Sample::flag(raft.is_leader)),
        ("is_learner", "Whether this server is a learner.", Sample::flag(raft.is_learner)),
        (
            "leader_changes_seen",
            "Leaders seen, including the first.",
            Counter(counters.leader_changes),
        ),
        ("proposals_committed", "The commit index.", Counter(raft.commit)),
        ("proposals_applied", "The applied index.", Counter(raft.applied)),
        (
            "proposals_pending",
            "Uncommitted log entries.",
            Gauge(raft.last.saturating_sub(raft.commit)),
        ),
        (
            "proposals_failed",
            "Writes that failed from overload, a timeout or the lack of a leader.",
            Counter(counters.failed_writes),
        ),
        (
            "read_indexes_failed",
            "Reads that failed from overload, a timeout or the lack of a leader.",
            Counter(counters.failed_reads),
        ),
        (
            "slow_read_indexes",
            "Reads that took `slow_request` or longer.",
            Counter(counters.slow_reads),
        ),
        (
            "slow_apply",
            "Large commands that took `slow_apply` or longer.",
            Counter(counters.slow_applies),
        ),
        (
            "heartbeat_send_failures",
            "How often the leader was late by a whole heartbeat.",
            Counter(counters.late_heartbeats),
        ),
    ];
    out.each("etcd_server_", &metrics)?;
    out.one("kvctl_voters", "The number of voting members.", Gauge(raft.voters))?;
    let labels = |follower: &FollowerMetrics| -> Labels {
        let role = if follower.is_learner { "learner" } else { "voter" };
        vec![("follower", follower.id.to_string()), ("role", role.to_owned())]
    };
    out.many(
        "kvctl_follower_lag_entries",
        "Committed entries that a follower has not acknowledged. Only the leader reports it.",
        raft.followers.iter().map(|it| (labels(it), Gauge(it.lag_entries))),
    )?;
    out.many(
        "kvctl_follower_last_contact_seconds",
        "The time since the last message from a follower. Only the leader reports it.",
        raft.followers.iter().map(|it| (labels(it), FloatGauge(it.silence.as_secs_f64()))),
    )
}

fn latency(out: &mut Families<'_>, counters: &Counters) -> fmt::Result {
    let requests = RequestType::ALL.iter().zip(&counters.requests);
    out.many(
        "kvctl_request_duration_seconds",
        "The time from the arrival of a request until its result is known, for all protocols. \
         The type is read, write, lease or admin.",
        requests.map(|(it, times)| (vec![("type", it.name().to_owned())], Histogram(times))),
    )?;
    let slow = SlowCause::ALL.iter().zip(counters.slow_requests);
    out.many(
        "kvctl_slow_requests",
        "Requests that took `slow_request` or longer, except admin requests.",
        slow.map(|(it, count)| (vec![("cause", it.name().to_owned())], Counter(count))),
    )?;
    let help = "Stalls of the event loop of 100 ms or more.";
    out.one("kvctl_event_loop_stalls", help, Counter(counters.stalls))?;
    let help = "The total time of event loop stalls.";
    out.one("kvctl_event_loop_stall_seconds", help, Seconds(counters.stall_time.as_secs_f64()))?;
    let help = "The time to write and sync one batch of the log.";
    out.one("etcd_disk_wal_fsync_duration_seconds", help, Histogram(&counters.log_writes))?;
    let help = "The time to write one Raft snapshot.";
    out.one(
        "etcd_debugging_snap_save_total_duration_seconds",
        help,
        Histogram(&counters.snapshots),
    )?;
    out.one("kvctl_snapshot_duration_seconds", help, Histogram(&counters.snapshots))
}

fn storage(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let (store, usage) = (metrics.store, metrics.store.usage);
    let history_bytes = usage.used_bytes.saturating_sub(usage.key_bytes);
    let gauges = [
        ("kvctl_revision", "The current revision.", store.revision),
        ("kvctl_keys", "The number of keys.", store.keys),
        ("kvctl_leases", "The number of leases.", store.leases),
        (
            "kvctl_keys_bytes",
            "The uncompressed size of the current keys and values.",
            usage.key_bytes,
        ),
        ("kvctl_history_bytes", "The uncompressed size of the history.", history_bytes),
        (
            "etcd_mvcc_db_total_size_in_bytes",
            "The size of keys and history, which counts against the quota. It is not a file size.",
            usage.used_bytes,
        ),
        (
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "The size of keys and history.",
            usage.used_bytes,
        ),
        ("etcd_disk_wal_write_bytes_total", "Bytes written to the log.", metrics.log_bytes_written),
        (
            "etcd_server_quota_backend_bytes",
            "The storage quota, or else the limit on current data.",
            usage.quota_bytes,
        ),
    ];
    gauges.into_iter().try_for_each(|(name, help, value)| out.one(name, help, Gauge(value)))?;
    let help =
        "Whether this server refuses writes that add data. Only the leader reports a full quota.";
    out.one("kvctl_writes_refused", help, Sample::flag(metrics.refuses_writes))?;
    let help = "Writes that wait for their turn.";
    out.one("kvctl_queued_writes", help, Gauge(metrics.queued_writes))?;
    let help = "How much of its quota the fullest prefix uses, in percent.";
    out.one("kvctl_prefix_quota_used_percent", help, Gauge(metrics.prefix_quota_percent))?;
    let help = "Lines that the audit log has dropped.";
    out.one("kvctl_audit_lost_lines", help, Counter(metrics.lost_audit_lines))?;
    let help = "The log index of the last comparison with the data of other members.";
    out.one("kvctl_state_compared_index", help, Gauge(metrics.compared_index))?;
    let help = "Whether this server is quarantined because its data differs from its peers'.";
    out.one("kvctl_state_mismatch", help, Sample::flag(metrics.has_mismatch))?;
    let help = "Whether the log is synced on a separate thread, and not on the event loop.";
    out.one("kvctl_wal_sync_on_thread", help, Sample::flag(metrics.syncs_on_thread))?;
    let Some(disk) = metrics.disk else { return Ok(()) };
    let help = "The free space in the file system of the data directory.";
    out.one("kvctl_disk_free_bytes", help, Gauge(disk.free_bytes))?;
    let help = "The size of the file system of the data directory.";
    out.one("kvctl_disk_size_bytes", help, Gauge(disk.size_bytes))
}

fn value_files(out: &mut Families<'_>, usage: &ValueUsage) -> fmt::Result {
    let metrics = [
        ("files", "The number of value files.", Gauge(usage.files)),
        ("file_bytes", "The size of the value files.", Gauge(usage.file_bytes)),
        ("garbage_bytes", "Disk space of compacted values.", Gauge(usage.garbage_bytes)),
        ("pending_bytes", "Memory of values not yet in a file.", Gauge(usage.pending_bytes)),
        ("cache_bytes", "The size of the value cache.", Gauge(usage.cached_bytes)),
        ("cache_hits", "Reads of large values from memory.", Counter(usage.cache_hits)),
        ("file_reads", "Reads from value files.", Counter(usage.file_reads)),
        ("read_errors", "Failed reads from value files.", Counter(usage.read_errors)),
        ("damaged", "Values that cannot be read.", Gauge(usage.damaged_values)),
        ("repairs", "Values repaired from another member.", Counter(usage.repairs)),
        ("flushed_bytes", "Bytes written for new values.", Counter(usage.flushed_bytes)),
        ("collected_bytes", "Bytes rewritten to free space.", Counter(usage.collected_bytes)),
    ];
    out.each("kvctl_value_", &metrics)
}

fn network(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let help = "Whether this server is in contact with another cluster of the same name.";
    out.one("kvctl_other_cluster", help, Sample::flag(metrics.sees_other_cluster))?;
    let connections = Gauge(metrics.client_connections.into());
    out.one("kvctl_client_connections", "Open client connections.", connections)?;
    let limit = Gauge(metrics.client_connections_max.into());
    out.one("kvctl_client_connections_max", "The limit on client connections.", limit)?;
    let certificates = earliest_by_use(&metrics.certificates)
        .into_iter()
        .map(|(used_as, time)| (vec![("use", used_as.to_owned())], SignedGauge(time.max(0))));
    let help = "The earliest expiry of the certificates with this use, in Unix time.";
    out.many("kvctl_certificate_expiry_timestamp_seconds", help, certificates)
}

/// Several files can have the same use, and a series must occur once.
fn earliest_by_use(expiries: &[(&'static str, i64)]) -> BTreeMap<&'static str, i64> {
    let mut earliest = BTreeMap::new();
    for &(used_as, time) in expiries {
        earliest.entry(used_as).and_modify(|it| *it = time.min(*it)).or_insert(time);
    }
    earliest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_with_the_same_use_have_one_series_with_the_earliest_expiry() {
        let expiries = [("server", 7), ("ca", 9), ("server", 3), ("server", 5)];
        assert_eq!(earliest_by_use(&expiries), [("ca", 9), ("server", 3)].into());
    }
}
