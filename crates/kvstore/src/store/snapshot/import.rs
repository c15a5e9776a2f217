//! Writes the snapshot records of a state that comes from another store, such as etcd. The keys are
//! streamed, so their values need not fit in memory.

use std::sync::Arc;

use bytes::BytesMut;

use super::{
    AUTH, END, End, HEAD, KEY, Key, LARGE_VERSION, LEASE, PURGE_VERSION, QUOTA, ROLE, RecordWriter,
    USER,
};
use crate::store::auth::{Auth, Password, Permission};
use crate::store::digest::Coverage;
use crate::store::history::{FIRST_REVISION, HistoryStart, KEY_OVERHEAD_BYTES};
use crate::store::prefix_quota::{PrefixQuota, QuotaChange, QuotaStatus};
use crate::store::value::in_memory;
use crate::store::{
    EntryRef, FeatureLevel, Grant, KeyState, KeyVersion, LeaseId, LeaseOrigin, LeaseRecord, Leases,
    Revision, Store, StoreLimits, Ttl,
};

/// The leases, users, roles and quotas of an imported state. The caller enforces the limits on the
/// first three.
///
/// The state has no history and no sessions. It is at [`FeatureLevel::LARGE`] unless it has quotas.
#[derive(Clone, Debug)]
pub struct ImportedState {
    /// A store without keys.
    store: Store,
}

impl Default for ImportedState {
    fn default() -> ImportedState {
        let mut store = Store::new(StoreLimits::default());
        store.level = FeatureLevel::LARGE;
        store.skip_ahead(FIRST_REVISION.0);
        ImportedState { store }
    }
}

impl ImportedState {
    /// What each key counts toward the quota, in addition to its key and value.
    pub const KEY_OVERHEAD_BYTES: u64 = KEY_OVERHEAD_BYTES;

    /// Whether a key of a store can have these revisions and this version.
    #[must_use]
    pub fn accepts(state: KeyState) -> bool {
        state.is_possible()
    }

    pub(in crate::store) fn into_store(self) -> Store {
        self.store
    }

    /// The revision.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.store.revision()
    }

    /// Whether the changes of `revision` precede the history, as those of every imported key must.
    pub(crate) fn is_before_history(&self, revision: Revision) -> bool {
        revision < self.store.keyspace.history_start().changes_from
    }

    /// The log index that the state claims to have applied. It is at least the revision.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.store.applied
    }

    pub(crate) fn level(&self) -> FeatureLevel {
        self.store.level
    }

    /// The leases.
    #[must_use]
    pub fn leases(&self) -> &Leases {
        self.store.leases()
    }

    /// The users and roles.
    #[must_use]
    pub fn auth(&self) -> &Auth {
        self.store.auth()
    }

    /// Raises the revision to `revision`, unless it is higher. Earlier revisions read as compacted.
    pub fn raise_revision(&mut self, revision: Revision) {
        self.store.skip_ahead(revision.0.saturating_sub(self.revision().0));
    }

    /// Raises the applied index by `entries`, and the revision by `gap`. Without a gap, the
    /// revision has changes that were not imported, so a watch must not start at it.
    pub(crate) fn skip_ahead(&mut self, entries: u64, gap: u64) {
        self.store.skip_entries(entries);
        self.store.skip_revisions(gap);
        if gap == 0 && self.revision() > FIRST_REVISION {
            self.store.keyspace.begin_history(HistoryStart::after(self.revision()));
        }
    }

    /// Adds a lease. Returns false if its ID is in use.
    pub fn add_lease(&mut self, id: LeaseId, ttl: Ttl) -> bool {
        let grant = Grant { index: self.store.applied, id };
        let lease = LeaseRecord { grant, ttl, origin: LeaseOrigin::Grant };
        self.store.keyspace.leases_mut().insert(lease)
    }

    /// Adds a quota, and raises the feature level to that of quotas. Returns false if the prefix is
    /// too long or has a quota, or if there are too many.
    pub fn add_quota(&mut self, quota: PrefixQuota, bytes_when_set: u64) -> bool {
        let (is_valid, count) =
            (QuotaChange::Set(quota.clone()).validate().is_ok(), self.store.quotas().len());
        self.store.keyspace.quotas.insert(QuotaStatus { quota, bytes: 0, keys: 0, bytes_when_set });
        self.store.level = FeatureLevel::PURGE;
        is_valid && self.store.quotas().len() > count
    }

    /// Adds a role. The permissions must be valid, have distinct ranges, and be ordered by key.
    pub fn add_role(&mut self, name: &str, permissions: Vec<Permission>) {
        Arc::make_mut(&mut self.store.auth).insert_role(name, permissions);
    }

    /// Adds a user. The index in `password` is ignored: log indexes identify users and their
    /// logins, so each user gets a new one.
    pub fn add_user(&mut self, name: &str, mut password: Password, roles: Vec<String>) {
        self.store.applied += 1;
        let id = self.store.applied;
        if let Password::Set(index, _) = &mut password {
            *index = id;
        }
        Arc::make_mut(&mut self.store.auth).import_user(name, id, password, roles);
    }

    /// Sets whether permissions are enforced, and etcd's auth revision. Call this after the users
    /// and roles have been added.
    pub fn set_auth(&mut self, is_enabled: bool, revision: u64) {
        let auth = Arc::make_mut(&mut self.store.auth);
        // A snapshot records the flag only if there has been a change.
        let is_used = is_enabled || auth.users().next().is_some() || auth.roles().next().is_some();
        auth.restore_head((is_enabled, revision.saturating_sub(1).max(is_used.into())));
    }

    /// Passes to `sink` the records that [`Store::records`] would, if the store held these `count`
    /// keys. The keys must ascend, not exceed the revision, and name only existing leases.
    pub(crate) fn records<E>(
        &self,
        count: u64,
        keys: impl Iterator<Item = Result<KeyVersion, E>>,
        sink: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        /// The place in the history of a change that is compacted.
        const COMPACTED: u64 = 0;
        let mut store = self.store.clone();
        let mut out = RecordWriter { record: BytesMut::new(), sink };
        let version =
            if store.level == FeatureLevel::LARGE { LARGE_VERSION } else { PURGE_VERSION };
        out.write(HEAD, &(store.head(version), store.keyspace.history_start()))?;
        store.leases().granted_after(None).try_for_each(|lease| out.write(LEASE, &lease))?;
        let mut digest = store.digest_before_keys(count);
        for version in keys {
            let KeyVersion { key, value, state, lease } = &version?;
            let (state, lease) = (*state, *lease);
            EntryRef { key, value, state, lease }.digest(&mut digest);
            store.keyspace.quotas.on_change(key, 0, (key.len() + value.len()) as u64);
            out.version(KEY, (Key { key, value, state }, COMPACTED), lease)?;
        }
        store.auth.head().iter().try_for_each(|head| out.write(AUTH, head))?;
        store.auth.roles().try_for_each(|role| out.write(ROLE, &role))?;
        store.auth.users().try_for_each(|user| out.write(USER, user))?;
        store.quotas().iter().try_for_each(|quota| out.write(QUOTA, quota))?;
        let digest = in_memory(store.digest_after_keys(digest, Coverage::Values));
        out.write(END, &End { keys: count, sessions: 0, digest })
    }
}
