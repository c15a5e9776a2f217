//! Translates the URLs on which the server listens, and those that it advertises to clients.

use std::net::{Ipv6Addr, TcpListener};

use kvstore::config::{HttpUrl, Scheme, Url, is_unspecified, port_of, with_port};

use super::cluster::ADVERTISE;
use super::document::Document;
use super::settings::Settings;
use crate::failure::Failure;

const DEFAULT_PEER_ADDRESS: &str = "localhost:2380";
const DEFAULT_CLIENT_ADDRESS: &str = "localhost:2379";

/// `--listen-peer-urls`.
#[derive(Clone, Debug)]
pub(super) struct PeerListeners {
    /// Whether the peer URL of this member is https. With both schemes, it is https unless an
    /// advertised URL is http.
    pub(super) has_tls: bool,
    pub(super) has_both_schemes: bool,
    /// Empty if the system chooses the port.
    pub(super) addresses: Vec<String>,
    /// The bound addresses of the URLs without TLS.
    pub(super) plaintext: Vec<String>,
    /// `HOST:0`. Kubernetes' test frameworks start a single member so.
    pub(super) any_port: Option<String>,
}

impl PeerListeners {
    pub(super) fn new(settings: &Settings) -> Result<PeerListeners, Failure> {
        const FLAG: &str = "listen-peer-urls";
        if let [only] = settings.list(FLAG).as_slice()
            && let Some(url) =
                only.strip_suffix(":0").and_then(|it| Url::parse(&format!("{it}:1")).ok())
        {
            let any_port = Some(with_port(&url.address, 0));
            let (has_tls, addresses) = (url.has_tls, Vec::new());
            return Ok(PeerListeners {
                has_tls,
                has_both_schemes: false,
                addresses,
                plaintext: Vec::new(),
                any_port,
            });
        }
        let urls = settings.urls(FLAG)?;
        let has_https = urls.iter().any(|url| url.has_tls);
        let has_both_schemes = has_https && urls.iter().any(|url| !url.has_tls);
        let has_tls = match has_both_schemes {
            true => settings.urls(ADVERTISE)?.iter().all(|url| url.has_tls),
            false => has_https,
        };
        let plaintext =
            urls.iter().filter(|url| !url.has_tls).map(|url| bound_address(&url.address));
        let mut plaintext = Vec::from_iter(plaintext);
        let mut addresses: Vec<String> = urls.into_iter().map(|url| url.address).collect();
        addresses.dedup();
        if addresses.is_empty() {
            plaintext.push(DEFAULT_PEER_ADDRESS.to_owned());
            addresses.push(DEFAULT_PEER_ADDRESS.to_owned());
        }
        Ok(PeerListeners { has_tls, has_both_schemes, addresses, plaintext, any_port: None })
    }

    pub(super) fn bound_addresses(&self) -> Vec<String> {
        self.addresses.iter().map(|address| bound_address(address)).collect()
    }

    pub(super) fn write(&self, document: &mut Document) {
        document.set_from("listen-peer-urls", "listen", self.bound_addresses());
    }
}

/// The peer URL of a single member that does not advertise one.
pub(super) fn advertised_for(listeners: &PeerListeners) -> Url {
    let listen = listeners.addresses.first().map_or(DEFAULT_PEER_ADDRESS, String::as_str);
    Url { has_tls: listeners.has_tls, address: reachable(listen) }
}

/// The address at which this machine reaches a listener.
fn reachable(listen: &str) -> String {
    match port_of(listen) {
        Some(port) if is_unspecified(listen) => format!("localhost:{port}"),
        _ => listen.to_owned(),
    }
}

fn map_tcp_address(url: &HttpUrl, change: fn(&str) -> String) -> HttpUrl {
    let mut url = url.clone();
    if !url.is_unix {
        url.address = change(&url.address);
    }
    url
}

/// The URLs for clients and for metrics. An empty list stands for etcd's default.
#[derive(Clone, Debug)]
pub(super) struct ClientUrls {
    listen: Vec<HttpUrl>,
    listen_http: Vec<HttpUrl>,
    advertised: Vec<HttpUrl>,
    metrics: Vec<HttpUrl>,
}

impl ClientUrls {
    pub(super) fn new(settings: &Settings) -> Result<ClientUrls, Failure> {
        let listen = settings.client_urls("listen-client-urls")?;
        let mut advertised = settings.client_urls("advertise-client-urls")?;
        if advertised.is_empty() {
            advertised.extend(listen.first().map(|url| map_tcp_address(url, reachable)));
        }
        Ok(ClientUrls {
            listen,
            listen_http: settings.client_urls("listen-client-http-urls")?,
            advertised,
            metrics: settings.client_urls("listen-metrics-urls")?,
        })
    }

    /// The flag of a listener that needs the certificate for clients.
    pub(super) fn flag_with_tls(&self) -> Option<&'static str> {
        let lists = [
            ("listen-client-urls", &self.listen),
            ("listen-client-http-urls", &self.listen_http),
            ("listen-metrics-urls", &self.metrics),
        ];
        lists
            .into_iter()
            .find(|(_, urls)| urls.iter().any(|url| url.scheme == Some(Scheme::Https)))
            .map(|(flag, _)| flag)
    }

    pub(super) fn write(&self, document: &mut Document) {
        // An address without a scheme follows `[tls]`, and causes no warning about plaintext.
        let default = match self.flag_with_tls() {
            Some(_) => format!("http://{DEFAULT_CLIENT_ADDRESS}"),
            None => DEFAULT_CLIENT_ADDRESS.to_owned(),
        };
        let or_default =
            |urls: Vec<String>| if urls.is_empty() { vec![default.clone()] } else { urls };
        let bound = |url| map_tcp_address(url, bound_address).to_string();
        let advertised = or_default(self.advertised.iter().map(HttpUrl::to_string).collect());
        let mut listen = or_default(self.listen.iter().map(bound).collect());
        listen.extend(self.listen_http.iter().filter(|it| !self.listen.contains(it)).map(bound));
        document.set_from("advertise-client-urls", "http", advertised);
        document.set_from("listen-client-urls", "http_listen", listen);
        let metrics = Vec::from_iter(self.metrics.iter().map(bound));
        document.set_from("listen-metrics-urls", "metrics_listen", metrics);
    }
}

/// For Go, `0.0.0.0` includes the IPv6 addresses, and deployments with IPv6 depend on that.
fn bound_address(address: &str) -> String {
    let is_dual_stack = || {
        let socket = TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0));
        socket.is_ok_and(|socket| rustix::net::sockopt::ipv6_v6only(&socket) == Ok(false))
    };
    match address.strip_prefix("0.0.0.0:") {
        Some(port) if is_dual_stack() => format!("[::]:{port}"),
        _ => address.to_owned(),
    }
}
