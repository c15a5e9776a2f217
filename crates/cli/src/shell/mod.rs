//! `shell`: the commands of the command line without `kvctl` in front, one a line.

mod completer;
mod input;
mod terminal;
mod words;

use std::future::Future;
use std::io::Write;

use clap::error::{ContextKind, ErrorKind};
use tokio::runtime::Handle;

use crate::args;
use crate::commands;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::signals::{Signals, Wish};
use completer::Completer;
use input::{Input, Lines};
use terminal::TerminalState;

pub(crate) use input::{Interaction, PrintAbove};

/// Whether a shell reads another line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    GoOn,
    End,
}

/// The commands that begin with a dot; a demo has some.
pub(crate) trait DotCommands {
    /// Their names.
    fn names(&self) -> &'static [&'static str];

    /// Does what the words say. The first begins with a dot.
    async fn run(&mut self, context: &CommandContext, words: &[String]) -> Result<Flow, Failure>;

    /// The shell calls this before every line.
    fn before_line(&self) {}

    /// The shell calls this after every line, and continues with the outcome that it returns.
    fn after_line(&self, outcome: Result<Flow, Failure>) -> Result<Flow, Failure> {
        outcome
    }
}

/// No such commands.
struct NoDotCommands;

impl DotCommands for NoDotCommands {
    fn names(&self) -> &'static [&'static str] {
        &[]
    }

    async fn run(&mut self, _: &CommandContext, words: &[String]) -> Result<Flow, Failure> {
        let failure = Failure::usage("dot commands are available only in kvctl demo");
        let name = words.first().map(|word| word.trim_start_matches('.')).unwrap_or_default();
        let is_here = name == QUIT || args::command().find_subcommand(name).is_some();
        Err(if is_here { failure.hint(format!("use `{name}`")) } else { failure })
    }
}

/// Ends a shell.
const QUIT: &str = "quit";

/// An open input, and on a terminal a way to print above its prompt.
pub(crate) struct Opened {
    pub(crate) lines: Lines,
    pub(crate) above: Option<PrintAbove>,
}

/// Opens standard input for a shell.
pub(crate) fn open(
    context: &CommandContext,
    interaction: Interaction,
    prompt: &str,
    dot_commands: &'static [&'static str],
) -> Opened {
    let completer = Completer::new(Handle::current(), context.clone(), dot_commands);
    let (lines, above) = Lines::open(interaction, prompt, completer);
    Opened { lines, above }
}

/// `kvctl shell`.
pub(crate) async fn shell(context: CommandContext) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let interaction = Interaction::of_stdin();
    let context = context.for_shell(interaction.typed_at());
    let opened = open(&context, interaction, "kvctl> ", &[]);
    run(&context, interaction, opened.lines, &mut NoDotCommands, &mut signals).await
}

/// Carries out lines until they end. At a prompt an error is told and the next line is read; in a
/// script the first error ends it.
pub(crate) async fn run(
    context: &CommandContext,
    interaction: Interaction,
    mut lines: Lines,
    dot_commands: &mut impl DotCommands,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let _terminal = TerminalState::keep();
    let mut number = 0;
    let mut is_to_end = false;
    loop {
        number += 1;
        let input = tokio::select! {
            input = lines.next() => input,
            _ = signals.next() => return Err(Failure::interrupted()),
        };
        let is_pressed = matches!(&input, Input::Line(line) if line.trim().is_empty());
        if interaction == Interaction::Terminal && is_pressed {
            // One is easily pressed by accident, and a demo's data would be gone.
            if is_to_end {
                return Ok(());
            }
            is_to_end = true;
            writeln!(anstream::stderr(), "press Enter again to exit")?;
            continue;
        }
        is_to_end = false;
        let line = match input {
            Input::Line(line) => line,
            Input::GivenUp => continue,
            Input::End => return Ok(()),
            Input::TooLong(bytes_max) => {
                let what = format!("line {number} is too long (limit {bytes_max} bytes)");
                return Err(Failure::usage(what).hint("write one command per line"));
            }
            Input::Failed(reason) => {
                let what = format!("cannot read line {number} of standard input: {reason}");
                return Err(Failure::from_text(Exit::Unexpected, &what));
            }
        };
        let mut wish = None;
        let given_up = async { wish = Some(signals.next().await) };
        dot_commands.before_line();
        let outcome = carry_out(context, &line, dot_commands, given_up).await;
        let outcome = dot_commands.after_line(outcome);
        // At a prompt Ctrl-C leaves the command and not the shell.
        let leaves = wish == Some(Wish::End);
        match (outcome, interaction) {
            (Ok(Flow::GoOn), _) => {}
            (Ok(Flow::End), _) => return Ok(()),
            (Err(failure), _) if leaves => return Err(failure),
            (Err(failure), Interaction::Terminal) if failure.is_silent() => {}
            (Err(failure), Interaction::Terminal) => {
                crate::report(&failure.typed_as(context.invocation()), context.format());
            }
            (Err(failure), Interaction::Script) if args::may_contain_password(&line) => {
                return Err(failure.verbatim(format!("in line {number}")));
            }
            (Err(failure), Interaction::Script) => return Err(failure.in_line(number, &line)),
        }
    }
}

