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
  kvctl lock locks/deploy               # print KEY:TOKEN and hold the lock until Ctrl-C

The exit code is that of CMD (0 if there is no CMD), or one of these:
  5          the lock is already held (--try)
  124        the --wait timeout expired
  3, 6, 7    the cluster is unreachable (3), refused the request (6), or has no leader (7)
  12         the lock was lost, and CMD was terminated
  126, 127   CMD could not be executed

If CMD was not started, a message on stderr says so. The --timeout option applies to each
request.

CMD runs with KVCTL_LOCK_KEY, KVCTL_LOCK_TOKEN and KVCTL_FENCE set, and any kvctl command that it
runs connects to the same cluster. When CMD exits, any processes that it left running get 2 seconds
to finish and are then terminated. For the guarantees and limitations of locks, see
`kvctl help locks`.")]
pub(crate) struct LockArgs {
    /// Lock name; all keys with the prefix NAME/ belong to the lock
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
  kvctl elect elections/mailer host-a   # print KEY:TOKEN and stay leader until Ctrl-C
  kvctl elect elections/mailer --observe
  kvctl elect elections/mailer --observe --limit 1 -o value       # print the current leader

An election is a lock with a value. Options, exit codes and CMD work as in `kvctl help lock`. CMD
can update the value with `kvctl set $KVCTL_LOCK_KEY VALUE`.

With --observe, kvctl prints the current leader and then a line after each change. A line has
four tab-separated fields (the word `leader`, the token, the key and the value), or is `none` if
there is no leader. With `-o value`, a line is the value, or empty if there is no leader. You can
also use --observe to see the holder of a lock.")]
pub(crate) struct ElectArgs {
    /// Election name; all keys with the prefix NAME/ belong to the election
    #[arg(value_name = "NAME", value_parser = values::raw())]
    pub(crate) key: Bytes,
    /// Value that observers see while this candidate is the leader, such as its address
    #[arg(value_parser = values::raw(), required_unless_present = "observe")]
    pub(crate) value: Option<Bytes>,
    /// Print the leader and each change of leader, without campaigning
    #[arg(long, alias = "listen", conflicts_with_all = ["value", "ContenderArgs"])]
    pub(crate) observe: bool,
    /// With --observe, exit after N lines
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(conflicts_with = "value")]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) contender: ContenderArgs,
}

/// How a lock is waited for and held.
#[derive(Args, Debug)]
pub(crate) struct ContenderArgs {
    /// Lease TTL: how long the lock stays held after its holder crashes
    #[arg(long, value_parser = values::ttl, default_value = "15s")]
    pub(crate) ttl: Duration,
    /// Fail immediately if the lock is already held
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) try_only: bool,
    /// Maximum time to wait for the lock, including while the cluster is unavailable [default: wait
    /// indefinitely for the holder, but not for an unavailable cluster]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) wait: Option<Duration>,
    /// Exit with this code instead of 5 or 124
    #[arg(long, value_name = "N")]
    pub(crate) conflict_exit_code: Option<u8>,
    /// Disable fencing, both for this lock and for any enclosing locks
    #[arg(long)]
    pub(crate) no_fence: bool,
    /// Command to run while the lock is held
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}
