//! The arguments and the report of a measurement of watchers.

use std::time::Duration;

use clap::Args;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Watchers of one prefix, and puts below it at a fixed rate.
#[derive(Args, Clone, Copy, Debug)]
pub struct WatchLoad {
    /// How many watchers, each with a connection of its own.
    #[arg(long)]
    pub watchers: u32,
    /// For how many seconds puts are due.
    #[arg(long)]
    pub seconds: u16,
}

impl WatchLoad {
    /// How many puts are due in a second, whatever the answers do.
    pub const PUTS_PER_SECOND: u32 = 1000;

    /// How many puts there are in all.
    pub fn puts(&self) -> u32 {
        u32::from(self.seconds) * WatchLoad::PUTS_PER_SECOND
    }

    /// How long a system has for all puts and their events.
    pub fn limit(&self) -> Duration {
        Duration::from_secs(self.seconds.into()) * 10
    }
}

/// What a [`WatchLoad`] came to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WatchReport {
    /// The events that were delivered, of all watchers.
    pub events: Latencies,
    /// The puts that were acknowledged.
    pub puts: Latencies,
    /// Their number, divided by the time until the last put had ended.
    pub puts_per_second: f64,
    /// The processor time of the load program, from when all watches had begun.
    pub load_cpu_seconds: f64,
}

/// Times from when a put was due.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Latencies {
    /// How many were measured.
    pub count: u64,
    /// The median, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
}

impl From<&Histogram<u64>> for Latencies {
    fn from(latency_us: &Histogram<u64>) -> Latencies {
        let [p50_us, p99_us] = [0.5, 0.99].map(|it| latency_us.value_at_quantile(it));
        Latencies { count: latency_us.len(), p50_us, p99_us }
    }
}
