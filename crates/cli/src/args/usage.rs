//! The arguments of `du`.

use bytes::Bytes;
use clap::Args;
use kvstore::store::usage::UsageQuery;

use super::completes::Completes;
use super::values;

/// `du`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl du                              # the largest prefixes
  kvctl du /registry/pods/ --depth 1    # the Pods of Kubernetes, by namespace

Sizes are those of keys and uncompressed values. `live` counts the current versions, and `history`
the replaced or deleted ones that are not compacted yet. The server reads no value for this.")]
pub(crate) struct DuArgs {
    /// Measure only the keys with this prefix
    #[arg(value_parser = values::raw(), add = Completes::Keys)]
    pub(crate) prefix: Option<Bytes>,
    /// Show this many levels of prefixes
    #[arg(long, value_name = "N", default_value_t = UsageQuery::DEPTH_DEFAULT)]
    pub(crate) depth: u32,
    /// Show the N largest prefixes and keys, and sum up the others
    #[arg(long, value_name = "N", default_value_t = UsageQuery::LIMIT_DEFAULT)]
    pub(crate) limit: u32,
    /// Text that ends a prefix
    #[arg(long, value_name = "TEXT", value_parser = values::raw(), default_value = "/")]
    pub(crate) delimiter: Bytes,
    /// Read the local state of any server; the result may be stale
    #[arg(long)]
    pub(crate) stale: bool,
}
