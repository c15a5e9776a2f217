//! The state machine itself: what ties keys and sessions together.

use super::admission::Admission;
use super::alarm::Alarms;
use super::auth::{Auth, AuthError, Caller, Need, Principal, Verdict, authorize};
use super::command::{LogBody, LogCommand, Undecodable};
use super::digest::Digest;
use super::history::{FIRST_REVISION, History, HistorySize, HistoryStart};
use super::keyspace::Keyspace;
use super::member_attributes::MemberTable;
use super::session::Sessions;
use super::tree::{PREFETCHED_MAX, TreePath};
use super::upload::{LargeTxn, TxnPayload, Uploads};
use super::{
    Action, Applied, EntryRef, Extension, FeatureLevel, LeaseSeed, Leases, Operation, Outcome,
    Rejection, Revision, SessionTag, StoreLimits, View,
};
use bytes::Bytes;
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

    /// Has the processor fetch what these commands will touch, while it can wait for all of it at
    /// once, and returns for each the trail to its key. Of more than [`PREFETCHED_MAX`] the rest is
    /// left out.
    pub(crate) fn prefetch<'c>(
        &self,
        commands: impl Iterator<Item = Option<&'c LogCommand<'c>>>,
    ) -> [TreePath; PREFETCHED_MAX] {
        let mut paths: [TreePath; PREFETCHED_MAX] = Default::default();
        let keys = commands.zip(&mut paths).filter_map(|(decoded, path)| match decoded?.body {
            LogBody::Operation(Operation::Set { key, .. } | Operation::Delete { key, .. }) => {
                Some((key, path))
            }
            _ => None,
        });
        self.keyspace.prefetch(keys);
        paths
    }

    /// Applies the command at `index` of the log. It is carried out, found to have been carried
    /// out before, or refused; all three are replies.
    ///
    /// Bytes that are not a command change nothing. They mean that this build cannot follow the
    /// log any further, and the server must stop.
    ///
    /// [`Applied`] cannot express an error of users and permissions. Such a command changes
    /// nothing, and is reported as [`Rejection::LevelTooLow`].
    pub fn apply(&mut self, index: u64, command: &Bytes) -> Result<Applied, Undecodable> {
        self.execute(index, command).map(released_result)
    }

    /// Like [`apply`](Self::apply), with errors of users and permissions.
    #[doc(hidden)]
    pub fn execute(&mut self, index: u64, command: &Bytes) -> Result<Verdict, Undecodable> {
        let decoded = LogCommand::from_bytes(command)?;
        Ok(self.apply_decoded(index, &decoded, &TreePath::default()))
    }

    /// The same for a command that was decoded before, and whose key was perhaps looked for.
    pub(crate) fn apply_decoded(
        &mut self,
        index: u64,
        decoded: &LogCommand<'_>,
        path: &TreePath,
    ) -> Verdict {
        if let LogBody::Extension(extension) = &decoded.body
            && let Some(verdict) = self.apply_large_txn(index, decoded, extension)
        {
            return verdict;
        }
        self.advance(index);
        let Admission { denial, new_owner } = match self.admit(decoded) {
            Ok(admission) => admission,
            Err(verdict) => return verdict,
        };
        let LogCommand { session, body, .. } = decoded;
        let seed = || LeaseSeed { index, nonce: session.map_or(0, |tag| tag.session.nonce) };
        let live_bytes_max = self.limits.live_bytes_max;
        let (keyspace, level) = (&mut self.keyspace, &mut self.level);
        let is_action = !matches!(body, LogBody::Operation(_));
        // Below the level, snapshots have no place for the replies to actions.
        let session = session.as_ref().filter(|_| !is_action || *level >= FeatureLevel::HISTORY);
        let mut execute = || {
            denial.map_or(Ok(()), Err)?;
            Ok(match body {
                LogBody::Operation(it) => {
                    Applied::Reply(keyspace.execute(it, path, live_bytes_max))
                }
                LogBody::Action(action) => {
                    if let Action::MarkMinute(minute) = **action {
                        self.uploads.on_minute(minute);
                    }
                    execute_action(keyspace, level, seed(), action, live_bytes_max)
                }
                LogBody::Extension(it) if *level < it.level() => {
                    Applied::Rejected(Rejection::LevelTooLow)
                }
                LogBody::Extension(it) if let Extension::UploadPart(part) = &**it => {
                    self.uploads.add(part);
                    let bytes = part.value_bytes_max();
                    self.large_value_bytes_max = self.large_value_bytes_max.max(bytes);
                    Applied::Recorded
                }
                LogBody::Extension(extension) => {
                    let state =
                        (&mut *keyspace, &mut self.members, &mut self.auth, &mut self.alarms);
                    execute_extension(state, (index, *level), extension, live_bytes_max)?
                }
            })
        };
        let Some(tag) = session else { return execute() };
        // The same bytes mean something else in another version.
        let digest = decoded.body_digest() ^ body.digest_salt();
        let answer = self.sessions.answer(index, tag, digest, execute);
        if let Some(owner) = new_owner {
            self.sessions.set_owner(tag.session, owner);
        }
        answer.unwrap_or_else(|it| Ok(Applied::Reply(self.keyspace.reply(Outcome::Refused(it)))))
    }

    /// Applies a [`LargeTxn`] whose parts are complete as the transaction that it stands for, with
    /// the same caller and session. Returns `None` for every other command.
    #[inline(never)]
    fn apply_large_txn(
        &mut self,
        index: u64,
        decoded: &LogCommand<'_>,
        extension: &Extension,
    ) -> Option<Verdict> {
        let large: &LargeTxn = match extension {
            Extension::LargeTxn(large) if self.level >= extension.level() => large,
            _ => return None,
        };
        let TxnPayload { txn, reads } = self.uploads.finish(large)?;
        let mut envelope = decoded.envelope.clone().unwrap_or_default();
        envelope.reads = reads;
        let body = LogBody::Extension(Box::new(Extension::Txn(txn)));
        // The session recognizes a retry by the bytes of the entry, also once the parts are gone.
        let command = LogCommand { envelope: Some(envelope), body, ..*decoded };
        Some(self.apply_decoded(index, &command, &TreePath::default()))
    }

    /// The users and roles.
    #[doc(hidden)]
    pub fn auth(&self) -> &Auth {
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

    /// The key with its value and numbers.
    pub fn get(&self, key: &[u8]) -> Option<EntryRef<'_>> {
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

    /// Its leases.
    pub fn leases(&self) -> &Leases {
        self.keyspace.leases()
    }

    /// The attributes that the members have published.
    #[doc(hidden)]
    pub fn members(&self) -> &MemberTable {
        &self.members
    }

    /// The alarms that clients have raised.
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
        if level < self.level {
            self.level = level;
            self.sessions.evict_with_actions();
        }
        if self.level < FeatureLevel::ETCD {
            self.auth = Arc::default();
            self.sessions.drop_owners();
        }
        Arc::make_mut(&mut self.auth).drop_tokens();
        self.members = MemberTable::default();
        self.uploads = Uploads::default();
        self.alarms = Alarms::default();
        self.keyspace.leases_mut().drop_checkpoints();
        if self.level < FeatureLevel::LEASES {
            self.keyspace.remove_all_leases();
        }
        if self.level >= FeatureLevel::HISTORY {
            self.keyspace.begin_history(HistoryStart::after(self.revision()));
        } else {
            self.keyspace.end_history();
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
    /// same index have the same one. Reads the whole store.
    pub fn hash(&self) -> u64 {
        let mut digest = self.digest_before_keys(self.keyspace.len());
        self.keyspace.iter().for_each(|entry| entry.digest(&mut digest));
        self.digest_after_keys(digest)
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
    pub(super) fn digest_after_keys(&self, mut digest: Digest) -> u64 {
        self.keyspace.digest_without_keys(&mut digest);
        self.sessions.digest(&mut digest);
        self.members.digest(&mut digest);
        self.auth.digest(&mut digest);
        self.uploads.digest(&mut digest);
        self.alarms.digest(&mut digest);
        digest.finish()
    }
}

/// The result of a command in the released type.
pub(crate) fn released_result(verdict: Verdict) -> Applied {
    verdict.unwrap_or(Applied::Rejected(Rejection::LevelTooLow))
}

/// Carries out an action.
fn execute_action(
    keyspace: &mut Keyspace,
    level: &mut FeatureLevel,
    seed: LeaseSeed,
    action: &Action,
    live_bytes_max: u64,
) -> Applied {
    match action {
        Action::RaiseLevel(raised) => {
            if *level < FeatureLevel::HISTORY && *raised >= FeatureLevel::HISTORY {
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
            *level = (*level).max(*raised);
            Applied::Recorded
        }
        _ if *level < action.level() => Applied::Rejected(Rejection::LevelTooLow),
        Action::Txn(txn) => keyspace.transact(seed, txn, live_bytes_max),
        Action::Grant(id, ttl) => keyspace.grant(seed, *id, *ttl),
        Action::Revoke(id) => keyspace.revoke(*id),
        Action::Expire(grant) => {
            let applied = keyspace.expire(*grant);
            keyspace.counts.leases_mut().expired +=
                u64::from(matches!(applied, Applied::Revoked { .. }));
            applied
        }
        Action::Compact(revision) => compact(keyspace, HistoryStart::at(*revision)),
        Action::CompactThrough(revision) => compact(keyspace, HistoryStart::after(*revision)),
        Action::MarkMinute(minute) => {
            keyspace.mark_minute(keyspace.next_revision(), *minute);
            Applied::Recorded
        }
    }
}

/// Executes a command of version 3.
fn execute_extension(
    (keyspace, members, auth, alarms): (
        &mut Keyspace,
        &mut MemberTable,
        &mut Arc<Auth>,
        &mut Alarms,
    ),
    (index, level): (u64, FeatureLevel),
    extension: &Extension,
    live_bytes_max: u64,
) -> Verdict {
    match extension {
        Extension::Txn(txn) => return Ok(keyspace.transact_nested(txn, level, live_bytes_max)),
        Extension::Compact(revision) => return Ok(compact_strictly(keyspace, *revision)),
        Extension::CheckpointLeases(it) => keyspace.leases_mut().apply_checkpoint(it),
        Extension::SetClientUrls(member, urls) => members.set(member, urls.clone().into()),
        Extension::SetAttributes(member, attributes) => members.set(member, attributes.clone()),
        Extension::Auth(change) => Arc::make_mut(auth).apply(index, change)?,
        Extension::RaiseAlarm(alarm) => alarms.raise(*alarm),
        Extension::ClearAlarm(alarm) => alarms.clear(*alarm),
        // The caller stores parts, and executes the transactions that are complete.
        Extension::UploadPart(_) | Extension::LargeTxn(_) => {}
    }
    Ok(Applied::Recorded)
}

pub(super) fn compact_strictly(keyspace: &mut Keyspace, revision: Revision) -> Applied {
    if let Some(last) = keyspace.last_compaction().filter(|last| revision <= *last) {
        return Applied::Rejected(Rejection::Compacted { revision, oldest: Revision(last.0 + 1) });
    }
    if let Some(history) = keyspace.history_mut().filter(|_| revision <= FIRST_REVISION) {
        history.note_empty_compaction(revision);
    }
    compact(keyspace, HistoryStart::at(revision))
}

fn compact(keyspace: &mut Keyspace, start: HistoryStart) -> Applied {
    let compacted = keyspace.check_reached(start.compacted).and_then(|()| {
        let history = keyspace.history_mut().ok_or(Rejection::LevelTooLow)?;
        history.compact(start);
        Ok(history.start().compacted)
    });
    compacted.map_or_else(Applied::Rejected, Applied::Compacted)
}
