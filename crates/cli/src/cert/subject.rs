//! The subject of a certificate: a server with its hosts, or a client with its user name.

use std::net::IpAddr;

use kvstore::config::{Config, host_of};
use rustls::pki_types::DnsName;

use crate::failure::Failure;
use crate::output::visible;

/// The name of the CA's files, without the extension.
pub(super) const CA: &str = "ca";
/// The user whose certificate `cert init` creates.
pub(super) const ROOT: &str = "root";
/// A server's certificate also authenticates it as a client, with its common name as the user.
/// `kvctl user add` cannot create a name with a colon, so this prefix grants no permissions.
const SERVER_PREFIX: &str = "kvctl server: ";
/// The limit of RFC 5280 for a common name.
const COMMON_NAME_BYTES_MAX: usize = 64;

/// The holder of a certificate.
#[derive(Clone, Debug)]
pub(super) struct Subject {
    pub(super) common_name: String,
    /// The host names and IP addresses of a server. A client has none.
    pub(super) hosts: Vec<String>,
    /// The name of its files, without the extension.
    pub(super) file_stem: String,
}

impl Subject {
    /// A server with the hosts of its configured addresses, followed by `extra_hosts`.
    pub(super) fn server(
        config: &Config,
        id: &str,
        extra_hosts: &[String],
    ) -> Result<Subject, Failure> {
        check_name("server ID", id, COMMON_NAME_BYTES_MAX - SERVER_PREFIX.len())?;
        let server = match config.server(id) {
            Ok(server) => Some(server),
            Err(_) if !extra_hosts.is_empty() => None,
            Err(error) => {
                return Err(Failure::usage(error.to_string())
                    .hint("add the server to the configuration, or name its hosts with --host"));
            }
        };
        let http = server.iter().flat_map(|it| &it.http).flat_map(|http| &http.advertised);
        let http = http.map(|url| &url.address);
        let configured =
            server.iter().map(|it| &it.address).chain(http).map(|address| host_of(address));
        let mut hosts = Vec::new();
        for host in configured.chain(extra_hosts.iter().map(String::as_str)) {
            let host = parse_host(host)?;
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }
        let prefix = if is_reserved(id) { "server-" } else { server_file_prefix(config) };
        let (common_name, file_stem) = (format!("{SERVER_PREFIX}{id}"), format!("{prefix}{id}"));
        Ok(Subject { common_name, hosts, file_stem })
    }

    /// A client that authenticates as the user `name`.
    pub(super) fn client(config: &Config, name: &str) -> Result<Subject, Failure> {
        check_name("client name", name, COMMON_NAME_BYTES_MAX)?;
        let prefix = server_file_prefix(config);
        let mut servers = config.servers.iter().map(|it| format!("{prefix}{}", it.id));
        let owner = match name {
            _ if name.eq_ignore_ascii_case(CA) => "the CA",
            _ if name.starts_with(SERVER_PREFIX) => "servers",
            _ if servers.any(|stem| stem.eq_ignore_ascii_case(name)) => "a server",
            _ => {
                let (common_name, file_stem) = (name.to_owned(), name.to_owned());
                return Ok(Subject { common_name, hosts: Vec::new(), file_stem });
            }
        };
        Err(Failure::usage(format!("the name `{name}` is reserved for {owner}"))
            .hint("choose another client name"))
    }

    pub(super) fn is_server(&self) -> bool {
        !self.hosts.is_empty()
    }
}

/// What precedes the ID in the file names of servers. All servers have the same prefix, because
/// they share one path in the configuration.
pub(super) fn server_file_prefix(config: &Config) -> &'static str {
    if config.servers.iter().any(|server| is_reserved(&server.id)) { "server-" } else { "" }
}

/// Case is ignored because some file systems ignore it.
fn is_reserved(name: &str) -> bool {
    [CA, ROOT].iter().any(|reserved| name.eq_ignore_ascii_case(reserved))
}

/// Checks a name that becomes both a file name and a common name.
fn check_name(what: &str, name: &str, bytes_max: usize) -> Result<(), Failure> {
    let problem = match name {
        "" => "is empty".to_owned(),
        _ if name.contains(['/', '\\']) || name.contains("..") => {
            "must not contain `/`, `\\` or `..`".to_owned()
        }
        _ if name.starts_with('.') => "must not start with `.`".to_owned(),
        _ if name.contains(char::is_control) => "must not contain control characters".to_owned(),
        _ if name.len() > bytes_max => format!("is longer than {bytes_max} bytes"),
        _ => return Ok(()),
    };
    Err(Failure::usage(format!("the {what} `{}` {problem}", visible(name.as_bytes())))
        .hint("the name becomes a file name; to choose the directory, use --dir"))
}

/// Returns the canonical form of an IP address or a DNS name, which may start with a wildcard.
fn parse_host(host: &str) -> Result<String, Failure> {
    if let Ok(address) = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    match DnsName::try_from(host.strip_prefix("*.").unwrap_or(host)) {
        Ok(_) => Ok(host.trim_end_matches('.').to_ascii_lowercase()),
        Err(_) => Err(Failure::usage(format!(
            "`{}` is not a valid host name or IP address",
            visible(host.as_bytes())
        ))
        .hint("give one host in ASCII and without a port, such as kv1.internal or 10.0.0.1")),
    }
}
