//! The `kvctl` command: the server, command-line client, interactive shell and benchmark tool of a
//! linearizable key-value store.
//!
//! The crate is a library so that the integration tests can embed the program. Its entry point
//! is [`main`]. To use the store from Rust, use the client in the `kvstore` crate.
//!
//! # Guarantees for scripts
//!
//! - Standard output carries only data. Errors, warnings and progress go to standard error.
//! - Exit codes are stable.
//! - An error states the problem on its first line. The following lines give details, and a `hint:`
//!   line suggests what to do next.
//!
//! # Reading order
//!
//! 1. `args`: every command, with its options and an example.
//! 2. `exit`, `failure`, `output`: exit codes, errors and output formats. `invocation` and `quote`
//!    format the commands that messages suggest.
//! 3. `context`, `requests`: the state that commands share, and their requests to the cluster.
//! 4. `commands`: most commands, including `serve` and `recover`. `wal` has the offline log tools,
//!    `snapshot` saves and restores, `backup` keeps archives, `lock` has locks and elections, and
//!    `cert` creates certificates. `etcd` translates etcd's command line to the options of `serve`.
//! 5. `shell`, then `demo`, which is a shell that starts its own servers.
//! 6. `bench`, `completion`, `help`.
//!
//! # Out of scope
//!
//! The client library finds the leader, retries requests, and distinguishes a rejected write from
//! one whose outcome is unknown. The `kvstore` crate also enforces limits and parses the
//! configuration. The `migration` crate converts etcd's data. Continuous backups, imports and the
//! supervision of a locked command are in this crate, and have no Rust API.

mod args;
mod backup;
mod bench;
mod cert;
mod child;
mod commands;
mod completion;
mod context;
mod credentials;
mod demo;
mod etcd;
mod exit;
mod failure;
mod file_kind;
mod help;
mod invocation;
mod key_filter;
mod key_output;
mod local_time;
mod lock;
mod new_cluster;
mod output;
mod password;
mod pipeline;
mod platform;
mod protective_variables;
mod quote;
mod quoting_mistakes;
mod requests;
#[doc(hidden)]
pub mod resolver;
mod runtime;
mod scratch;
mod shell;
mod signals;
mod snapshot;
mod staged_file;
mod stdin;
mod target;
mod text_lines;
mod version;
mod wal;

use std::io::Write;
use std::process::ExitCode;

use kvstore::escape::is_unprintable;

use clap::ValueEnum;

use args::{AuthArgs, AuthCommand, Cli, Command, Global, variables};
use commands::TypedCommand;
use context::CommandContext;
use exit::Exit;
use failure::Failure;
use invocation::Invocation;
use output::{Format, print_text};
use signals::Signals;

pub use help::set_manual;

/// Runs `kvctl` with the arguments of the process, and returns its exit code.
pub fn main() -> ExitCode {
    if std::env::args_os().next().is_some_and(|name| name == lock::supervisor::NAME) {
        // `kvctl lock` reports what has failed.
        return lock::supervisor::main().map_or(Exit::Unexpected, |()| Exit::Ok).into();
    }
    signals::catch_file_size_signal();
    let words: Vec<_> = std::env::args_os().collect();
    if let Some(flags) = etcd::flags_of(&words) {
        return exit_code(etcd::run(flags), Format::Text, &Invocation::default());
    }
    completion::complete_if_requested();
    let cli = match args::parse(words) {
        Ok(cli) => cli,
        Err(error) => return ended_by_arguments(&error),
    };
    let (format, invocation) = (cli.global.output, cli.global.invocation.clone());
    exit_code(run(cli), format, &invocation)
}

/// Reports a failure, and returns the exit code of the result.
fn exit_code(result: Result<(), Failure>, format: Format, invocation: &Invocation) -> ExitCode {
    match result {
        Ok(()) => Exit::Ok.into(),
        Err(failure) => {
            let exit = failure.exit();
            if exit != Exit::Ok && !failure.is_silent() {
                report(&failure.typed_as(invocation), format);
            }
            if exit.code() == Exit::Interrupted.code() {
                signals::die_of_ctrl_c();
            }
            exit.into()
        }
    }
}

fn run(cli: Cli) -> Result<(), Failure> {
    let Cli { global, command } = cli;
    match command {
        Command::Serve(args) => commands::serve::run(&global, args, demo::turn_runner()),
        // `main` has passed etcd's flags on if no option stood before them.
        Command::Etcd(_) => Err(Failure::usage("kvctl's options do not apply to `kvctl etcd`")
            .hint("start the line with `kvctl etcd`; to list its flags, run: kvctl etcd --help")),
        Command::Help(args) => print_text(&help::explain(&args.topic)?),
        Command::Version => output::print_stdout(&version::Version, global.output),
        Command::Completions(args) => print_text(&completion::script(&args.shell)?),
        Command::Man(args) => help::write_pages(&args.directory),
        Command::Backup(args) => backup::run(&global, args.command),
        Command::Wal(args) => wal::run(&global, args),
        Command::Config(args) if !args.command.needs_server() => {
            commands::config::run(&global, args.command)
        }
        Command::Cert(args) => cert::run(&global, args.command),
        Command::Auth(AuthArgs { command: AuthCommand::ResetRoot(args) }) => {
            commands::auth::reset_root(&global, &args)
        }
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

/// Tells a failure on stderr.
fn report(failure: &Failure, format: Format) {
    // If stderr is gone, the user cannot be told.
    let _ = if format.is_json() {
        writeln!(output::stderr(), "{}", failure.json())
    } else {
        let text = failure.to_string();
        let text = output::harmless(text.as_bytes());
        writeln!(anstream::stderr(), "\x1b[1;31mkvctl:\x1b[0m {text}")
    };
}

/// Help and version are answers; everything else that the parser ends with is a wrong use.
fn ended_by_arguments(error: &clap::Error) -> ExitCode {
    // The parser's colors cannot be told from escape sequences in a word that it repeats.
    let is_harmful = |word: std::ffi::OsString| word.to_string_lossy().contains(is_unprintable);
    if error.use_stderr() && (format_asked_for().is_json() || std::env::args_os().any(is_harmful)) {
        report(&usage_failure(error), format_asked_for());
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
