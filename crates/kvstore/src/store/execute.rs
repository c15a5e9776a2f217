//! Applies a log entry: authorizes it, passes it through its session, and executes its mutation.

use std::sync::Arc;

use bytes::Bytes;

use super::admission::Admission;
use super::auth::{Auth, AuthError};
use super::codec::DecodeError;
use super::command::{COMMAND_VERSION, Undecodable};
use super::history::{FIRST_REVISION, HistoryStart};
use super::keyspace::Keyspace;
use super::session::Sessions;
use super::tree::{PREFETCHED_MAX, TreePath};
use super::upload::{LargeTxn, TxnPayload, Uploads};
use super::{
    Alarms, Compaction, FeatureLevel, LeaseSeed, LoadError, LogCommand, MemberTable, Mutation,
    ReadError, Rejection, Revision, Store, WriteError, WriteOutcome, WriteResult,
};

/// Why a mutation has no outcome.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The result of the command, on every member.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// A fault of this member, which must not become a result.
    #[error(transparent)]
    Load(#[from] LoadError),
}

/// Everything that a mutation can change. The sessions are not among it.
pub(super) struct Executor<'a> {
    keyspace: &'a mut Keyspace,
    level: &'a mut FeatureLevel,
    members: &'a mut MemberTable,
    auth: &'a mut Arc<Auth>,
    uploads: &'a mut Uploads,
    alarms: &'a mut Alarms,
    large_value_bytes_max: &'a mut u64,
    live_bytes_max: u64,
    /// The index of the entry, and the nonce of its session.
    seed: LeaseSeed,
}

impl Store {
    /// Applies the command at `index` of the log. It is carried out, found to have been carried
    /// out before, or refused; all three are replies.
    ///
    /// Bytes that are not a command change nothing. They mean that this build cannot follow the
    /// log any further, and the server must stop.
    ///
    /// If a stored value cannot be read, the command is reported as undecodable, and the store must
    /// be discarded.
    pub fn execute(&mut self, index: u64, command: &Bytes) -> Result<WriteResult, Undecodable> {
        let applied = LogCommand::with_entry(command, |command| {
            self.apply_decoded(index, command, &TreePath::default())
        })?;
        Ok(applied.map_err(|error| DecodeError::malformed("a stored value", error))?)
    }

