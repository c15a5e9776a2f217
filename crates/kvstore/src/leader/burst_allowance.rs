//! How far the history may exceed its size limit for a short time.
//!
//! A large delete moves more data into the history at once than the limit allows. Compacting it
//! immediately would end every watch, even one that was up to date. The data was in memory before,
//! so keeping it for a grace period adds little. Steady writes earn no growing allowance.
//!
//! Every server tracks the allowance, so that it survives a leader change.

use std::collections::VecDeque;
use std::time::Duration;

use crate::config::HistoryConfig;
use crate::store::{Revision, Store};

/// Bursts within this fraction of the grace period share one record.
const RECORDS_PER_GRACE: u32 = 32;

/// The bursts of a short interval.
#[derive(Clone, Copy, Debug, Default)]
struct Bursts {
    ends_at: Duration,
    /// What large deletes have added to the history.
    deleted_bytes: u64,
    /// What deleting the whole store would have added, when those deletes began.
    store_bytes: u64,
    /// The most that one turn has added.
    turn_bytes: u64,
}

/// The size of the store at one observation.
#[derive(Clone, Copy, Debug)]
struct Sample {
    /// What deleting all keys would add to the history, at most.
    store_bytes: u64,
    /// What all changes have added to the history.
    recorded_bytes: u64,
}

/// The bursts of the last grace period.
#[derive(Debug, Default)]
pub(super) struct BurstAllowance {
    /// The revision and the recorded bytes of the store when it was last observed.
    observed: Option<(Revision, u64)>,
    /// The latest sample, and the one since which the store has shrunk.
    samples: Option<(Sample, Sample)>,
    bursts: VecDeque<Bursts>,
}

impl BurstAllowance {
    /// Call this before each turn.
    #[inline]
    pub(super) fn observe(&mut self, store: &Store, config: &HistoryConfig, now: Duration) {
        let present = (store.revision(), store.history_bytes_recorded().unwrap_or(0));
        match self.observed.replace(present) {
            Some(last) if last == present => return,
            // A store loaded from a snapshot counts its bytes anew, and may have the same revision.
            // Earlier samples cannot be compared with it, as after a restart.
            Some((_, last_bytes)) if last_bytes > present.1 => self.samples = None,
            _ => {}
        }
        self.observe_change(store, config, now);
    }

    fn observe_change(&mut self, store: &Store, config: &HistoryConfig, now: Duration) {
        let recorded_bytes = store.history_bytes_recorded().unwrap_or(0);
        let sample = Sample { store_bytes: store.delete_all_bytes_max(), recorded_bytes };
        // A server that starts with too much history may have been restarted in a grace period.
        let start = Sample { recorded_bytes: recorded_bytes.min(config.bytes_max), ..sample };
        let (last, mut peak) = self.samples.unwrap_or((start, sample));
        let turn_bytes = recorded_bytes.saturating_sub(last.recorded_bytes);
        let shrunk_bytes = peak.store_bytes.saturating_sub(sample.store_bytes);
        let deleted_bytes = shrunk_bytes.min(recorded_bytes.saturating_sub(peak.recorded_bytes));
        // Anything smaller fits within the limit, and leaves room for later writes.
        let is_large = |bytes: u64| bytes >= config.bytes_max / 2;
        if is_large(turn_bytes) {
            let bursts = self.current_bursts(config, now);
            bursts.turn_bytes = bursts.turn_bytes.max(turn_bytes);
        }
        if is_large(deleted_bytes) {
            let bursts = self.current_bursts(config, now);
            bursts.deleted_bytes += deleted_bytes;
            bursts.store_bytes = bursts.store_bytes.max(peak.store_bytes);
        }
        if is_large(deleted_bytes) || shrunk_bytes == 0 {
            peak = sample;
        }
        self.samples = Some((sample, peak));
    }

    fn current_bursts(&mut self, config: &HistoryConfig, now: Duration) -> &mut Bursts {
        self.forget_ended(now);
        let ends_at = now.saturating_add(config.grace);
        let new = Bursts {
            ends_at: ends_at.saturating_add(config.grace / RECORDS_PER_GRACE),
            ..Bursts::default()
        };
        let bursts = self.bursts.pop_back_if(|last| last.ends_at >= ends_at).unwrap_or(new);
        self.bursts.push_back_mut(bursts)
    }

    fn forget_ended(&mut self, now: Duration) {
        while self.bursts.pop_front_if(|first| first.ends_at <= now).is_some() {}
    }

