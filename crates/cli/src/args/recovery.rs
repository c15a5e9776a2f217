//! The arguments of the commands that save a cluster's state, and of the one that saves what is
//! left of a cluster.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::key_transfer::PrefixArgs;
use super::values;
use super::wal::LogLocationArgs;

/// `recover`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl recover --data data/s1
  kvctl recover --data data/s1 --cluster demo --yes
  kvctl recover --data data/s1 --cluster demo --yes -o json

For a cluster that has lost its majority for good. The server must not run. What is left of it
becomes a cluster of this one server, under a new id: the lost servers can never come back into it.
Everything in the directory that can be served is kept, committed or not; what only the lost servers
had is gone. This says what that means here and goes on when the cluster's name is typed; a script
gives it with --cluster and says --yes. The other servers are asked first: while one answers that
it belongs to the old cluster, its majority may not be lost, and --force is needed as well.
Programs that run and knew the old cluster refuse the new one, which may lack writes that they were
told are done: restart them.

What is replaced stays as it was. Interrupted, the directory is the old cluster's or the new one's,
and the command can be run again. Choose the server whose log goes furthest: kvctl wal stat.")]
pub(crate) struct RecoverArgs {
    /// Which directory
    #[command(flatten)]
    pub(crate) location: LogLocationArgs,
    /// The name of the cluster, which must be that of the directory
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Go on although a server of the old cluster answers
    #[arg(long)]
    pub(crate) force: bool,
    /// Where others reach the server [default: where its cluster knew it]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) addr: Option<String>,
}

/// `snapshot`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl snapshot save monday.snapshot
  kvctl snapshot inspect monday.snapshot
  kvctl snapshot verify monday.snapshot
  kvctl snapshot show monday.snapshot app/
  kvctl snapshot restore monday.snapshot --data data/s1 --id s1

A snapshot is the whole state at one moment. The file has the format of a server's own, so those in
its directory can be looked at too. More: kvctl help backup."
)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    pub(crate) command: SnapshotCommand,
}

/// What is done with snapshots.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save the state of the cluster to a file
    Save(SaveArgs),
    /// Make a new cluster of one server out of a snapshot
    Restore(RestoreArgs),
    /// Print the keys in a snapshot as JSON lines
    Show(SnapshotShowArgs),
    /// Show what a snapshot stands for and what is in it
    #[command(after_help = "\
Examples:
  kvctl snapshot inspect monday.snapshot
  kvctl snapshot inspect monday.snapshot -o json
  kvctl snapshot inspect data/s1/snapshots/*.own

It reads the whole file. Of a damaged one it shows what can be read, and ends with 10.")]
    Inspect(SnapshotFileArgs),
    /// Read every byte of a snapshot and say whether it is whole
    #[command(after_help = "\
Examples:
  kvctl snapshot verify monday.snapshot
  kvctl snapshot verify monday.snapshot -o json || echo something is wrong
  gunzip -c monday.snapshot.gz | kvctl snapshot verify -

It ends with 0 if the file is whole, and with 10 if it is damaged; then it says where and what.")]
    Verify(SnapshotFileArgs),
}

impl SnapshotCommand {
    /// Whether it asks a cluster, rather than looking at a file.
    pub(crate) fn needs_server(&self) -> bool {
        matches!(self, SnapshotCommand::Save(_))
    }
}

/// `snapshot save`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl snapshot save monday.snapshot
  kvctl snapshot save monday.snapshot -o json
  kvctl snapshot save - | gzip > monday.snapshot.gz
  kvctl -e 127.0.0.1:10001 snapshot save old.snapshot --stale

Everything that was acknowledged before this began is in it, unless --stale is given: then it is
what some server has, with or without a leader. The file gets its name when it is whole and on the
disk, and never takes the place of another. --timeout is about each part of it, not about all.")]
pub(crate) struct SaveArgs {
    /// The file, which must not exist; - is standard output
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Take the state of any server as it is, even if it is behind
    #[arg(long)]
    pub(crate) stale: bool,
}

/// `snapshot restore`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl snapshot restore monday.snapshot --data data/s1 --id s1
  kvctl snapshot restore monday.snapshot --data copy --id s1 --cluster copy --addr 127.0.0.1:11000
  gunzip -c monday.snapshot.gz | kvctl snapshot restore - --data data/s1 --id s1

Restore on one server only: the others start empty and join it, with the commands that this prints.
The configured servers are asked first, and none may belong to a cluster of this name. If it is
interrupted, run it again. More: kvctl help backup.")]
pub(crate) struct RestoreArgs {
    /// The snapshot; - is standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// The data directory, which must be empty or missing [default: node.data of the configuration]
    #[arg(long, value_name = "DIR", env = "KVCTL_DATA", hide_env_values = true)]
    pub(crate) data: Option<PathBuf>,
    /// The server that will run on it
    #[arg(long, value_name = "ID")]
    pub(crate) id: String,
    /// The name of the new cluster [default: that of the configuration]
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    pub(crate) cluster: Option<String>,
    /// Where others reach the server [default: what the configuration says of it]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) addr: Option<String>,
    /// Go on although a cluster of this name answers
    #[arg(long)]
    pub(crate) force: bool,
}

fn cluster_name(name: &str) -> Result<String, String> {
    kvstore::config::check_cluster_name(name).map(|()| name.to_owned())
}

/// `snapshot show`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl snapshot show monday.snapshot
  kvctl snapshot show monday.snapshot app/ -o table
  kvctl snapshot show monday.snapshot app/ | kvctl import - --if-absent

The lines are those of export. The whole file is checked first: if its state is damaged, no key is
printed, and this ends with 10.")]
pub(crate) struct SnapshotShowArgs {
    /// The snapshot; - is standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Which keys
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
}

/// A file to look at.
#[derive(Args, Debug)]
pub(crate) struct SnapshotFileArgs {
    /// The file; - is standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
}
