//! `watch`: prints the changes of keys as they happen, or runs a command for each.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use kvstore::{Change, ChangeKind, ErrorKind, Events, Revision, Watcher};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use super::history::{change_json, type_name};
use super::keys::{self, Shown};
use crate::args::{EventType, WatchArgs};
use crate::child;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Format, visible};
use crate::quote::quoted;

/// Ctrl-C reaches a command and this process together. The watch waits so long to be ended by it.
const INTERRUPT_DELAY: Duration = Duration::from_millis(200);

/// `kvctl watch`.
pub(super) async fn run(context: &CommandContext, args: WatchArgs) -> Result<(), Failure> {
    let mut watcher = begin(context, &args).await?;
    let (mut left, mut is_initial) = (args.limit.unwrap_or(u64::MAX), args.initial);
    while left > 0 {
        let Events { revision, changes, .. } = next(context, &mut watcher).await?;
        if changes.is_empty() && args.command.is_empty() && is_reader_gone() {
            break;
        }
        let mut out = Vec::new();
        if changes.is_empty() && args.progress {
            match context.format().is_json() {
                true => writeln!(out, "{}", json!({ "type": "progress", "revision": revision.0 }))?,
                false => writeln!(out, "progress\t{revision}")?,
            }
        }
        for change in changes.iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
            left -= 1;
            let Some((program, arguments)) = args.command.split_first() else {
                print(&mut out, context.format(), change, &args)?;
                continue;
            };
            let ran =
                run_command(context, program, arguments, change, &event_json(change, &args)).await;
            ran.map_err(|failure| match is_initial {
                true => failure.hint("to resume, restart the watch with --initial"),
                false => failure.field("revision", revision.0).hint(format!(
                    "to resume from the first event of that revision, use --rev {revision}"
                )),
            })?;
        }
        is_initial = false;
        if !out.is_empty() {
            super::export::print(out).await.map_err(io::Error::other)??;
        }
    }
    Ok(())
}

/// Whether standard output is a pipe that was closed, as by `head`.
fn is_reader_gone() -> bool {
    let stdout = io::stdout();
    let mut wanted = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
    poll(&mut wanted, PollTimeout::ZERO).is_ok()
        && wanted.iter().flat_map(PollFd::revents).any(|it| it.contains(PollFlags::POLLERR))
}

async fn begin(context: &CommandContext, args: &WatchArgs) -> Result<Watcher, Failure> {
    let keys = args.keys.selected()?;
    let call = context.client().watch(keys.clone()).since(Revision(args.rev));
    let call = if args.initial { call.initial() } else { call };
    let call = if args.prev { call.with_previous() } else { call };
    let call = match args.only {
        Some(EventType::Put) => call.only(ChangeKind::Put),
        Some(EventType::Delete) => call.only(ChangeKind::Delete),
        None => call,
    };
    let watcher = call.with_progress().report_outages().await?;
    context.note(&format!("watching {keys} from revision {}", watcher.revision().0 + 1));
    if args.keys.key.as_ref().is_some_and(|key| key.ends_with(b"/") || key.contains(&b'*')) {
        context.note("this watches a single key; to watch a key prefix, use --prefix without a *");
    }
    Ok(watcher)
}

/// The next events, or a notice of progress. An outage is told once, and so is its end.
async fn next(context: &CommandContext, watcher: &mut Watcher) -> Result<Events, Failure> {
    let mut has_waited = false;
    loop {
        match watcher.next().await {
            Ok(events) => {
                if has_waited {
                    context.note("the watch has resumed; no events were missed");
                }
                return Ok(events);
            }
            Err(error) if error.is_retryable() => {
                if !std::mem::replace(&mut has_waited, true) {
                    context.note(&format!("the watch is reconnecting: {error}"));
                }
            }
            Err(error) if error.kind() == ErrorKind::Compacted => {
                let oldest = error.oldest_revision().unwrap_or_default();
                return Err(Failure::from(error)
                    .field("oldest_revision", oldest.0)
                    .hint("events were missed; to restart from the current keys, use --initial"));
            }
            Err(error) => return Err(error.into()),
        }
    }
}

fn print(out: &mut Vec<u8>, format: Format, change: &Change, args: &WatchArgs) -> io::Result<()> {
    let Change { entry, previous, .. } = change;
    match format {
        Format::Json | Format::Jsonl => writeln!(out, "{}", event_json(change, args)),
        Format::Value => keys::print_line(out, format, entry, Shown::Value),
        Format::Text | Format::Table => {
            let (key, value) = (visible(&entry.key), visible(&entry.value));
            write!(out, "{}\t{}\t{key}\t{value}", type_name(change), entry.mod_revision)?;
            if args.prev {
                write!(out, "\t{}", visible(previous.as_ref().map_or(&[], |it| &it.value)))?;
            }
            writeln!(out)
        }
    }
}

fn event_json(change: &Change, args: &WatchArgs) -> Value {
    let mut event = change_json(change);
    if let Some(object) = event.as_object_mut().filter(|_| args.prev) {
        let previous = change.previous.as_ref().map(|it| keys::json(it, Shown::Value));
        object.insert("prev".to_owned(), json!(previous));
    }
    event
}

/// A command that is asked to end if the watch ends first.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // One that was waited for has no id any more.
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

async fn run_command(
    context: &CommandContext,
    program: &OsStr,
    arguments: &[OsString],
    change: &Change,
    event: &Value,
) -> Result<(), Failure> {
    let (key, name) = (&change.entry.key, quoted(program));
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).env("KVCTL_TYPE", type_name(change));
    command.env("KVCTL_REVISION", change.entry.mod_revision.to_string());
    child::pass_cluster(context, &mut command)?;
    // A variable cannot hold a zero byte.
    match key.contains(&0) {
        true => command.env("KVCTL_KEY", visible(key)),
        false => command.env("KVCTL_KEY", OsStr::from_bytes(key)),
    };
    let mut running = Running(command.spawn().map_err(|error| child::cannot_run(program, &error))?);
    if let Some(mut stdin) = running.0.stdin.take() {
        // The command need not read its input.
        let _ = stdin.write_all(format!("{event}\n").as_bytes()).await;
    }
    let status = running.0.wait().await?;
    if status.signal() == Some(Signal::INT.as_raw()) {
        tokio::time::sleep(INTERRUPT_DELAY).await;
    }
    match child::exit_code(status) {
        0 => Ok(()),
        code => Err(Failure::new(
            Exit::OfCommand(code),
            format!("{name} failed for {}, {status}", visible(key)),
        )),
    }
}
