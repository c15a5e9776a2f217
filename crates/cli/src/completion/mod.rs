//! What can stand where a key, a server or a topic is expected: asked of the cluster while a shell
//! completes a command line. Completion never fails and never keeps the user waiting.

mod unquoted;

use std::ffi::OsStr;
use std::time::Duration;

use clap::{Arg, Command};
use clap_complete::env::{Bash, Elvish, Fish, Powershell, Shells, Zsh};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate};
use kvstore::escape::is_unprintable;

use crate::args::{self, Completes};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::help;
use crate::runtime;
use unquoted::Unquoted;

/// How long completion may ask around.
const PATIENCE: Duration = Duration::from_millis(300);
/// The most keys that are offered.
const KEYS_MAX: u64 = 100;

const SHELLS: Shells<'static> =
    Shells(&[&Unquoted(Bash), &Unquoted(Powershell), &Elvish, &Fish, &Zsh]);

/// Prints the candidates and exits, if a shell has started this process to get them.
pub(crate) fn complete_if_requested() {
    CompleteEnv::with_factory(|| with_completers(args::command())).shells(SHELLS).complete();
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
    // Another user may have chosen the key, and must not be able to add an option to the line.
    let keys = keys.filter(|key| !key.starts_with('-'));
    keys.filter(|key| !key.contains(|it: char| is_unprintable(it) || it.is_whitespace())).collect()
}

/// The script that teaches a shell to ask `kvctl` for completions.
pub(crate) fn script(shell: &str) -> Result<String, Failure> {
    let completer = SHELLS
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
