//! Runs the command of a lock through a supervisor, and tells that how long the lease lasts.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use kvstore::{Fence, LockGuard, holder_clock};
use nix::sys::signal::{SIGINT, SIGKILL, SIGQUIT};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use super::process_tree::{descendants, signal_descendants, unkillable_descendant};
use super::signals::SignalQueue;
use super::supervisor::{self, CommandEnd, Deadlines, Instruction, KILL_INTERVAL, LOST_GRACE};
use super::terminal::SavedTerminal;
use crate::args::{ContenderArgs, FENCE_VARIABLE};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::{child, platform};

/// Runs the command. When this returns, it has ended with all that it started.
pub(super) async fn run(
    context: &CommandContext,
    lock: &LockGuard,
    args: &ContenderArgs,
    signals: &mut SignalQueue,
) -> Result<(), Failure> {
    let (terminal, mut fences) = (SavedTerminal::save(), context.fences().to_vec());
    fences.extend((!args.no_fence).then(|| lock.fence().clone()));
    // A script that ends in `exec kvctl lock` leaves its children to this process.
    let inherited = descendants(&[]);
    let (mut supervisor, socket) = start(context, lock, args, &fences).map_err(|error| {
        let text = format!("cannot start the {}: {error}", supervisor::NAME);
        let failure = Failure::new(Exit::OfCommand(126), text);
        not_started(match error.kind() {
            io::ErrorKind::NotFound => failure.hint("check that /proc is mounted"),
            _ => failure,
        })
    })?;
    let end = instruct(socket, lock, args.ttl, signals).await;
    while end.is_none() && signal_descendants(SIGKILL, &inherited) > 0 {
        sleep(KILL_INTERVAL).await;
    }
    let status = supervisor.wait().await;
    if let (None | Some(CommandEnd::Lost), Some(terminal)) = (end, terminal) {
        // The terminal may be gone.
        let _ = terminal.restore();
    }
    // Ctrl-C can kill the supervisor while it starts the command. Report that as the command's end.
    let interrupted = status.ok().filter(|status| {
        status.signal() == Some(SIGINT as i32) && unkillable_descendant(&inherited).is_none()
    });
    let exited = |status| CommandEnd::Exited { code: child::exit_code(status), left_behind: 0 };
    let Some(end) = end.or(interrupted.map(exited)) else {
        let died =
            Failure::new(Exit::Unexpected, format!("the {} exited unexpectedly", supervisor::NAME));
        let failure = if lock.check().is_ok() { died } else { lost(lock) };
        return Err(failure.detail(match unkillable_descendant(&inherited) {
            Some(process) => {
                format!("process {process} belongs to another user and is STILL RUNNING")
            }
            None => "the command was terminated".to_owned(),
        }));
    };
    match end {
        CommandEnd::Exited { code, left_behind } => {
            if left_behind > 0 {
                context.note(
                    "terminated the processes that the command left running; see: kvctl help locks",
                );
            }
            if code == 0 { Ok(()) } else { Err(Failure::silent(Exit::OfCommand(code))) }
        }
        CommandEnd::CannotRun { errno } => {
            let program = args.command.first().cloned().unwrap_or_default();
            Err(child::cannot_run(&program, &io::Error::from_raw_os_error(errno))
                .field("started", false))
        }
        CommandEnd::LostBeforeStart => Err(not_started(lost(lock))),
        CommandEnd::Lost => Err(lost(lock).detail("the command was terminated")),
    }
}

/// The same failure, saying that it came before the command.
pub(super) fn not_started(failure: Failure) -> Failure {
    failure.detail("the command was not started").field("started", false)
}

/// The failure of a lock that is lost, or about to be.
pub(super) fn lost(lock: &LockGuard) -> Failure {
    let late = || format!("lease {} could not be renewed in time", lock.lease().id());
    let cause = lock.check().err().map_or_else(late, |error| error.to_string());
    Failure::new(Exit::LeaseLost, format!("the lock was lost: {cause}"))
}

/// Starts the supervisor, with the environment that the command is to have.
fn start(
    context: &CommandContext,
    lock: &LockGuard,
    args: &ContenderArgs,
    fences: &[Fence],
) -> io::Result<(Child, UnixStream)> {
    let mut command = Command::new(platform::own_program()?);
    command.arg0(supervisor::NAME).args(&args.command);
    child::pass_cluster(context, &mut command)?;
    command.env("KVCTL_LOCK_KEY", OsStr::from_bytes(&lock.fence().key));
    command.env("KVCTL_LOCK_TOKEN", lock.fence().token.to_string());
    command.env(FENCE_VARIABLE, Vec::from_iter(fences.iter().map(Fence::to_string)).join(" "));
    // If SIGCHLD were ignored, the supervisor would inherit that and get no exit code.
    drop(signal(SignalKind::child())?);
    platform::adopt_orphans()?;
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    supervisor::send_stdin(&ours)?;
    ours.set_nonblocking(true)?;
    Ok((command.stdin(OwnedFd::from(theirs)).spawn()?, UnixStream::from_std(ours)?))
}

/// Keeps the supervisor up to date until it reports the end; `None` if it fails to.
async fn instruct(
    mut socket: UnixStream,
    lock: &LockGuard,
    ttl: Duration,
    signals: &mut SignalQueue,
) -> Option<CommandEnd> {
    let (reader, mut writer) = socket.split();
    let mut reports = BufReader::new(reader).lines();
    let mut send = async |instruction: Instruction| {
        // If the supervisor is gone, reading its report tells.
        let _ = writer.write_all(&serde_json::to_vec(&instruction).unwrap_or_default()).await;
    };
    let while_held = async {
        loop {
            // The clock is read first: a pause between the two then makes the deadline earlier.
            let (now, remaining) = (holder_clock(), lock.lease().remaining());
            send(Instruction::Deadlines(Deadlines::before(now + remaining, ttl))).await;
            if let Ok(Some(received)) = timeout(ttl / 50, signals.recv()).await
                && !(received.is_from_terminal && matches!(received.signal, SIGINT | SIGQUIT))
            {
                send(Instruction::Signal(received.signal as i32)).await;
            }
        }
    };
    let report = tokio::select! {
        biased;
        report = reports.next_line() => Some(report),
        _ = lock.lost() => None,
        never = while_held => never,
    };
    let after_loss = async {
        send(Instruction::Lost).await;
        reports.next_line().await
    };
    let report = match report {
        Some(report) => report,
        None => timeout(2 * LOST_GRACE, after_loss).await.ok()?,
    };
    serde_json::from_str(&report.ok()??).ok()
}