/// What follows `txn`, with its quotes, if that is a transaction and not the name of a file.
fn inline_transaction(line: &str) -> Option<&str> {
    let text = line.trim_start().strip_prefix("txn ")?.trim_start();
    let first = text.split_whitespace().next()?.to_ascii_lowercase();
    let keywords = ["if", "then", "get", "set", "put", "del", "delete"];
    (keywords.contains(&first.as_str()) || first.starts_with('{')).then_some(text)
}

/// Runs one line.
pub(crate) async fn carry_out(
    context: &CommandContext,
    line: &str,
    dot_commands: &mut impl DotCommands,
    given_up: impl Future<Output = ()>,
) -> Result<Flow, Failure> {
    if let Some(comment) = line.trim().strip_prefix('#') {
        // A script with CR line endings is one line, and would be skipped as a whole.
        return match comment.contains('\r') {
            true => Err(Failure::usage("the comment contains a carriage return (CR)")
                .hint("save the script with LF or CRLF line endings")),
            false => Ok(Flow::GoOn),
        };
    }
    let words = match inline_transaction(line) {
        Some(text) => ["txn", "--text", text].map(str::to_owned).into(),
        None => {
            let split = words::split(line);
            let split =
                split.map_err(|error| Failure::from_text(Exit::Usage, &error.to_string()))?;
            split.warnings.iter().for_each(|warning| context.warn(warning));
            split.words
        }
    };
    let Some(first) = words.first() else {
        return Ok(Flow::GoOn);
    };
    if first == QUIT || first == "exit" {
        return Ok(Flow::End);
    }
    if first.starts_with('.') {
        return tokio::select! {
            flow = dot_commands.run(context, &words) => flow,
            () = given_up => Err(Failure::interrupted()),
        };
    }
    run_command(context, &words, dot_commands.names(), given_up).await?;
    Ok(Flow::GoOn)
}

/// Runs a command that does not begin with a dot. `dot_commands` are suggested for an unknown one.
pub(crate) async fn run_command(
    context: &CommandContext,
    words: &[String],
    dot_commands: &[&str],
    given_up: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let first = words.first().map(String::as_str).unwrap_or_default();
    let line = match args::parse_line(words) {
        Ok(line) => line,
        Err(mut error) if error.use_stderr() => {
            let dotted = dot_commands.iter().find(|name| name.get(1..) == Some(first));
            return Err(match (error.kind(), dotted) {
                (ErrorKind::InvalidSubcommand, Some(dotted)) => {
                    Failure::usage(format!("unknown command `{first}`"))
                        .hint(format!("use `{dotted}`"))
                }
                (ErrorKind::InvalidSubcommand, None) => {
                    // It is that of the command line.
                    error.remove(ContextKind::Usage);
                    crate::usage_failure(&error)
                }
                _ => crate::usage_failure(&error),
            });
        }
        Err(help) => {
            return context.print(&context.invocation().typed(&help.render().to_string()));
        }
    };
    let context = match line.output {
        Some(format) => context.clone().printing(format),
        None => context.clone(),
    };
    let typed = commands::TypedCommand::of_shell(context.invocation(), words);
    commands::run_until(given_up, &context, line.command, &typed).await
}
