//! `watch`: prints the changes of keys as they happen, or runs a command for each.

mod command;

use std::io::{self, Write};
use std::time::Duration;

use command::Batch;
use kvstore::{Change, ChangeKind, ErrorKind, Events, Revision, Watcher};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::history::{change_json, type_name};
use crate::args::{EventType, WatchArgs};
use crate::context::CommandContext;
use crate::failure::Failure;
use crate::key_output::{self, Shown};
use crate::output::{Format, visible};
use crate::pipeline;

/// Continuous changes delay the command by at most this many `--debounce` intervals.
const DEBOUNCE_INTERVALS_MAX: u32 = 10;

/// With this much input collected, the command runs without waiting for more revisions.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// `kvctl watch`.
pub(super) async fn run(context: &CommandContext, args: WatchArgs) -> Result<(), Failure> {
    let watcher = begin(context, &args).await?;
    let left = args.limit.unwrap_or(u64::MAX);
    let mut watch = Watch { context, args: &args, watcher, left, is_reconnecting: false };
    if !args.command.is_empty() {
        return watch.run_commands().await;
    }
    tokio::select! {
        result = watch.print_events() => result,
        () = pipeline::reader_gone() => Ok(()),
    }
}

/// A watch that has started.
struct Watch<'a> {
    context: &'a CommandContext,
    args: &'a WatchArgs,
    watcher: Watcher,
    /// The number of events until `--limit` is reached.
    left: u64,
    is_reconnecting: bool,
}

impl Watch<'_> {
    async fn print_events(&mut self) -> Result<(), Failure> {
        while self.left > 0 {
            let events = self.next().await?;
            self.print_progress(&events).await?;
            let mut out = Vec::new();
            for change in &events.changes {
                print(&mut out, self.context.format(), change, self.args)?;
            }
            write_out(out).await?;
        }
        Ok(())
    }

    async fn print_progress(&self, events: &Events) -> Result<(), Failure> {
        if !events.changes.is_empty() || !self.args.progress {
            return Ok(());
        }
        let line = match self.context.format().is_json() {
            true => format!("{}\n", json!({ "type": "progress", "revision": events.revision.0 })),
            false => format!("progress\t{}\n", events.revision),
        };
        write_out(line.into_bytes()).await
    }

    async fn run_commands(&mut self) -> Result<(), Failure> {
        let mut is_initial = self.args.initial;
        while self.left > 0 {
            let events = self.next().await?;
            self.print_progress(&events).await?;
            let resume = (!std::mem::take(&mut is_initial)).then_some(events.revision);
            let Some(interval) = self.args.debounce else {
                for change in events.changes {
                    self.run_command(Batch::of([change], self.args), resume).await?;
                }
                continue;
            };
            let mut batch = Batch::of(events.changes, self.args);
            let collected = self.collect(&mut batch, interval).await;
            self.run_command(batch, resume).await?;
            collected?;
        }
        Ok(())
    }

    /// Adds whole revisions to the batch until none has arrived for `interval`.
    async fn collect(&mut self, batch: &mut Batch, interval: Duration) -> Result<(), Failure> {
        let latest = Instant::now() + interval * DEBOUNCE_INTERVALS_MAX;
        let mut due = Instant::now() + interval;
        while self.left > 0 && (1..BATCH_BYTES_MAX).contains(&batch.bytes()) {
            let Some(wait) = due.checked_duration_since(Instant::now()) else { break };
            let Ok(events) = timeout(wait, self.next()).await else { break };
            let changes = events?.changes;
            if !changes.is_empty() {
                batch.extend(changes, self.args);
                due = latest.min(Instant::now() + interval);
            }
        }
        Ok(())
    }

    /// `resume` is the first revision of the batch, or `None` if it has the initial keys.
    async fn run_command(&self, batch: Batch, resume: Option<Revision>) -> Result<(), Failure> {
        batch.run(self.context, &self.args.command).await.map_err(|failure| match resume {
            None => failure.hint("to resume, restart the watch with --initial"),
            Some(revision) => failure.field("revision", revision.0).hint(format!(
                "to resume from the first event of revision {revision}, use --rev {revision}"
            )),
        })
    }

    /// Returns the next events within `--limit`, or a progress notification. An outage is reported
    /// once, and so is its end. This method is cancel safe.
    async fn next(&mut self) -> Result<Events, Failure> {
        loop {
            match self.watcher.next().await {
                Ok(mut events) => {
                    if std::mem::take(&mut self.is_reconnecting) {
                        self.context.note("the watch has resumed; no events were missed");
                    }
                    events.changes.truncate(usize::try_from(self.left).unwrap_or(usize::MAX));
                    self.left -= events.changes.len() as u64;
                    return Ok(events);
                }
                Err(error) if error.is_retryable() => {
                    if !std::mem::replace(&mut self.is_reconnecting, true) {
                        self.context.note(&format!("the watch is reconnecting: {error}"));
                    }
                }
                Err(error) if error.kind() == ErrorKind::Compacted => {
                    let oldest = error.oldest_revision().unwrap_or_default();
                    return Err(Failure::from(error).field("oldest_revision", oldest.0).hint(
                        "events were missed; to restart from the current keys, use --initial",
                    ));
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

async fn write_out(out: Vec<u8>) -> Result<(), Failure> {
    if !out.is_empty() {
        super::export::print(out).await.map_err(io::Error::other)??;
    }
    Ok(())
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

fn print(out: &mut Vec<u8>, format: Format, change: &Change, args: &WatchArgs) -> io::Result<()> {
    let Change { entry, previous, .. } = change;
    match format {
        Format::Json | Format::Jsonl => writeln!(out, "{}", event_json(change, args)),
        Format::Value => key_output::print_line(out, format, entry, Shown::Value),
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
        let previous = change.previous.as_ref().map(|it| key_output::json(it, Shown::Value));
        object.insert("prev".to_owned(), json!(previous));
    }
    event
}
