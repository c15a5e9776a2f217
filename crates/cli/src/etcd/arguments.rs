//! Reads the command line as Go's `flag` package does, and the `ETCD_*` variables as etcd does.

use std::ffi::{OsStr, OsString};

use super::flags::{self, Flag, Kind, Treatment};
use super::settings::{Setting, Settings};
use super::values::Value;
use crate::failure::Failure;
use crate::output::visible_short;

/// What the command line requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Serve,
    PrintConfig,
    Check,
    Unfence,
    /// Write the value files of a takeover in advance.
    Prepare,
    Version,
    Help,
}

/// Parses the words after the program's name. The last of repeated flags counts.
pub(super) fn parse(words: &[OsString]) -> Result<(Action, Settings), Failure> {
    let (mut action, mut settings) = (Action::Serve, Settings::default());
    let (mut words, mut previous) = (words.iter(), None);
    while let Some(word) = words.next() {
        let word = utf8(word, "an argument")?;
        if word == "--" {
            match words.next() {
                Some(word) => return Err(not_a_flag(&word.to_string_lossy(), None)),
                None => break,
            }
        }
        let flag = word.strip_prefix("--").or(word.strip_prefix('-')).filter(|it| !it.is_empty());
        let flag = flag.ok_or_else(|| not_a_flag(word, previous))?;
        let (name, attached) = flag.split_once('=').map_or((flag, None), |it| (it.0, Some(it.1)));
        match (name, attached.map(|text| Value::parse(Kind::Bool, text))) {
            ("h" | "help", _) => return Ok((Action::Help, settings)),
            ("version", None | Some(Ok(Value::Bool(true)))) => action = Action::Version,
            ("print-config" | "check" | "prepare" | "unfence", None)
                if action == Action::Version => {}
            ("print-config", None) => action = Action::PrintConfig,
            ("check", None) => action = Action::Check,
            ("prepare", None) => action = Action::Prepare,
            ("unfence", None) => action = Action::Unfence,
            ("version", Some(Ok(_))) => {}
            _ => {
                let (flag, source) =
                    (flags::find(name).ok_or_else(|| unknown(name))?, format!("--{name}"));
                let text = match (attached, flag.kind) {
                    (Some(text), _) => text,
                    (None, Kind::Bool) => "true",
                    (None, _) => {
                        let missing = || Failure::usage(format!("{source} requires a value"));
                        utf8(words.next().ok_or_else(missing)?, &source)?
                    }
                };
                previous = attached.is_none().then_some(flag);
                settings.insert(Setting::parse(flag, text, source)?);
            }
        }
    }
    Ok((action, settings))
}

fn utf8<'a>(text: &'a OsStr, source: &str) -> Result<&'a str, Failure> {
    text.to_str().ok_or_else(|| Failure::usage(format!("{source} is not valid UTF-8")))
}

/// The value of an unknown flag is not shown, because it may be a secret.
fn unknown(name: &str) -> Failure {
    let failure = Failure::usage(format!("unknown flag --{}", visible_short(name.as_bytes())));
    match flags::closest(name) {
        Some(meant) => failure.hint(format!("did you mean --{meant}?")),
        None => failure.hint("list the flags: kvctl etcd --help"),
    }
}

fn not_a_flag(word: &str, previous: Option<Flag>) -> Failure {
    let name = word.split('=').next().unwrap_or_default();
    let failure = Failure::usage(format!("`{}` is not a flag", visible_short(name.as_bytes())));
    match previous {
        Some(Flag { name, kind: Kind::Bool, .. }) => {
            failure.hint(format!("attach the value of a boolean flag: --{name}=false"))
        }
        _ => failure.hint("a flag starts with --, and a list has commas but no spaces"),
    }
}

/// The variable that corresponds to a flag such as `--data-dir`.
fn variable_of(flag: &str) -> String {
    format!("ETCD_{}", flag.trim_start_matches('-').to_ascii_uppercase().replace('-', "_"))
}

/// The `ETCD_*` variables that are not empty.
#[derive(Debug, Default)]
pub(super) struct Variables {
    /// The flag, name and value of each known variable.
    known: Vec<(Flag, String, OsString)>,
    /// The names of the others. Their values may be secrets of other programs.
    pub(super) unknown: Vec<String>,
}

impl Variables {
    pub(super) fn new(environment: impl IntoIterator<Item = (OsString, OsString)>) -> Variables {
        let mut variables = Variables::default();
        for (name, value) in environment.into_iter().filter(|(_, value)| !value.is_empty()) {
            let name = name.to_string_lossy().into_owned();
            let Some(suffix) = name.strip_prefix("ETCD_") else { continue };
            let is_variable = !suffix.contains(|it: char| it.is_ascii_lowercase() || it == '-');
            // Only etcd 3.4 reads the first, and only etcd 3.6 and later accept the second.
            let is_variable = is_variable
                && name != "ETCD_LOG_OUTPUT"
                && (name != "ETCD_PROXY" || value != "false");
            match flags::find(&suffix.to_ascii_lowercase().replace('_', "-")) {
                Some(flag) if is_variable => variables.known.push((flag, name, value)),
                _ => variables.unknown.push(name),
            }
        }
        variables.known.sort_by(|one, other| one.1.cmp(&other.1));
        variables.unknown.sort();
        variables
    }

    /// The value of `ETCD_CONFIG_FILE`.
    pub(super) fn config_file(&self) -> Option<&OsStr> {
        let found = self.known.iter().find(|(flag, ..)| flag.name == "config-file");
        found.map(|(.., value)| value.as_os_str())
    }

    /// Adds the variables to the flags. As in etcd, a flag and its variable must not both be set.
    pub(super) fn merge_into(&self, settings: &mut Settings) -> Result<(), Failure> {
        for (flag, name, value) in &self.known {
            let parsed = utf8(value, name).and_then(|it| Setting::parse(*flag, it, name.clone()));
            // A release of etcd that lacks this flag ignores the variable.
            if parsed.is_err() && flag.group.treatment == Treatment::Ignored {
                continue;
            }
            let setting = parsed?;
            let value = setting.value.clone();
            // The same holds for one of two names of a flag.
            let is_alias =
                |other: &Setting| other.value == value && variable_of(&other.source) != *name;
            if let Some(other) = settings.insert(setting).filter(|other| !is_alias(other)) {
                return Err(Failure::usage(format!("{name} and {} are both set", other.source))
                    .hint("remove one of them"));
            }
        }
        Ok(())
    }

    /// The variables as settings that a configuration file overrides, so they need not be valid.
    pub(super) fn overridden(&self) -> impl Iterator<Item = Setting> {
        self.known.iter().map(|(flag, name, value)| {
            let text = value.to_string_lossy();
            let value = Value::parse(flag.kind, &text).unwrap_or(Value::Text(text.into_owned()));
            Setting { flag: *flag, value, source: name.clone() }
        })
    }
}
