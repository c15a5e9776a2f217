//! The arithmetic of `[limits] quota`: when the leader refuses a write, and how much history it
//! keeps. The quota is a setting of the leader, so applying a command never depends on it.
//!
//! At the quota, the leader first compacts the history, because clients already handle a compacted
//! revision by listing again. It refuses writes only while the current keys alone have reached the
//! quota, so no operator has to clear an alarm.

use crate::store::Store;

/// Compaction starts this fraction of the quota early, and frees as much again.
const SLACK_DIVISOR: u64 = 128;

/// The history may always use this fraction of the quota, so that watches survive a full store.
const HISTORY_MIN_DIVISOR: u64 = 32;

/// The writes in flight may hold this fraction of the quota. They can all be applied before the
/// compaction that they cause.
const IN_FLIGHT_DIVISOR: u64 = 8;

/// A limit for the current keys and the history together, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota(pub u64);

/// How full a server's store is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StorageUsage {
    /// The quota, or the fixed limit on keys and values if there is none.
    pub quota_bytes: u64,
    /// The memory of the current keys and of the history.
    pub used_bytes: u64,
    /// The memory of the current keys alone.
    pub key_bytes: u64,
    /// Whether writes that add data are refused for lack of space.
    pub refuses_writes: bool,
}

impl Quota {
    /// Whether the current keys alone have reached the quota. Members that have applied the same
    /// entries agree on this, so each can report it.
    pub(crate) fn is_reached(self, store: &Store) -> bool {
        store.key_bytes() >= self.0
    }

    /// Whether a write that adds data would be refused now.
    pub(crate) fn refuses(self, store: &Store, write_bytes: u64) -> bool {
        self.is_reached(store) || write_bytes > self.0
    }

    /// Whether a write must wait for the writes in flight, which may add up to `in_flight_bytes`.
    pub(crate) fn must_wait(self, store: &Store, in_flight_bytes: u64, write_bytes: u64) -> bool {
        let may_fill = !self.is_reached(store) && store.key_bytes() + in_flight_bytes >= self.0;
        let is_burst = in_flight_bytes + write_bytes > self.0 / IN_FLIGHT_DIVISOR;
        in_flight_bytes > 0 && (may_fill || is_burst)
    }

    /// The size to which the history must be compacted, if it has reached its share of the quota.
    pub(super) fn history_target(self, store: &Store) -> Option<u64> {
        let share = self.0.saturating_sub(store.key_bytes()).max(self.0 / HISTORY_MIN_DIVISOR);
        let slack = self.0 / SLACK_DIVISOR;
        (store.history_size()?.bytes > share - slack).then_some(share - 2 * slack)
    }
}

impl StorageUsage {
    /// The usage of a store, apart from the state of the disk.
    pub(crate) fn of(store: &Store, quota: Option<Quota>) -> StorageUsage {
        let (key_bytes, live_bytes_max) = (store.key_bytes(), store.live_bytes_max());
        StorageUsage {
            quota_bytes: quota.map_or(live_bytes_max, |quota| quota.0),
            used_bytes: key_bytes + store.history_size().map_or(0, |size| size.bytes),
            key_bytes,
            refuses_writes: quota.is_some_and(|quota| quota.is_reached(store))
                || store.size().live_bytes >= live_bytes_max,
        }
    }
}
