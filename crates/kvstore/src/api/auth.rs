//! The calls that manage users and roles.

use super::client::{Client, refuse_fences};
use super::error::Error;
use crate::store::Keys;
use crate::store::auth::{Permission, PermissionKind};
use crate::wire::auth::{AuthRequest, AuthResponse, Secret};

/// Users and roles.
impl Client {
    /// Returns the calls that manage users and roles.
    #[must_use]
    pub fn auth(&self) -> Auth {
        Auth { client: self.clone() }
    }
}

/// Manages users and roles. Created by [`Client::auth`].
///
/// ```no_run
/// # use kvstore::{Keys, PermissionKind};
/// # async fn example(kv: kvstore::Client, password: &str) -> Result<(), kvstore::Error> {
/// let auth = kv.auth();
/// auth.add_role("reader").await?;
/// auth.grant_permission("reader", PermissionKind::Read, Keys::prefix("app/")).await?;
/// auth.add_user("ana", password).await?;
/// auth.grant_role("ana", "reader").await
/// # }
/// ```
///
/// While auth is enabled, these calls need the role `root`, except that every user may read the
/// status, their own user and their own roles.
///
/// [`Error::auth_error`] tells why a call was refused, for example because the user exists. A
/// change has no request ID: after [`Unknown`](crate::ErrorKind::Unknown), read the user or the
/// role to learn whether it was applied. A [fenced](Client::fenced) client refuses all changes.
#[derive(Clone, Debug)]
pub struct Auth {
    client: Client,
}

/// The result of [`Auth::status`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuthStatus {
    /// Whether permissions are enforced.
    pub is_enabled: bool,
    /// A counter that grows with each change of users and roles.
    pub revision: u64,
}

/// The result of [`Auth::user`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserInfo {
    /// The roles of the user, in ascending order.
    pub roles: Vec<String>,
    /// Whether the user can log in with a password.
    pub has_password: bool,
}

impl Auth {
    /// Returns whether auth is enabled.
    pub async fn status(&self) -> Result<AuthStatus, Error> {
        match self.call(AuthRequest::Status).await? {
            AuthResponse::Status { is_enabled, revision } => {
                Ok(AuthStatus { is_enabled, revision })
            }
            _ => Err(Error::wrong_answer()),
        }
    }

    /// Starts to enforce permissions. The user `root` must exist and have the role `root`.
    pub async fn enable(&self) -> Result<(), Error> {
        self.change(AuthRequest::Enable).await
    }

    /// Gives every client full access. Users and roles are kept.
    pub async fn disable(&self) -> Result<(), Error> {
        self.change(AuthRequest::Disable).await
    }

    /// Returns the names of all users, in ascending order.
    pub async fn users(&self) -> Result<Vec<String>, Error> {
        self.names(AuthRequest::ListUsers).await
    }

    /// Returns the roles of a user.
    pub async fn user(&self, name: &str) -> Result<UserInfo, Error> {
        match self.call(AuthRequest::GetUser(name.into())).await? {
            AuthResponse::User { roles, has_password } => Ok(UserInfo { roles, has_password }),
            _ => Err(Error::wrong_answer()),
        }
    }

    /// Creates a user without roles. The password has 1 to 72 bytes.
    pub async fn add_user(&self, name: &str, password: &str) -> Result<(), Error> {
        self.change(AuthRequest::AddUser(name.into(), Some(new_password(password)?))).await
    }

    /// Creates a user that authenticates only with a client certificate of that common name.
    pub async fn add_user_without_password(&self, name: &str) -> Result<(), Error> {
        self.change(AuthRequest::AddUser(name.into(), None)).await
    }

    /// Deletes a user.
    pub async fn delete_user(&self, name: &str) -> Result<(), Error> {
        self.change(AuthRequest::DeleteUser(name.into())).await
    }

    /// Changes the password of a user, which ends all logins with the previous one. A user that was
    /// created without a password cannot get one.
    pub async fn set_password(&self, name: &str, password: &str) -> Result<(), Error> {
        match self.call(AuthRequest::SetPassword(name.into(), new_password(password)?)).await? {
            AuthResponse::PasswordIgnored => Err(Error::usage(
                "the user was created without a password and cannot get one; delete the user and \
                 add it again, or for root run `kvctl auth reset-root`",
            )),
            _ => Ok(()),
        }
    }

    /// Grants a role to a user.
    pub async fn grant_role(&self, user: &str, role: &str) -> Result<(), Error> {
        self.change(AuthRequest::GrantRole(user.into(), role.into())).await
    }

    /// Revokes a role from a user.
    pub async fn revoke_role(&self, user: &str, role: &str) -> Result<(), Error> {
        self.change(AuthRequest::RevokeRole(user.into(), role.into())).await
    }

    /// Returns the names of all roles, in ascending order.
    pub async fn roles(&self) -> Result<Vec<String>, Error> {
        self.names(AuthRequest::ListRoles).await
    }

    /// Returns the permissions of a role.
    pub async fn permissions(&self, role: &str) -> Result<Vec<Permission>, Error> {
        match self.call(AuthRequest::GetRole(role.into())).await? {
            AuthResponse::Permissions(permissions) => Ok(permissions),
            _ => Err(Error::wrong_answer()),
        }
    }

    /// Creates a role without permissions.
    pub async fn add_role(&self, name: &str) -> Result<(), Error> {
        self.change(AuthRequest::AddRole(name.into())).await
    }

    /// Deletes a role, and revokes it from all users.
    pub async fn delete_role(&self, name: &str) -> Result<(), Error> {
        self.change(AuthRequest::DeleteRole(name.into())).await
    }

    /// Gives a role a permission on a key, or on a [prefix or range](Keys). It replaces the role's
    /// permission on exactly the same keys.
    pub async fn grant_permission(
        &self,
        role: &str,
        kind: PermissionKind,
        keys: impl Into<Keys>,
    ) -> Result<(), Error> {
        let permission = Permission::new(kind, &keys.into());
        self.change(AuthRequest::GrantPermission(role.into(), permission)).await
    }

    /// Removes the permission of a role on exactly these keys.
    pub async fn revoke_permission(&self, role: &str, keys: impl Into<Keys>) -> Result<(), Error> {
        let permission = Permission::new(PermissionKind::Read, &keys.into());
        let (key, end) = permission.etcd_range();
        self.change(AuthRequest::RevokePermission(role.into(), key.clone(), end.clone())).await
    }

    async fn names(&self, request: AuthRequest) -> Result<Vec<String>, Error> {
        match self.call(request).await? {
            AuthResponse::Names(names) => Ok(names),
            _ => Err(Error::wrong_answer()),
        }
    }

    async fn change(&self, request: AuthRequest) -> Result<(), Error> {
        match self.call(request).await? {
            AuthResponse::Done => Ok(()),
            _ => Err(Error::wrong_answer_to_write()),
        }
    }

    async fn call(&self, request: AuthRequest) -> Result<AuthResponse, Error> {
        use AuthRequest::{GetRole, GetUser, ListRoles, ListUsers, Status};
        if !matches!(request, Status | ListUsers | GetUser(_) | ListRoles | GetRole(_)) {
            refuse_fences(&self.client.fences, "users, roles or auth")?;
        }
        match self.client.transport.manage_auth(&request).await {
            Ok(response) => Ok(response?),
            Err(error) => Err(Error::of_auth_call(error)),
        }
    }
}

fn new_password(password: &str) -> Result<Secret, Error> {
    match password.is_empty() {
        true => Err(Error::usage("the password must not be empty")),
        false => Ok(Secret(password.to_owned())),
    }
}
