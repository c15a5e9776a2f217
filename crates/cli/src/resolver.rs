//! Resolves names in the order in which Go does, and therefore etcd. It supplies SRV records, and
//! in the static program also addresses.
//!
//! Hickory makes each query. Its own order would differ: it tries search domains before
//! `/etc/hosts`, and a name server that fails or is silent hides the next one. The files are read
//! for each lookup, and nothing is cached.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fs, io, thread};

use futures_util::future::join_all;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{Hosts, TokioResolver};
use resolv_conf::{Config, ScopedIp};

/// Returns the addresses of a host; there is at least one.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if it has none, or the failure of a name server.
pub fn look_up_host(host: &str) -> io::Result<Vec<IpAddr>> {
    const TYPES: [RecordType; 2] = [RecordType::A, RecordType::AAAA];
    let name = Name::from_ascii(host).map_err(|_| io::ErrorKind::NotFound)?;
    let (mut hosts, text) = (Hosts::default(), fs::read("/etc/hosts").unwrap_or_default());
    hosts.read_hosts_conf(String::from_utf8_lossy(&text).as_bytes())?;
    let listed = TYPES.map(|kind| hosts.lookup_static_host(&Query::query(name.clone(), kind)));
    let listed = listed.iter().flatten().flat_map(|lookup| lookup.answers());
    let mut records = Vec::from_iter(listed.map(|record| record.data.clone()));
    if records.is_empty() {
        records = look_up(host, &TYPES)?;
    }
    Ok(records.iter().filter_map(RData::ip_addr).collect())
}

/// Returns the `HOST:PORT` of each SRV record; there is at least one.
pub(crate) fn look_up_srv(name: &str) -> io::Result<Vec<String>> {
    let targets = look_up(name, &[RecordType::SRV])?.into_iter().filter_map(|data| match data {
        RData::SRV(it) => {
            Some(format!("{}:{}", it.target.to_ascii().trim_end_matches('.'), it.port))
        }
        _ => None,
    });
    Ok(targets.collect())
}

/// It runs on a thread of its own, because the caller's may belong to another runtime.
fn look_up(name: &str, types: &[RecordType]) -> io::Result<Vec<RData>> {
    let run = || {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build();
        runtime?.block_on(search(name, types))
    };
    thread::scope(|scope| {
        let lookup = thread::Builder::new().spawn_scoped(scope, run)?;
        lookup.join().map_err(|_| io::Error::other("the resolver has failed"))?
    })
}

/// Returns the records of the first candidate that has any, whatever became of the earlier ones.
async fn search(name: &str, types: &[RecordType]) -> io::Result<Vec<RData>> {
    let text = fs::read("/etc/resolv.conf").unwrap_or_default();
    let (config, _skipped_lines) = Config::parse_with_errors(&text);
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "there is no such record");
    for name in candidates(name, &config) {
        let mut records = Vec::new();
        for result in join_all(types.iter().map(|kind| query(&config, &name, *kind))).await {
            match result {
                Ok(found) => records.extend(found),
                Err(error) => failure = error,
            }
        }
        if !records.is_empty() {
            return Ok(records);
        }
    }
    Err(failure)
}

/// The name with each search domain, and by itself.
fn candidates(name: &str, config: &Config) -> Vec<Name> {
    let mut domains = Vec::from_iter(config.get_last_search_or_domain().cloned());
    if domains.is_empty() {
        let system = rustix::system::uname();
        let host = system.nodename().to_string_lossy();
        domains.extend(host.split_once('.').map(|(_, domain)| domain.to_owned()));
    }
    domains.retain(|domain| !name.ends_with('.') && domain != ".");
    let mut names = Vec::from_iter(domains.iter().map(|domain| format!("{name}.{domain}")));
    let is_qualified = name.matches('.').count() >= config.ndots as usize;
    names.insert(if is_qualified { 0 } else { names.len() }, name.to_owned());
    let absolute = |name: &String| Name::from_ascii(format!("{}.", name.trim_end_matches('.')));
    names.iter().filter_map(|name| absolute(name).ok()).collect()
}

/// Tries the name servers in turn, until one knows whether the name has such records.
async fn query(config: &Config, name: &Name, kind: RecordType) -> io::Result<Vec<RData>> {
    let servers = config.get_nameservers_or_local();
    let mut failure = io::Error::other("there is no name server");
    for ip in (0..config.attempts.max(1)).flat_map(|_| &servers) {
        let mut server = match config.use_vc {
            true => NameServerConfig::tcp(ip.into()),
            false => NameServerConfig::udp_and_tcp(ip.into()),
        };
        let source = source_in_zone(ip);
        server.connections.iter_mut().for_each(|connection| connection.bind_addr = source);
        let only = ResolverConfig::from_name_servers(vec![server]);
        let mut builder = TokioResolver::builder_with_config(only, TokioRuntimeProvider::new());
        let options = builder.options_mut();
        options.timeout = Duration::from_secs(config.timeout.max(1).into());
        // Hickory drops the zone of the source address if it chooses the port.
        options.os_port_selection = source.is_some();
        (options.attempts, options.use_hosts_file) = (0, ResolveHosts::Never);
        match builder.build().map_err(io::Error::other)?.lookup(name.clone(), kind).await {
            Ok(lookup) => {
                let records = lookup.answers().iter().filter(|it| it.record_type() == kind);
                return Ok(records.map(|record| record.data.clone()).collect());
            }
            Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
            Err(error) => failure = io::Error::other(format!("name server {ip}: {error}")),
        }
    }
    Err(failure)
}

/// The local address that reaches a name server such as `fe80::1%eth0`. Hickory accepts no zone for
/// the server, but a socket that is bound to a link-local address uses that interface.
fn source_in_zone(server: &ScopedIp) -> Option<SocketAddr> {
    let ScopedIp::V6(_, Some(_)) = server else { return None };
    let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((server.to_string(), 53)).ok()?;
    let mut source = socket.local_addr().ok()?;
    source.set_port(0);
    Some(source)
}
