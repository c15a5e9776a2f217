//! Which connections have watches, and which have renewed leases.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;

use crate::escape::visible;
use crate::store::LeaseId;
use crate::wire::activity::{Holder, ITEMS_MAX};

/// The most leases whose last renewal is remembered.
const LEASES_MAX: usize = 16 << 10;

/// The most leases that a report lists for one connection.
const LISTED_LEASES_MAX: usize = 64;

/// A user, which is empty for an anonymous client, and the address of a connection.
pub(super) type Identity = (Arc<str>, Option<SocketAddr>);

#[derive(Debug, Default)]
pub(super) struct Holders {
    /// The limits on streams and on requests in flight bound this table.
    watches: Slab<(Identity, u64)>,
    /// Who has last renewed each lease, and when.
    leases: BTreeMap<LeaseId, (Identity, Duration)>,
}

impl Holders {
    pub(super) fn add_watches(&mut self, identity: Identity, count: u64) -> usize {
        self.watches.insert((identity, count))
    }

    pub(super) fn set_watches(&mut self, key: usize, count: u64) {
        self.watches.get_mut(key).into_iter().for_each(|entry| entry.1 = count);
    }

    pub(super) fn remove_watches(&mut self, key: usize) {
        self.watches.try_remove(key);
    }

    pub(super) fn watch_count(&self) -> u64 {
        self.watches.iter().map(|(_, (_, count))| count).sum()
    }

    pub(super) fn on_renewal(&mut self, lease: LeaseId, identity: Identity, now: Duration) {
        self.leases.insert(lease, (identity, now));
        if self.leases.len() > LEASES_MAX {
            let mut times = Vec::from_iter(self.leases.values().map(|(_, at)| *at));
            let oldest = *times.select_nth_unstable(LEASES_MAX / 4).1;
            self.leases.retain(|_, (_, at)| *at > oldest);
        }
    }

    pub(super) fn watch_holders(&self) -> Vec<Holder> {
        let held = self.watches.iter().map(|(_, (identity, count))| (identity, *count, None));
        by_connection(held.filter(|(_, count, _)| *count > 0))
    }

    /// Also forgets the leases for which `is_current` returns false. It gets the time of the last
    /// renewal.
    pub(super) fn lease_holders(
        &mut self,
        is_current: impl Fn(LeaseId, Duration) -> bool,
    ) -> Vec<Holder> {
        self.leases.retain(|id, (_, at)| is_current(*id, *at));
        by_connection(self.leases.iter().map(|(id, (identity, _))| (identity, 1, Some(*id))))
    }
}

fn by_connection<'a>(
    held: impl Iterator<Item = (&'a Identity, u64, Option<LeaseId>)>,
) -> Vec<Holder> {
    let mut sums = BTreeMap::<_, (u64, Vec<LeaseId>)>::new();
    for (identity, count, lease) in held {
        let (sum, leases) = sums.entry(identity).or_default();
        *sum += count;
        leases.extend(lease.filter(|_| leases.len() < LISTED_LEASES_MAX));
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, (count, _))| Reverse(*count));
    let holder = |((user, address), (count, leases)): (&Identity, _)| Holder {
        user: visible(user.as_bytes()),
        address: address.map(|it| it.to_string()).unwrap_or_default(),
        count,
        leases,
    };
    sums.into_iter().take(ITEMS_MAX).map(holder).collect()
}
