//! `check_source`: whether a certificate names the address from which a peer connects. The rules
//! are those of etcd's `checkCertSAN`.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::handshake::HANDSHAKE_TIMEOUT;
use super::state::ServerTls;
use crate::config::host_of;
use crate::server::net::stream_listener::UNIX_REMOTE;

/// How long the result of the lookups is kept. A peer gives up on a slow name server, and its next
/// attempt then finds the result.
const CONFIRMED_FOR: Duration = Duration::from_secs(60);

impl ServerTls {
    /// Succeeds if `hosts`, those of a verified certificate, are empty or include the source: as an
    /// IP address, as a name that resolves to it, or by its reverse lookup. `members` are the
    /// addresses of the cluster's servers.
    pub(in crate::server) async fn check_source(
        &self,
        hosts: &[String],
        source: SocketAddr,
        members: &[String],
    ) -> Result<(), String> {
        let ip = source.ip().to_canonical();
        if !self.config.peer_policy.check_source
            || source == UNIX_REMOTE
            || hosts.is_empty()
            || hosts.iter().any(|host| host.parse() == Ok(ip))
        {
            return Ok(());
        }
        let (confirmed, key) = (&self.confirmed_sources, (ip, hosts.to_vec()));
        confirmed.borrow_mut().retain(|_, at| at.elapsed() < CONFIRMED_FOR);
        if confirmed.borrow().contains_key(&key) {
            return Ok(());
        }
        if timeout(HANDSHAKE_TIMEOUT, is_in_dns(hosts, ip, members)).await != Ok(true) {
            return Err(format!(
                "the peer connects from {ip}, which its certificate does not name; add that \
                 address to it, or set --peer-skip-client-san-verification"
            ));
        }
        confirmed.borrow_mut().insert(key, Instant::now());
        Ok(())
    }
}

/// The lookups run in parallel, because a certificate often has names that do not resolve.
async fn is_in_dns(hosts: &[String], ip: IpAddr, members: &[String]) -> bool {
    let names = Vec::from_iter(hosts.iter().filter(|it| it.parse::<IpAddr>().is_err()).cloned());
    if names.is_empty() {
        return false;
    }
    // etcd compares all reverse names with a wildcard, but the C library returns only the first.
    // The hosts of the members stand in for the others.
    let members = members.iter().map(|it| host_of(it)).filter(|it| matches_any(&names, it));
    let exact = names.iter().map(String::as_str).filter(|name| !name.starts_with("*."));
    let mut lookups = JoinSet::new();
    for name in exact.chain(members).map(str::to_owned) {
        lookups.spawn_blocking(move || {
            (name, 0).to_socket_addrs().is_ok_and(|mut all| all.any(|it| it.ip() == ip))
        });
    }
    lookups.spawn_blocking(move || {
        dns_lookup::lookup_addr(&ip).is_ok_and(|host| matches_any(&names, &host))
    });
    while let Some(found) = lookups.join_next().await {
        if found.unwrap_or(false) {
            return true;
        }
    }
    false
}

/// As in etcd, and unlike in TLS, a wildcard stands for any number of labels.
fn matches_any(names: &[String], host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    names.iter().map(|name| name.to_ascii_lowercase()).any(|name| match name.strip_prefix("*.") {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None => host == name,
    })
}
