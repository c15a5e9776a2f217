//! Decides whether this server's disk and its links to followers are slow, and logs each change.
//!
//! A periodic check takes the samples, so that a turn of the event loop only adds up its writes.
//! The threshold for a recovery is lower, and must hold for a while, so that a latency near the
//! threshold is logged once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raft::node::{NodeId, ProgressState};
use raft::storage::WriteMode;

use super::microseconds;
use crate::diagnosis::format_time;
use crate::metrics::Histogram;
use crate::server::events::{Level, Record};
use crate::server::state::Server;
use crate::wire::latency::{Latency, LatencyReport};

/// Samples are kept if they are at most this much older than the newest one.
const WINDOW: Duration = Duration::from_secs(5);

/// This many samples are kept regardless of their age, and fewer decide nothing.
const SAMPLES_MIN: usize = 3;

/// The threshold of a disk, which is also that of the alert `KvctlSlowFsync`.
const SYNC_SLOW: Duration = Duration::from_millis(100);

/// A link is slow if fewer round trips fit in the shortest election timeout. etcd's tuning guide
/// has the same rule, so a cluster that is configured for long distances is not reported.
const ROUND_TRIPS_PER_ELECTION: u32 = 10;

/// A slow disk or link has recovered when it has stayed below half the threshold for this long.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// A disk without a write for this long is not reported as slow, because it may have recovered.
const EVIDENCE_AGE_MAX: Duration = Duration::from_secs(60);

/// The latest samples with their times, oldest first.
#[derive(Debug, Default)]
struct Samples(VecDeque<(Duration, Duration)>);

impl Samples {
    fn add(&mut self, now: Duration, sample: Duration) {
        self.0.push_back((now, sample));
        while self.0.len() > SAMPLES_MIN && self.0.front().is_some_and(|it| it.0 + WINDOW < now) {
            self.0.pop_front();
        }
    }

    /// The sample at this position, if the longest is at position 0.
    fn ranked(&self, position: usize) -> Option<Duration> {
        let mut samples = Vec::from_iter(self.0.iter().map(|(_, sample)| *sample));
        samples.sort_unstable();
        samples.into_iter().nth_back(position)
    }

    fn median(&self) -> Option<Duration> {
        self.ranked(self.0.len() / 2)
    }

    fn is_enough(&self) -> bool {
        self.0.len() >= SAMPLES_MIN
    }
}

/// While a disk or link is slow: when it was last above half its threshold, and its last level
/// above the whole threshold.
#[derive(Debug, Default)]
struct Verdict(Option<(Duration, Duration)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Slow,
    Recovered,
}

impl Verdict {
    fn update(&mut self, now: Duration, level: Duration, threshold: Duration) -> Option<Change> {
        let was_slow = self.0.is_some();
        if level >= threshold {
            self.0 = Some((now, level));
            return (!was_slow).then_some(Change::Slow);
        }
        if let Some((at, _)) = self.0.as_mut().filter(|_| level >= threshold / 2) {
            *at = now;
        }
        self.0.take_if(|(at, _)| now >= *at + RECOVERY_TIME).map(|_| Change::Recovered)
    }

    fn slow_us(&self) -> Option<u64> {
        self.0.map(|(_, level)| microseconds(level))
    }
}

#[derive(Debug, Default)]
pub(super) struct Disk {
    /// The number, the total time and the longest time of the writes since the last check.
    writes: (u32, Duration, Duration),
    /// The first check that found the current write in flight.
    writing_since: Option<Duration>,
    means: Samples,
    longest: Samples,
    verdict: Verdict,
}

impl Disk {
    #[inline]
    pub(super) fn on_write(&mut self, took: Duration) {
        let (count, total, longest) = self.writes;
        self.writes = (count.saturating_add(1), total + took, longest.max(took));
        self.writing_since = None;
    }

