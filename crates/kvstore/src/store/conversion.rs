//! Builds a store from everything that etcd has on disk: first the versions in its database, then
//! the requests in its log. No request is authorized here.

use std::sync::Arc;

use super::auth::{AuthChange, AuthError};
use super::command::{CommandLimits, KEY_BYTES_MAX};
use super::execute::Failure;
use super::history::{FIRST_REVISION, HistoryStart};
use super::nested::NestedTxn;
use super::tree::TreePath;
use super::upload::REQUEST_BYTES_MAX;
use super::{
    Alarm, Compaction, EntryRef, ImportedState, LeaseId, LeaseSeed, LoadError, MemberAttributes,
    MemberKey, Mutation, Record, Rejection, Revision, Store, Ttl, WriteError,
};
use crate::value_files::{ValueFiles, ValueImport};

/// Why the result would differ from etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConversionError {
    /// A version does not follow from the one before.
    #[error("the history of a key is inconsistent at revision {0}")]
    History(Revision),
    /// etcd has accepted something that the store does not.
    #[error("it exceeds a limit of kvctl: {0}")]
    Limit(String),
    /// The temporary file of values cannot be written or read.
    #[error("{0}")]
    Scratch(String),
}

impl From<LoadError> for ConversionError {
    fn from(error: LoadError) -> ConversionError {
        ConversionError::Scratch(error.to_string())
    }
}

impl ConversionError {
    pub(crate) fn not_written(error: impl std::fmt::Display) -> ConversionError {
        ConversionError::Scratch(format!("cannot write a value file: {error}"))
    }
}

impl ValueImport {
    /// Takes the value of a version, if it is large, without building a store.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn add_version(&mut self, version: EntryRef<'_>) -> Result<(), ConversionError> {
        Record::imported(self, version, 0);
        self.flush_if_due().map_err(ConversionError::not_written)
    }
}

/// A store that is receiving the versions of its keys.
#[derive(Debug)]
pub struct HistoryImport {
    store: Store,
    compacted: Option<Revision>,
    /// It takes the large values, if they are to stay in its files.
    pub(crate) values: Option<ValueImport>,
}

/// A store that is replaying requests. One that fails in etcd has no effect here either.
#[derive(Debug)]
pub struct Conversion {
    store: Store,
}

fn limit(what: impl ToString) -> ConversionError {
    ConversionError::Limit(what.to_string())
}

impl HistoryImport {
    /// `compacted` is the revision of the last compaction, and at most that of `state`.
    #[must_use]
    pub fn new(state: ImportedState, compacted: Option<Revision>) -> HistoryImport {
        let mut store = state.into_store();
        store.keyspace.end_history();
        HistoryImport { store, compacted, values: None }
    }

    /// Keeps the large values in `files` instead of in memory.
    #[must_use]
    pub fn with_value_files(self, files: Arc<ValueFiles>) -> HistoryImport {
        HistoryImport { store: self.store.with_value_files(files), ..self }
    }

    /// Adds the next version in the order of changes. A delete has the version 0.
    ///
    /// # Errors
    /// The version is too large, or cannot follow the previous one of its key.
    pub fn add(&mut self, version: EntryRef<'_>) -> Result<(), ConversionError> {
        let (state, oldest) = (version.state, self.oldest());
        if version.key.len() > KEY_BYTES_MAX as usize
            || version.value.len() > REQUEST_BYTES_MAX as usize
        {
            return Err(limit(format!("a key or value of revision {}", state.mod_revision)));
        }
        if state.mod_revision >= oldest {
            self.begin_history();
        }
        let existed = self.store.keyspace.import(version, self.values.as_mut());
        let flushed = self.values.iter_mut().try_for_each(ValueImport::flush_if_due);
        flushed.map_err(ConversionError::not_written)?;
        self.store.keyspace.flush_imported()?;
        // Up to the compacted revision, earlier versions may be gone.
        let is_continuous = state.mod_revision <= oldest || existed == (state.version != 1);
        let is_valid = state.version == 0 || state.is_possible();
        match is_continuous && is_valid && state.mod_revision <= self.store.revision() {
            true => Ok(()),
            false => Err(ConversionError::History(state.mod_revision)),
        }
    }

