//! Parses `host:port`, and takes it apart. The configuration, the options and the commands of
//! `kvctl` all use this parser, so a mistake gets the same error and hint everywhere.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::DEFAULT_ADDRESS;

/// The longest name that DNS allows.
const HOST_BYTES_MAX: usize = 253;
/// The digits of the highest port.
const PORT_BYTES_MAX: usize = 5;
/// The port that is proposed where none was typed.
const DEFAULT_PORT: u16 = 10_000;

/// The start of a peer address that is the path of a Unix socket.
pub(super) const UNIX_PREFIX: &str = "unix://";

/// Why a text is not an address, and what to type instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the address {problem}; {remedy}")]
pub struct InvalidAddress {
    /// What is wrong, as the rest of a sentence about the text.
    pub(super) problem: &'static str,
    pub(super) remedy: String,
}

/// Reads `host:port`. The host is a name or an IP address; names are not looked up. Spaces around
/// the address are removed, and an IPv6 address without brackets gets them.
///
/// # Errors
/// The text is something else.
pub fn parse_address(text: &str) -> Result<String, InvalidAddress> {
    read(text.trim()).map_err(|problem| {
        let remedy = match guess(text) {
            Some(meant) => format!("use {meant}"),
            None => format!("use HOST:PORT, such as {DEFAULT_ADDRESS} or [::1]:{DEFAULT_PORT}"),
        };
        InvalidAddress { problem, remedy }
    })
}

/// The path of a peer address, if it is that of a Unix socket.
#[must_use]
pub fn socket_path(address: &str) -> Option<&str> {
    address.strip_prefix(UNIX_PREFIX)
}

/// The host of `host:port`, without the brackets and the zone of an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    // etcd names the sockets of peers like addresses, such as `unix://localhost:2380`.
    let address =
        socket_path(address).map_or(address, |it| if it.contains('/') { "localhost" } else { it });
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.split_once('%').map_or(host, |(host, _)| host)
}

/// The IP address of `host:port`, unless the host or its zone is a name.
#[must_use]
pub fn ip_of(address: &str) -> Option<IpAddr> {
    address.parse::<SocketAddr>().ok().map(|address| address.ip())
}

/// The port of `host:port`.
#[must_use]
pub fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':').filter(|_| socket_path(address).is_none())?.1.parse().ok()
}

/// The address of another port on the same host.
#[must_use]
pub fn with_port(address: &str, port: u16) -> String {
    format!("{}:{port}", address.rsplit_once(':').map_or(address, |(host, _)| host))
}

/// Whether a `host:port` means this machine only. Other names than `localhost` are not looked up.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    socket_path(address).is_some()
        || address.starts_with("localhost:")
        || ip_of(address).is_some_and(|ip| ip.is_loopback())
}

/// Whether a `host:port` has the host `0.0.0.0` or `[::]`.
#[must_use]
pub fn is_unspecified(address: &str) -> bool {
    ip_of(address).is_some_and(|ip| ip.is_unspecified())
}

/// Templates that serve both kinds of IP addresses put brackets around either.
fn without_ipv4_brackets(host: &str) -> &str {
    let inside = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    inside.filter(|it| it.parse::<std::net::Ipv4Addr>().is_ok()).unwrap_or(host)
}

fn read(text: &str) -> Result<String, &'static str> {
    match text {
        "" => return Err("is empty"),
        _ if text.contains("://") => return Err("is a URL"),
        _ if text.contains(char::is_whitespace) => return Err("contains a space"),
        _ if text.contains(',') => return Err("contains a comma"),
        _ if text.contains(['"', '\'']) => return Err("contains a quotation mark"),
        _ if text.contains(['/', '?', '#']) => return Err("has a path"),
        _ if is_number(text.strip_prefix(':').unwrap_or(text)) => return Err("has no host"),
        _ => {}
    }
    let parts = text.rsplit_once(':');
    match parts.and_then(|(host, port)| Some((read_host(without_ipv4_brackets(host))?, port))) {
        Some((_, "")) => Err("has no port"),
        Some((host, port))
            if port.len() <= PORT_BYTES_MAX && port.parse::<u16>().is_ok_and(|it| it > 0) =>
        {
            Ok(format!("{host}:{port}"))
        }
        Some(_) => Err("needs a port from 1 to 65535"),
        None if read_host(text).is_some() => Err("has no port"),
        None => Err("has no valid host"),
    }
}

