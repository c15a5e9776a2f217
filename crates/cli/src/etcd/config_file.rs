//! Reads etcd's `--config-file`. Most of its keys are the names of flags.
//!
//! etcd skips keys that it does not know. Here they cause a warning. A misspelled or misplaced key
//! is an error if it was meant to protect the server, and the file lacks that protection.

use std::fmt::Display;
use std::path::Path;

use kvstore::config::{ConfigError, closest, read_text};

use super::flags::{self, Flag, Kind};
use super::policy::{is_default, is_missing, is_protection, is_typo};
use super::settings::{Setting, Settings};
use super::values::Value;
use super::yaml::{self, Content, Node};
use crate::failure::Failure;
use crate::output::visible_short;

/// The keys of a nested section, and the flag of each.
type Section = &'static [(&'static str, &'static str)];

const SECTIONS: [(&str, Section); 3] = [
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-cn", "client-cert-allowed-cn"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
        ],
    ),
    (
        "socket-options",
        &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")],
    ),
];

/// The paths below `discovery-config`.
const DISCOVERY: Section = &[
    (".token", "discovery-token"),
    (".client.endpoints", "discovery-endpoints"),
    (".client.dial-timeout", "discovery-dial-timeout"),
    (".client.request-timeout", "discovery-request-timeout"),
    (".client.keepalive-time", "discovery-keepalive-time"),
    (".client.keepalive-timeout", "discovery-keepalive-timeout"),
    (".client.secure.cacert", "discovery-cacert"),
    (".client.secure.cert", "discovery-cert"),
    (".client.secure.key", "discovery-key"),
    (".client.secure.insecure-transport", "discovery-insecure-transport"),
    (".client.secure.insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
    (".client.auth.username", "discovery-user"),
    (".client.auth.password", "discovery-password"),
];

pub(super) fn read(path: &Path, warnings: &mut Vec<String>) -> Result<Settings, Failure> {
    let text = read_text(path).map_err(|error| match error {
        ConfigError::Unreadable { source, .. } => Failure::file("read", path, &source),
        error => Failure::usage(error.to_string()),
    })?;
    parse(&path.display().to_string(), &text, warnings)
}

/// Parses the text of the file that is called `name` in messages.
pub(super) fn parse(
    name: &str,
    text: &str,
    warnings: &mut Vec<String>,
) -> Result<Settings, Failure> {
    let mut file = File { name, settings: Settings::default(), skipped: Vec::new() };
    let root = yaml::parse(text).map_err(|(line, problem)| file.error(line, problem))?;
    // With etcd's defaults, the server would start empty in the working directory.
    let root = root.ok_or_else(|| Failure::usage(format!("{name}: the file has no settings")))?;
    for (key, line, value) in file.entries(&root)? {
        match SECTIONS.iter().find(|(name, _)| *name == key) {
            Some((name, section)) => file.section(name, section, value)?,
            None => file.top_level(&key, line, value)?,
        }
    }
    let mut ignored = Vec::new();
    for Skipped { source, meant, failure } in file.skipped {
        if meant.is_some_and(|flag| is_protection(flag) && is_missing(flag, &file.settings)) {
            return Err(failure);
        }
        ignored.push(source);
    }
    ignored.dedup();
    if !ignored.is_empty() {
        if file.settings.iter().next().is_none() {
            return Err(Failure::usage(format!("{name}: no key is a setting of etcd"))
                .hint("use the names of etcd's flags as keys; `kvctl etcd --help` lists them"));
        }
        warnings.push(format!(
            "these keys are unknown or set again, and are ignored: {}",
            ignored.join(", ")
        ));
    }
    Ok(file.settings)
}

struct File<'a> {
    name: &'a str,
    settings: Settings,
    skipped: Vec<Skipped>,
}

/// A key that etcd does not read.
struct Skipped {
    source: String,
    /// The flag that it was probably meant to set.
    meant: Option<Flag>,
    /// The error if it cannot be ignored.
    failure: Failure,
}

