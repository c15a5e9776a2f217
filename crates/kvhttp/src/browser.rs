//! Keeps web pages from using a visitor's browser to reach the server.
//!
//! A page on another site can send a request here, and the browser then names that site in
//! `Origin`. A page can also point its own host name at an address of this server (DNS rebinding),
//! and the browser then puts that name in `Host`.

use std::net::IpAddr;

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, HOST,
    ORIGIN, USER_AGENT, VARY,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use kvstore::config::{HttpAddress, HttpConfig};

/// How a request has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    /// In plaintext, at a loopback listener.
    Loopback,
    /// In plaintext, at any other listener.
    Network,
    /// Over TLS. The browser has checked the host against the certificate, which rules out DNS
    /// rebinding.
    Tls,
    /// At a listener that serves only health checks and metrics.
    MetricsOnly,
}

#[derive(Clone, Debug)]
pub(crate) struct BrowserRules {
    /// `[http] allowed_hosts`.
    allowed: Vec<String>,
    /// The hosts of the cluster's servers, and `required_hosts`.
    own: Vec<String>,
    /// The last line of a rejection.
    hint: &'static str,
}

/// Applies the rules of a plaintext loopback listener that has no configuration.
///
/// # Errors
///
/// Returns the status and text with which the request is rejected.
pub fn check_loopback_request(head: &Parts) -> Result<(), (StatusCode, String)> {
    let hint = "hint: open the page at `localhost` or at a loopback address";
    BrowserRules { allowed: Vec::new(), own: Vec::new(), hint }.check(head, Channel::Loopback)
}

impl BrowserRules {
    pub(crate) fn new(settings: &HttpConfig, address: &HttpAddress) -> BrowserRules {
        let own = address.all().map(|address| host_of(address).to_owned());
        let own = own.chain(settings.required_hosts.iter().cloned()).collect();
        let hint = "hint: to allow it, add the host to `allowed_hosts` in [http]; with etcd's \
                    flags, add the host to --host-whitelist, or an origin such as \
                    http://app.example to --cors";
        BrowserRules { allowed: settings.allowed_hosts.clone(), own, hint }
    }

    /// Admits the hosts of these addresses.
    pub(crate) fn add_hosts<'a>(&mut self, addresses: impl Iterator<Item = &'a str>) {
        self.own.extend(addresses.map(|address| host_of(address).to_owned()));
    }

    /// Rejects a `Host` that a web page may have pointed at this server. It cannot do that with an
    /// IP address.
    pub(crate) fn check_host(&self, head: &Parts) -> Result<(), (StatusCode, String)> {
        let is_known = |host: &&str| {
            host.parse::<IpAddr>().is_ok()
                || host.eq_ignore_ascii_case("localhost")
                || is_listed(&self.own, host)
                || is_listed(&self.allowed, host)
                || is_listed(&self.allowed, "*")
        };
        let Some(host) = authority(head).map(host_of).filter(|it| !is_known(it)) else {
            return Ok(());
        };
        let text = format!("the host {host:?} is not a name of this server\n{}\n", self.hint);
        Err((StatusCode::MISDIRECTED_REQUEST, text))
    }

    /// Returns the status and text with which a request is rejected.
    pub(crate) fn check(&self, head: &Parts, channel: Channel) -> Result<(), (StatusCode, String)> {
        if channel == Channel::Loopback {
            self.check_host(head)?;
        }
        let (authority, hint) = (authority(head), self.hint);
        let Some(origin) = header(head, &ORIGIN) else { return Ok(()) };
        let is_allowed = origin.split_once("://").is_some_and(|(scheme, site)| {
            // A page that was loaded in plaintext must not use the browser's client certificate.
            let is_downgrade = channel == Channel::Tls && !scheme.eq_ignore_ascii_case("https");
            let is_same = authority.is_some_and(|authority| authority.eq_ignore_ascii_case(site));
            is_same && !is_downgrade || is_listed(&self.allowed, host_of(site))
        });
        if is_allowed {
            return Ok(());
        }
        let text = format!("requests from the origin {origin:?} are not allowed\n{hint}\n");
        Err((StatusCode::FORBIDDEN, text))
    }
}

/// Whether `required_hosts` excludes a request.
pub(crate) fn has_excluded_host(settings: &HttpConfig, head: &Parts, channel: Channel) -> bool {
    let is_allowed = || is_listed(&settings.required_hosts, authority(head).map_or("", host_of));
    !settings.required_hosts.is_empty()
        && matches!(channel, Channel::Loopback | Channel::Network)
        && !is_allowed()
}

/// The entry of `cors` that admits the origin of a request.
pub(crate) fn cors_origin(settings: &HttpConfig, head: &Parts) -> Option<HeaderValue> {
    let admits = |listed: &&String| {
        head.headers.get(ORIGIN).is_some_and(|origin| *listed == "*" || origin == listed.as_str())
    };
    settings.cors.iter().find(admits)?.parse().ok()
}

/// Lets a page of `origin` read the response.
pub(crate) fn allow_origin(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    for (name, value) in [
        (ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS, PUT, DELETE"),
        (ACCESS_CONTROL_ALLOW_HEADERS, "accept, content-type, authorization"),
        (VARY, "origin"),
    ] {
        headers.append(name, HeaderValue::from_static(value));
    }
}

/// Whether a web page can have made a request. Browsers add `Origin` to every POST and every
/// WebSocket handshake, and a page cannot remove it. For other requests the result is only a guess,
/// which must not protect keys.
pub(crate) fn may_be_from_page(head: &Parts) -> bool {
    let is_browser =
        head.headers.get(USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"Mozilla/"));
    head.headers.contains_key(ORIGIN) || head.method != Method::POST && is_browser
}

fn header<'a>(head: &'a Parts, name: &HeaderName) -> Option<&'a str> {
    head.headers.get(name).map(|value| value.to_str().unwrap_or("?"))
}

fn authority(head: &Parts) -> Option<&str> {
    head.uri.authority().map(|it| it.as_str()).or_else(|| header(head, &HOST))
}

/// Removes the port, and the brackets of an IPv6 address.
fn host_of(authority: &str) -> &str {
    let (host, _) = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']'),
        None => authority.rsplit_once(':'),
    }
    .unwrap_or((authority, ""));
    host
}

fn is_listed(hosts: &[String], host: &str) -> bool {
    hosts.iter().any(|listed| listed.eq_ignore_ascii_case(host))
}
