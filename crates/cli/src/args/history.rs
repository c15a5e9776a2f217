//! The arguments of the commands that read changes, and discard them.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use clap_complete::engine::ArgValueCompleter;
use kvstore::store::command::CommandLimits;
use kvstore::{Keys, List, Revision};

use super::values;
use crate::completion;
use crate::failure::Failure;

/// The revision that a read is about.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct RevisionArgs {
    /// Read the keys as they were at this revision; 0 is the present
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
    /// The key
    #[arg(
        value_parser = values::raw(),
        add = ArgValueCompleter::new(completion::keys),
        required_unless_present_any = ["prefix", "range"],
        conflicts_with_all = ["prefix", "range"]
    )]
    pub(crate) key: Option<Bytes>,
    /// All keys that begin with this
    #[arg(long, value_parser = values::raw(), conflicts_with = "range")]
    pub(crate) prefix: Option<Bytes>,
    /// All keys from FROM up to TO, without TO
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"], value_parser = values::raw())]
    pub(crate) range: Option<Vec<Bytes>>,
}

impl KeysArgs {
    pub(crate) fn selected(&self) -> Result<Keys, Failure> {
        let keys = match (&self.key, &self.prefix, self.range.as_deref()) {
            (Some(key), _, _) => Keys::from(key),
            (_, Some(prefix), _) => Keys::prefix(prefix),
            (_, _, Some([from, to])) => Keys::range(from..to),
            _ => return Err(Failure::usage("name a key, --prefix or --range")),
        };
        keys.validate(&CommandLimits::default()).map_err(|why| Failure::usage(why.to_string()))?;
        Ok(keys)
    }
}

/// `watch`.
#[derive(Args, Debug)]
#[command(after_help = include_str!("../help/watch.txt"))]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    pub(crate) keys: KeysArgs,
    /// Begin with the changes of this revision; 0 is now
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "initial")]
    pub(crate) rev: u64,
    /// Begin with the present keys, as puts
    #[arg(long)]
    pub(crate) initial: bool,
    /// With the value before each change
    #[arg(long, alias = "prev-kv")]
    pub(crate) prev: bool,
    /// Only changes of this type; --initial still gives all keys
    #[arg(long, value_name = "TYPE", value_enum)]
    pub(crate) only: Option<EventType>,
    /// While nothing happens, print every two seconds up to which revision all was seen
    #[arg(long, alias = "progress-notify")]
    pub(crate) progress: bool,
    /// End after so many events, be it within a revision
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// A command to run for each event
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// What a change did.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum EventType {
    Put,
    Delete,
}

/// `history`.
#[derive(Args, Debug)]
#[command(after_help = include_str!("../help/history.txt"))]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    pub(crate) keys: KeysArgs,
    /// Only changes at this revision and later; 0 is all that are kept
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) rev: u64,
    /// At most so many changes: the oldest
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Take the answer of any server as it is, even if it is behind
    #[arg(long)]
    pub(crate) stale: bool,
}

/// `compact`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl compact 1700
  kvctl compact 1700 --yes              without the question that a terminal is asked

The leader compacts by itself, so this is needed only to free memory sooner. The present keys stay.
Reads at REV and later still work; earlier ones end with 13.
The present revision: kvctl status. More: kvctl help history.")]
pub(crate) struct CompactArgs {
    /// The oldest revision to keep
    #[arg(value_name = "REV", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) revision: u64,
}
