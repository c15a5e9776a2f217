//! The writes that wait for admission, and the limits on them.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::backlog::Backlog;
use super::fair_queue::FairQueue;
use super::window::Window;
use crate::service::table::{Key, PENDING_BYTES_MAX};

/// The memory of the writes that wait, before scaling.
const QUEUED_BYTES_MAX: u64 = 144 << 20;

/// The limits of admission control.
#[derive(Clone, Debug)]
pub struct AdmissionLimits {
    /// The least and the most bytes of writes that may be in flight.
    pub window_bytes: RangeInclusive<u64>,
    /// The memory of the writes that wait. Beyond it, those of the heaviest client are refused.
    pub queued_bytes_max: u64,
}

impl AdmissionLimits {
    /// The limits of a server that has `scale` times the least memory for requests.
    #[must_use]
    pub fn scaled(scale: u64) -> AdmissionLimits {
        // Raft refuses any client at 64 MiB of uncommitted entries, and the front ends do at three
        // quarters of their memory for requests.
        let queued_bytes_max = scale * QUEUED_BYTES_MAX;
        AdmissionLimits { window_bytes: 1 << 20..=32 << 20, queued_bytes_max }
    }

    /// The memory for all requests in the service, which grows with that for the waiting writes.
    pub(in crate::service) fn pending_bytes_max(&self) -> u64 {
        PENDING_BYTES_MAX * (self.queued_bytes_max / QUEUED_BYTES_MAX).max(1)
    }
}

impl Default for AdmissionLimits {
    fn default() -> AdmissionLimits {
        AdmissionLimits::scaled(1)
    }
}

/// Decides which write enters the log next, and when.
#[derive(Debug)]
pub(in crate::service) struct Admission {
    /// The writes that await admission. A key is removed here before its write leaves that stage.
    pub(in crate::service) queue: FairQueue<Key>,
    pub(in crate::service) window: Window,
    pub(super) backlog: Backlog,
}

impl Admission {
    pub(in crate::service) fn new(limits: &AdmissionLimits) -> Admission {
        let (queue, window) = (FairQueue::new(), Window::new(limits.window_bytes.clone()));
        Admission { queue, window, backlog: Backlog::default() }
    }

    /// When the writes that wait for the value files may have room.
    pub(in crate::service) fn recheck_at(&self) -> Option<Duration> {
        self.backlog.recheck_at
    }

    /// Forgets a recheck that is due, because every turn checks for room.
    pub(in crate::service) fn end_recheck(&mut self, now: Duration) {
        self.backlog.recheck_at.take_if(|at| *at <= now);
    }
}
