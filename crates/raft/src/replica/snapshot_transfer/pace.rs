//! Rate control for snapshot transfers, driven by the commit latency. A transfer shares the disk,
//! the CPU and the network with the log, so the latency rises when any of them is saturated.
//!
//! The rate grows while it limits the transfer, and halves after a slow commit. It is not reduced
//! below the write rate of the log, because the receiver might then never catch up.

use crate::node::Index;

/// The rate at which a transfer starts, and the lowest rate, in bytes per heartbeat.
const INITIAL_BYTES: u64 = 256 << 10;
const FLOOR_BYTES: u64 = 64 << 10;

/// The rate grows by `1 / divisor` in the time that it takes to detect a slow commit: quickly until
/// the first slow commit, and slowly afterwards.
const INITIAL_GROWTH_DIVISOR: u64 = 3;
const GROWTH_DIVISOR: u64 = 10;

/// A commit is slow if its latency exceeds 1.5 times the baseline by more than this many ticks.
const SLACK_TICKS: u64 = 2;

/// If nothing is committed for this many heartbeats, the quorum may depend on the receiver, so the
/// rate grows despite the latency.
const BLOCKED_HEARTBEATS: u64 = 20;

/// The baseline latency is an exponential moving average over about this many samples.
const AVERAGED_SAMPLES: u64 = 8;

/// The limits on sending snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SendRate {
    pub(crate) chunk_bytes_max: u64,
    /// The maximum rate, shared by all receivers.
    pub(crate) bytes_per_heartbeat: u64,
    pub(crate) ticks_per_heartbeat: u32,
}

/// The state of the log at one tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogState {
    pub(crate) last: Index,
    pub(crate) commit: Index,
    /// The cumulative number of bytes written to the log.
    pub(crate) bytes: u64,
}

/// An entry whose commit is being timed.
#[derive(Clone, Copy, Debug)]
struct Sample {
    began: LogState,
    ticks: u64,
}

#[derive(Debug)]
pub(super) struct Pace {
    limits: SendRate,
    bytes_per_heartbeat: u64,
    growth_divisor: u64,
    /// The bytes that may be sent now (a token bucket). It can be negative by up to one chunk.
    budget_bytes: i64,
    sample: Option<Sample>,
    /// The baseline commit latency in ticks, multiplied by [`AVERAGED_SAMPLES`]. It excludes the
    /// latency that a transfer causes.
    baseline_sum: u64,
    /// The latency of the previous commit of a transfer, if it was slow and writes continue.
    slow_ticks: Option<u64>,
}

impl Pace {
    pub(super) fn new(limits: SendRate) -> Pace {
        let (bytes_per_heartbeat, growth_divisor) = (INITIAL_BYTES, INITIAL_GROWTH_DIVISOR);
        let (budget_bytes, sample, baseline_sum, slow_ticks) = Default::default();
        Pace {
            limits,
            bytes_per_heartbeat,
            growth_divisor,
            budget_bytes,
            sample,
            baseline_sum,
            slow_ticks,
        }
    }

    pub(super) fn has_budget(&self) -> bool {
        self.budget_bytes > 0
    }

    pub(super) fn on_sent(&mut self, bytes: u64) {
        self.budget_bytes -= signed(bytes);
    }

    /// Updates the baseline latency and resets the rate, at a tick without a transfer.
    pub(super) fn tick_idle(&mut self, log: LogState) {
        if let Some(sample) = self.take_sample(log) {
            let ticks = sample.ticks.min(BLOCKED_HEARTBEATS * self.heartbeat_ticks());
            self.baseline_sum = self.baseline_sum - self.baseline_sum / AVERAGED_SAMPLES + ticks;
        }
        (self.bytes_per_heartbeat, self.slow_ticks) = (INITIAL_BYTES, None);
        self.growth_divisor = INITIAL_GROWTH_DIVISOR;
        self.refill();
    }

    /// Adjusts the rate, at a tick during a transfer.
    pub(super) fn tick(&mut self, log: LogState) {
        if let Some(sample) = self.take_sample(log) {
            self.adjust(sample, log);
        } else if self.sample.is_none() {
            self.slow_ticks = None;
        }
        let may_grow = self.sample.is_none_or(|Sample { began, ticks }| {
            let is_blocked =
                ticks > BLOCKED_HEARTBEATS * self.heartbeat_ticks() && log.commit == began.commit;
            is_blocked || self.slow_ticks.is_none() && ticks <= self.ticks_max()
        });
        if may_grow && !self.has_budget() {
            let divisor = self.growth_divisor * self.ticks_max().max(self.heartbeat_ticks());
            self.bytes_per_heartbeat += self.bytes_per_heartbeat.div_ceil(divisor);
        }
        self.refill();
    }

    /// The highest commit latency that is not slow.
    fn ticks_max(&self) -> u64 {
        self.baseline_sum * 3 / 2 / AVERAGED_SAMPLES + SLACK_TICKS
    }

    fn heartbeat_ticks(&self) -> u64 {
        self.limits.ticks_per_heartbeat.into()
    }

