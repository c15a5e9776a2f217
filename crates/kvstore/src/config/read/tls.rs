//! Reads `[tls]` and the tables inside it.

use std::path::Path;

use super::Table;
use crate::config::data::find_unreplaced;
use crate::config::{ConfigError, KeyPairPaths, PathTemplate, TlsConfig, TlsOverrides, Transition};

const TLS_KEYS: [&str; 9] =
    ["cert", "key", "ca", "client_ca", "crl", "transition", "peer", "http", "client"];
const PEER_KEYS: [&str; 5] = ["cert", "key", "ca", "crl", "names"];
const HTTP_KEYS: [&str; 4] = ["cert", "key", "client_ca", "crl"];
const CLIENT_KEYS: [&str; 2] = ["cert", "key"];

/// The keys of `[tls]` and of the tables inside it.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    TLS_KEYS.into_iter().chain(PEER_KEYS)
}

pub(super) fn read(root: &Table<'_>) -> Result<Option<TlsConfig>, ConfigError> {
    let Some(tls) = root.table("tls", &TLS_KEYS)? else { return Ok(None) };
    let peer = tls.inner_table("peer", "tls.peer", &PEER_KEYS)?;
    let http = tls.inner_table("http", "tls.http", &HTTP_KEYS)?;
    let client = tls.inner_table("client", "tls.client", &CLIENT_KEYS)?;
    let ca = path(&tls, "ca")?.ok_or_else(|| {
        let remedy = "add the CA that signs the servers' certificates: ca = \"certs/ca.crt\"";
        root.error("tls", "[tls] has no \"ca\"", remedy)
    })?;
    Ok(Some(TlsConfig {
        place: root.place("tls"),
        identity: key_pair(&tls)?,
        ca,
        client_ca: path(&tls, "client_ca")?,
        crl: path(&tls, "crl")?,
        transition: transition(&tls)?,
        peer: overrides(peer.as_ref(), "ca")?,
        peer_names: peer.as_ref().map(names).transpose()?.unwrap_or_default(),
        http: overrides(http.as_ref(), "client_ca")?,
        client: client.as_ref().map(key_pair).transpose()?.flatten(),
    }))
}

fn overrides(table: Option<&Table<'_>>, ca_key: &str) -> Result<TlsOverrides, ConfigError> {
    let Some(table) = table else { return Ok(TlsOverrides::default()) };
    let (ca, crl) = (path(table, ca_key)?, path(table, "crl")?);
    Ok(TlsOverrides { identity: key_pair(table)?, ca, crl })
}

fn key_pair(table: &Table<'_>) -> Result<Option<KeyPairPaths>, ConfigError> {
    let (present, missing) = match (path(table, "cert")?, path(table, "key")?) {
        (Some(cert), Some(key)) => return Ok(Some(KeyPairPaths { cert, key })),
        (None, None) => return Ok(None),
        (Some(_), None) => ("cert", "key"),
        (None, Some(_)) => ("key", "cert"),
    };
    let problem = format!("[{}] has \"{present}\" but no \"{missing}\"", table.name);
    Err(table.error(present, problem, "set both; they may name the same file"))
}

fn path(table: &Table<'_>, key: &str) -> Result<Option<PathTemplate>, ConfigError> {
    let Some(path) = table.text(key)? else { return Ok(None) };
    let problem = if path.is_empty() {
        "is empty".to_owned()
    } else if path.contains("-----BEGIN") || path.contains('\n') {
        // The value is not shown, because it may be a private key.
        "is not a path".to_owned()
    } else if path.trim() != path {
        "begins or ends with a space".to_owned()
    } else if let Some(found) = find_unreplaced(path) {
        format!("contains {found}, but only {{id}} is expanded")
    } else {
        let directory = table.file.path.parent().unwrap_or(Path::new("")).to_owned();
        return Ok(Some(PathTemplate { directory, path: path.to_owned() }));
    };
    let problem = format!("\"{key}\" in {} {problem}", table.name);
    Err(table.error(key, problem, "specify the path of a PEM file"))
}

fn transition(tls: &Table<'_>) -> Result<Option<Transition>, ConfigError> {
    let steps = [Transition::DialPlaintext, Transition::AcceptPlaintext];
    let remedy = "use \"dial-plaintext\" for the first restart and \"accept-plaintext\" for the \
                  second, then remove it";
    tls.quantity("transition", |text| steps.into_iter().find(|step| step.name() == text), remedy)
}

fn names(peer: &Table<'_>) -> Result<Vec<String>, ConfigError> {
    let Some((_, value)) = peer.entries.get("names") else { return Ok(Vec::new()) };
    let is_name =
        |name: &&str| !name.is_empty() && name.trim() == *name && find_unreplaced(name).is_none();
    let names = value.get_ref().as_array().and_then(|names| {
        let names = names.iter().map(|name| name.get_ref().as_str().filter(is_name));
        names.map(|name| name.map(str::to_owned)).collect()
    });
    names.ok_or_else(|| {
        let problem = "\"names\" in tls.peer must be an array of names";
        peer.error("names", problem, "only {id} is expanded: [\"{id}.example.com\"]")
    })
}
