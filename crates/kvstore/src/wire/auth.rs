//! Logging in, and managing users and roles.

use std::fmt;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message, postcard_message};
use super::response::RequestOutcome;
use crate::store::auth::{AuthError, Permission};
use crate::store::codec::{self, DecodeError};

/// bcrypt ignores further bytes, so a longer password cannot be set.
pub const PASSWORD_BYTES_MAX: usize = 72;

/// A password. It is never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(..)")
    }
}

/// Makes the requests that follow the response on this connection those of a user. After a failed
/// login, the connection has no identity, not even that of its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// The name of the user.
    pub user: String,
    /// Its password.
    pub password: Secret,
}

/// A request about users and roles. Any server accepts it, and forwards a change to the leader. A
/// change has no session, so a client must not retry it after an unknown outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthCall {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
    /// What is requested.
    pub request: AuthRequest,
}

/// What an [`AuthCall`] requests. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AuthRequest {
    /// Whether auth is enabled.
    Status,
    /// The names of all users.
    ListUsers,
    /// The roles of a user.
    GetUser(String),
    /// The names of all roles.
    ListRoles,
    /// The permissions of a role.
    GetRole(String),
    /// Starts to enforce permissions.
    Enable,
    /// Stops enforcing permissions.
    Disable,
    /// Adds a user, with a password or without one.
    AddUser(String, Option<Secret>),
    /// Deletes a user.
    DeleteUser(String),
    /// Changes the password of a user.
    SetPassword(String, Secret),
    /// Gives a user (first) a role (second).
    GrantRole(String, String),
    /// Takes a role (second) from a user (first).
    RevokeRole(String, String),
    /// Adds a role.
    AddRole(String),
    /// Deletes a role.
    DeleteRole(String),
    /// Gives a role a permission.
    GrantPermission(String, Permission),
    /// Removes the permission of a role on this key and range end, in etcd's form.
    RevokePermission(String, Bytes, Bytes),
}

/// The response to a [`Login`] or an [`AuthCall`]. Add new variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AuthResponse {
    /// The change is applied, or the login has succeeded.
    Done,
    /// Auth is disabled, so the password of a login was not checked. If auth is enabled later,
    /// requests fail with [`AuthError::InvalidLogin`] until the client logs in again.
    NotEnabled,
    /// The state of auth.
    Status {
        /// Whether permissions are enforced.
        is_enabled: bool,
        /// etcd's auth revision.
        revision: u64,
    },
    /// The names of all users or all roles, in ascending order.
    Names(Vec<String>),
    /// A user.
    User {
        /// Its roles, in ascending order.
        roles: Vec<String>,
        /// Whether it can log in with a password.
        has_password: bool,
    },
    /// The permissions of a role.
    Permissions(Vec<Permission>),
    /// The user was added without a password, and has not got one.
    PasswordIgnored,
}

/// The response to any request that has failed with an [`AuthError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthFailure {
    /// What went wrong.
    pub error: AuthError,
    /// Whether this attempt can have had an effect, or an earlier one that the server knows of.
    pub outcome: RequestOutcome,
}

postcard_message!(Login, Kind::LOGIN);
postcard_message!(AuthCall, Kind::AUTH);
postcard_message!(AuthResponse, Kind::AUTH_RESPONSE);
postcard_message!(AuthFailure, Kind::AUTH_FAILURE);
