//! How many bytes of writes this server lets into the log at a time.
//!
//! A write that enters the log waits for the earlier writes of all clients. The window is therefore
//! only as large as the cluster commits and applies in a short time. It is adjusted once per
//! *round*: the time until as many bytes have completed as were in flight when the round began.
//! A round begins when a write is admitted, so it measures the whole latency of that write.

use std::ops::RangeInclusive;
use std::time::Duration;

/// How long a write may wait for others in the log, in addition to half of the base latency.
const DELAY_TARGET_US: u64 = 15_000;

#[derive(Debug)]
pub(in crate::service) struct Window {
    bytes: u64,
    bounds: RangeInclusive<u64>,
    /// The latency that a smaller window would not reduce, such as that of the disk or the network.
    /// It is unknown until the first round under a leader has ended.
    base_us: Option<u64>,
    /// All bytes that were ever admitted.
    admitted: u64,
    /// The bytes in flight at the last update.
    in_flight: u64,
    round: Option<Round>,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    began_us: u64,
    in_flight: u64,
    admitted: u64,
}

impl Window {
    pub(super) fn new(bounds: RangeInclusive<u64>) -> Window {
        let bytes = *bounds.start();
        Window { bytes, bounds, base_us: None, admitted: 0, in_flight: 0, round: None }
    }

    /// Forgets the measurements, because writes take another path to a new leader.
    pub(in crate::service) fn reset(&mut self) {
        (self.bytes, self.base_us, self.round) = (self.bytes_min(), None, None);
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
        Duration::from_micros(self.latency_target_us())
    }

    fn latency_target_us(&self) -> u64 {
        DELAY_TARGET_US + self.base_us.unwrap_or(0) * 3 / 2
    }

    #[inline]
    pub(in crate::service) fn on_admitted(&mut self, bytes: u64) {
        self.admitted += bytes;
    }

    /// Ends the round if its writes have completed, and begins the next one.
    #[inline]
    pub(super) fn update(&mut self, now: Duration, in_flight: u64) {
        let completed = self.admitted.saturating_sub(in_flight);
        if let Some(round) = self.round.take_if(|round| completed >= round.admitted) {
            self.adjust(round.in_flight, (now.as_micros() as u64).saturating_sub(round.began_us));
        }
        let has_grown = in_flight > std::mem::replace(&mut self.in_flight, in_flight);
        if self.round.is_none() && has_grown {
            let began_us = now.as_micros() as u64;
            self.round = Some(Round { began_us, in_flight, admitted: self.admitted });
        }
    }

    fn adjust(&mut self, bytes: u64, took_us: u64) {
        // Only at the smallest window is a higher latency known not to be caused by the window.
        let base_us = self.base_us.map_or(took_us, |base_us| base_us.min(took_us));
        let rise_us = if self.bytes == self.bytes_min() { (took_us - base_us) / 8 } else { 0 };
        self.base_us = Some(base_us + rise_us);
        let target_us = self.latency_target_us();
        let fitting = bytes * target_us / took_us.max(1);
        let adjusted = match took_us > target_us {
            true => fitting.clamp(self.bytes / 2, self.bytes),
            false => fitting.min(2 * bytes).max(self.bytes),
        };
        self.bytes = adjusted.min(*self.bounds.end()).max(self.bytes_min());
    }
}
