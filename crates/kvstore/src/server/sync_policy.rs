//! Decides whether the log is synced on the event loop or on its own thread (`[wal] disk`).
//!
//! A sync on the event loop saves two hand-offs between threads per write, but reads and heartbeats
//! wait for it. So it is better only while syncs are short, and while the loop has little else to
//! do. The caller supplies all times.

use std::time::Duration;

use raft::storage::WriteMode;

use super::events::{Level, Record};
use crate::config::WalMode;

/// The log moves to its thread when the average write takes this long.
const SLOW: Duration = Duration::from_millis(2);

/// The log returns to the event loop when the average has stayed below this for `FAST_FOR`.
const FAST: Duration = Duration::from_millis(1);
const FAST_FOR: Duration = Duration::from_secs(5);

/// The latest write has a weight of one in so many in the average.
const WEIGHT: u32 = 16;

/// A longer write counts as this long, so that one outlier on a fast disk changes nothing.
const SAMPLE_MAX: Duration = Duration::from_millis(16);

/// One write that takes this long moves the log at once. A second one could cause an election.
const STALL: Duration = Duration::from_millis(100);

/// With I/O threads, the event loop limits the throughput, so it does not sync while so many
/// requests are in flight. They share the cost of the hand-offs.
const BUSY_REQUESTS: usize = 16;

/// The mode of the log, and the measurements that it follows from.
#[derive(Debug)]
pub(super) struct SyncPolicy {
    mode: WriteMode,
    is_automatic: bool,
    has_io_threads: bool,
    /// The exponential moving average of the time to write and sync a batch.
    average: Duration,
    /// When the average last fell below `FAST`. `None` while it is not below.
    fast_since: Option<Duration>,
}

impl SyncPolicy {
    pub(super) fn new(setting: WalMode, io_threads: u16) -> SyncPolicy {
        let mode = match setting {
            WalMode::Auto | WalMode::Inline => WriteMode::Inline,
            WalMode::Thread => WriteMode::Background,
        };
        let (is_automatic, has_io_threads) = (setting == WalMode::Auto, io_threads > 0);
        SyncPolicy { mode, is_automatic, has_io_threads, average: Duration::ZERO, fast_since: None }
    }

    /// The mode of the next write, while so many requests are in flight.
    pub(super) fn mode(&self, requests: usize) -> WriteMode {
        match self.is_automatic && self.has_io_threads && requests >= BUSY_REQUESTS {
            true => WriteMode::Background,
            false => self.mode,
        }
    }

    /// Counts a write that has ended at `now`. Returns whether the mode has changed.
    pub(super) fn on_write(&mut self, now: Duration, took: Duration) -> bool {
        if !self.is_automatic {
            return false;
        }
        self.average = (self.average * (WEIGHT - 1) + took.min(SAMPLE_MAX)) / WEIGHT;
        if took >= STALL {
            self.average = self.average.max(SLOW);
        }
        self.fast_since = (self.average < FAST).then(|| self.fast_since.unwrap_or(now));
        let mode = match self.fast_since {
            Some(since) if now >= since + FAST_FOR => WriteMode::Inline,
            None if self.average >= SLOW => WriteMode::Background,
            _ => self.mode,
        };
        std::mem::replace(&mut self.mode, mode) != mode
    }

    /// The log record of the latest change.
    #[cold]
    pub(super) fn record(&self) -> Record {
        let (mode, place) = match self.mode {
            WriteMode::Inline => ("inline", "the event loop"),
            _ => ("thread", "a separate thread"),
        };
        let ms = self.average.as_secs_f64() * 1000.0;
        let message = format!("log writes take {ms:.1} ms on average; syncing on {place}");
        // Event `disk-mode`: The server switched between `inline` and `thread`; see `[wal] disk`.
        // `write_us` is the average time of a log write.
        Record::new(Level::Info, "disk-mode", message)
            .field("mode", mode)
            .field("write_us", self.average.as_micros() as u64)
            .group("")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a write every 10 ms. Each phase repeats its durations, in microseconds, for a number
    /// of writes. Returns the numbers of the writes that changed the mode.
    fn changes(setting: WalMode, phases: &[(usize, &[u64])]) -> Vec<(u64, WriteMode)> {
        let mut policy = SyncPolicy::new(setting, 0);
        let writes = phases.iter().flat_map(|(count, times)| times.iter().cycle().take(*count));
        let change = |(number, took_us): (u64, &u64)| {
            let (now, took) = (Duration::from_millis(10 * number), Duration::from_micros(*took_us));
            policy.on_write(now, took).then(|| (number, policy.mode(0)))
        };
        (1..).zip(writes).filter_map(change).collect()
    }

    #[test]
    fn the_mode_follows_the_disk_in_both_directions() {
        let phases = [(1000, &[200][..]), (1000, &[5000]), (1000, &[200]), (1000, &[50_000])];
        let (background, inline) = (WriteMode::Background, WriteMode::Inline);
        let expected = [(1008, background), (2528, inline), (3002, background)];
        assert_eq!(changes(WalMode::Auto, &phases), expected);
    }

    #[test]
    fn one_outlier_changes_nothing_but_frequent_outliers_and_one_stall_do() {
        let once = [(100, &[300][..]), (1, &[90_000]), (100, &[300])];
        assert_eq!(changes(WalMode::Auto, &once), []);
        let stall = [(100, &[300][..]), (1, &[1_200_000]), (100, &[300])];
        assert_eq!(changes(WalMode::Auto, &stall), [(101, WriteMode::Background)]);
        let frequent = changes(WalMode::Auto, &[(10_000, &[300, 300, 300, 20_000])]);
        assert_eq!(frequent, [(12, WriteMode::Background)]);
    }

    #[test]
    fn a_latency_near_either_threshold_or_in_bursts_does_not_flap() {
        for times in [&[1800, 2200][..], &[500, 1500], &[1500]] {
            let phases = [(100, &[5000][..]), (10_000, times)];
            assert_eq!(changes(WalMode::Auto, &phases).len(), 1, "{times:?}");
        }
        assert_eq!(changes(WalMode::Auto, &[(10_000, &[1500])]), []);
        let bursts = [(50, &[8000][..]), (400, &[200])].repeat(20);
        assert_eq!(changes(WalMode::Auto, &bursts).len(), 1);
    }

    #[test]
    fn only_a_busy_event_loop_with_io_threads_hands_over_short_syncs() {
        let mode = |io_threads, requests| SyncPolicy::new(WalMode::Auto, io_threads).mode(requests);
        assert_eq!(mode(2, BUSY_REQUESTS), WriteMode::Background);
        assert_eq!(mode(2, BUSY_REQUESTS - 1), WriteMode::Inline);
        assert_eq!(mode(0, 1000), WriteMode::Inline);
    }

    #[test]
    fn a_configured_mode_never_changes() {
        for (setting, mode) in
            [(WalMode::Inline, WriteMode::Inline), (WalMode::Thread, WriteMode::Background)]
        {
            assert_eq!(SyncPolicy::new(setting, 2).mode(1000), mode);
            assert_eq!(changes(setting, &[(1000, &[9000]), (1000, &[100])]), []);
        }
    }
}