impl File<'_> {
    fn error(&self, line: usize, problem: impl Display) -> Failure {
        Failure::usage(format!("{}:{line}: {problem}", self.name))
    }

    /// The keys of a mapping with their lines and values. Go matches keys in any case.
    fn entries<'n>(&self, node: &'n Node) -> Result<Vec<(String, usize, &'n Node)>, Failure> {
        let expected = |line| {
            self.error(line, "expected `key: value`")
                .hint("the file is YAML or JSON, with the names of etcd's flags as keys")
        };
        let Content::Map(pairs) = &node.content else { return Err(expected(node.line)) };
        let entry = |(key, value): &'n (Node, Node)| match &key.content {
            Content::Scalar(name) => Ok((name.to_ascii_lowercase(), key.line, value)),
            _ => Err(expected(key.line)),
        };
        pairs.iter().map(entry).collect()
    }

    fn section(&mut self, name: &str, section: Section, node: &Node) -> Result<(), Failure> {
        if is_empty(node) {
            return Ok(());
        }
        for (key, line, value) in self.entries(node)? {
            let found = section.iter().find(|(known, _)| *known == key);
            match found.and_then(|(_, flag)| flags::find(flag)) {
                Some(flag) => self.set(flag, &format!("{name}.{key}"), line, value)?,
                None if is_empty(value) => {}
                None => {
                    // The keys for CRLs belong at the top level.
                    let crl =
                        if name.starts_with("peer") { "peer-crl-file" } else { "client-crl-file" };
                    let meant =
                        key.contains("crl").then_some((crl, crl)).or(meant_in(section, &key));
                    let failure = self.unknown(&key, line, meant.map(|(key, _)| key));
                    let flag = meant.map(|(_, flag)| flag).or(flags::closest(&key));
                    self.skip(&key, line, flag.filter(|it| changes(it, value)), failure);
                }
            }
        }
        Ok(())
    }

    fn top_level(&mut self, key: &str, line: usize, value: &Node) -> Result<(), Failure> {
        let nested = SECTIONS.iter().find_map(|(name, section)| {
            section.iter().find(|(_, flag)| *flag == key).map(|(key, _)| (name, key))
        });
        match (flags::find(key), nested) {
            (Some(flag), None) if key != "config-file" => self.set(flag, key, line, value)?,
            _ if is_empty(value) => {}
            (_, Some((section, nested))) => {
                let failure = self
                    .error(line, format!("etcd does not read {key} at the top level of the file"))
                    .hint(format!("write it as `{nested}`, indented below `{section}:`"));
                self.skip(key, line, Some(key), failure);
            }
            _ if key == "discovery-config" => self.discovery("", line, value)?,
            _ => {
                let mut meant = Vec::new();
                collect_meant(key, value, &mut meant);
                let is_map = matches!(value.content, Content::Map(_));
                let section = closest(key, &SECTIONS.map(|(name, _)| name)).filter(|_| is_map);
                if !meant.is_empty() && section.is_some_and(|it| it.ends_with("security")) {
                    return Err(self.unknown(key, line, section));
                }
                for flag in meant.into_iter().map(Some).chain([None]) {
                    self.skip(key, line, flag, self.unknown(key, line, flag));
                }
            }
        }
        Ok(())
    }

    /// Reads the value at `path` below `discovery-config`.
    fn discovery(&mut self, path: &str, line: usize, node: &Node) -> Result<(), Failure> {
        let key = format!("discovery-config{path}");
        let found = DISCOVERY.iter().find(|(known, _)| *known == path);
        match (found.and_then(|(_, flag)| flags::find(flag)), &node.content) {
            (Some(flag), _) => self.set(flag, &key, line, node)?,
            (None, Content::Map(_)) => {
                for (key, line, value) in self.entries(node)? {
                    self.discovery(&format!("{path}.{key}"), line, value)?;
                }
            }
            _ if is_empty(node) => {}
            _ => self.skip(&key, line, None, self.unknown(&key, line, None)),
        }
        Ok(())
    }

    fn skip(&mut self, key: &str, line: usize, meant: Option<&str>, failure: Failure) {
        let source = format!("{} ({}:{line})", visible_short(key.as_bytes()), self.name);
        self.skipped.push(Skipped { source, meant: meant.and_then(flags::find), failure });
    }

    fn unknown(&self, key: &str, line: usize, meant: Option<&str>) -> Failure {
        let failure = self.error(line, format!("unknown key `{}`", visible_short(key.as_bytes())));
        match meant.filter(|meant| *meant != key) {
            Some(meant) => failure.hint(format!("did you mean `{meant}`?")),
            None => failure.hint("remove it; `kvctl etcd --help` lists the settings"),
        }
    }

    fn set(&mut self, flag: Flag, key: &str, line: usize, node: &Node) -> Result<(), Failure> {
        let source = format!("{key} ({}:{line})", self.name);
        let invalid = || {
            Failure::usage(format!("{source}: expected a value, or a list of values"))
                .hint("an item of a list must not be empty or contain a comma")
        };
        let text = match &node.content {
            Content::Null => return Ok(()),
            Content::Scalar(text) => text.clone(),
            Content::List(items) => {
                // Dropping or splitting an item could widen a list of allowed names.
                let items = items.iter().map(|item| match &item.content {
                    Content::Scalar(text) if !text.is_empty() && !text.contains(',') => Ok(&**text),
                    _ => Err(invalid()),
                });
                items.collect::<Result<Vec<_>, _>>()?.join(",")
            }
            Content::Map(_) => return Err(invalid()),
        };
        let setting = match typed(flag.kind, &text) {
            Some(value) => Setting { flag, value, source },
            None => Setting::parse(flag, &text, source)?,
        };
        // As in etcd, the last of several values counts.
        let Some(earlier) = self.settings.insert(setting) else { return Ok(()) };
        let failure = self.error(line, format!("{key} is already set by {}", earlier.source));
        let meant = earlier.is_set().then_some(flag);
        let failure = failure.hint("remove one of them");
        self.skipped.push(Skipped { source: earlier.source, meant, failure });
        Ok(())
    }
}

