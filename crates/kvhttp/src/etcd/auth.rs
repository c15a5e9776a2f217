//! etcd's Auth service, as on an etcd that has authentication disabled and no users or roles.
//! The calls that would change that state are not implemented.

use kvstore::wire::request::Consistency;
use prost::{Message, Name};
use tonic::Status;

use super::errors;
use crate::pb::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthRoleAddRequest,
    AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleListResponse, AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthStatusResponse,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthenticateRequest,
};
use crate::rpc::{Call, Encoded, Routes};

pub(crate) fn routes(routes: &mut Routes) {
    use errors::{auth_not_enabled, role_not_found, user_not_found};
    macro_rules! failing {
        ($($method:literal, $path:literal, $request:ty => $error:expr;)*) => {$(
            let method = concat!("/etcdserverpb.Auth/", $method);
            fails::<$request>(routes, method, concat!("/v3/auth/", $path), $error);
        )*};
    }
    failing! {
        "AuthEnable", "enable", AuthEnableRequest => unsupported;
        "UserAdd", "user/add", AuthUserAddRequest => unsupported;
        "RoleAdd", "role/add", AuthRoleAddRequest => unsupported;
        "Authenticate", "authenticate", AuthenticateRequest => auth_not_enabled;
        "UserGet", "user/get", AuthUserGetRequest => user_not_found;
        "UserDelete", "user/delete", AuthUserDeleteRequest => user_not_found;
        "UserChangePassword", "user/changepw", AuthUserChangePasswordRequest => user_not_found;
        "UserGrantRole", "user/grant", AuthUserGrantRoleRequest => user_not_found;
        "UserRevokeRole", "user/revoke", AuthUserRevokeRoleRequest => user_not_found;
        "RoleGet", "role/get", AuthRoleGetRequest => role_not_found;
        "RoleDelete", "role/delete", AuthRoleDeleteRequest => role_not_found;
        "RoleRevokePermission", "role/revoke", AuthRoleRevokePermissionRequest => role_not_found;
    }
    routes.unary("/etcdserverpb.Auth/RoleGrantPermission", &["/v3/auth/role/grant"], grant);
    routes.unary("/etcdserverpb.Auth/AuthStatus", &["/v3/auth/status"], status);
    routes.unary("/etcdserverpb.Auth/AuthDisable", &["/v3/auth/disable"], disable);
    routes.unary("/etcdserverpb.Auth/UserList", &["/v3/auth/user/list"], users);
    routes.unary("/etcdserverpb.Auth/RoleList", &["/v3/auth/role/list"], roles);
}

/// Registers a call that fails whatever its request says.
fn fails<M: Message + Name + Default + 'static>(
    routes: &mut Routes,
    method: &'static str,
    path: &'static str,
    error: fn() -> Status,
) {
    routes.unary(method, &[path], move |_, _: M| std::future::ready(Err::<Encoded, _>(error())));
}

fn unsupported() -> Status {
    Status::unimplemented("kvctl does not support authentication, users or roles")
}

async fn grant(_: Call, request: AuthRoleGrantPermissionRequest) -> Result<Encoded, Status> {
    Err(request.perm.map_or_else(errors::permission_not_given, |_| errors::role_not_found()))
}

async fn status(call: Call, _: AuthStatusRequest) -> Result<AuthStatusResponse, Status> {
    let (_, header) = call.read(Consistency::Linearizable).await?;
    Ok(AuthStatusResponse { header, enabled: false, auth_revision: 1 })
}

async fn disable(call: Call, _: AuthDisableRequest) -> Result<AuthDisableResponse, Status> {
    let (_, header) = call.read(Consistency::Linearizable).await?;
    Ok(AuthDisableResponse { header })
}

async fn users(call: Call, _: AuthUserListRequest) -> Result<AuthUserListResponse, Status> {
    let (_, header) = call.read(Consistency::Linearizable).await?;
    Ok(AuthUserListResponse { header, users: Vec::new() })
}

async fn roles(call: Call, _: AuthRoleListRequest) -> Result<AuthRoleListResponse, Status> {
    let (_, header) = call.read(Consistency::Linearizable).await?;
    Ok(AuthRoleListResponse { header, roles: Vec::new() })
}
