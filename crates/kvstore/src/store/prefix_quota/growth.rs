//! What a command would add to each prefix that has a quota, and whether that fits.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::QuotaStatus;
use crate::store::nested::{NestedTxn, Step};
use crate::store::{Keys, Mutation, Store};

/// In a full prefix, a write may still add this much to existing keys, until all keys have grown by
/// this much on average. Kubernetes marks an object before it deletes it, which makes it larger.
const GRACE_BYTES: u64 = 1024;

/// What writes add to one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Growth {
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
}

/// One of the limits of a quota.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    Bytes(u64),
    Keys(u64),
}

/// What a write adds to each prefix.
pub(crate) type PrefixGrowth = Vec<(Bytes, Growth)>;

/// The length of each key's value after one course of a command, or `None` if the key is deleted.
type Lengths<'a> = BTreeMap<&'a [u8], Option<usize>>;

impl QuotaStatus {
    /// The limit that `growth` would exceed, after the writes in flight have added `in_flight`.
    pub(crate) fn exceeded_limit(&self, in_flight: Growth, growth: Growth) -> Option<Limit> {
        let keys = self.keys + in_flight.keys + growth.keys;
        if let Some(keys_max) = self.quota.keys_max.filter(|max| growth.keys > 0 && keys > *max) {
            return Some(Limit::Keys(keys_max));
        }
        let bytes_max = self.quota.bytes_max.filter(|_| growth.bytes > 0)?;
        // An operator may set a quota below what the prefix uses, and then start to delete.
        let limit = match growth.keys == 0 && growth.bytes <= GRACE_BYTES {
            true => bytes_max.max(self.bytes_when_set).saturating_add(self.keys * GRACE_BYTES),
            false => bytes_max,
        };
        (self.bytes + in_flight.bytes + growth.bytes > limit).then_some(Limit::Bytes(bytes_max))
    }
}

impl Store {
    /// The most that a command adds to each prefix whose quota is enforced, if it is applied next.
    /// Returns `None` for a large transaction that lacks a part. Joining the parts takes long.
    pub(crate) fn prefix_growth(&self, mutation: &Mutation<'_>) -> Option<PrefixGrowth> {
        let joined;
        let courses = match mutation {
            Mutation::Put(key, value, _) => vec![Lengths::from([(*key, Some(value.len()))])],
            Mutation::Txn(txn) => self.courses_of(&txn.tree),
            Mutation::LargeTxn(large) => {
                joined = self.uploads.clone().finish(large)?;
                self.courses_of(&joined.txn)
            }
            _ => Vec::new(),
        };
        let enforced = self.quotas().iter().filter(|status| !status.quota.only_warns);
        let growth_of = |QuotaStatus { quota, .. }: &QuotaStatus| {
            let each = courses.iter().map(|lengths| self.growth_below(&quota.prefix, lengths));
            let most = each.fold(Growth::default(), |one, other| Growth {
                bytes: one.bytes.max(other.bytes),
                keys: one.keys.max(other.keys),
            });
            (most != Growth::default()).then(|| (quota.prefix.clone(), most))
        };
        Some(enforced.filter_map(growth_of).collect())
    }

    fn growth_below(&self, prefix: &[u8], lengths: &Lengths<'_>) -> Growth {
        let (mut before, mut after) = (Growth::default(), Growth::default());
        for (key, length) in lengths.range(prefix..).take_while(|(key, _)| key.starts_with(prefix))
        {
            let current = self.keyspace.get(key).map(|record| record.value_len());
            for (sum, length) in [(&mut before, current), (&mut after, *length)] {
                sum.keys += u64::from(length.is_some());
                sum.bytes += length.map_or(0, |length| (key.len() + length) as u64);
            }
        }
        Growth {
            bytes: after.bytes.saturating_sub(before.bytes),
            keys: after.keys.saturating_sub(before.keys),
        }
    }

    /// Each branch of a flat transaction is a course. A nested one has too many, so each of its
    /// keys gets the longest value that it may have afterwards.
    fn courses_of<'a>(&self, txn: &'a NestedTxn) -> Vec<Lengths<'a>> {
        if txn.nested.is_empty() {
            return vec![lengths_after(&txn.root.then), lengths_after(&txn.root.otherwise)];
        }
        let mut longest = Lengths::new();
        for step in txn.steps() {
            if let Step::Put { key, value: Some(value), .. } = step {
                let current = || self.keyspace.get(key).map(|record| record.value_len());
                let length = longest.entry(key).or_insert_with(current);
                *length = Some(value.len()).max(*length);
            }
        }
        vec![longest]
    }
}

fn lengths_after(steps: &[Step]) -> Lengths<'_> {
    let changes = steps.iter().filter_map(|step| match step {
        Step::Put { key, value: Some(value), .. } => Some((&**key, Some(value.len()))),
        Step::Delete(Keys::Key(key)) => Some((&**key, None)),
        _ => None,
    });
    changes.collect()
}
