//! Reads `[tls]` and the tables inside it.

use std::path::Path;

use super::Table;
use crate::config::data::find_unreplaced;
use crate::config::tls::SYSTEM_CA;
use crate::config::{
    AllowedNames, CIPHER_SUITES, ConfigError, KeyPairPaths, PathTemplate, PeerPolicy, TlsConfig,
    TlsMode, TlsOverrides, TlsProtocol, TlsVersion, Transition,
};

const TLS_KEYS: [&str; 18] = [
    "mode",
    "cert",
    "key",
    "ca",
    "client_ca",
    "crl",
    "client_crl",
    "allowed_cns",
    "allowed_hosts",
    "cn_is_user",
    "crl_any_issuer",
    "min_version",
    "max_version",
    "cipher_suites",
    "transition",
    "peer",
    "http",
    "client",
];
const PEER_KEYS: [&str; 16] = [
    "mode",
    "cert",
    "key",
    "ca",
    "crl",
    "names",
    "client_auth",
    "client_cert",
    "client_key",
    "allowed_cns",
    "allowed_hosts",
    "check_source",
    "guards_clients",
    "plaintext_listen",
    "dial_http_urls",
    "transition",
];
const HTTP_KEYS: [&str; 4] = ["cert", "key", "client_ca", "crl"];
const CLIENT_KEYS: [&str; 2] = ["cert", "key"];
const ALLOWED_KEYS: [&str; 2] = ["allowed_cns", "allowed_hosts"];
const PAIR_KEYS: [&str; 2] = ["cert", "key"];

/// The keys of `[tls]` and of the tables inside it.
pub(super) fn keys() -> impl Iterator<Item = &'static str> {
    TLS_KEYS.into_iter().chain(PEER_KEYS)
}

/// Returns `None` if neither clients nor peers use TLS.
pub(super) fn read(root: &Table<'_>) -> Result<Option<TlsConfig>, ConfigError> {
    let Some(tls) = root.inner_table("tls", "tls", &TLS_KEYS)? else { return Ok(None) };
    let peer = tls.table_or_empty("peer", "tls.peer", &PEER_KEYS)?;
    let http = tls.table_or_empty("http", "tls.http", &HTTP_KEYS)?;
    let client = tls.table_or_empty("client", "tls.client", &CLIENT_KEYS)?;
    let mode = mode(&tls)?.unwrap_or(TlsMode::On);
    let peer_policy = peer_policy(&peer, mode)?;
    let needs_ca = peer_policy.mode == TlsMode::On && !peer.entries.contains_key("ca");
    let ca = ca(&tls, "ca")?.or((!needs_ca).then(PathTemplate::system_ca)).ok_or_else(|| {
        let remedy = "add the CA that signs the servers' certificates: ca = \"certs/ca.crt\"";
        root.error("tls", "[tls] has no \"ca\"", remedy)
    })?;
    if mode == TlsMode::Off {
        reject_unused(&tls, &["client_ca", "client_crl", "http"], "with mode = \"off\"")?;
    }
    let client_ca = self::ca(&tls, "client_ca")?;
    if client_ca.is_none() {
        reject_unused(&tls, &ALLOWED_KEYS, "without \"client_ca\"")?;
    }
    let config = TlsConfig {
        place: root.place("tls"),
        mode,
        identity: key_pair(&tls, PAIR_KEYS)?,
        ca,
        client_ca,
        crl: path(&tls, "crl")?,
        client_crl: path(&tls, "client_crl")?,
        allowed: allowed_names(&tls)?,
        crl_any_issuer: tls.flag("crl_any_issuer")?.unwrap_or(false),
        cn_is_user: tls.flag("cn_is_user")?.unwrap_or(true),
        protocol: protocol(&tls)?,
        transition: transition(&tls)?,
        peer: overrides(&peer, "ca")?,
        peer_policy,
        http: overrides(&http, "client_ca")?,
        client: key_pair(&client, PAIR_KEYS)?,
    };
    Ok((mode != TlsMode::Off || config.peer_policy.mode != TlsMode::Off).then_some(config))
}

fn peer_policy(peer: &Table<'_>, client_mode: TlsMode) -> Result<PeerPolicy, ConfigError> {
    let default_mode = if peer.entries.contains_key("cert") { TlsMode::On } else { client_mode };
    let mode = mode(peer)?.unwrap_or(default_mode);
    if mode != TlsMode::On {
        let is_used = |key| {
            matches!(key, "mode" | "guards_clients") || key == "transition" && mode == TlsMode::Auto
        };
        let unused = PEER_KEYS.into_iter().filter(|key| !is_used(*key));
        reject_unused(peer, &Vec::from_iter(unused), &format!("with mode = \"{}\"", mode.name()))?;
    }
    let client_auth = peer.flag("client_auth")?.unwrap_or(mode == TlsMode::On);
    if !client_auth {
        let unused = [&ALLOWED_KEYS[..], &["check_source"]].concat();
        reject_unused(peer, &unused, "with client_auth = false")?;
    }
    let transition = transition(peer)?;
    if transition.is_none() {
        reject_unused(peer, &["plaintext_listen"], "without \"transition\" in the same table")?;
    }
    Ok(PeerPolicy {
        mode,
        client_auth,
        client_identity: key_pair(peer, ["client_cert", "client_key"])?,
        names: names(peer)?,
        allowed: allowed_names(peer)?,
        check_source: peer.flag("check_source")?.unwrap_or(false),
        guards_clients: peer.flag("guards_clients")?.unwrap_or(client_mode != TlsMode::On),
        transition,
        plaintext_listen: super::servers::addresses(peer, "plaintext_listen")?,
        dial_http_urls: peer.flag("dial_http_urls")?.unwrap_or(false),
    })
}

