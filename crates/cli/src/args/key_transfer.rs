//! The arguments of the commands that move keys as JSON.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;

use super::history::RevisionArgs;
use super::lease::FenceArgs;
use super::values;

/// A prefix, as an operand or behind `--prefix`.
#[derive(Args, Debug)]
pub(crate) struct PrefixArgs {
    /// Include only keys with this prefix
    #[arg(value_name = "PREFIX", value_parser = values::raw(), conflicts_with = "prefix")]
    key: Option<Bytes>,
    /// Same as the PREFIX argument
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
  kvctl export app/ --rev 17            # export the keys at revision 17

The output is one JSON object per line, regardless of -o. All keys are read at the same revision,
which -v prints. If the scan fails, the output is empty or ends inside a line, and import
refuses it.

Keys with a lease are skipped, and their number is reported on stderr. The exit code is then 5,
unless each of them belongs to a lock or has a TTL of at most 5 minutes, as a registration has.

The --timeout option applies to each chunk of the response, not to the whole export. If the
output is consumed slowly, the rest is buffered in a temporary file in TMPDIR. See
`kvctl help backup`.")]
pub(crate) struct ExportArgs {
    /// Which keys
    #[command(flatten)]
    pub(crate) keys: PrefixArgs,
    /// When
    #[command(flatten)]
    pub(crate) at: RevisionArgs,
    /// Exit with code 0 even if keys with a long TTL are skipped
    #[arg(long)]
    pub(crate) skip_leased: bool,
}

/// `import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl import keys.jsonl
  kvctl import keys.jsonl --dry-run     # count the new and changed keys
  kvctl import defaults.jsonl --if-absent
  gunzip -c app.jsonl.gz | kvctl import -
  etcdctl get app/ --prefix -w json | kvctl import -
  consul kv export app/ | kvctl import - --skip-unchanged

The format is detected by content: the JSON Lines that export prints, such as
`{\"key\":\"ana\",\"value\":\"4\"}`, the output of `etcdctl get -w json`, or that of
`consul kv export`. Only keys and values are imported, and keys get new revisions. Keys with a
lease are skipped; unless all of them belong to locks, the exit code is then 5. To replace an etcd
cluster, see MIGRATION.md in the manual. See also `kvctl help other-stores`.

Values for the same key are written in order. A file is fully validated before the first write;
input from a pipe is written as it arrives. If standard input is a terminal, the command prompts
for confirmation before it changes existing keys.

An import is not atomic. If it stops early, it reports which lines were written and how to
resume. The --timeout option applies to each write, not to the whole import. See
`kvctl help backup`.")]
pub(crate) struct ImportArgs {
    /// File to import, or - for standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Skip keys that already exist
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Do not rewrite a key that already has the value and no lease
    #[arg(long)]
    pub(crate) skip_unchanged: bool,
    /// Exit with code 0 even if keys with a lease are skipped
    #[arg(long)]
    pub(crate) skip_leased: bool,
    /// Import keys that have flags in Consul without these flags
    #[arg(long)]
    pub(crate) drop_flags: bool,
    /// Accept an etcd response without any value, which looks like that of --keys-only
    #[arg(long)]
    pub(crate) allow_empty_values: bool,
    /// Accept empty input, or etcd output that lacks keys because of --limit
    #[arg(long)]
    pub(crate) allow_partial: bool,
    /// Validate the input and compare it with the cluster, without writing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Start at this line, or at this entry of an etcd or Consul export
    #[arg(long, visible_alias = "from-entry", value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) from_line: u64,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
}
