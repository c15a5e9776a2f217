//! The writes that wait for admission, and the limits on them.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::backlog::Backlog;
use super::fair_queue::FairQueue;
use super::window::Window;
use crate::service::request::{Request, Routing};

/// What a call of an HTTP front end takes besides its command.
const CALL_BYTES: u64 = 4 << 10;

/// The limits of admission control.
#[derive(Clone, Debug)]
pub struct AdmissionLimits {
    /// The least and the most bytes of writes that may be in flight.
    pub window_bytes: RangeInclusive<u64>,
    /// The memory of the writes that wait. Beyond it, those of the heaviest client are refused.
    pub queued_bytes_max: u64,
}

impl Default for AdmissionLimits {
    fn default() -> AdmissionLimits {
        // Raft refuses any client at 64 MiB of uncommitted entries, and the front ends do at
        // 192 MiB of requests.
        AdmissionLimits { window_bytes: 1 << 20..=32 << 20, queued_bytes_max: 144 << 20 }
    }
}

/// Invariant: `count` is the number of queued writes, and `calls` that of the forwardable ones.
#[derive(Debug)]
pub(in crate::service) struct Admission<R> {
    pub(super) queue: FairQueue<Queued<R>>,
    pub(super) count: u64,
    pub(super) calls: u64,
    pub(super) window: Window,
    pub(super) backlog: Backlog,
}

#[derive(Debug)]
pub(super) struct Queued<R> {
    pub(super) requester: R,
    pub(super) request: Request,
    pub(super) arrived: Duration,
    pub(super) refuse_at: Duration,
    pub(super) scans: u32,
}

impl<R> Admission<R> {
    pub(in crate::service) fn new(limits: &AdmissionLimits) -> Admission<R> {
        let (queue, window) = (FairQueue::new(), Window::new(limits.window_bytes.clone()));
        Admission { queue, count: 0, calls: 0, window, backlog: Backlog::default() }
    }

    /// When the writes that wait for the value files may have room.
    pub(in crate::service) fn recheck_at(&self) -> Option<Duration> {
        self.backlog.recheck_at
    }

    /// Forgets a recheck that is due, because every turn checks for room.
    pub(in crate::service) fn end_recheck(&mut self, now: Duration) {
        self.backlog.recheck_at.take_if(|at| *at <= now);
    }

    /// The size of the queued writes.
    #[inline]
    pub(in crate::service) fn bytes(&self) -> u64 {
        self.queue.cost()
    }

    pub(in crate::service) fn requesters(&self) -> impl Iterator<Item = &R> {
        self.queue.iter().map(|queued| &queued.requester)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes() + self.calls * CALL_BYTES
    }

    pub(super) fn on_removed(&mut self, Queued { request, .. }: &Queued<R>) {
        self.count -= 1;
        self.calls -= u64::from(request.routing == Routing::Forward);
    }
}