    /// Returns the sample that has just ended, and begins the next one.
    fn take_sample(&mut self, log: LogState) -> Option<Sample> {
        self.sample.iter_mut().for_each(|sample| sample.ticks += 1);
        let ended = self.sample.take_if(|sample| log.commit >= sample.began.last);
        if self.sample.is_none() && log.commit < log.last {
            self.sample = Some(Sample { began: log, ticks: 0 });
        }
        ended
    }

    fn adjust(&mut self, Sample { began, ticks }: Sample, log: LogState) {
        let previous = self.slow_ticks.take();
        if ticks <= self.ticks_max() {
            return;
        }
        (self.slow_ticks, self.growth_divisor) = (Some(ticks), GROWTH_DIVISOR);
        if previous.is_some_and(|previous| ticks < previous) {
            // The queue is already draining.
            return;
        }
        let written = log.bytes.saturating_sub(began.bytes);
        let floor = FLOOR_BYTES.max(written * self.heartbeat_ticks() / ticks);
        if self.bytes_per_heartbeat <= floor + floor / 4 {
            // The rate cannot fall much further, so the latency has another cause.
            self.baseline_sum = ticks * AVERAGED_SAMPLES;
            self.growth_divisor = INITIAL_GROWTH_DIVISOR;
        }
        self.bytes_per_heartbeat = floor.max(self.bytes_per_heartbeat / 2);
    }

    /// Adds one tick's share to the budget, which is capped at one heartbeat's share.
    fn refill(&mut self) {
        self.bytes_per_heartbeat = self.bytes_per_heartbeat.min(self.limits.bytes_per_heartbeat);
        let share = self.bytes_per_heartbeat.div_ceil(self.heartbeat_ticks());
        let most = signed(self.bytes_per_heartbeat);
        self.budget_bytes = self.budget_bytes.saturating_add(signed(share)).min(most);
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A link that carries `capacity` bytes per tick and has a round trip of `delay` ticks. The
    /// entry of each tick waits behind the chunks that were sent before it.
    #[derive(Default)]
    struct Link {
        capacity: u64,
        delay: u64,
        queued: u64,
        now: u64,
        commits: VecDeque<u64>,
        log: LogState,
    }

    impl Link {
        /// Returns the mean bytes per tick and the highest commit latency.
        fn run(&mut self, pace: &mut Pace, ticks: u64, is_sending: bool) -> (u64, u64) {
            let (mut sent, mut latency_max) = (0, 0);
            for _ in 0..ticks {
                self.now += 1;
                self.queued = self.queued.saturating_sub(self.capacity);
                let latency = self.delay + self.queued / self.capacity;
                latency_max = latency_max.max(latency);
                self.commits.push_back(self.now.saturating_add(latency));
                self.log.last = self.log.last.next();
                while self.commits.pop_front_if(|at| *at <= self.now).is_some() {
                    self.log.commit = self.log.commit.next();
                }
                if is_sending {
                    pace.tick(self.log)
                } else {
                    pace.tick_idle(self.log)
                }
                while is_sending && pace.has_budget() && self.queued < 32 * MIB {
                    pace.on_sent(16 << 10);
                    (self.queued, sent) = (self.queued + (16 << 10), sent + (16 << 10));
                }
            }
            (sent / ticks, latency_max)
        }
    }

    fn after_warm_up(capacity: u64, delay: u64, bytes_per_heartbeat: u64) -> (Link, Pace) {
        let limits = SendRate { chunk_bytes_max: 1, bytes_per_heartbeat, ticks_per_heartbeat: 10 };
        let (mut link, mut pace) = (Link { capacity, delay, ..Link::default() }, Pace::new(limits));
        link.run(&mut pace, 1000, false);
        link.run(&mut pace, 1000, true);
        (link, pace)
    }

    #[test]
    fn a_transfer_uses_most_of_a_link_and_keeps_the_commit_latency_low() {
        for (capacity, delay) in [(MIB, 20), (MIB / 16, 60), (2 * MIB, 1), (MIB / 64, 10)] {
            let (mut link, mut pace) = after_warm_up(capacity, delay, u64::MAX);
            let (rate, latency) = link.run(&mut pace, 2000, true);
            assert!(rate > capacity * 3 / 5, "{capacity} {delay}: {rate}");
            assert!(latency <= 4 * delay + 4, "{capacity} {delay}: {latency}");
        }
    }

    #[test]
    fn a_configured_rate_holds() {
        let (mut link, mut pace) = after_warm_up(MIB, 20, 2 * MIB);
        let (rate, _) = link.run(&mut pace, 1000, true);
        assert!(rate.abs_diff(2 * MIB / 10) < 100, "{rate}");
    }

    #[test]
    fn latency_with_another_cause_slows_a_transfer_only_for_a_while() {
        // In the second case, nothing is committed before the receiver has the snapshot.
        for delay in [30, u64::MAX / 2] {
            let (mut link, mut pace) = after_warm_up(MIB, 1, u64::MAX);
            link.delay = delay;
            link.run(&mut pace, 2000, true);
            assert!(link.run(&mut pace, 2000, true).0 > MIB / 2, "{delay}");
        }
    }
}
