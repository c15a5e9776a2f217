//! The arguments of leases and fences.

use std::time::Duration;

use clap::{Args, Subcommand};
use kvstore::{Fence, LeaseId, RequestId};

use super::{values, variables};
use crate::failure::Failure;

/// The fences of the locks that a command runs under, with spaces between them.
pub(crate) const FENCE_VARIABLE: &str = "KVCTL_FENCE";

/// When the key of a `set` or a `cas` expires.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub(crate) struct ExpiryArgs {
    /// Let the key expire after this time, such as 30s or 20h
    #[arg(long, value_parser = values::ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Let the key expire with this lease
    #[arg(long, value_name = "ID")]
    pub(crate) lease: Option<LeaseId>,
    /// Leave the key on its lease; it must exist
    #[arg(long, alias = "ignore-lease")]
    pub(crate) keep_lease: bool,
}

/// The locks that must be held for a write to happen.
#[derive(Args, Debug)]
pub(crate) struct FenceArgs {
    /// Only while this holder has its lock, else end with 12: kvctl help locks
    #[arg(long, value_name = "KEY:TOKEN")]
    pub(crate) fence: Vec<Fence>,
    #[arg(long, help = "Ignore KVCTL_FENCE, which lock and elect give their command")]
    pub(crate) no_fence: bool,
}

/// The fences of the locks that this process runs under.
pub(crate) fn inherited_fences() -> Result<Vec<Fence>, Failure> {
    let text = variables::set(FENCE_VARIABLE).unwrap_or_default();
    let parse = |word: &str| {
        word.parse()
            .map_err(|error| Failure::usage(format!("{FENCE_VARIABLE} has `{word}`: {error}")))
    };
    text.to_string_lossy().split_whitespace().map(parse).collect()
}

/// `lease`.
#[derive(Args, Debug)]
#[command(after_help = include_str!("../help/lease.txt"))]
pub(crate) struct LeaseArgs {
    #[command(subcommand)]
    pub(crate) command: LeaseCommand,
}

/// What is done with leases.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Make a lease
    #[command(after_help = "\
Examples:
  kvctl lease grant 30s
  kvctl lease grant 30s -o value        only the id")]
    Grant {
        /// How long it lasts without a keep-alive, such as 30s, 5m, 20h or 7d
        #[arg(value_parser = values::ttl)]
        ttl: Duration,
        /// Repeat the request of this id, as an error named it
        #[arg(long, value_name = "ID")]
        request: Option<RequestId>,
    },
    /// Renew a lease until a signal comes
    #[command(aliases = ["keepalive", "renew"], after_help = "\
Examples:
  kvctl lease keep-alive 694d7f3a1c20b85e
  kvctl lease keep-alive 694d7f3a1c20b85e --once

It ends with 12 if the lease has ended, or could not be renewed for a whole TTL. After a signal the
lease is left to expire. --timeout is about the first request.")]
    KeepAlive {
        /// The lease
        id: LeaseId,
        /// Renew it once, and end
        #[arg(long)]
        once: bool,
    },
    /// End a lease, and delete its keys
    #[command(after_help = "\
Example:
  kvctl lease revoke 694d7f3a1c20b85e

A lease that does not exist ends with 4.")]
    Revoke {
        /// The lease
        id: LeaseId,
        /// Repeat the request of this id, as an error named it
        #[arg(long, value_name = "ID")]
        request: Option<RequestId>,
    },
    /// Show how long a lease has left, and its keys
    #[command(
        alias = "timetolive",
        after_help = "\
Examples:
  kvctl lease show 694d7f3a1c20b85e
  kvctl get session/ana -o json         names the lease of a key

A lease that does not exist ends with 4. -o value prints the seconds that are left."
    )]
    Show {
        /// The lease
        id: LeaseId,
        /// As in etcdctl; the keys are always shown
        #[arg(long, hide = true)]
        keys: bool,
    },
    /// Show all leases, oldest first
    #[command(
        alias = "ls",
        after_help = "\
Examples:
  kvctl lease list
  kvctl lease list -o value             only the ids"
    )]
    List,
}
