//! The URLs of etcd's flags and of its member API.

use std::collections::BTreeSet;
use std::fmt;

use super::address::{UNIX_PREFIX, is_loopback, parse_address, socket_path};

/// The longest path of a Unix socket on Linux.
const PATH_BYTES_MAX: usize = 107;

/// `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub has_tls: bool,
    /// `HOST:PORT`, or for a peer also `unix://PATH`.
    pub address: String,
}

impl Url {
    /// Parses a URL, and ignores spaces around it.
    ///
    /// # Errors
    /// A sentence that says what is wrong with `text`.
    pub fn parse(text: &str) -> Result<Url, String> {
        let text = text.trim();
        if text.contains('@') {
            // The text is not repeated, because it may contain a password.
            return Err("a URL must not contain a user name or a password".to_owned());
        }
        let (scheme, authority) = text.split_once("://").unwrap_or(("", text));
        let has_tls = match scheme.to_ascii_lowercase().as_str() {
            "http" => false,
            "https" => true,
            _ if text.starts_with("unix:") || text.starts_with("unixs:") => {
                return Err(format!("{text:?} is a Unix socket, but only TCP is supported here"));
            }
            _ => return Err(format!("{text:?} must start with http:// or https://")),
        };
        match parse_address(&authority.replace("%25", "%")) {
            Ok(address) => Ok(Url { has_tls, address }),
            Err(_) => Err(format!(
                "{text:?} must have the form {scheme}://HOST:PORT, with a port from 1 to 65535 and \
                 no path"
            )),
        }
    }

    /// Like [`parse`](Self::parse), and also accepts `unix://PATH` and `unixs://PATH`.
    ///
    /// # Errors
    /// A sentence that says what is wrong with `text`.
    pub fn parse_peer(text: &str) -> Result<Url, String> {
        let Some((scheme @ ("unix" | "unixs"), rest)) = text.trim().split_once(':') else {
            return Url::parse(text);
        };
        let path = rest.strip_prefix("//").unwrap_or(rest);
        let is_separator = |it: char| it.is_control() || it.is_whitespace() || it == ',';
        if !(1..=PATH_BYTES_MAX).contains(&path.len()) || path.contains(is_separator) {
            return Err(format!(
                "{text:?} must have a path of 1 to {PATH_BYTES_MAX} bytes, without spaces or commas"
            ));
        }
        Ok(Url { has_tls: scheme == "unixs", address: format!("{UNIX_PREFIX}{path}") })
    }

    /// The valid URLs of a member's list.
    pub fn parse_peers(texts: &[String]) -> impl Iterator<Item = Url> {
        texts.iter().filter_map(|text| Url::parse_peer(text).ok())
    }

    /// A member's list, in the order in which etcd shows it.
    #[must_use]
    pub fn sorted_texts(urls: &[Url]) -> Vec<String> {
        Vec::from_iter(BTreeSet::from_iter(urls.iter().map(Url::to_string)))
    }

    /// Whether it has this address. Host names are not case-sensitive.
    #[must_use]
    pub fn is_at(&self, address: &str) -> bool {
        self.address.eq_ignore_ascii_case(address)
    }

    /// Orders the peer URLs of a member that has several; the first becomes its address. All
    /// servers must make the same choice, in whatever order the URLs were given.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (is_loopback(&self.address), !self.has_tls, self.address.to_ascii_lowercase())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = socket_path(&self.address) {
            return write!(formatter, "{}://{path}", if self.has_tls { "unixs" } else { "unix" });
        }
        let scheme = if self.has_tls { "https" } else { "http" };
        // A URL escapes the `%` before the zone of an IPv6 address, and always has brackets.
        let address = self.address.replace('%', "%25");
        match address.rsplit_once(':') {
            Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
                write!(formatter, "{scheme}://[{host}]:{port}")
            }
            _ => write!(formatter, "{scheme}://{address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Url;

    #[test]
    fn a_formatted_url_is_parsed_as_the_same_url() {
        for address in ["kv1:2380", "10.0.0.1:1", "[::1]:1", "[fe80::1%25]:1", "fe80::1%eth0:1"] {
            let url = Url { has_tls: true, address: address.to_owned() };
            assert_eq!(Url::parse(&url.to_string()), Ok(url));
        }
        let named_zone = "http://[fe80::1%25eth0]:1";
        assert_eq!(Url::parse(named_zone).unwrap().to_string(), named_zone);
    }
}
