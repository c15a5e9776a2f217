//! Serves committed log entries to continuous backups, with the times at which they were applied.
//!
//! Entries have no timestamp, so each server remembers when it applied them. A recorded time is
//! never too early. A restore to a given time therefore contains no later change, apart from the
//! skew between the servers' clocks.

use std::time::Duration;

use raft::node::{Entry, EntryKind, Index};

use super::local::LocalMember;
use crate::clock;
use crate::service::{ErrorKind, ServiceError};
use crate::store::{Revision, Store};
use crate::wire::feed::{FeedEntry, FeedPage, Moment};
use crate::wire::response;

/// A page is read on the event loop, so it must take only a few milliseconds.
const PAGE_BYTES_MAX: u64 = 2 << 20;
const PAGE_ENTRIES_MAX: u32 = 16 << 10;

/// Only the last state within each such interval gets a time.
const RESOLUTION_MS: u64 = 10;

/// At this number of times, every second one in the older half is dropped.
const TIMES_MAX: usize = 16 << 10;

/// The log is kept for this long after the last request, so that a backup can restart.
const HOLD_DURATION: Duration = Duration::from_mins(10);

/// The log is kept for the earliest request in the last two such periods, because several backups
/// may read at different positions.
const HOLD_PERIOD: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Feed {
    /// Ascending. The times are on the monotonic clock, so a step of the wall clock corrects them.
    times: Vec<Moment>,
    hold: Option<Hold>,
}

#[derive(Clone, Copy, Debug)]
struct Hold {
    period_start: Duration,
    /// The earliest requests of this period and of the previous one.
    after: [u64; 2],
}

impl Feed {
    /// Call this after each turn of the replica.
    #[inline]
    pub(super) fn after_turn(&mut self, local: &mut LocalMember, now: Duration) {
        if let Some(store) = local.store() {
            self.record(store.applied(), store.revision(), now);
        }
        if self.hold.take_if(|hold| now > hold.period_start + HOLD_DURATION).is_some() {
            local.replica_mut().into_iter().for_each(|replica| replica.hold_log_after(None));
        }
    }

    #[inline]
    fn record(&mut self, index: u64, revision: Revision, now: Duration) {
        if self.times.last().is_some_and(|last| last.index >= index) {
            return;
        }
        let time_ms = now.as_secs() * 1000 + u64::from(now.subsec_millis());
        self.times.pop_if(|last| last.time_ms / RESOLUTION_MS == time_ms / RESOLUTION_MS);
        if self.times.len() == TIMES_MAX {
            let mut keeps = (0..).map(|place| place % 2 == 1 || place >= TIMES_MAX / 2);
            self.times.retain(|_| keeps.next().unwrap_or(true));
        }
        self.times.push(Moment { index, revision, time_ms });
    }

    pub(super) fn page(
        &mut self,
        local: &mut LocalMember,
        after: u64,
        durable: u64,
    ) -> Result<FeedPage, ServiceError> {
        let not_ready = |text: &str| ServiceError::not_applied(ErrorKind::NotReady, text);
        let (now, cluster_id) = (local.started.elapsed(), local.cluster_id());
        let state = local.store().map(|store: &Store| (store.applied(), store.revision()));
        let (Some((index, revision)), Some(cluster_id), Some(replica)) =
            (state, cluster_id, local.replica_mut())
        else {
            return Err(not_ready("this server has no state yet"));
        };
        self.record(index, revision, now);
        // The millisecond is rounded up, so that no state gets a time before it was reached.
        let started_ms = clock::unix_time().saturating_sub(now).as_millis() as u64 + 2;
        let present = Moment { index, revision, time_ms: started_ms + now.as_millis() as u64 };
        let after_term = replica.node().term_at(Index(after)).filter(|_| after <= index);
        let (changes, after_checksum) = Default::default();
        let mut page = FeedPage { cluster_id, present, after_term: None, after_checksum, changes };
        let Some(after_term) = after_term else { return Ok(page) };
        replica.hold_log_after(Some(Index(self.hold_after(after.min(durable), now))));
        let mut read = |from, count| {
            let entries = replica.log_entries(Index(from), count, PAGE_BYTES_MAX);
            entries.map_err(|error| not_ready(&error.to_string()))
        };
        let count = u32::try_from(index - after).unwrap_or(u32::MAX).min(PAGE_ENTRIES_MAX);
        let entries = read(after + 1, count)?;
        // A snapshot that is being installed has replaced the log before the node knows it.
        if entries.first().is_some_and(|first| first.index.0 != after + 1) {
            return Ok(page);
        }
        let requested = read(after, 1)?.pop().filter(|entry| entry.index.0 == after);
        page.after_checksum = requested.map(|entry| feed_entry(entry).checksum());
        let later = self.times.iter().skip(self.times.partition_point(|it| it.index <= after));
        let moments = later.take_while(|it| it.index <= after + entries.len() as u64);
        let moments = moments.map(|it| Moment { time_ms: started_ms + it.time_ms, ..*it });
        page.changes.moments = moments.collect();
        page.changes.entries = entries.into_iter().map(feed_entry).collect();
        Ok(FeedPage { after_term: Some(after_term.0), ..page })
    }

    /// Notes a request, and returns the index after which the log must be kept.
    fn hold_after(&mut self, after: u64, now: Duration) -> u64 {
        let hold = self.hold.get_or_insert(Hold { period_start: now, after: [after; 2] });
        let [current, previous] = hold.after;
        *hold = match now >= hold.period_start + HOLD_PERIOD {
            true => Hold { period_start: now, after: [after, current] },
            false => Hold { after: [current.min(after), previous], ..*hold },
        };
        hold.after.into_iter().min().unwrap_or(after)
    }
}

fn feed_entry(Entry { term, kind, payload, .. }: Entry) -> FeedEntry {
    let kind = match kind {
        EntryKind::Empty => response::EntryKind::Empty,
        EntryKind::Command => response::EntryKind::Command,
        EntryKind::Configuration => response::EntryKind::Configuration,
    };
    FeedEntry { term: term.0, kind, payload: payload.bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_bounded_and_stay_exact_for_recent_states() {
        let mut feed = Feed::default();
        for index in 1..=1_000_000 {
            feed.record(index, Revision(index), Duration::from_millis(index));
            feed.record(index, Revision(index), Duration::from_millis(index + 1));
        }
        assert!(feed.times.len() <= TIMES_MAX && feed.times.is_sorted_by_key(|it| it.index));
        assert!(feed.times.iter().all(|it| it.time_ms == it.index));
        let recent = feed.times.iter().rev().take(3).map(|it| it.index);
        assert_eq!(Vec::from_iter(recent), [1_000_000, 999_999, 999_989]);
    }

    #[test]
    fn the_log_is_held_for_the_slowest_recent_reader() {
        let mut feed = Feed::default();
        let requests = [(0, 50), (1, 900), (10, 950), (15, 960), (20, 970), (30, 980)];
        let held = requests.map(|(at, after)| feed.hold_after(after, Duration::from_secs(at)));
        assert_eq!(held, [50, 50, 50, 50, 950, 970]);
    }
}
