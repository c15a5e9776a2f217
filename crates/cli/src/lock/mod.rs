//! `lock` and `elect`: wait for a lock, and hold it for a command or until a signal.
//!
//! ```text
//! kvctl lock              renews the lease, passes signals on                  command.rs
//!   lock-supervisor       ends all below it before the lease is over           supervisor.rs
//!     CMD, and what it starts
//! ```

mod command;
mod observe;
mod process_tree;
mod signals;
pub(crate) mod supervisor;
mod terminal;
mod wait;

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use kvstore::LockGuard;
use serde_json::{Map, Value, json};
use tokio::time::timeout;

use crate::args::{ContenderArgs, ElectArgs, Global, LockArgs, inherited_fences};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer};
use crate::{pipeline, runtime};
use signals::SignalQueue;

/// How long a release may take after a signal or a loss, when the cluster may be down.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// `kvctl lock`. The value of its key tells waiters who holds the lock.
pub(crate) fn lock(global: &Global, args: LockArgs) -> Result<(), Failure> {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let value = format!("process {} on {host}", std::process::id());
    contend(global, args.key, value.into(), &args.contender)
}

/// `kvctl elect`.
pub(crate) fn elect(global: &Global, args: ElectArgs) -> Result<(), Failure> {
    match args.value {
        Some(value) => contend(global, args.key, value, &args.contender),
        None => runtime::block_on(async {
            let context = CommandContext::new(global)?;
            warn_of_trailing_slash(&context, &args.key);
            tokio::select! {
                result = observe::run(&context, args.key, args.limit) => result,
                () = pipeline::reader_gone() => Ok(()),
            }
        }),
    }
}

/// The name is not normalized: clients of earlier releases would then hold the same lock under
/// other keys.
fn warn_of_trailing_slash(context: &CommandContext, name: &[u8]) {
    let slashes = name.iter().rev().take_while(|byte| **byte == b'/').count();
    let (plain, _) = name.split_at(name.len() - slashes);
    if slashes > 0 && !plain.is_empty() {
        let [name, plain] = [name, plain].map(output::visible_short);
        context.warn(&format!(
            "`{name}` and `{plain}` are different locks; use the same name in every client, \
             preferably `{plain}`"
        ));
    }
}

fn contend(
    global: &Global,
    name: Bytes,
    value: Bytes,
    args: &ContenderArgs,
) -> Result<(), Failure> {
    if args.command.is_empty() && std::env::args_os().next_back().is_some_and(|it| it == "--") {
        return Err(Failure::usage("no command follows --")
            .hint("to hold the lock without a command, omit --"));
    }
    let not_started = |failure: Failure| match args.command.is_empty() {
        true => failure,
        false => command::not_started(failure),
    };
    let mut signals = signals::listen().map_err(not_started)?;
    let outer = inherited_fences().map_err(not_started)?;
    let fences = if args.no_fence { Vec::new() } else { outer.clone() };
    let context = &CommandContext::new(global).map_err(not_started)?.fenced(fences);
    warn_of_trailing_slash(context, &name);
    runtime::block_on(async {
        let call = context.client().campaign(name, value).ttl(args.ttl);
        let lock =
            wait::acquire(context, call, args, &outer, &mut signals).await.map_err(not_started)?;
        let result = match signals.try_recv() {
            Ok(_) => Err(not_started(Failure::interrupted())),
            Err(_) if args.command.is_empty() => hold(context, &lock, &mut signals).await,
            Err(_) => command::run(context, &lock, args, &mut signals).await,
        };
        if result.as_ref().is_err_and(|failure| failure.exit() == Exit::LeaseLost) {
            let _ = timeout(LEAVE_TIMEOUT, lock.release()).await;
        } else if let Err(error) = lock.release().await {
            context.note(&format!(
                "the release of the lock was not confirmed; its lease is no longer renewed: {error}"
            ));
        }
        result
    })
}

/// Holds the lock until a signal comes.
async fn hold(
    context: &CommandContext,
    lock: &LockGuard,
    signals: &mut SignalQueue,
) -> Result<(), Failure> {
    context.answer(lock)?;
    context.note("holding the lock until Ctrl-C; to run a command instead, add: -- CMD");
    tokio::select! {
        biased;
        _ = lock.lost() => Err(command::lost(lock)),
        _ = signals.recv() => Ok(()),
    }
}

impl Answer for LockGuard {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.fence())
    }

    fn json(&self) -> Value {
        let mut object = Map::new();
        output::json_key(&mut object, &self.fence().key);
        object.insert("token".to_owned(), json!(self.fence().token.0));
        object.insert("fence".to_owned(), json!(self.fence().to_string()));
        object.insert("lease".to_owned(), json!(self.lease().id().to_string()));
        object.into()
    }
}
