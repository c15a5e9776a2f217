//! etcd's Auth service: logins, users and roles.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use kvstore::service::{Caller, Scope};
use kvstore::store::auth::{AuthChange, PasswordHash, Permission, PermissionKind, ROOT};
use kvstore::wire::auth::{AuthRequest, AuthResponse, PASSWORD_BYTES_MAX, Secret};
use tonic::Status;

use crate::errors;
use crate::pb::authpb::{self, permission::Type};
use crate::pb::etcdserverpb as pb;
use crate::rpc::{Call, Routes};

type Header = Option<pb::ResponseHeader>;

pub(crate) fn routes(routes: &mut Routes) {
    macro_rules! calls {
        ($($method:literal, $path:literal => $handler:expr;)*) => {$(
            let method = concat!("/etcdserverpb.Auth/", $method);
            routes.unary(method, &[concat!("/v3/auth/", $path)], $handler);
        )*};
    }
    // A call that translates directly, and whose response has only a header.
    macro_rules! change {
        ($request:ident $fields:tt => $change:expr, $response:ident) => {
            |call: Call, pb::$request $fields: pb::$request| async move {
                Ok(pb::$response { header: manage(&call, $change).await?.1 })
            }
        };
    }
    calls! {
        "Authenticate", "authenticate" => authenticate;
        "AuthStatus", "status" => status;
        "AuthEnable", "enable" =>
            change!(AuthEnableRequest {} => AuthRequest::Enable, AuthEnableResponse);
        "AuthDisable", "disable" =>
            change!(AuthDisableRequest {} => AuthRequest::Disable, AuthDisableResponse);
        "UserAdd", "user/add" => add_user;
        "UserGet", "user/get" => get_user;
        "UserList", "user/list" => list_users;
        "UserChangePassword", "user/changepw" => change_password;
        "UserDelete", "user/delete" => change!(
            AuthUserDeleteRequest { name } => AuthRequest::DeleteUser(name),
            AuthUserDeleteResponse);
        "UserGrantRole", "user/grant" => change!(
            AuthUserGrantRoleRequest { user, role } => AuthRequest::GrantRole(user, role),
            AuthUserGrantRoleResponse);
        "UserRevokeRole", "user/revoke" => change!(
            AuthUserRevokeRoleRequest { name, role } => AuthRequest::RevokeRole(name, role),
            AuthUserRevokeRoleResponse);
        "RoleAdd", "role/add" => change!(
            AuthRoleAddRequest { name } => AuthRequest::AddRole(name),
            AuthRoleAddResponse);
        "RoleGet", "role/get" => get_role;
        "RoleList", "role/list" => list_roles;
        "RoleDelete", "role/delete" => change!(
            AuthRoleDeleteRequest { role } => AuthRequest::DeleteRole(role),
            AuthRoleDeleteResponse);
        "RoleGrantPermission", "role/grant" => grant_permission;
        "RoleRevokePermission", "role/revoke" => change!(
            AuthRoleRevokePermissionRequest { role, key, range_end } =>
                AuthRequest::RevokePermission(role, key, range_end),
            AuthRoleRevokePermissionResponse);
    }
}

async fn manage(call: &Call, request: AuthRequest) -> Result<(AuthResponse, Header), Status> {
    let managed = call.handle().manage_auth(call.caller(), request, call.timeout()).await;
    let (response, term, revision) = managed.map_err(errors::service)?;
    Ok((response, call.header(term, revision)))
}

fn unexpected() -> Status {
    Status::internal("the response does not match the request")
}

async fn authenticate(
    call: Call,
    pb::AuthenticateRequest { name, password }: pb::AuthenticateRequest,
) -> Result<pb::AuthenticateResponse, Status> {
    let issued = call.handle().issue_token((&name, Secret(password)), call.timeout()).await;
    let (Secret(token), term, revision) = issued.map_err(errors::service)?;
    Ok(pb::AuthenticateResponse { header: call.header(term, revision), token })
}

async fn status(call: Call, _: pb::AuthStatusRequest) -> Result<pb::AuthStatusResponse, Status> {
    // As in etcd, this call needs no login, but a token must be valid. Issuers of JWTs read the
    // revision here.
    let call = match call.caller() {
        Caller::Anonymous | Caller::Certificate(_) => call.with_caller(Caller::Server),
        _ => call,
    };
    match manage(&call, AuthRequest::Status).await? {
        (AuthResponse::Status { is_enabled, revision }, header) => {
            Ok(pb::AuthStatusResponse { header, enabled: is_enabled, auth_revision: revision })
        }
        _ => Err(unexpected()),
    }
}

fn new_password(password: String) -> Result<Secret, Status> {
    match password.len() {
        ..=PASSWORD_BYTES_MAX => Ok(Secret(password)),
        _ => Err(Status::unknown("bcrypt: password length exceeds 72 bytes")),
    }
}

