//! The arguments of locks and elections.

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;

use super::values;

/// `lock`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl lock locks/deploy -- ./deploy.sh
  kvctl lock locks/deploy --try -- sh -ec 'make; make install'
  kvctl lock locks/deploy --wait 10s -- ./deploy.sh
  kvctl lock locks/deploy               prints KEY:TOKEN, and holds it until Ctrl-C

It ends with the code of CMD, without one with 0, or with
  5          --try has found the lock held
  124        --wait is over
  3, 6, 7    the cluster cannot be reached, refuses, or has no leader
  12         the lock was lost; CMD was ended
  126, 127   CMD cannot be run
If CMD was not started, stderr says so. --timeout is about single requests.

CMD gets KVCTL_LOCK_KEY, KVCTL_LOCK_TOKEN and KVCTL_FENCE, and a kvctl in it asks the same cluster.
What CMD leaves running is ended with it. What a lock can and cannot promise: kvctl help locks.")]
pub(crate) struct LockArgs {
    /// The lock; all keys below NAME/ belong to it
    #[arg(value_name = "NAME", value_parser = values::raw())]
    pub(crate) key: Bytes,
    #[command(flatten)]
    pub(crate) contender: ContenderArgs,
}

/// `elect`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl elect elections/mailer host-a -- ./mailer
  kvctl elect elections/mailer host-a   prints KEY:TOKEN, and leads until Ctrl-C
  kvctl elect elections/mailer --observe
  kvctl elect elections/mailer --observe --limit 1 -o value       who leads now

An election is a lock with a value; options, exit codes and CMD are as in: kvctl help lock.
CMD changes its value with: kvctl set $KVCTL_LOCK_KEY VALUE
--observe prints a line now and after each change: `leader`, token, key and value with tabs between
them, or `none`; with -o value the value, or an empty line. It shows the holder of a lock too.")]
pub(crate) struct ElectArgs {
    /// The election; all keys below NAME/ belong to it
    #[arg(value_name = "NAME", value_parser = values::raw())]
    pub(crate) key: Bytes,
    /// What observers see while this candidate leads, such as its address
    #[arg(value_parser = values::raw(), required_unless_present = "observe")]
    pub(crate) value: Option<Bytes>,
    /// Only print who leads
    #[arg(long, alias = "listen", conflicts_with_all = ["value", "ContenderArgs"])]
    pub(crate) observe: bool,
    /// End --observe after so many lines
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(conflicts_with = "value")]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) contender: ContenderArgs,
}

/// How a lock is waited for and held.
#[derive(Args, Debug)]
pub(crate) struct ContenderArgs {
    /// TTL of the lease: how long a dead holder keeps the lock
    #[arg(long, value_parser = values::ttl, default_value = "15s")]
    pub(crate) ttl: Duration,
    /// Do not wait for another holder
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) try_only: bool,
    /// Wait at most this long, also for a cluster that is down [default: for a holder, for ever]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) wait: Option<Duration>,
    /// End with this code in the place of 5 or 124
    #[arg(long, value_name = "N")]
    pub(crate) conflict_exit_code: Option<u8>,
    /// Fence nothing: neither with this lock nor with those around it
    #[arg(long)]
    pub(crate) no_fence: bool,
    /// A command to run while the lock is held
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}
