//! Generates callers, changes of users and roles, and commands. Names and keys are few, so that
//! permissions often cover only a part of a request.

use std::time::Duration;

use bytes::Bytes;
use kvstore::store::auth::{
    AuthChange, Caller, PasswordHash, Permission, PermissionKind, ROOT, TokenDigest,
};
use kvstore::store::command::Command;
use kvstore::store::nested::{self, Block, NestedTxn, SignedOperand, Step};
use kvstore::store::txn::{Comparison, Operand, Relation, Transaction, TxnOperation};
use kvstore::store::{
    Action, Condition, Content, Extension, FeatureLevel, Fence, Keys, LeaseId, Operation, Order,
    SessionTag, SetLease, Ttl,
};
use wal::sim_disk::Random;

use crate::check::auth::marked_value;
use crate::rng::RandomExt;
use model::StoreModel;

pub(super) const USERS: [&str; 3] = ["ann", "bob", "cy"];
const ROLES: [&str; 3] = ["r0", "r1", "r2"];

/// No other client writes keys with this prefix on purpose, and the linearizable history does not
/// cover them.
const PREFIX: &str = "u";
const KEYS: u64 = 4;

/// The ids of the users' leases, which no holder requests.
const LEASES: [u64; 2] = [77_001, 77_002];

pub(super) struct Draw<'a> {
    pub(super) rng: &'a mut Random,
    pub(super) model: &'a StoreModel,
    /// The number of the request.
    pub(super) number: u64,
}

fn key(number: u64) -> Bytes {
    format!("{PREFIX}{number}").into()
}

fn hash() -> Option<PasswordHash> {
    Some(PasswordHash("hash".into()))
}

