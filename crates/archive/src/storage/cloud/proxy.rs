//! Selects the proxy of a request from the usual variables.

use std::net::IpAddr;

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use super::variable;
use crate::settings::SettingsError;

/// The variables for each scheme, in the order of their precedence.
const HTTP_VARIABLES: [&str; 4] = ["HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];
const HTTPS_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];

pub(super) struct Proxy {
    /// The proxy for `http://` URLs.
    http: Option<Setting>,
    /// The proxy for `https://` URLs.
    https: Option<Setting>,
    /// The entries of `NO_PROXY`.
    exceptions: Vec<String>,
    /// The URL of the object store.
    endpoint: Uri,
}

struct Setting {
    variable: &'static str,
    url: String,
}

/// The host of a URL, without the brackets of an IPv6 address.
pub(super) fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

fn port_of(uri: &Uri) -> u16 {
    uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 })
}

pub(super) fn is_same_server(one: &Uri, other: &Uri) -> bool {
    host_of(one).eq_ignore_ascii_case(host_of(other)) && port_of(one) == port_of(other)
}

impl Proxy {
    pub(super) fn from_environment(endpoint: &Uri) -> Result<Proxy, SettingsError> {
        Proxy::new(variable, endpoint)
    }

    /// Fails if the endpoint needs a proxy whose URL is invalid.
    fn new(read: impl Fn(&str) -> Option<String>, endpoint: &Uri) -> Result<Proxy, SettingsError> {
        let [http, https] = [HTTP_VARIABLES, HTTPS_VARIABLES].map(|names| {
            let (variable, url) = names.into_iter().find_map(|name| Some((name, read(name)?)))?;
            Some(Setting { variable, url: url.replacen("socks://", "socks5h://", 1) })
        });
        let exceptions = read("NO_PROXY").or_else(|| read("no_proxy")).unwrap_or_default();
        let exceptions = exceptions.split([',', ' ']).filter(|it| !it.is_empty());
        let exceptions = exceptions.map(str::to_ascii_lowercase).collect();
        let proxy = Proxy { http, https, exceptions, endpoint: endpoint.clone() };
        proxy.check(endpoint).map(|()| proxy)
    }

    /// Fails if a request needs a proxy whose URL is invalid. It must not be sent directly.
    pub(super) fn check(&self, uri: &Uri) -> Result<(), SettingsError> {
        match self.setting_for(uri).filter(|_| self.select(uri).is_none()) {
            None => Ok(()),
            // The message omits the URL, which may contain a password.
            Some(Setting { variable, .. }) => Err(SettingsError::new(format!(
                "{variable} is not the URL of a proxy"
            ))
            .hint("write it like http://proxy.example.com:3128 or socks5h://localhost:1080")),
        }
    }

    fn setting_for(&self, uri: &Uri) -> Option<&Setting> {
        let setting = match uri.scheme_str() {
            Some("https") => self.https.as_ref(),
            // A proxy would see the token of a metadata service, and reach its own machine's.
            _ => self.http.as_ref().filter(|_| is_same_server(uri, &self.endpoint)),
        };
        setting.filter(|_| !self.is_exception(uri))
    }

    pub(super) fn select(&self, uri: &Uri) -> Option<Intercept> {
        Matcher::builder().all(&self.setting_for(uri)?.url).build_lossy().intercept(uri)
    }

    /// The URL of the proxy with its login, if a request needs it.
    pub(super) fn url_for(&self, uri: &Uri) -> Option<String> {
        self.setting_for(uri).map(|setting| setting.url.clone())
    }

    /// Whether `NO_PROXY` lists the host.
    fn is_exception(&self, uri: &Uri) -> bool {
        // `Matcher` compares domains, addresses and networks, but knows no ports or wildcards.
        let (host, port) = (host_of(uri).to_ascii_lowercase(), format!(":{}", port_of(uri)));
        let entries = Vec::from_iter(self.exceptions.iter().map(|entry| {
            let host = entry.strip_suffix(&port).filter(|_| entry.parse::<IpAddr>().is_err());
            host.unwrap_or(entry).trim_matches(['[', ']']).trim_end_matches('.')
        }));
        let is_wildcard_match = |entry: &&str| {
            entry.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
                || entry.strip_suffix('*').is_some_and(|prefix| host.starts_with(prefix))
        };
        // It reveals a match only by not returning its proxy, for which any valid URL serves.
        let matcher = Matcher::builder().all("proxy.invalid").no(entries.join(",")).build_lossy();
        entries.iter().any(is_wildcard_match) || matcher.intercept(uri).is_none()
    }
}

#[cfg(test)]
mod tests {
    use hyper::Uri;

    use super::Proxy;

    fn url(host: &str) -> Uri {
        format!("http://{host}").parse().unwrap()
    }

    fn with(variables: &[(&str, &str)], endpoint: &Uri) -> Option<Proxy> {
        let read = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned());
        Proxy::new(read, endpoint).ok()
    }

    fn for_all(proxy: &str, exceptions: &str, endpoint: &Uri) -> Option<Proxy> {
        with(&[("ALL_PROXY", proxy), ("NO_PROXY", exceptions)], endpoint)
    }

    #[test]
    fn the_scheme_selects_the_variable() {
        let selected = |variables: &[(&str, &str)]| {
            [url("store"), Uri::from_static("https://store")]
                .map(|uri| with(variables, &uri).unwrap().url_for(&uri).unwrap_or_default())
        };
        assert_eq!(selected(&[("HTTPS_PROXY", "s")]), ["", "s"]);
        assert_eq!(selected(&[("http_proxy", "p")]), ["p", ""]);
        assert_eq!(selected(&[("HTTPS_PROXY", "s"), ("HTTP_PROXY", "p")]), ["p", "s"]);
        assert_eq!(selected(&[("ALL_PROXY", "a"), ("https_proxy", "s")]), ["a", "s"]);
    }

    #[test]
    fn no_proxy_has_domains_networks_ports_and_wildcards() {
        let exceptions = "a.test, .b.test,*.c.test,10.0.0.0/8,fd01::/16,D.test:9000,[::1]:80,192.*";
        let is_direct = |host| {
            let proxy = for_all("socks://proxy", exceptions, &url(host)).unwrap();
            proxy.select(&url(host)).is_none()
        };
        for host in ["a.test", "x.a.test", "x.b.test", "x.c.test:1", "10.2.3.4:9000", "[fd01::7]"] {
            assert!(is_direct(host), "{host}");
        }
        for host in ["d.test:9000", "[::1]", "192.168.0.1"] {
            assert!(is_direct(host), "{host}");
        }
        for host in ["xa.test", "11.0.0.1", "d.test", "d.test:9001", "[::1]:81"] {
            assert!(!is_direct(host), "{host}");
        }
    }

    #[test]
    fn credentials_pass_a_proxy_only_with_tls() {
        let proxy = for_all("proxy:3128", "", &url("store")).unwrap();
        assert!(proxy.select(&url("agent")).is_none());
        assert!(proxy.select(&Uri::from_static("https://tokens")).is_some());
    }

    #[test]
    fn an_invalid_proxy_is_refused_if_it_is_needed() {
        for invalid in ["ftp://proxy", "http://", "http://a b"] {
            assert!(for_all(invalid, "", &url("store")).is_none(), "{invalid}");
            assert!(for_all(invalid, "store", &url("store")).is_some(), "{invalid}");
        }
    }
}
