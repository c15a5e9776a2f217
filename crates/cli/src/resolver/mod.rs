//! Resolves names in the order in which Go does, and therefore etcd. It supplies SRV records, and
//! in the static program also addresses.
//!
//! Hickory parses the hosts file and the messages. Its own resolver would differ: it tries search
//! domains before `/etc/hosts`, and a name server that fails or is silent hides the next one. The
//! files are read for each lookup, and nothing is cached.

mod exchange;

use std::net::IpAddr;
use std::time::Duration;
use std::{fs, io, thread};

use futures_util::future::join_all;
use hickory_resolver::Hosts;
use hickory_resolver::proto::op::{Message, Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use resolv_conf::Config;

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
    let (query, limit) = (Query::query(name.clone(), kind), config.timeout.max(1).into());
    for server in (0..config.attempts.max(1)).flat_map(|_| &servers) {
        let response =
            exchange::send(server, &query, config.use_vc, Duration::from_secs(limit)).await;
        match response.and_then(|response| records_in(response, kind)) {
            Ok(records) => return Ok(records),
            Err(error) => failure = io::Error::other(format!("name server {server}: {error}")),
        }
    }
    Err(failure)
}

/// Fails unless the response says whether the name has such records.
fn records_in(response: Message, kind: RecordType) -> io::Result<Vec<RData>> {
    let Message { metadata, answers, .. } = response;
    let knows = metadata.authoritative || metadata.recursion_available || !answers.is_empty();
    match metadata.response_code {
        ResponseCode::NXDomain => Ok(Vec::new()),
        ResponseCode::NoError if knows => Ok(answers
            .into_iter()
            .map(|it| it.data)
            .filter(|it| it.record_type() == kind)
            .collect()),
        ResponseCode::NoError => {
            Err(io::Error::other("it does not know the name, and does not recurse"))
        }
        code => Err(io::Error::other(code.to_string())),
    }
}
