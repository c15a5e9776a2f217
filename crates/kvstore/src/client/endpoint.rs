//! The address and ID of a server.

use std::fmt;

/// The address of a server, and its ID if known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The expected server ID. The client rejects a server that reports a different one.
    pub id: Option<String>,
    /// The address, as `host:port`.
    pub address: String,
}

impl From<&str> for Endpoint {
    fn from(address: &str) -> Endpoint {
        Endpoint { id: None, address: address.to_owned() }
    }
}

impl From<String> for Endpoint {
    fn from(address: String) -> Endpoint {
        Endpoint { id: None, address }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.id.as_ref().unwrap_or(&self.address))
    }
}
