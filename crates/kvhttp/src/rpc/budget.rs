//! A limit on memory that all workers share. Nothing waits for it: a reservation succeeds or fails.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use tonic::Status;

use crate::errors;

/// Larger reservations cannot use the last quarter of a budget, so small requests, such as
/// keep-alives, still succeed while large ones are refused.
const SMALL_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Debug)]
pub(crate) struct Budget {
    used: Arc<AtomicUsize>,
    bytes_max: usize,
}

/// A part of a [`Budget`], which is returned on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Budget,
    bytes: usize,
}

/// A chunk that counts towards the budget until its last byte has been written.
struct Reserved {
    chunk: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

impl Budget {
    pub(super) fn new(bytes_max: usize) -> Budget {
        Budget { used: Arc::default(), bytes_max }
    }

    /// Returns a reservation of no bytes.
    pub(crate) fn empty(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0 }
    }

    /// Whether at most a quarter of the budget is in use.
    pub(crate) fn is_mostly_free(&self) -> bool {
        self.used.load(Relaxed) <= self.bytes_max / 4
    }

    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation, Status> {
        let mut reservation = self.empty();
        reservation.resize(bytes)?;
        Ok(reservation)
    }
}

impl Reservation {
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Keeps this reservation until the last part of `chunk` is dropped.
    pub(crate) fn cover(self, chunk: Bytes) -> Bytes {
        Bytes::from_owner(Reserved { chunk, _reservation: self })
    }

    /// Changes the size. Shrinking always succeeds.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        let Budget { used, bytes_max } = &self.budget;
        if bytes > self.bytes {
            let more = bytes - self.bytes;
            let limit = if bytes > SMALL_BYTES_MAX { bytes_max / 4 * 3 } else { *bytes_max };
            let grow = |used: usize| Some(used + more).filter(|used| *used <= limit);
            used.try_update(Relaxed, Relaxed, grow).map_err(|_| errors::too_many_requests())?;
        } else if bytes < self.bytes {
            used.fetch_sub(self.bytes - bytes, Relaxed);
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let _ = self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_reservations_leave_room_for_small_ones() {
        let budget = Budget::new(4 << 20);
        let large = budget.reserve(3 << 20).unwrap();
        assert!(budget.reserve(SMALL_BYTES_MAX + 1).is_err());
        let small: Vec<_> =
            (0..10_000).map_while(|_| budget.reserve(SMALL_BYTES_MAX).ok()).collect();
        assert_eq!(small.len(), (1 << 20) / SMALL_BYTES_MAX);
        drop((large, small));
        assert!(budget.reserve(3 << 20).is_ok());
    }
}
