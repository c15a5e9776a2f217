//! The commands that talk to a cluster, one file for each kind.

pub(crate) mod auth;
mod certificates;
pub(crate) mod config;
mod details;
mod each_server;
mod event_writer;
mod export;
mod features;
mod get;
mod health;
mod history;
mod import;
mod interrupted;
mod json_fields;
mod leader;
mod lease;
mod leased_keys;
pub(crate) mod log;
mod member;
mod quota;
mod readiness;
pub(crate) mod recover;
mod recover_report;
mod revert;
pub(crate) mod serve;
mod service_manager;
pub(crate) mod startup;
pub(crate) mod status;
mod status_table;
mod support;
mod top;
mod txn;
mod typed_command;
mod usage;
mod watch;
mod write;

use std::future::Future;
use std::pin::pin;

use interrupted::Undertaking;

use crate::args::{Command, ConfigArgs, ConfigCommand, inherited_fences};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::{bench, help, snapshot};

pub(crate) use typed_command::TypedCommand;

/// Carries out a command unless it is to be given up before its end: then the failure says what is
/// known of it. `line` is the one that asked for it.
pub(crate) async fn run_until(
    given_up: impl Future<Output = ()>,
    context: &CommandContext,
    mut command: Command,
    line: &TypedCommand,
) -> Result<(), Failure> {
    let typed = command.fence_args().map(|args| args.fence.clone()).unwrap_or_default();
    let inherited = if command.inherits_fences() { inherited_fences()? } else { Vec::new() };
    // A repetition may be typed where the variable is not set, and must be the same write.
    let line = &line.with_fences(&inherited);
    let context = &context.fenced([typed, inherited].concat());
    let is_one_write = command.request_arg().is_some();
    let mut given_up = pin!(given_up);
    let input = tokio::select! {
        input = write::read_ahead(context, &mut command) => input?,
        () = &mut given_up => return Err(Failure::interrupted()),
    };
    let condition = write::condition_of(&command);
    let undertaking = Undertaking::new(context, &command);
    let result = match command {
        // Fenced writes are transactions, so they would measure something else.
        Command::Bench(_) if !context.fences().is_empty() => {
            Err(Failure::usage("a benchmark cannot be fenced")
                .hint("to run it even if the lock is lost, unset KVCTL_FENCE"))
        }
        Command::Bench(args) => bench::run(context, args, given_up).await,
        Command::Import(args) => import::run(context, args, given_up).await,
        Command::Txn(args) => txn::run(context, args, line, given_up).await,
        command => tokio::select! {
            result = run(context, command, line) => result,
            () = given_up => Err(undertaking.given_up(context)),
        },
    };
    let result = result.map_err(|failure| match (failure.exit(), condition) {
        (Exit::ConditionFailed, Some(condition)) => failure.verbatim(condition),
        _ => explained(context, failure),
    });
    let can_be_repeated = |failure: &Failure| is_one_write && failure.can_be_repeated();
    result.map_err(|failure| match (&input, can_be_repeated(&failure)) {
        (_, false) => failure,
        (None, true) => failure.repeated_by(line.typed()),
        (Some(value), true) => match line.with_piped(value) {
            Some(piped) => failure.repeated_by(piped),
            None => failure.detail("the retry needs the same input").repeated_by(line.typed()),
        },
    })
}

/// Adds what the servers say about why none of them leads, or what a fence is.
fn explained(context: &CommandContext, failure: Failure) -> Failure {
    match failure.exit() {
        Exit::NoLeader => {
            context.client().cluster().why_no_leader().into_iter().fold(failure, Failure::detail)
        }
        Exit::LeaseLost if !context.fences().is_empty() => {
            failure.hint("for fencing, KVCTL_FENCE and --no-fence, see: kvctl help locks")
        }
        _ => failure,
    }
}

/// Carries out a command of one session that may be left at any moment. Those that make a session
/// of their own, or need none to begin with, are carried out before there is one.
async fn run(
    context: &CommandContext,
    command: Command,
    line: &TypedCommand,
) -> Result<(), Failure> {
    match command {
        Command::Get(args) => get::get(context, args).await,
        Command::Set(args) => write::set(context, args).await,
        Command::Del(args) => write::del(context, args).await,
        Command::Cas(args) => write::cas(context, args).await,
        Command::Show(args) => get::show(context, args).await,
        Command::Txn(args) => txn::run(context, args, line, std::future::pending()).await,
        Command::History(args) => history::history(context, args).await,
        Command::Watch(args) => watch::run(context, args).await,
        Command::Compact(args) => history::compact(context, args).await,
        Command::Revert(args) => revert::run(context, args).await,
        Command::Du(args) => usage::run(context, args).await,
        Command::Top(args) => top::run(context, args).await,
        Command::Quota(args) => quota::run(context, args.command).await,
        Command::Lease(args) => lease::run(context, args.command).await,
        Command::Status => status::run(&context.inspecting()?).await,
        Command::Health(args) => health::run(&context.inspecting()?, args).await,
        Command::SupportBundle(args) => support::bundle(&context.inspecting()?, &args.file).await,
        Command::Config(ConfigArgs { command: ConfigCommand::Show { running: true, id, .. } }) => {
            support::settings(context, id.as_deref()).await
        }
        Command::Log(args) => log::run(context, args, log::Uncommitted::Plain).await,
        Command::Member(args) => member::run(context, args).await,
        Command::Leader(args) => leader::run(context, args).await,
        Command::User(args) => auth::user(context, args.command).await,
        Command::Role(args) => auth::role(context, args.command).await,
        Command::Auth(args) => auth::run(context, args.command).await,
        Command::Snapshot(args) => snapshot::run(context, args.command).await,
        Command::Bench(args) => bench::run(context, args, std::future::pending()).await,
        Command::Export(args) => export::run(context, args).await,
        Command::Import(args) => import::run(context, args, std::future::pending()).await,
        Command::Help(args) if args.topic.is_empty() && context.invocation().is_at_prompt() => {
            context.print(&help::at_prompt())
        }
        Command::Help(args) => {
            context.print(&context.invocation().typed(&help::explain(&args.topic)?))
        }
        Command::Version => context.answer(&crate::version::Version),
        Command::Lock(_) | Command::Elect(_) => {
            Err(Failure::usage("lock and elect are not available in the interactive shell")
                .verbatim(format!(
                    "hint: run it in another terminal: {}",
                    line.outside().typed().join(" ")
                )))
        }
        Command::Serve(_)
        | Command::Etcd(_)
        | Command::Backup(_)
        | Command::Cert(_)
        | Command::Config(_)
        | Command::Wal(_)
        | Command::Recover(_)
        | Command::Demo(_)
        | Command::Shell
        | Command::Man(_)
        | Command::Completions(_) => {
            let what = "this command is not available in the interactive shell";
            Err(Failure::usage(what).hint("list the available commands: kvctl help"))
        }
    }
}