    /// Prefetches the memory that these commands will touch, and returns the path to the key of
    /// each. It ignores all commands after the first [`PREFETCHED_MAX`].
    pub(crate) fn prefetch<'c>(
        &self,
        commands: impl Iterator<Item = Option<&'c LogCommand<'c>>>,
    ) -> [TreePath; PREFETCHED_MAX] {
        let mut paths: [TreePath; PREFETCHED_MAX] = Default::default();
        let keys = commands.zip(&mut paths).filter_map(|(command, path)| match command?.mutation {
            Mutation::Put(key, ..) | Mutation::Delete(key, _) => Some((key, path)),
            _ => None,
        });
        self.keyspace.records().prefetch(keys);
        paths
    }

    /// Applies a decoded command. It waits for the stored values that the command reads, which
    /// [`work_of`](Self::work_of) finds beforehand.
    ///
    /// # Errors
    /// Such a value cannot be loaded. The store is then inconsistent, and must be discarded.
    pub(crate) fn apply_decoded(
        &mut self,
        index: u64,
        command: &LogCommand<'_>,
        path: &TreePath,
    ) -> Result<WriteResult, LoadError> {
        if let Mutation::LargeTxn(large) = &command.mutation
            && let Some(joined) = self.join_upload(command, large)
        {
            return self.apply_decoded(index, &joined, path);
        }
        self.advance(index);
        let Admission { denial, new_owner } = match self.admit(command) {
            Ok(admission) => admission,
            Err(error) => return Ok(Err(error)),
        };
        let LogCommand { session, mutation, level, version, .. } = command;
        let nonce = session.map_or(0, |tag| tag.session.nonce);
        // Below the first level, snapshots have a place only for the results of version 1.
        let is_kept = *version == COMMAND_VERSION || self.level >= FeatureLevel::HISTORY;
        let (mut executor, sessions) = self.executor(LeaseSeed { index, nonce });
        let mut failed_load = None;
        let mut execute = || {
            denial.map_or(Ok(()), Err)?;
            if *executor.level < *level && !matches!(mutation, Mutation::RaiseLevel(_)) {
                return Err(Rejection::LevelTooLow.into());
            }
            executor.run(mutation, path).or_else(|failure| match failure {
                Failure::Write(error) => Err(error),
                Failure::Load(error) => {
                    failed_load = Some(error);
                    Ok(WriteOutcome::Recorded)
                }
            })
        };
        let result = match session.as_ref().filter(|_| is_kept) {
            None => execute(),
            Some(tag) => {
                // The same bytes mean something else in another version.
                let digest = command.body_digest() ^ u64::from(version - COMMAND_VERSION);
                let answer = sessions.answer(index, tag, digest, execute);
                if let Some(owner) = new_owner {
                    sessions.set_owner(tag.session, owner);
                }
                answer.unwrap_or_else(|refusal| Err(WriteError::Refused(self.revision(), refusal)))
            }
        };
        failed_load.map_or(Ok(result), Err)
    }

    /// Ends an upload. If no part is missing, returns the transaction that the command stands for,
    /// with the same caller and session.
    #[inline(never)]
    fn join_upload<'a>(
        &mut self,
        command: &LogCommand<'a>,
        large: &LargeTxn,
    ) -> Option<LogCommand<'a>> {
        if self.level < command.level {
            return None;
        }
        let TxnPayload { txn, reads } = self.uploads.finish(large)?;
        let mut envelope = command.envelope.clone().unwrap_or_default();
        envelope.reads = reads;
        let mutation = Mutation::Txn(Box::new(txn.into()));
        // The session recognizes a retry by the bytes of the entry, also once the parts are gone.
        Some(LogCommand { envelope: Some(envelope), mutation, ..*command })
    }

    #[inline]
    pub(super) fn executor(&mut self, seed: LeaseSeed) -> (Executor<'_>, &mut Sessions) {
        let executor = Executor {
            live_bytes_max: self.live_bytes_max(),
            keyspace: &mut self.keyspace,
            level: &mut self.level,
            members: &mut self.members,
            auth: &mut self.auth,
            uploads: &mut self.uploads,
            alarms: &mut self.alarms,
            large_value_bytes_max: &mut self.large_value_bytes_max,
            seed,
        };
        (executor, &mut self.sessions)
    }
}

