//! The keys of `[node]` that decide how a server enters and leaves its cluster.

use std::time::Duration;

/// How a server enters and leaves its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MembershipConfig {
    /// A majority of the listed servers bootstraps the cluster once the others have not responded
    /// for this long. By default, all servers are needed.
    pub bootstrap_majority_after: Option<Duration>,
    /// Whether the server exits when it is removed, instead of only closing its HTTP address.
    pub exit_when_removed: bool,
}
