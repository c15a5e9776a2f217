//! The arguments of `top` and `quota`.

use bytes::Bytes;
use clap::{ArgGroup, Args, Subcommand};

use super::completes::Completes;
use super::values;

/// `top`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl top                             # the last 10 seconds, updated until Ctrl-C
  kvctl top --long --once               # the last 5 minutes
  kvctl top -o json

It shows the requests of all members by user, address and prefix, the latest slow requests, and the
connections that have watches or renew leases. With authentication, it needs the role root. To limit
a prefix, see `kvctl help quota`; to learn who has changed a key, see `kvctl help audit`.")]
pub(crate) struct TopArgs {
    /// Cover the last 5 minutes instead of the last 10 seconds
    #[arg(long)]
    pub(crate) long: bool,
    /// Print once, even on a terminal
    #[arg(long)]
    pub(crate) once: bool,
    /// Show this many rows of each table [default: 10, or as many as fit on the terminal]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) limit: Option<u16>,
}

/// `quota`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl quota set /registry/events/ --bytes 500MiB --keys 200000
  kvctl quota list
  kvctl quota remove /registry/events/

A quota limits the current keys with a prefix. Writes that would exceed it are refused; deletes and
other prefixes are not affected. With authentication, a change needs the role root.")]
pub(crate) struct QuotaArgs {
    #[command(subcommand)]
    pub(crate) command: QuotaCommand,
}

/// What is done with quotas.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set the limits of a prefix, in place of any that it has
    #[command(
        group = ArgGroup::new("limits").required(true).multiple(true),
        after_help = "\
Examples:
  kvctl quota set team-a/ --bytes 1GiB
  kvctl quota set team-a/ --keys 100000 --warn"
    )]
    Set {
        /// The prefix
        #[arg(value_parser = values::raw(), add = Completes::Keys)]
        prefix: Bytes,
        /// Limit the size of its keys and values, such as 500MiB
        #[arg(long, value_name = "SIZE", group = "limits", value_parser = size)]
        bytes: Option<u64>,
        /// Limit the number of its keys
        #[arg(long, value_name = "N", group = "limits")]
        keys: Option<u64>,
        /// Only warn in the status, the log and the metrics, and refuse nothing
        #[arg(long)]
        warn: bool,
    },
    /// List the quotas, and how much of each is used
    #[command(after_help = "\
Examples:
  kvctl quota list
  kvctl quota list -o json")]
    List,
    /// Remove the quota of a prefix
    #[command(after_help = "\
Examples:
  kvctl quota remove team-a/")]
    Remove {
        /// The prefix
        #[arg(value_parser = values::raw(), add = Completes::Keys)]
        prefix: Bytes,
    },
}

fn size(text: &str) -> Result<u64, &'static str> {
    let bytes = text.parse().ok().or_else(|| kvstore::config::parse_size(text));
    bytes.ok_or("use a whole number of bytes, KiB, MiB or GiB, such as 500MiB")
}
