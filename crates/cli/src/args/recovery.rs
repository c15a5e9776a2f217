//! The arguments of the commands that save a cluster's state, and of the one that saves what is
//! left of a cluster.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgAction, Args, Subcommand};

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

Use this command only when a cluster has permanently lost its majority, or when the data directory
of its only server is damaged. Choose the surviving server with the most up-to-date log (compare
them with `kvctl wal stat`), and stop it first.

The server becomes a single-server cluster with a new cluster ID, which the lost members can
never rejoin. All usable data in the directory is kept, including uncommitted entries. Writes
that only the lost servers stored are lost. The log is applied up to the first entry that is
damaged, or that compares a damaged value. Keys whose values are damaged are then dropped.

The command shows what will be kept and lost, and prompts for the cluster name as confirmation.
In scripts, use --cluster and --yes. It also contacts the other servers first. If one responds as
a member of the old cluster, the majority may still exist, and --force is required.

Restart client programs afterwards. Running clients of the old cluster reject the new one,
because it may be missing acknowledged writes.

The old files are kept unchanged. If recovery is interrupted, the directory belongs to either the
old cluster or the new one, and you can run the command again.")]
pub(crate) struct RecoverArgs {
    /// Which directory
    #[command(flatten)]
    pub(crate) location: LogLocationArgs,
    /// Cluster name, as confirmation; it must match the name in the data directory
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Proceed even if a server of the old cluster responds
    #[arg(long)]
    pub(crate) force: bool,
    /// Address to advertise [default: the server's address in the old cluster]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) addr: Option<String>,
    /// Start at this revision or higher; required if the system clock is wrong
    #[arg(long, value_name = "N")]
    pub(crate) min_revision: Option<u64>,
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

A snapshot file contains the entire state at one point in time. These commands also read a
server's Raft snapshots, but only next to their value files. See `kvctl help backup`.

restore, show, inspect and verify also read the snapshots of etcd 3.4 and later."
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
    /// Create a new cluster from a snapshot of kvctl or etcd
    Restore(RestoreArgs),
    /// Print the keys in a snapshot as JSON Lines
    Show(SnapshotShowArgs),
    /// Show a snapshot's metadata and a summary of its contents
    #[command(after_help = "\
Examples:
  kvctl snapshot inspect monday.snapshot
  kvctl snapshot inspect monday.snapshot -o json
  kvctl snapshot inspect data/s1/snapshots/*.own

Reads the entire file. If it is corrupt, prints what is readable and exits with code 10.")]
    Inspect(SnapshotFileArgs),
    /// Check an entire snapshot for corruption
    #[command(after_help = "\
Examples:
  kvctl snapshot verify monday.snapshot
  kvctl snapshot verify monday.snapshot -o json || echo something is wrong
  gunzip -c monday.snapshot.gz | kvctl snapshot verify -

Exits with code 0 if the file is intact. If it is corrupt, reports the location and kind of
corruption and exits with code 10.

For an etcd snapshot, it also lists everything that exceeds kvctl's limits, and then exits with
code 6.")]
    Verify(SnapshotFileArgs),
}

impl SnapshotCommand {
    /// Whether it asks a cluster, rather than looking at a file.
    pub(crate) fn needs_server(&self) -> bool {
        matches!(self, SnapshotCommand::Save(SaveArgs { data: None, .. }))
    }
}

/// `snapshot save`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl snapshot save monday.snapshot
  kvctl snapshot save monday.snapshot -o json
  kvctl snapshot save monday.db --format etcd
  kvctl snapshot save - | gzip > monday.snapshot.gz
  kvctl -e 127.0.0.1:10001 snapshot save old.snapshot --stale
  kvctl snapshot save last.db --data /var/lib/etcd --format etcd

etcd and etcdutl can read the file only if you use --format etcd.

The snapshot includes every write that was acknowledged before the command started. With --stale,
it contains the local state of one server instead, and no leader is required.

With --data, it contains the whole log of a stopped server, whose directory is not changed. That
can lack acknowledged writes, and can include writes that were never acknowledged.

FILE appears only after the snapshot is complete and synced to disk. An existing file is never
overwritten. The --timeout option applies to each chunk, not to the whole transfer.")]
pub(crate) struct SaveArgs {
    /// File to create, which must not exist, or - for standard output
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Save the state of any server, even if it is stale
    #[arg(long)]
    pub(crate) stale: bool,
    /// Read the data directory of a stopped server instead of contacting the cluster
    #[arg(long, value_name = "DIR", conflicts_with = "stale")]
    pub(crate) data: Option<PathBuf>,
    /// With --data, also save a member whose data differs from that of other members
    #[arg(long, requires = "data")]
    pub(crate) allow_mismatch: bool,
    /// Format of the file
    #[arg(long, value_enum, default_value_t)]
    pub(crate) format: SnapshotFormat,
}

/// The format of a saved snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum SnapshotFormat {
    /// The current keys, for kvctl
    #[default]
    Kvctl,
    /// Also the history, for kvctl, etcd and etcdutl
    Etcd,
}

/// `snapshot restore`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl snapshot restore monday.snapshot --data data/s1 --id s1
  kvctl snapshot restore monday.snapshot --data copy --id s1 --cluster copy --addr 127.0.0.1:11000
  gunzip -c monday.snapshot.gz | kvctl snapshot restore - --data data/s1 --id s1
  kvctl snapshot restore etcd.db --name m1 --initial-cluster m1=http://a:2380,m2=http://b:2380

Restore on one server only. Start the other servers with empty data directories and the commands
that restore prints. The members of --initial-cluster join automatically, and the cluster serves
clients once a majority of them has joined.

Use --id for a server that starts with `kvctl serve`, and etcdutl's options for one that starts
with etcd's flags. Their values must match those flags.

From an etcd snapshot, keys keep their revisions, versions and leases, and users keep their roles
and passwords.

The revision jumps ahead, so that no revision or fencing token of the old cluster is used again,
and earlier revisions read as compacted. With etcdutl's options, --bump-revision N sets the jump
instead, as in etcd. `--bump-revision 0` keeps the revision, and the history of an etcd snapshot.

The command first contacts the configured servers, and fails if one belongs to a cluster with the
same name. If a restore is interrupted, run it again. See `kvctl help backup`.")]
pub(crate) struct RestoreArgs {
    /// Snapshot file, or - for standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Data directory, which must contain no data [default: node.data in the configuration]
    #[arg(long, value_name = "DIR", env = "KVCTL_DATA", hide_env_values = true)]
    pub(crate) data: Option<PathBuf>,
    /// ID of the server that will use the data directory
    #[arg(long, value_name = "ID", required_unless_present_any = INSTEAD_OF_ID)]
    pub(crate) id: Option<String>,
    /// Name of the new cluster [default: the name in the configuration]
    #[arg(long, value_name = "NAME", value_parser = cluster_name)]
    pub(crate) cluster: Option<String>,
    /// Address to advertise [default: this server's address in the configuration]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) addr: Option<String>,
    /// Start at this revision or higher; required if the system clock is wrong
    #[arg(long, value_name = "N")]
    pub(crate) min_revision: Option<u64>,
    /// Proceed even if a cluster with this name responds
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) hash_check: HashCheckArgs,
    #[command(flatten)]
    pub(crate) etcd: Box<EtcdutlArgs>,
}

/// With one of these options, the server has etcdutl's default name.
const INSTEAD_OF_ID: [&str; 4] =
    ["name", "data_dir", "initial_cluster", "initial_advertise_peer_urls"];

const ETCDUTL: &str = "Options of etcdutl";

/// The options of `etcdutl snapshot restore`.
#[derive(Args, Debug)]
pub(crate) struct EtcdutlArgs {
    /// Data directory [default: NAME.etcd]
    #[arg(long, value_name = "DIR", help_heading = ETCDUTL)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Name of this member, instead of --id [default: default]
    #[arg(long, value_name = "NAME", conflicts_with = "id", help_heading = ETCDUTL)]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
    /// Peer URL of this member [default: its URL in --initial-cluster, or http://localhost:2380]
    #[arg(long, value_name = "URL", conflicts_with = "addr", help_heading = ETCDUTL)]
    pub(crate) initial_advertise_peer_urls: Option<String>,
    /// All members, as NAME=URL,NAME=URL,...; the others join when they start
    #[arg(long, value_name = "LIST", help_heading = ETCDUTL)]
    pub(crate) initial_cluster: Option<String>,
    /// Token of the cluster, instead of --cluster [default: etcd-cluster]
    #[arg(long, value_name = "TOKEN", conflicts_with = "cluster", help_heading = ETCDUTL)]
    pub(crate) initial_cluster_token: Option<String>,
    /// Raise the revision by N instead of by the clock; with --id or --min-revision, by at least N
    #[arg(long, value_name = "N", help_heading = ETCDUTL)]
    pub(crate) bump_revision: Option<u64>,
    /// Drop the history, so that earlier revisions read as compacted
    #[arg(long, value_name = "BOOL", help_heading = ETCDUTL)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    pub(crate) mark_compacted: Option<bool>,
    /// Has no effect: a server with this flag moves the log there when it starts
    #[arg(long, value_name = "DIR", help_heading = ETCDUTL)]
    pub(crate) wal_dir: Option<PathBuf>,
}

/// Whether an etcd snapshot must have a checksum.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct HashCheckArgs {
    /// Accept a copy of etcd's member/snap/db, which has no checksum and may lack the last writes
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, default_value_t = false)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_default_value = true, hide_possible_values = true)]
    pub(crate) skip_hash_check: bool,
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

The output has the same format as `kvctl export`. The entire file is verified first. If the
stored state is corrupt, the command prints no keys and exits with code 10.")]
pub(crate) struct SnapshotShowArgs {
    #[command(flatten)]
    pub(crate) input: SnapshotFileArgs,
    /// Which keys
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
}

/// A file to look at.
#[derive(Args, Debug)]
pub(crate) struct SnapshotFileArgs {
    /// Snapshot file, or - for standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) hash_check: HashCheckArgs,
}