impl Executor<'_> {
    /// Executes a mutation that is authorized. If `path` leads to its key, that saves a search.
    #[inline]
    pub(super) fn run(
        &mut self,
        mutation: &Mutation<'_>,
        path: &TreePath,
    ) -> Result<WriteOutcome, Failure> {
        let (keyspace, live_bytes_max) = (&mut *self.keyspace, self.live_bytes_max);
        match *mutation {
            Mutation::Put(key, value, condition) => {
                return keyspace.put_if((key, value), condition, path, live_bytes_max);
            }
            Mutation::Delete(key, condition) => return keyspace.delete_if(key, condition, path),
            Mutation::DeletePrefix(prefix) => return Ok(keyspace.delete_prefix(prefix)),
            Mutation::Txn(ref txn) => {
                let outcome = keyspace.transact(txn, (self.seed, *self.level), live_bytes_max);
                return outcome.map(WriteOutcome::Txn);
            }
            Mutation::Grant(id, ttl) => return Ok(keyspace.grant(self.seed, id, ttl)?),
            Mutation::Revoke(id, ref fences) => {
                keyspace.check_fences(fences)?;
                return Ok(keyspace.revoke(id)?);
            }
            Mutation::Expire(grant) => return Ok(keyspace.expire(grant)?),
            Mutation::Compact(revision, kind, ref fences) => {
                keyspace.check_fences(fences)?;
                return Ok(compact(keyspace, (revision, kind), *self.level)?);
            }
            Mutation::UploadPart(ref part) => {
                self.uploads.add(part);
                let bytes_max = &mut *self.large_value_bytes_max;
                *bytes_max = part.value_bytes_max().max(*bytes_max);
            }
            // A part is missing, or the command would have been replaced with its transaction.
            Mutation::LargeTxn(_) => {}
            Mutation::CheckpointLeases(ref it) => keyspace.leases_mut().apply_checkpoint(it),
            Mutation::RaiseLevel(raised) => self.raise_level(raised),
            Mutation::MarkMinute(minute) => {
                self.uploads.on_minute(minute);
                keyspace.mark_minute(keyspace.next_revision(), minute);
            }
            Mutation::SetAttributes(ref it) => self.members.set(&it.0, it.1.clone()),
            Mutation::Auth(ref change) => {
                Arc::make_mut(self.auth).apply(self.seed.index, change)?
            }
            Mutation::RaiseAlarm(alarm) => self.alarms.raise(alarm),
            Mutation::ClearAlarm(alarm) => self.alarms.clear(alarm),
            Mutation::Quota(ref change) => keyspace.change_quota(change),
            Mutation::SkipTo(revision) => {
                keyspace.skip_ahead(revision.0.saturating_sub(keyspace.revision().0).max(1));
                // The lost writes may have renewed a lease, or ended a token.
                keyspace.leases_mut().drop_checkpoints();
                Arc::make_mut(self.auth).drop_tokens();
            }
        }
        Ok(WriteOutcome::Recorded)
    }

    fn raise_level(&mut self, raised: FeatureLevel) {
        let keyspace = &mut *self.keyspace;
        if *self.level < FeatureLevel::HISTORY && raised >= FeatureLevel::HISTORY {
            // As in etcd, an empty store is at revision 1, and 0 is no revision.
            let start = if keyspace.revision() == Revision(0) {
                keyspace.end_revision();
                // It has no changes, so none is missing.
                HistoryStart::at(keyspace.revision())
            } else {
                HistoryStart::after(keyspace.revision())
            };
            // Servers that began from different snapshots know different parts of what was
            // before this entry. So the history begins here, on all of them.
            keyspace.begin_history(start);
        }
        *self.level = raised.max(*self.level);
    }
}

fn compact(
    keyspace: &mut Keyspace,
    (revision, kind): (Revision, Compaction),
    level: FeatureLevel,
) -> WriteResult {
    if kind == Compaction::Strict {
        if let Some(last) = keyspace.last_compaction().filter(|last| revision <= *last) {
            return Err(Rejection::Compacted { revision, oldest: Revision(last.0 + 1) }.into());
        }
        if let Some(history) = keyspace.history_mut().filter(|_| revision <= FIRST_REVISION) {
            history.note_empty_compaction(revision);
        }
    }
    keyspace.check_reached(revision)?;
    let history = keyspace.history_mut().ok_or(Rejection::LevelTooLow)?;
    history.compact(match kind {
        Compaction::Idempotent | Compaction::Strict => HistoryStart::at(revision),
        Compaction::Through => HistoryStart::after(revision),
    });
    // Native watches were released with the previous versions of the compacted revision.
    if kind == Compaction::Strict && level >= FeatureLevel::PURGE {
        history.drop_replaced();
    }
    Ok(WriteOutcome::Compacted(history.start().compacted))
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Failure {
        Failure::Write(rejection.into())
    }
}

impl From<AuthError> for Failure {
    fn from(error: AuthError) -> Failure {
        Failure::Write(error.into())
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Failure {
        match error {
            ReadError::Rejected(rejection) => rejection.into(),
            ReadError::Load(error) => error.into(),
            // The work of a command is unlimited, so only the limit on compared keys can end it.
            ReadError::TooMuchWork => Rejection::TooManyKeysCompared.into(),
        }
    }
}