/// A name or an IP address, as the operating system looks it up.
fn read_host(host: &str) -> Option<String> {
    let is_name = |text: &str| {
        let allowed = |it: char| it.is_alphanumeric() || matches!(it, '.' | '-' | '_');
        !text.is_empty() && text.len() <= HOST_BYTES_MAX && text.chars().all(allowed)
    };
    if is_name(host) {
        return Some(host.to_owned());
    }
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let address = bracketed.unwrap_or(host);
    let (ip, zone) = match address.split_once('%') {
        Some((ip, zone)) => (ip, Some(zone)),
        None => (address, None),
    };
    ip.parse::<Ipv6Addr>().ok()?;
    match zone {
        // An interface that is named, not numbered, is looked up, and that takes no brackets.
        Some(zone) if !is_number(zone) => is_name(zone).then(|| address.to_owned()),
        _ => Some(format!("[{address}]")),
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit())
}

/// The address that was most likely meant.
fn guess(text: &str) -> Option<String> {
    let text = text.trim().trim_matches(['"', '\'']);
    let behind_scheme = text.split_once("://").map_or(text, |(_, rest)| rest);
    let authority = behind_scheme.split(['/', '?', '#']).next()?;
    let host_and_port = authority.rsplit('@').next()?;
    let meant = match host_and_port.split_once(": ") {
        Some((host, port)) => format!("{}:{}", host.trim(), port.trim()),
        None => host_and_port.trim_end_matches(':').to_owned(),
    };
    let port = meant.strip_prefix(':').unwrap_or(&meant);
    let meant = match read_host(&meant) {
        _ if is_number(port) => format!("127.0.0.1:{port}"),
        Some(host) => format!("{host}:{DEFAULT_PORT}"),
        None => meant,
    };
    read(&meant).ok()
}

#[cfg(test)]
mod tests {
    use super::parse_address;

    #[test]
    fn a_host_is_a_name_or_an_ip_address() {
        let longest = format!("{}:65535", "n".repeat(253));
        for address in [
            "127.0.0.1:10000",
            "localhost:1",
            "kv1.internal:10000",
            "my_app-kv_1:10000",
            "[::1]:10000",
            "[fe80::1%2]:10000",
            "fe80::1%eth0:10000",
            &longest,
        ] {
            assert_eq!(parse_address(address).as_deref(), Ok(address));
        }
    }

    #[test]
    fn spaces_around_an_address_go_and_brackets_come() {
        for (typed, address) in [
            (" h:1 ", "h:1"),
            ("::1:10000", "[::1]:10000"),
            ("[10.0.0.1]:2379", "10.0.0.1:2379"),
            ("[fe80::1%eth0]:10000", "fe80::1%eth0:10000"),
        ] {
            assert_eq!(parse_address(typed).as_deref(), Ok(address), "{typed}");
        }
    }

    #[test]
    fn a_mistake_is_answered_with_what_to_type() {
        let form = "use HOST:PORT, such as 127.0.0.1:10000 or [::1]:10000";
        for (typed, problem, remedy) in [
            ("", "is empty", form),
            ("http://kv1:10000", "is a URL", "use kv1:10000"),
            ("https://ana@kv1/v1?a=b", "is a URL", "use kv1:10000"),
            ("http://", "is a URL", form),
            ("kv1:10000/", "has a path", "use kv1:10000"),
            ("kv1/v1", "has a path", "use kv1:10000"),
            ("kv1", "has no port", "use kv1:10000"),
            ("kv1:", "has no port", "use kv1:10000"),
            ("::1", "has no port", "use [::1]:10000"),
            ("[fe80::1]", "has no port", "use [fe80::1]:10000"),
            (":10001", "has no host", "use 127.0.0.1:10001"),
            ("10001", "has no host", "use 127.0.0.1:10001"),
            ("kv1: 10001", "contains a space", "use kv1:10001"),
            ("kv1:1 kv2:1", "contains a space", form),
            ("kv1:1,kv2:1", "contains a comma", form),
            ("\"kv1:10001", "contains a quotation mark", "use kv1:10001"),
            ("kv1:0", "needs a port from 1 to 65535", form),
            ("kv1:65536", "needs a port from 1 to 65535", form),
            ("kv1:http", "needs a port from 1 to 65535", form),
            ("kv{1}:10000", "has no valid host", form),
            ("[kv1]:10000", "has no valid host", form),
        ] {
            let error = parse_address(typed).unwrap_err();
            assert_eq!((error.problem, error.remedy.as_str()), (problem, remedy), "{typed}");
        }
        assert!(parse_address(&format!("{}:1", "n".repeat(254))).is_err());
    }
}
