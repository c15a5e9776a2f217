//! etcd's metrics of keys, leases and watches. Some gauges end in `_total`, as they do in etcd.

use std::fmt;

use kvstore::metrics::{Histogram, RequestType, ServerMetrics, WatchMetrics};

use super::family::Families;
use super::family::Sample::{Buckets, Counter, Gauge, SignedGauge};

pub(super) fn encode(
    out: &mut Families<'_>,
    metrics: &ServerMetrics,
    watches: WatchMetrics,
) -> fmt::Result {
    let ServerMetrics { store, changes, counters, .. } = metrics;
    let reads = counters.requests.get(RequestType::Read as usize).map_or(0, Histogram::count);
    let operations = [
        ("put", "Keys written.", Counter(changes.puts)),
        ("delete", "Keys deleted.", Counter(changes.deletes)),
        ("txn", "Write transactions with several operations.", Counter(changes.transactions)),
        ("range", "Reads, including those of health checks.", Counter(reads)),
    ];
    out.each("etcd_mvcc_", &operations)?;
    let compacted = SignedGauge(store.compacted.map_or(-1, u64::cast_signed));
    let state = [
        ("keys_total", "The number of keys.", Gauge(store.keys)),
        ("current_revision", "The current revision.", Gauge(store.revision)),
        ("compact_revision", "The revision of the last compaction, or -1.", compacted),
        ("db_compaction_last", "Unix time of the last compaction.", Gauge(counters.compacted_at)),
        ("total_put_size_in_bytes", "Bytes of keys and values written.", Gauge(changes.put_bytes)),
        ("watch_stream_total", "Open watch streams of etcd's API.", Gauge(watches.streams)),
        ("watcher_total", "Open watches of all protocols.", Gauge(watches.watches)),
        ("slow_watcher_total", "Watches that are behind.", Gauge(watches.slow_watches)),
        ("pending_events_total", "Queued watch events.", Gauge(watches.pending_events)),
        ("events", "Watch events sent.", Counter(watches.sent_events)),
    ];
    out.each("etcd_debugging_mvcc_", &state)?;
    out.one(
        "etcd_debugging_auth_revision",
        "The revision of the users and roles.",
        Gauge(store.auth_revision),
    )?;
    leases(out, metrics)
}

fn leases(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let leases = &metrics.changes.leases;
    let bounds = (0..leases.granted.len() - 1).map(|doublings| f64::from(1 << doublings));
    let ttls: Vec<(f64, u64)> = bounds.chain([f64::INFINITY]).zip(leases.granted).collect();
    let metrics = [
        ("lease_granted", "Leases granted.", Counter(leases.granted.iter().sum())),
        ("lease_revoked", "Leases revoked or expired.", Counter(leases.revoked)),
        (
            "lease_renewed",
            "Keep-alives served as the leader.",
            Counter(metrics.counters.lease_renewals),
        ),
        ("lease_ttl_total", "The TTLs of leases.", Buckets(leases.granted_seconds as f64, &ttls)),
        ("server_lease_expired", "Leases expired.", Counter(leases.expired)),
    ];
    out.each("etcd_debugging_", &metrics)
}