/// Like etcd, this ignores `hashedPassword`, and takes an empty password for a password.
async fn add_user(
    call: Call,
    request: pb::AuthUserAddRequest,
) -> Result<pb::AuthUserAddResponse, Status> {
    let password = match request.options.is_some_and(|options| options.no_password) {
        true => None,
        false => Some(new_password(request.password)?),
    };
    let (_, header) = manage(&call, AuthRequest::AddUser(request.name, password)).await?;
    Ok(pb::AuthUserAddResponse { header })
}

/// Like etcd, this prefers the password to the hash, and removes the password if both are empty.
async fn change_password(
    call: Call,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<pb::AuthUserChangePasswordResponse, Status> {
    let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = request;
    if !password.is_empty() {
        let request = AuthRequest::SetPassword(name, new_password(password)?);
        return Ok(pb::AuthUserChangePasswordResponse { header: manage(&call, request).await?.1 });
    }
    call.authorize(Scope::Root).await?;
    let hash = BASE64_STANDARD.decode(hashed_password).ok().map(String::from_utf8);
    let Some(Ok(hash)) = hash else {
        return Err(Status::invalid_argument("hashedPassword is not a bcrypt hash in base64"));
    };
    let change = AuthChange::SetPassword(name, (!hash.is_empty()).then_some(PasswordHash(hash)));
    let changed = call.handle().change_auth(call.caller(), change, call.timeout()).await;
    let ((), term, revision) = changed.map_err(errors::service)?;
    Ok(pb::AuthUserChangePasswordResponse { header: call.header(term, revision) })
}

async fn get_user(
    call: Call,
    request: pb::AuthUserGetRequest,
) -> Result<pb::AuthUserGetResponse, Status> {
    match manage(&call, AuthRequest::GetUser(request.name)).await? {
        (AuthResponse::User { roles, .. }, header) => Ok(pb::AuthUserGetResponse { header, roles }),
        _ => Err(unexpected()),
    }
}

async fn list_users(
    call: Call,
    _: pb::AuthUserListRequest,
) -> Result<pb::AuthUserListResponse, Status> {
    match manage(&call, AuthRequest::ListUsers).await? {
        (AuthResponse::Names(users), header) => Ok(pb::AuthUserListResponse { header, users }),
        _ => Err(unexpected()),
    }
}

async fn list_roles(
    call: Call,
    _: pb::AuthRoleListRequest,
) -> Result<pb::AuthRoleListResponse, Status> {
    match manage(&call, AuthRequest::ListRoles).await? {
        (AuthResponse::Names(roles), header) => Ok(pb::AuthRoleListResponse { header, roles }),
        _ => Err(unexpected()),
    }
}

async fn get_role(
    call: Call,
    request: pb::AuthRoleGetRequest,
) -> Result<pb::AuthRoleGetResponse, Status> {
    let is_root = request.role == ROOT;
    let (response, header) = manage(&call, AuthRequest::GetRole(request.role)).await?;
    let AuthResponse::Permissions(permissions) = response else { return Err(unexpected()) };
    let perm = permissions.iter().map(|permission| {
        let (key, range_end) = permission.etcd_range();
        let kind = match permission.kind() {
            PermissionKind::Read => Type::Read,
            PermissionKind::Write => Type::Write,
            _ => Type::Readwrite,
        };
        // In etcd, the permission of the role `root` starts at the empty key.
        let key = if is_root { Bytes::new() } else { key.clone() };
        authpb::Permission { perm_type: kind.into(), key, range_end: range_end.clone() }
    });
    Ok(pb::AuthRoleGetResponse { header, perm: perm.collect() })
}

async fn grant_permission(
    call: Call,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<pb::AuthRoleGrantPermissionResponse, Status> {
    let permission = match request.perm.ok_or_else(errors::permission_not_given).and_then(parse) {
        Ok(permission) => permission,
        Err(error) => return Err(call.reject(Scope::Root, error).await),
    };
    let (_, header) = manage(&call, AuthRequest::GrantPermission(request.name, permission)).await?;
    Ok(pb::AuthRoleGrantPermissionResponse { header })
}

/// etcd stores a permission of an unknown type, which then allows nothing. Here it is an error.
pub(super) fn parse(permission: authpb::Permission) -> Result<Permission, Status> {
    let authpb::Permission { perm_type, key, range_end } = permission;
    let kind = match Type::try_from(perm_type) {
        Ok(Type::Read) => PermissionKind::Read,
        Ok(Type::Write) => PermissionKind::Write,
        Ok(Type::Readwrite) => PermissionKind::ReadWrite,
        Err(_) => return Err(errors::invalid_auth_management()),
    };
    Ok(Permission::from_etcd(kind, key, range_end))
}
