//! The settings of `[node]`.

use std::time::Duration;

use super::DataPath;

/// Where a server keeps its data, how it enters and leaves its cluster, and how it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeOptions {
    /// The data directory.
    pub data: DataPath,
    /// The cluster was bootstrapped before, so a server with an empty directory creates none.
    pub cluster_exists: bool,
    /// A majority of the listed servers bootstraps the cluster once the others have not responded
    /// for this long. By default, all servers are needed.
    pub bootstrap_majority_after: Option<Duration>,
    /// Whether the server exits when it is removed, instead of only closing its HTTP address.
    pub exit_when_removed: bool,
    /// Whether `addr` serves clients. If it does not, the HTTP addresses also serve the binary
    /// protocol.
    pub clients_at_addr: bool,
    /// The leadership moves to the healthy voter with the highest priority.
    pub priority: u8,
    /// Threads that serve client connections; `None` follows the number of cores.
    pub io_threads: Option<u64>,
    /// A request that takes this long is counted and logged as slow.
    pub slow_request: Duration,
    /// A command that takes this long to apply is counted as slow.
    pub slow_apply: Duration,
    /// Whether connections to peers come from the IP address in `addr`, if it has one.
    pub dial_from_addr: bool,
    /// Whether a member ignores a changed `addr`, unless its listeners show that it has moved.
    pub prefer_listed_addr: bool,
    /// The shortest pause between two comparisons of the members' data.
    pub compare_every: Duration,
    /// Whether the leader raises the alarm `CORRUPT` when the data of members differs.
    pub alarm_on_mismatch: bool,
    /// Whether a server exits if its data differs from the majority's at its first comparison.
    pub exit_on_initial_mismatch: bool,
}

impl Default for NodeOptions {
    fn default() -> NodeOptions {
        NodeOptions {
            data: DataPath::default(),
            cluster_exists: false,
            bootstrap_majority_after: None,
            exit_when_removed: false,
            clients_at_addr: true,
            priority: 0,
            io_threads: None,
            slow_request: Duration::from_millis(500),
            slow_apply: Duration::from_millis(100),
            dial_from_addr: false,
            prefer_listed_addr: false,
            compare_every: Duration::from_secs(60),
            alarm_on_mismatch: false,
            exit_on_initial_mismatch: false,
        }
    }
}
