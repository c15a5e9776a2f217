//! The recent periods in which this server was delayed, from which the cause of a slow request is
//! inferred. This costs nothing for the requests that are not slow.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use crate::metrics::{RequestType, SlowCause};

/// The number of delays of one kind that are kept.
const DELAYS_MAX: usize = 64;

/// All times are on the clock of the service.
#[derive(Debug, Default)]
pub(super) struct Delays {
    pub(super) disk: Periods,
    pub(super) event_loop: Periods,
    /// When this server learned of its current leader. `None` while it has no leader.
    pub(super) leader_since: Option<Duration>,
    /// When writes last waited for admission.
    pub(super) queued_at: Option<Duration>,
}

/// Periods in the order of their ends.
#[derive(Debug, Default)]
pub(super) struct Periods(VecDeque<Range<Duration>>);

impl Periods {
    pub(super) fn add(&mut self, end: Duration, length: Duration) {
        if self.0.len() == DELAYS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(end.saturating_sub(length)..end);
    }

    /// How much of the time since `start` they cover.
    fn total_since(&self, start: Duration) -> Duration {
        self.0.iter().map(|period| period.end.saturating_sub(period.start.max(start))).sum()
    }
}

impl Delays {
    /// The cause of a request that took `took` and ended at `now`.
    pub(super) fn cause(
        &self,
        request_type: RequestType,
        now: Duration,
        took: Duration,
    ) -> SlowCause {
        let arrived = now.saturating_sub(took);
        // A slow disk also stalls an event loop that waits for it, so the disk comes first.
        if self.disk.total_since(arrived) >= took / 2 {
            SlowCause::Disk
        } else if self.event_loop.total_since(arrived) >= took / 2 {
            SlowCause::EventLoop
        } else if self.leader_since.is_none_or(|since| since > arrived) {
            // This includes the time in which a follower still believed in a failed leader.
            SlowCause::NoLeader
        } else if request_type == RequestType::Write && self.queued_at > Some(arrived) {
            SlowCause::Queue
        } else {
            SlowCause::Replication
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_cause_is_what_took_most_of_the_time() {
        let mut delays = Delays { leader_since: Some(ms(0)), ..Delays::default() };
        let cause = |delays: &Delays| delays.cause(RequestType::Read, ms(10_000), ms(1000));
        delays.disk.add(ms(9100), ms(5000));
        assert_eq!(cause(&delays), SlowCause::Replication, "the disk was slow before it arrived");
        delays.leader_since = Some(ms(9900));
        assert_eq!(cause(&delays), SlowCause::NoLeader);
        delays.event_loop.add(ms(9800), ms(600));
        assert_eq!(cause(&delays), SlowCause::EventLoop);
        delays.disk.add(ms(9500), ms(200));
        delays.disk.add(ms(9800), ms(200));
        assert_eq!(cause(&delays), SlowCause::Disk);
    }
}
