//! Keeps the narration and the animation readable while a benchmark runs.

use std::time::{Duration, Instant};

/// Allows a number of events in each interval.
pub(super) struct RateLimit {
    count_max: u32,
    interval: Duration,
    start: Instant,
    count: u32,
}

impl RateLimit {
    pub(super) fn new(count_max: u32, interval: Duration) -> RateLimit {
        RateLimit { count_max, interval, start: Instant::now(), count: 0 }
    }

    /// Counts an event, and returns whether it is within the limit.
    pub(super) fn admit(&mut self) -> bool {
        if self.start.elapsed() >= self.interval {
            (self.start, self.count) = (Instant::now(), 0);
        }
        self.count = self.count.saturating_add(1);
        self.count <= self.count_max
    }
}
