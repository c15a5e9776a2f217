//! A histogram of durations that takes a few instructions to update.

use std::time::Duration;

/// The upper bound of the first bucket. Each further bound is twice the last, so etcd's bounds
/// (1 ms, 2 ms, 4 ms and so on) are among them.
const FIRST_BOUND_US: u64 = 125;

/// The last finite bound is about 65 seconds.
const BOUNDS: usize = 20;

/// Counts durations in buckets whose bounds double.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// The last bucket has no upper bound.
    counts: [u64; BOUNDS + 1],
    sum_us: u64,
}

impl Histogram {
    /// Adds one duration.
    #[inline]
    pub fn record(&mut self, time_us: u64) {
        let doublings = u64::BITS - (time_us.saturating_sub(1) / FIRST_BOUND_US).leading_zeros();
        if let Some(count) = self.counts.get_mut(BOUNDS.min(doublings as usize)) {
            *count += 1;
        }
        self.sum_us = self.sum_us.saturating_add(time_us);
    }

    /// Adds all durations of `other`.
    pub fn merge(&mut self, other: &Histogram) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
    }

    /// The number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all durations.
    #[must_use]
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }

    /// The upper bound of each bucket in seconds, and the number of durations in that bucket alone.
    /// The last bound is infinite.
    pub fn buckets(&self) -> impl Iterator<Item = (f64, u64)> {
        let bounds = (0..BOUNDS).map(|doublings| (FIRST_BOUND_US << doublings) as f64 / 1e6);
        bounds.chain([f64::INFINITY]).zip(self.counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_the_first_bucket_whose_bound_it_does_not_exceed() {
        let cases = [
            (0, 0.000_125),
            (125, 0.000_125),
            (126, 0.000_25),
            (1000, 0.001),
            (1001, 0.002),
            (65_536_000, 65.536),
            (65_536_001, f64::INFINITY),
            (u64::MAX, f64::INFINITY),
        ];
        for (time_us, bound) in cases {
            let mut histogram = Histogram::default();
            histogram.record(time_us);
            let filled: Vec<_> = histogram.buckets().filter(|(_, count)| *count > 0).collect();
            assert_eq!(filled, [(bound, 1)], "{time_us} µs");
        }
    }
}
