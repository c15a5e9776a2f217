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

use std::io::{self, Write};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use kvstore::{Fence, KeyValue, Lock, LockGuard};
use serde_json::{Map, Value, json};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::args::{ContenderArgs, ElectArgs, Global, LockArgs, inherited_fences};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer, visible_short};
use crate::runtime;
use signals::SignalQueue;

/// How long the cluster is waited for to take a key out of the queue, where it may not answer.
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
        None => {
            runtime::block_on(observe::run(&CommandContext::new(global)?, args.key, args.limit))
        }
    }
}

fn contend(
    global: &Global,
    name: Bytes,
    value: Bytes,
    args: &ContenderArgs,
) -> Result<(), Failure> {
    let not_started = |failure: Failure| match args.command.is_empty() {
        true => failure,
        false => failure.detail("the command was not started").field("started", false),
    };
    let mut signals = signals::listen().map_err(not_started)?;
    let context = &CommandContext::new(global).map_err(not_started)?;
    let outer = inherited_fences().map_err(not_started)?;
    runtime::block_on(async {
        let call = context.client().campaign(name, value).ttl(args.ttl);
        let lock = acquire(context, call, args, &outer, &mut signals).await.map_err(not_started)?;
        let result = match signals.try_recv() {
            Ok(_) => Err(not_started(Failure::interrupted())),
            Err(_) if args.command.is_empty() => hold(context, &lock, &mut signals).await,
            Err(_) => command::run(context, &lock, args, outer, &mut signals).await,
        };
        if result.as_ref().is_err_and(|failure| failure.exit() == Exit::LeaseLost) {
            let _ = timeout(LEAVE_TIMEOUT, lock.release()).await;
        } else if let Err(error) = lock.release().await {
            context.note(&format!("the lock could not be released, and will expire: {error}"));
        }
        result
    })
}

/// Waits for the lock as long as the options say. `outer` are the locks that this process runs
/// under.
async fn acquire(
    context: &CommandContext,
    call: Lock,
    args: &ContenderArgs,
    outer: &[Fence],
    signals: &mut SignalQueue,
) -> Result<LockGuard, Failure> {
    let waiter = Arc::new(Waiter {
        context: context.clone(),
        outer: outer.to_vec(),
        try_only: args.try_only,
        holder: Mutex::default(),
        give_up: Notify::new(),
    });
    let notified = Arc::clone(&waiter);
    let call = call.on_wait(move |holder, previous| notified.on_wait(holder, previous));
    let limit = sleep(args.wait.unwrap_or(Duration::MAX));
    let mut acquiring = pin!(call.acquire_until(async {
        tokio::select! {
            () = waiter.give_up.notified() => {}
            () = limit => {}
        }
    }));
    tokio::select! {
        acquired = &mut acquiring => return acquired?.ok_or_else(|| waiter.conflict(args)),
        _ = signals.recv() => waiter.give_up.notify_one(),
    }
    // A key that stays in the queue holds up the others for a TTL.
    let _ = timeout(LEAVE_TIMEOUT, async { acquiring.await.ok()??.release().await.ok() }).await;
    Err(Failure::interrupted())
}

/// What is known and said while another contender has the lock.
struct Waiter {
    context: CommandContext,
    outer: Vec<Fence>,
    try_only: bool,
    holder: Mutex<Option<KeyValue>>,
    give_up: Notify,
}

impl Waiter {
    fn on_wait(&self, holder: &KeyValue, previous: &Bytes) {
        *self.holder.lock().unwrap_or_else(PoisonError::into_inner) = Some(holder.clone());
        if self.try_only || self.is_outer(holder) {
            return self.give_up.notify_one();
        }
        self.context.note(&match *previous == holder.key {
            true => format!("waiting for {}", described(holder)),
            false => {
                format!("waiting for {}, behind {}", described(holder), visible_short(previous))
            }
        });
    }

    fn is_outer(&self, holder: &KeyValue) -> bool {
        self.outer.contains(&Fence::new(&holder.key, holder.create_revision))
    }

    /// The failure of a wait that was given up.
    fn conflict(&self, args: &ContenderArgs) -> Failure {
        let holder = self.holder.lock().unwrap_or_else(PoisonError::into_inner).take();
        let name = holder.as_ref().map_or_else(|| "another contender".to_owned(), described);
        let (exit, text) = match holder {
            _ if self.try_only => (Exit::ConditionFailed, format!("the lock is held by {name}")),
            Some(holder) if self.is_outer(&holder) => {
                let text = format!("this runs under {name}, and would wait for itself for ever");
                return Failure::new(Exit::Refused, text)
                    .detail("take another name for the inner lock");
            }
            _ => (Exit::TimedOut, format!("--wait is over; the lock was held by {name}")),
        };
        match args.conflict_exit_code {
            Some(0) if self.context.is_quiet() => Failure::silent(Exit::Ok),
            code => Failure::new(code.map_or(exit, Exit::OfConflict), text),
        }
    }
}

fn described(holder: &KeyValue) -> String {
    match holder.value.is_empty() {
        true => visible_short(&holder.key),
        false => format!("{} ({})", visible_short(&holder.key), visible_short(&holder.value)),
    }
}

/// Holds the lock until a signal comes.
async fn hold(
    context: &CommandContext,
    lock: &LockGuard,
    signals: &mut SignalQueue,
) -> Result<(), Failure> {
    context.answer(lock)?;
    context.note("held until Ctrl-C; a command to run meanwhile stands behind --");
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
