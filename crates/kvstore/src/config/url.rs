//! The URLs of etcd's flags and of its member API.

use std::fmt;

use super::address::{is_loopback, parse_address};

/// `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub has_tls: bool,
    /// `HOST:PORT`.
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
                return Err(format!("{text:?} is a Unix socket, but peers support only TCP"));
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

    /// Orders the peer URLs of a member that has several; the first becomes its address. All
    /// servers must make the same choice, in whatever order the URLs were given.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (is_loopback(&self.address), !self.has_tls, self.address.to_ascii_lowercase())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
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
