//! What grants, revokes and expiries do to the keys.

use super::{Grant, LEASES_MAX, LeaseId, LeaseOrigin, LeaseRecord, LeaseSeed, SetLease, Ttl};
use crate::store::action::{Applied, Rejection};
use crate::store::keyspace::Keyspace;
use crate::store::txn::TxnOperation;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

impl Keyspace {
    /// Makes a lease. The revision stays.
    pub(in crate::store) fn grant(
        &mut self,
        seed: LeaseSeed,
        id: Option<LeaseId>,
        ttl: Ttl,
    ) -> Applied {
        if let Some(id) = id.filter(|id| self.leases().get(*id).is_some()) {
            return Applied::Rejected(Rejection::LeaseExists(id));
        }
        let has_room = self.leases().count() < LEASES_MAX;
        let granted = has_room.then(|| self.add_lease(seed, id, ttl, LeaseOrigin::Grant));
        granted.flatten().map_or(Applied::Rejected(Rejection::TooManyLeases), Applied::Granted)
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
    pub(in crate::store) fn revoke(&mut self, id: LeaseId) -> Applied {
        if self.leases().get(id).is_none() {
            return Applied::Rejected(Rejection::NoSuchLease(id));
        }
        let keys = self.remove_lease(id);
        self.counts.leases_mut().revoked += 1;
        if keys > 0 {
            self.end_revision();
        }
        Applied::Revoked { revision: self.revision(), keys }
    }

    /// Ends a lease whose time is over. A client may have revoked it meanwhile, and granted its id
    /// again; that lease stays.
    pub(in crate::store) fn expire(&mut self, grant: Grant) -> Applied {
        match self.leases().contains(grant) {
            true => self.revoke(grant.id),
            false => Applied::Rejected(Rejection::NoSuchLease(grant.id)),
        }
    }

    /// Removes a lease with its keys, and says how many there were.
    fn remove_lease(&mut self, id: LeaseId) -> u64 {
        let keys: Vec<Bytes> = self.leases().keys_after(id, Bytes::new()).cloned().collect();
        let removed = keys.iter().filter(|key| self.remove(key)).count();
        self.leases_mut().remove(id);
        removed as u64
    }

    /// Removes all leases with their keys, for the backup of a client without lease support.
    pub(in crate::store) fn remove_all_leases(&mut self) {
        for lease in self.leases().clone().granted_after(None) {
            self.remove_lease(lease.grant.id);
        }
    }

    /// Checks the leases that these operations name, and then makes the new ones. After an error
    /// nothing has changed.
    pub(in crate::store) fn prepare_leases(
        &mut self,
        seed: LeaseSeed,
        operations: &[TxnOperation],
    ) -> Result<BTreeMap<Ttl, LeaseId>, Rejection> {
        let mut ttls = BTreeSet::new();
        for operation in operations {
            let TxnOperation::Set { key, lease, .. } = operation else { continue };
            match *lease {
                SetLease::Existing(id) if self.leases().get(id).is_none() => {
                    return Err(Rejection::NoSuchLease(id));
                }
                // The key may have expired, and would be recreated without a lease.
                SetLease::Keep if self.get(key).is_none() => return Err(Rejection::NoLeaseToKeep),
                SetLease::New(ttl) => ttls.extend([ttl]),
                SetLease::None | SetLease::Existing(_) | SetLease::Keep => {}
            }
        }
        if self.leases().count() + ttls.len() as u64 > LEASES_MAX {
            return Err(Rejection::TooManyLeases);
        }
        let add = |ttl| Some((ttl, self.add_lease(seed, None, ttl, LeaseOrigin::Set)?));
        Ok(ttls.into_iter().filter_map(add).collect())
    }
}