    fn pending(&self, now: Duration) -> Duration {
        self.writing_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Call this before a check that finds a write in flight, or none.
    fn set_writing_since(&mut self, now: Option<Duration>) {
        self.writing_since = now.map(|now| self.writing_since.unwrap_or(now));
    }

    /// One write of an election timeout makes the disk slow. Shorter ones must recur, but need not
    /// be the majority, because many fast writes fit between two slow ones.
    fn check(&mut self, now: Duration, election_timeout: Duration) -> Option<Record> {
        let (count, total, longest) = std::mem::take(&mut self.writes);
        if let Some(mean) = total.checked_div(count) {
            self.means.add(now, mean);
            self.longest.add(now, longest);
        }
        let latest = self.longest.0.back().map_or(Duration::ZERO, |(_, sample)| *sample);
        let stall = Some(latest.max(self.pending(now))).filter(|it| *it >= election_timeout);
        let recurring = self.longest.median().max(self.longest.ranked(SAMPLES_MIN - 1));
        let level = stall.max(recurring.filter(|_| self.longest.is_enough()))?;
        Some(match self.verdict.update(now, level, SYNC_SLOW)? {
            Change::Slow => {
                let time = format_time(level);
                let message =
                    format!("syncs of the log take {time} or more; check the disk's load");
                // Event `disk-slow`: Syncs of the log have become slow.
                Record::new(Level::Warn, "disk-slow", "")
                    .line("slow disk", message)
                    .field("write_ms", level)
            }
            Change::Recovered => {
                let time = self.means.median()?;
                let message =
                    format!("latency is back to normal: syncs take {}", format_time(time));
                // Event `disk-in-time`: Syncs of the log are fast again.
                Record::new(Level::Info, "disk-in-time", "")
                    .line("disk", message)
                    .field("write_ms", time)
            }
        })
    }

    fn latency(&self, now: Duration) -> Option<Latency> {
        let (measured_at, _) = self.means.0.back()?;
        let is_current = now < *measured_at + EVIDENCE_AGE_MAX || self.writing_since.is_some();
        let slow_us = self.verdict.slow_us().filter(|_| is_current);
        Some(Latency { recent_us: microseconds(self.means.median()?), slow_us })
    }
}

/// The link to one other server. It has samples only while that server is a follower that responds.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The number and the total time of all round trips at the last check.
    counted: (u64, Duration),
    means: Samples,
    verdict: Verdict,
}

impl Link {
    /// Returns the mean of the round trips since the last call.
    fn take_mean(&mut self, times: &Histogram) -> Option<Duration> {
        let (count, total) = std::mem::replace(&mut self.counted, (times.count(), times.sum()));
        let count = u32::try_from(times.count().checked_sub(count)?).ok()?;
        times.sum().checked_sub(total)?.checked_div(count)
    }

    /// Event `link-slow`, `link-in-time`: The leader's round trips to a follower have become slow,
    /// or are fast again.
    fn check(&mut self, now: Duration, id: NodeId, threshold: Duration) -> Option<Record> {
        let median = self.means.median().filter(|_| self.means.is_enough())?;
        let time = format_time(median);
        let record = match self.verdict.update(now, median, threshold)? {
            Change::Slow => {
                let message = format!(
                    "round trips to {id} take {time}; run `kvctl health` to see which end is slow"
                );
                Record::new(Level::Warn, "link-slow", message)
            }
            Change::Recovered => {
                let message = format!("latency is back to normal: round trips to {id} take {time}");
                Record::new(Level::Info, "link-in-time", message)
            }
        };
        Some(record.field("follower", id).field("round_trip_ms", median))
    }

    fn latency(&self) -> Option<Latency> {
        let recent_us = microseconds(self.means.median()?);
        Some(Latency { recent_us, slow_us: self.verdict.slow_us() })
    }
}

pub(super) type Links = BTreeMap<NodeId, Link>;

