//! Which environment variables count. The parser reads every one that is set, and fails if its
//! value is wrong. Here an empty one counts as unset, one whose option was typed is ignored, and so
//! are those of clients where no client is started.

use std::ffi::OsStr;

use clap::error::{ContextKind, ContextValue, Error};
use clap::{Arg, Command, ValueEnum};
use kvstore::store::FeatureLevel;

use super::command_line::CommandLine;
use crate::output::Format;
use crate::target::{Target, target_of};

/// The value of a variable, unless it is empty.
pub(crate) fn set(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Sets the feature level at which a server holds its cluster. It has no option and no key in the
/// configuration, because the previous release would refuse to start with those.
pub(crate) const LEVEL_HOLD: &str = "KVCTL_HOLD_FEATURE_LEVEL";

/// The value of [`LEVEL_HOLD`], which must be at least `lowest`. The error says what is wrong.
pub(crate) fn level_hold(lowest: FeatureLevel) -> Result<Option<FeatureLevel>, String> {
    let Some(value) = set(LEVEL_HOLD) else { return Ok(None) };
    let level = value.to_str().and_then(|text| text.trim().parse().ok()).map(FeatureLevel);
    // A higher level would hold nothing, which the operator would notice too late.
    let highest = FeatureLevel::SUPPORTED;
    match level.filter(|level| (lowest..=highest).contains(level)) {
        Some(level) => Ok(Some(level)),
        None => Err(format!(
            "{LEVEL_HOLD} must be a number from {lowest} to {highest}, not {value:?}\n\
             hint: use the feature level that `kvctl status` shows"
        )),
    }
}

/// The parser without the variables that do not count for this line.
pub(super) fn settle(command: Command, line: &CommandLine<'_>) -> Command {
    command
        .mut_args(|argument| match counts(&argument, line) {
            true => argument,
            false => argument.env(None::<&'static str>),
        })
        .mut_subcommands(|part| settle(part, line))
}

fn counts(argument: &Arg, line: &CommandLine<'_>) -> bool {
    let Some(name) = argument.get_env().and_then(OsStr::to_str) else { return true };
    let Some(value) = set(name) else { return false };
    // Without a command there is nothing that it could count for, and the help is wanted.
    if line.path().is_empty() || line.has_option(argument.get_id().as_str()) {
        return false;
    }
    let asks_a_cluster = match line.path() {
        ["snapshot", "inspect" | "verify" | "show" | "restore"] => false,
        ["config", "show"] => line.has_option("running"),
        // It has a cluster of its own, but waits for it like any other.
        ["demo"] => name != "KVCTL_ENDPOINTS",
        [command, ..] => matches!(target_of(command), Some(Target::Cluster | Target::Prompt)),
        [] => false,
    };
    match name {
        "KVCTL_ENDPOINTS" | "KVCTL_TIMEOUT" => asks_a_cluster,
        "KVCTL_OUTPUT" => {
            let is_format = |value: &str| Format::from_str(value, false).is_ok();
            asks_a_cluster || value.to_str().is_some_and(is_format)
        }
        _ => true,
    }
}

/// Names the variable in an error about its value, instead of the option, which was not typed.
pub(super) fn name_in(mut error: Error, line: &CommandLine<'_>) -> Error {
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else {
        return error;
    };
    let is_named = |it: &&Arg| it.to_string() == *option && !line.has_option(it.get_id().as_str());
    let found = line.arguments().find(is_named);
    if let Some(name) = found.and_then(Arg::get_env).and_then(OsStr::to_str) {
        error.insert(ContextKind::InvalidArg, ContextValue::String(name.to_owned()));
    }
    error
}
