//! The settings of the HTTP address: `http`, `http_listen` and `metrics_listen` of each server,
//! and `[http]`.

use std::fmt;
use std::time::Duration;

use super::address::UNIX_PREFIX;
use super::url::Url;
use super::{InvalidAddress, parse_address};
use crate::store::nested::LARGE_ITEMS_MAX;
use crate::store::txn::TXN_LIST_MAX;

/// What can precede an address, its scheme, and whether it is that of a Unix socket.
const PREFIXES: [(&str, Scheme, bool); 6] = [
    ("http://", Scheme::Http, false),
    ("https://", Scheme::Https, false),
    ("unix://", Scheme::Http, true),
    ("unixs://", Scheme::Https, true),
    ("unix:", Scheme::Http, true),
    ("unixs:", Scheme::Https, true),
];

/// The settings of `[http]`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpConfig {
    /// `http.watch_progress`: The interval between progress notifications for an idle watch that
    /// requests them.
    pub watch_progress: Duration,
    /// `http.grpc_histograms`: If `true`, the metrics include `grpc_server_handling_seconds`.
    pub grpc_histograms: bool,
    /// `http.public_quota_metrics`: If `true`, every scrape gets the metrics of all prefix quotas,
    /// which reveal the prefixes.
    pub public_quota_metrics: bool,
    /// `http.allowed_hosts`: Further host names that the `Host` and `Origin` headers may have.
    /// `"*"` allows any `Host`, but no further `Origin`.
    pub allowed_hosts: Vec<String>,
    /// `http.required_hosts`: If set, the `Host` of every plaintext request except gRPC must be one
    /// of these.
    pub required_hosts: Vec<String>,
    /// `http.cors`: The origins whose pages may use etcd's gateway, or `"*"`. A listed origin can
    /// also log in with the visitor's cookie `token`.
    pub cors: Vec<String>,
    /// `http.json_apis`: If `false`, etcd's gateway, the REST API and the web UI are not served.
    pub json_apis: bool,
    /// `http.keepalive_interval`: How long an HTTP/2 client may be silent before it gets a PING.
    /// Set it below the idle timeout of a proxy.
    pub keepalive_interval: Option<Duration>,
    /// `http.keepalive_timeout`: A connection is closed if the client stays silent this long after
    /// a PING.
    pub keepalive_timeout: Duration,
    /// `http.request_size`: The maximum size of a write through etcd's API. It can be raised to 32
    /// MiB.
    pub request_bytes_max: usize,
    /// `http.txn_ops`: The maximum length of each list in a transaction of etcd's API.
    pub txn_ops_max: usize,
    /// `http.streams`: The maximum number of concurrent streams of one HTTP/2 connection.
    pub streams_max: u32,
    /// Which gRPC calls are traced, and where their spans go.
    pub tracing: TracingConfig,
}

/// The export of spans with the OpenTelemetry protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TracingConfig {
    /// `http.trace_collector`: The `HOST:PORT` of an OpenTelemetry collector. It enables tracing.
    pub collector: Option<String>,
    /// `http.traces_per_million`: The sampling rate for gRPC calls that have no trace context.
    pub per_million: u32,
    /// `http.trace_service`: The `service.name` of the traces.
    pub service: String,
    /// `http.trace_instance`: The `service.instance.id` of the traces.
    pub instance: Option<String>,
}

/// The HTTP addresses of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAddress {
    /// `server.http`: The addresses at which clients reach etcd's API, the REST API and the web UI.
    pub advertised: Vec<HttpUrl>,
    /// `server.http_listen`: The addresses to bind for those APIs. It is ignored with `kvctl serve
    /// --http`. Default: `http`.
    pub listen: Vec<HttpUrl>,
}

/// An address with an optional scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HttpUrl {
    /// Without it, `[tls]` decides; a listener for metrics is then plaintext.
    pub scheme: Option<Scheme>,
    /// `host:port`, or the path of a Unix socket. With port 0, the system chooses the port.
    pub address: String,
    /// Whether it is a Unix socket.
    pub is_unix: bool,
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
        let urls = self.advertised.iter().chain(&self.listen);
        urls.filter(|url| !url.is_unix).map(|url| url.address.as_str())
    }
}

