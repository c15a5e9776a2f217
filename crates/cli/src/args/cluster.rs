//! The arguments of the commands about a cluster: its health, its members and its leader.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::completes::Completes;
use super::values;

/// `health`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl health
  kvctl health --wait                   # before restarting the next server
  kvctl health --wait=30s -o json
  kvctl health --strict                 # also fail for a slow disk or link

Prints one line, and exits with code 0 if the cluster is healthy, 16 if it is degraded, or 17 if
it is unavailable. A warning, such as a slow disk, changes the exit code only with --strict.

Guide: kvctl help health")]
pub(crate) struct HealthArgs {
    /// Repeat the check until the cluster is healthy, for at most DURATION (5m if omitted)
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        default_missing_value = "5m",
        value_parser = values::duration
    )]
    pub(crate) wait: Option<Duration>,
    /// Count a cluster with warnings as degraded
    #[arg(long)]
    pub(crate) strict: bool,
}

/// `support-bundle`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl support-bundle bundle.json
  kvctl support-bundle - | gzip > bundle.json.gz

The bundle is one JSON document with the status, running settings, metrics and recent events of
every server. It has addresses and file paths, but no keys, values or secrets. An unreachable server
is noted in it. The command needs no leader, and needs the role root if auth is enabled.")]
pub(crate) struct SupportBundleArgs {
    /// The file to create, or - for stdout. With --yes, an existing file is replaced
    pub(crate) file: PathBuf,
}

/// `member`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl member list
  kvctl member add s5 127.0.0.1:10004
  kvctl member replace s3               # after restarting s3 with an empty data directory
  kvctl member replace s3 s6 127.0.0.1:10005
  kvctl member remove s4

Start a new server first, with `kvctl serve --id s5 --join HOST:PORT --addr HOST:PORT`. It waits
until you add it with `member add`, `member replace` or `member sync`. A member that has only lost
its data returns by itself. See `kvctl help membership`."
)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    pub(crate) command: MemberCommand,
}

/// What is done to the members.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members and the servers that are waiting to join
    #[command(after_help = "Examples:\n  kvctl member list\n  kvctl member list -o json")]
    List,
    /// Add a server to the cluster
    Add(AddArgs),
    /// Promote a learner to a voter once it has caught up
    Promote(PromoteArgs),
    /// Remove a server from the cluster
    Remove(RemoveArgs),
    /// Replace a member with a new server in a single membership change
    Replace(ReplaceArgs),
    /// Make the members equal to the servers of the configuration file
    Sync(SyncArgs),
}

/// The arguments of `member sync`.
#[derive(Clone, Debug, Args)]
#[command(
    long_about = "Make the members equal to the servers of the configuration file.\n\nIt shows its \
                  plan, adds the servers that the cluster lacks, and then removes the members that \
                  the file lacks. New servers must be running with empty data directories. It \
                  keeps a quorum, promotes no learner that was added with --learner, and can be \
                  repeated.",
    after_help = "Examples:\n  kvctl member sync --dry-run\n  kvctl member sync --yes"
)]
pub(crate) struct SyncArgs {
    /// Show the plan, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `member add`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl member add s5
  kvctl member add s5 127.0.0.1:10004 --learner

Start the server first, with `kvctl serve --id s5 --join HOST:PORT --addr HOST:PORT`.

This command waits up to --timeout for the server to appear. It then waits until the server has
caught up and become a voter. It exits with code 124 only if the server makes no progress for the
duration of --timeout. Even then, the cluster continues to promote the server.")]
pub(crate) struct AddArgs {
    /// Server ID
    #[arg(value_name = "ID")]
    pub(crate) id: String,
    /// Address at which peers reach the new server [default: the address it advertises]
    #[arg(value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) address: Option<String>,
    /// Add the server as a learner, which replicates the log but does not vote until promoted
    #[arg(long)]
    pub(crate) learner: bool,
}

/// `member promote`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl member promote s5
  kvctl member promote s5 --timeout 1m  # wait longer for a stalled learner")]
pub(crate) struct PromoteArgs {
    /// Server ID of the learner
    #[arg(value_name = "ID", add = Completes::Servers)]
    pub(crate) id: String,
}

/// `member remove`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl member remove s4
  kvctl member remove s4 --yes

If you remove the leader, another server takes over. If the remaining cluster could not tolerate
a server failure, the command prompts for confirmation; use --yes in scripts.

Stop the server after removing it. To add it again later, start it with an empty data directory
and run `kvctl member add`.")]
pub(crate) struct RemoveArgs {
    /// Server ID
    #[arg(value_name = "ID", add = Completes::Servers)]
    pub(crate) id: String,
}

/// `member replace`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl member replace s3               # after restarting s3 with an empty data directory
  kvctl member replace s3 s6            # replace s3 with s6, which is waiting to join
  kvctl member replace s3 s6 127.0.0.1:10005

The new server catches up first. A single membership change then makes it a voter and removes the
old server, so the number of voters never drops.")]
pub(crate) struct ReplaceArgs {
    /// ID of the server to remove
    #[arg(value_name = "OLD", add = Completes::Servers)]
    pub(crate) old: String,
    /// ID of the server to add [default: OLD, restarted with an empty data directory]
    #[arg(value_name = "NEW")]
    pub(crate) new: Option<String>,
    /// Address at which peers reach the new server [default: the address it advertises]
    #[arg(value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) address: Option<String>,
}

/// `leader`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl leader show
  kvctl leader transfer                 # to the server with the most up-to-date log
  kvctl leader transfer s2"
)]
pub(crate) struct LeaderArgs {
    #[command(subcommand)]
    pub(crate) command: LeaderCommand,
}

/// What is done about the leader.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaderCommand {
    /// Show the current leader
    #[command(after_help = "\
Examples:
  kvctl leader show
  kvctl leader show -o json

Exits with code 7 if there is no leader.")]
    Show,
    /// Transfer leadership to another server
    Transfer(TransferArgs),
}

/// `leader transfer`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl leader transfer
  kvctl leader transfer s2

Writes pause briefly during the transfer. If the target does not take over within an election
timeout, the current leader stays in place and the command exits with code 6.")]
pub(crate) struct TransferArgs {
    /// ID of the new leader [default: the server with the most up-to-date log]
    #[arg(value_name = "ID", add = Completes::Servers)]
    pub(crate) id: Option<String>,
}
