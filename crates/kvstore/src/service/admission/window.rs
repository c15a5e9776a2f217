//! How many bytes of writes this server lets into the log at a time.
//!
//! A write that enters the log waits for all writes before it, whoever has sent them. The window is
//! therefore only as large as the cluster commits and applies in a short time. It is adjusted once
//! per *round*: the time until as many bytes have completed as were in flight when the round began.

use std::ops::RangeInclusive;
use std::time::Duration;

/// How long a write may wait for others in the log, in addition to half of the base latency.
const DELAY_TARGET: Duration = Duration::from_millis(15);

#[derive(Debug)]
pub(super) struct Window {
    bytes: u64,
    bounds: RangeInclusive<u64>,
    /// The latency that a smaller window would not reduce, such as that of the disk or the network.
    base: Duration,
    /// All bytes that were ever admitted.
    admitted: u64,
    round: Option<Round>,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    began: Duration,
    in_flight: u64,
    admitted: u64,
}

impl Window {
    pub(super) fn new(bounds: RangeInclusive<u64>) -> Window {
        Window { bytes: *bounds.start(), bounds, base: Duration::ZERO, admitted: 0, round: None }
    }

    #[inline]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn bytes_min(&self) -> u64 {
        *self.bounds.start()
    }

    /// The time that an admitted write should take at most.
    pub(super) fn latency_target(&self) -> Duration {
        DELAY_TARGET + self.base * 3 / 2
    }

    #[inline]
    pub(super) fn on_admitted(&mut self, bytes: u64) {
        self.admitted += bytes;
    }

    /// Ends the round if its writes have completed, and begins the next one.
    #[inline]
    pub(super) fn update(&mut self, now: Duration, in_flight: u64) {
        let completed = self.admitted.saturating_sub(in_flight);
        if let Some(round) = self.round.take_if(|round| completed >= round.admitted) {
            self.adjust(round.in_flight, now.saturating_sub(round.began));
        }
        if self.round.is_none() && in_flight > 0 {
            self.round = Some(Round { began: now, in_flight, admitted: self.admitted });
        }
    }

    fn adjust(&mut self, bytes: u64, took: Duration) {
        // Only at the smallest window is a higher latency known not to be caused by the window.
        if took < self.base {
            self.base = took;
        } else if self.bytes == self.bytes_min() {
            self.base += (took - self.base) / 8;
        }
        let target = self.latency_target();
        let fitting = bytes * target.as_micros() as u64 / (took.as_micros() as u64).max(1);
        let adjusted = match took > target {
            true => fitting.clamp(self.bytes / 2, self.bytes),
            false => fitting.min(2 * bytes).max(self.bytes),
        };
        self.bytes = adjusted.min(*self.bounds.end()).max(self.bytes_min());
    }
}
