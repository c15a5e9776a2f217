//! What the writes in flight add to the prefixes that have a quota.
//!
//! That changes as the store does: a write that replaces a key adds nothing, until a delete before
//! it in the log is applied. The sums are therefore computed again for each state of the store.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::store::Store;
use crate::store::prefix_quota::{Amount, Limit, PrefixWrites};

#[derive(Debug, Default)]
pub(super) struct PrefixReservations {
    by_request: BTreeMap<usize, Reservation>,
    /// The keys whose space a write in flight takes for its other keys. They count as absent, so
    /// that no other write frees them again or replaces them for free.
    claimed: BTreeSet<Bytes>,
    /// The sum for each prefix.
    totals: BTreeMap<Bytes, Amount>,
    /// The applied index for which `totals` is valid, if there is one.
    totals_at: Option<u64>,
}

#[derive(Debug)]
struct Reservation {
    writes: PrefixWrites,
    prefixes: Vec<Bytes>,
    claims: Vec<Bytes>,
}

impl PrefixReservations {
    #[inline]
    pub(super) fn release(&mut self, key: usize) {
        if self.by_request.is_empty() {
            return;
        }
        if let Some(reservation) = self.by_request.remove(&key) {
            reservation.claims.iter().for_each(|key| _ = self.claimed.remove(key));
            self.totals_at = None;
        }
    }

    /// The requests that hold a reservation.
    pub(super) fn holders(&self) -> impl Iterator<Item = usize> {
        self.by_request.keys().copied()
    }

    /// Reserves what a write adds, or returns the prefix and the limit that it would exceed.
    pub(super) fn reserve(
        &mut self,
        store: &Store,
        key: usize,
        writes: PrefixWrites,
    ) -> Result<(), (Bytes, Limit)> {
        let (mut prefixes, mut totals, mut needs_freed_space) = (Vec::new(), Vec::new(), false);
        for status in store.enforced_quotas().filter(|it| writes.touches(&it.quota.prefix)) {
            let prefix = &status.quota.prefix;
            prefixes.push(prefix.clone());
            let growth = writes.growth(store, prefix, &self.claimed);
            if growth.gross == Amount::default() {
                continue;
            }
            let in_flight = self.total(store, prefix);
            if let Some(limit) = status.exceeded_limit(&writes, in_flight, growth.net) {
                return Err((prefix.clone(), limit));
            }
            needs_freed_space |= status.exceeded_limit(&writes, in_flight, growth.gross).is_some();
            totals.push((prefix.clone(), in_flight.plus(growth.gross)));
        }
        self.totals.extend(totals);
        let freed = needs_freed_space.then(|| writes.freed_keys(store)).into_iter().flatten();
        let claims = freed.filter(|key| self.claimed.insert(Bytes::clone(key))).cloned().collect();
        if !prefixes.is_empty() {
            self.by_request.insert(key, Reservation { writes, prefixes, claims });
        }
        Ok(())
    }

    /// What all writes in flight add to this prefix.
    fn total(&mut self, store: &Store, prefix: &Bytes) -> Amount {
        if self.totals_at.replace(store.applied()) != Some(store.applied()) {
            self.totals.clear();
            for Reservation { writes, prefixes, .. } in self.by_request.values() {
                for prefix in prefixes {
                    let total = self.totals.entry(prefix.clone()).or_default();
                    *total = total.plus(writes.growth(store, prefix, &self.claimed).gross);
                }
            }
        }
        self.totals.get(prefix).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inline::InlineStore;
    use crate::store::auth::Caller;
    use crate::store::nested::{Block, NestedTxn, Step};
    use crate::store::prefix_quota::{PrefixQuota, QuotaChange};
    use crate::store::{Action, Extension, FeatureLevel, Keys, LogCommand, SetLease, StoreLimits};

    /// A transaction in which `-k` deletes the key `k`, and `k` puts it.
    fn txn(steps: &'static str) -> Bytes {
        let step = |word: &'static str| match word.strip_prefix('-') {
            Some(key) => Step::Delete(Keys::Key(key.into())),
            None => Step::Put { key: word.into(), value: Some("v".into()), lease: SetLease::None },
        };
        let block = Block { then: steps.split(' ').map(step).collect(), ..Block::default() };
        Extension::Txn(NestedTxn::new(block)).to_bytes(None)
    }

    struct Leader(Store, PrefixReservations);

    impl Leader {
        /// Its keys `a` and `b` fill the quota.
        fn full() -> Leader {
            let mut leader = Leader(Store::new(StoreLimits::default()), Default::default());
            let (prefix, keys_max) = (Bytes::new(), Some(2));
            let quota = PrefixQuota { prefix, bytes_max: None, keys_max, only_warns: false };
            leader.apply(&Action::RaiseLevel(FeatureLevel::PURGE).to_bytes(None));
            leader.apply(&Extension::Quota(QuotaChange::Set(quota)).to_bytes(None));
            leader.apply(&txn("a b"));
            leader
        }

        fn apply(&mut self, command: &Bytes) {
            self.0.apply(self.0.applied() + 1, command).unwrap();
        }

        fn admits(&mut self, request: usize, steps: &'static str) -> bool {
            let command = txn(steps);
            let mutation = LogCommand::from_bytes(&command).unwrap().mutation;
            let writes = self.0.prefix_writes(&Caller::Server, &mutation).unwrap();
            self.1.reserve(&self.0, request, writes).is_ok()
        }
    }

    #[test]
    fn a_put_that_follows_the_delete_of_its_key_keeps_the_space() {
        let mut leader = Leader::full();
        assert!(leader.admits(1, "a") && !leader.admits(2, "c"));
        leader.apply(&txn("-a"));
        assert!(!leader.admits(2, "c"));
        leader.1.release(1);
        assert!(leader.admits(2, "c"));
    }

    #[test]
    fn the_space_of_a_deleted_key_is_given_only_once() {
        let mut leader = Leader::full();
        assert!(leader.admits(1, "-a c"));
        assert!(!leader.admits(2, "-a d") && !leader.admits(2, "a"));
        assert!(leader.admits(2, "b") && leader.admits(3, "-b d"));
        leader.1.release(1);
        assert!(leader.admits(1, "a"));
    }
}
