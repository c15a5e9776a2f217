//! The arguments of `backup` and `revert`.

use std::path::PathBuf;
use std::time::Duration;

use archive::Destination;
use clap::{ArgGroup, Args, Subcommand};
use kvstore::Revision;

use super::history::KeyFilterArgs;
use super::lease::FenceArgs;
use super::recovery::SnapshotFormat;
use super::source::{ReadArchiveArgs, StorageArgs, destination};
use super::values;
use crate::local_time::{self, TimePoint};

/// `backup`.
#[derive(Args, Debug)]
#[command(
    subcommand_required = true,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    after_help = "\
Examples:
  kvctl backup run /mnt/backup/kvctl
  kvctl backup list /mnt/backup/kvctl
  kvctl backup extract /mnt/backup/kvctl before.snapshot --time '10m ago'

An archive has base snapshots and every change after them, so it can restore any moment.

Credentials for S3, in the order in which they are tried:
  --s3-credentials FILE, with AWS_PROFILE
  --instance-role, optionally with AWS_EC2_METADATA_SERVICE_ENDPOINT
  AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, optionally with AWS_SESSION_TOKEN
  AWS_SHARED_CREDENTIALS_FILE, with AWS_PROFILE
  AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN,
    optionally with AWS_ROLE_SESSION_NAME and AWS_ENDPOINT_URL_STS
  AWS_CONTAINER_CREDENTIALS_RELATIVE_URI, or AWS_CONTAINER_CREDENTIALS_FULL_URI
    with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE

Other settings for S3:
  region      AWS_REGION, AWS_DEFAULT_REGION or the profile's region; us-east-1 by default
  endpoint    AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, AWS_VIRTUAL_HOSTED_STYLE_REQUEST
  private CA  AWS_CA_BUNDLE
  encryption  AWS_SERVER_SIDE_ENCRYPTION, AWS_SSE_KMS_KEY_ID, AWS_SSE_BUCKET_KEY_ENABLED;
              or AWS_SSE_CUSTOMER_KEY_BASE64, which readers need too

Google Cloud needs one of these, and GOOGLE_BASE_URL sets its endpoint:
  GOOGLE_APPLICATION_CREDENTIALS
  --instance-role

Azure needs AZURE_STORAGE_CONNECTION_STRING, or AZURE_STORAGE_ACCOUNT with one of these:
  AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN
  AZURE_CLIENT_ID and AZURE_TENANT_ID, with AZURE_FEDERATED_TOKEN_FILE or AZURE_CLIENT_SECRET,
    and optionally with AZURE_AUTHORITY_HOST
  --instance-role, optionally with AZURE_CLIENT_ID and IDENTITY_ENDPOINT

AZURE_STORAGE_ENDPOINT sets Azure's endpoint. All services follow SSL_CERT_FILE and SSL_CERT_DIR.
A request uses HTTPS_PROXY or HTTP_PROXY according to its scheme, or else ALL_PROXY, unless NO_PROXY
lists its host.

Guide: kvctl help backup"
)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    pub(crate) command: BackupCommand,
}

/// What is done with an archive.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Keep an archive of the cluster current, until stopped
    Run(BackupRunArgs),
    /// Show the revisions and times that an archive can restore
    #[command(after_help = "\
Examples:
  kvctl backup list /mnt/backup/kvctl
  kvctl backup list s3://backups/kvctl -o json

It needs neither a cluster nor a key. It reads few files, so only `verify` finds all damage.")]
    List(ArchiveArgs),
    /// Read every file of an archive, and check it
    Verify(VerifyArchiveArgs),
    /// Write one moment of an archive to a snapshot file
    Extract(ExtractArgs),
}

/// Which archive.
#[derive(Args, Debug)]
pub(crate) struct ArchiveArgs {
    /// The archive: a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
    #[arg(value_name = "DEST", value_parser = destination())]
    destination: Destination,
    #[command(flatten)]
    storage: StorageArgs,
}

impl ArchiveArgs {
    pub(crate) fn source(&self) -> (&Destination, &StorageArgs) {
        (&self.destination, &self.storage)
    }
}

/// `backup run`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl backup run /mnt/backup/kvctl
  kvctl backup run s3://backups/kvctl --keep 30d --metrics 127.0.0.1:9379
  kvctl backup run s3://backups/kvctl --recipient \"$(age-keygen -y key.txt)\"

