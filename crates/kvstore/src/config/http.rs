//! The settings of the HTTP address: `http`, `http_listen` and `metrics_listen` of each server,
//! and `[http]`.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The settings of the HTTP address.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpConfig {
    /// The addresses of the servers that have one, by server ID.
    pub addresses: BTreeMap<String, HttpAddress>,
    /// Where servers listen for health checks and metrics only, by server ID.
    pub metrics_listen: BTreeMap<String, Vec<HttpUrl>>,
    /// The interval between the progress notifications of an idle watch.
    pub watch_progress: Duration,
    /// Whether the metrics include the duration of the calls of each gRPC method.
    pub grpc_histograms: bool,
    /// Host names that the `Host` and `Origin` headers may name, in lower case. `*` allows any
    /// `Host`.
    pub allowed_hosts: Vec<String>,
    /// How long an HTTP/2 client may be silent before it gets a PING. By default, it gets none.
    pub keepalive_interval: Option<Duration>,
    /// How long a client may stay silent after a PING before its connection is closed.
    pub keepalive_timeout: Duration,
}

/// The HTTP addresses of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    /// Where clients reach the server. There is at least one.
    pub advertised: Vec<HttpUrl>,
    /// Where the server listens. If it is empty, the server listens on the advertised addresses.
    pub listen: Vec<HttpUrl>,
}

/// An address with an optional scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpUrl {
    /// Without it, `[tls]` decides; a listener for metrics is then plaintext.
    pub scheme: Option<Scheme>,
    /// `host:port`.
    pub address: String,
}

/// Whether an HTTP address uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// Plaintext.
    Http,
    /// TLS.
    Https,
}

impl HttpAddress {
    /// One address without a scheme, and where to listen for it.
    #[must_use]
    pub fn single(advertised: String, listen: Option<String>) -> HttpAddress {
        let listen = Vec::from_iter(listen.map(HttpUrl::from));
        HttpAddress { advertised: vec![advertised.into()], listen }
    }

    /// Where the server listens.
    #[must_use]
    pub fn listeners(&self) -> &[HttpUrl] {
        if self.listen.is_empty() { &self.advertised } else { &self.listen }
    }

    /// The `host:port` of every advertised address and of every listener.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.advertised.iter().chain(&self.listen).map(|url| url.address.as_str())
    }

    pub(crate) fn advertises(&self, address: &str) -> bool {
        self.advertised.iter().any(|url| url.address == address)
    }
}

impl From<String> for HttpUrl {
    fn from(address: String) -> HttpUrl {
        HttpUrl { scheme: None, address }
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", self.scheme.map_or("", Scheme::prefix), self.address)
    }
}

impl Scheme {
    /// What precedes the address in a URL.
    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Scheme::Http => "http://",
            Scheme::Https => "https://",
        }
    }
}

impl Default for HttpConfig {
    fn default() -> HttpConfig {
        HttpConfig {
            addresses: BTreeMap::new(),
            metrics_listen: BTreeMap::new(),
            watch_progress: Duration::from_mins(10),
            allowed_hosts: Vec::new(),
            grpc_histograms: false,
            keepalive_interval: None,
            keepalive_timeout: Duration::from_secs(20),
        }
    }
}
