//! What grants, revokes and expiries do to the keys.

use super::{Grant, LEASES_MAX, LeaseId, LeaseOrigin, LeaseRecord, LeaseSeed, SetLease, Ttl};
use crate::store::keyspace::Keyspace;
use crate::store::nested::Step;
use crate::store::{Rejection, WriteOutcome, WriteResult};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

impl Keyspace {
    /// Makes a lease. The revision stays.
    pub(in crate::store) fn grant(
        &mut self,
        seed: LeaseSeed,
        id: Option<LeaseId>,
        ttl: Ttl,
    ) -> WriteResult {
        if let Some(id) = id.filter(|id| self.leases().get(*id).is_some()) {
            return Err(Rejection::LeaseExists(id).into());
        }
        let has_room = self.leases().count() < LEASES_MAX;
        let granted = has_room.then(|| self.add_lease(seed, id, ttl, LeaseOrigin::Grant));
        Ok(WriteOutcome::Granted(granted.flatten().ok_or(Rejection::TooManyLeases)?))
    }

    /// Adds a lease under the wanted id, or the first free one.
    fn add_lease(
        &mut self,
        seed: LeaseSeed,
        wanted: Option<LeaseId>,
        ttl: Ttl,
        origin: LeaseOrigin,
    ) -> Option<LeaseId> {
        self.counts.on_grant(ttl);
        let (leases, index) = (self.leases_mut(), seed.index);
        let mut ids = wanted.into_iter().chain(seed.candidates());
        ids.find(|&id| leases.insert(LeaseRecord { grant: Grant { index, id }, ttl, origin }))
    }

    /// Ends a lease. Its keys are deleted in one revision, in ascending order.
    pub(in crate::store) fn revoke(&mut self, id: LeaseId) -> WriteResult {
        if self.leases().get(id).is_none() {
            return Err(Rejection::NoSuchLease(id).into());
        }
        let keys = self.remove_lease(id);
        self.counts.leases_mut().revoked += 1;
        if keys > 0 {
            self.end_revision();
        }
        Ok(WriteOutcome::Revoked(self.revision(), keys))
    }

    /// Ends a lease whose time is over. A client may have revoked it meanwhile, and granted its id
    /// again; that lease stays.
    pub(in crate::store) fn expire(&mut self, grant: Grant) -> WriteResult {
        if !self.leases().contains(grant) {
            return Err(Rejection::NoSuchLease(grant.id).into());
        }
        self.counts.leases_mut().expired += 1;
        self.revoke(grant.id)
    }

    /// Removes a lease with its keys, and says how many there were.
    fn remove_lease(&mut self, id: LeaseId) -> u64 {
        let keys: Vec<Bytes> = self.leases().keys_after(id, Bytes::new()).cloned().collect();
        let removed = keys.iter().filter(|key| self.remove(key)).count();
        self.leases_mut().remove(id);
        removed as u64
    }

    /// Grants the new leases of these steps, one for each TTL. After an error nothing has changed.
    pub(in crate::store) fn grant_for_puts(
        &mut self,
        seed: LeaseSeed,
        steps: &[&Step],
    ) -> Result<BTreeMap<Ttl, LeaseId>, Rejection> {
        let mut ttls = BTreeSet::new();
        for step in steps {
            if let Step::Put { lease: SetLease::New(ttl), .. } = step {
                ttls.insert(*ttl);
            }
        }
        if ttls.is_empty() {
            return Ok(BTreeMap::new());
        }
        if self.leases().count() + ttls.len() as u64 > LEASES_MAX {
            return Err(Rejection::TooManyLeases);
        }
        let add = |ttl| Some((ttl, self.add_lease(seed, None, ttl, LeaseOrigin::Set)?));
        Ok(ttls.into_iter().filter_map(add).collect())
    }
}
