//! The commands that change users and roles. They contain password hashes, never passwords.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::caller::TokenDigest;
use super::permission::{Permission, PermissionKind};
use crate::store::FeatureLevel;
use crate::store::command::{Invalid, SHORT_KEY_BYTES_MAX, Words, check_size};

/// The name of the user that administers a cluster, and of the role that may do everything.
pub const ROOT: &str = "root";

/// The longest name of a user or a role.
pub const NAME_BYTES_MAX: usize = 200;

/// A bcrypt hash has 60 bytes.
const HASH_BYTES_MAX: u32 = 128;

/// The bcrypt hash of a password, in its usual text form.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub String);

impl fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("PasswordHash(..)")
    }
}

/// A change of users and roles. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AuthChange {
    /// Starts to enforce permissions.
    Enable,
    /// Stops enforcing permissions, and ends all tokens.
    Disable,
    /// Adds a user. A user without a password authenticates only with a certificate.
    AddUser(String, Option<PasswordHash>),
    /// Deletes a user.
    DeleteUser(String),
    /// Replaces or removes the password of a user, and ends the user's tokens and logins. As in
    /// etcd, a user that was added without a password does not get one.
    SetPassword(String, Option<PasswordHash>),
    /// Gives a user (first) a role (second).
    GrantRole(String, String),
    /// Takes a role (second) from a user (first).
    RevokeRole(String, String),
    /// Adds a role.
    AddRole(String),
    /// Deletes a role, and takes it from all users.
    DeleteRole(String),
    /// Gives a role a permission, which replaces one on the same range.
    GrantPermission(String, Permission),
    /// Removes the permission of a role on this key and range end, in etcd's form.
    RevokePermission(String, Bytes, Bytes),
    /// Records a token for the user whose password was set at this index. Only for servers.
    AddToken(u64, TokenDigest),
    /// Gives the user `root` this password, even if it had none. Only for servers.
    ResetRoot(PasswordHash),
    /// Like `AddToken`, for a token that belongs to one login.
    AddPrivateToken(u64, TokenDigest),
    /// Ends a private token, if it is still valid. Only for servers.
    RemovePrivateToken(TokenDigest),
}

impl AuthChange {
    /// The lowest feature level at which the store applies it.
    pub(in crate::store) fn level(&self) -> FeatureLevel {
        match self {
            Self::AddPrivateToken(..) | Self::RemovePrivateToken(_) => FeatureLevel::FENCES,
            _ => FeatureLevel::ETCD,
        }
    }

    /// Whether no user may request it.
    #[must_use]
    pub fn is_for_servers(&self) -> bool {
        matches!(
            self,
            Self::AddToken(..)
                | Self::ResetRoot(_)
                | Self::AddPrivateToken(..)
                | Self::RemovePrivateToken(_)
        )
    }

    /// Checks the sizes of names, hashes and keys.
    pub(in crate::store) fn validate(&self) -> Result<(), Invalid> {
        let name = |name: &String| check_size("name", name.as_bytes(), NAME_BYTES_MAX as u32);
        let hash =
            |hash: &PasswordHash| check_size("password hash", hash.0.as_bytes(), HASH_BYTES_MAX);
        let range = |(key, end): (&Bytes, &Bytes)| {
            check_size("key", key, SHORT_KEY_BYTES_MAX)?;
            check_size("range end", end, SHORT_KEY_BYTES_MAX + 1)
        };
        match self {
            Self::Enable
            | Self::Disable
            | Self::AddToken(..)
            | Self::AddPrivateToken(..)
            | Self::RemovePrivateToken(_) => Ok(()),
            Self::AddUser(user, password) | Self::SetPassword(user, password) => {
                name(user).and(password.iter().try_for_each(hash))
            }
            Self::DeleteUser(it) | Self::AddRole(it) | Self::DeleteRole(it) => name(it),
            Self::GrantRole(user, role) | Self::RevokeRole(user, role) => {
                name(user).and(name(role))
            }
            Self::GrantPermission(role, it) => name(role).and(range(it.etcd_range())),
            Self::RevokePermission(role, key, end) => name(role).and(range((key, end))),
            Self::ResetRoot(password) => hash(password),
        }
    }
}

/// One line, as `kvctl log` shows it. It has no hash and no digest.
impl fmt::Display for AuthChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn words(name: &str) -> Words<'_> {
            Words(name.as_bytes())
        }
        match self {
            Self::Enable => write!(out, "auth enable"),
            Self::Disable => write!(out, "auth disable"),
            Self::AddUser(user, Some(_)) => write!(out, "user add {}", words(user)),
            Self::AddUser(user, None) => write!(out, "user add {} --no-password", words(user)),
            Self::DeleteUser(user) => write!(out, "user delete {}", words(user)),
            Self::SetPassword(user, _) => write!(out, "user passwd {}", words(user)),
            Self::GrantRole(user, role) => {
                write!(out, "user grant-role {} {}", words(user), words(role))
            }
            Self::RevokeRole(user, role) => {
                write!(out, "user revoke-role {} {}", words(user), words(role))
            }
            Self::AddRole(role) => write!(out, "role add {}", words(role)),
            Self::DeleteRole(role) => write!(out, "role delete {}", words(role)),
            Self::GrantPermission(role, it) => {
                write!(out, "role grant-permission {} {} {}", words(role), it.kind(), it.keys())
            }
            Self::RevokePermission(role, key, end) => {
                let range = Permission::from_etcd(PermissionKind::Read, key.clone(), end.clone());
                write!(out, "role revoke-permission {} {}", words(role), range.keys())
            }
            Self::AddToken(..) | Self::AddPrivateToken(..) => write!(out, "auth token issued"),
            Self::RemovePrivateToken(_) => write!(out, "auth token ended"),
            Self::ResetRoot(_) => write!(out, "auth reset-root"),
        }
    }
}
