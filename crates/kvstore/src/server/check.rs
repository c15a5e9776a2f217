//! Checks a configuration as a server does at its start, without a data directory or a socket.

use super::error::ServeError;
use super::settings::{FSYNC_WARNING, log_options};
use super::tls::ServerTls;
use super::warnings::insecure;
use crate::config::{
    Config, ConfigError, Fsync, Scheme, ServerConfig, host_of, ip_of, is_loopback, with_port,
};

/// Checks what the parser cannot. With `id`, it also loads the certificates of that server, which
/// exist only on its machine. Returns the warnings.
///
/// # Errors
/// A server would not start with this configuration.
pub fn check_config(config: &Config, id: Option<&str>) -> Result<Vec<String>, ServeError> {
    check_segment(config)?;
    let servers = match id {
        Some(id) => std::slice::from_ref(config.server(id)?),
        None => &config.servers,
    };
    let (mut warnings, mut exposed) = (Vec::new(), Vec::new());
    for server in servers {
        warnings.extend(config.node.data.check(&server.id)?);
        check_metrics_listen(config, server)?;
        let (http, native) = (server.http_listeners(), server.listeners());
        let (explicit, implicit): (Vec<_>, Vec<_>) = http
            .iter()
            .filter(|url| !url.is_unix)
            .partition(|url| url.scheme == Some(Scheme::Http));
        let mut all =
            [&server.address].into_iter().chain(native).chain(http.iter().map(|url| &url.address));
        let mut unconfirmed = implicit.iter().map(|url| &url.address).chain(native);
        if let Some(mistyped) = all.find(|it| is_mistyped_ip(it)) {
            warnings.push(format!("{mistyped} of {} is not a valid IP address", server.id));
        } else if !config.requires_tls() && !unconfirmed.all(|it| is_loopback(it)) {
            exposed.push(server.id.as_str());
        }
        warnings.extend(explicit.iter().map(|url| insecure::plaintext_url(&url.address)));
    }
    warnings.extend(config.tls.iter().flat_map(insecure::weak_tls));
    if let Some(id) = id {
        warnings.extend(check_server(config, id)?.all);
    }
    id.map(|id| crate::frontend::LoginPolicy::load(&config.auth, id)).transpose()?;
    if !exposed.is_empty() {
        warnings.push(format!(
            "other machines could reach {} in plaintext, so `kvctl serve` requires --insecure; \
             for TLS, see `kvctl cert init`",
            exposed.join(", ")
        ));
    }
    warnings.extend((config.raft.fsync == Fsync::UnsafeNever).then(|| FSYNC_WARNING.to_owned()));
    Ok(warnings)
}

fn check_segment(config: &Config) -> Result<(), ConfigError> {
    log_options(config).map(drop).map_err(|error| ConfigError::Invalid {
        place: config.place_of("wal.segment"),
        problem: "the log segment is too small".to_owned(),
        remedy: error.to_string(),
    })
}

/// Checks the settings of the log, loads the TLS files of the server with this ID, and returns the
/// warnings about them.
///
/// # Errors
/// The server would not start with these settings or files.
pub fn check_server(config: &Config, id: &str) -> Result<CertificateWarnings, ServeError> {
    check_segment(config)?;
    let Some(tls) = &config.tls else { return Ok(CertificateWarnings::default()) };
    let tls = ServerTls::load(tls, id)?;
    let all = tls.credentials().warnings().map(|(_, text)| text).collect();
    Ok(CertificateWarnings { all, key_size: tls.credentials().key_size_warning() })
}

/// The warnings about certificates that do not work, or soon will not.
#[derive(Debug, Default)]
pub struct CertificateWarnings {
    /// All of them.
    pub all: Vec<String>,
    /// The first one whose cause is the size of an RSA key.
    pub key_size: Option<String>,
}

/// Servers on different machines may have the same `metrics_listen`, and others may not.
fn check_metrics_listen(config: &Config, server: &ServerConfig) -> Result<(), ConfigError> {
    let shares_machine = |other: &&ServerConfig| {
        let addresses = [&*server.address, &other.address];
        with_port(&server.address, 0) == with_port(&other.address, 0)
            || addresses.into_iter().all(is_loopback)
    };
    let uses = |other: &ServerConfig, listen: &String| {
        other.address == *listen
            || other.advertises_http(listen)
            || other.metrics_listen.iter().any(|url| url.address == *listen)
    };
    let others = config.servers.iter().filter(|other| other.id != server.id);
    let listeners = || server.metrics_listen.iter().map(|url| &url.address);
    let conflict = others
        .filter(shares_machine)
        .find_map(|other| Some((other, listeners().find(|it| uses(other, it))?)));
    let Some((other, listen)) = conflict else { return Ok(()) };
    Err(ConfigError::Invalid {
        place: config.place_of(&format!("server.{}.metrics_listen", server.id)),
        problem: format!("{} also uses {listen}, on the same machine", other.id),
        remedy: "give each server a port of its own".to_owned(),
    })
}

fn is_mistyped_ip(address: &str) -> bool {
    let is_numeric = host_of(address).bytes().all(|it| it.is_ascii_digit() || it == b'.');
    is_numeric && ip_of(address).is_none()
}
