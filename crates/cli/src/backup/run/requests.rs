//! Lets a second `backup run` find the running one, so that it does not take the archive over.
//!
//! The storage is all that the two processes share, so they exchange the files of [`Request`].
//! This is not the lock of the archive: if the running backup responds too late, it is taken over
//! as after a crash.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use super::source::Source;
use super::{IDLE_SEGMENT_EVERY, TICK, local_ms};
use crate::args::BackupRunArgs;
use crate::backup::archive::Archive;
use crate::backup::catalog::Catalog;
use crate::backup::error::{ArchiveError, ONLY_ONE_WRITER};
use crate::backup::layout::{FileName, Request};
use crate::exit::Exit;
use crate::failure::Failure;

/// A running backup looks for requests at each `--interval`, and at least this often.
pub(super) const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The time that a running backup gets for its response, in addition to its poll interval.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(4);

/// A process that waits for another one reads the storage this often.
const CHECK_INTERVAL: Duration = TICK.saturating_mul(5);

/// A backup of release 0.1.0 that runs writes a segment within this time.
const OLD_SEGMENT_GAP_MAX: Duration = IDLE_SEGMENT_EVERY.saturating_add(Duration::from_secs(15));

/// Responds to requests until it is dropped.
pub(super) struct Responder {
    base_requests: Receiver<()>,
    _stop: Sender<()>,
}

/// What a `backup run` does after it has looked for a running one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// It becomes the writer at once.
    Write,
    /// It becomes the writer after a wait, during which the archive may have changed.
    TakeOver,
    /// The running backup has written the requested base, or a signal has ended the wait.
    Exit,
}

impl Responder {
    /// It has its own thread, because the writer may be waiting for the cluster.
    pub(super) fn spawn(archive: Arc<Archive>, source: Source, interval: Duration) -> Responder {
        let ((request_base, base_requests), (_stop, stopped)) = (channel(), channel());
        let respond = move || -> Result<(), ArchiveError> {
            // A backup that is about to stop leaves the archive to its successor.
            if archive.exists(Request::Ping)? && !source.is_stopping() {
                if archive.exists(Request::NewBase)? {
                    // The writer may have failed, and the process is then about to exit.
                    let _ = request_base.send(());
                }
                archive.remove(&Request::Ping.path())?;
            }
            Ok(())
        };
        thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                // The writer reports the failures of the storage.
                let _ = respond();
            }
        });
        Responder { base_requests, _stop }
    }

    /// Whether a base was requested since the last call.
    pub(super) fn take_base_request(&self) -> bool {
        self.base_requests.try_iter().count() > 0
    }
}

/// Leaves the archive to a running backup, if there is one. Only `--new-base` is passed on to it.
pub(super) fn defer_to_running(
    archive: &Archive,
    catalog: &Catalog,
    source: &Source,
    args: &BackupRunArgs,
) -> Result<Next, Failure> {
    let timeout = match catalog.head.1.settings.poll_ms.map(Duration::from_millis) {
        None if args.new_base => return refuse_old_writer(archive, catalog, source),
        None | Some(Duration::ZERO) => return Ok(Next::Write),
        Some(interval) => interval.min(POLL_INTERVAL_MAX) + RESPONSE_TIME_MAX,
    };
    archive.prepare(&[Request::DIRECTORY])?;
    if args.new_base {
        archive.try_create(&Request::NewBase.path(), &[])?;
    }
    let mut has_responded = false;
    while ping(archive, source, timeout)? {
        if !args.new_base {
            return Err(in_use(archive, "it continues, and none of these options apply to it")
                .hint(ONLY_ONE_WRITER)
                .hint("to request a new base from it, add --new-base"));
        }
        if !std::mem::replace(&mut has_responded, true) {
            archive.console.note("waiting for the running backup, which keeps its own options");
        }
        if !archive.exists(Request::NewBase)? {
            archive.console.note("the running backup wrote a base");
            return Ok(Next::Exit);
        }
    }
    Ok(if source.is_stopping() { Next::Exit } else { Next::TakeOver })
}

/// Whether a running backup responds in time.
fn ping(archive: &Archive, source: &Source, timeout: Duration) -> Result<bool, ArchiveError> {
    archive.try_create(&Request::Ping.path(), &[])?;
    let has_responded = wait_for(source, timeout, || Ok(!archive.exists(Request::Ping)?))?;
    if !has_responded {
        archive.remove(&Request::Ping.path())?;
    }
    Ok(has_responded)
}

/// A backup of release 0.1.0 reads no requests. Only its next segment shows that it runs.
fn refuse_old_writer(
    archive: &Archive,
    catalog: &Catalog,
    source: &Source,
) -> Result<Next, Failure> {
    let (id, head) = &catalog.head;
    let age = Duration::from_millis(local_ms().saturating_sub(head.end.until_ms));
    // The margin allows for the skew of the clocks.
    if age > 4 * OLD_SEGMENT_GAP_MAX {
        return Ok(Next::Write);
    }
    archive.console.note("waiting up to 75s to see whether a backup of kvctl 0.1.0 is running");
    let last = catalog.segments.keys().next_back().unwrap_or(id);
    if wait_for(source, OLD_SEGMENT_GAP_MAX, || archive.exists(last.next()))? {
        return Err(in_use(archive, "it runs kvctl 0.1.0, which takes no request for a base")
            .hint("restart that backup with this kvctl, and then repeat this command"));
    }
    Ok(if source.is_stopping() { Next::Exit } else { Next::TakeOver })
}

/// Returns false after the timeout or a signal.
fn wait_for(
    source: &Source,
    timeout: Duration,
    condition: impl Fn() -> Result<bool, ArchiveError>,
) -> Result<bool, ArchiveError> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline && !source.is_stopping() {
        sleep(CHECK_INTERVAL);
        if condition()? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn in_use(archive: &Archive, detail: &str) -> Failure {
    let text = format!("another backup is writing to {}", archive.location(""));
    Failure::new(Exit::Refused, text).detail(detail)
}
