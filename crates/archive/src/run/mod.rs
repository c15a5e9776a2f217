//! Keeps an archive current.
//!
//! One thread reads the cluster's `feed`, another downloads a `base` when one is due, and a third
//! deletes expired files (`retention`). The `writer` alone appends segments, and the loop in this
//! file passes the results of the others to it. A second `backup run` only makes `requests`.

mod base;
mod feed;
mod metrics;
mod requests;
pub(crate) mod retention;
mod source;
pub(crate) mod writer;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::RecvTimeoutError;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use kvstore::config::Age;
use kvstore::config::format_size;

use self::base::Download;
use self::feed::{Batch, FeedEnd};
pub use self::metrics::Metrics;
use self::requests::{Next, POLL_INTERVAL_MAX, Responder};
pub use self::source::Source;
use self::writer::Writer;
use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::error::Error;
use crate::layout::{Base, ChainEnd, WriterSettings};
use crate::settings::SettingsError;
use crate::time::{describe, now_ms};

/// How often the loop looks at the other threads.
const TICK: Duration = Duration::from_millis(50);

/// An idle cluster gets a segment this often, which proves that nothing has changed.
const IDLE_SEGMENT_EVERY: Duration = Duration::from_mins(1);

/// A base is due when the entries since the last one exceed both this and the size of that base.
const BASE_AFTER_BYTES_MIN: u64 = 1 << 30;

/// The pause after a base has failed doubles between these limits.
const BASE_PAUSE_MIN: Duration = Duration::from_secs(1);
const BASE_PAUSE_MAX: Duration = Duration::from_mins(5);

/// The options of `kvctl backup run` that are not about the storage or the keys.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The period that stays restorable; `None` continues with that of the archive.
    pub keep: Option<Duration>,
    /// How often the latest changes are written.
    pub interval: Duration,
    /// The greatest age of the newest base.
    pub base_every: Duration,
    /// Whether an encrypted archive may be continued without encryption.
    pub no_encryption: bool,
    /// Whether a base is written at once, by the running backup if there is one.
    pub new_base: bool,
}

/// Keeps the archive current until [`Source::stop`] is called, or until a running backup has
/// written the requested base. It blocks.
///
/// # Errors
/// The backup cannot start, or must not continue. Outages after the start are retried.
pub fn run(
    archive: Arc<Archive>,
    source: Source,
    metrics: Arc<Metrics>,
    options: Options,
) -> Result<(), Error> {
    Backup::open(archive, source, metrics, options)?.map_or(Ok(()), Backup::run)
}

struct Backup {
    archive: Arc<Archive>,
    source: Source,
    writer: Writer,
    responder: Responder,
    metrics: Arc<Metrics>,
    options: Options,
    bases: BaseSchedule,
    /// The time of the last batch on the cluster's clock.
    cluster_ms: u64,
    /// When the cluster last had nothing that is not written, on this machine's clock.
    current_ms: Option<u64>,
}

#[derive(Default)]
struct BaseSchedule {
    running: Option<JoinHandle<Result<Base, Error>>>,
    /// A base that waits until the chain has reached it.
    uploaded: Option<Base>,
    /// When the last attempt failed, and the pause after that.
    failed: Option<(Instant, Duration)>,
    /// The requests for a base that no attempt has begun after. `None` is the own `--new-base`.
    waiting: Vec<Option<u64>>,
    /// The requests that the current attempt satisfies.
    begun: Vec<Option<u64>>,
}

