//! Limits on what front ends hold. Each unit of a limit is returned when its guard is dropped.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::service::ServiceError;

/// The memory that the requests of one worker may use.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    used: Rc<Cell<u64>>,
    bytes_max: u64,
}

/// A part of a [`MemoryBudget`].
#[derive(Debug)]
pub(super) struct Reservation {
    used: Rc<Cell<u64>>,
    bytes: u64,
}

impl MemoryBudget {
    pub(super) fn new(bytes_max: u64) -> MemoryBudget {
        MemoryBudget { used: Rc::default(), bytes_max }
    }

    #[inline]
    pub(super) fn reserve(&self, bytes: u64) -> Result<Reservation, ServiceError> {
        let used = self.used.get();
        if bytes > self.bytes_max - used {
            return Err(ServiceError::overloaded(used, self.bytes_max));
        }
        self.used.set(used + bytes);
        Ok(Reservation { used: Rc::clone(&self.used), bytes })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.set(self.used.get().saturating_sub(self.bytes));
    }
}

/// A limit on a count that all threads share. Unlike with a semaphore, nothing ever waits.
#[derive(Clone, Debug)]
pub(crate) struct Permits {
    taken: Arc<AtomicU32>,
    count_max: u32,
}

/// One of some [`Permits`].
#[derive(Debug)]
pub(crate) struct Permit(Arc<AtomicU32>);

impl Permits {
    pub(crate) fn new(count_max: u32) -> Permits {
        Permits { taken: Arc::default(), count_max }
    }

    pub(crate) fn taken(&self) -> u32 {
        self.taken.load(Ordering::Relaxed)
    }

    pub(crate) fn count_max(&self) -> u32 {
        self.count_max
    }

    pub(crate) fn try_acquire(&self) -> Option<Permit> {
        let take = |taken: u32| (taken < self.count_max).then(|| taken + 1);
        self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, take).ok()?;
        Some(Permit(Arc::clone(&self.taken)))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
