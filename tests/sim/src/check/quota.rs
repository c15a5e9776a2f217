//! The storage quota bounds the keys, and refuses a write only when the keys alone have reached it.

use kvstore::config::{Compaction, HistoryConfig};
use kvstore::leader::maintenance::LeaderState;
use kvstore::store::{Revision, Store};

use super::Broken;

const ONLY_KEYS: &str = "only keys fill the quota";

/// What the quota counts for each key, in addition to the key and its value.
const KEY_OVERHEAD_BYTES: u64 = 120;

/// No simulated command adds more to the keys.
const WRITE_BYTES_MAX: u64 = 1800;

/// How often each case came about.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct QuotaChecks {
    refusals: u64,
    compactions: u64,
    pub(crate) deletes_at_the_quota: u64,
}

/// The memory of the current keys.
pub(crate) fn key_bytes(store: &Store) -> u64 {
    store.size().live_bytes + store.size().keys * KEY_OVERHEAD_BYTES
}

/// Whether the history exceeds what the keys leave of the quota, less `margin` 64ths of it.
pub(crate) fn has_excess_history(store: &Store, config: &HistoryConfig, margin: u64) -> bool {
    config.quota_bytes.zip(store.history_size()).is_some_and(|(quota, history)| {
        let share = quota.saturating_sub(key_bytes(store)).max(quota / 32);
        history.bytes > share - margin * quota / 64
    })
}

/// Whether the leader's disk can justify discarding the history. A low disk does so only soon after
/// it was full, which the unit tests of that rule check.
pub(super) fn may_need_space(leader: &LeaderState<'_>) -> bool {
    leader.node.lacks_space() || leader.node.is_nearly_full() || leader.is_disk_low
}

/// Only one write may cross the quota, however many are in flight.
pub(crate) fn check_bound(store: &Store, config: &HistoryConfig) -> Result<(), Broken> {
    match config.quota_bytes.filter(|quota| key_bytes(store) >= quota + WRITE_BYTES_MAX) {
        None => Ok(()),
        Some(quota) => {
            let what = format!("the keys use {} bytes of {quota}", key_bytes(store));
            Err(Broken::new("keys stay within the quota", what))
        }
    }
}

/// A delete was refused because of the quota.
pub(crate) fn refused_delete() -> Broken {
    Broken::new(ONLY_KEYS, "a delete was refused")
}

impl QuotaChecks {
    /// A leader with this store refuses a write because of the quota.
    pub(crate) fn on_refused(&mut self, store: &Store, quota: u64) -> Result<(), Broken> {
        self.refusals += 1;
        if key_bytes(store) >= quota {
            return Ok(());
        }
        let what = format!("a write was refused at {} bytes of {quota}", key_bytes(store));
        Err(Broken::new(ONLY_KEYS, what))
    }

    /// A leader proposes a compaction. Returns whether the limits of the history must explain it.
    pub(crate) fn on_compaction(
        &mut self,
        revision: Revision,
        config: &HistoryConfig,
        leader: &LeaderState<'_>,
    ) -> Result<bool, Broken> {
        if has_excess_history(leader.store, config, 1) {
            self.compactions += 1;
            return Ok(false);
        }
        let needs_space = may_need_space(leader);
        let only_frees = leader.store.history_size().is_some_and(|it| revision <= it.compacted);
        if config.compaction == Compaction::Auto || needs_space || only_frees {
            return Ok(config.compaction == Compaction::Auto);
        }
        let what = format!("at {revision}, although clients compact");
        Err(Broken::new("no compaction before a limit", what))
    }

    pub(crate) fn named(&self) -> [(&'static str, u64); 3] {
        [
            ("quota_refuses_a_write", self.refusals),
            ("compaction_by_the_quota", self.compactions),
            ("delete_at_the_quota", self.deletes_at_the_quota),
        ]
    }
}
