//! The recent latency of this server's disk and links, and the member that is at fault.

use std::fmt;
use std::time::Duration;

use kvstore::diagnosis::{Cause, diagnose};
use kvstore::metrics::ServerMetrics;

use super::family::Families;
use super::family::Sample::{self, FloatGauge};

pub(super) fn encode(out: &mut Families<'_>, metrics: &ServerMetrics) -> fmt::Result {
    let (own, report) = (metrics.server.as_str(), &metrics.latency);
    let sync = report.sync.unwrap_or_default().recent().as_secs_f64();
    let help = "The median time of a log sync in the last 5 seconds with writes.";
    out.one("kvctl_wal_sync_recent_seconds", help, FloatGauge(sync))?;
    let pending = FloatGauge(Duration::from_micros(report.sync_pending_us).as_secs_f64());
    out.one("kvctl_wal_sync_pending_seconds", "The age of the sync in flight, or 0.", pending)?;
    let round_trips = report.round_trips.iter().map(|(id, latency)| {
        (vec![("follower", id.clone())], FloatGauge(latency.recent().as_secs_f64()))
    });
    let help = "The median round trip in the last 5 seconds. Only the leader reports it.";
    out.many("kvctl_follower_round_trip_seconds", help, round_trips)?;

    let findings = diagnose(&[(own, Some(report))]);
    let followers = report.round_trips.iter().map(|(id, _)| (id.as_str(), Cause::Link));
    let suspects = [(own, Cause::Disk), (own, Cause::Link)].into_iter().chain(followers);
    let series = suspects.map(|(id, cause)| {
        let is_slow =
            findings.iter().any(|it| (it.server.as_deref(), it.cause) == (Some(id), cause));
        (vec![("member", id.to_owned()), ("cause", cause.name().to_owned())], Sample::flag(is_slow))
    });
    let help = "Whether a member has a slow_disk, which it reports itself, or a slow_link, which \
                the leader reports.";
    out.many("kvctl_member_slow", help, series)
}
