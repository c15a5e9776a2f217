//! Lets a second `backup run` find the running one, so that it does not take the archive over.
//!
//! The storage is all that the two processes share, so they exchange the files of [`Request`]. Both
//! only create files, because a bucket may refuse deletes. This is not the lock of the archive: if
//! the running backup responds too late, it is taken over as after a crash.
//!
//! Without this exchange, an accidental second backup would stop the regular one, and two services
//! that restart automatically could interrupt each other's bases forever.

use std::collections::{BTreeMap, BTreeSet};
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
use crate::layout::RequestKind::{BaseDone, NewBase, Ping, Pong};
use crate::layout::{FileName, Request};
use crate::storage::Listed;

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

/// A process that waits for a base checks this often that the backup still runs.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// The numbers of pings start again if a cleanup empties the directory, which only a list shows.
const LIST_INTERVAL: Duration = Duration::from_mins(1);

/// A request and its response are deleted once they are this much older than the last ping.
const REQUEST_AGE_MS_MAX: u64 = 3_600_000;

type Requests = BTreeMap<Request, Listed>;

/// Responds to requests until it is dropped.
pub(super) struct Responder {
    base_requests: Receiver<u64>,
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
        thread::spawn(move || {
            let mut mailbox =
                Mailbox { archive, request_base, next_ping: None, bases: BTreeSet::new() };
            // A backup that is about to stop leaves the archive to its successor.
            while !source.is_stopping() {
                // The writer reports the failures of the storage.
                let _ = mailbox.respond();
                if stopped.recv_timeout(interval) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        Responder { base_requests, _stop }
    }

    /// The numbers of the requests for a base that have arrived since the last call.
    pub(super) fn take_base_requests(&self) -> impl Iterator<Item = u64> {
        self.base_requests.try_iter()
    }
}

/// The state of a responder's thread.
struct Mailbox {
    archive: Arc<Archive>,
    request_base: Sender<u64>,
    /// The number of the next ping, and the time of the list from which it follows.
    next_ping: Option<(u64, Instant)>,
    /// The requests for a base that were passed on.
    bases: BTreeSet<u64>,
}

impl Mailbox {
    fn respond(&mut self) -> Result<(), FileError> {
        if let Some((number, listed_at)) = self.next_ping
            && listed_at.elapsed() < LIST_INTERVAL
            && !is_present(&self.archive, Ping.numbered(number))?
        {
            return Ok(());
        }
        let requests: Requests = self.archive.list()?;
        for request in requests.keys().filter(|it| is_pending(&requests, **it)) {
            if request.kind == Ping {
                self.archive.try_create(&Pong.numbered(request.number).path(), &[])?;
            } else if self.bases.insert(request.number) {
                // The writer may have failed, and the process is then about to exit.
                let _ = self.request_base.send(request.number);
            }
        }
        let next = next_ping(&requests);
        if self.next_ping.replace((next, Instant::now())).is_none_or(|(last, _)| last != next) {
            let (archive, obsolete) = (Arc::clone(&self.archive), obsolete(&requests));
            // The files are empty, so it does not matter if they stay.
            thread::spawn(move || archive.remove_all(&obsolete));
        }
        Ok(())
    }
}

/// Reads the file, because a bucket takes a further request to confirm a negative `HEAD`.
fn is_present(archive: &Archive, request: Request) -> Result<bool, FileError> {
    Ok(archive.read_bytes(request)?.is_some())
}

fn is_pending(requests: &Requests, Request { number, kind }: Request) -> bool {
    match kind {
        Ping => !requests.contains_key(&Pong.numbered(number)),
        NewBase => !requests.contains_key(&BaseDone.numbered(number)),
        Pong | BaseDone => false,
    }
}

fn last_ping(requests: &Requests) -> Option<(&Request, &Listed)> {
    requests.iter().rfind(|(request, _)| request.kind == Ping)
}

fn next_ping(requests: &Requests) -> u64 {
    last_ping(requests).map_or(0, |(ping, _)| ping.number.saturating_add(1))
}

/// The paths of the files for which no process waits, each request before its response. The last
/// ping stays, because the next number follows from it.
fn obsolete(requests: &Requests) -> Vec<String> {
    let cutoff_ms =
        last_ping(requests).map_or(0, |(_, it)| it.written_ms.saturating_sub(REQUEST_AGE_MS_MAX));
    let old = requests.iter().filter(|(_, listed)| listed.written_ms < cutoff_ms);
    old.filter(|(it, _)| !is_pending(requests, **it)).map(|(it, _)| it.path()).collect()
}

/// Tells the process that has made a request for a base that it is complete.
pub(super) fn confirm_base(archive: &Archive, number: u64) -> Result<(), FileError> {
    archive.try_create(&BaseDone.numbered(number).path(), &[]).map(drop)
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
    let number = getrandom::u64().map_err(Error::local)?;
    archive.try_create(&NewBase.numbered(number).path(), &[])?;
    archive.reporter.note("waiting for the running backup to write a base");
    let is_done = || is_present(archive, BaseDone.numbered(number));
    // The running backup looks for the request whenever it finds a ping.
    while ping(archive, source, SILENCE_MAX)? && !wait_for(source, PING_INTERVAL, is_done)? {}
    if !is_done()? {
        return Err(if source.is_stopping() { Error::BaseNotAwaited } else { Error::NoResponse });
    }
    archive.reporter.note("the running backup wrote a base");
    Ok(())
}

/// Whether a running backup responds in time.
fn ping(archive: &Archive, source: &Source, timeout: Duration) -> Result<bool, FileError> {
    let number = next_ping(&archive.list()?);
    // If another process has just taken this number, its file serves both.
    archive.try_create(&Ping.numbered(number).path(), &[])?;
    wait_for(source, timeout, || is_present(archive, Pong.numbered(number)))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_requests_are_deleted_except_the_last_ping_and_those_without_a_response() {
        let files =
            [(Ping, 0, 0), (Pong, 0, 0), (NewBase, 7, 0), (NewBase, 8, 0), (BaseDone, 8, 2)];
        let mut requests = Requests::new();
        let mut add = |(kind, number, hours): (crate::layout::RequestKind, u64, u64)| {
            requests
                .insert(kind.numbered(number), Listed { bytes: 0, written_ms: hours * 3_600_000 });
            obsolete(&requests)
        };
        assert!(files.into_iter().all(|file| add(file).is_empty()));
        let expected = ["0000000000-ping", "0000000000-pong", "0000000008-new-base"];
        assert_eq!(add((Ping, 1, 2)), expected.map(|name| format!("requests/{name}")));
        assert_eq!(next_ping(&requests), 2);
    }
}
