//! Connections beyond the limit on clients. One reserve keeps a full server open to health checks
//! and administration, and another to the clients that other members relay. They are separate so
//! that the second kind, which stays connected, cannot displace the first.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::frontend::{ConnectionSlot, Permits, SlotMonitor};

/// How long a connection is safe from eviction. Without this time, a burst of refused clients would
/// evict a probe during its TLS handshake.
const GRACE: Duration = Duration::from_millis(500);

/// How often a full reserve is checked for a connection that has closed.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug)]
pub(super) struct Reserve {
    permits: Permits,
    /// The connections with the time of their admission, the oldest first.
    admitted: RefCell<VecDeque<(Instant, SlotMonitor)>>,
}

impl Reserve {
    pub(super) fn new(count_max: u32) -> Reserve {
        Reserve { permits: Permits::new(count_max), admitted: RefCell::default() }
    }

    /// Returns a slot. If none is free, it closes the oldest connection, even a busy one.
    /// With a `refusal`, the slot serves only health checks and administration.
    pub(super) async fn admit(&self, refusal: Option<&Arc<str>>) -> ConnectionSlot {
        loop {
            self.admitted.borrow_mut().retain(|(_, monitor)| monitor.is_open());
            if let Some(permit) = self.permits.try_acquire() {
                let (slot, monitor) = ConnectionSlot::in_reserve(permit, refusal.cloned());
                self.admitted.borrow_mut().push_back((Instant::now(), monitor));
                return slot;
            }
            let oldest = self.admitted.borrow_mut().pop_front_if(|(at, _)| at.elapsed() >= GRACE);
            match oldest {
                Some((_, monitor)) => monitor.evict().await,
                None => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
