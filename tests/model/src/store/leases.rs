//! Leases and fences in the model. It has no index of the keys of a lease, and looks at all keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvstore::store::txn::TxnOperation;
use kvstore::store::{
    Action, Applied, Fence, Grant, Keys, LeaseCheckpoint, LeaseId, LeaseOrigin, LeaseRecord,
    LeaseSeed, Rejection, SessionTag, SetLease, Store, Ttl,
};

use crate::Mismatch;

use super::{ALL_KEYS, StoreModel};

/// What the checks of time need to know of the log.
#[derive(Clone, Debug)]
pub enum LeaseEvent {
    /// A lease was granted.
    Granted(LeaseRecord),
    /// A leader has recorded the remaining times.
    Checkpointed(LeaseCheckpoint),
    /// A lease has expired.
    Expired(Grant),
}

/// The leases that the sets of one transaction make.
pub(super) type NewLeases = BTreeMap<Ttl, LeaseId>;

/// The lease clock, and the end of each recorded TTL.
type Checkpoints = (u64, BTreeMap<Grant, u64>);

/// All leases that there have been.
#[derive(Debug, Default)]
pub struct ModelLeases {
    pub live: BTreeMap<LeaseId, LeaseRecord>,
    /// With the index at which each has ended, ascending.
    ended: Vec<(u64, LeaseRecord)>,
    /// The lease clock and the checkpoints after each checkpoint command, by its index. They may
    /// include leases that have ended.
    checkpoints: Vec<(u64, Checkpoints)>,
    /// Those that the simulator has not taken yet.
    pub events: Vec<LeaseEvent>,
}

impl StoreModel {
    /// The lease that a request has made, however often it was repeated.
    pub fn grant_of(&self, tag: SessionTag) -> Option<Grant> {
        let first = self.requests.get(&(tag.session, tag.sequence))?;
        let Applied::Granted(id) = first.applied else { return None };
        Some(Grant { index: first.index, id })
    }

    /// Compares the leases of a store, and the keys on each, with the model at the same index.
    pub fn check_leases(&self, store: &Store) -> Result<(), Mismatch> {
        let (ModelLeases { live, ended, .. }, applied) = (&self.leases, store.applied());
        let later = ended.iter().rev().take_while(|(end, _)| *end > applied).map(|(_, it)| it);
        let existing = live.values().chain(later).filter(|it| it.grant.index <= applied);
        let mut due: Vec<(_, Vec<_>)> = existing.map(|lease| (*lease, Vec::new())).collect();
        due.sort_by_key(|(lease, _)| lease.grant);
        for version in self.range(&ALL_KEYS, store.revision()) {
            let own = due.iter_mut().filter(|(lease, _)| version.lease == Some(lease.grant.id));
            own.for_each(|(_, keys)| keys.push(&version.key));
        }
        let keys = |id| store.leases().keys_after(id, Bytes::new()).collect();
        let got: Vec<_> =
            store.leases().granted_after(None).map(|it| (it, keys(it.grant.id))).collect();
        if got == due {
            return self.check_checkpoints(store);
        }
        let what = format!("at index {applied} the leases are {got:?}, not {due:?}");
        Err(Mismatch::new("the store follows the model", what))
    }

    fn check_checkpoints(&self, store: &Store) -> Result<(), Mismatch> {
        let (leases, applied) = (store.leases(), store.applied());
        let latest = self.leases.checkpoints.iter().rfind(|(index, _)| *index <= applied);
        let mut due = latest.map(|(_, it)| it.clone()).unwrap_or_default();
        due.1.retain(|grant, _| leases.contains(*grant));
        let got: Checkpoints = (leases.clock_ms(), leases.checkpoints().collect());
        if got == due {
            return Ok(());
        }
        let what = format!("at index {applied} the checkpoints are {got:?}, not {due:?}");
        Err(Mismatch::new("the store follows the model", what))
    }

    pub(super) fn checkpoint(&mut self, command: &LeaseCheckpoint) -> Applied {
        let ModelLeases { live, checkpoints, events, .. } = &mut self.leases;
        let mut ends = checkpoints.last().map(|(_, (_, it))| it.clone()).unwrap_or_default();
        ends.retain(|grant, _| !command.resets.contains(grant));
        for (grant, remaining_ms) in &command.remaining_ms {
            ends.insert(*grant, command.clock_ms + remaining_ms);
            let is_granted_again = live.get(&grant.id).is_some_and(|it| it.grant != *grant);
            self.coverage.add_if("lease_checkpoint_spares_a_later_grant", is_granted_again);
        }
        ends.retain(|grant, _| live.get(&grant.id).is_some_and(|it| it.grant == *grant));
        checkpoints.push((self.index, (command.clock_ms, ends)));
        events.push(LeaseEvent::Checkpointed(command.clone()));
        Applied::Recorded
    }

    pub(super) fn grant(&mut self, wanted: Option<LeaseId>, ttl: Ttl) -> Applied {
        let id = wanted.or_else(|| self.free_ids().next()).expect("some id is free");
        if self.leases.live.contains_key(&id) {
            self.coverage.add_if("lease_id_taken", true);
            return Applied::Rejected(Rejection::LeaseExists(id));
        }
        self.add_lease(id, ttl, LeaseOrigin::Grant);
        Applied::Granted(id)
    }

