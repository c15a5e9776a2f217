//! `user`, `role` and `auth`.

mod answers;
mod reset_root;

use kvstore::{AuthError, Error, ErrorKind, Keys, Permission, PermissionKind};
use serde_json::json;

use crate::args::{AccessArg, AuthCommand, Password, RoleCommand, UserArg, UserCommand};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::password;
use crate::quote::quoted;
use answers::{Done, Names, Role, User, keys_text, permission_json, shown};

pub(crate) use reset_root::reset_root;

/// `kvctl user`.
pub(super) async fn user(context: &CommandContext, command: UserCommand) -> Result<(), Failure> {
    let auth = context.client().auth();
    let done = match command {
        UserCommand::List => return context.answer(&Names("users", auth.users().await?)),
        UserCommand::Get { name, detail } => {
            let info = auth.user(&name).await.map_err(about(&name, ""))?;
            let mut roles = Vec::new();
            for role in info.roles.iter().filter(|_| detail) {
                roles.push(read_role(context, role.clone()).await?);
            }
            return context.answer(&User { name, info, roles: detail.then_some(roles) });
        }
        UserCommand::Add { user, no_password } => {
            let name = user.name.clone();
            let added = match (no_password, &user.password) {
                (true, None) => auth.add_user_without_password(&name).await,
                (true, Some(_)) => {
                    return Err(Failure::usage("--no-password cannot be used with a password"));
                }
                (false, _) => auth.add_user(&name, &new_password(context, user).await?.0).await,
            };
            added.map_err(about(&name, ""))?;
            Done(format!("user {} added", shown(&name)), json!({ "user": name }))
        }
        UserCommand::Delete { name } => {
            auth.delete_user(&name).await.map_err(about(&name, ""))?;
            Done(format!("user {} deleted", shown(&name)), json!({ "user": name }))
        }
        UserCommand::Passwd { user } => {
            let name = user.name.clone();
            let Password(password) = new_password(context, user).await?;
            auth.set_password(&name, &password).await.map_err(about(&name, ""))?;
            Done(format!("password of {} changed", shown(&name)), json!({ "user": name }))
        }
        UserCommand::GrantRole { name, role } => {
            auth.grant_role(&name, &role).await.map_err(about(&name, &role))?;
            let text = format!("role {} granted to {}", shown(&role), shown(&name));
            Done(text, json!({ "user": name, "role": role }))
        }
        UserCommand::RevokeRole { name, role } => {
            auth.revoke_role(&name, &role).await.map_err(about(&name, &role))?;
            let text = format!("role {} revoked from {}", shown(&role), shown(&name));
            Done(text, json!({ "user": name, "role": role }))
        }
    };
    context.confirm(&done)
}

/// `kvctl role`.
pub(super) async fn role(context: &CommandContext, command: RoleCommand) -> Result<(), Failure> {
    let auth = context.client().auth();
    let done = match command {
        RoleCommand::List => return context.answer(&Names("roles", auth.roles().await?)),
        RoleCommand::Get { role } => return context.answer(&read_role(context, role).await?),
        RoleCommand::Add { role } => {
            auth.add_role(&role).await.map_err(about("", &role))?;
            Done(format!("role {} added", shown(&role)), json!({ "role": role }))
        }
        RoleCommand::Delete { role } => {
            auth.delete_role(&role).await.map_err(about("", &role))?;
            Done(format!("role {} deleted", shown(&role)), json!({ "role": role }))
        }
        RoleCommand::GrantPermission { role, access, keys } => {
            let kind = match access {
                AccessArg::Read => PermissionKind::Read,
                AccessArg::Write => PermissionKind::Write,
                AccessArg::Readwrite => PermissionKind::ReadWrite,
            };
            let keys = Keys::from(keys);
            auth.grant_permission(&role, kind, keys.clone()).await.map_err(about("", &role))?;
            let text = format!("{kind} on {} granted to role {}", keys_text(&keys), shown(&role));
            let permission = permission_json(&Permission::new(kind, &keys));
            Done(text, json!({ "role": role, "permission": permission }))
        }
        RoleCommand::RevokePermission { role, keys } => {
            let keys = Keys::from(keys);
            auth.revoke_permission(&role, keys.clone()).await.map_err(about("", &role))?;
            let text = format!("permission on {} revoked from {}", keys_text(&keys), shown(&role));
            Done(text, json!({ "role": role }))
        }
    };
    context.confirm(&done)
}