    /// Ends the history. A key whose lease is missing stays without one.
    ///
    /// # Errors
    /// The value of such a key cannot be loaded.
    pub fn finish(mut self) -> Result<Conversion, ConversionError> {
        assert!(self.values.is_none(), "all values must be in their files");
        self.begin_history();
        self.store.keyspace.finish_import()?;
        let empty_compaction = self.compacted.filter(|it| *it <= FIRST_REVISION);
        if let Some((history, revision)) = self.store.keyspace.history_mut().zip(empty_compaction) {
            history.note_empty_compaction(revision);
        }
        Ok(Conversion { store: self.store })
    }

    fn oldest(&self) -> Revision {
        self.compacted.unwrap_or_default().max(FIRST_REVISION)
    }

    fn begin_history(&mut self) {
        if self.store.keyspace.history().is_none() {
            self.store.keyspace.begin_history(HistoryStart::at(self.oldest()));
        }
    }
}

impl Conversion {
    /// The state so far.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Executes a transaction.
    ///
    /// # Errors
    /// It exceeds a limit.
    pub fn transact(&mut self, txn: &NestedTxn) -> Result<(), ConversionError> {
        let limits = CommandLimits {
            key_bytes_max: KEY_BYTES_MAX,
            value_bytes_max: REQUEST_BYTES_MAX,
            command_bytes_max: u32::MAX,
        };
        txn.validate_large(&limits).map_err(limit)?;
        self.apply_next(&Mutation::Txn(Box::new(txn.clone().into())))
    }

    /// Compacts the history.
    pub fn compact(&mut self, revision: Revision) {
        // No compaction exceeds a limit.
        let _ = self.execute(&Mutation::Compact(revision, Compaction::Strict, Vec::new()));
    }

    /// Grants a lease.
    ///
    /// # Errors
    /// There are too many leases.
    pub fn grant(&mut self, id: LeaseId, ttl: Ttl) -> Result<(), ConversionError> {
        self.apply_next(&Mutation::Grant(Some(id), ttl))
    }

    /// Revokes a lease.
    pub fn revoke(&mut self, id: LeaseId) {
        // No revocation exceeds a limit.
        let _ = self.apply_next(&Mutation::Revoke(id, Vec::new()));
    }

    /// Changes users or roles.
    ///
    /// # Errors
    /// The change exceeds a limit.
    pub fn change_auth(&mut self, change: &AuthChange) -> Result<(), ConversionError> {
        change.validate().map_err(limit)?;
        self.apply_next(&Mutation::Auth(Box::new(change.clone())))
    }

    /// Raises an alarm. It has no effect on the replay.
    pub fn raise_alarm(&mut self, alarm: Alarm) {
        self.store.alarms.raise(alarm);
    }

    /// Sets what a member would publish about itself.
    pub fn set_attributes(&mut self, member: &MemberKey, attributes: MemberAttributes) {
        self.store.members.set(member, attributes);
    }

    /// The store, with an applied index of at least `index`.
    #[must_use]
    pub fn finish(mut self, index: u64) -> Store {
        self.store.applied = self.store.applied.max(index);
        self.store
    }

    fn apply_next(&mut self, mutation: &Mutation<'_>) -> Result<(), ConversionError> {
        self.store.applied += 1;
        self.store.keyspace.flush_imported()?;
        self.execute(mutation)
    }

    /// Fails for the results that etcd does not have.
    fn execute(&mut self, mutation: &Mutation<'_>) -> Result<(), ConversionError> {
        use Rejection::{TooManyKeysCompared, TooManyLeases};
        let seed = LeaseSeed { index: self.store.applied, nonce: 0 };
        match self.store.executor(seed).0.run(mutation, &TreePath::default()) {
            Err(Failure::Load(error)) => Err(error.into()),
            Err(
                failure @ Failure::Write(
                    WriteError::Refused(..)
                    | WriteError::Rejected(TooManyLeases | TooManyKeysCompared)
                    | WriteError::Auth(AuthError::LimitReached(_)),
                ),
            ) => Err(limit(failure)),
            _ => Ok(()),
        }
    }
}
