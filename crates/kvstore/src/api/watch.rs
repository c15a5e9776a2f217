//! The call that follows the changes of keys.

use super::client::{Client, Pending};
use super::error::{Error, ErrorKind};
use super::history::{Change, ChangeKind};
use super::read::KeyValue;
use super::results::store_answer;
use crate::store::command::CommandLimits;
use crate::store::watch::{WatchBuffer, WatchFilter, WatchPage};
use crate::store::{HistoryPosition, KeyVersion, Keys, Revision};
use crate::wire::Consistency;
use crate::wire::query::StoreAnswer;
use bytes::Bytes;
use std::fmt;
use std::time::{Duration, Instant};

/// What a request for a page may take. One server gets a third of it, and waits half of that.
const PAGE_TIMEOUT: Duration = Duration::from_secs(12);

/// While events come, a server must show so often that it is up to date.
const CONFIRM_EVERY: Duration = Duration::from_secs(2);

/// Watches.
impl Client {
    /// Watches a key, or a [prefix or range](Keys), for changes.
    ///
    /// Unlike [`list`](Self::list), this call treats text as one key. To watch all keys under
    /// `app/`, pass `Keys::prefix("app/")`.
    pub fn watch(&self, keys: impl Into<Keys>) -> Watch {
        Watch::new(self, keys.into())
    }
}

/// A call that starts a watch. Created by [`Client::watch`]. Once the call has completed, the
/// [`Watcher`] receives every later change.
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let mut watcher = kv.watch(kvstore::Keys::prefix("flags/")).initial().await?;
/// loop {
///     for change in watcher.next().await?.changes {
///         println!("{:?} {:?} {:?}", change.kind, change.entry.key, change.entry.value);
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Watch {
    client: Client,
    filter: WatchFilter,
    since: Option<Revision>,
    initial: bool,
    progress: bool,
    outages: bool,
    timeout: Option<Duration>,
}

/// The changes of one revision, in the order in which they were made.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Events {
    /// The revision. A watch started [`after`](Watch::after) it resumes without a gap.
    pub revision: Revision,
    /// The changes that match the watch; empty in a [progress](Watch::with_progress) notification.
    pub changes: Vec<Change>,
}

impl Watch {
    fn new(client: &Client, keys: Keys) -> Watch {
        let filter = WatchFilter { keys, puts: true, deletes: true, previous: false };
        let (client, since, timeout) = (client.clone(), None, None);
        Watch { client, filter, since, initial: false, progress: false, outages: false, timeout }
    }

    /// Starts with the changes of this revision, which may be in the future. 0 means now.
    pub fn since(mut self, revision: Revision) -> Watch {
        self.since = Some(revision).filter(|revision| revision.0 > 0);
        self
    }

    /// Starts after this revision, such as that of a read, of [`Events`], or of
    /// [`Watcher::revision`].
    pub fn after(self, revision: Revision) -> Watch {
        self.since(Revision(revision.0.saturating_add(1)))
    }

    /// Delivers the current keys as puts in the first [`Events`], even if there are none. Later
    /// changes follow without a gap. Cannot be combined with [`since`](Watch::since).
    pub fn initial(mut self) -> Watch {
        self.initial = true;
        self
    }

    /// Delivers only puts, or only deletes.
    pub fn only(mut self, kind: ChangeKind) -> Watch {
        self.filter.puts = kind == ChangeKind::Put;
        self.filter.deletes = kind == ChangeKind::Delete;
        self
    }

    /// Includes [`Change::previous`] in each change.
    pub fn with_previous(mut self) -> Watch {
        self.filter.previous = true;
        self
    }

    /// Delivers [`Events`] without changes every two to four seconds while the watch is idle. Such
    /// a notification means that all changes up to its revision have been delivered.
    pub fn with_progress(mut self) -> Watch {
        self.progress = true;
        self
    }

    /// Makes [`Watcher::next`] return [retryable](Error::is_retryable) errors instead of retrying
    /// silently. Calling `next` again resumes without a gap.
    pub fn report_outages(mut self) -> Watch {
        self.outages = true;
        self
    }

    /// Sets the timeout for starting the watch.
    pub fn timeout(mut self, timeout: Duration) -> Watch {
        self.timeout = Some(timeout);
        self
    }

    async fn run(self) -> Result<Watcher, Error> {
        self.filter.keys.validate(&CommandLimits::default()).map_err(Error::invalid)?;
        if self.initial && self.since.is_some() {
            return Err(Error::usage("a watch cannot have both initial keys and a start revision"));
        }
        let now = self.page(None, Consistency::Linearizable, self.timeout).await?.next.revision;
        self.client.transport.discover_members().await;
        let initial = if self.initial { Some(self.present_keys().await?) } else { None };
        let after_initial = initial.as_ref().map(|it| Revision(it.revision.0.saturating_add(1)));
        let buffer = WatchBuffer::new(after_initial.or(self.since).unwrap_or(now));
        let (consistency, confirmed) = (Consistency::Linearizable, Instant::now());
        Ok(Watcher { call: self, initial, buffer, consistency, confirmed, request: None })
    }

