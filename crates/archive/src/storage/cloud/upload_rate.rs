//! How long the upload of a body may take.
//!
//! The buffers of the kernel and of proxies hide the progress of an upload, so a slow link looks
//! like a server that hangs. The limit therefore follows the earlier uploads, and grows after each
//! timeout.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const BYTES_PER_SECOND_MIN: u64 = 20_000;
const BYTES_PER_SECOND_FIRST: u64 = 100_000;
const BYTES_PER_SECOND_MAX: u64 = 1_000_000;

/// An upload may be this many times slower than the last one.
const MARGIN: u64 = 4;

/// The time of a smaller request says little about the link.
const SAMPLE_BYTES_MIN: u64 = 256 << 10;

/// The lowest rate that is expected of the link, in bytes per second.
pub(super) struct UploadRate(AtomicU64);

impl UploadRate {
    pub(super) fn new() -> UploadRate {
        UploadRate(BYTES_PER_SECOND_FIRST.into())
    }

    pub(super) fn time_for(&self, bytes: u64) -> Duration {
        Duration::from_secs(bytes / self.0.load(Relaxed))
    }

    /// Records an upload that has succeeded or timed out after this time.
    pub(super) fn record(&self, bytes: u64, took: Duration) {
        if bytes >= SAMPLE_BYTES_MIN {
            let rate = (bytes as f64 / took.as_secs_f64()) as u64 / MARGIN;
            self.0.store(rate.clamp(BYTES_PER_SECOND_MIN, BYTES_PER_SECOND_MAX), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_link_gets_little_time_until_an_upload_times_out() {
        let (rate, bytes) = (UploadRate::new(), 8_000_000);
        rate.record(1000, Duration::from_secs(15));
        assert_eq!(rate.time_for(bytes).as_secs(), 80);
        rate.record(bytes, Duration::ZERO);
        for expected in [8, 32, 128, 400, 400] {
            let limit = rate.time_for(bytes);
            assert_eq!(limit.as_secs(), expected);
            rate.record(bytes, limit);
        }
    }
}
