//! The arguments of leases and fences.

use std::time::Duration;

use clap::{Args, Subcommand};
pub(crate) use kvstore::holder::FENCE_VARIABLE;
use kvstore::holder::parse_fences;
use kvstore::{Fence, LeaseId, RequestId};

use super::{values, variables};
use crate::failure::Failure;

/// When the key of a `set` or a `cas` expires.
#[derive(Args, Debug)]
#[group(multiple = false)]
pub(crate) struct ExpiryArgs {
    /// Delete the key after this time to live, such as 30s or 20h
    #[arg(long, value_parser = values::ttl)]
    pub(crate) ttl: Option<Duration>,
    /// Attach the key to this lease
    #[arg(long, value_name = "ID")]
    pub(crate) lease: Option<LeaseId>,
    /// Keep the key's current lease; the key must exist
    #[arg(long, alias = "ignore-lease")]
    pub(crate) keep_lease: bool,
}

/// The locks that must be held for a write to happen.
#[derive(Args, Debug)]
pub(crate) struct FenceArgs {
    /// Write only if the lock with this key and fencing token is still held; otherwise exit with
    /// code 12 (see `kvctl help locks`)
    #[arg(long, value_name = "KEY:TOKEN")]
    pub(crate) fence: Vec<Fence>,
    #[arg(long, help = "Ignore KVCTL_FENCE, which lock and elect set for their command")]
    pub(crate) no_fence: bool,
}

/// The fences of the locks that this process runs under.
pub(crate) fn inherited_fences() -> Result<Vec<Fence>, Failure> {
    parse_fences(&variables::set(FENCE_VARIABLE).unwrap_or_default()).map_err(Failure::usage)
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
    /// Create a lease
    #[command(after_help = "\
Examples:
  kvctl lease grant 30s
  kvctl lease grant 30s -o value        # print only the lease ID")]
    Grant {
        /// Time to live without a keep-alive, such as 30s, 5m, 20h or 7d
        #[arg(value_parser = values::ttl)]
        ttl: Duration,
        /// Retry a write whose outcome is unknown, using the request ID from its error message
        #[arg(long, value_name = "ID")]
        request: Option<RequestId>,
    },
    /// Keep renewing a lease until interrupted by a signal
    #[command(aliases = ["keepalive", "renew"], after_help = "\
Examples:
  kvctl lease keep-alive 694d7f3a1c20b85e
  kvctl lease keep-alive 694d7f3a1c20b85e --once

Exits with code 12 if the lease has expired or been revoked, or could not be renewed for a full
TTL. On a signal, the command stops renewing and lets the lease expire. The --timeout option
applies only to the first request.")]
    KeepAlive {
        /// Lease ID
        id: LeaseId,
        /// Renew the lease once and exit
        #[arg(long)]
        once: bool,
    },
    /// Revoke a lease and delete its keys
    #[command(after_help = "\
Example:
  kvctl lease revoke 694d7f3a1c20b85e

Exits with code 4 if the lease does not exist.")]
    Revoke {
        /// Lease ID
        id: LeaseId,
        /// Retry a write whose outcome is unknown, using the request ID from its error message
        #[arg(long, value_name = "ID")]
        request: Option<RequestId>,
        #[command(flatten)]
        fences: FenceArgs,
    },
    /// Show the remaining TTL and the keys of a lease
    #[command(
        alias = "timetolive",
        after_help = "\
Examples:
  kvctl lease show 694d7f3a1c20b85e
  kvctl get session/ana -o json         # find the lease of a key

Exits with code 4 if the lease does not exist. `-o value` prints the remaining TTL in seconds."
    )]
    Show {
        /// Lease ID
        id: LeaseId,
        /// Accepted for compatibility with etcdctl; the keys are always shown
        #[arg(long, hide = true)]
        keys: bool,
    },
    /// List all leases, oldest first
    #[command(
        alias = "ls",
        after_help = "\
Examples:
  kvctl lease list
  kvctl lease list -o value             # print only the lease IDs"
    )]
    List,
}
