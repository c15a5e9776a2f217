//! The settings of `[node]`.

use std::time::Duration;

use super::DataPath;

/// Where a server keeps its data, how it enters and leaves its cluster, and how it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeOptions {
    /// `node.data`: The data directory.
    pub data: DataPath,
    /// `node.cluster_exists`: If `true`, a server with an empty data directory never bootstraps a
    /// new cluster. Set it once the cluster runs.
    pub cluster_exists: bool,
    /// `node.bootstrap_majority_after`: A majority of the servers bootstraps the cluster after
    /// waiting this long for the others. Set it on all servers. Without it, all must start once.
    pub bootstrap_majority_after: Option<Duration>,
    /// `node.auto_replace`: If `false`, a server with an empty data directory waits for `kvctl
    /// member replace`, and one with a damaged directory exits with code 10. Set it on all servers.
    pub auto_replace: bool,
    /// `node.exit_when_removed`: If `true`, a removed server exits with code 0. Otherwise it only
    /// closes its HTTP address.
    pub exit_when_removed: bool,
    /// `node.clients_at_addr`: If `false`, `addr` serves only peers, and `kvctl` connects to the
    /// HTTP addresses.
    pub clients_at_addr: bool,
    /// `node.priority`: The healthy voter with the highest priority, from 0 to 255, becomes the
    /// leader.
    pub priority: u8,
    /// `node.io_threads`: The number of threads for client connections, up to 64. With 0, the event
    /// loop serves them. Default: half the cores, at most 8; 0 on up to 2 cores.
    pub io_threads: Option<u64>,
    /// `node.slow_request`: A request that takes this long is logged and counted as slow.
    pub slow_request: Duration,
    /// `node.slow_apply`: A large command that takes this long to apply is counted as slow.
    pub slow_apply: Duration,
    /// `node.dial_from_addr`: If `true`, connections to peers come from the IP address in `addr`,
    /// if this host has it.
    pub dial_from_addr: bool,
    /// `node.prefer_listed_addr`: If `true`, a member keeps the address in the member list when
    /// only its `addr` changes.
    pub prefer_listed_addr: bool,
    /// `node.compare_every`: How often the members compare their data. A large store is compared
    /// less often.
    pub compare_every: Duration,
    /// `node.alarm_on_mismatch`: If `true`, differing data raises the alarm `CORRUPT`, and the
    /// cluster refuses writes.
    pub alarm_on_mismatch: bool,
    /// `node.exit_on_initial_mismatch`: If `true`, a server exits with code 10 if its first
    /// comparison shows that its data differs from the majority's.
    pub exit_on_initial_mismatch: bool,
}

impl Default for NodeOptions {
    fn default() -> NodeOptions {
        NodeOptions {
            data: DataPath::default(),
            cluster_exists: false,
            bootstrap_majority_after: None,
            auto_replace: true,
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
