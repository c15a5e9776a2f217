//! `kvctl`: one program that is the server, the client, the shell and the test bench of a
//! linearizable key-value store.
//!
//! It is a library so that the suites can carry the program they test; its only public function is
//! [`main`]. What it promises is what a script relies on: data goes to stdout and nothing else
//! does, exit codes keep their meaning, and an error says what is known, where, and what to do
//! next. It holds no logic that a user of the client library would miss.
//!
//! Read in this order:
//! 1. `args`: every command with its options and an example.
//! 2. `exit`, `failure`, `output`: how commands end, fail and print; `invocation`, `quote`: how the
//!    commands that messages name are typed.
//! 3. `context`, `requests`: what a command works with, and how it asks the cluster.
//! 4. `commands`: the commands themselves, among them `serve`, which runs a server, and `recover`;
//!    `wal`: those for the log of a server that does not run; `snapshot`: those for snapshots;
//!    `lock`: locks and elections.
//! 5. `shell`, then `demo`, which is a shell with servers of its own.
//! 6. `bench`, `completion`, `help`.
//!
//! Not done here, on purpose: following the leader, retrying and telling *refused* from *unknown*
//! are the client library's; limits and the reading of the configuration are the store's.

mod args;
mod bench;
mod child;
mod commands;
mod completion;
mod context;
mod demo;
mod exit;
mod failure;
mod file_kind;
mod help;
mod invocation;
mod lock;
mod output;
mod platform;
mod quote;
mod requests;
mod runtime;
mod shell;
mod signals;
mod snapshot;
mod text_lines;
mod wal;

use std::io::Write;
use std::process::ExitCode;

use clap::ValueEnum;
use clap_complete::CompleteEnv;

use args::{Cli, Command, Global, variables};
use commands::TypedCommand;
use context::CommandContext;
use exit::Exit;
use failure::Failure;
use output::Format;
use signals::Signals;

/// Runs `kvctl` with the arguments of the process, and returns what it is to end with.
pub fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == lock::supervisor::NAME) {
        // `kvctl lock` reports what has failed.
        return lock::supervisor::main().map_or(Exit::Unexpected, |()| Exit::Ok).into();
    }
    signals::block_file_size_signal();
    CompleteEnv::with_factory(args::command).complete();
    let cli = match args::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(error) => return ended_by_arguments(&error),
    };
    let (format, invocation) = (cli.global.output, cli.global.invocation.clone());
    match run(cli) {
        Ok(()) => Exit::Ok.into(),
        Err(failure) => {
            let exit = failure.exit();
            if exit != Exit::Ok && !failure.is_silent() {
                report(&failure.typed_as(&invocation), format);
            }
            if exit.code() == Exit::Interrupted.code() {
                lock::die_of_ctrl_c();
            }
            exit.into()
        }
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    let Cli { global, command } = cli;
    match command {
        Command::Serve(args) => commands::serve::run(&global, args),
        Command::Help(args) => print(&help::explain(&args.topic)?),
        Command::Version => print(&commands::version()),
        Command::Completions(args) => print(&completion::script(&args.shell)?),
        Command::Wal(args) => wal::run(&global, args),
        Command::Lock(args) => lock::lock(&global, args),
        Command::Elect(args) => lock::elect(&global, args),
        Command::Recover(args) => commands::recover::run(&global, args),
        Command::Snapshot(args) if !args.command.needs_server() => {
            snapshot::offline(&global, args.command)
        }
        Command::Demo(args) => runtime::block_on(demo::run(&global, args)),
        Command::Shell => {
            runtime::block_on(async { shell::shell(CommandContext::new(&global)?).await })
        }
        command => runtime::block_on(until_interrupted(&global, command)),
    }
}

/// Carries out one command unless Ctrl-C comes first.
async fn until_interrupted(global: &Global, command: Command) -> Result<(), Failure> {
    let context = CommandContext::new(global)?;
    let mut signals = Signals::listen()?;
    let signal = async {
        signals.next().await;
    };
    commands::run_until(signal, &context, command, &TypedCommand::of_process()).await
}

fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = anstream::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    Ok(stdout.flush()?)
}

/// Tells a failure on stderr.
fn report(failure: &Failure, format: Format) {
    let mut stderr = anstream::stderr().lock();
    // If stderr is gone, the user cannot be told.
    let _ = if format.is_json() {
        writeln!(stderr, "{}", failure.json())
    } else {
        writeln!(stderr, "\x1b[1;31mkvctl:\x1b[0m {failure}")
    };
}

/// Help and version are answers; everything else that the parser ends with is a wrong use.
fn ended_by_arguments(error: &clap::Error) -> ExitCode {
    if error.use_stderr() && format_asked_for().is_json() {
        report(&usage_failure(error), Format::Json);
        return Exit::Usage.into();
    }
    // If the stream is gone, the user cannot be told.
    let _ = error.print();
    if error.use_stderr() { Exit::Usage.into() } else { Exit::Ok.into() }
}

/// A complaint of the parser, without the colours and the word that it begins with.
fn usage_failure(error: &clap::Error) -> Failure {
    let text = error.render().to_string();
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let text = lines.collect::<Vec<_>>().join("\n");
    Failure::from_text(Exit::Usage, text.strip_prefix("error: ").unwrap_or(&text))
}

/// The format that was asked for, as far as it can be told from arguments that make no sense.
fn format_asked_for() -> Format {
    let arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    let arguments: Vec<String> = arguments.collect();
    let named = arguments.iter().enumerate().find_map(|(at, argument)| {
        let next = || arguments.get(at + 1).map(String::as_str);
        match argument.as_str() {
            "-o" | "--output" => next(),
            other => other.strip_prefix("--output=").or_else(|| {
                let value = other.strip_prefix("-o")?;
                Some(value.strip_prefix('=').unwrap_or(value))
            }),
        }
    });
    let variable = variables::set("KVCTL_OUTPUT").and_then(|value| value.into_string().ok());
    let name = named.map(str::to_owned).or(variable).unwrap_or_default();
    Format::from_str(&name, false).unwrap_or(Format::Text)
}
