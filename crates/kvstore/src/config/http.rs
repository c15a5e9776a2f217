//! The settings of the HTTP address: `http`, `http_listen` and `metrics_listen` of each server,
//! `[http]` and `[auth]`.

use std::collections::BTreeMap;
use std::time::Duration;

/// The settings of the HTTP address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpConfig {
    /// The addresses of the servers that have one, by server ID.
    pub addresses: BTreeMap<String, HttpAddress>,
    /// Where servers listen for health checks and metrics only, by server ID.
    pub metrics_listen: BTreeMap<String, String>,
    /// The interval between the progress notifications of an idle watch.
    pub watch_progress: Duration,
    /// Host names that the `Host` and `Origin` headers may name, in lower case.
    pub allowed_hosts: Vec<String>,
    /// How long a token that this server issues is valid. By default, tokens do not expire.
    pub token_ttl: Option<Duration>,
}

/// The HTTP address of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    /// Where clients reach the server, as `host:port`.
    pub advertised: String,
    /// Where the server listens, if not on the advertised address.
    pub listen: Option<String>,
}

impl Default for HttpConfig {
    fn default() -> HttpConfig {
        HttpConfig {
            addresses: BTreeMap::new(),
            metrics_listen: BTreeMap::new(),
            watch_progress: Duration::from_mins(10),
            allowed_hosts: Vec::new(),
            token_ttl: None,
        }
    }
}
