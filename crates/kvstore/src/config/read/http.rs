//! Reads `[http]`, `[auth]`, and the HTTP address of each server.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{AUTH_KEYS, HTTP_KEYS, Table, address};
use crate::config::{ConfigError, HttpAddress, HttpConfig, ServerEntry, units};

/// The HTTP addresses by server ID.
type Addresses = BTreeMap<String, HttpAddress>;

/// Completes `config`, which has the addresses of the servers.
pub(super) fn read(root: &Table<'_>, mut config: HttpConfig) -> Result<HttpConfig, ConfigError> {
    let interval = |text: &str| units::parse_duration(text).ok();
    if let Some(auth) = root.table("auth", &AUTH_KEYS)? {
        config.token_ttl = auth.quantity("token_ttl", interval, units::DURATION_REMEDY)?;
    }
    let Some(http) = root.table("http", &HTTP_KEYS)? else { return Ok(config) };
    if let Some(interval) = http.quantity("watch_progress", interval, units::DURATION_REMEDY)? {
        config.watch_progress = interval;
    }
    config.allowed_hosts = allowed_hosts(&http)?;
    Ok(config)
}

fn allowed_hosts(http: &Table<'_>) -> Result<Vec<String>, ConfigError> {
    let Some((_, value)) = http.entries.get("allowed_hosts") else { return Ok(Vec::new()) };
    let is_name = |host: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
        !host.is_empty() && host.chars().all(is_allowed) || host.parse::<IpAddr>().is_ok()
    };
    let hosts = value.get_ref().as_array().and_then(|hosts| {
        let hosts = hosts.iter().map(|host| host.get_ref().as_str().filter(|host| is_name(host)));
        hosts.map(|host| host.map(str::to_ascii_lowercase)).collect()
    });
    hosts.ok_or_else(|| {
        let problem = "\"allowed_hosts\" in http must be an array of host names";
        http.error("allowed_hosts", problem, "omit schemes and ports: [\"kv.example.com\"]")
    })
}

/// Reads the HTTP address of the last of `servers`, and checks that no address is used twice.
pub(super) fn read_address(
    table: &Table<'_>,
    servers: &[ServerEntry],
    addresses: &mut Addresses,
) -> Result<(), ConfigError> {
    let Some(server) = servers.last() else { return Ok(()) };
    let conflict = |key, other: &str, address: &str| {
        let problem = format!("{address} is already an address of {other}");
        Err(table.error(key, problem, "give each \"addr\" and \"http\" a unique address"))
    };
    let http_of = |address: &str| addresses.iter().find(|(_, http)| http.advertised == address);
    if let Some((other, _)) = http_of(&server.address) {
        return conflict("addr", other, &server.address);
    }
    let listen = address(table, "http_listen")?;
    let Some(advertised) = address(table, "http")? else {
        let remedy = "add the address that clients use, for example: http = \"kv1.internal:2379\"";
        return match listen {
            Some(_) => Err(table.error("http_listen", "\"http_listen\" requires \"http\"", remedy)),
            None => Ok(()),
        };
    };
    let native = servers.iter().find(|other| other.address == advertised).map(|other| &other.id);
    if let Some(other) = native.or(http_of(&advertised).map(|(id, _)| id)) {
        return conflict("http", other, &advertised);
    }
    addresses.insert(server.id.clone(), HttpAddress { advertised, listen });
    Ok(())
}

/// Reads `metrics_listen` of the last of `servers`. Servers on different machines may have the same
/// value, such as `0.0.0.0:2381`.
pub(super) fn read_metrics_listen(
    table: &Table<'_>,
    servers: &[ServerEntry],
    config: &mut HttpConfig,
) -> Result<(), ConfigError> {
    const KEY: &str = "metrics_listen";
    let (Some(server), Some(listen)) = (servers.last(), address(table, KEY)?) else {
        return Ok(());
    };
    for other in ["addr", "listen", "http", "http_listen"] {
        if address(table, other)?.as_ref() == Some(&listen) {
            let problem = format!("{listen} is already the \"{other}\" of {}", server.id);
            return Err(table.error(KEY, problem, "use a port of its own, such as 2381"));
        }
    }
    config.metrics_listen.insert(server.id.clone(), listen);
    Ok(())
}
