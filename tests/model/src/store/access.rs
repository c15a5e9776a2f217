//! Authorization in the model: which rights a command needs, who had them after each entry, and who
//! owns each session.

use std::collections::BTreeMap;

use bytes::Bytes;
use kvstore::store::auth::{AuthChange, AuthError, Caller, PermissionKind, Privilege, ROOT};
use kvstore::store::command::{EncodedBody, EncodedCommand};
use kvstore::store::nested::{Block, NestedTxn, Step};
use kvstore::store::txn::{Transaction, TxnOperation};
use kvstore::store::{
    Action, Applied, Condition, Extension, Keys, LeaseId, Operation, Outcome, Refusal, SessionId,
    SessionTag, SetLease,
};
use raft::node::Index;

use super::users::{User, Users};
use super::{ALL_KEYS, StoreModel, Verdict, refusal_of};

const VERDICT: &str = "a command has the model's verdict";
/// The invariant that applying a denied write would break.
pub const DENIED_STAYS: &str = "a denied write is never applied";
const ONE_OWNER: &str = "a session has one owner";

/// The model does not tell which privilege is missing.
const DENIED: AuthError = AuthError::PermissionDenied(Privilege::Root);

/// Something that a request needs in addition to a valid identity.
#[derive(Clone, Debug)]
pub enum Right {
    /// To have the role `root`.
    Root,
    /// To be a member, which no user is.
    Server,
    /// To read these keys.
    Read(Keys),
    /// To write these keys.
    Write(Keys),
    /// To read the keys of one lease, or of all leases.
    ReadLeased(Option<LeaseId>),
    /// To write the keys of this lease.
    WriteLeased(LeaseId),
    /// To see the user of this name.
    ShowUser(String),
}

