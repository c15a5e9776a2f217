//! Lets a second `backup run` find the running one, so that it does not take the archive over.
//!
//! The storage is all that the two processes share, so they exchange the files of [`Request`].
//! This is not the lock of the archive: if the running backup responds too late, it is taken over
//! as after a crash.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use kvstore::config::Age;

use super::source::Source;
use super::{Options, TICK};
use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::error::{Error, FileError};
use crate::layout::{FileName, Request};

/// A running backup looks for requests at each `--interval`, and at least this often.
pub(super) const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The time that a running backup gets for its response, in addition to its poll interval.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(4);

/// The same for `--new-base`, which an operator runs next to a backup that must not be taken over.
const NEW_BASE_RESPONSE_TIME_MAX: Duration = Duration::from_secs(30);

/// A backup that has responded once may be silent for this long, for example during a restart.
const SILENCE_MAX: Duration = Duration::from_mins(2);

/// A process that waits for another one reads the storage this often.
const CHECK_INTERVAL: Duration = TICK.saturating_mul(5);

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
        let respond = move || -> Result<(), FileError> {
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
    options: &Options,
) -> Result<Next, Error> {
    let timeout = match catalog.head.1.settings.poll_ms.map(Duration::from_millis) {
        None | Some(Duration::ZERO) => return Ok(Next::Write),
        Some(_) if options.new_base => NEW_BASE_RESPONSE_TIME_MAX,
        Some(interval) => interval.min(POLL_INTERVAL_MAX) + RESPONSE_TIME_MAX,
    };
    archive.prepare(&[Request::DIRECTORY])?;
    if options.new_base {
        archive.reporter.note(&format!("waiting up to {} for a running backup", Age(timeout)));
    }
    if !ping(archive, source, timeout)? {
        return after_silence(source, options);
    }
    if !options.new_base {
        return Err(Error::InUse { location: archive.location(""), option: None });
    }
    if let option @ Some(_) = differing_option(archive, catalog, options) {
        return Err(Error::InUse { location: archive.location(""), option });
    }
    request_base(archive, source).map(|()| Next::Exit)
}

/// An option that the running backup would not honor.
fn differing_option(
    archive: &Archive,
    catalog: &Catalog,
    options: &Options,
) -> Option<&'static str> {
    let is_kept = |keep: Duration| Some(keep.as_secs()) == catalog.head.1.settings.keep_seconds;
    let has_same_keys =
        catalog.bases.last().is_some_and(|base| base.recipients == archive.keys.recipient_names());
    [
        ("--keep", !options.keep.is_none_or(is_kept)),
        ("--recipient", archive.keys.encrypts() && !has_same_keys),
        ("--no-encryption", options.no_encryption && !has_same_keys),
    ]
    .into_iter()
    .find_map(|(option, differs)| differs.then_some(option))
}

/// Waits until the running backup has written a base. The request outlives a restart of that one.
fn request_base(archive: &Archive, source: &Source) -> Result<(), Error> {
    archive.try_create(&Request::NewBase.path(), &[])?;
    archive.reporter.note("waiting for the running backup to write a base");
    // The running backup looks for the request whenever it finds a ping.
    while ping(archive, source, SILENCE_MAX)? {
        if !archive.exists(Request::NewBase)? {
            archive.reporter.note("the running backup wrote a base");
            return Ok(());
        }
    }
    Err(if source.is_stopping() { Error::BaseNotAwaited } else { Error::NoResponse })
}

/// Whether a running backup responds in time.
fn ping(archive: &Archive, source: &Source, timeout: Duration) -> Result<bool, Error> {
    let tag = getrandom::u64().map_err(Error::local)?;
    // If another process is waiting too, its file serves both. It may replace the file at once.
    archive.try_create(&Request::Ping.path(), tag.to_string().as_bytes())?;
    let Some(sent) = archive.read_bytes(Request::Ping)? else { return Ok(true) };
    let is_removed = || Ok(archive.read_bytes(Request::Ping)?.is_none_or(|found| found != sent));
    Ok(wait_for(source, timeout, is_removed)?)
}

/// What follows if no backup has responded.
fn after_silence(source: &Source, options: &Options) -> Result<Next, Error> {
    match source.is_stopping() {
        false => Ok(Next::TakeOver),
        true if options.new_base => Err(Error::BaseNotRequested),
        true => Ok(Next::Exit),
    }
}

/// Returns false after the timeout or a signal.
fn wait_for(
    source: &Source,
    timeout: Duration,
    condition: impl Fn() -> Result<bool, FileError>,
) -> Result<bool, FileError> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline && !source.is_stopping() {
        sleep(CHECK_INTERVAL);
        if condition()? {
            return Ok(true);
        }
    }
    Ok(false)
}
