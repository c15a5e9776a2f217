//! The leases of a store, and the keys that are on each.

use super::{Grant, LeaseCheckpoint, LeaseId, Ttl};
use crate::store::digest::Digest;
use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::ops::Bound::{self, Excluded, Unbounded};

/// A lease as the store keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRecord {
    /// Which one it is.
    pub grant: Grant,
    /// Its time to live.
    pub ttl: Ttl,
    /// Which command made it.
    pub origin: LeaseOrigin,
}

/// Which command has made a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseOrigin {
    /// A grant. The lease lasts with or without keys.
    Grant,
    /// A set with a TTL. The lease also ends with its last key, or a key that is set again and
    /// again would leave a lease behind each time.
    Set,
}

/// All leases of a store. A clone costs nothing.
///
/// Invariants: `by_grant` holds each lease once; `keys` holds exactly the live keys that have a
/// lease, and that lease exists; `checkpoints` holds only leases that exist; `detached_from` is
/// empty between two commands.
#[derive(Clone, Debug, Default)]
pub struct Leases {
    by_id: OrdMap<LeaseId, LeaseRecord>,
    by_grant: OrdSet<Grant>,
    keys: OrdSet<(LeaseId, Bytes)>,
    /// The lease clock; see [`LeaseCheckpoint`].
    clock_ms: u64,
    /// The time on the lease clock at which the TTL of a lease ends.
    checkpoints: OrdMap<Grant, u64>,
    /// The leases from which the present command has taken keys.
    detached_from: Vec<LeaseId>,
}

/// What the id of a new lease follows from.
#[derive(Clone, Copy, Debug)]
pub struct LeaseSeed {
    /// The log index of the command.
    pub index: u64,
    /// The random number of the command's session. Without it another cluster would have the same
    /// ids, and so accept the fences of this one.
    pub nonce: u64,
}

impl LeaseSeed {
    /// The ids that are tried. They lie far apart, so that a mistyped one names no lease, and have
    /// 16 digits within the positive `int64` of etcd's API.
    pub fn candidates(self) -> impl Iterator<Item = LeaseId> {
        (0..).filter_map(move |attempt| {
            let mut digest = Digest::new();
            digest.word(self.index);
            digest.word(self.nonce);
            digest.word(attempt);
            LeaseId::new(digest.finish() >> 2 | 1 << 62)
        })
    }
}

impl Leases {
    /// How many there are.
    pub fn count(&self) -> u64 {
        self.by_id.len() as u64
    }

    /// How many keys are on them.
    pub fn key_count(&self) -> u64 {
        self.keys.len() as u64
    }

    /// The lease with this id.
    pub fn get(&self, id: LeaseId) -> Option<LeaseRecord> {
        self.by_id.get(&id).copied()
    }

    /// Whether this very lease exists.
    pub fn contains(&self, grant: Grant) -> bool {
        self.by_grant.contains(&grant)
    }

    /// The leases that were made after this one, or all, oldest first.
    pub fn granted_after(&self, last: Option<Grant>) -> impl Iterator<Item = LeaseRecord> {
        let grants = self.by_grant.range((last.map_or(Unbounded, Excluded), Unbounded));
        grants.filter_map(|grant| self.get(grant.id))
    }

    /// The newest lease.
    pub(crate) fn last_grant(&self) -> Option<Grant> {
        self.by_grant.get_max().copied()
    }

    /// The lease clock: the time that leaders have measured and recorded.
    #[doc(hidden)]
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// The time on the lease clock at which the TTL of this lease ends, if it has a checkpoint.
    pub(crate) fn checkpoint_ms(&self, grant: Grant) -> Option<u64> {
        self.checkpoints.get(&grant).copied()
    }

    /// Whether any lease has a checkpoint.
    pub(crate) fn has_checkpoints(&self) -> bool {
        !self.checkpoints.is_empty()
    }

    /// All checkpoints, the oldest lease first.
    #[doc(hidden)]
    pub fn checkpoints(&self) -> impl ExactSizeIterator<Item = (Grant, u64)> {
        self.checkpoints.iter().map(|(grant, end_ms)| (*grant, *end_ms))
    }

    /// Applies a checkpoint command. It does not affect a lease that was granted again with the
    /// same id.
    pub(in crate::store) fn apply_checkpoint(&mut self, checkpoint: &LeaseCheckpoint) {
        self.advance_clock(checkpoint.clock_ms);
        for grant in &checkpoint.resets {
            self.checkpoints.remove(grant);
        }
        for &(grant, remaining_ms) in &checkpoint.remaining_ms {
            self.set_checkpoint(grant, self.clock_ms.saturating_add(remaining_ms));
        }
    }

