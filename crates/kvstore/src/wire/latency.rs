//! The recent latency of a server's disk and links, from which `diagnosis.rs` assigns the fault.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::store::codec;

/// The most round trips in a report.
const ROUND_TRIPS_MAX: usize = 256;

/// A sync that has been in flight for less than this does not count as hanging.
const HANG_US_MIN: u64 = 500_000;

/// What one server has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatencyReport {
    /// The time to write and sync a batch of the log; `None` before the first write.
    pub sync: Option<Latency>,
    /// How long the current sync has been in flight at least, or 0.
    pub sync_pending_us: u64,
    /// Whether the event loop waits for syncs, which then also delay heartbeats.
    pub syncs_inline: bool,
    /// On a leader, the ID of each follower that responds, and the round-trip time to it.
    #[serde(deserialize_with = "codec::at_most::<ROUND_TRIPS_MAX, _, _>")]
    pub round_trips: Vec<(String, Latency)>,
}

/// The latency of one disk or link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Latency {
    /// The median of the latest measurements.
    pub recent_us: u64,
    /// While the disk or link counts as slow, the latest measurement above the threshold.
    pub slow_us: Option<u64>,
}

impl Latency {
    /// The median of the latest measurements.
    #[must_use]
    pub fn recent(self) -> Duration {
        Duration::from_micros(self.recent_us)
    }
}

impl LatencyReport {
    /// How long the current sync has been in flight, if that is far longer than the recent ones.
    #[must_use]
    pub fn hang(&self) -> Option<Duration> {
        let usual_us = self.sync.map_or(0, |sync| sync.recent_us);
        (self.sync_pending_us >= HANG_US_MIN.max(usual_us.saturating_mul(2)))
            .then(|| Duration::from_micros(self.sync_pending_us))
    }

    /// The round-trip time to the follower with this ID.
    #[must_use]
    pub fn round_trip_to(&self, id: &str) -> Option<Latency> {
        self.round_trips.iter().find(|(follower, _)| follower == id).map(|(_, latency)| *latency)
    }
}
