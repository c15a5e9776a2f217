//! What a command would add to each prefix that has a quota, and whether that fits.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::QuotaStatus;
use crate::store::auth::{Caller, Need};
use crate::store::nested::{NestedTxn, Step};
use crate::store::{Keys, Mutation, Store};

/// In a full prefix, a write may still add this much to existing keys. Kubernetes marks an object
/// before it deletes it, which makes it larger.
const GRACE_BYTES: u64 = 1024;

/// Such writes may exceed the limit by this part of it, and by at least this many bytes.
const GRACE_DIVISOR: u64 = 4;
const GRACE_TOTAL_BYTES_MIN: u64 = 64 << 10;

/// A size, and a number of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
}

/// What writes add to one prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Growth {
    /// The growth of the keys that grow.
    pub(crate) gross: Amount,
    /// The same, less what the write frees by deleting or shortening other keys.
    pub(crate) net: Amount,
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

impl Amount {
    pub(crate) fn combine(self, other: Amount, operation: fn(u64, u64) -> u64) -> Amount {
        Amount { bytes: operation(self.bytes, other.bytes), keys: operation(self.keys, other.keys) }
    }
}

impl Growth {
    pub(crate) fn combine(self, other: Growth, operation: fn(u64, u64) -> u64) -> Growth {
        let gross = self.gross.combine(other.gross, operation);
        Growth { gross, net: self.net.combine(other.net, operation) }
    }
}

impl QuotaStatus {
    /// The limit that `growth` would exceed, after the writes in flight have added `in_flight`.
    pub(crate) fn exceeded_limit(&self, in_flight: Growth, growth: Growth) -> Option<Limit> {
        // Two writes may delete the same key, and only the first one frees its space.
        let growth = if in_flight.net == in_flight.gross { growth.net } else { growth.gross };
        let in_flight = in_flight.gross;
        let keys = self.keys + in_flight.keys + growth.keys;
        if let Some(keys_max) = self.quota.keys_max.filter(|max| growth.keys > 0 && keys > *max) {
            return Some(Limit::Keys(keys_max));
        }
        let bytes_max = self.quota.bytes_max.filter(|_| growth.bytes > 0)?;
        // An operator may set a quota below what the prefix uses, and then start to delete.
        let limit = match growth.keys == 0 && growth.bytes <= GRACE_BYTES {
            true => {
                let base = bytes_max.max(self.bytes_when_set);
                base.saturating_add((base / GRACE_DIVISOR).max(GRACE_TOTAL_BYTES_MIN))
            }
            false => bytes_max,
        };
        (self.bytes + in_flight.bytes + growth.bytes > limit).then_some(Limit::Bytes(bytes_max))
    }
}

impl Store {
    /// The most that a command adds to each prefix whose quota is enforced, if it is applied next.
    /// Returns `None` for a large transaction that lacks a part. Joining the parts takes long.
    pub(crate) fn prefix_growth(
        &self,
        caller: &Caller,
        mutation: &Mutation<'_>,
    ) -> Option<PrefixGrowth> {
        let courses = match mutation {
            Mutation::Put(key, value, _) => vec![Lengths::from([(*key, Some(value.len()))])],
            Mutation::Txn(txn) => self.courses_of(&txn.tree),
            Mutation::LargeTxn(large) => {
                // The store denies a caller without permission, who must not learn of the quota.
                let joined =
                    Mutation::Txn(Box::new(self.uploads.clone().finish(large)?.txn.into()));
                return match self.authorize(caller, Need::Command(&joined, &[])) {
                    Ok(_) => self.prefix_growth(caller, &joined),
                    Err(_) => Some(Vec::new()),
                };
            }
            _ => Vec::new(),
        };
        let enforced = self.quotas().iter().filter(|status| !status.quota.only_warns);
        let growth_of = |QuotaStatus { quota, .. }: &QuotaStatus| {
            let each = courses.iter().map(|lengths| self.growth_below(&quota.prefix, lengths));
            let most = each.fold(Growth::default(), |one, other| one.combine(other, u64::max));
            (most != Growth::default()).then(|| (quota.prefix.clone(), most))
        };
        Some(enforced.filter_map(growth_of).collect())
    }

    fn growth_below(&self, prefix: &[u8], lengths: &Lengths<'_>) -> Growth {
        let (mut gross, mut freed) = (Amount::default(), Amount::default());
        for (key, length) in lengths.range(prefix..).take_while(|(key, _)| key.starts_with(prefix))
        {
            let amount = |length: usize| Amount { bytes: (key.len() + length) as u64, keys: 1 };
            let before = self.keyspace.get(key).map(|record| amount(record.value_len()));
            let (before, after) =
                (before.unwrap_or_default(), length.map(amount).unwrap_or_default());
            gross = gross.combine(after.combine(before, u64::saturating_sub), u64::saturating_add);
            freed = freed.combine(before.combine(after, u64::saturating_sub), u64::saturating_add);
        }
        Growth { gross, net: gross.combine(freed, u64::saturating_sub) }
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