impl Draw<'_> {
    /// A credential of this user, which a recent change may have ended.
    pub(super) fn caller(&mut self, name: &str) -> Caller {
        let versions = &self.model.auth.versions;
        let age = self.rng.pick(&[0, 0, 0, 0, 1, 3]).min(versions.len() - 1);
        let user = versions[versions.len() - 1 - age].1.users.get(name);
        let credential = match self.rng.below(20) {
            0 => Some(Caller::Anonymous),
            1..=6 => user.and_then(|user| user.login).map(Caller::Login),
            7..=13 => user.and_then(|user| user.tokens.last().copied()).map(Caller::Token),
            _ => None,
        };
        credential.unwrap_or_else(|| Caller::certificate(name))
    }

    /// The changes that lead from no users to enabled auth.
    pub(super) fn setup(&mut self) -> Vec<AuthChange> {
        let mut changes = vec![
            AuthChange::AddUser(ROOT.into(), None),
            AuthChange::GrantRole(ROOT.into(), ROOT.into()),
        ];
        for (user, role) in USERS.into_iter().zip(ROLES) {
            changes.extend([
                AuthChange::AddUser(user.into(), hash()),
                AuthChange::AddRole(role.into()),
                AuthChange::GrantPermission(role.into(), self.permission()),
                AuthChange::GrantRole(user.into(), role.into()),
            ]);
        }
        changes.push(AuthChange::Enable);
        changes
    }

    pub(super) fn change(&mut self) -> AuthChange {
        let users = self.model.auth.latest();
        let (user, role) = (self.rng.pick(&USERS).to_owned(), self.rng.pick(&ROLES).to_owned());
        let login = users.users.get(&user).and_then(|user| user.login);
        let granted: Vec<_> = users.roles.get(&role).into_iter().flatten().collect();
        match self.rng.below(40) {
            0..=19 if !users.is_enabled => AuthChange::Enable,
            _ if !users.users.contains_key(&user) => {
                AuthChange::AddUser(user, hash().filter(|_| self.rng.permille(800)))
            }
            _ if !users.roles.contains_key(&role) => AuthChange::AddRole(role),
            _ if users.is_enabled && self.rng.permille(250) => {
                self.token_change(login.unwrap_or(0))
            }
            0 => AuthChange::Disable,
            1..=2 => AuthChange::DeleteUser(user),
            3 => AuthChange::DeleteRole(role),
            4 if users.is_enabled => AuthChange::DeleteUser(ROOT.into()),
            5..=7 => AuthChange::SetPassword(user, hash().filter(|_| self.rng.permille(800))),
            8..=13 => self.token_change(login.unwrap_or(0)),
            14 => AuthChange::GrantRole(user, ROOT.into()),
            15..=17 => AuthChange::RevokeRole(user, ROOT.into()),
            18..=20 => AuthChange::RevokeRole(user, role),
            21..=27 => AuthChange::GrantRole(user, role),
            _ if granted.len() > self.rng.place(4) => {
                let ((key, end), _) = self.rng.pick(&granted);
                AuthChange::RevokePermission(role, key.clone(), end.clone())
            }
            _ => AuthChange::GrantPermission(role, self.permission()),
        }
    }

    /// A login or a logout. The token of a logout may be a shared one, which must stay valid.
    fn token_change(&mut self, login: u64) -> AuthChange {
        let users = self.model.auth.latest().users.values();
        let latest = Vec::from_iter(users.filter_map(|user| user.tokens.last().copied()));
        let new = TokenDigest(u128::from(self.number).to_le_bytes());
        match self.rng.below(5) {
            _ if self.model.bounds().level < FeatureLevel::FENCES => {
                AuthChange::AddToken(login, new)
            }
            0 | 1 if !latest.is_empty() => AuthChange::RemovePrivateToken(self.rng.pick(&latest)),
            2 => AuthChange::AddToken(login, new),
            _ => AuthChange::AddPrivateToken(login, new),
        }
    }

    fn permission(&mut self) -> Permission {
        use PermissionKind::{Read, ReadWrite, Write};
        let kind = self.rng.pick(&[Read, Write, ReadWrite, ReadWrite]);
        let keys = match self.rng.below(6) {
            0 => Keys::Key(self.key()),
            1 => Keys::Range(self.key(), None),
            _ => self.range(),
        };
        Permission::new(kind, &keys)
    }

    fn key(&mut self) -> Bytes {
        key(self.rng.below(KEYS))
    }

    fn range(&mut self) -> Keys {
        let first = self.rng.below(KEYS);
        match self.rng.below(6) {
            0 => Keys::Prefix(PREFIX.into()),
            1 => Keys::Prefix(key(first)),
            _ => Keys::Range(key(first), Some(key(self.rng.between(first + 1, KEYS)))),
        }
    }

    pub(super) fn keys(&mut self) -> Keys {
        if self.rng.permille(600) { Keys::Key(self.key()) } else { self.range() }
    }

    pub(super) fn lease(&mut self) -> LeaseId {
        LeaseId::new(self.rng.pick(&LEASES)).expect("it is a valid id")
    }

    pub(super) fn command(&mut self, session: Option<SessionTag>) -> Bytes {
        let (key, value, lease) = (self.key(), marked_value(self.number), self.lease());
        let condition = self.rng.pick(&[Condition::None, Condition::None, Condition::Absent]);
        let operation = match self.rng.below(12) {
            0 | 1 if !self.model.leases.live.contains_key(&lease) => {
                let ttl = Ttl::at_least(Duration::from_secs(2)).expect("it is not zero");
                return Action::Grant(Some(lease), ttl).to_bytes(session);
            }
            0 if self.model.bounds().level >= FeatureLevel::FENCES && self.rng.permille(500) => {
                let fences = vec![Fence::new(&key, self.model.bounds().current)];
                return Action::FencedRevoke(lease, fences).to_bytes(session);
            }
            0 => return Action::Revoke(lease).to_bytes(session),
            1..=4 => return Action::Txn(self.txn(lease)).to_bytes(session),
            5..=7 => return Extension::Txn(self.nested_txn(lease)).to_bytes(session),
            8 if self.rng.permille(500) => Operation::DeletePrefix { prefix: &key },
            8 => Operation::Delete { key: &key, condition: Condition::None },
            _ => Operation::Set { key: &key, value: &value, condition },
        };
        Command { session, operation }.to_bytes()
    }

    fn txn(&mut self, lease: LeaseId) -> Transaction {
        let lease = self.rng.pick(&[SetLease::None, SetLease::Existing(lease)]);
        let set = TxnOperation::Set { key: self.key(), value: marked_value(self.number), lease };
        let mut txn = Transaction { then: vec![set], ..Transaction::default() };
        let (keys, order, content) = (self.keys(), Order::Ascending, Content::KeysAndValues);
        match self.rng.below(5) {
            0 => {
                let (relation, operand) = (Relation::Greater, Operand::Version(0));
                txn.comparisons.push(Comparison { keys, relation, operand });
            }
            1 => txn.otherwise.push(TxnOperation::Get { keys, order, content, limit: None }),
            2 => txn.otherwise.push(TxnOperation::Delete(keys)),
            _ => {}
        }
        txn
    }

    /// A put, and a block that needs another permission in its condition or in one of its branches.
    fn nested_txn(&mut self, lease: LeaseId) -> NestedTxn {
        let lease = self.rng.pick(&[SetLease::None, SetLease::None, SetLease::Existing(lease)]);
        let put = Step::Put { key: self.key(), value: Some(marked_value(self.number)), lease };
        let (keys, mut inner, mut txn) = (self.keys(), Block::default(), NestedTxn::default());
        let is_delete = match self.rng.below(3) {
            0 => {
                let (relation, target) = (Relation::Greater, SignedOperand::Version(0));
                inner.conditions.push(nested::Condition { keys, relation, operand: target });
                false
            }
            1 => {
                inner.otherwise.push(Step::Get { keys, revision: 0 });
                false
            }
            _ => {
                inner.then.push(Step::Delete(keys));
                true
            }
        };
        let inner = txn.nest(inner);
        txn.root.then.push(put);
        // One branch must not both put and delete a key.
        if is_delete { &mut txn.root.otherwise } else { &mut txn.root.then }.push(inner);
        txn
    }
}
