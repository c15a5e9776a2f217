//! Checks a configuration as a server does at its start, without a data directory or a socket.

use std::net::SocketAddr;

use super::error::ServeError;
use super::options::{FSYNC_WARNING, log_options};
use super::tls::ServerTls;
use crate::config::{ConfigError, Fsync, FullConfig};

/// Checks what the parser cannot. With `id`, it also loads the certificates of that server, which
/// exist only on its machine. Returns the warnings.
///
/// # Errors
/// A server would not start with this configuration.
#[doc(hidden)]
pub fn check_config(config: &FullConfig, id: Option<&str>) -> Result<Vec<String>, ServeError> {
    let base = &config.base;
    log_options(base).map_err(|error| ConfigError::Invalid {
        place: config.place_of("wal.segment"),
        problem: "the log segment is too small".to_owned(),
        remedy: error.to_string(),
    })?;
    let servers = match id {
        Some(id) => std::slice::from_ref(base.server(id)?),
        None => &base.servers,
    };
    let requires_tls = base.tls().is_some_and(|tls| tls.transition.is_none());
    let (mut warnings, mut exposed) = (Vec::new(), Vec::new());
    for server in servers {
        warnings.extend(base.data.check(&server.id)?);
        let http = config.http.addresses.get(&server.id);
        let http = http.map(|http| http.listen.as_deref().unwrap_or(&http.advertised));
        let native = base.listen_address(&server.id).unwrap_or(&server.address);
        if !requires_tls && !http.into_iter().chain([native]).all(is_loopback) {
            exposed.push(server.id.as_str());
        }
    }
    if let Some((tls, id)) = base.tls().zip(id) {
        ServerTls::load(tls, id)?;
    }
    if !exposed.is_empty() {
        warnings.push(format!(
            "other machines could reach {} in plaintext, so `kvctl serve` requires --insecure; \
             for TLS, see `kvctl cert init`",
            exposed.join(", ")
        ));
    }
    warnings.extend((base.raft.fsync == Fsync::UnsafeNever).then(|| FSYNC_WARNING.to_owned()));
    Ok(warnings)
}

/// Host names are not resolved, because the file may be for other machines.
fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}
