//! The address and ID of a server.

use std::fmt;

/// Where a server is, and which one it is if that is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The server's id. One that answers with another id is not talked to.
    pub id: Option<String>,
    /// Where others reach it, as `host:port`.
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
