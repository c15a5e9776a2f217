//! Names the address on which a connection has arrived.

/// A kind of address of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::server) enum Port {
    /// The address for the binary protocol and for peers.
    Native,
    Http,
    /// An HTTP address that also serves the binary protocol to clients.
    Clients,
    Metrics,
}

impl Port {
    /// The key that sets the address in the configuration file.
    pub(in crate::server) fn key(self) -> &'static str {
        match self {
            Port::Native => "addr",
            Port::Http | Port::Clients => "http",
            Port::Metrics => "metrics_listen",
        }
    }
}