/// The verdict that is due, after the invariant that another verdict would break.
type Due = (&'static str, Verdict);

#[derive(Debug)]
pub struct ModelAuth {
    /// The users and roles after each entry that changed them, starting at index 0.
    pub versions: Vec<(Index, Users)>,
    /// The id of the user that owns each session, or `None` for the members.
    owners: BTreeMap<SessionId, Option<u64>>,
    /// The requests whose first entry failed.
    errors: BTreeMap<(SessionId, u64), AuthError>,
    /// The tag of the last forwarded command that its session accepted.
    pub forwarded: Option<SessionTag>,
}

impl Default for ModelAuth {
    fn default() -> ModelAuth {
        let versions = vec![(Index(0), Users::default())];
        let (owners, errors, forwarded) = Default::default();
        ModelAuth { versions, owners, errors, forwarded }
    }
}

impl ModelAuth {
    /// The users and roles after the entry at `index`, and the entry that last changed them.
    pub fn at(&self, index: Index) -> &(Index, Users) {
        &self.versions[self.versions.partition_point(|(from, _)| *from <= index) - 1]
    }

    pub fn latest(&self) -> &Users {
        &self.at(Index(u64::MAX)).1
    }
}

impl StoreModel {
    /// Whether a caller has all of these rights after the entry at `index`.
    pub fn authorize(
        &self,
        index: Index,
        caller: &Caller,
        rights: &[Right],
    ) -> Result<(), AuthError> {
        let users = &self.auth.at(index).1;
        let Some(user) = users.identify(caller)? else { return Ok(()) };
        let has = |right| self.has_right((index, users), user, right);
        if rights.iter().all(has) { Ok(()) } else { Err(DENIED) }
    }

    /// `since`, and the index of each later command.
    pub fn states_since(&self, since: Index) -> impl Iterator<Item = Index> {
        let later = &self.timeline[self.timeline.partition_point(|(index, _)| *index <= since)..];
        std::iter::once(since).chain(later.iter().map(|(index, _)| *index))
    }

    fn has_right(
        &self,
        (index, users): (Index, &Users),
        (name, user): (&String, &User),
        right: &Right,
    ) -> bool {
        let covers_leased = |kind, id: Option<LeaseId>| {
            let all = ALL_KEYS;
            self.range(&all, self.bounds_at(index).current)
                .filter(|it| it.lease.is_some() && (id.is_none() || it.lease == id))
                .all(|it| users.covers(user, kind, &Keys::Key(it.key.clone())))
        };
        match right {
            Right::Server => false,
            _ if user.roles.contains(ROOT) => true,
            Right::Root => false,
            Right::Read(keys) => users.covers(user, PermissionKind::Read, keys),
            Right::Write(keys) => users.covers(user, PermissionKind::Write, keys),
            Right::ReadLeased(id) => covers_leased(PermissionKind::Read, *id),
            Right::WriteLeased(id) => covers_leased(PermissionKind::Write, Some(*id)),
            Right::ShowUser(shown) => shown == name,
        }
    }

    /// Applies a command if its caller and its session allow that.
    pub(super) fn decide(&mut self, command: &EncodedCommand<'_>, got: Verdict) -> Due {
        use Refusal::{Full, SequenceReused};
        let denial = self.denial_of(command);
        if let Some(due) = self.check_owner(command, denial, got) {
            return due;
        }
        // No simulated client uses a sequence for two requests.
        let refusal = got.ok().and_then(refusal_of);
        if refusal.is_some_and(|it| !matches!(it, Full { .. } | SequenceReused { .. })) {
            return ("a session knows what is open", got);
        }
        if command.is_forwarded() {
            self.auth.forwarded = command.session;
        }
        let name = command.session.map(|tag| (tag.session, tag.sequence));
        if let Some(error) = name.and_then(|name| self.auth.errors.get(&name)).copied() {
            let is_permitted_now = error == DENIED && denial.is_none();
            self.coverage.add_if("auth_denial_repeated_after_a_grant", is_permitted_now);
            return (DENIED_STAYS, Err(error));
        }
        if name.is_none_or(|name| !self.requests.contains_key(&name))
            && let Some(error) = denial.or_else(|| self.change_users(&command.body).err())
        {
            self.coverage.add_if("auth_command_denied", denial.is_some());
            self.coverage.add_if("auth_change_refused", denial.is_none());
            self.auth.errors.extend(name.map(|name| (name, error)));
            return (VERDICT, Err(error));
        }
        let (invariant, applied) = self.answer(command, got.ok());
        (if got.is_ok() { invariant } else { VERDICT }, Ok(applied))
    }

    fn denial_of(&self, command: &EncodedCommand<'_>) -> Option<AuthError> {
        if !self.auth.latest().is_enabled {
            return None;
        }
        let reads = command.envelope.as_ref().map_or(&[][..], |it| &it.reads);
        self.authorize(Index(self.index), caller_of(command), &rights_of(&command.body, reads)?)
            .err()
    }

    /// The verdict on a command that must not reach its session.
    fn check_owner(
        &mut self,
        command: &EncodedCommand<'_>,
        denial: Option<AuthError>,
        got: Verdict,
    ) -> Option<Due> {
        let (tag, users) = (command.session?, self.auth.latest());
        let (name, is_enabled) = ((tag.session, tag.sequence), users.is_enabled);
        let first = self.requests.get(&name).map(|first| first.applied);
        let owner = match users.identify(caller_of(command)) {
            _ if command.is_forwarded() => None,
            _ if !is_enabled => return None,
            Ok(user) => user.map(|(_, user)| user.id),
            Err(error) => {
                // The store may have dropped the result of the first attempt.
                let is_retry = first.is_some() || self.auth.errors.contains_key(&name);
                let knows_it = is_retry && got == Err(AuthError::RetryDenied);
                return Some((VERDICT, if knows_it { got } else { Err(error) }));
            }
        };
        let refusal = got.ok().and_then(refusal_of);
        let has_expired = matches!(refusal, Some(Refusal::SessionExpired { .. }));
        let current = self.auth.owners.get(&tag.session).copied();
        if is_enabled && current.is_some_and(|current| current != owner) {
            self.coverage.add_if("auth_session_of_a_member_named", current == Some(None));
            self.coverage.add_if("auth_session_of_a_user_named", current != Some(None));
            let expired = Refusal::SessionExpired { evicted_start_max: tag.session.start };
            let due = if has_expired { got } else { Ok(self.reply(Outcome::Refused(expired))) };
            return Some((ONE_OWNER, due));
        }
        let reads_results = matches!(first, Some(Applied::Txn(_))) && refusal.is_none();
        if denial.is_some() && owner.is_some() && reads_results {
            return Some((VERDICT, Err(AuthError::RetryDenied)));
        }
        if !has_expired && !matches!(refusal, Some(Refusal::SessionStart { .. })) {
            self.auth.owners.entry(tag.session).or_insert(owner);
        }
        None
    }

    fn change_users(&mut self, body: &EncodedBody<'_>) -> Result<(), AuthError> {
        let EncodedBody::Extension(extension) = body else { return Ok(()) };
        let Extension::Auth(change) = &**extension else { return Ok(()) };
        let users = self.auth.latest().clone().after(self.index, change)?;
        if users != *self.auth.latest() {
            self.coverage.add_change(change);
            self.auth.versions.push((Index(self.index), users));
        }
        Ok(())
    }
}

/// The verdict without the privilege that a denial names.
pub(super) fn without_privilege(verdict: Verdict) -> Verdict {
    verdict.map_err(|it| if matches!(it, AuthError::PermissionDenied(_)) { DENIED } else { it })
}

fn caller_of<'a>(command: &'a EncodedCommand<'_>) -> &'a Caller {
    static ANONYMOUS: Caller = Caller::Anonymous;
    command.envelope.as_ref().map_or(&ANONYMOUS, |envelope| &envelope.caller)
}

/// What a command needs whose response contains the keys `reads`. It is `None` for the commands
/// that only a leader can propose.
pub fn rights_of(body: &EncodedBody<'_>, reads: &[Keys]) -> Option<Vec<Right>> {
    let owned = Bytes::copy_from_slice;
    let mut rights: Vec<Right> = reads.iter().cloned().map(Right::Read).collect();
    match body {
        EncodedBody::Operation(
            Operation::Set { key, condition, .. } | Operation::Delete { key, condition },
        ) => {
            rights.push(Right::Write(Keys::Key(owned(key))));
            if *condition != Condition::None {
                rights.push(Right::Read(Keys::Key(owned(key))));
            }
        }
        EncodedBody::Operation(Operation::DeletePrefix { prefix }) => {
            rights.push(Right::Write(Keys::Prefix(owned(prefix))));
        }
        EncodedBody::Action(action) => match &**action {
            Action::Txn(txn) => add_txn(txn, &mut rights),
            Action::Grant(..) => {}
            Action::Revoke(id) => rights.push(Right::WriteLeased(*id)),
            Action::FencedRevoke(id, fences) => {
                rights.extend(fences.iter().map(|it| Right::Read(Keys::Key(it.key.clone()))));
                rights.push(Right::WriteLeased(*id));
            }
            Action::Compact(_) | Action::FencedCompact(..) => rights.push(Right::Root),
            _ => return None,
        },
        EncodedBody::Extension(extension) => match &**extension {
            Extension::Txn(txn) => add_block(txn, &txn.root, &mut rights),
            Extension::UploadPart(_) | Extension::LargeTxn(_) => {}
            Extension::Auth(
                AuthChange::AddToken(..)
                | AuthChange::AddPrivateToken(..)
                | AuthChange::RemovePrivateToken(_),
            ) => rights.push(Right::Server),
            Extension::Auth(_)
            | Extension::Compact(_)
            | Extension::Quota(_)
            | Extension::RaiseAlarm(_)
            | Extension::ClearAlarm(_) => rights.push(Right::Root),
            _ => return None,
        },
    }
    Some(rights)
}

fn add_txn(txn: &Transaction, rights: &mut Vec<Right>) {
    rights.extend(txn.comparisons.iter().map(|it| Right::Read(it.keys.clone())));
    rights.extend(txn.fences.iter().map(|it| Right::Read(Keys::Key(it.key.clone()))));
    for operation in txn.then.iter().chain(&txn.otherwise) {
        match operation {
            TxnOperation::Get { keys, .. } => rights.push(Right::Read(keys.clone())),
            TxnOperation::Delete(keys) => rights.push(Right::Write(keys.clone())),
            TxnOperation::Set { key, lease, .. } => {
                rights.push(Right::Write(Keys::Key(key.clone())));
                if let SetLease::Existing(id) = lease {
                    rights.push(Right::WriteLeased(*id));
                }
            }
        }
    }
}

fn add_block(txn: &NestedTxn, block: &Block, rights: &mut Vec<Right>) {
    rights.extend(block.conditions.iter().map(|it| Right::Read(it.keys.clone())));
    for step in block.then.iter().chain(&block.otherwise) {
        match step {
            Step::Get { keys, .. } => rights.push(Right::Read(keys.clone())),
            Step::Delete(keys) => rights.push(Right::Write(keys.clone())),
            Step::Txn(position) => add_block(txn, &txn.nested[*position as usize], rights),
            Step::Put { key, lease, .. } => {
                rights.push(Right::Write(Keys::Key(key.clone())));
                if let SetLease::Existing(id) = lease {
                    rights.push(Right::WriteLeased(*id));
                }
            }
        }
    }
}
