//! The wait for a lock: what is said meanwhile, and how it ends without the lock.

use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use kvstore::{Error, Fence, KeyValue, Lock, LockGuard, WaitStatus};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::LEAVE_TIMEOUT;
use super::signals::SignalQueue;
use crate::args::ContenderArgs;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::visible_short;

/// Waits for the lock as long as the options say. `outer` are the locks that this process runs
/// under.
pub(super) async fn acquire(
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
        cause: Mutex::default(),
        give_up: Notify::new(),
    });
    let notified = Arc::clone(&waiter);
    let call = call.on_wait(move |status| notified.on_wait(status));
    let call = if args.wait.is_some() { call.wait_for_cluster() } else { call };
    let limit = sleep(args.wait.unwrap_or(Duration::MAX));
    let mut acquiring = pin!(call.acquire_until(async {
        tokio::select! {
            () = waiter.give_up.notified() => {}
            () = limit => {}
        }
    }));
    tokio::select! {
        acquired = &mut acquiring => return acquired?.ok_or_else(|| waiter.given_up(args)),
        _ = signals.recv() => waiter.give_up.notify_one(),
    }
    // A key that stays in the queue holds up the others for a TTL.
    let _ = timeout(LEAVE_TIMEOUT, async { acquiring.await.ok()??.release().await.ok() }).await;
    Err(Failure::interrupted())
}

struct Waiter {
    context: CommandContext,
    outer: Vec<Fence>,
    try_only: bool,
    cause: Mutex<Option<WaitCause>>,
    give_up: Notify,
}

/// Why the lock is not had yet.
enum WaitCause {
    HeldBy(String),
    /// The key of a lock around this process is ahead in the queue.
    OuterLock(String),
    Outage(Error),
}

impl Waiter {
    fn on_wait(&self, status: WaitStatus<'_>) {
        let mut cause = self.cause.lock().unwrap_or_else(PoisonError::into_inner);
        let is_outer =
            |key: &&KeyValue| self.outer.contains(&Fence::new(&key.key, key.create_revision));
        let (next, note) = match status {
            WaitStatus::Behind(ahead)
                if !self.try_only
                    && let Some(own) = ahead.iter().find(is_outer) =>
            {
                self.give_up.notify_one();
                (WaitCause::OuterLock(described(own)), None)
            }
            WaitStatus::Behind([holder, waiters @ ..]) => {
                let behind =
                    waiters.last().map(|it| format!(", behind {}", visible_short(&it.key)));
                let holder = described(holder);
                let note = format!("waiting for {holder}{}", behind.unwrap_or_default());
                (WaitCause::HeldBy(holder), Some(note))
            }
            WaitStatus::Outage(error) => {
                let is_new = !matches!(*cause, Some(WaitCause::Outage(_)));
                (WaitCause::Outage(error.clone()), is_new.then(|| format!("waiting: {error}")))
            }
            _ => return,
        };
        *cause = Some(next);
        match note {
            _ if self.try_only => self.give_up.notify_one(),
            Some(note) => self.context.note(&note),
            None => {}
        }
    }

    /// The failure of a wait that has ended without the lock.
    fn given_up(&self, args: &ContenderArgs) -> Failure {
        let (exit, text) = match self.cause.lock().unwrap_or_else(PoisonError::into_inner).take() {
            Some(WaitCause::HeldBy(holder)) if self.try_only => {
                (Exit::ConditionFailed, format!("the lock is held by {holder}"))
            }
            Some(WaitCause::HeldBy(holder)) => {
                (Exit::TimedOut, format!("timed out waiting for the lock, held by {holder}"))
            }
            Some(WaitCause::OuterLock(own)) => {
                let text = format!("deadlock: this command already runs under the lock {own}");
                return Failure::new(Exit::Refused, text)
                    .hint("use a different name for the inner lock");
            }
            Some(WaitCause::Outage(error)) => return error.into(),
            None => return Failure::new(Exit::TimedOut, "timed out waiting for the cluster"),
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
