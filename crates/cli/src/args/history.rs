//! The arguments of the commands that read changes, and discard them.

use std::ffi::OsString;
use std::time::Duration;

use archive::Destination;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use kvstore::store::command::CommandLimits;
use kvstore::{Keys, List, Revision};

use super::completes::Completes;
use super::source::{ReadArchiveArgs, StorageArgs, destination};
use super::values;
use crate::failure::Failure;
use crate::key_filter::KeyFilter;
use crate::local_time;

/// The revision that a read is about.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct RevisionArgs {
    /// Read at this revision; 0 means the current revision
    #[arg(long, value_name = "N")]
    rev: Option<u64>,
}

impl RevisionArgs {
    /// `None` for the present.
    pub(crate) fn revision(self) -> Option<Revision> {
        self.rev.filter(|revision| *revision > 0).map(Revision)
    }

    /// The same list at this revision.
    pub(crate) fn apply(self, list: List) -> List {
        if let Some(revision) = self.revision() { list.at_revision(revision) } else { list }
    }
}

/// One key, a prefix or a range.
#[derive(Args, Debug)]
pub(crate) struct KeysArgs {
    /// Key to select
    #[arg(
        value_parser = values::raw(),
        add = Completes::Keys,
        required_unless_present_any = ["prefix", "range"],
        conflicts_with_all = ["prefix", "range"]
    )]
    pub(crate) key: Option<Bytes>,
    /// Select all keys with this prefix
    #[arg(long, value_parser = values::raw(), conflicts_with = "range")]
    pub(crate) prefix: Option<Bytes>,
    /// Select all keys from FROM (inclusive) to TO (exclusive)
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"], value_parser = values::raw())]
    pub(crate) range: Option<Vec<Bytes>>,
}

impl KeysArgs {
    pub(crate) fn selected(&self) -> Result<Keys, Failure> {
        let keys = match (&self.key, &self.prefix, self.range.as_deref()) {
            (Some(key), _, _) => Keys::from(key),
            (_, Some(prefix), _) => Keys::prefix(prefix),
            (_, _, Some([from, to])) => Keys::range(from..to),
            _ => return Err(Failure::usage("specify a key, --prefix or --range")),
        };
        keys.validate(&CommandLimits::default()).map_err(|why| Failure::usage(why.to_string()))?;
        Ok(keys)
    }
}

/// Keys that may be limited to a namespace of Kubernetes.
#[derive(Args, Debug)]
#[command(mut_arg("key", |key| key.required_unless_present("namespace")))]
pub(crate) struct KeyFilterArgs {
    #[command(flatten)]
    keys: KeysArgs,
    /// Select only this Kubernetes namespace and its objects; the prefix is then /registry/ by
    /// default
    #[arg(long, value_name = "NAME", value_parser = namespace)]
    namespace: Option<String>,
}

impl KeyFilterArgs {
    pub(crate) fn selected(&self) -> Result<KeyFilter, Failure> {
        let keys = match self.keys {
            KeysArgs { key: None, prefix: None, range: None } => Keys::prefix("/registry/"),
            _ => self.keys.selected()?,
        };
        Ok(KeyFilter { keys, namespace: self.namespace.clone() })
    }
}

fn namespace(text: &str) -> Result<String, &'static str> {
    let is_allowed = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
    match !text.is_empty() && text.chars().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err("the name of a namespace has only lowercase letters, digits and hyphens"),
    }
}

/// `watch`.
#[derive(Args, Debug)]
#[command(after_help = include_str!("../help/watch.txt"))]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    pub(crate) keys: KeysArgs,
    /// Start at this revision (inclusive); 0 means new changes only
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "initial")]
    pub(crate) rev: u64,
    /// Print the existing keys as put events first
    #[arg(long)]
    pub(crate) initial: bool,
    /// Include the previous value in each event
    #[arg(long, alias = "prev-kv")]
    pub(crate) prev: bool,
    /// Report only events of this type; --initial still prints all keys
    #[arg(long, value_name = "TYPE", value_enum)]
    pub(crate) only: Option<EventType>,
    /// While idle, print the revision that the watch has reached every two seconds
    #[arg(long, alias = "progress-notify")]
    pub(crate) progress: bool,
    /// Exit after N events, even in the middle of a revision
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Run CMD once for a burst of events, after none has arrived for this long, but at the latest
    /// after ten times as long
    #[arg(long, value_name = "DURATION", value_parser = values::duration, requires = "command")]
    pub(crate) debounce: Option<Duration>,
    /// Command to run for each event
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// What a change did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum EventType {
    Put,
    Delete,
}

/// `history`.
#[derive(Args, Debug)]
#[command(after_help = include_str!("../help/history.txt"))]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    pub(crate) keys: KeyFilterArgs,
    /// Start at this revision (inclusive); 0 means all retained history
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) rev: u64,
    /// Show only the oldest N changes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Show only changes of this type
    #[arg(long, value_name = "TYPE", value_enum)]
    pub(crate) only: Option<EventType>,
    /// Read the local state of any server; the result may be stale
    #[arg(long, conflicts_with = "from")]
    pub(crate) stale: bool,
    /// Read the changes from an archive [default: the history of the cluster]
    #[arg(long, value_name = "DEST", value_parser = destination())]
    pub(crate) from: Option<Destination>,
    /// Start at this time, such as '14:05' or '2h ago'; needs --from
    #[arg(long, value_name = "TIME", value_parser = local_time::parse, requires = "from")]
    #[arg(allow_hyphen_values = true)]
    pub(crate) since: Option<u64>,
    /// Stop at this time; needs --from
    #[arg(long, value_name = "TIME", value_parser = local_time::parse, requires = "from")]
    #[arg(allow_hyphen_values = true)]
    pub(crate) until: Option<u64>,
    #[command(flatten)]
    pub(crate) storage: StorageArgs,
    #[command(flatten)]
    pub(crate) identities: ReadArchiveArgs,
}

/// `compact`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl compact 1700
  kvctl compact 1700 --yes              # skip the confirmation prompt

By default, the leader of `kvctl serve` compacts the history automatically. With etcd's flags, it
does so only with --auto-compaction-retention, at the storage quota or on a full disk.

Current keys are not affected. Reads at REV or later still work; reads at earlier revisions exit
with code 13. `kvctl status` shows the current revision. See `kvctl help history`.")]
pub(crate) struct CompactArgs {
    /// Oldest revision to keep
    #[arg(value_name = "REV", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) revision: u64,
    #[command(flatten)]
    pub(crate) fences: super::lease::FenceArgs,
}