impl Server {
    /// Call this a few times per second.
    pub(in crate::server) fn check_latency(&mut self) {
        let Some(node) = self.local.node() else { return };
        let (now, timeout) = (self.local.started.elapsed(), self.settings.election_timeout_min());
        let (disk, links) = (&mut self.meter.disk, &mut self.meter.links);
        disk.set_writing_since((node.is_writing() && !node.is_log_removed()).then_some(now));
        let mut records = Vec::from_iter(disk.check(now, timeout));
        let round_trips = self.peers.connections.round_trips();
        links.retain(|id, _| round_trips.contains_key(id));
        for (id, times) in round_trips {
            let link = links.entry(id).or_default();
            link.take_mean(&times).into_iter().for_each(|mean| link.means.add(now, mean));
            if !node.followers().any(|it| it.member.id == id && it.state != ProgressState::Inactive)
            {
                link.means = Samples::default();
            }
            records.extend(link.check(now, id, timeout / ROUND_TRIPS_PER_ELECTION));
        }
        records.into_iter().for_each(|record| self.events.log(record));
    }

    pub(in crate::server) fn latency_report(&self) -> LatencyReport {
        let (now, disk) = (self.local.started.elapsed(), &self.meter.disk);
        let links = self.meter.links.iter();
        let round_trips = links.filter_map(|(id, link)| Some((id.to_string(), link.latency()?)));
        let mode = self.local.replica().map(|replica| replica.write_mode());
        LatencyReport {
            sync: disk.latency(now),
            sync_pending_us: microseconds(disk.pending(now)),
            syncs_inline: mode == Some(WriteMode::Inline),
            round_trips: round_trips.collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECK_INTERVAL: Duration = Duration::from_millis(250);
    const ELECTION: Duration = Duration::from_millis(500);

    /// Each phase repeats its sync times, in milliseconds, back to back for a number of seconds.
    /// Returns the events, each with the second in which it was logged.
    fn events(phases: &[(u64, &[u64])]) -> Vec<(u64, &'static str)> {
        let (mut disk, mut events) = (Disk::default(), Vec::new());
        let (mut now, mut checked) = (Duration::ZERO, Duration::ZERO);
        for (seconds, times) in phases {
            let end = now + Duration::from_secs(*seconds);
            for took in times.iter().cycle().map(|ms| Duration::from_millis(*ms)) {
                now += took;
                while checked + CHECK_INTERVAL < now {
                    checked += CHECK_INTERVAL;
                    disk.set_writing_since(Some(checked));
                    events.extend(
                        disk.check(checked, ELECTION).map(|it| (checked.as_secs(), it.name)),
                    );
                }
                disk.on_write(took);
                if now >= end {
                    break;
                }
            }
        }
        events
    }

    #[test]
    fn a_latency_near_a_threshold_is_logged_once_and_so_is_its_end() {
        for times in [&[465, 520][..], &[110, 110, 110, 60, 60, 60, 60], &[300]] {
            let events = events(&[(10, &[1]), (60, times), (30, &[1])]);
            assert!(
                matches!(events[..], [(10..13, "disk-slow"), (80..87, "disk-in-time")]),
                "{times:?}: {events:?}"
            );
        }
    }

    #[test]
    fn slow_syncs_among_many_fast_ones_count_only_if_they_recur() {
        assert_eq!(events(&[(10, &[1]), (0, &[400]), (30, &[1])]), []);
        let every_second = [&[1; 600][..], &[400]].concat();
        assert_eq!(events(&[(60, &every_second)]), [(3, "disk-slow")]);
    }

    #[test]
    fn a_hang_is_logged_while_it_lasts() {
        let events = events(&[(10, &[1]), (0, &[60_000]), (30, &[1])]);
        assert_eq!(events, [(10, "disk-slow"), (80, "disk-in-time")]);
    }

    #[test]
    fn an_idle_disk_neither_recovers_nor_stays_reported() {
        let mut disk = Disk::default();
        disk.on_write(2 * ELECTION);
        assert!(disk.check(Duration::ZERO, ELECTION).is_some());
        assert!(disk.latency(RECOVERY_TIME).unwrap().slow_us.is_some());
        assert!(disk.check(EVIDENCE_AGE_MAX, ELECTION).is_none());
        assert_eq!(disk.latency(EVIDENCE_AGE_MAX).unwrap().slow_us, None);
    }
}
