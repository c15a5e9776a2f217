//! The users and roles of a store.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::caller::{Caller, TokenDigest};
use super::change::{PasswordHash, ROOT};
use super::error::AuthError;
use super::permission::{Permission, PermissionKind};
use super::spans::Spans;
use crate::store::digest::Digest;

/// A further token of a user ends the oldest one. Shared and private tokens count separately.
pub const TOKENS_PER_USER_MAX: usize = 256;

/// An upper bound of a snapshot record without its lists: a name, a hash and some numbers.
const RECORD_BYTES: u64 = 384;

/// Users, roles, and whether they are enforced. A clone takes constant time.
///
/// Invariant: `logins` and `tokens` contain exactly the passwords and tokens of `users`. Only
/// `insert_user` and `remove_user` change the three.
#[derive(Clone, Debug, Default)]
pub struct Auth {
    pub(super) is_enabled: bool,
    /// The number of changes that etcd counts in its auth revision.
    pub(super) changes: u64,
    pub(super) users: OrdMap<Arc<str>, Arc<User>>,
    pub(super) roles: OrdMap<Arc<str>, Arc<Role>>,
    /// An upper bound of the size of the snapshot records of users and roles, without tokens.
    bytes: u64,
    logins: OrdMap<u64, Arc<str>>,
    tokens: OrdMap<TokenDigest, Arc<str>>,
}

/// A user. Its fields are part of the snapshot format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub(super) name: Arc<str>,
    /// The index of the entry that added it. A later user with the same name has another.
    pub(super) id: u64,
    pub(super) password: Password,
    pub(super) roles: BTreeSet<String>,
    /// The tokens that several logins may share, oldest first.
    pub(super) tokens: VecDeque<TokenDigest>,
    /// The tokens that belong to one login each, oldest first. They follow the other fields in a
    /// snapshot, if there are any.
    #[serde(skip)]
    pub(in crate::store) private_tokens: VecDeque<TokenDigest>,
}

/// The password of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Password {
    /// The user was added without a password, and cannot get one.
    Never,
    /// The password was removed.
    Removed,
    /// The index of the entry that set the password, and its hash.
    Set(u64, PasswordHash),
}

/// A role. `readable` and `writable` follow from `permissions`, and are never changed.
#[derive(Debug)]
pub(super) struct Role {
    pub(super) permissions: Vec<Permission>,
    pub(super) readable: Spans,
    pub(super) writable: Spans,
}

impl Role {
    pub(super) fn new(permissions: Vec<Permission>) -> Role {
        let without = |kind| {
            Spans::union(permissions.iter().filter(|it| it.kind() != kind).map(Permission::keys))
        };
        let (readable, writable) = (without(PermissionKind::Write), without(PermissionKind::Read));
        Role { permissions, readable, writable }
    }

    fn bytes(&self) -> u64 {
        RECORD_BYTES + self.permissions.iter().map(Permission::bytes).sum::<usize>() as u64
    }
}

impl User {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its password.
    #[must_use]
    pub fn password(&self) -> &Password {
        &self.password
    }

    /// The names of its roles, in ascending order.
    pub fn roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(String::as_str)
    }

    /// Whether the user has the role `root`.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.roles.contains(ROOT)
    }

    /// Whether this token belongs to one login of the user.
    #[must_use]
    pub fn has_private_token(&self, digest: TokenDigest) -> bool {
        self.private_tokens.contains(&digest)
    }

    pub(super) fn drop_tokens(&mut self) {
        self.tokens.clear();
        self.private_tokens.clear();
    }

    fn all_tokens(&self) -> impl Iterator<Item = &TokenDigest> {
        self.tokens.iter().chain(&self.private_tokens)
    }

    /// Whether a further shared token would displace the oldest one.
    #[must_use]
    pub fn is_at_token_limit(&self) -> bool {
        self.tokens.len() >= TOKENS_PER_USER_MAX
    }

    fn bytes(&self) -> u64 {
        RECORD_BYTES + self.roles.iter().map(|role| role.len() as u64 + 2).sum::<u64>()
    }
}

