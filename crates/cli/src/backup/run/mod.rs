//! `backup run`: keeps an archive current.
//!
//! One thread reads the cluster's `feed`, another downloads a `base` when one is due, and a third
//! deletes expired files (`retention`). The `writer` alone appends segments, and the loop in this
//! file passes the results of the others to it. A second `backup run` only makes `requests`.

mod base;
mod etcd;
mod feed;
mod metrics;
mod requests;
pub(super) mod retention;
mod source;
pub(super) mod writer;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::RecvTimeoutError;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kvstore::config::Age;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::base::Download;
use self::feed::{Batch, FeedEnd};
use self::metrics::Metrics;
use self::requests::{Next, POLL_INTERVAL_MAX, Responder};
use self::source::Source;
use self::writer::Writer;
use super::archive::Archive;
use super::catalog::Catalog;
use super::keys::Keys;
use super::layout::{Base, ChainEnd, FileName, Request, WriterSettings};
use super::storage;
use crate::args::{BackupRunArgs, Global};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::local_time::describe;
use crate::output::size;
use crate::signals::Signals;

/// After a signal, the changes that were read may take this long to be written.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often the loop looks at the other threads.
const TICK: Duration = Duration::from_millis(50);

/// An idle cluster gets a segment this often, which proves that nothing has changed.
const IDLE_SEGMENT_EVERY: Duration = Duration::from_mins(1);

/// A base is due when the entries since the last one exceed both this and the size of that base.
const BASE_AFTER_BYTES_MIN: u64 = 1 << 30;

/// The pause after a base has failed doubles between these limits.
const BASE_PAUSE_MIN: Duration = Duration::from_secs(1);
const BASE_PAUSE_MAX: Duration = Duration::from_mins(5);

pub(super) async fn run(global: &Global, args: BackupRunArgs) -> Result<(), Failure> {
    let keys = Keys::for_writing(&args.recipient)?;
    let (destination, options) = args.archive.source();
    let archive = Archive::new(storage::open(destination, options)?, keys, global.into());
    let mut signals = Signals::listen()?;
    let metrics = Arc::new(Metrics::new(Arc::clone(&archive)));
    if let Some(address) = &args.metrics {
        metrics.listen(address).await?;
    }
    let source = Source::connect(CommandContext::new(global)?).await?;
    let stopping = source.clone();
    let mut work = spawn_blocking(move || {
        Backup::open(archive, source, metrics, args)?.map_or(Ok(()), Backup::run)
    });
    let ended = tokio::select! {
        ended = &mut work => Ok(ended),
        _ = signals.next() => {
            stopping.stop();
            timeout(STOP_TIMEOUT, work).await
        }
    };
    let failed = |text: String| Failure::new(Exit::Unexpected, text);
    let unfinished = |_| failed("stopped before the latest changes were in the archive".to_owned());
    ended.map_err(unfinished)?.map_err(|error| failed(error.to_string()))?
}

struct Backup {
    archive: Arc<Archive>,
    source: Source,
    writer: Writer,
    responder: Responder,
    metrics: Arc<Metrics>,
    args: BackupRunArgs,
    bases: BaseSchedule,
    /// The time of the last batch on the cluster's clock.
    cluster_ms: u64,
    /// When the cluster last had nothing that is not written, on this machine's clock.
    current_ms: Option<u64>,
}

#[derive(Default)]
struct BaseSchedule {
    running: Option<JoinHandle<Result<Base, Failure>>>,
    /// A base that waits until the chain has reached it.
    uploaded: Option<Base>,
    /// When the last attempt failed, and the pause after that.
    failed: Option<(Instant, Duration)>,
    request: BaseRequest,
}

/// The progress of `--new-base`, whether this process or another one was started with it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum BaseRequest {
    #[default]
    None,
    Waiting,
    /// The current attempt began after the request, and so satisfies it.
    Begun,
}

fn local_ms() -> u64 {
    kvstore::clock::unix_time().as_millis() as u64
}

