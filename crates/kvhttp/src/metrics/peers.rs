//! etcd's metrics of the connections between servers.

use std::fmt;

use kvstore::metrics::{MemberMetrics, PeerTraffic, ServerMetrics, SnapshotTransfers};

use super::family::Sample::{self, Counter, Gauge, Histogram};
use super::family::{Families, NO_SUFFIX};

pub(super) fn encode(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let mut per_peer = |name, help, label, count: fn(&PeerTraffic) -> u64| {
        let peers = metrics.peers.iter();
        let series = peers.map(|(id, it)| (vec![(label, id.to_string())], Counter(count(it))));
        out.many(&format!("etcd_network_peer_{name}"), help, series)
    };
    per_peer("sent_bytes", "Bytes sent to a peer.", "To", |it| it.sent_bytes)?;
    per_peer("received_bytes", "Bytes received from a peer.", "From", |it| it.received_bytes)?;
    per_peer(
        "sent_failures",
        "Messages dropped on a closed or congested connection.",
        "To",
        |it| it.dropped_messages,
    )?;
    per_peer("received_failures", "Undecodable messages.", "From", |it| it.invalid_messages)?;
    out.many(
        "etcd_network_peer_round_trip_time_seconds",
        "The time until a follower acknowledges a heartbeat. Only the leader measures it.",
        metrics.round_trips.iter().map(|(id, it)| (vec![("To", id.to_string())], Histogram(it))),
    )?;
    members(out, metrics)?;
    snapshots(out, metrics)?;
    snapshots_in_flight(out, metrics)
}

fn members(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let (local, members) = (metrics.raft.number, &metrics.raft.members);
    let labels = |remote: &MemberMetrics| {
        vec![("Local", format!("{local:x}")), ("Remote", format!("{:x}", remote.number))]
    };
    let known = members.iter().map(|it| (labels(it), Gauge(1)));
    out.many("etcd_network_known_peers", "1 for each member, including this server.", known)?;
    let others = || members.iter().filter(|it| it.number != local);
    let active = others().map(|it| (labels(it), Sample::flag(it.is_connected)));
    out.many("etcd_network_active_peers", "Whether a member is connected and responds.", active)?;
    let closed = others()
        .filter_map(|it| Some((labels(it), Counter(metrics.peers.get(&it.id)?.disconnects))));
    out.many("etcd_network_disconnected_peers", "Closed connections to a member.", closed)
}

fn snapshots(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let none = SnapshotTransfers::default();
    let mut per_peer = |name: &str, help, label, sample: fn(&SnapshotTransfers) -> Sample<'_>| {
        let series = metrics.peers.keys().map(|id| {
            let transfers = metrics.counters.transfers.get(id).unwrap_or(&none);
            (vec![(label, id.to_string())], sample(transfers))
        });
        out.many(&format!("etcd_network_snapshot_{name}"), help, series)
    };
    let [sent, received, failed] =
        ["send_success", "receive_success", "receive_failures"].map(|it| it.to_owned() + NO_SUFFIX);
    per_peer(&sent, "Raft snapshots sent.", "To", |it| Counter(it.sent.count()))?;
    per_peer(&received, "Raft snapshots received.", "From", |it| Counter(it.received.count()))?;
    per_peer(&failed, "Raft snapshots not stored or loaded.", "From", |it| {
        Counter(it.receive_failures)
    })?;
    let interrupted = format!("send_failures{NO_SUFFIX}");
    per_peer(&interrupted, "Interrupted Raft snapshot transfers.", "To", |it| {
        Counter(it.send_failures)
    })?;
    let help = "The time to send one Raft snapshot.";
    per_peer("send_total_duration_seconds", help, "To", |it| Histogram(&it.sent))?;
    let help = "The time to receive and load one Raft snapshot.";
    per_peer("receive_total_duration_seconds", help, "From", |it| Histogram(&it.received))?;
    let mut received = kvstore::metrics::Histogram::default();
    metrics.counters.transfers.values().for_each(|it| received.merge(&it.received));
    out.one("etcd_snap_db_save_total_duration_seconds", help, Histogram(&received))
}

fn snapshots_in_flight(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    for (direction, label, busy) in [
        ("send", "To", metrics.sending_snapshots_to.as_slice()),
        ("receive", "From", metrics.receiving_snapshot_from.as_slice()),
    ] {
        let peers = metrics.peers.keys();
        let series =
            peers.map(|id| (vec![(label, id.to_string())], Sample::flag(busy.contains(id))));
        let name = format!("etcd_network_snapshot_{direction}_inflights_total");
        out.many(&name, "Whether a Raft snapshot is being transferred.", series)?;
    }
    let help = "Whether a received Raft snapshot is being loaded.";
    let is_loading = Sample::flag(metrics.is_loading_snapshot);
    out.one("etcd_server_snapshot_apply_in_progress_total", help, is_loading)
}
