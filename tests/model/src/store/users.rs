//! Users and roles in the model. It has no indexes and merges no ranges: every question is answered
//! by looking at all users or all permissions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvstore::store::Keys;
use kvstore::store::auth::{AuthChange, AuthError, Caller, PermissionKind, ROOT, TokenDigest};

use super::{lowest, selects};

/// The permissions of a role, by their key and range end in etcd's form.
type Permissions = BTreeMap<(Bytes, Bytes), PermissionKind>;

/// A user, without its name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct User {
    /// The index of the entry that added the user.
    pub(super) id: u64,
    can_have_password: bool,
    /// The index of the entry that set the current password.
    pub login: Option<u64>,
    /// The tokens that are valid.
    pub tokens: Vec<TokenDigest>,
    /// All private tokens that the user has had, including those that have ended.
    private_tokens: BTreeSet<TokenDigest>,
    /// The names of its roles.
    pub roles: BTreeSet<String>,
}

/// The users and roles after some entry. Runs stay far below the limits on their number.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Users {
    /// Whether auth is enabled.
    pub is_enabled: bool,
    /// The users, by name.
    pub users: BTreeMap<String, User>,
    /// The permissions of each role, by its name.
    pub roles: BTreeMap<String, Permissions>,
}

fn ensure(holds: bool, error: AuthError) -> Result<(), AuthError> {
    if holds { Ok(()) } else { Err(error) }
}

impl Users {
    /// The state after the change in the entry at `index`.
    pub(super) fn after(mut self, index: u64, change: &AuthChange) -> Result<Users, AuthError> {
        let is_protected = self.is_enabled;
        match change {
            AuthChange::Enable => {
                let root = self.users.get(ROOT).ok_or(AuthError::RootUserMissing)?;
                ensure(root.roles.contains(ROOT), AuthError::RootRoleMissing)?;
                self.is_enabled = true;
            }
            AuthChange::Disable => {
                self.is_enabled = false;
                self.users.values_mut().for_each(|user| user.tokens.clear());
            }
            AuthChange::AddUser(name, hash) => {
                let (can_have_password, login) = (hash.is_some(), hash.as_ref().map(|_| index));
                let user = User { id: index, can_have_password, login, ..User::default() };
                ensure(self.users.insert(name.clone(), user).is_none(), AuthError::UserExists)?;
            }
            AuthChange::DeleteUser(name) => {
                ensure(!is_protected || name != ROOT, AuthError::RootProtected)?;
                self.users.remove(name).ok_or(AuthError::UserNotFound)?;
            }
            AuthChange::SetPassword(name, hash) => {
                let user = self.user_mut(name)?;
                user.login = hash.as_ref().filter(|_| user.can_have_password).map(|_| index);
                user.tokens.clear();
            }
            AuthChange::AddToken(login, digest) | AuthChange::AddPrivateToken(login, digest) => {
                ensure(self.is_enabled, AuthError::NotEnabled)?;
                let user = self.users.values_mut().find(|user| user.login == Some(*login));
                let user = user.ok_or(AuthError::WrongPassword)?;
                user.tokens.push(*digest);
                if matches!(change, AuthChange::AddPrivateToken(..)) {
                    user.private_tokens.insert(*digest);
                }
            }
            AuthChange::RemovePrivateToken(digest) => {
                let holders =
                    self.users.values_mut().filter(|it| it.private_tokens.contains(digest));
                holders.for_each(|user| user.tokens.retain(|token| token != digest));
            }
            AuthChange::GrantRole(name, role) => {
                let exists = role == ROOT || self.roles.contains_key(role);
                self.user_mut(name)?.roles.insert(role.clone());
                ensure(exists, AuthError::RoleNotFound)?;
            }
            AuthChange::RevokeRole(name, role) => {
                ensure(!is_protected || name != ROOT || role != ROOT, AuthError::RootProtected)?;
                ensure(self.user_mut(name)?.roles.remove(role), AuthError::RoleNotGranted)?;
            }
            other => self.change_role(other)?,
        }
        Ok(self)
    }

    fn change_role(&mut self, change: &AuthChange) -> Result<(), AuthError> {
        match change {
            AuthChange::AddRole(role) => {
                let replaced = self.roles.insert(role.clone(), Permissions::new());
                ensure(replaced.is_none(), AuthError::RoleExists)?;
            }
            AuthChange::DeleteRole(role) => {
                ensure(!self.is_enabled || role != ROOT, AuthError::RootProtected)?;
                self.roles.remove(role).ok_or(AuthError::RoleNotFound)?;
                self.users.values_mut().for_each(|user| user.roles.retain(|it| it != role));
            }
            AuthChange::GrantPermission(role, permission) => {
                let (key, end) = permission.etcd_range();
                let role = self.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
                role.insert((key.clone(), end.clone()), permission.kind());
            }
            AuthChange::RevokePermission(role, key, end) => {
                let role = self.roles.get_mut(role).ok_or(AuthError::RoleNotFound)?;
                role.remove(&(key.clone(), end.clone())).ok_or(AuthError::PermissionNotGranted)?;
            }
            other => unreachable!("the model does not have `{other}`"),
        }
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AuthError> {
        self.users.get_mut(name).ok_or(AuthError::UserNotFound)
    }

    /// The user as which a caller acts, or `None` if the caller is not checked.
    pub(super) fn identify(&self, caller: &Caller) -> Result<Option<(&String, &User)>, AuthError> {
        let mut users = self.users.iter();
        let found = match caller {
            _ if !self.is_enabled => return Ok(None),
            Caller::Server => return Ok(None),
            Caller::Certificate(common_name) => users
                .find(|(name, _)| name.as_str() == &**common_name)
                .ok_or(AuthError::UnknownCertificateUser),
            Caller::Token(digest) => {
                users.find(|(_, user)| user.tokens.contains(digest)).ok_or(AuthError::InvalidLogin)
            }
            Caller::Login(index) => {
                users.find(|(_, user)| user.login == Some(*index)).ok_or(AuthError::InvalidLogin)
            }
            _ => Err(AuthError::LoginRequired),
        };
        found.map(Some)
    }

    /// Whether the roles of a user allow `kind` on all of `keys`, which is not an empty range. The
    /// lowest key without a permission is either the first key or directly follows a permission.
    pub(super) fn covers(&self, user: &User, kind: PermissionKind, keys: &Keys) -> bool {
        let roles = user.roles.iter().filter_map(|role| self.roles.get(role));
        let ranges: Vec<Keys> = roles
            .flatten()
            .filter(|(_, granted)| [kind, PermissionKind::ReadWrite].contains(granted))
            .map(|((key, end), _)| match &end[..] {
                [] => Keys::Range(key.clone(), Some([&key[..], &[0]].concat().into())),
                [0] => Keys::Range(key.clone(), None),
                _ => Keys::Range(key.clone(), Some(end.clone())),
            })
            .collect();
        let ends = ranges.iter().filter_map(|range| match range {
            Keys::Range(_, end) => end.as_ref(),
            _ => None,
        });
        let mut candidates = ends.filter(|end| selects(keys, end)).chain([lowest(keys)]);
        candidates.all(|key| ranges.iter().any(|range| selects(range, key)))
    }
}
