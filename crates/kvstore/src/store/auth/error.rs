//! Why a request is denied, or why users and roles cannot be changed as requested.

use serde::{Deserialize, Serialize};

/// An error of authentication, of authorization, or of managing users and roles.
///
/// Sessions store these errors. Add new variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum AuthError {
    /// Auth is enabled, and the caller is anonymous.
    #[error("authentication is required; log in as a user, or present a client certificate")]
    LoginRequired,
    /// The token or the login of the caller is not valid, or no longer.
    #[error("the login or token is not valid; log in again")]
    InvalidLogin,
    /// The user name or the password is wrong.
    #[error("authentication failed: wrong user name or password")]
    WrongPassword,
    /// No user has the common name of the caller's certificate.
    #[error("permission denied: the common name of the client certificate is not a user")]
    UnknownCertificateUser,
    /// The roles of the user do not allow the request.
    #[error("permission denied: the request needs {0}")]
    PermissionDenied(Privilege),
    /// A retry was denied, and an earlier attempt of the same write may have been applied.
    #[error("the caller lost its permission before a retry; the write may have been applied")]
    RetryDenied,
    /// A token was requested while auth is disabled.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// Auth cannot be enabled without the user `root`.
    #[error("the user `root` does not exist; add it first")]
    RootUserMissing,
    /// Auth cannot be enabled unless the user `root` has the role `root`.
    #[error("the user `root` does not have the role `root`; grant it first")]
    RootRoleMissing,
    /// The change would leave the cluster without an administrator.
    #[error("the user `root` and its role `root` cannot be removed while auth is enabled")]
    RootProtected,
    /// The name of a new user is empty.
    #[error("the user name is empty")]
    UserNameEmpty,
    /// There already is such a user.
    #[error("the user already exists")]
    UserExists,
    /// There is no such user.
    #[error("the user does not exist")]
    UserNotFound,
    /// The name of a new role is empty.
    #[error("the role name is empty")]
    RoleNameEmpty,
    /// There already is such a role.
    #[error("the role already exists")]
    RoleExists,
    /// There is no such role.
    #[error("the role does not exist")]
    RoleNotFound,
    /// The user does not have the role that is to be revoked.
    #[error("the user does not have that role")]
    RoleNotGranted,
    /// The role has no permission on exactly that range.
    #[error("the role has no permission on exactly those keys")]
    PermissionNotGranted,
    /// The range of a permission contains no key.
    #[error("the range of the permission is empty or reversed")]
    InvalidRange,
    /// The change would exceed a limit.
    #[error("{0}")]
    LimitReached(AuthLimit),
}

/// What a denied request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Privilege {
    /// Read permission on keys that the request names.
    #[error("read permission on all keys that it reads or compares")]
    Read,
    /// Write permission on keys that the request names.
    #[error("write permission on all keys that it sets or deletes")]
    Write,
    /// Read permission on the keys of a lease.
    #[error("read permission on all keys of the leases that it shows")]
    ReadLeaseKeys,
    /// Write permission on the keys of a lease.
    #[error("write permission on all keys of the lease")]
    WriteLeaseKeys,
    /// The role `root`.
    #[error("the role `root`")]
    Root,
    /// No user may make the request.
    #[error("to come from a server")]
    Server,
}

/// A limit on users and roles, with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum AuthLimit {
    /// The number of users.
    #[error("too many users (limit {0}); delete unused users")]
    Users(u32),
    /// The number of roles.
    #[error("too many roles (limit {0}); delete unused roles")]
    Roles(u32),
    /// The number of roles of one user.
    #[error("the user has too many roles (limit {0}); combine some roles")]
    RolesPerUser(u32),
    /// The size of the permissions of one role.
    #[error("the role's permissions are too large (limit {0} bytes); use prefixes or more roles")]
    RoleBytes(u32),
}

impl AuthError {
    /// Whether the caller is no user, or lacks a permission.
    #[cfg(feature = "service")]
    pub(crate) fn is_denial(self) -> bool {
        matches!(
            self,
            AuthError::LoginRequired
                | AuthError::InvalidLogin
                | AuthError::WrongPassword
                | AuthError::UnknownCertificateUser
                | AuthError::PermissionDenied(_)
                | AuthError::RetryDenied
        )
    }

    /// Whether the caller has not proved who it is. Logging in may help.
    #[must_use]
    pub fn is_unauthenticated(self) -> bool {
        matches!(self, Self::LoginRequired | Self::InvalidLogin | Self::WrongPassword)
    }

    /// Whether the caller has proved who it is, and may not make the request.
    #[must_use]
    pub fn is_denied(self) -> bool {
        matches!(self, Self::UnknownCertificateUser | Self::PermissionDenied(_) | Self::RetryDenied)
    }
}
