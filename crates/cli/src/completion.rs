//! What can stand where a key, a server or a topic is expected: asked of the cluster while a shell
//! completes a command line. Completion never fails and never keeps the user waiting.

use std::ffi::OsStr;
use std::time::Duration;

use clap::{Arg, Command};
use clap_complete::env::Shells;
use clap_complete::{ArgValueCompleter, CompletionCandidate};

use crate::args::{self, Completes};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::help;
use crate::runtime;

/// How long completion may ask around.
const PATIENCE: Duration = Duration::from_millis(300);
/// The most keys that are offered.
const KEYS_MAX: u64 = 100;

/// The command line, with a completer for each argument that has one.
pub(crate) fn command() -> Command {
    with_completers(args::command())
}

fn with_completers(command: Command) -> Command {
    let complete = |arg: Arg| match arg.get::<Completes>() {
        Some(Completes::Keys) => arg.add(ArgValueCompleter::new(keys)),
        Some(Completes::Servers) => arg.add(ArgValueCompleter::new(servers)),
        Some(Completes::Topics) => arg.add(ArgValueCompleter::new(topics)),
        None => arg,
    };
    command.mut_args(complete).mut_subcommands(with_completers)
}

/// The keys that begin with what was typed.
pub(crate) fn keys(begun: &OsStr) -> Vec<CompletionCandidate> {
    let Some(begun) = begun.to_str() else {
        return Vec::new();
    };
    let found = runtime::block_on(async {
        let context = CommandContext::for_completion(PATIENCE)?;
        Ok(keys_with_prefix(&context, begun).await)
    });
    found.unwrap_or_default().into_iter().map(CompletionCandidate::new).collect()
}

/// The ids of the servers in the configuration.
pub(crate) fn servers(begun: &OsStr) -> Vec<CompletionCandidate> {
    let ids = CommandContext::for_completion(PATIENCE).map(|context| context.server_ids());
    matching(ids.unwrap_or_default(), begun)
}

/// The commands and topics that help can explain.
pub(crate) fn topics(begun: &OsStr) -> Vec<CompletionCandidate> {
    matching(help::names().into_iter().map(str::to_owned).collect(), begun)
}

fn matching(names: Vec<String>, begun: &OsStr) -> Vec<CompletionCandidate> {
    let begun = begun.to_string_lossy();
    let names = names.into_iter().filter(|name| name.starts_with(&*begun));
    names.map(CompletionCandidate::new).collect()
}

/// Up to [`KEYS_MAX`] keys that begin with `begun` and can be typed. Whatever a server has applied
/// is good enough to choose from.
pub(crate) async fn keys_with_prefix(context: &CommandContext, begun: &str) -> Vec<String> {
    let scan = context.keys_beginning_with(begun, KEYS_MAX);
    let Ok(Ok(found)) = tokio::time::timeout(PATIENCE, scan).await else {
        return Vec::new();
    };
    let keys = found.into_iter().filter_map(|key| String::from_utf8(key.to_vec()).ok());
    keys.filter(|key| !key.chars().any(|c| c.is_control() || c.is_whitespace())).collect()
}

/// The script that teaches a shell to ask `kvctl` for completions.
pub(crate) fn script(shell: &str) -> Result<String, Failure> {
    let shells = Shells::builtins();
    let completer = shells
        .completer(shell)
        .ok_or_else(|| Failure::usage(format!("completion is not supported for `{shell}`")))?;
    let mut script = Vec::new();
    completer.write_registration("COMPLETE", "kvctl", "kvctl", "kvctl", &mut script).map_err(
        |error| {
            Failure::new(
                Exit::Unexpected,
                format!("cannot generate the completion script: {error}"),
            )
        },
    )?;
    Ok(String::from_utf8_lossy(&script).into_owned())
}
