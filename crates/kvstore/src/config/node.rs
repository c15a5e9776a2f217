//! The keys of `[node]` that concern only the server that reads them.

use std::time::Duration;

/// What a server counts as slow, and how it connects to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeOptions {
    /// A request that takes this long is counted and logged as slow.
    pub slow_request: Duration,
    /// A command that takes this long to apply is counted as slow.
    pub slow_apply: Duration,
    /// Whether connections to peers come from the IP address in `addr`, if it has one.
    pub dial_from_addr: bool,
}

impl Default for NodeOptions {
    fn default() -> NodeOptions {
        NodeOptions {
            slow_request: Duration::from_millis(500),
            slow_apply: Duration::from_millis(100),
            dial_from_addr: false,
        }
    }
}
