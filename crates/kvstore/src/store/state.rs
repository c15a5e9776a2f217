//! The replicated state as a whole. `execute.rs` applies commands to it.

use super::alarm::Alarms;
use super::auth::{Auth, AuthError, Caller, Need, Principal, authorize};
use super::digest::{Coverage, Digest};
use super::history::{History, HistorySize, HistoryStart};
use super::keyspace::Keyspace;
use super::member_attributes::MemberTable;
use super::session::Sessions;
use super::upload::Uploads;
use super::value::in_memory;
use super::{FeatureLevel, Leases, LoadError, Record, Revision, SessionTag, StoreLimits, View};
use std::sync::Arc;

/// The state machine.
///
/// Invariant: `applied` only grows, and every command is applied at an index above it.
///
/// A clone costs nothing, and later commands do not show in it.
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) limits: StoreLimits,
    pub(super) level: FeatureLevel,
    pub(super) applied: u64,
    pub(super) keyspace: Keyspace,
    pub(super) sessions: Sessions,
    pub(super) members: MemberTable,
    pub(super) auth: Arc<Auth>,
    pub(super) uploads: Uploads,
    pub(super) alarms: Alarms,
    /// No value that came from an upload or a snapshot is larger, and neither is one that a
    /// transaction with the present uploads can write. This is not replicated state.
    pub(super) large_value_bytes_max: u64,
}

/// What a store holds, in numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreSize {
    /// How many keys there are.
    pub keys: u64,
    /// The bytes of all keys and values.
    pub live_bytes: u64,
    /// How many sessions are remembered.
    pub sessions: u64,
    /// What the sessions are taken to cost.
    pub session_bytes: u64,
}

impl Store {
    /// An empty store.
    pub fn new(limits: StoreLimits) -> Store {
        Store {
            limits,
            level: FeatureLevel::BASE,
            applied: 0,
            keyspace: Keyspace::default(),
            sessions: Sessions::new(limits.sessions),
            members: MemberTable::default(),
            auth: Arc::default(),
            uploads: Uploads::default(),
            alarms: Alarms::default(),
            large_value_bytes_max: 0,
        }
    }

    /// The users and roles.
    #[doc(hidden)]
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// The same. A change replaces the pointer while a clone of it exists.
    #[cfg(feature = "server")]
    pub(crate) fn shared_auth(&self) -> &Arc<Auth> {
        &self.auth
    }

    /// Calls [`authorize`] with this state.
    #[doc(hidden)]
    #[inline]
    pub fn authorize(&self, caller: &Caller, need: Need<'_>) -> Result<Principal, AuthError> {
        authorize(&self.auth, self.leases(), caller, need)
    }

    /// Whether a session keeps the result of this request.
    pub(crate) fn has_reply(&self, tag: &SessionTag) -> bool {
        self.sessions.has_reply(tag)
    }

    /// Notes that the log has gone on to `index`, where there is nothing for the store.
    pub fn advance(&mut self, index: u64) {
        assert!(
            index > self.applied,
            "entries must be applied once and in order: {index} comes after {}",
            self.applied
        );
        self.applied = index;
    }

    /// Raises the applied index and the revision by `gap`, for a new cluster that starts with this
    /// state. Keys keep their revisions, and sessions their replies. Leases get their full TTL.
    /// The member attributes, the alarms and the tokens of the old cluster are dropped.
    pub fn skip_ahead(&mut self, gap: u64) {
        self.skip_entries(gap);
        self.skip_revisions(gap);
    }

    /// Does all of [`skip_ahead`](Self::skip_ahead) except raising the revision.
    pub(crate) fn skip_entries(&mut self, gap: u64) {
        Arc::make_mut(&mut self.auth).drop_tokens();
        self.members = MemberTable::default();
        self.uploads = Uploads::default();
        self.alarms = Alarms::default();
        self.keyspace.leases_mut().drop_checkpoints();
        self.applied += gap;
    }

    /// Raises the revision. The caller must skip at least as many entries.
    pub(crate) fn skip_revisions(&mut self, gap: u64) {
        if gap == 0 {
            return;
        }
        // The only member of the new cluster would raise the level as soon as it starts, but a
        // history that begins then would lack the changes of the current revision.
        self.level = self.level.max(FeatureLevel::HISTORY);
        self.keyspace.skip_ahead(gap);
    }

    /// Raises the feature level of a restored state to that of etcd's API.
    pub(crate) fn raise_to_etcd_level(&mut self) {
        if self.level < FeatureLevel::HISTORY {
            self.keyspace.begin_history(HistoryStart::after(self.revision()));
        }
        self.level = self.level.max(FeatureLevel::ETCD);
    }

    /// The index of the last entry that was applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The revision of the latest change.
    pub fn revision(&self) -> Revision {
        self.keyspace.revision()
    }

    /// The current version of a key. Its value may have to be loaded.
    pub fn record(&self, key: &[u8]) -> Option<&Record> {
        self.keyspace.get(key)
    }

    /// The keys as they are now, for as long as the view is held. Takes constant time.
    pub fn view(&self) -> View {
        let (keyspace, auth) = (self.keyspace.clone(), Arc::clone(&self.auth));
        View { applied: self.applied, keyspace, revision: self.revision(), auth }
    }

