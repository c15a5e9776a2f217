//! The arguments of the commands that move keys as JSON lines.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;

use super::history::RevisionArgs;
use super::lease::FenceArgs;
use super::values;

/// A prefix, as an operand or behind `--prefix`.
#[derive(Args, Debug)]
pub(crate) struct PrefixArgs {
    /// Only keys that begin with this
    #[arg(value_name = "PREFIX", value_parser = values::raw(), conflicts_with = "prefix")]
    key: Option<Bytes>,
    /// The same as PREFIX
    #[arg(long, value_parser = values::raw())]
    prefix: Option<Bytes>,
}

impl PrefixArgs {
    /// Empty if none was given.
    pub(crate) fn into_prefix(self) -> Bytes {
        self.key.or(self.prefix).unwrap_or_default()
    }
}

/// `export`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl export > keys.jsonl
  kvctl export app/ | gzip > app.jsonl.gz
  kvctl export app/ --rev 17            as they were at revision 17

One JSON object a line, whatever -o says. All keys are of one revision; -v names it. --timeout is
about each part of the answer, not about all. If the reader is slow, the rest waits for it in a
temporary file (TMPDIR). The output is complete only if this ends with 0. Keys on a lease are left
out, and stderr says how many. More: kvctl help backup.")]
pub(crate) struct ExportArgs {
    /// Which keys
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
    /// When
    #[command(flatten)]
    pub(crate) at: RevisionArgs,
}

/// `import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl import keys.jsonl
  kvctl import keys.jsonl --dry-run     how many keys are new, and how many would change
  kvctl import defaults.jsonl --if-absent
  gunzip -c app.jsonl.gz | kvctl import -

A line is {\"key\":\"ana\",\"value\":\"4\"}, as export prints it. The lines of one key are written
in order. Lines with a lease are skipped. A file is checked whole before anything is written; a
pipe is written as it arrives. If standard input is a terminal, this asks before it changes
existing keys.

It is not atomic. If it stops, it says which lines are done and how to go on. --timeout is about
each write, not about all. More: kvctl help backup.")]
pub(crate) struct ImportArgs {
    /// The file; - is standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Leave keys that exist as they are
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Check the lines and compare them with the cluster, but write nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Begin at this line
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from_line: u64,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
}