/// `kvctl auth`, except `reset-root`.
pub(super) async fn run(context: &CommandContext, command: AuthCommand) -> Result<(), Failure> {
    let auth = context.client().auth();
    let state = |is_enabled| {
        let text = if is_enabled { "auth is enabled" } else { "auth is disabled" };
        Done(text.to_owned(), json!({ "enabled": is_enabled }))
    };
    match command {
        AuthCommand::Status => {
            let status = auth.status().await?;
            let json = json!({ "enabled": status.is_enabled, "auth_revision": status.revision });
            context.answer(&Done(state(status.is_enabled).0, json))
        }
        AuthCommand::Enable => {
            auth.enable().await.map_err(about("root", "root"))?;
            context.confirm(&state(true))?;
            if auth.status().await.is_err_and(|it| it.kind() == ErrorKind::Unauthenticated) {
                context.note("commands now need a login, such as: kvctl status --user root");
            }
            Ok(())
        }
        AuthCommand::Disable => {
            auth.disable().await?;
            context.confirm(&state(false))
        }
        AuthCommand::ResetRoot(_) => {
            Err(Failure::usage("auth reset-root is not available in the interactive shell")
                .hint("see: kvctl help auth reset-root"))
        }
    }
}

async fn read_role(context: &CommandContext, name: String) -> Result<Role, Failure> {
    let permissions = match context.client().auth().permissions(&name).await {
        // The role `root` can be granted without having been added.
        Err(error) if name == "root" && error.auth_error() == Some(AuthError::RoleNotFound) => {
            vec![Permission::new(PermissionKind::ReadWrite, &Keys::prefix(""))]
        }
        found => found.map_err(about("", &name))?,
    };
    Ok(Role { name, permissions })
}

async fn new_password(context: &CommandContext, user: UserArg) -> Result<Password, Failure> {
    match user.password {
        _ if user.name.is_empty() => Err(Failure::usage("the user name is empty")),
        Some(password) => Ok(password),
        None => password::read_new(&shown(&user.name), context.stdin()).await,
    }
}

/// Converts the error of a request about this user and this role, and says what to run next.
fn about(user: &str, role: &str) -> impl FnOnce(Error) -> Failure {
    move |error| {
        let (user, role) = (quoted(user), quoted(role));
        let missing = |what: String| Failure::new(Exit::NotFound, format!("{what} does not exist"));
        let (cause, failure) = (error.auth_error(), Failure::from(error));
        match cause {
            Some(AuthError::UserNotFound) => {
                missing(format!("the user {user}")).hint("list the users: kvctl user list")
            }
            Some(AuthError::RoleNotFound) => {
                missing(format!("the role {role}")).hint("list the roles: kvctl role list")
            }
            Some(AuthError::UserExists) => {
                failure.hint(format!("to change the password, run: kvctl user passwd {user}"))
            }
            Some(AuthError::RoleNotGranted) => {
                failure.hint(format!("show the user's roles: kvctl user get {user}"))
            }
            Some(AuthError::RoleExists | AuthError::PermissionNotGranted) => {
                failure.hint(format!("show the role's permissions: kvctl role get {role}"))
            }
            Some(AuthError::RootUserMissing) => failure
                .hint("run: kvctl user add root")
                .hint("then: kvctl user grant-role root root"),
            Some(AuthError::RootRoleMissing) => {
                failure.hint("run: kvctl user grant-role root root")
            }
            _ => failure,
        }
    }
}
