//! The arguments of `config`, which checks and shows a configuration.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::completes::Completes;

/// `config`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl config check kv.toml
  kvctl config show --id s1

Without --running, these commands read files only and need no server. For the keys of the file,
see `kvctl help config`."
)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    pub(crate) command: ConfigCommand,
}

/// The subcommands of `config`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Check a configuration file
    #[command(after_help = "\
Examples:
  kvctl config check kv.toml
  kvctl config check /etc/kvctl/cluster.toml --id s1

Exits with code 0 if the file is valid, even if there are warnings. Otherwise it prints the first
error with its line, and exits with code 2.")]
    Check {
        /// The file to check [default: the file that other commands read]
        file: Option<PathBuf>,
        /// Also check that the file lists this server, and that its certificates can be loaded
        #[arg(long, value_name = "ID", add = Completes::Servers)]
        id: Option<String>,
    },
    /// Show the effective value of every setting, and its source
    #[command(after_help = "\
Examples:
  kvctl config show
  kvctl config show --id s1
  kvctl config show /etc/kvctl/cluster.toml -o json
  kvctl config show --running           # the settings of the running servers

A source is a line of the file, an environment variable, or the default. These are the values for a
process that starts now, in this environment. With --running, the servers report the values that
they use, which needs the role root if auth is enabled.")]
    Show {
        /// The file to show [default: the file that other commands read]
        file: Option<PathBuf>,
        /// Show the settings of this server only, with {id} expanded in paths
        #[arg(long, value_name = "ID", add = Completes::Servers)]
        id: Option<String>,
        /// Show the settings of the running servers instead of a file
        #[arg(long, conflicts_with = "file")]
        running: bool,
    },
}

impl ConfigCommand {
    pub(crate) fn needs_server(&self) -> bool {
        matches!(self, ConfigCommand::Show { running: true, .. })
    }
}