    pub(super) fn revoke(&mut self, id: LeaseId) -> Applied {
        if !self.leases.live.contains_key(&id) {
            return Applied::Rejected(Rejection::NoSuchLease(id));
        }
        self.end_lease(id);
        let found: Vec<Keys> = self.keys_on(id).cloned().map(Keys::Key).collect();
        let keys = self.atomically(|model| found.iter().map(|key| model.delete(key)).sum());
        self.coverage.add_if("lease_ends_with_several_keys", found.len() > 1);
        Applied::Revoked { revision: self.bounds.current, keys: keys.expect("deletes fit") }
    }

    pub(super) fn expire(&mut self, grant: Grant) -> Applied {
        let present = self.leases.live.get(&grant.id).map(|lease| lease.grant);
        if present != Some(grant) {
            self.coverage.add_if("lease_expiry_spares_a_later_grant", present.is_some());
            return Applied::Rejected(Rejection::NoSuchLease(grant.id));
        }
        self.leases.events.push(LeaseEvent::Expired(grant));
        self.revoke(grant.id)
    }

    pub(super) fn act_fenced(&mut self, action: &Action, fences: &[Fence]) -> Applied {
        let checked = self.check_fences(fences);
        let is_revoke = matches!(action, Action::Revoke(_));
        self.coverage.add_if("fence_allows_a_revoke_or_compaction", checked.is_ok());
        self.coverage.add_if("fence_stops_a_revoke", checked.is_err() && is_revoke);
        self.coverage.add_if("fence_stops_a_compaction", checked.is_err() && !is_revoke);
        checked.map_or_else(Applied::Rejected, |()| self.act(action, &mut None))
    }

    pub(super) fn check_fences(&mut self, fences: &[Fence]) -> Result<(), Rejection> {
        for (place, fence) in (0..).zip(fences) {
            let created = self.newest(&fence.key).map(|it| it.state.create_revision);
            if created != Some(fence.token) {
                self.coverage.add_if("fence_without_its_key", created.is_none());
                self.coverage.add_if("fence_with_an_old_token", created.is_some());
                self.coverage.add_if("fence_fails_behind_another", place > 0);
                return Err(Rejection::FenceFailed(place));
            }
        }
        Ok(())
    }

    /// Checks the leases that sets name, and chooses the ids of new ones, by ascending TTL.
    pub(super) fn plan_leases(&self, operations: &[TxnOperation]) -> Result<NewLeases, Rejection> {
        let mut ttls = BTreeSet::new();
        for operation in operations {
            match operation {
                TxnOperation::Set { lease: SetLease::Existing(id), .. } => {
                    self.leases.live.get(id).ok_or(Rejection::NoSuchLease(*id))?;
                }
                TxnOperation::Set { lease: SetLease::Keep, key, .. } => {
                    self.newest(key).ok_or(Rejection::NoLeaseToKeep)?;
                }
                TxnOperation::Set { lease: SetLease::New(ttl), .. } => ttls.extend([*ttl]),
                _ => {}
            }
        }
        Ok(ttls.into_iter().zip(self.free_ids()).collect())
    }

    /// The lease that a set puts its key on.
    pub(super) fn lease_for(
        &mut self,
        key: &[u8],
        lease: SetLease,
        new: &NewLeases,
    ) -> Option<LeaseId> {
        match lease {
            SetLease::None => None,
            SetLease::Existing(id) => Some(id),
            SetLease::New(ttl) => Some(new[&ttl]),
            SetLease::Keep => self
                .newest(key)?
                .lease
                .inspect(|_| self.coverage.add_if("lease_kept_by_a_set", true)),
        }
    }

    pub(super) fn add_lease(&mut self, id: LeaseId, ttl: Ttl, origin: LeaseOrigin) {
        let lease = LeaseRecord { grant: Grant { index: self.index, id }, ttl, origin };
        self.leases.live.insert(id, lease);
        self.leases.events.push(LeaseEvent::Granted(lease));
    }

    /// Ends the leases that a set has made, and that have no key any more.
    pub(super) fn end_unused_leases(&mut self) {
        let made_by_sets = self.leases.live.values().filter(|it| it.origin == LeaseOrigin::Set);
        let ids = made_by_sets.map(|lease| lease.grant.id);
        for id in ids.filter(|id| self.keys_on(*id).next().is_none()).collect::<Vec<_>>() {
            self.coverage.add_if("lease_ends_with_its_last_key", true);
            self.end_lease(id);
        }
    }

    fn end_lease(&mut self, id: LeaseId) {
        self.leases.ended.extend(self.leases.live.remove(&id).map(|lease| (self.index, lease)));
    }

    fn free_ids(&self) -> impl Iterator<Item = LeaseId> {
        let seed = LeaseSeed { index: self.index, nonce: self.nonce };
        seed.candidates().filter(|id| !self.leases.live.contains_key(id))
    }

    /// The keys that are attached to a lease, ascending.
    pub fn keys_on(&self, id: LeaseId) -> impl Iterator<Item = &Bytes> {
        self.live().filter(move |it| it.lease == Some(id)).map(|it| &it.key)
    }
}
