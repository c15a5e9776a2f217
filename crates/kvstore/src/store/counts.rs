//! Counts the changes of a store, for metrics. The counts are not replicated state: snapshots and
//! digests omit them, and no command depends on them.

use std::sync::Arc;

use super::{Store, Ttl};

/// The number of finite bounds of the histogram of TTLs, as in etcd.
const TTL_BOUNDS: usize = 24;

/// The changes since the store was created or loaded from a snapshot.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ChangeCounts {
    /// The keys that were written.
    pub puts: u64,
    /// The size of those keys and their values.
    pub put_bytes: u64,
    /// The keys that were deleted.
    pub deletes: u64,
    /// The transactions that executed more than one operation.
    pub transactions: u64,
    /// The changes of leases. They are shared, because each view of the store copies this type.
    pub leases: Arc<LeaseCounts>,
}

/// The changes of leases.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct LeaseCounts {
    /// The grants by TTL. Bucket `n` ends at 2^`n` seconds, and the last has no upper bound.
    pub granted: [u64; TTL_BOUNDS + 1],
    /// The sum of their TTLs.
    pub granted_seconds: u64,
    /// The leases that were revoked or have expired.
    pub revoked: u64,
    /// The leases that have expired.
    pub expired: u64,
}

impl ChangeCounts {
    pub(super) fn leases_mut(&mut self) -> &mut LeaseCounts {
        Arc::make_mut(&mut self.leases)
    }

    pub(super) fn on_grant(&mut self, ttl: Ttl) {
        let (leases, seconds) = (self.leases_mut(), u64::from(ttl.0.get()));
        let bucket = TTL_BOUNDS.min(seconds.next_power_of_two().ilog2() as usize);
        if let Some(count) = leases.granted.get_mut(bucket) {
            *count += 1;
        }
        leases.granted_seconds = leases.granted_seconds.saturating_add(seconds);
    }
}

impl Store {
    /// The changes that this store has applied.
    #[doc(hidden)]
    pub(crate) fn change_counts(&self) -> &ChangeCounts {
        &self.keyspace.counts
    }
}
