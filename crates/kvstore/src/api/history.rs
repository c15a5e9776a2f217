//! Calls that read the history, and the one that discards it.

use super::client::{Client, Pending};
use super::error::Error;
use super::read::KeyValue;
use super::results::store_answer;
use crate::client::{Transport, WriteOptions};
use crate::store::command::CommandLimits;
use crate::store::usage::{UsageQuery, UsageReport};
use crate::store::{Action, HistoryPage, HistoryPosition, KeyVersion, Keys, Revision};
use crate::wire::Consistency;
use crate::wire::query::{QuerySubject, StoreAnswer};
use std::time::{Duration, SystemTime};

/// History.
impl Client {
    /// Reads the retained changes of a key, or of a [prefix or range](Keys).
    pub fn history(&self, keys: impl Into<Keys>) -> History {
        History::new(self, keys.into())
    }

    /// Discards the history before a revision. The cluster also compacts automatically, by age and
    /// size. Compacting an already compacted revision succeeds. A [fenced](Client::fenced)
    /// compaction needs feature level 6.
    pub fn compact(&self, revision: Revision) -> Compact {
        Compact::new(self, revision)
    }

    /// Measures the current keys and the history by prefix, as `kvctl du` does.
    ///
    /// # Errors
    /// The query is invalid, or no server could serve it.
    #[doc(hidden)]
    pub async fn usage(
        &self,
        query: &UsageQuery,
        consistency: Consistency,
    ) -> Result<UsageReport, Error> {
        Ok(self.transport.usage(query, consistency).await?)
    }
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// Whether the key was written or deleted.
    pub kind: ChangeKind,
    /// The key after the change; `mod_revision` is the revision of the change. After a delete, the
    /// value is empty, and `version` and `create_revision` are 0.
    pub entry: KeyValue,
    /// The key before the change, if it existed and the watch used
    /// [`with_previous`](crate::Watch::with_previous).
    pub previous: Option<KeyValue>,
    /// The time of the change by the leader's clock, rounded down to the minute.
    pub time: Option<SystemTime>,
}

/// The type of a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ChangeKind {
    /// The key was set.
    Put,
    /// The key was deleted.
    Delete,
}

impl Change {
    pub(super) fn new((version, minute): (KeyVersion, Option<u32>)) -> Change {
        let kind = if version.state.version == 0 { ChangeKind::Delete } else { ChangeKind::Put };
        let since = minute.map(|minute| Duration::from_mins(minute.into()));
        let time = since.and_then(|since| SystemTime::UNIX_EPOCH.checked_add(since));
        Change { kind, entry: version.into(), previous: None, time }
    }
}

/// A call that reads changes, oldest first. Created by [`Client::history`].
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct History {
    client: Transport,
    keys: Keys,
    from: Option<Revision>,
    limit: u64,
    consistency: Consistency,
    timeout: Option<Duration>,
}

impl History {
    fn new(client: &Client, keys: Keys) -> History {
        let (client, consistency) = (client.transport.clone(), Consistency::Linearizable);
        History { client, keys, from: None, limit: u64::MAX, consistency, timeout: None }
    }

    /// Returns only changes at or after this revision. Fails with
    /// [`Compacted`](crate::ErrorKind::Compacted) if some of them have been compacted.
    pub fn since(mut self, revision: Revision) -> History {
        self.from = Some(revision);
        self
    }

    /// Returns at most this many changes, starting with the oldest.
    pub fn limit(mut self, changes: u64) -> History {
        self.limit = changes;
        self
    }

    /// Reads from any server, without a leader. The latest changes may be missing.
    pub fn stale(mut self) -> History {
        self.consistency = Consistency::Stale;
        self
    }

    /// Sets the timeout of each request. A long history takes several requests.
    pub fn timeout(mut self, timeout: Duration) -> History {
        self.timeout = Some(timeout);
        self
    }

    /// Returns the changes one at a time, for results that do not fit in memory.
    ///
    /// # Errors
    /// No server could serve the request, or the revision is compacted or in the future.
    pub async fn stream(self) -> Result<HistoryStream, Error> {
        self.keys.validate(&CommandLimits::default()).map_err(Error::invalid)?;
        let from = self.from.map(HistoryPosition::start_of);
        let HistoryPage { oldest, through, changes, next } = self.page(from, None).await?;
        Ok(HistoryStream { call: self, oldest, through, changes: changes.into_iter(), next })
    }

    async fn page(
        &self,
        from: Option<HistoryPosition>,
        through: Option<Revision>,
    ) -> Result<HistoryPage, Error> {
        let subject = QuerySubject::Changes { keys: self.keys.clone(), from, through };
        match store_answer(self.client.query(subject, self.consistency, self.timeout).await?)? {
            StoreAnswer::Changes(page) => Ok(page),
            _ => Err(Error::wrong_answer()),
        }
    }
}

impl IntoFuture for History {
    type Output = Result<Vec<Change>, Error>;
    type IntoFuture = Pending<Vec<Change>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (mut stream, mut changes) = (self.stream().await?, Vec::new());
            while let Some(change) = stream.next().await? {
                changes.push(change);
            }
            Ok(changes)
        })
    }
}

/// A stream of changes, up to the revision at which it was opened. Created by [`History::stream`].
#[derive(Debug)]
pub struct HistoryStream {
    call: History,
    oldest: Revision,
    through: Revision,
    changes: std::vec::IntoIter<(KeyVersion, Option<u32>)>,
    next: Option<HistoryPosition>,
}

impl HistoryStream {
    /// Returns the next change, or `None` after the last one.
    ///
    /// # Errors
    /// No server could serve the request, or the remaining changes have been compacted. The changes
    /// already returned are valid.
    pub async fn next(&mut self) -> Result<Option<Change>, Error> {
        while self.call.limit > 0 {
            if let Some(change) = self.changes.next() {
                self.call.limit -= 1;
                return Ok(Some(Change::new(change)));
            }
            let Some(from) = self.next else { break };
            let page = self.call.page(Some(from), Some(self.through)).await?;
            (self.changes, self.next) = (page.changes.into_iter(), page.next);
        }
        Ok(None)
    }

    /// Returns the oldest revision in the history when the stream was opened.
    #[must_use]
    pub fn oldest_revision(&self) -> Revision {
        self.oldest
    }

    /// Returns the store revision when the stream was opened.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.through
    }
}

/// A call that discards history, and returns the oldest revision that remains readable. Created by
/// [`Client::compact`].
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Compact {
    client: Client,
    revision: Revision,
    options: WriteOptions,
}

impl Compact {
    fn new(client: &Client, revision: Revision) -> Compact {
        Compact { client: client.clone(), revision, options: WriteOptions::default() }
    }

    /// Sets the timeout of this call.
    pub fn timeout(mut self, timeout: Duration) -> Compact {
        self.options.timeout = Some(timeout);
        self
    }
}

impl IntoFuture for Compact {
    type Output = Result<Revision, Error>;
    type IntoFuture = Pending<Revision>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Client { transport, fences } = self.client;
            let action = match fences.is_empty() {
                true => Action::Compact(self.revision),
                false => Action::FencedCompact(self.revision, fences),
            };
            match store_answer(transport.act(&action, self.options).await?)? {
                StoreAnswer::Compacted(revision) => Ok(revision),
                _ => Err(Error::wrong_answer_to_write()),
            }
        })
    }
}