impl Auth {
    /// Whether permissions are enforced.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// etcd's auth revision. It does not change with every change of what is permitted.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.changes.saturating_add(1)
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values().map(Arc::as_ref)
    }

    /// The user with this name.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(Arc::as_ref)
    }

    /// All roles with their permissions, by name.
    pub fn roles(&self) -> impl Iterator<Item = (&str, &[Permission])> {
        self.roles.iter().map(|(name, role)| (&**name, role.permissions.as_slice()))
    }

    /// The permissions of a role, by their first key.
    #[must_use]
    pub fn permissions(&self, role: &str) -> Option<&[Permission]> {
        self.roles.get(role).map(|role| role.permissions.as_slice())
    }

    /// The user as which a client acts.
    ///
    /// # Errors
    /// The caller is no user.
    pub fn user_of(&self, caller: &Caller) -> Result<&User, AuthError> {
        let (name, error) = match caller {
            Caller::Anonymous | Caller::Server => (None, AuthError::LoginRequired),
            Caller::Certificate(name) => (Some(name), AuthError::UnknownCertificateUser),
            Caller::Token(digest) => (self.tokens.get(digest), AuthError::InvalidLogin),
            Caller::Login(index) => (self.logins.get(index), AuthError::InvalidLogin),
        };
        name.and_then(|name| self.user(name)).ok_or(error)
    }

    /// The name by which a caller is known. A certificate has one even if no user has that name.
    pub fn name_of(&self, caller: &Caller) -> Option<Arc<str>> {
        match caller {
            Caller::Certificate(name) => Some(Arc::clone(name)),
            other => self.user_of(other).ok().map(|user| Arc::clone(&user.name)),
        }
    }

    /// Adds a user, or replaces the one with the same name.
    pub(in crate::store) fn insert_user(&mut self, user: User) {
        self.remove_user(&user.name);
        self.bytes += user.bytes();
        if let Password::Set(index, _) = user.password {
            self.logins.insert(index, Arc::clone(&user.name));
        }
        for digest in user.all_tokens() {
            self.tokens.insert(*digest, Arc::clone(&user.name));
        }
        self.users.insert(Arc::clone(&user.name), Arc::new(user));
    }

    /// Adds a user without tokens.
    pub(in crate::store) fn import_user(
        &mut self,
        name: &str,
        id: u64,
        password: Password,
        roles: Vec<String>,
    ) {
        let (roles, (tokens, private_tokens)) = (roles.into_iter().collect(), Default::default());
        self.insert_user(User { name: name.into(), id, password, roles, tokens, private_tokens });
    }

    pub(super) fn remove_user(&mut self, name: &str) {
        let Some(user) = self.users.remove(name) else { return };
        self.bytes -= user.bytes();
        if let Password::Set(index, _) = user.password {
            self.logins.remove(&index);
        }
        for digest in user.all_tokens() {
            self.tokens.remove(digest);
        }
    }

    /// Adds a role, or replaces the one with the same name.
    pub(in crate::store) fn insert_role(&mut self, name: &str, permissions: Vec<Permission>) {
        let role = Role::new(permissions);
        self.bytes += role.bytes();
        self.bytes -= self.roles.insert(name.into(), Arc::new(role)).map_or(0, |old| old.bytes());
    }

    /// Deletes a role, and takes it from all users. Returns false if there is no such role.
    pub(super) fn remove_role(&mut self, role: &str) -> bool {
        let Some(removed) = self.roles.remove(role) else { return false };
        self.bytes -= removed.bytes();
        let holders = self.users().filter(|user| user.roles.contains(role));
        for name in holders.map(|user| Arc::clone(&user.name)).collect::<Vec<_>>() {
            if let Some(user) = self.users.get_mut(&name).map(Arc::make_mut) {
                self.bytes -= user.bytes();
                user.roles.remove(role);
                self.bytes += user.bytes();
            }
        }
        true
    }

    /// The tokens that only one of the two states has, and whether that is `later`.
    #[cfg(feature = "server")]
    pub(crate) fn token_changes(&self, later: &Auth) -> impl Iterator<Item = (TokenDigest, bool)> {
        use imbl::ordmap::DiffItem;

        self.tokens.diff(&later.tokens).filter_map(|change| match change {
            DiffItem::Add(digest, _) => Some((*digest, true)),
            DiffItem::Remove(digest, _) => Some((*digest, false)),
            DiffItem::Update { .. } => None,
        })
    }

    /// Ends all tokens.
    pub(in crate::store) fn drop_tokens(&mut self) {
        let names: BTreeSet<Arc<str>> =
            std::mem::take(&mut self.tokens).values().cloned().collect();
        for name in names {
            if let Some(user) = self.users.get_mut(&name) {
                Arc::make_mut(user).drop_tokens();
            }
        }
    }

    /// What a snapshot records in addition to users and roles, unless nothing has ever changed.
    pub(in crate::store) fn head(&self) -> Option<(bool, u64)> {
        (self.changes > 0).then_some((self.is_enabled, self.changes))
    }

    pub(in crate::store) fn restore_head(&mut self, (is_enabled, changes): (bool, u64)) {
        (self.is_enabled, self.changes) = (is_enabled, changes);
    }

    /// An upper bound of the size of its snapshot records.
    pub(in crate::store) fn records_bytes_max(&self) -> u64 {
        let tokens = (self.tokens.len() * size_of::<TokenDigest>()) as u64;
        self.head().map_or(0, |_| RECORD_BYTES + self.bytes + tokens)
    }

    /// Adds nothing while nothing has ever changed, so that the digests of earlier states hold.
    pub(in crate::store) fn digest(&self, digest: &mut Digest) {
        if self.head().is_none() && self.users.is_empty() && self.roles.is_empty() {
            return;
        }
        digest.encoded(&(self.is_enabled, self.changes, self.roles.len() as u64));
        self.roles().for_each(|role| digest.encoded(&role));
        self.users().for_each(|user| match user.private_tokens.is_empty() {
            true => digest.encoded(user),
            false => digest.encoded(&(user, &user.private_tokens)),
        });
    }
}