    /// The limits that it enforces.
    pub(crate) fn limits(&self) -> StoreLimits {
        self.limits
    }

    /// The limit on its keys and values.
    #[inline]
    pub(crate) fn live_bytes_max(&self) -> u64 {
        self.limits.live_bytes_max_at(self.level)
    }

    /// Its leases.
    pub fn leases(&self) -> &Leases {
        self.keyspace.leases()
    }

    /// The attributes that the members have published.
    #[doc(hidden)]
    pub fn members(&self) -> &MemberTable {
        &self.members
    }

    /// The alarms that are raised.
    #[doc(hidden)]
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// Which commands it has been allowed to apply.
    pub fn level(&self) -> FeatureLevel {
        self.level
    }

    /// How much its history holds; `None` below the level that has one.
    pub fn history_size(&self) -> Option<HistorySize> {
        self.keyspace.history().map(History::size)
    }

    /// What all changes have added to the history since the store was loaded, compacted ones too.
    pub(crate) fn history_bytes_recorded(&self) -> Option<u64> {
        self.keyspace.history().map(History::recorded_bytes)
    }

    /// The oldest revision that can be read; `None` without a history.
    pub(crate) fn oldest_revision(&self) -> Option<Revision> {
        self.keyspace.history().map(|history| history.start().compacted)
    }

    /// The memory of the changes of the oldest revision, if the history still has them.
    pub(crate) fn oldest_revision_bytes(&self) -> u64 {
        self.keyspace.history().map_or(0, History::oldest_revision_bytes)
    }

    /// An upper bound of what deleting all keys would add to the history.
    pub(crate) fn delete_all_bytes_max(&self) -> u64 {
        History::delete_bytes_max(self.keyspace.len(), self.keyspace.live_bytes())
    }

    /// The latest revision whose changes alone take more than `bytes_max`, unless later changes
    /// take that much too.
    pub(crate) fn oversized_revision(&self, bytes_max: u64) -> Option<Revision> {
        let history = self.keyspace.history()?;
        history.last_revision_beyond(bytes_max).filter(|it| history.bytes_of(*it) > bytes_max)
    }

    /// The latest revision whose changes must go for the history to take at most `bytes_max`.
    pub fn last_revision_beyond(&self, bytes_max: u64) -> Option<Revision> {
        self.keyspace.history()?.last_revision_beyond(bytes_max)
    }

    /// What a backup holds, for a program that has this level. It has no history: a restored
    /// cluster could not use it, and it would keep what was deleted.
    pub(crate) fn into_backup(mut self, level: FeatureLevel) -> Store {
        // The oldest client has level 5. Level 6 is needed only for tokens, which a backup omits,
        // and for skipped revisions.
        if self.revision().0 <= self.applied {
            self.level = self.level.min(level);
        }
        Arc::make_mut(&mut self.auth).drop_tokens();
        self.members = MemberTable::default();
        self.uploads = Uploads::default();
        self.alarms = Alarms::default();
        self.keyspace.leases_mut().drop_checkpoints();
        if self.level >= FeatureLevel::HISTORY {
            self.keyspace.begin_history(HistoryStart::after(self.revision()));
        }
        self
    }

    /// How much the store holds.
    pub fn size(&self) -> StoreSize {
        StoreSize {
            keys: self.keyspace.len(),
            live_bytes: self.keyspace.live_bytes(),
            sessions: self.sessions.len(),
            session_bytes: self.sessions.bytes(),
        }
    }

    /// A digest of everything that is replicated. Two servers that have applied the log up to the
    /// same index have the same one. Reads the whole store, and waits for stored values.
    pub fn try_hash(&self) -> Result<u64, LoadError> {
        self.digest(Coverage::Values)
    }

    /// Like [`try_hash`](Self::try_hash), with the checksum of each value in place of its bytes. It
    /// does no I/O, and does not depend on where the values are.
    #[doc(hidden)]
    pub fn checksum_digest(&self) -> u64 {
        in_memory(self.digest(Coverage::Checksums))
    }

    pub(super) fn digest(&self, coverage: Coverage) -> Result<u64, LoadError> {
        let mut digest = self.digest_before_keys(self.keyspace.len());
        for record in self.keyspace.records().iter() {
            record.digest(&mut digest, coverage)?;
        }
        self.digest_after_keys(digest, coverage)
    }

    /// Begins the [`hash`](Self::hash) of this store with `count` keys.
    pub(super) fn digest_before_keys(&self, count: u64) -> Digest {
        let mut digest = Digest::new();
        digest.word(self.limits.live_bytes_max);
        digest.word(self.applied);
        digest.word(self.revision().0);
        if self.level > FeatureLevel::BASE {
            digest.word(self.level.0.into());
        }
        digest.word(count);
        digest
    }

    /// Completes the [`hash`](Self::hash), after all keys were fed in ascending order.
    pub(super) fn digest_after_keys(
        &self,
        mut digest: Digest,
        coverage: Coverage,
    ) -> Result<u64, LoadError> {
        self.keyspace.digest_without_keys(&mut digest, coverage)?;
        self.sessions.digest(&mut digest);
        self.members.digest(&mut digest);
        self.auth.digest(&mut digest);
        self.uploads.digest(&mut digest);
        self.alarms.digest(&mut digest);
        self.keyspace.quotas.digest(&mut digest);
        Ok(digest.finish())
    }
}
