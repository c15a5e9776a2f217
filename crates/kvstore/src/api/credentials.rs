//! Finds a client's credentials in the environment and in the configuration file. `kvctl` follows
//! the same rules.

use super::error::Error;
use crate::client::{PemSource, TlsSources};
use crate::config::{
    CONFIG_FILE, CONFIG_VARIABLE, Config, ConfigError, PathTemplate, Transition, read_text,
};
use std::env::VarError;
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// The variable that names the CA bundle.
pub const CA_VARIABLE: &str = "KVCTL_CACERT";
/// The variable that names the client certificate.
pub const CERT_VARIABLE: &str = "KVCTL_CERT";
/// The variable that names its key. `KVCTL_KEY` is the key of a watch event.
pub const KEY_VARIABLE: &str = "KVCTL_CERT_KEY";
/// The variable with the user, as `NAME` or `NAME:PASSWORD`.
pub const USER_VARIABLE: &str = "KVCTL_USER";
/// The variable with the password.
pub const PASSWORD_VARIABLE: &str = "KVCTL_PASSWORD";
/// The variable that names a file whose first line is the password.
pub const PASSWORD_FILE_VARIABLE: &str = "KVCTL_PASSWORD_FILE";
/// The variable that lets a password cross the network in plaintext, if it is `true`.
pub const PLAINTEXT_PASSWORD_VARIABLE: &str = "KVCTL_PLAINTEXT_PASSWORD";

/// How much of an invalid configuration file is searched for a `[tls]` table.
const SEARCHED_BYTES_MAX: u64 = 1 << 20;

/// How a configuration file tells clients to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dial {
    Tls,
    /// The cluster is moving to TLS, and some servers do not accept it yet.
    Plaintext,
}

/// Returns the configuration if it has a `[tls]` table, for a client that has its endpoints from
/// elsewhere. Like the first releases, such a client ignores a missing or invalid file.
///
/// # Errors
/// Ignoring the file could mean connecting in plaintext: it is invalid and mentions `[tls]`, or it
/// was named and exists but cannot be read.
pub fn config_with_tls(named: Option<&Path>) -> Result<Option<Config>, Error> {
    config_for(named, &[])
}

/// Like [`config_with_tls`], but also returns a configuration that lists all of `addresses`. It
/// states that these servers use plaintext.
///
/// # Errors
/// As for [`config_with_tls`].
pub fn config_for(named: Option<&Path>, addresses: &[String]) -> Result<Option<Config>, Error> {
    let named = named_config(named);
    let path = named.as_deref().unwrap_or(Path::new(CONFIG_FILE));
    match fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
        Ok(metadata) if metadata.is_file() => {}
        // Reading a pipe could block, or consume the program's input.
        _ => return Ok(None),
    }
    match Config::load(path) {
        Ok(config) => {
            let is_listed =
                |address: &String| config.servers.iter().any(|it| it.address == *address);
            let lists_all = !addresses.is_empty() && addresses.iter().all(is_listed);
            Ok((config.tls.is_some() || lists_all).then_some(config))
        }
        Err(error @ ConfigError::Unreadable { .. }) if named.is_some() => Err(error.into()),
        Err(error) if mentions_tls(path) => Err(error.into()),
        Err(_) => Ok(None),
    }
}

fn named_config(named: Option<&Path>) -> Option<PathBuf> {
    let variable = || std::env::var_os(CONFIG_VARIABLE).filter(|path| !path.is_empty());
    named.map(PathBuf::from).or_else(|| variable().map(PathBuf::from))
}

fn text_of(name: &str) -> Result<Option<String>, Error> {
    match std::env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(Error::usage(format!("{name} is not valid UTF-8"))),
        value => Ok(value.ok().filter(|value| !value.is_empty())),
    }
}

/// Returns the password in `KVCTL_PASSWORD`, or else that in the file `KVCTL_PASSWORD_FILE`.
///
/// # Errors
/// The file is unreadable or empty, or the password is not valid text.
pub fn password_from_env() -> Result<Option<String>, Error> {
    if let Some(password) = text_of(PASSWORD_VARIABLE)? {
        return Ok(Some(password));
    }
    let Some(path) = text_of(PASSWORD_FILE_VARIABLE)? else { return Ok(None) };
    let unusable = |problem: String| {
        Error::usage(format!(
            "{problem}\nhint: correct the file that {PASSWORD_FILE_VARIABLE} names"
        ))
    };
    let text = read_text(Path::new(&path)).map_err(|error| match error {
        ConfigError::Unreadable { source, .. } => unusable(format!("cannot read {path}: {source}")),
        other => unusable(other.to_string()),
    })?;
    let password = text.lines().next().ok_or_else(|| unusable(format!("{path} is empty")))?;
    Ok(Some(password.to_owned()))
}

/// The user and the password in the environment. A password after the name takes precedence.
pub(super) fn login_from_env() -> Result<Option<(String, String)>, Error> {
    let Some(user) = text_of(USER_VARIABLE)? else { return Ok(None) };
    if let Some((user, password)) = user.split_once(':') {
        return Ok(Some((user.to_owned(), password.to_owned())));
    }
    let missing =
        || Error::usage(format!("{USER_VARIABLE} is set, but {PASSWORD_VARIABLE} is not"));
    Ok(Some((user, password_from_env()?.ok_or_else(missing)?)))
}

fn mentions_tls(path: &Path) -> bool {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(SEARCHED_BYTES_MAX).read_to_end(&mut bytes));
    let is_tls = |line: &str| line.trim_start_matches([' ', '\t', '[']).starts_with("tls");
    read.is_ok() && String::from_utf8_lossy(&bytes).lines().any(is_tls)
}

/// The files of the `[tls]` table that concern clients.
pub(super) fn sources_of(config: &Config) -> Option<(TlsSources, Dial)> {
    let tls = config.tls.as_ref().filter(|tls| tls.covers_native_clients())?;
    let (ca, crl) = match tls.treats_clients_as_peers() {
        true => (tls.peer_ca(), tls.peer_crl()),
        false => (&tls.ca, tls.crl.as_ref()),
    };
    // A client has no ID, so for `{id}` it takes the first server whose file is on this machine.
    let file = |template: &PathTemplate| {
        let mut paths = config.servers.iter().map(|server| template.path(&server.id));
        let path = paths.clone().find(|path| path.exists()).or_else(|| paths.next());
        PemSource::file(path.unwrap_or_default())
    };
    let sources = TlsSources {
        ca: Some(file(ca)),
        crl: crl.map(file),
        identity: tls.client.as_ref().map(|pair| (file(&pair.cert), file(&pair.key))),
    };
    let is_early = tls.transition == Some(Transition::DialPlaintext);
    Some((sources, if is_early { Dial::Plaintext } else { Dial::Tls }))
}
