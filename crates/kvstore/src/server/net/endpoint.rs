//! Turns the URLs of `http_listen` or `metrics_listen` into addresses to bind, each with the
//! schemes that it serves.

use std::net::SocketAddr;

use crate::config::{self, HttpUrl, Scheme, TlsConfig, TlsMode, Transition};

/// What a listener accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accepts {
    Plaintext,
    Tls,
    Both,
}

impl Accepts {
    /// What an HTTP address without a scheme accepts.
    pub(super) fn by_default(tls: Option<&TlsConfig>) -> Accepts {
        match tls.filter(|tls| tls.mode != TlsMode::Off) {
            None => Accepts::Plaintext,
            Some(tls) if tls.transition.is_some() => Accepts::Both,
            Some(_) => Accepts::Tls,
        }
    }
}

/// One `host:port` or Unix socket to bind.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    pub(super) address: String,
    pub(super) is_unix: bool,
    pub(super) accepts: Accepts,
    /// It was given with `http://`, which counts as `--insecure`.
    pub(super) is_explicitly_plaintext: bool,
}

/// Merges the URLs that have the same address. Those without a scheme accept `default`.
pub(super) fn endpoints(urls: &[HttpUrl], default: Accepts) -> Vec<Endpoint> {
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for url in urls {
        let accepts = match url.scheme {
            None => default,
            Some(Scheme::Http) => Accepts::Plaintext,
            Some(Scheme::Https) => Accepts::Tls,
        };
        let is_explicitly_plaintext = url.scheme == Some(Scheme::Http);
        match endpoints.iter_mut().find(|it| it.address == url.address && it.is_unix == url.is_unix)
        {
            Some(earlier) => {
                earlier.accepts = if earlier.accepts == accepts { accepts } else { Accepts::Both };
                earlier.is_explicitly_plaintext |= is_explicitly_plaintext;
            }
            None => endpoints.push(Endpoint {
                address: url.address.clone(),
                is_unix: url.is_unix,
                accepts,
                is_explicitly_plaintext,
            }),
        }
    }
    endpoints
}

/// The URL that clients are told. Without a scheme, it is `https` once all servers accept TLS.
pub(super) fn advertised_url(url: &HttpUrl, tls: Option<&TlsConfig>) -> String {
    let prefers_tls = tls.is_some_and(|tls| {
        tls.mode != TlsMode::Off && tls.transition != Some(Transition::DialPlaintext)
    });
    let scheme = url.scheme.unwrap_or(if prefers_tls { Scheme::Https } else { Scheme::Http });
    HttpUrl { scheme: Some(scheme), ..url.clone() }.to_string()
}

/// Replaces port 0 with the port that the system has chosen.
pub(super) fn with_port(url: &HttpUrl, chosen: Option<&SocketAddr>) -> HttpUrl {
    match chosen.filter(|_| !url.is_unix && config::port_of(&url.address) == Some(0)) {
        Some(chosen) => HttpUrl { address: config::with_port(&url.address, chosen.port()), ..*url },
        None => url.clone(),
    }
}