    pub(in crate::store) fn advance_clock(&mut self, clock_ms: u64) {
        self.clock_ms = self.clock_ms.max(clock_ms);
    }

    /// Records when the TTL of a lease ends. Returns false if the lease does not exist.
    pub(in crate::store) fn set_checkpoint(&mut self, grant: Grant, end_ms: u64) -> bool {
        let exists = self.contains(grant);
        if exists {
            self.checkpoints.insert(grant, end_ms);
        }
        exists
    }

    /// Gives every lease its full TTL again. A new cluster cannot know which keep-alives the old
    /// cluster acknowledged after this state.
    pub(in crate::store) fn drop_checkpoints(&mut self) {
        (self.clock_ms, self.checkpoints) = (0, OrdMap::new());
    }

    /// The keys of a lease that come after this one, ascending. No key is empty.
    pub fn keys_after(&self, id: LeaseId, last: Bytes) -> impl Iterator<Item = &Bytes> {
        let later = self.keys.range((Excluded((id, last)), Unbounded));
        later.map_while(move |(lease, key)| (*lease == id).then_some(key))
    }

    /// The first key of a lease from this bound on.
    pub(in crate::store) fn first_key(&self, id: LeaseId, from: Bound<Bytes>) -> Option<&Bytes> {
        let from = if from == Unbounded { Bound::Included(Bytes::new()) } else { from };
        let (lease, key) = self.keys.range((from.map(|key| (id, key)), Unbounded)).next()?;
        (*lease == id).then_some(key)
    }

    /// All leases, by ascending ID.
    #[cfg(feature = "server")]
    pub(crate) fn by_id(&self) -> impl Iterator<Item = &LeaseRecord> {
        self.by_id.values()
    }

    /// Adds a lease without keys. False if its id is taken.
    pub(in crate::store) fn insert(&mut self, lease: LeaseRecord) -> bool {
        let is_new = !self.by_id.contains_key(&lease.grant.id);
        if is_new {
            self.by_id.insert(lease.grant.id, lease);
            self.by_grant.insert(lease.grant);
        }
        is_new
    }

    /// Removes a lease whose keys are gone.
    pub(super) fn remove(&mut self, id: LeaseId) {
        assert!(!self.has_keys(id), "a lease must not end before its keys");
        if let Some(lease) = self.by_id.remove(&id) {
            self.by_grant.remove(&lease.grant);
            self.checkpoints.remove(&lease.grant);
        }
    }

    fn has_keys(&self, id: LeaseId) -> bool {
        self.keys_after(id, Bytes::new()).next().is_some()
    }

    /// Takes a key off one lease and puts it on another.
    #[cold]
    pub(in crate::store) fn move_key(
        &mut self,
        key: &[u8],
        from: Option<LeaseId>,
        to: Option<LeaseId>,
    ) {
        let key = Bytes::copy_from_slice(key);
        if let Some(from) = from {
            self.keys.remove(&(from, key.clone()));
            self.detached_from.push(from);
        }
        if let Some(to) = to {
            assert!(self.by_id.contains_key(&to), "a key's lease must exist");
            self.keys.insert((to, key));
        }
    }

    /// Whether the present command has taken keys off leases.
    pub(in crate::store) fn has_detached(&self) -> bool {
        !self.detached_from.is_empty()
    }

    /// Ends the leases that a set has made and the present command has left without a key. That
    /// waits for the end of the command, since a later operation may put another key on them.
    #[cold]
    pub(in crate::store) fn remove_unused(&mut self) {
        for id in std::mem::take(&mut self.detached_from) {
            if self.get(id).is_some_and(|it| it.origin == LeaseOrigin::Set) && !self.has_keys(id) {
                self.remove(id);
            }
        }
    }

    /// Feeds every lease. The keys name theirs.
    pub(in crate::store) fn digest(&self, digest: &mut Digest) {
        for LeaseRecord { grant, ttl, origin } in self.by_id.values() {
            digest.word(grant.id.get());
            digest.word(grant.index);
            digest.word(ttl.0.get().into());
            digest.word(*origin as u64);
        }
        // Below level 3 the clock is 0 and there are no checkpoints, so nothing is added.
        if self.clock_ms > 0 {
            digest.word(self.clock_ms);
        }
        for (grant, end_ms) in self.checkpoints() {
            digest.word(grant.id.get());
            digest.word(end_ms);
        }
    }
}
