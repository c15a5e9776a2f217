//! Applies a change of users and roles. The caller has been authorized.

use std::collections::VecDeque;
use std::sync::Arc;

use super::caller::{Caller, TokenDigest};
use super::change::{AuthChange, PasswordHash, ROOT};
use super::error::{AuthError, AuthLimit};
use super::permission::Permission;
use super::state::{Auth, Password, TOKENS_PER_USER_MAX, User};

// Every server must refuse the same changes, so other limits need another feature level. They are
// chosen so that each list fits one response.

/// The maximum number of users.
pub const USERS_MAX: u32 = 8192;
/// The maximum number of roles.
pub const ROLES_MAX: u32 = 8192;
/// The maximum number of roles of one user.
pub const ROLES_PER_USER_MAX: u32 = 256;
/// The maximum size of the permissions of one role.
pub const ROLE_BYTES_MAX: u32 = 256 << 10;

impl Auth {
    /// Applies the change in the entry at `index`. After an error, nothing has changed.
    pub(in crate::store) fn apply(
        &mut self,
        index: u64,
        change: &AuthChange,
    ) -> Result<(), AuthError> {
        match change {
            // The arms that return are those that etcd does not count in its auth revision.
            AuthChange::Enable => return self.enable(),
            AuthChange::AddToken(login, digest) => {
                return self.add_token(*login, *digest, |user| &mut user.tokens);
            }
            AuthChange::AddPrivateToken(login, digest) => {
                return self.add_token(*login, *digest, |user| &mut user.private_tokens);
            }
            AuthChange::RemovePrivateToken(digest) => return self.remove_private_token(*digest),
            AuthChange::Disable if !self.is_enabled => return Ok(()),
            AuthChange::GrantRole(user, role) if self.has_granted(user, role) => return Ok(()),
            AuthChange::Disable => {
                self.is_enabled = false;
                self.drop_tokens();
            }
            AuthChange::AddUser(name, hash) => self.add_user(index, name, hash.as_ref())?,
            AuthChange::DeleteUser(name) => {
                self.protect_root(name == ROOT)?;
                self.user(name).ok_or(AuthError::UserNotFound)?;
                self.remove_user(name);
            }
            AuthChange::SetPassword(name, hash) => self.update_user(name, |user| {
                if user.password != Password::Never {
                    set_password(user, index, hash.as_ref());
                }
                Ok(())
            })?,
            AuthChange::ResetRoot(hash) => self.update_user(ROOT, |user| {
                set_password(user, index, Some(hash));
                Ok(())
            })?,
            AuthChange::GrantRole(user, role) => self.grant_role(user, role)?,
            AuthChange::RevokeRole(user, role) => {
                self.protect_root(user == ROOT && role == ROOT)?;
                self.update_user(user, |user| {
                    user.roles.remove(role).then_some(()).ok_or(AuthError::RoleNotGranted)
                })?;
            }
            AuthChange::AddRole(name) => self.add_role(name)?,
            AuthChange::DeleteRole(name) => self.delete_role(name)?,
            AuthChange::GrantPermission(role, it) => self.grant_permission(role, it)?,
            AuthChange::RevokePermission(role, key, end) => {
                let mut permissions =
                    self.permissions(role).ok_or(AuthError::RoleNotFound)?.to_vec();
                let position = permissions.iter().position(|it| it.etcd_range() == (key, end));
                permissions.remove(position.ok_or(AuthError::PermissionNotGranted)?);
                self.insert_role(role, permissions);
            }
        }
        self.changes = self.changes.saturating_add(1);
        Ok(())
    }

    fn enable(&mut self) -> Result<(), AuthError> {
        if !self.user(ROOT).ok_or(AuthError::RootUserMissing)?.is_root() {
            return Err(AuthError::RootRoleMissing);
        }
        self.is_enabled = true;
        Ok(())
    }

    fn protect_root(&self, affects_root: bool) -> Result<(), AuthError> {
        if self.is_enabled && affects_root { Err(AuthError::RootProtected) } else { Ok(()) }
    }

    fn has_granted(&self, user: &str, role: &str) -> bool {
        self.user(user).is_some_and(|user| user.roles.contains(role))
    }

