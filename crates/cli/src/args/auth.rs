//! The arguments of `user`, `role` and `auth`.

use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use kvstore::Keys;

use super::credentials::UserArg;
use super::values;
use super::wal::LogLocationArgs;

/// `user`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl user add ana
  kvctl user grant-role ana reader
  kvctl user list

While auth is enabled, only users with the role root can manage users. Guide: kvctl help auth"
)]
pub(crate) struct UserArgs {
    #[command(subcommand)]
    pub(crate) command: UserCommand,
}

/// The subcommands of `user`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create a user
    #[command(after_help = "\
Examples:
  kvctl user add ana                    # prompts for the password
  cat password.txt | kvctl user add ana
  kvctl user add backup --no-password   # logs in with a client certificate only

Without a password in the argument, the command prompts for one on a terminal, and otherwise reads
the first line of standard input. Other users of the machine can see a password in an argument.")]
    Add {
        /// User name, optionally with the password
        #[arg(value_name = "NAME[:PASSWORD]")]
        user: UserArg,
        /// Create a user that cannot log in with a password
        #[arg(long)]
        no_password: bool,
    },
    /// Delete a user
    #[command(aliases = ["del", "remove"], after_help = "Example:\n  kvctl user delete ana")]
    Delete {
        /// User name
        name: String,
    },
    /// Show the roles of a user
    #[command(
        alias = "show",
        after_help = "\
Examples:
  kvctl user get ana
  kvctl user get ana --detail"
    )]
    Get {
        /// User name
        name: String,
        /// Also show the permissions of each role
        #[arg(long)]
        detail: bool,
    },
    /// List all users
    #[command(alias = "ls", after_help = "Example:\n  kvctl user list -o json")]
    List,
    /// Change the password of a user, which ends that user's logins
    #[command(after_help = "\
Examples:
  kvctl user passwd ana                 # prompts for the password
  cat password.txt | kvctl user passwd ana")]
    Passwd {
        /// User name, optionally with the new password
        #[arg(value_name = "NAME[:PASSWORD]")]
        user: UserArg,
    },
    /// Grant a role to a user
    #[command(after_help = "Example:\n  kvctl user grant-role ana reader")]
    GrantRole {
        /// User name
        name: String,
        /// Role name
        role: String,
    },
    /// Revoke a role from a user
    #[command(after_help = "Example:\n  kvctl user revoke-role ana reader")]
    RevokeRole {
        /// User name
        name: String,
        /// Role name
        role: String,
    },
}

/// `role`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl role add reader
  kvctl role grant-permission reader read --prefix app/
  kvctl role get reader

While auth is enabled, only users with the role root can manage roles. Guide: kvctl help auth"
)]
pub(crate) struct RoleArgs {
    #[command(subcommand)]
    pub(crate) command: RoleCommand,
}

/// The subcommands of `role`.
#[derive(Debug, Subcommand)]
pub(crate) enum RoleCommand {
    /// Create a role without permissions
    #[command(after_help = "Example:\n  kvctl role add reader")]
    Add {
        /// Role name
        role: String,
    },
    /// Delete a role, and revoke it from all users
    #[command(aliases = ["del", "remove"], after_help = "Example:\n  kvctl role delete reader")]
    Delete {
        /// Role name
        role: String,
    },
    /// Show the permissions of a role
    #[command(alias = "show", after_help = "Example:\n  kvctl role get reader")]
    Get {
        /// Role name
        role: String,
    },
    /// List all roles
    #[command(alias = "ls", after_help = "Example:\n  kvctl role list -o json")]
    List,
    /// Allow a role to read or write a key, a prefix or a range
    #[command(after_help = "\
Examples:
  kvctl role grant-permission reader read --prefix app/
  kvctl role grant-permission deployer readwrite app/version
  kvctl role grant-permission auditor read --prefix ''      # all keys

A grant replaces the role's earlier permission for exactly the same keys. A lock NAME needs
readwrite on the prefix NAME/.")]
    GrantPermission {
        /// Role name
        role: String,
        /// Type of access
        #[arg(value_enum)]
        access: AccessArg,
        #[command(flatten)]
        keys: PermissionKeys,
    },
    /// Remove a permission from a role
    #[command(after_help = "\
Example:
  kvctl role revoke-permission reader --prefix app/

The keys must be exactly those of a permission that `kvctl role get` shows.")]
    RevokePermission {
        /// Role name
        role: String,
        #[command(flatten)]
        keys: PermissionKeys,
    },
}

/// What a permission allows.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum AccessArg {
    Read,
    Write,
    Readwrite,
}

/// The keys of a permission.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct PermissionKeys {
    /// One key
    #[arg(value_parser = values::raw())]
    key: Option<Bytes>,
    /// All keys with this prefix
    #[arg(long, value_parser = values::raw())]
    prefix: Option<Bytes>,
    /// All keys from FROM up to, but not including, TO; an empty TO means no upper bound
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"], value_parser = values::raw())]
    range: Option<Vec<Bytes>>,
}

impl From<PermissionKeys> for Keys {
    fn from(PermissionKeys { key, prefix, range }: PermissionKeys) -> Keys {
        match (prefix, range.as_deref()) {
            (Some(prefix), _) => Keys::Prefix(prefix),
            (None, Some([from, to])) => {
                Keys::Range(from.clone(), Some(to.clone()).filter(|to| !to.is_empty()))
            }
            (None, _) => Keys::Key(key.unwrap_or_default()),
        }
    }
}

/// `auth`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl user add root
  kvctl user grant-role root root
  kvctl auth enable
  kvctl --user root auth status

Guide: kvctl help auth"
)]
pub(crate) struct AuthArgs {
    #[command(subcommand)]
    pub(crate) command: AuthCommand,
}

/// The subcommands of `auth`.
#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Require every client to be a user, and enforce permissions
    #[command(after_help = "\
Example:
  kvctl auth enable                     # needs the user root with the role root")]
    Enable,
    /// Give every client full access again; users and roles are kept
    #[command(after_help = "Example:\n  kvctl auth disable --user root")]
    Disable,
    /// Show whether auth is enabled
    #[command(after_help = "Example:\n  kvctl auth status -o json")]
    Status,
    /// Set a new root password through the data directory of a running server
    #[command(after_help = "\
Examples:
  kvctl auth reset-root --id s1         # prompts for the new password
  cat password.txt | kvctl auth reset-root --data data/s1

Use this command if the root password is lost. Run it on the machine of any one member, as the
server's user or as the system's root user. It needs no login: it leaves the hash of the password
in the data directory, and waits until the server has applied it. The cluster must have a leader.")]
    #[command(mut_arg("data", |data| data.help("The data directory of a running server")))]
    ResetRoot(LogLocationArgs),
}
