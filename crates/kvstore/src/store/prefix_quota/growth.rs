//! What a command would add to each prefix that has a quota, and whether that fits.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::QuotaStatus;
use super::grace::ValueKind;
use crate::store::auth::{Caller, Need};
use crate::store::nested::{NestedTxn, Step};
use crate::store::{Keys, Mutation, Store};

/// A size, and a number of keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
}

/// What a write adds to one prefix.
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

/// What a write may do to the keys that have an enforced quota, for each course that it may take.
#[derive(Clone, Debug, Default)]
pub(crate) struct PrefixWrites {
    courses: Vec<Course>,
    /// The kind with the least grace among the values that it writes.
    kind: ValueKind,
}

/// The length of each key's value after one course of a command, or `None` if the key is deleted.
type Course<K = Bytes> = BTreeMap<K, Option<usize>>;

impl Amount {
    fn of(key: &[u8], length: Option<usize>) -> Amount {
        length.map_or(Amount::default(), |it| Amount { bytes: (key.len() + it) as u64, keys: 1 })
    }

    pub(crate) fn plus(self, other: Amount) -> Amount {
        self.combine(other, u64::saturating_add)
    }

    pub(crate) fn minus(self, other: Amount) -> Amount {
        self.combine(other, u64::saturating_sub)
    }

    fn combine(self, other: Amount, operation: fn(u64, u64) -> u64) -> Amount {
        Amount { bytes: operation(self.bytes, other.bytes), keys: operation(self.keys, other.keys) }
    }
}

impl PrefixWrites {
    /// The most that they add to a prefix, if `store` did not have the keys `absent`.
    pub(crate) fn growth(&self, store: &Store, prefix: &Bytes, absent: &BTreeSet<Bytes>) -> Growth {
        let mut most = Growth::default();
        for course in &self.courses {
            let (mut gross, mut freed) = (Amount::default(), Amount::default());
            for (key, length) in with_prefix(course, prefix) {
                let before = store.value_len(key).filter(|_| !absent.contains(key));
                let (before, after) = (Amount::of(key, before), Amount::of(key, *length));
                gross = gross.plus(after.minus(before));
                freed = freed.plus(before.minus(after));
            }
            most.gross = most.gross.combine(gross, u64::max);
            most.net = most.net.combine(gross.minus(freed), u64::max);
        }
        most
    }

    /// The keys of `store` that they may delete or shorten.
    pub(crate) fn freed_keys(&self, store: &Store) -> impl Iterator<Item = &Bytes> {
        let freed =
            self.courses.iter().flatten().filter(|(key, length)| **length < store.value_len(key));
        freed.map(|(key, _)| key)
    }

    pub(crate) fn touches(&self, prefix: &Bytes) -> bool {
        self.courses.iter().any(|course| with_prefix(course, prefix).next().is_some())
    }
}

impl QuotaStatus {
    /// The limit that `growth` would exceed, after the writes in flight have added `in_flight`.
    pub(crate) fn exceeded_limit(
        &self,
        writes: &PrefixWrites,
        in_flight: Amount,
        growth: Amount,
    ) -> Option<Limit> {
        let keys = self.keys + in_flight.keys + growth.keys;
        if let Some(keys_max) = self.quota.keys_max.filter(|max| growth.keys > 0 && keys > *max) {
            return Some(Limit::Keys(keys_max));
        }
        let bytes_max = self.quota.bytes_max.filter(|_| growth.bytes > 0)?;
        // An operator may set a quota below what the prefix uses, and then start to delete.
        let base = bytes_max.max(self.bytes_when_set);
        let grace = writes.kind.grace_bytes(growth.bytes, base).filter(|_| growth.keys == 0);
        let limit = grace.map_or(bytes_max, |grace| base.saturating_add(grace));
        (self.bytes + in_flight.bytes + growth.bytes > limit).then_some(Limit::Bytes(bytes_max))
    }
}

impl Store {
    /// What a command does to the keys with a quota.
    /// Returns `None` for a large transaction that lacks a part. Joining the parts takes long.
    pub(crate) fn prefix_writes(
        &self,
        caller: &Caller,
        mutation: &Mutation<'_>,
    ) -> Option<PrefixWrites> {
        let courses = match mutation {
            Mutation::Put(key, value, _) => vec![Course::from([(*key, Some(value.len()))])],
            Mutation::Txn(txn) => self.courses_of(&txn.tree),
            Mutation::LargeTxn(large) => {
                // The store denies a caller without permission, who must not learn of the quota.
                let joined =
                    Mutation::Txn(Box::new(self.uploads.clone().finish(large)?.txn.into()));
                return match self.authorize(caller, Need::Command(&joined, &[])) {
                    Ok(_) => self.prefix_writes(caller, &joined),
                    Err(_) => Some(PrefixWrites::default()),
                };
            }
            _ => Vec::new(),
        };
        let is_covered =
            |key: &[u8]| self.enforced_quotas().any(|it| key.starts_with(&it.quota.prefix));
        let covered = courses.into_iter().map(|lengths| {
            let covered = lengths.into_iter().filter(|(key, _)| is_covered(key));
            covered.map(|(key, it)| (Bytes::copy_from_slice(key), it)).collect::<Course>()
        });
        let courses = Vec::from_iter(covered.filter(|course| !course.is_empty()));
        let kind = if courses.is_empty() { None } else { value_kind(mutation) };
        Some(PrefixWrites { courses, kind: kind.unwrap_or_default() })
    }

    pub(crate) fn enforced_quotas(&self) -> impl Iterator<Item = &QuotaStatus> {
        self.quotas().iter().filter(|status| !status.quota.only_warns)
    }

    fn value_len(&self, key: &[u8]) -> Option<usize> {
        self.keyspace.get(key).map(|record| record.value_len())
    }

    /// Each branch of a flat transaction is a course. A nested one has too many, so each of its
    /// keys gets the longest value that it may have afterwards.
    fn courses_of<'a>(&self, txn: &'a NestedTxn) -> Vec<Course<&'a [u8]>> {
        if txn.nested.is_empty() {
            return vec![lengths_after(&txn.root.then), lengths_after(&txn.root.otherwise)];
        }
        let mut longest = Course::new();
        for step in txn.steps() {
            if let Step::Put { key, value: Some(value), .. } = step {
                let length = longest.entry(&**key).or_insert_with(|| self.value_len(key));
                *length = Some(value.len()).max(*length);
            }
        }
        vec![longest]
    }
}

fn value_kind(mutation: &Mutation<'_>) -> Option<ValueKind> {
    let kind = |step: &Step| match step {
        Step::Put { value: Some(value), .. } => Some(ValueKind::of(value)),
        _ => None,
    };
    match mutation {
        Mutation::Put(_, value, _) => Some(ValueKind::of(value)),
        Mutation::Txn(txn) => txn.tree.steps().filter_map(kind).min(),
        _ => None,
    }
}

fn with_prefix<'a>(
    course: &'a Course,
    prefix: &'a Bytes,
) -> impl Iterator<Item = (&'a Bytes, &'a Option<usize>)> {
    course.range::<Bytes, _>(prefix..).take_while(move |(key, _)| key.starts_with(prefix))
}

fn lengths_after(steps: &[Step]) -> Course<&[u8]> {
    let changes = steps.iter().filter_map(|step| match step {
        Step::Put { key, value: Some(value), .. } => Some((&**key, Some(value.len()))),
        Step::Delete(Keys::Key(key)) => Some((&**key, None)),
        _ => None,
    });
    changes.collect()
}