    fn update_user(
        &mut self,
        name: &str,
        update: impl FnOnce(&mut User) -> Result<(), AuthError>,
    ) -> Result<(), AuthError> {
        let mut user = self.user(name).ok_or(AuthError::UserNotFound)?.clone();
        update(&mut user)?;
        self.insert_user(user);
        Ok(())
    }

    fn add_user(
        &mut self,
        index: u64,
        name: &str,
        hash: Option<&PasswordHash>,
    ) -> Result<(), AuthError> {
        if name.is_empty() {
            return Err(AuthError::UserNameEmpty);
        }
        if self.user(name).is_some() {
            return Err(AuthError::UserExists);
        }
        check_limit(self.users.len() + 1, USERS_MAX, AuthLimit::Users)?;
        let password = hash.map_or(Password::Never, |hash| Password::Set(index, hash.clone()));
        self.import_user(name, index, password, Vec::new());
        Ok(())
    }

    /// The password was verified before this entry was proposed, and may have changed since.
    fn add_token(
        &mut self,
        login: u64,
        digest: TokenDigest,
        list: fn(&mut User) -> &mut VecDeque<TokenDigest>,
    ) -> Result<(), AuthError> {
        if !self.is_enabled {
            return Err(AuthError::NotEnabled);
        }
        let user = self.user_of(&Caller::Login(login)).map_err(|_| AuthError::WrongPassword)?;
        self.update_user(&Arc::clone(&user.name), |user| {
            let tokens = list(user);
            tokens.push_back(digest);
            tokens.drain(..tokens.len().saturating_sub(TOKENS_PER_USER_MAX));
            Ok(())
        })
    }

    fn remove_private_token(&mut self, digest: TokenDigest) -> Result<(), AuthError> {
        let Some(name) = self.name_of(&Caller::Token(digest)) else { return Ok(()) };
        self.update_user(&name, |user| {
            user.private_tokens.retain(|token| *token != digest);
            Ok(())
        })
    }

    /// As in etcd, the role `root` can be granted without having been added.
    fn grant_role(&mut self, user: &str, role: &str) -> Result<(), AuthError> {
        let exists = role == ROOT || self.roles.contains_key(role);
        self.update_user(user, |user| {
            exists.then(|| user.roles.insert(role.into())).ok_or(AuthError::RoleNotFound)?;
            check_limit(user.roles.len(), ROLES_PER_USER_MAX, AuthLimit::RolesPerUser)
        })
    }

    fn add_role(&mut self, name: &str) -> Result<(), AuthError> {
        if name.is_empty() {
            return Err(AuthError::RoleNameEmpty);
        }
        if self.roles.contains_key(name) {
            return Err(AuthError::RoleExists);
        }
        check_limit(self.roles.len() + 1, ROLES_MAX, AuthLimit::Roles)?;
        self.insert_role(name, Vec::new());
        Ok(())
    }

    fn delete_role(&mut self, role: &str) -> Result<(), AuthError> {
        self.protect_root(role == ROOT)?;
        self.remove_role(role).then_some(()).ok_or(AuthError::RoleNotFound)
    }

    fn grant_permission(&mut self, role: &str, new: &Permission) -> Result<(), AuthError> {
        if !new.is_valid() {
            return Err(AuthError::InvalidRange);
        }
        let mut permissions = self.permissions(role).ok_or(AuthError::RoleNotFound)?.to_vec();
        match permissions.iter_mut().find(|it| it.etcd_range() == new.etcd_range()) {
            Some(old) => old.clone_from(new),
            None => {
                let at = permissions.partition_point(|it| it.etcd_range().0 <= new.etcd_range().0);
                permissions.insert(at, new.clone());
            }
        }
        let bytes = permissions.iter().map(Permission::bytes).sum();
        check_limit(bytes, ROLE_BYTES_MAX, AuthLimit::RoleBytes)?;
        self.insert_role(role, permissions);
        Ok(())
    }
}

fn set_password(user: &mut User, index: u64, hash: Option<&PasswordHash>) {
    user.password = hash.map_or(Password::Removed, |hash| Password::Set(index, hash.clone()));
    user.drop_tokens();
}

fn check_limit(value: usize, max: u32, limit: fn(u32) -> AuthLimit) -> Result<(), AuthError> {
    if value > max as usize { Err(AuthError::LimitReached(limit(max))) } else { Ok(()) }
}
