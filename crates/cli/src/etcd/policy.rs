//! Decides which settings count, and reports those that are ignored or refused.
//!
//! A protective flag that would be dropped, or that is misspelled, is an error unless another
//! setting gives the same protection, because an operator may never notice an open server.

use std::path::Path;

use super::arguments::Variables;
use super::config_file;
use super::flags::{Flag, Treatment};
use super::settings::{Setting, Settings};
use super::values::Value;
use crate::failure::Failure;

/// The honored flags that protect data or access.
const PROTECTIONS: [&str; 25] = [
    "data-dir",
    "initial-cluster",
    "initial-cluster-state",
    "discovery-srv",
    "discovery-endpoints",
    "discovery-token",
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "client-cert-auth",
    "client-crl-file",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "auto-tls",
    "peer-cert-file",
    "peer-key-file",
    "peer-trusted-ca-file",
    "peer-client-cert-auth",
    "peer-crl-file",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "peer-auto-tls",
    "tls-min-version",
    "cipher-suites",
    "auth-token-ttl",
];

/// Returns the settings of the configuration file if there is one, and otherwise the flags and
/// variables. None of them is refused.
pub(super) fn effective(
    mut flags: Settings,
    variables: &Variables,
    warnings: &mut Vec<String>,
) -> Result<Settings, Failure> {
    let file = flags.text("config-file").map(Path::new).or(variables.config_file().map(Path::new));
    let settings = match file {
        Some(path) => {
            let settings = config_file::read(path, warnings)?;
            let overridden = flags.iter().cloned().chain(variables.overridden());
            warnings.extend(check_overridden(overridden, &settings, path)?);
            settings
        }
        None => {
            variables.merge_into(&mut flags)?;
            flags
        }
    };
    check_refused(&settings)?;
    let is_ignored = |it: &&Setting| it.flag.group.treatment == Treatment::Ignored;
    let ignored = settings.iter().filter(is_ignored).map(|setting| setting.source.as_str());
    warnings.extend(listing("these settings have no effect in kvctl", ignored));
    variables.unknown.iter().try_for_each(|name| refuse_misspelled(name, &settings))?;
    let unknown = variables.unknown.iter().map(String::as_str);
    warnings.extend(listing("these variables are not settings of etcd", unknown));
    Ok(settings)
}

/// Fails if an unknown variable was probably meant to give a protection that the settings lack.
fn refuse_misspelled(variable: &str, settings: &Settings) -> Result<(), Failure> {
    let key = variable.trim_start_matches("ETCD_").to_ascii_lowercase().replace('_', "-");
    let meant = super::flags::all().find(|it| is_protection(*it) && is_typo(&key, it.name));
    let Some(flag) = meant.filter(|it| is_missing(*it, settings)) else { return Ok(()) };
    let name = flag.name.to_ascii_uppercase().replace('-', "_");
    Err(Failure::usage(format!("{variable} is not a setting of etcd"))
        .hint(format!("remove it, or rename it to ETCD_{name}")))
}

/// Whether `key` differs from the name of a flag by at most two edits.
pub(super) fn is_typo(key: &str, flag: &str) -> bool {
    const EDITS_MAX: usize = 2;
    key.len().abs_diff(flag.len()) <= EDITS_MAX && strsim::osa_distance(key, flag) <= EDITS_MAX
}

/// Whether a server that lacks this flag may be less safe than its operator believes.
pub(super) fn is_protection(flag: Flag) -> bool {
    PROTECTIONS.contains(&flag.name)
        || matches!(flag.name, "auth-token" | "discovery-endpoints" | "host-whitelist")
}

/// Whether the settings have neither this flag nor its protection.
pub(super) fn is_missing(flag: Flag, settings: &Settings) -> bool {
    !settings.is_set(flag.name) && !is_in_effect(flag, settings)
}

/// Whether the settings give the protection of this flag, possibly through another flag.
pub(super) fn is_in_effect(flag: Flag, settings: &Settings) -> bool {
    // A CA alone makes certificates mandatory, and certificate files take precedence over auto-TLS.
    let other = match flag.name {
        "client-cert-auth" => "trusted-ca-file",
        "peer-client-cert-auth" => "peer-trusted-ca-file",
        "auto-tls" => "cert-file",
        "peer-auto-tls" => "peer-cert-file",
        name => name,
    };
    [flag.name, other].iter().filter_map(|name| settings.get(name)).any(requests_something)
}

/// Whether a protective flag has this value anyway.
pub(super) fn is_default(flag: &str, text: &str) -> bool {
    matches!(
        (flag, text),
        ("initial-cluster-state", "new") | ("tls-min-version", "TLS1.2") | ("auth-token", "simple")
    )
}

fn requests_something(setting: &Setting) -> bool {
    setting.is_set()
        && !matches!(&setting.value, Value::Text(text) if is_default(setting.flag.name, text))
}

fn listing<'a>(what: &str, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names: Vec<&str> = names.collect();
    (!names.is_empty()).then(|| format!("{what}: {}", names.join(", ")))
}

pub(super) fn check_refused(settings: &Settings) -> Result<(), Failure> {
    match settings.iter().find(|setting| is_refused(setting)) {
        Some(Setting { source, flag, .. }) => {
            Err(Failure::usage(format!("{source} is not supported")).hint(flag.group.note))
        }
        None => Ok(()),
    }
}

fn is_refused(setting: &Setting) -> bool {
    let Treatment::Refused { unless } = setting.flag.group.treatment else { return false };
    match (&setting.value, Value::parse(setting.flag.kind, unless)) {
        (Value::Text(text), _) => !text.is_empty() && text != unless,
        (value, harmless) => Ok(value) != harmless.as_ref(),
    }
}

/// etcd ignores flags and variables if it has a configuration file. Returns the warning about that,
/// or fails if one of them requests a protection that the file does not provide.
fn check_overridden(
    overridden: impl Iterator<Item = Setting>,
    file: &Settings,
    path: &Path,
) -> Result<Option<String>, Failure> {
    let overridden: Vec<Setting> = overridden.filter(|it| it.flag.name != "config-file").collect();
    let is_dropped = |it: &&Setting| match is_refused(it) {
        true => !file.get(it.flag.name).is_some_and(is_refused),
        false => {
            PROTECTIONS.contains(&it.flag.name)
                && requests_something(it)
                && !is_in_effect(it.flag, file)
        }
    };
    let path = path.display();
    if let Some(Setting { source, .. }) = overridden.iter().find(is_dropped) {
        return Err(Failure::usage(format!(
            "{source} protects data or access, but only the settings in {path} would be used"
        ))
        .hint(format!("move it into the file, or remove {source}")));
    }
    let what = format!("only {path} is used, as in etcd; these settings are ignored");
    Ok(listing(&what, overridden.iter().map(|setting| setting.source.as_str())))
}