It continues where an earlier run has stopped. Once started, it follows failovers, and waits while
the cluster or the storage is unavailable. With auth, it needs the role root. If another backup is
writing to DEST, that one continues, and this one exits with code 6.")]
pub(crate) struct BackupRunArgs {
    #[command(flatten)]
    pub(crate) archive: ArchiveArgs,
    /// Keep every moment of this period restorable, and delete older files [default: the period
    /// stored in the archive; 7d for a new archive]
    #[arg(long, value_name = "DURATION", value_parser = period)]
    pub(crate) keep: Option<Duration>,
    /// Write the latest changes this often
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = values::duration)]
    pub(crate) interval: Duration,
    /// Write a new base snapshot at least this often
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = period)]
    pub(crate) base_every: Duration,
    /// Encrypt to this public age key; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(crate) recipient: Vec<String>,
    /// Continue an encrypted archive without encryption
    #[arg(long, conflicts_with = "recipient")]
    pub(crate) no_encryption: bool,
    /// Write a new base snapshot now, for example after `verify` has found damage. If another
    /// backup is running, let that one write it, and exit
    #[arg(long)]
    pub(crate) new_base: bool,
    /// Serve Prometheus metrics at /metrics on this address
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) metrics: Option<String>,
}

/// `backup verify`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl backup verify /mnt/backup/kvctl
  kvctl backup verify s3://backups/kvctl --identity key.txt

Prints what the intact files can restore. Exits with code 10 if a file is missing or damaged.")]
pub(crate) struct VerifyArchiveArgs {
    #[command(flatten)]
    pub(crate) archive: ArchiveArgs,
    #[command(flatten)]
    pub(crate) keys: ReadArchiveArgs,
}

/// `backup extract`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl backup extract /mnt/backup/kvctl latest.snapshot
  kvctl backup extract /mnt/backup/kvctl before.snapshot --rev 1041
  kvctl backup extract /mnt/backup/kvctl before.snapshot --time '2026-12-27 14:05'
  kvctl backup extract s3://backups/kvctl before.db --time '10m ago' --format etcd

Create a cluster from FILE with `kvctl snapshot restore`. A time without a zone is local. The
archive's times come from the clock of a server, so use --rev if the exact point matters.")]
pub(crate) struct ExtractArgs {
    #[command(flatten)]
    pub(crate) archive: ArchiveArgs,
    /// File to create, which must not exist, or - for standard output
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Extract this revision [default: the latest]
    #[arg(long, value_name = "N", value_parser = revision, conflicts_with = "time")]
    pub(crate) rev: Option<Revision>,
    /// Extract the state at this time, such as '2026-12-27 14:05' or '10m ago'
    #[arg(long, value_name = "TIME", value_parser = local_time::parse_point)]
    pub(crate) time: Option<TimePoint>,
    /// Format of the file
    #[arg(long, value_enum, default_value_t)]
    pub(crate) format: SnapshotFormat,
    #[command(flatten)]
    pub(crate) keys: ReadArchiveArgs,
}

/// `revert`.
#[derive(Args, Debug)]
#[command(
    group(ArgGroup::new("moment").args(["rev", "time"]).required(true)),
    after_help = "\
Examples:
  kvctl revert --prefix app/ --rev 1041
  kvctl revert --prefix app/ --rev 1041 --if-absent --dry-run
  kvctl revert --prefix app/ --time '10m ago' --from /mnt/backup/kvctl
  kvctl revert --namespace shop --rev 1041 --from s3://backups/kvctl

It lists the keys that it would create (+), change (~), delete (-) and skip (!), and asks for
confirmation. The keys are written one by one, as new revisions.

It skips the keys of locks, keys that a live lease now owns, and keys whose earlier lease has ended,
which --ttl restores. It also leaves a key alone that changes after the list. The exit code is 5 if
an earlier value is still missing, except that of a lock."
)]
pub(crate) struct RevertArgs {
    #[command(flatten)]
    pub(crate) keys: KeyFilterArgs,
    /// Return to the state at this revision, which is one before the mistake
    #[arg(long, value_name = "N", value_parser = revision)]
    pub(crate) rev: Option<Revision>,
    /// Return to the state at this time; needs --from
    #[arg(long, value_name = "TIME", value_parser = local_time::parse_point, requires = "from")]
    pub(crate) time: Option<TimePoint>,
    /// Read that state from an archive [default: the history of the cluster]
    #[arg(long, value_name = "DEST", value_parser = destination())]
    pub(crate) from: Option<Destination>,
    /// Accept an archive of another cluster, or of this one before a restore
    #[arg(long, requires = "from")]
    pub(crate) other_cluster: bool,
    /// Also restore the keys whose lease has ended, with this time to live, such as 30s or 20h
    #[arg(long, value_parser = values::ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Only restore the keys that are missing now; change and delete nothing
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Only list the changes
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    #[command(flatten)]
    pub(crate) identities: ReadArchiveArgs,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
}

fn revision(text: &str) -> Result<Revision, &'static str> {
    text.trim().parse().ok().filter(|it| *it > 0).map(Revision).ok_or("expected a number from 1")
}

/// A bare number is refused: `--keep 7` more likely means days than seconds.
fn period(text: &str) -> Result<Duration, String> {
    match text.trim().parse::<u64>() {
        Ok(_) => Err("add a unit, such as 12h or 7d".to_owned()),
        Err(_) => values::ttl(text),
    }
}
