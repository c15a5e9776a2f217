//! Decides whether a caller may make a request. Every request of every front end passes
//! [`authorize`].
//!
//! The matches in this file have no wildcard arms, so a new kind of command does not compile until
//! it has a rule.

use std::ops::Bound;

use super::caller::Caller;
use super::error::{AuthError, Privilege};
use super::spans::{End, Spans, bounds};
use super::state::{Auth, Role, User};
use crate::store::nested::Step;
use crate::store::txn::Transaction;
use crate::store::{
    Class, Compaction, Condition, Dialect, Grant, Keys, LeaseId, Leases, Mutation, SetLease, Txn,
};

/// The maximum number of leases in one response.
pub const LEASE_PAGE_MAX: usize = 1024;

/// What a request does, as far as permissions are concerned.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// Anyone may make it.
    Nothing,
    /// Any user may make it.
    AnyUser,
    /// It needs the role `root`.
    Root,
    /// It reads one key.
    ReadKey(&'a [u8]),
    /// It reads, watches or compares all of these keys.
    Read(&'a [Keys]),
    /// It puts or deletes these keys, without a lease.
    Write(&'a Keys),
    /// It evaluates a transaction, or reads the results of one, without changing anything. The
    /// client names the transaction, so this reads every key in it, even those that it writes.
    Results(&'a Transaction),
    /// It applies a command, and reads the previous values of some keys.
    Command(&'a Mutation<'a>, &'a [Keys]),
    /// It renews a lease.
    RenewLease(LeaseId),
    /// It lists the keys of a lease.
    ListLeaseKeys(LeaseId),
    /// It lists one page of the leases that were granted after this one.
    ListLeases(Option<Grant>),
    /// It reads the roles of this user.
    ShowUser(&'a str),
    /// It reads the permissions of this role.
    ShowRole(&'a str),
}

/// As whom a request was allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal {
    /// No identity was needed, or the caller is a server.
    Unchecked,
    /// The user that the entry at this index has added.
    User(u64),
}

/// Allows a request, or says why not. `auth` and `leases` must belong to the state that the request
/// reads or changes.
///
/// # Errors
/// The caller is no user, or the user's roles do not cover the request.
#[inline]
pub fn authorize(
    auth: &Auth,
    leases: &Leases,
    caller: &Caller,
    need: Need<'_>,
) -> Result<Principal, AuthError> {
    if auth.is_enabled { enforce(auth, leases, caller, need) } else { Ok(Principal::Unchecked) }
}

fn enforce(
    auth: &Auth,
    leases: &Leases,
    caller: &Caller,
    need: Need<'_>,
) -> Result<Principal, AuthError> {
    let is_open = match need {
        Need::Command(mutation, _) => mutation.class() == Class::Maintenance,
        other => matches!(other, Need::Nothing),
    };
    if is_open || *caller == Caller::Server {
        return Ok(Principal::Unchecked);
    }
    let user = auth.user_of(caller)?;
    let rights = Rights { auth, leases, user, is_root: user.is_root() };
    rights.check(need).map(|()| Principal::User(user.id)).map_err(AuthError::PermissionDenied)
}

/// The keys that a role may read, or those that it may write.
type Direction = fn(&Role) -> &Spans;
const READ: Direction = |role| &role.readable;
const WRITE: Direction = |role| &role.writable;

/// The union of the permissions of one user.
struct Rights<'a> {
    auth: &'a Auth,
    leases: &'a Leases,
    user: &'a User,
    is_root: bool,
}

fn require(holds: bool, privilege: Privilege) -> Result<(), Privilege> {
    if holds { Ok(()) } else { Err(privilege) }
}

impl Rights<'_> {
    fn check(&self, need: Need<'_>) -> Result<(), Privilege> {
        match need {
            Need::Nothing | Need::AnyUser => Ok(()),
            Need::Root => self.root(),
            Need::ReadKey(key) => self.read_key(key),
            Need::Read(keys) => keys.iter().try_for_each(|keys| self.read(keys)),
            Need::Write(keys) => self.write(keys),
            Need::Results(txn) => self.results(txn),
            Need::Command(mutation, reads) => {
                self.mutation(mutation)?;
                self.check(Need::Read(reads))
            }
            Need::RenewLease(id) => self.write_lease(id),
            Need::ListLeaseKeys(id) => self.read_lease(id),
            Need::ListLeases(after) => {
                let mut page = self.leases.granted_after(after).take(LEASE_PAGE_MAX);
                page.try_for_each(|lease| self.read_lease(lease.grant.id))
            }
            Need::ShowUser(name) if name == self.user.name() => Ok(()),
            Need::ShowRole(name) if self.user.roles.contains(name) => Ok(()),
            Need::ShowUser(_) | Need::ShowRole(_) => self.root(),
        }
    }

    fn mutation(&self, mutation: &Mutation<'_>) -> Result<(), Privilege> {
        match mutation {
            Mutation::Put(key, _, condition) | Mutation::Delete(key, condition) => {
                self.write_key(key)?;
                // A condition tests the key, and its failure reports the key's revisions.
                if *condition == Condition::None { Ok(()) } else { self.read_key(key) }
            }
            Mutation::DeletePrefix(prefix) => self.write(&Keys::Prefix(prefix.to_vec().into())),
            Mutation::Txn(txn) => self.txn(txn),
            Mutation::Grant(..) => Ok(()),
            Mutation::Revoke(id, fences) => {
                fences.iter().try_for_each(|fence| self.read_key(&fence.key))?;
                self.write_lease(*id)
            }
            // Neither reads or changes a key. The store replaces a complete `LargeTxn` with its
            // transaction before it authorizes that.
            Mutation::UploadPart(_) | Mutation::LargeTxn(_) => Ok(()),
            Mutation::Auth(change) if change.is_for_servers() => Err(Privilege::Server),
            Mutation::Compact(_, Compaction::Idempotent | Compaction::Strict, _)
            | Mutation::Auth(_)
            | Mutation::RaiseAlarm(_)
            | Mutation::ClearAlarm(_)
            | Mutation::Quota(_) => self.root(),
            Mutation::Compact(_, Compaction::Through, _)
            | Mutation::Expire(_)
            | Mutation::CheckpointLeases(_)
            | Mutation::RaiseLevel(_)
            | Mutation::SkipTo(_)
            | Mutation::MarkMinute(_)
            | Mutation::SetAttributes(_) => Err(Privilege::Server),
        }
    }

    /// `conditions` and `steps` cover both branches of every block. Sessions keep the privilege
    /// that is missing first, so the order of the checks is part of the replicated state.
    fn txn(&self, Txn { tree, fences, dialect }: &Txn) -> Result<(), Privilege> {
        tree.conditions().try_for_each(|condition| self.read(&condition.keys))?;
        fences.iter().try_for_each(|fence| self.read_key(&fence.key))?;
        let keys = |step: &Step| match step {
            Step::Get { keys, .. } => self.read(keys),
            Step::Put { key, .. } => self.write_key(key),
            Step::Delete(keys) => self.write(keys),
            Step::Txn(_) => Ok(()),
        };
        let lease = |step: &Step| match step {
            Step::Put { lease: SetLease::Existing(id), .. } => self.write_lease(*id),
            Step::Put { lease: SetLease::None | SetLease::Keep | SetLease::New(_), .. }
            | Step::Get { .. }
            | Step::Delete(_)
            | Step::Txn(_) => Ok(()),
        };
        match dialect {
            Dialect::Native => {
                tree.steps().try_for_each(keys)?;
                tree.steps().try_for_each(lease)
            }
            Dialect::Etcd => tree.steps().try_for_each(|it| keys(it).and_then(|()| lease(it))),
        }
    }

    fn results(&self, txn: &Transaction) -> Result<(), Privilege> {
        let Transaction { comparisons, then, otherwise, fences } = txn;
        comparisons.iter().try_for_each(|comparison| self.read(&comparison.keys))?;
        fences.iter().try_for_each(|fence| self.read_key(&fence.key))?;
        then.iter().chain(otherwise).try_for_each(|operation| self.read(&operation.keys()))
    }

    fn root(&self) -> Result<(), Privilege> {
        require(self.is_root, Privilege::Root)
    }

    fn read_key(&self, key: &[u8]) -> Result<(), Privilege> {
        require(self.reach(READ, key).is_some(), Privilege::Read)
    }

    fn write_key(&self, key: &[u8]) -> Result<(), Privilege> {
        require(self.reach(WRITE, key).is_some(), Privilege::Write)
    }

    fn read(&self, keys: &Keys) -> Result<(), Privilege> {
        require(self.covers(READ, keys), Privilege::Read)
    }

    fn write(&self, keys: &Keys) -> Result<(), Privilege> {
        require(self.covers(WRITE, keys), Privilege::Write)
    }

    fn read_lease(&self, id: LeaseId) -> Result<(), Privilege> {
        require(self.covers_lease(READ, id), Privilege::ReadLeaseKeys)
    }

    fn write_lease(&self, id: LeaseId) -> Result<(), Privilege> {
        require(self.covers_lease(WRITE, id), Privilege::WriteLeaseKeys)
    }

    /// The furthest end of a range of one role that contains `key`, if there is such a range.
    fn reach(&self, direction: Direction, key: &[u8]) -> Option<&End> {
        if self.is_root {
            return Some(&End::Unbounded);
        }
        self.spans(direction).filter_map(|spans| spans.around(key)).map(|(_, end)| end).max()
    }

    fn spans(&self, direction: Direction) -> impl Iterator<Item = &Spans> {
        self.user.roles().filter_map(move |name| Some(direction(self.auth.roles.get(name)?)))
    }

    fn covers(&self, direction: Direction, keys: &Keys) -> bool {
        if let Keys::Key(key) = keys {
            return self.reach(direction, key).is_some();
        }
        let (mut from, to) = bounds(keys);
        // As in etcd, an empty or reversed range must lie strictly within one permitted range.
        if let End::Before(to) = &to
            && *to <= from
        {
            let mut around = self.spans(direction).filter_map(|spans| spans.around(&from));
            return self.is_root || around.any(|(start, _)| start < to);
        }
        loop {
            match self.reach(direction, &from) {
                None => return false,
                Some(End::Before(end)) if End::Before(end.clone()) < to => from = end.clone(),
                Some(_) => return true,
            }
        }
    }

    /// Skips the keys within each permitted range, so the time does not grow with their number.
    fn covers_lease(&self, direction: Direction, id: LeaseId) -> bool {
        let mut from = Some(Bound::Unbounded);
        while let Some(key) = from.and_then(|from| self.leases.first_key(id, from)) {
            let Some(end) = self.reach(direction, key) else { return false };
            from = end.rest();
        }
        true
    }
}