    /// The bytes by which the history may exceed its limit now.
    pub(super) fn bytes(&mut self, now: Duration) -> u64 {
        self.forget_ended(now);
        let (mut deleted_bytes, mut store_bytes, mut turn_bytes) = (0, 0, 0);
        for bursts in &self.bursts {
            deleted_bytes += bursts.deleted_bytes;
            store_bytes = bursts.store_bytes.max(store_bytes);
            turn_bytes = bursts.turn_bytes.max(turn_bytes);
        }
        // A store that is filled and emptied repeatedly counts only once.
        turn_bytes.max(deleted_bytes.min(store_bytes))
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::inline::InlineStore;
    use crate::store::command::Command;
    use crate::store::{Action, Condition, FeatureLevel, Operation, StoreLimits};

    const LIMIT: u64 = 64 << 10;

    struct Observed {
        store: Store,
        allowance: BurstAllowance,
        now: Duration,
    }

    impl Observed {
        fn new() -> Observed {
            let mut store = Store::new(StoreLimits::default());
            store.apply(1, &Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None)).unwrap();
            Observed { store, allowance: BurstAllowance::default(), now: Duration::ZERO }
        }

        fn apply(&mut self, operation: Operation<'_>) {
            let command = Command { session: None, operation }.to_bytes();
            self.store.apply(self.store.applied() + 1, &command).unwrap();
            self.observe();
        }

        fn observe(&mut self) {
            self.now += Duration::from_micros(100);
            let config = HistoryConfig { bytes_max: LIMIT, ..HistoryConfig::default() };
            self.allowance.observe(&self.store, &config, self.now);
        }

        fn set(&mut self, key: &str, bytes: usize) {
            let (key, value) = (key.as_bytes(), &vec![0; bytes]);
            self.apply(Operation::Set { key, value, condition: Condition::None });
        }

        fn fill(&mut self) {
            (0..1000).for_each(|number| self.set(&format!("b/{number:03}"), 1000));
        }

        /// Deletes the prefixes, and returns what that has added to the history.
        fn delete(&mut self, prefixes: impl IntoIterator<Item = String>) -> u64 {
            let before = self.store.history_bytes_recorded().unwrap();
            for prefix in prefixes {
                self.apply(Operation::DeletePrefix { prefix: prefix.as_bytes() });
            }
            self.store.history_bytes_recorded().unwrap() - before
        }

        /// Compacts the history, and replaces the store by its own snapshot.
        fn install_snapshot(&mut self) {
            let compact = Action::CompactThrough(self.store.revision()).to_bytes(None);
            self.store.apply(self.store.applied() + 1, &compact).unwrap();
            let mut bytes = Vec::new();
            self.store.write_snapshot(&mut bytes).unwrap();
            self.store = Store::from_snapshot(&mut &bytes[..]).unwrap();
            self.observe();
        }

        fn bytes_after(&mut self, seconds: u64) -> u64 {
            self.allowance.bytes(self.now + Duration::from_secs(seconds))
        }
    }

    #[test]
    fn a_large_delete_is_allowed_for_the_grace_period() {
        let mut it = Observed::new();
        it.fill();
        let deleted = it.delete(["b/".to_owned()]);
        it.fill();
        assert_eq!(
            [it.bytes_after(0), it.bytes_after(29), it.bytes_after(32)],
            [deleted, deleted, 0]
        );
    }

    #[test]
    fn many_small_deletes_add_up() {
        let mut it = Observed::new();
        it.fill();
        let deleted = it.delete((0..100).map(|number| format!("b/{number:02}")));
        assert!((deleted - LIMIT / 2..=deleted).contains(&it.bytes_after(0)));
    }

    #[test]
    fn deletes_count_in_full_after_a_snapshot_of_the_same_revision() {
        let many = (0..100).map(|number| format!("b/{number:02}")).collect();
        for prefixes in [vec!["b/".to_owned()], many] {
            let mut it = Observed::new();
            it.fill();
            it.fill();
            it.install_snapshot();
            assert_eq!(it.bytes_after(0), 0);
            let deleted = it.delete(prefixes);
            let allowed = it.bytes_after(0);
            assert!((deleted - LIMIT / 2..=deleted).contains(&allowed), "{allowed} of {deleted}");
        }
    }

    #[test]
    fn steady_writes_earn_no_growing_allowance() {
        let mut it = Observed::new();
        it.fill();
        for _ in 0..1000 {
            it.set("b/000", 1000);
            it.set("queue", 1000);
            it.delete(["queue".to_owned()]);
        }
        assert_eq!(it.bytes_after(0), 0);
        (0..100).for_each(|_| it.set("large", 100_000));
        assert!((100_000..101_000).contains(&it.bytes_after(0)));
    }

    #[test]
    fn repeated_large_deletes_are_bounded_by_the_size_of_the_store() {
        let mut it = Observed::new();
        let mut deleted = 0;
        for _ in 0..5 {
            it.fill();
            deleted = it.delete(["b/".to_owned()]);
        }
        assert!((deleted..2 * deleted).contains(&it.bytes_after(0)));
    }
}