    async fn present_keys(&self) -> Result<Events, Error> {
        let list = match &self.filter.keys {
            Keys::Key(key) => self.client.list_range(key..=key),
            Keys::Prefix(prefix) => self.client.list(prefix),
            Keys::Range(from, Some(to)) => self.client.list_range(from..to),
            Keys::Range(from, None) => self.client.list_range(from..),
        };
        let page = if let Some(limit) = self.timeout { list.timeout(limit) } else { list }.await?;
        let put = |entry| Change { kind: ChangeKind::Put, entry, previous: None, time: None };
        Ok(Events { revision: page.revision, changes: page.into_iter().map(put).collect() })
    }

    fn page(
        &self,
        from: Option<HistoryPosition>,
        consistency: Consistency,
        timeout: Option<Duration>,
    ) -> Pending<WatchPage> {
        let (client, filter) = (self.client.transport.clone(), self.filter.clone());
        Box::pin(async move {
            match store_answer(client.watch(filter, from, consistency, timeout).await?)? {
                StoreAnswer::Events(page) => Ok(page),
                _ => Err(Error::wrong_answer()),
            }
        })
    }
}

impl IntoFuture for Watch {
    type Output = Result<Watcher, Error>;
    type IntoFuture = Pending<Watcher>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

/// An active watch. It delivers each revision once, in order. Dropping it ends the watch.
///
/// A watcher shares its client's connections, and switches to another server if its server fails.
/// Servers buffer nothing for a slow watcher: it catches up from the history, unless that has been
/// compacted.
pub struct Watcher {
    call: Watch,
    initial: Option<Events>,
    buffer: WatchBuffer,
    /// Of the next request. Every server's history is a prefix of the committed one, so a server
    /// must prove that it is up to date only when it has nothing to say, and now and then.
    consistency: Consistency,
    confirmed: Instant,
    /// The request under way. It is kept here so that the future of `next` may be dropped.
    request: Option<Pending<WatchPage>>,
}

impl Watcher {
    /// Waits for the next revision with matching changes, and keeps waiting while the cluster is
    /// unreachable. This method is cancel safe.
    ///
    /// # Errors
    /// [`Compacted`](ErrorKind::Compacted) if undelivered changes have been compacted; start a new
    /// watch with [`initial`](Watch::initial). [`Unreachable`](ErrorKind::Unreachable) if another
    /// cluster has replaced this one at its addresses, for example after a restore.
    /// [`PermissionDenied`](ErrorKind::PermissionDenied) or
    /// [`Unauthenticated`](ErrorKind::Unauthenticated) if the user may no longer read the keys.
    pub async fn next(&mut self) -> Result<Events, Error> {
        if let Some(initial) = self.initial.take() {
            return Ok(initial);
        }
        loop {
            if let Some((revision, events)) = self.buffer.pop_revision() {
                let changes = events.map(|event| Change {
                    previous: event.previous.map(copy_from_frame).map(KeyValue::from),
                    ..Change::new((copy_from_frame(event.version), event.minute))
                });
                return Ok(Events { revision, changes: changes.collect() });
            }
            self.buffer.shrink_if_empty();
            let from = Some(self.buffer.position());
            let ask = || self.call.page(from, self.consistency, Some(PAGE_TIMEOUT));
            let answer = self.request.get_or_insert_with(ask).await;
            self.request = None;
            let asked = std::mem::replace(&mut self.consistency, Consistency::Linearizable);
            let is_confirmed = asked == Consistency::Linearizable;
            if is_confirmed {
                self.confirmed = Instant::now();
            }
            match answer {
                Ok(page) if page.items.is_empty() => {
                    self.buffer.push(page);
                    if self.call.progress && is_confirmed && !self.buffer.has_events() {
                        return Ok(Events { revision: self.revision(), changes: Vec::new() });
                    }
                }
                Ok(page) => {
                    self.buffer.push(page);
                    if self.confirmed.elapsed() < CONFIRM_EVERY {
                        self.consistency = Consistency::Stale;
                    }
                }
                Err(error) => self.handle_error(error, asked).await?,
            }
        }
    }

    /// Waits for the next attempt, unless the error is for the caller.
    async fn handle_error(&mut self, error: Error, asked: Consistency) -> Result<(), Error> {
        // A server that is behind may refuse what it will serve. The next request is linearizable.
        if asked == Consistency::Stale
            && (error.kind() == ErrorKind::Refused || error.is_access_failure())
        {
            return Ok(());
        }
        self.call.client.wait_out(error.clone()).await?;
        if self.call.outages { Err(error) } else { Ok(()) }
    }

    /// Returns the revision up to which all changes have been delivered. For a new watcher, this is
    /// the revision before its start; with [`initial`](Watch::initial), that of the initial keys.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.buffer.delivered()
    }
}

/// A key or value that the caller keeps must not keep its whole frame in memory. Copying revision
/// by revision lets the allocator reuse what the caller has just dropped.
fn copy_from_frame(version: KeyVersion) -> KeyVersion {
    let (key, value) =
        (Bytes::copy_from_slice(&version.key), Bytes::copy_from_slice(&version.value));
    KeyVersion { key, value, ..version }
}

impl fmt::Debug for Watcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Watcher({}, after revision {})", self.call.filter.keys, self.revision())
    }
}