fn join<T>(thread: JoinHandle<T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Refuses to continue an encrypted archive without encryption, unless that is requested.
fn check_encryption(
    archive: &Archive,
    catalog: &Catalog,
    options: &Options,
) -> Result<(), SettingsError> {
    if archive.keys.encrypts() || options.no_encryption {
        return Ok(());
    }
    let ((_, head), newest) = (&catalog.head, catalog.bases.last());
    let key = newest.and_then(|base| base.recipients.first());
    // If neither the writer nor a description tells, a part does. An unreadable one counts.
    let has_encrypted_part = || {
        let part = catalog.parts.keys().next_back();
        let part = part.filter(|part| Some(part.base) > newest.map(|base| base.id));
        part.is_some_and(|id| {
            archive.read::<()>(*id, None).map_or_else(|it| !it.is_damage(), |it| it.is_encrypted())
        })
    };
    if key.is_none() && !head.settings.encrypts.unwrap_or_else(has_encrypted_part) {
        return Ok(());
    }
    let error = SettingsError::new("the archive is encrypted, but --recipient is missing")
        .hint("add --recipient KEY, or --no-encryption to continue without encryption");
    Err(key
        .iter()
        .fold(error, |error, key| error.detail(format!("its key is {}", key.escape_debug()))))
}

impl Backup {
    /// Becomes the writer of the archive. Returns `None` if nothing is left to do.
    fn open(
        archive: Arc<Archive>,
        source: Source,
        metrics: Arc<Metrics>,
        options: Options,
    ) -> Result<Option<Backup>, Error> {
        let mut catalog = Catalog::read(&archive)?;
        if let Some(found) = &catalog {
            writer::check_cluster(&archive, found, &source.cluster_id())?;
            match requests::defer_to_running(&archive, found, &source, &options)? {
                Next::Exit => return Ok(None),
                Next::Write => {}
                Next::TakeOver => catalog = Catalog::read(&archive)?,
            }
        }
        catalog.iter().try_for_each(|catalog| check_encryption(&archive, catalog, &options))?;
        let stored = retention::stored_period(catalog.as_ref());
        let keep = options.keep.or(stored);
        match (keep, stored.filter(|_| catalog.is_some())) {
            (Some(keep), Some(stored)) if keep < stored => archive.reporter.warn(&format!(
                "--keep shortens the retention from {} to {}, and older files are deleted now",
                Age(stored),
                Age(keep)
            )),
            (Some(keep), _) => archive.reporter.note(&format!("keeping the last {}", Age(keep))),
            (None, _) => archive.reporter.warn(
                "the archive does not record its retention; no file expires until the backup is \
                 started with --keep",
            ),
        }
        let poll_interval = options.interval.clamp(TICK, POLL_INTERVAL_MAX);
        let settings = WriterSettings {
            keep_seconds: keep.map(|it| it.as_secs()),
            poll_ms: Some(poll_interval.as_millis() as u64),
            encrypts: Some(archive.keys.encrypts()),
        };
        let responder = Responder::spawn(Arc::clone(&archive), source.clone(), poll_interval);
        let writer = Writer::open(Arc::clone(&archive), source.cluster_id(), catalog, settings)?;
        let (mut bases, cluster_ms, current_ms) = (BaseSchedule::default(), 0, None);
        bases.waiting.extend(options.new_base.then_some(None));
        let backup = Backup {
            archive,
            source,
            writer,
            responder,
            metrics,
            options,
            bases,
            cluster_ms,
            current_ms,
        };
        Ok(Some(backup))
    }

    fn run(mut self) -> Result<(), Error> {
        self.metrics.current_ms.store(self.writer.restorable_until_ms.min(now_ms()), Relaxed);
        if let Some(end) = self.writer.end() {
            self.archive.reporter.note(&format!("continuing after {}", describe(end.latest)));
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
    fn follow(&mut self, end: ChainEnd) -> Result<FeedEnd, Error> {
        self.source.on_archived(end.index);
        let (batches, reader) = feed::spawn(self.source.clone(), end, self.options.interval);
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
            self.archive.reporter.warn(&format!("{text}; the archive gets a gap and a new base"));
            // If the feed never kept up, no base would otherwise become complete.
            while self.bases.running.is_some() && !self.source.is_stopping() {
                thread::sleep(TICK);
                self.collect_base();
            }
        }
        self.bases.uploaded.take().map_or(Ok(()), |base| self.commit_base(base))?;
        Ok(ended)
    }

    fn append(&mut self, batch: &Batch) -> Result<(), Error> {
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

    fn maintain_bases(&mut self) -> Result<(), Error> {
        self.collect_base();
        self.bases.waiting.extend(self.responder.take_base_requests().map(Some));
        let reached = self.writer.end().map_or(0, |end| end.latest.index);
        if let Some(base) = self.bases.uploaded.take_if(|base| base.id.index <= reached) {
            self.commit_base(base)?;
        }
        // Files expire by the earlier of two clocks, so that one wrong clock deletes nothing.
        let earlier_ms = self.cluster_ms.min(now_ms());
        if self.bases.running.is_none() && self.bases.uploaded.is_none() {
            let keep_seconds = self.writer.settings.keep_seconds.unwrap_or(u64::MAX);
            self.writer.expire(earlier_ms.saturating_sub(keep_seconds.saturating_mul(1000)))?;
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
            !(self.bases.waiting.is_empty() && self.bases.begun.is_empty())
                || Duration::from_millis(age_ms) >= self.options.base_every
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
        self.bases.begun.append(&mut self.bases.waiting);
        self.bases.running = Some(thread::spawn(move || {
            let download = begun.map_or_else(|| Download::begin(&source), Ok)?;
            download.upload(&source, &archive, segment)
        }));
    }

    fn collect_base(&mut self) {
        match self.bases.running.take_if(|it| it.is_finished()).map(join) {
            None => {}
            Some(Ok(base)) => (self.bases.uploaded, self.bases.failed) = (Some(base), None),
            Some(Err(error)) => {
                self.archive.reporter.warn(&format!("retrying a base that has failed: {error}"));
                let pause = self.bases.failed.map_or(BASE_PAUSE_MIN, |(_, pause)| 2 * pause);
                self.bases.failed = Some((Instant::now(), pause.min(BASE_PAUSE_MAX)));
            }
        }
    }

    fn commit_base(&mut self, base: Base) -> Result<(), Error> {
        let text =
            format!("wrote a base of {} at {}", format_size(base.bytes), describe(base.moment));
        self.writer.commit_base(base)?;
        for number in self.bases.begun.drain(..).flatten() {
            requests::confirm_base(&self.archive, number)?;
        }
        self.report_progress();
        self.archive.reporter.note(&text);
        Ok(())
    }
}