/// Adds the protective flags that an unknown key, or any key below it, resembles.
fn collect_meant(key: &str, value: &Node, meant: &mut Vec<&'static str>) {
    let key = key.to_ascii_lowercase().replace('_', "-");
    let key = key.trim_start_matches('-').trim_start_matches("etcd-");
    let resembles = |name: &&str| {
        key.starts_with(name) || key.contains('-') && name.ends_with(key) || is_typo(key, name)
    };
    let protections = flags::all().filter(|flag| is_protection(*flag)).map(|flag| flag.name);
    let found = match flags::find(key) {
        Some(flag) => is_protection(flag).then_some(flag.name),
        None => protections.filter(resembles).min_by_key(|name| name.len().abs_diff(key.len())),
    };
    meant.extend(found.filter(|flag| changes(flag, value)));
    let Content::Map(pairs) = &value.content else { return };
    for (key, value) in pairs {
        if let Content::Scalar(key) = &key.content {
            collect_meant(key, value, meant);
        }
    }
}

/// The key of a section that an unknown one resembles, and its flag. Files often have the name of
/// the flag there, or `ca-file` of etcd 3.3.
fn meant_in(section: Section, unknown: &str) -> Option<(&'static str, &'static str)> {
    let keys: Vec<&str> = section.iter().map(|(key, _)| *key).collect();
    let overlapping =
        keys.iter().copied().find(|key| unknown.ends_with(key) || key.contains(unknown));
    let meant = overlapping.or(closest(unknown, &keys))?;
    section.iter().copied().find(|(key, _)| *key == meant)
}

/// The spellings that only the file has: YAML 1.1's booleans, floating-point numbers as Helm prints
/// large integers, and durations in nanoseconds.
fn typed(kind: Kind, text: &str) -> Option<Value> {
    let whole = || {
        let number = text.parse::<f64>().ok().filter(|_| text.contains(['.', 'e', 'E']))?;
        (number.fract() == 0.0 && number.abs() < 9e18).then_some(number as i64)
    };
    match (kind, text.to_ascii_lowercase().as_str()) {
        (Kind::Bool, "y" | "yes" | "on") => Some(Value::Bool(true)),
        (Kind::Bool, "n" | "no" | "off") => Some(Value::Bool(false)),
        (Kind::Integer, _) => whole().map(|number| Value::Integer(number.into())),
        (Kind::Duration, _) => text.parse().ok().or_else(whole).map(Value::Nanoseconds),
        _ => None,
    }
}

/// Whether a value would make a protective flag differ from its default.
fn changes(flag: &str, node: &Node) -> bool {
    !is_empty(node) && !matches!(&node.content, Content::Scalar(text) if is_default(flag, text))
}

/// Whether a value switches nothing on. Templates list keys with such values.
fn is_empty(node: &Node) -> bool {
    match &node.content {
        Content::Null => true,
        Content::Scalar(text) => matches!(text.as_str(), "" | "false"),
        Content::List(items) => items.is_empty(),
        Content::Map(pairs) => pairs.is_empty(),
    }
}