impl HttpUrl {
    /// Reads `HOST:PORT` with an optional scheme, or the URL of a Unix socket.
    ///
    /// # Errors
    /// The text is something else.
    pub fn parse(text: &str) -> Result<HttpUrl, InvalidAddress> {
        // `unix:2379` is a host and a port.
        let split = PREFIXES.iter().filter(|_| parse_address(text).is_err()).find_map(
            |(prefix, scheme, is_unix)| Some((text.strip_prefix(prefix)?, Some(*scheme), *is_unix)),
        );
        let (rest, scheme, is_unix) = split.unwrap_or((text, None, false));
        let address = match rest.strip_suffix(":0") {
            _ if is_unix && !rest.is_empty() => rest.to_owned(),
            Some(host) => {
                format!("{}0", parse_address(&format!("{host}:1"))?.trim_end_matches('1'))
            }
            None => parse_address(rest)?,
        };
        Ok(HttpUrl { scheme, address, is_unix })
    }

    /// Whether it has a TCP port other than 0.
    pub(crate) fn has_fixed_port(&self) -> bool {
        !self.is_unix && !self.address.ends_with(":0")
    }
}

/// Reads the endpoint of a client: `HOST:PORT`, or a client URL. Returns the address, and the
/// scheme if that says whether the network is used in plaintext.
///
/// # Errors
/// The text is something else.
pub fn parse_endpoint(text: &str) -> Result<(String, Option<Scheme>), InvalidAddress> {
    let HttpUrl { scheme, address, is_unix } = HttpUrl::parse(text.trim())?;
    match is_unix {
        true => Ok((format!("{UNIX_PREFIX}{address}"), scheme.filter(|it| *it == Scheme::Https))),
        false => Ok((parse_address(&address)?, scheme)),
    }
}

impl From<String> for HttpUrl {
    fn from(address: String) -> HttpUrl {
        HttpUrl { scheme: None, address, is_unix: false }
    }
}

impl From<Url> for HttpUrl {
    fn from(Url { has_tls, address }: Url) -> HttpUrl {
        let scheme = if has_tls { Scheme::Https } else { Scheme::Http };
        HttpUrl { scheme: Some(scheme), address, is_unix: false }
    }
}

impl fmt::Display for HttpUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = (self.scheme, self.is_unix);
        let found = PREFIXES.iter().find(|(_, scheme, is_unix)| (Some(*scheme), *is_unix) == kind);
        write!(formatter, "{}{}", found.map_or("", |(prefix, ..)| prefix), self.address)
    }
}

impl HttpConfig {
    /// The default and the highest `streams`. The memory for requests runs out before that.
    pub const STREAMS_MAX: u32 = 1 << 20;

    /// etcd's default for the size of a write. It is also the lowest setting.
    pub const DEFAULT_REQUEST_BYTES: usize = 1536 << 10;

    /// The highest setting for the length of a list in a transaction.
    pub const TXN_OPS_MAX: usize = LARGE_ITEMS_MAX / 3;

    /// The size of the largest gRPC request. As in etcd, it exceeds that of the largest write.
    #[must_use]
    pub fn message_bytes_max(&self) -> usize {
        self.request_bytes_max + (512 << 10)
    }
}

impl Default for HttpConfig {
    fn default() -> HttpConfig {
        HttpConfig {
            watch_progress: Duration::from_mins(10),
            allowed_hosts: Vec::new(),
            required_hosts: Vec::new(),
            cors: Vec::new(),
            json_apis: true,
            grpc_histograms: false,
            public_quota_metrics: false,
            streams_max: HttpConfig::STREAMS_MAX,
            keepalive_interval: None,
            keepalive_timeout: Duration::from_secs(20),
            request_bytes_max: HttpConfig::DEFAULT_REQUEST_BYTES,
            txn_ops_max: TXN_LIST_MAX,
            tracing: TracingConfig {
                collector: None,
                per_million: 0,
                service: "kvctl".to_owned(),
                instance: None,
            },
        }
    }
}
