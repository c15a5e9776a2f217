//! Measures the round-trip time to a follower with the heartbeats that the leader sends anyway.

use std::time::Instant;

use raft::node::Term;

use super::microseconds;
use crate::metrics::Histogram;

/// One of this many heartbeats is timed. A linearizable read sends one, and should rarely have to
/// read the clock.
const HEARTBEATS_PER_SAMPLE: u64 = 16;

/// The round trips to one server.
#[derive(Debug, Default)]
pub(in crate::server) struct RoundTrips {
    /// The term and the sequence number of the latest heartbeat that was sent.
    latest: (Term, u64),
    /// The same of the latest one that was timed.
    timed: (Term, u64),
    /// When that was sent, until it is acknowledged.
    sent_at: Option<Instant>,
    pub(in crate::server) times: Histogram,
}

impl RoundTrips {
    #[inline]
    pub(in crate::server) fn on_append(&mut self, term: Term, sequence: u64) {
        // A follower acknowledges only the first append with each number, and never the number 0.
        if std::mem::replace(&mut self.latest, (term, sequence)) == (term, sequence)
            || sequence == 0
        {
            return;
        }
        let is_due = self.sent_at.is_none() && sequence >= self.timed.1 + HEARTBEATS_PER_SAMPLE;
        if is_due || term != self.timed.0 {
            (self.timed, self.sent_at) = ((term, sequence), Some(Instant::now()));
        }
    }

    #[inline]
    pub(in crate::server) fn on_ack(&mut self, term: Term, sequence: u64) {
        if let Some(sent_at) =
            self.sent_at.take_if(|_| term == self.timed.0 && sequence >= self.timed.1)
        {
            self.times.record(microseconds(sent_at.elapsed()));
        }
    }

    /// The heartbeat in flight may be lost, and an outage is not a round trip.
    pub(in crate::server) fn on_disconnect(&mut self) {
        self.sent_at = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_of_the_heartbeats_is_timed() {
        let mut trips = RoundTrips::default();
        for sequence in 1..=3 * HEARTBEATS_PER_SAMPLE {
            trips.on_append(Term(1), sequence);
            trips.on_ack(Term(1), sequence);
        }
        assert_eq!(trips.times.count(), 3);
    }

    #[test]
    fn earlier_heartbeats_and_outages_are_not_timed() {
        let mut trips = RoundTrips::default();
        trips.on_append(Term(2), 5);
        trips.on_ack(Term(2), 4);
        trips.on_ack(Term(1), 9);
        trips.on_disconnect();
        trips.on_ack(Term(2), 6);
        assert_eq!(trips.times.count(), 0);
    }
}