fn join<T>(thread: JoinHandle<T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Refuses to continue an encrypted archive without encryption, unless that is requested.
fn check_encryption(
    archive: &Archive,
    catalog: &Catalog,
    args: &BackupRunArgs,
) -> Result<(), Failure> {
    match catalog.bases.last().and_then(|base| base.recipients.first()) {
        Some(key) if !(archive.keys.encrypts() || args.no_encryption) => {
            Err(Failure::usage("the archive is encrypted, but --recipient is missing")
                .detail(format!("its key is {}", key.escape_debug()))
                .hint("add --recipient KEY, or --no-encryption to continue without encryption"))
        }
        _ => Ok(()),
    }
}

impl Backup {
    /// Becomes the writer of the archive. Returns `None` if nothing is left to do.
    fn open(
        archive: Arc<Archive>,
        source: Source,
        metrics: Arc<Metrics>,
        args: BackupRunArgs,
    ) -> Result<Option<Backup>, Failure> {
        let mut catalog = Catalog::read(&archive)?;
        if let Some(found) = &catalog {
            writer::check_cluster(&archive, found, &source.cluster_id())?;
            match requests::defer_to_running(&archive, found, &source, &args)? {
                Next::Exit => return Ok(None),
                Next::Write => {}
                Next::TakeOver => catalog = Catalog::read(&archive)?,
            }
        }
        catalog.iter().try_for_each(|catalog| check_encryption(&archive, catalog, &args))?;
        let stored = retention::stored_period(catalog.as_ref());
        let keep = args.keep.or(stored);
        match (keep, stored.filter(|_| catalog.is_some())) {
            (Some(keep), Some(stored)) if keep < stored => archive.console.warn(&format!(
                "--keep shortens the retention from {} to {}, and older files are deleted now",
                Age(stored),
                Age(keep)
            )),
            (Some(keep), _) => archive.console.note(&format!("keeping the last {}", Age(keep))),
            (None, _) => archive.console.warn(
                "the archive does not record its retention; no file expires until the backup is \
                 started with --keep",
            ),
        }
        let poll_interval = args.interval.clamp(TICK, POLL_INTERVAL_MAX);
        let settings = WriterSettings {
            keep_seconds: keep.map(|it| it.as_secs()),
            poll_ms: Some(poll_interval.as_millis() as u64),
        };
        let responder = Responder::spawn(Arc::clone(&archive), source.clone(), poll_interval);
        let writer = Writer::open(Arc::clone(&archive), source.cluster_id(), catalog, settings)?;
        let (mut bases, cluster_ms, current_ms) = (BaseSchedule::default(), 0, None);
        if args.new_base || archive.exists(Request::NewBase)? {
            bases.request = BaseRequest::Waiting;
        }
        let backup = Backup {
            archive,
            source,
            writer,
            responder,
            metrics,
            args,
            bases,
            cluster_ms,
            current_ms,
        };
        Ok(Some(backup))
    }

    fn run(mut self) -> Result<(), Failure> {
        self.metrics.current_ms.store(self.writer.restorable_until_ms.min(local_ms()), Relaxed);
        if let Some(end) = self.writer.end() {
            self.archive.console.note(&format!("continuing after {}", describe(end.latest)));
        }
        loop {
            let end = match self.writer.end() {
                Some(end) => end,
                None => {
                    let Some(download) = self.source.retry(|| Download::begin(&self.source))?
                    else {
                        return Ok(());
                    };
                    self.writer.begin_chain(download.chain_end())?;
                    let end = download.chain_end();
                    self.start_base(Some(download));
                    end
                }
            };
            // The storage has accepted a write, so its settings are right.
            self.archive.retry_forever();
            if self.follow(end)? == FeedEnd::Stopped {
                return Ok(());
            }
            self.metrics.gaps.fetch_add(1, Relaxed);
            self.writer.end_chain()?;
        }
    }

    /// Extends the current chain until the feed ends.
    fn follow(&mut self, end: ChainEnd) -> Result<FeedEnd, Failure> {
        self.source.on_archived(end.index);
        let (batches, reader) = feed::spawn(self.source.clone(), end, self.args.interval);
        loop {
            match batches.recv_timeout(TICK) {
                Ok(mut batch) => {
                    batch.merge_queued(&batches);
                    self.append(&batch)?;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            self.maintain_bases()?;
        }
        let ended = join(reader)?;
        if let Some(end) = self.writer.end().filter(|_| ended != FeedEnd::Stopped) {
            let last = describe(end.latest);
            let text = match ended {
                FeedEnd::ClockWentBack => format!("the cluster's clock has gone back since {last}"),
                _ => format!("the cluster no longer has the changes after {last}"),
            };
            self.archive.console.warn(&format!("{text}; the archive gets a gap and a new base"));
            // If the feed never kept up, no base would otherwise become complete.
            while self.bases.running.is_some() && !self.source.is_stopping() {
                thread::sleep(TICK);
                self.collect_base();
            }
        }
        self.bases.uploaded.take().map_or(Ok(()), |base| self.commit_base(base))?;
        Ok(ended)
    }

    fn append(&mut self, batch: &Batch) -> Result<(), Failure> {
        let is_idle = batch.changes.entries.is_empty();
        if self.source.is_stopping() {
            // The next backup then starts without waiting for a response.
            self.writer.settings.poll_ms = Some(0);
        }
        if !is_idle || self.source.is_stopping() || self.writer.idle_for() >= IDLE_SEGMENT_EVERY {
            self.writer.append(&batch.changes, batch.end)?;
        }
        self.source.on_archived(batch.end.index);
        self.cluster_ms = batch.end.until_ms;
        self.current_ms = Some(batch.current_ms).filter(|it| *it > 0).or(self.current_ms);
        self.report_progress();
        Ok(())
    }

    fn report_progress(&self) {
        if let Some((base, end)) = self.writer.base_of_chain().zip(self.writer.end()) {
            self.current_ms.inspect(|time| self.metrics.current_ms.store(*time, Relaxed));
            self.metrics.base_ms.store(base.moment.time_ms, Relaxed);
            self.metrics.revision.store(end.latest.revision.0, Relaxed);
        }
    }

    fn maintain_bases(&mut self) -> Result<(), Failure> {
        self.collect_base();
        // The request is repeated until its file is deleted, which may just have happened.
        if self.responder.take_base_request()
            && self.bases.request == BaseRequest::None
            && self.archive.exists(Request::NewBase)?
        {
            self.bases.request = BaseRequest::Waiting;
        }
        let reached = self.writer.end().map_or(0, |end| end.latest.index);
        if let Some(base) = self.bases.uploaded.take_if(|base| base.id.index <= reached) {
            self.commit_base(base)?;
        }
        // Files expire by the earlier of two clocks, so that one wrong clock deletes nothing.
        let now_ms = self.cluster_ms.min(local_ms());
        if self.bases.running.is_none() && self.bases.uploaded.is_none() {
            let keep_seconds = self.writer.settings.keep_seconds.unwrap_or(u64::MAX);
            self.writer.expire(now_ms.saturating_sub(keep_seconds.saturating_mul(1000)))?;
            if self.is_base_due() {
                self.writer.append_empty()?;
                self.start_base(None);
            }
        }
        Ok(())
    }

    fn is_base_due(&self) -> bool {
        let is_paused = self.bases.failed.is_some_and(|(at, pause)| at.elapsed() < pause);
        let is_outdated = |base: &Base| {
            let age_ms = self.cluster_ms.saturating_sub(base.moment.time_ms);
            self.bases.request != BaseRequest::None
                || Duration::from_millis(age_ms) >= self.args.base_every
                || self.writer.bytes_since_base() > base.bytes.max(BASE_AFTER_BYTES_MIN)
                || base.recipients != self.archive.keys.recipient_names()
        };
        !is_paused
            && !self.source.is_stopping()
            && self.writer.base_of_chain().is_none_or(is_outdated)
    }

    /// The last segment must have been written for this attempt.
    fn start_base(&mut self, begun: Option<Download>) {
        let (source, archive) = (self.source.clone(), Arc::clone(&self.archive));
        let segment = self.writer.begin_base();
        if self.bases.request == BaseRequest::Waiting {
            self.bases.request = BaseRequest::Begun;
        }
        self.bases.running = Some(thread::spawn(move || {
            let download = begun.map_or_else(|| Download::begin(&source), Ok)?;
            download.upload(&source, &archive, segment)
        }));
    }

    fn collect_base(&mut self) {
        match self.bases.running.take_if(|it| it.is_finished()).map(join) {
            None => {}
            Some(Ok(base)) => (self.bases.uploaded, self.bases.failed) = (Some(base), None),
            Some(Err(failure)) => {
                self.archive.console.warn(&format!("retrying a base that has failed: {failure}"));
                let pause = self.bases.failed.map_or(BASE_PAUSE_MIN, |(_, pause)| 2 * pause);
                self.bases.failed = Some((Instant::now(), pause.min(BASE_PAUSE_MAX)));
            }
        }
    }

    fn commit_base(&mut self, base: Base) -> Result<(), Failure> {
        let text = format!("wrote a base of {} at {}", size(base.bytes), describe(base.moment));
        self.writer.commit_base(base)?;
        if self.bases.request == BaseRequest::Begun {
            self.bases.request = BaseRequest::None;
            self.archive.remove(&Request::NewBase.path())?;
        }
        self.report_progress();
        self.archive.console.note(&text);
        Ok(())
    }
}
