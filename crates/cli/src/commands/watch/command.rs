//! Runs the user's command for one event of a watch, or for several with `--debounce`.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;
use std::time::Duration;

use kvstore::Change;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};

use super::event_json;
use crate::args::WatchArgs;
use crate::commands::history::type_name;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::visible;
use crate::quote::quoted;
use crate::{child, platform, signals};

/// Ctrl-C reaches the command and this process together. The watch waits this long for its own
/// signal, so that it does not report a failed command.
const INTERRUPT_DELAY: Duration = Duration::from_millis(200);

/// The events for one run of the command.
#[derive(Default)]
pub(super) struct Batch {
    /// One line of JSON per event.
    input: String,
    count: u64,
    last: Option<Change>,
}

impl Batch {
    pub(super) fn of(changes: impl IntoIterator<Item = Change>, args: &WatchArgs) -> Batch {
        let mut batch = Batch::default();
        batch.extend(changes, args);
        batch
    }

    pub(super) fn extend(&mut self, changes: impl IntoIterator<Item = Change>, args: &WatchArgs) {
        for change in changes {
            self.input.extend([&event_json(&change, args).to_string(), "\n"]);
            self.count += 1;
            self.last = Some(change);
        }
    }

    /// The size of the command's input.
    pub(super) fn bytes(&self) -> usize {
        self.input.len()
    }

    /// Runs the command and waits for it, unless the batch is empty.
    pub(super) async fn run(
        self,
        context: &CommandContext,
        words: &[OsString],
    ) -> Result<(), Failure> {
        let (Some(last), Some((program, arguments))) = (&self.last, words.split_first()) else {
            return Ok(());
        };
        let key = &last.entry.key;
        platform::allow_huge_pages();
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::piped()).env("KVCTL_TYPE", type_name(last));
        command.env("KVCTL_REVISION", last.entry.mod_revision.to_string());
        command.env("KVCTL_EVENTS", self.count.to_string());
        child::pass_cluster(context, &mut command)?;
        // A variable cannot hold a zero byte.
        match key.contains(&0) {
            true => command.env("KVCTL_KEY", visible(key)),
            false => command.env("KVCTL_KEY", OsStr::from_bytes(key)),
        };
        // If SIGCHLD were ignored, the command would inherit that and leave no exit code.
        drop(signal(SignalKind::child())?);
        let spawned = signals::with_empty_mask(|| command.spawn());
        let mut running = Running(spawned.map_err(|error| child::cannot_run(program, &error))?);
        if let Some(mut stdin) = running.0.stdin.take() {
            // The command need not read its input, and may pass it on to a daemon that never does.
            tokio::select! {
                _ = stdin.write_all(self.input.as_bytes()) => {}
                _ = running.0.wait() => {}
            }
        }
        let status = running.0.wait().await?;
        if status.success() {
            return Ok(());
        }
        if status.signal() == Some(Signal::INT.as_raw()) || signals::had_ctrl_c() {
            tokio::time::sleep(INTERRUPT_DELAY).await;
        }
        let events = match self.count {
            1 => visible(key),
            count => format!("{count} events"),
        };
        let text = format!("{} failed for {events}, {status}", quoted(program));
        Err(Failure::new(Exit::OfCommand(child::exit_code(status)), text))
    }
}

/// A command that gets SIGTERM if the watch ends first.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // A process that was waited for has no ID.
        if let Some(pid) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}
