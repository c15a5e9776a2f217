//! The arguments of `wal`, which works on the directory of a server that does not run.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::completes::Completes;

/// `wal`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl wal stat --data data/s1
  kvctl wal verify --data data/s1
  kvctl wal dump --data data/s1 --from 100
  kvctl wal repair --data data/s1

Stop the server first. All subcommands except repair are read-only: they create no files and work
on a read-only mount. For the kinds of corruption and how to handle them, see
`kvctl help recovery`."
)]
pub(crate) struct WalArgs {
    /// What to do
    #[command(subcommand)]
    pub(crate) command: WalCommand,
}

/// What can be done to a log.
#[derive(Debug, Subcommand)]
pub(crate) enum WalCommand {
    /// Summarize the log: entries, terms, hard state (term and vote), segments and owner
    #[command(after_help = "\
Examples:
  kvctl wal stat --data data/s1
  kvctl wal stat --id s1 --config examples/cluster.toml -o json

This command is fast because it reads only the ends of full segments. It does not prove that the
log is intact; use `kvctl wal verify` for that.")]
    Stat(LogLocationArgs),
    /// Print every log record, oldest first, with commands decoded
    Dump(DumpArgs),
    /// Check an entire data directory for corruption
    #[command(after_help = "\
Examples:
  kvctl wal verify --data data/s1
  kvctl wal verify --data data/s1 -o json || echo something is wrong

Exit codes, which apply even if the output pipe is closed early:
  0    the log, the snapshot, its value files and the server's identity are intact
  11   only the last write is incomplete (a torn tail); the next start repairs it
  10   data is corrupt; the output names the files, and the entries that are lost")]
    Verify(LogLocationArgs),
    /// Repair a damaged log
    Repair(RepairArgs),
}

/// Which log.
#[derive(Args, Debug)]
pub(crate) struct LogLocationArgs {
    /// A server's data directory, or a directory that contains only a log
    #[arg(
        long,
        value_name = "DIR",
        env = "KVCTL_DATA",
        hide_env_values = true,
        required_unless_present = "id"
    )]
    pub(crate) data: Option<PathBuf>,
    /// Use this server's data directory from the configuration, unless --data is given
    #[arg(long, value_name = "ID", add = Completes::Servers)]
    pub(crate) id: Option<String>,
}

/// `wal dump`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl wal dump --data data/s1
  kvctl wal dump --data data/s1 --from 100 --to 120
  kvctl wal dump --data data/s1 -o jsonl | jq -r 'select(.index == 7).command'

Prints one line per record: segment, batch within the segment, offset, kind, index, term, size in
bytes, and contents. Entries that a later leader replaced are included, because they are still on
disk. With --from or --to, the output is limited to entries in that range, truncations that
affect the range, and corrupt regions.

The dump reports corrupt regions and missing segments, continues past them, and exits with
code 0. Run `kvctl wal verify` to find out whether data was lost.")]
pub(crate) struct DumpArgs {
    /// Which log
    #[command(flatten)]
    pub(crate) location: LogLocationArgs,
    /// First log index to show
    #[arg(long, value_name = "INDEX")]
    pub(crate) from: Option<u64>,
    /// Last log index to show
    #[arg(long, value_name = "INDEX")]
    pub(crate) to: Option<u64>,
}

/// `wal repair`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl wal repair --data data/s1
  kvctl wal repair --data data/s1 --accept-data-loss

A lossless repair does what the next server start would do: it removes an incomplete last write
and rebuilds corrupt data from redundant copies in the log.

If entries or hard state (term and vote) are lost, the command reports exactly what it would
discard and changes nothing. With --accept-data-loss, it first copies the log to a sibling
directory, marks the server as missing data that it had stored, and then discards what cannot be
recovered. You can read the remaining log with `kvctl wal dump`, but the server can rejoin only as
a new member. Each segment that the repair replaces is renamed to `*.lost.*` and stays in the log
directory. If a repair is interrupted, run it again; the result is the same.

If only the payload of an entry is lost, the entry is never discarded, because other servers
still have it.")]
pub(crate) struct RepairArgs {
    /// Which log
    #[command(flatten)]
    pub(crate) location: LogLocationArgs,
    /// Discard data that cannot be recovered
    #[arg(long)]
    pub(crate) accept_data_loss: bool,
}
