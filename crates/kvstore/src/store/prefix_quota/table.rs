//! The quotas of a store, with what their prefixes use.

use std::sync::Arc;

use super::{QUOTAS_MAX, QuotaChange, QuotaStatus};
use crate::store::digest::Digest;
use crate::store::keyspace::Keyspace;
use crate::store::{KeyRange, Store, View};

/// What the snapshot record of a quota takes besides its prefix.
const RECORD_OVERHEAD_BYTES: u64 = 64;

/// Invariants: the list is sorted by prefix, and its counts are those of the keyspace.
#[derive(Clone, Debug, Default)]
pub(in crate::store) struct Quotas(Option<Arc<Vec<QuotaStatus>>>);

impl Quotas {
    #[inline]
    pub(in crate::store) fn list(&self) -> &[QuotaStatus] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Counts the change of a key from one size to another. A key that does not exist has size 0.
    #[inline]
    pub(in crate::store) fn on_change(&mut self, key: &[u8], before: u64, after: u64) {
        if let Some(list) = &mut self.0 {
            count_change(list, key, (before, after));
        }
    }

    pub(in crate::store) fn insert(&mut self, status: QuotaStatus) {
        let list = Arc::make_mut(self.0.get_or_insert_default());
        list.retain(|other| other.quota.prefix != status.quota.prefix);
        if list.len() < QUOTAS_MAX {
            let position = list.partition_point(|other| other.quota.prefix < status.quota.prefix);
            list.insert(position, status);
        }
    }

    /// No quota adds nothing, so that the digests of earlier snapshots stay valid.
    pub(in crate::store) fn digest(&self, digest: &mut Digest) {
        self.list().iter().for_each(|status| digest.encoded(status));
    }

    pub(in crate::store) fn records_bytes_max(&self) -> u64 {
        self.list().iter().map(|it| it.quota.prefix.len() as u64 + RECORD_OVERHEAD_BYTES).sum()
    }
}

#[inline(never)]
fn count_change(list: &mut Arc<Vec<QuotaStatus>>, key: &[u8], (before, after): (u64, u64)) {
    let covers = |status: &QuotaStatus| key.starts_with(&status.quota.prefix);
    if before != after && list.iter().any(covers) {
        for status in Arc::make_mut(list).iter_mut().filter(|status| covers(status)) {
            status.bytes = status.bytes + after - before;
            status.keys = status.keys + u64::from(after > 0) - u64::from(before > 0);
        }
    }
}

impl Keyspace {
    pub(in crate::store) fn change_quota(&mut self, change: &QuotaChange) {
        match change {
            QuotaChange::Set(quota) => {
                let (keys, bytes) = self.count_prefix(&quota.prefix);
                let quota = quota.clone();
                self.quotas.insert(QuotaStatus { quota, bytes, keys, bytes_when_set: bytes });
            }
            QuotaChange::Remove(prefix) => {
                let mut list = self.quotas.list().to_vec();
                list.retain(|status| status.quota.prefix != prefix);
                self.quotas = Quotas((!list.is_empty()).then(|| Arc::new(list)));
            }
        }
    }

    /// Whether the counts of the quotas are those of the keys.
    pub(in crate::store) fn has_correct_quotas(&self) -> bool {
        self.quotas
            .list()
            .iter()
            .all(|it| self.count_prefix(&it.quota.prefix) == (it.keys, it.bytes))
    }

    fn count_prefix(&self, prefix: &bytes::Bytes) -> (u64, u64) {
        let records = self.range(&KeyRange::prefix(prefix.clone()));
        records.fold((0, 0), |(keys, bytes), record| (keys + 1, bytes + record.live_bytes()))
    }
}

impl Store {
    /// The quotas of prefixes, sorted by prefix.
    #[doc(hidden)]
    #[inline]
    pub fn quotas(&self) -> &[QuotaStatus] {
        self.keyspace.quotas.list()
    }
}

impl View {
    /// The quotas of prefixes, sorted by prefix.
    #[doc(hidden)]
    pub fn quotas(&self) -> &[QuotaStatus] {
        self.keyspace.quotas.list()
    }
}
