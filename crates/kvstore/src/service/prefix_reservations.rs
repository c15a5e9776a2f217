//! What the writes in flight add to the prefixes that have a quota.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::store::prefix_quota::{Growth, PrefixGrowth};

/// Invariant: `totals` has the sums over `by_request`, and no zeros.
#[derive(Debug, Default)]
pub(super) struct PrefixReservations {
    by_request: BTreeMap<usize, PrefixGrowth>,
    totals: BTreeMap<Bytes, Growth>,
}

impl PrefixReservations {
    #[inline]
    pub(super) fn release(&mut self, key: usize) {
        if self.by_request.is_empty() {
            return;
        }
        for (prefix, growth) in self.by_request.remove(&key).unwrap_or_default() {
            let total = self.totals.remove(&prefix).unwrap_or(growth);
            let left = total.combine(growth, u64::saturating_sub);
            self.totals.extend((left != Growth::default()).then_some((prefix, left)));
        }
    }

    /// What all writes in flight add to this prefix.
    pub(super) fn total(&self, prefix: &Bytes) -> Growth {
        self.totals.get(prefix).copied().unwrap_or_default()
    }

    pub(super) fn reserve(&mut self, key: usize, reserved: PrefixGrowth) {
        for (prefix, growth) in &reserved {
            let total = self.totals.entry(prefix.clone()).or_default();
            *total = total.combine(*growth, u64::saturating_add);
        }
        self.by_request.extend((!reserved.is_empty()).then_some((key, reserved)));
    }
}
