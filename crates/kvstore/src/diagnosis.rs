//! Names the member whose disk or link is slow. `kvctl status`, `kvctl health`, the web UI and the
//! metrics all use [`diagnose`].
//!
//! Each server decides whether its own measurements are slow (`server/meter/latency.rs`). This
//! module only assigns the fault, because a round trip has two ends.

use std::cmp::Reverse;
use std::time::Duration;

use crate::wire::latency::{Latency, LatencyReport};

/// Disks are slow together only if the slowest takes at most this many times as long as any other.
const DISK_SPREAD_MAX: u32 = 4;

/// A slow disk or link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The member at fault; `None` if the disks of all members are slow.
    pub server: Option<String>,
    /// What is slow.
    pub cause: Cause,
    /// A sentence with the member and the measurements.
    pub message: String,
}

/// What is slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Syncs of the log.
    Disk,
    /// Round trips of heartbeats.
    Link,
}

impl Cause {
    /// The name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Cause::Disk => "slow_disk",
            Cause::Link => "slow_link",
        }
    }
}

/// A member's ID, and its report unless it is unreachable or runs an earlier release.
pub type MemberLatency<'a> = (&'a str, Option<&'a LatencyReport>);

/// Returns the slow disks, and then the slow links.
#[must_use]
pub fn diagnose(members: &[MemberLatency<'_>]) -> Vec<Finding> {
    let reports = || members.iter().filter_map(|(id, report)| Some((*id, (*report)?)));
    let mut findings = slow_disks(members);
    // A server that waits for its disk handles heartbeats late, whatever its links are like.
    let is_blocked =
        |id: &str| reports().any(|it| it.0 == id && it.1.syncs_inline && slow_disk(it.1).is_some());
    for (leader, report) in reports().filter(|(id, _)| !is_blocked(id)) {
        let links = Vec::from_iter(report.round_trips.iter().filter(|(id, _)| !is_blocked(id)));
        findings.extend(slow_links(leader, &links));
    }
    findings
}

/// Lists the slowest disk first, so that a brief delay of the others does not hide it.
fn slow_disks(members: &[MemberLatency<'_>]) -> Vec<Finding> {
    let mut disks = Vec::from_iter(members.iter().filter_map(|&(id, report)| {
        let time = report?.hang().unwrap_or(report?.sync.unwrap_or_default().recent());
        Some((id, time, slow_disk(report?)?))
    }));
    let slowest = disks.iter().map(|(_, time, _)| *time).max().unwrap_or_default();
    let are_alike = disks.iter().all(|(_, time, _)| *time >= slowest / DISK_SPREAD_MAX);
    if are_alike && disks.len() > 1 && disks.len() == members.len() {
        let each = Vec::from_iter(disks.iter().map(|(id, _, text)| format!("{id}: {text}")));
        let message = format!("all disks are slow ({})", each.join(", "));
        return vec![Finding { server: None, cause: Cause::Disk, message }];
    }
    disks.sort_by_key(|(_, time, _)| Reverse(*time));
    let finding = |(id, _, text)| of(id, Cause::Disk, format!("has a slow disk ({text})"));
    disks.into_iter().map(finding).collect()
}

fn slow_disk(report: &LatencyReport) -> Option<String> {
    match report.hang() {
        Some(hang) => Some(format!("a sync has been hanging for {}", format_time(hang))),
        None => Some(format!("syncs {}", slow_times(report.sync?)?)),
    }
}

/// The leader is at one end of every round trip, so it is at fault if all of them are slow.
fn slow_links(leader: &str, links: &[&(String, Latency)]) -> Vec<Finding> {
    let slow = Vec::from_iter(links.iter().filter_map(|(id, it)| Some((id, slow_times(*it)?))));
    if slow.len() > 1 && slow.len() == links.len() {
        let each = Vec::from_iter(slow.iter().map(|(id, text)| format!("to {id} {text}")));
        let text = format!("has a slow link to every follower (round trips {})", each.join(", "));
        return vec![of(leader, Cause::Link, text)];
    }
    let finding = |(id, text): (&String, String)| {
        // Without a second link to compare with, either end may be at fault.
        let subject =
            if links.len() == 1 { "shares a slow link with" } else { "has a slow link to" };
        of(id, Cause::Link, format!("{subject} the leader {leader} (round trips {text})"))
    };
    slow.into_iter().map(finding).collect()
}

/// Continues a sentence whose subject is syncs or round trips, if they count as slow.
fn slow_times(latency: Latency) -> Option<String> {
    let (slow, recent) = (Duration::from_micros(latency.slow_us?), latency.recent());
    Some(match recent >= slow / 2 {
        true => format!("take {}", format_time(recent)),
        false => format!("recently took {}", format_time(slow)),
    })
}

fn of(server: &str, cause: Cause, text: String) -> Finding {
    Finding { server: Some(server.to_owned()), cause, message: format!("{server} {text}") }
}

/// Formats a latency: `0.4 ms`, `300 ms`, `1.2 s`.
#[must_use]
pub fn format_time(time: Duration) -> String {
    match time.as_millis() {
        ..10 => format!("{:.1} ms", time.as_secs_f64() * 1000.0),
        ms @ 10..1000 => format!("{ms} ms"),
        _ => format!("{:.1} s", time.as_secs_f64()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn latency(ms: u64) -> Latency {
        Latency { recent_us: ms * 1000, slow_us: (ms >= 100).then_some(ms * 1000) }
    }

    /// The reports of the leader s1 and its followers, from times in milliseconds.
    fn cluster(syncs: [u64; 3], round_trips: &[u64]) -> [LatencyReport; 3] {
        let mut reports =
            syncs.map(|ms| LatencyReport { sync: Some(latency(ms)), ..LatencyReport::default() });
        let links = ["s2", "s3"].into_iter().zip(round_trips);
        reports[0].round_trips = links.map(|(id, ms)| (id.to_owned(), latency(*ms))).collect();
        reports
    }

    fn messages(reports: &[LatencyReport]) -> Vec<String> {
        let members = [0, 1, 2].map(|at| (["s1", "s2", "s3"][at], reports.get(at)));
        diagnose(&members).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_slow_link_is_the_fault_of_the_end_that_all_slow_round_trips_share() {
        let links = |round_trips| messages(&cluster([1; 3], round_trips));
        assert!(links(&[1, 1]).is_empty());
        assert_eq!(
            links(&[1, 200]),
            ["s3 has a slow link to the leader s1 (round trips take 200 ms)"]
        );
        assert_eq!(
            links(&[200, 1500]),
            ["s1 has a slow link to every follower (round trips to s2 take 200 ms, to s3 take \
              1.5 s)"]
        );
        assert_eq!(
            links(&[200]),
            ["s2 shares a slow link with the leader s1 (round trips take 200 ms)"]
        );
    }

    #[test]
    fn all_disks_are_slow_only_if_every_member_reports_so() {
        let reports = cluster([300; 3], &[1, 1]);
        assert!(matches!(&messages(&reports)[..], [it] if it.starts_with("all disks are slow (")));
        let each = ["s1", "s2"].map(|id| format!("{id} has a slow disk (syncs take 300 ms)"));
        assert_eq!(messages(&reports[..2]), each);
        let unequal = messages(&cluster([100, 100, 900], &[1, 1]));
        assert_eq!(unequal[0], "s3 has a slow disk (syncs take 900 ms)");
    }

    #[test]
    fn a_disk_that_blocks_its_server_is_not_blamed_on_a_link() {
        for (slow, round_trips) in [(0, [300, 300]), (1, [300, 1])] {
            let mut reports = cluster([1; 3], &round_trips);
            reports[slow].sync = Some(latency(300));
            assert_eq!(messages(&reports).len(), 2);
            reports[slow].syncs_inline = true;
            assert!(matches!(&messages(&reports)[..], [it] if it.contains("has a slow disk")));
        }
    }

    #[test]
    fn a_hang_and_a_past_stall_are_named_although_the_median_is_low() {
        let mut reports = cluster([1; 3], &[1, 1]);
        reports[1].sync_pending_us = 7_000_000;
        reports[2].sync = Some(Latency { recent_us: 1000, slow_us: Some(1_500_000) });
        let expected = [
            "s2 has a slow disk (a sync has been hanging for 7.0 s)",
            "s3 has a slow disk (syncs recently took 1.5 s)",
        ];
        assert_eq!(messages(&reports), expected);
    }
}