/// A key that seems to protect something must not be ignored.
fn reject_unused(table: &Table<'_>, keys: &[&str], condition: &str) -> Result<(), ConfigError> {
    let Some(key) = keys.iter().find(|key| table.entries.contains_key(**key)) else {
        return Ok(());
    };
    let problem = format!("\"{key}\" in {} has no effect {condition}", table.name);
    Err(table.error(key, problem, "remove it, or change that setting"))
}

fn mode(table: &Table<'_>) -> Result<Option<TlsMode>, ConfigError> {
    let modes = [TlsMode::On, TlsMode::Off, TlsMode::Auto];
    let find = |text: &str| modes.into_iter().find(|mode| mode.name() == text);
    table.quantity("mode", find, "use \"on\", \"off\", or \"auto\" for a self-signed certificate")
}

fn protocol(tls: &Table<'_>) -> Result<TlsProtocol, ConfigError> {
    let versions = [TlsVersion::Tls12, TlsVersion::Tls13];
    let find = |text: &str| versions.into_iter().find(|version| version.name() == text);
    let version = |key| tls.quantity(key, find, "use \"1.2\" or \"1.3\", in quotation marks");
    let min_version = version("min_version")?.unwrap_or(TlsVersion::Tls12);
    let max_version = version("max_version")?.unwrap_or(TlsVersion::Tls13);
    if min_version > max_version {
        let problem = "\"min_version\" in tls is above \"max_version\"";
        return Err(tls.error("min_version", problem, "remove one of them"));
    }
    let cipher_suites = tls.list("cipher_suites")?;
    if let Some(unknown) = cipher_suites.iter().find(|suite| !CIPHER_SUITES.contains(suite)) {
        let problem = format!("{unknown:?} is not a supported cipher suite of TLS 1.2");
        return Err(tls.error(
            "cipher_suites",
            problem,
            format!("use {}", CIPHER_SUITES.join(", ")),
        ));
    }
    let cipher_suites = cipher_suites.into_iter().map(str::to_owned).collect();
    Ok(TlsProtocol { min_version, max_version, cipher_suites })
}

fn allowed_names(table: &Table<'_>) -> Result<AllowedNames, ConfigError> {
    let list = |key| table.list(key).map(|names| names.into_iter().map(str::to_owned).collect());
    Ok(AllowedNames { common_names: list("allowed_cns")?, hosts: list("allowed_hosts")? })
}

fn overrides(table: &Table<'_>, ca_key: &str) -> Result<TlsOverrides, ConfigError> {
    let (ca, crl) = (ca(table, ca_key)?, path(table, "crl")?);
    Ok(TlsOverrides { identity: key_pair(table, PAIR_KEYS)?, ca, crl })
}

fn ca(table: &Table<'_>, key: &str) -> Result<Option<PathTemplate>, ConfigError> {
    match table.text(key)? {
        Some(SYSTEM_CA) => Ok(Some(PathTemplate::system_ca())),
        _ => path(table, key),
    }
}

fn key_pair(
    table: &Table<'_>,
    [cert, key]: [&str; 2],
) -> Result<Option<KeyPairPaths>, ConfigError> {
    let (present, missing) = match (path(table, cert)?, path(table, key)?) {
        (Some(cert), Some(key)) => return Ok(Some(KeyPairPaths { cert, key })),
        (None, None) => return Ok(None),
        (Some(_), None) => (cert, key),
        (None, Some(_)) => (key, cert),
    };
    let problem = format!("[{}] has \"{present}\" but no \"{missing}\"", table.name);
    Err(table.error(present, problem, "set both; they may name the same file"))
}

pub(super) fn path(table: &Table<'_>, key: &str) -> Result<Option<PathTemplate>, ConfigError> {
    let Some(path) = table.text(key)? else { return Ok(None) };
    let is_literal = table.file.is_generated;
    let problem = if path.is_empty() {
        "is empty".to_owned()
    } else if path.contains("-----BEGIN") || path.contains('\n') {
        // The value is not shown, because it may be a private key.
        "is not a path".to_owned()
    } else if path.trim() != path && !is_literal {
        "begins or ends with a space".to_owned()
    } else if let Some(found) = find_unreplaced(path).filter(|_| !is_literal) {
        format!("contains {found}, but only {{id}} is expanded")
    } else {
        let directory = table.file.path.parent().unwrap_or(Path::new("")).to_owned();
        return Ok(Some(PathTemplate { directory, path: path.to_owned(), is_literal }));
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
