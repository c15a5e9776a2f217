//! Reads `[http]` and the HTTP address of each server.

use std::net::IpAddr;

use super::{Table, servers};
use crate::config::{
    Config, ConfigError, HttpAddress, HttpConfig, HttpUrl, InvalidAddress, Scheme, ServerConfig,
    TlsMode, TracingConfig, parse_address,
};
use crate::store::upload::REQUEST_BYTES_MAX;

pub(super) fn read(http: &Table<'_>) -> Result<HttpConfig, ConfigError> {
    let mut config = HttpConfig::default();
    config.watch_progress = http.duration("watch_progress")?.unwrap_or(config.watch_progress);
    config.keepalive_interval = http.duration("keepalive_interval")?;
    config.keepalive_timeout =
        http.duration("keepalive_timeout")?.unwrap_or(config.keepalive_timeout);
    config.grpc_histograms = http.flag("grpc_histograms")?.unwrap_or(config.grpc_histograms);
    config.public_quota_metrics = http.flag("public_quota_metrics")?.unwrap_or(false);
    let sizes = HttpConfig::DEFAULT_REQUEST_BYTES as u64..=REQUEST_BYTES_MAX.into();
    let or = |read: Option<u64>, default| read.and_then(|it| it.try_into().ok()).unwrap_or(default);
    config.request_bytes_max = or(http.size("request_size", sizes)?, config.request_bytes_max);
    let counts = 0..=HttpConfig::TXN_OPS_MAX as u64;
    config.txn_ops_max = or(http.number("txn_ops", counts)?, config.txn_ops_max);
    let streams = http.number("streams", 1..=HttpConfig::STREAMS_MAX.into())?;
    config.streams_max = streams.and_then(|it| it.try_into().ok()).unwrap_or(config.streams_max);
    config.allowed_hosts = allowed_hosts(http)?;
    config.required_hosts = http.list("required_hosts")?.into_iter().map(str::to_owned).collect();
    config.cors = http.list("cors")?.into_iter().map(str::to_owned).collect();
    config.json_apis = http.flag("json_apis")?.unwrap_or(true);
    read_tracing(http, &mut config.tracing)?;
    Ok(config)
}

fn read_tracing(http: &Table<'_>, config: &mut TracingConfig) -> Result<(), ConfigError> {
    let address = |text: &str| parse_address(text).ok();
    config.collector = http.quantity("trace_collector", address, "use HOST:PORT")?;
    let rate = http.number("traces_per_million", 0..=1_000_000)?;
    config.per_million = rate.and_then(|rate| rate.try_into().ok()).unwrap_or(0);
    if let Some(service) = http.text("trace_service")? {
        service.clone_into(&mut config.service);
    }
    config.instance = http.text("trace_instance")?.map(str::to_owned);
    Ok(())
}

fn allowed_hosts(http: &Table<'_>) -> Result<Vec<String>, ConfigError> {
    let Some((_, value)) = http.entries.get("allowed_hosts") else { return Ok(Vec::new()) };
    let is_name = |host: &str| {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
        let is_dns_name = !host.is_empty() && host.chars().all(is_allowed);
        is_dns_name || host == "*" || host.parse::<IpAddr>().is_ok()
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

/// Reads the HTTP address of a server, and checks that no address is used twice.
pub(super) fn read_address(
    table: &Table<'_>,
    (id, native): (&str, &str),
    earlier: &[ServerConfig],
) -> Result<Option<HttpAddress>, ConfigError> {
    let conflict = |key, other: &str, address: &str| {
        let problem = format!("{address} is already an address of {other}");
        Err(table.error(key, problem, "use another host or port"))
    };
    let http_of = |address: &str| earlier.iter().find(|other| other.advertises_http(address));
    if let Some(other) = http_of(native) {
        return conflict("addr", &other.id, native);
    }
    let (listen, advertised) = (urls(table, "http_listen")?, urls(table, "http")?);
    if advertised.is_empty() {
        let remedy = "add the address that clients use, for example: http = \"kv1.internal:2379\"";
        return match listen.is_empty() {
            true => Ok(None),
            false => Err(table.error("http_listen", "\"http_listen\" requires \"http\"", remedy)),
        };
    }
    for HttpUrl { address, .. } in &advertised {
        let other = earlier.iter().find(|other| other.address == *address).or(http_of(address));
        if let Some(other) = (address == native).then_some(id).or(other.map(|it| &*it.id)) {
            return conflict("http", other, address);
        }
    }
    Ok(Some(HttpAddress { advertised, listen }))
}

/// The addresses of a key, each with an optional scheme.
fn urls(table: &Table<'_>, key: &str) -> Result<Vec<HttpUrl>, ConfigError> {
    let url = |text: &str| {
        HttpUrl::parse(text).map_err(|InvalidAddress { problem, remedy }| {
            table.error(key, format!("\"{text}\" {problem}"), remedy)
        })
    };
    servers::address_texts(table, key)?.into_iter().map(url).collect()
}

/// Checks that every `https` listener has a certificate. An advertised URL may be that of a proxy.
pub(super) fn check_schemes(config: &Config) -> Result<(), ConfigError> {
    if config.tls.as_ref().is_some_and(|tls| tls.mode != TlsMode::Off) {
        return Ok(());
    }
    let http = config.servers.iter().filter_map(|server| {
        let key = if server.http.as_ref()?.listen.is_empty() { "http" } else { "http_listen" };
        Some((&server.id, key, server.http_listeners()))
    });
    let metrics = config.servers.iter().map(|it| (&it.id, "metrics_listen", &*it.metrics_listen));
    for (id, key, urls) in http.chain(metrics) {
        if let Some(url) = urls.iter().find(|url| url.scheme == Some(Scheme::Https)) {
            return Err(ConfigError::Invalid {
                place: config.place_of(&format!("server.{id}.{key}")),
                problem: format!("{url} needs a certificate, but TLS is off for clients"),
                remedy: "set up [tls], or use http://".to_owned(),
            });
        }
    }
    Ok(())
}

/// Reads `metrics_listen` of a server. Servers on different machines may have the same value, such
/// as `0.0.0.0:2381`.
pub(super) fn read_metrics_listen(
    table: &Table<'_>,
    id: &str,
) -> Result<Vec<HttpUrl>, ConfigError> {
    const KEY: &str = "metrics_listen";
    let listen = urls(table, KEY)?;
    if listen.is_empty() {
        return Ok(listen);
    }
    for other in ["addr", "listen", "http", "http_listen"] {
        let is_taken = |used: &HttpUrl| {
            used.has_fixed_port() && listen.iter().any(|url| url.address == used.address)
        };
        if let Some(HttpUrl { address, .. }) = urls(table, other)?.into_iter().find(is_taken) {
            let problem = format!("{address} is already the \"{other}\" of {id}");
            return Err(table.error(KEY, problem, "use a port of its own, such as 2381"));
        }
    }
    Ok(listen)
}
