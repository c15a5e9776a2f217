//! Calls that read.

use super::bytes::{IntoBytes, IntoRange};
use super::client::{Client, Pending};
use super::cursor::Cursor;
use super::error::Error;
use super::results::store_answer;
use crate::client::{KeyStream, Scan, ScannedKeys, Transport, found_by_get};
use crate::store::{KeyState, KeyVersion, LeaseId, Revision};
use crate::wire::Consistency;
use crate::wire::query::{PinnedRevision, QuerySubject};
use crate::wire::request::{Content, Order, Selection};
use crate::wire::response;
use bytes::Bytes;
use std::str::Utf8Error;
use std::time::Duration;

/// Reads.
impl Client {
    /// Reads a key. Everything that was acknowledged to any client before is visible.
    pub fn get(&self, key: impl IntoBytes) -> Get {
        Get::new(self, key.into_bytes())
    }

    /// Reads the keys that begin with a prefix, with their values, in ascending order: all of them,
    /// unless a [limit](List::limit) is given. An empty prefix stands for all keys.
    pub fn list(&self, prefix: impl IntoBytes) -> List {
        List::prefix(self, prefix.into_bytes())
    }

    /// Reads the keys of a range, such as `"a".."f"` or `"a"..`, with their values, in ascending
    /// order.
    pub fn list_range(&self, keys: impl IntoRange) -> List {
        List::range(self, keys)
    }

    /// Reads the next page of a list, at the revision of its first one.
    pub fn list_from(&self, cursor: &Cursor) -> List {
        List::from_cursor(self, cursor)
    }

    /// Counts the keys that begin with a prefix.
    pub fn count(&self, prefix: impl IntoBytes) -> Count {
        self.list(prefix).count()
    }
}

/// A key with its value, as it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty if only keys were asked for.
    pub value: Bytes,
    /// The revision of the latest write to the key: what [`if_revision`](crate::Set::if_revision)
    /// takes.
    pub mod_revision: Revision,
    /// The revision at which the key came into being, since it was last absent.
    pub create_revision: Revision,
    /// How many writes the key has seen since then; 1 for a new key.
    pub version: u64,
    /// The lease with which the key expires.
    pub lease: Option<LeaseId>,
}

/// What was read, and the revision of the whole store at which that was so.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AtRevision<T> {
    /// What was read.
    pub found: T,
    /// The revision of the whole store.
    pub revision: Revision,
}

impl KeyValue {
    /// The value as text.
    ///
    /// # Errors
    /// It is not UTF-8.
    pub fn text(&self) -> Result<&str, Utf8Error> {
        std::str::from_utf8(&self.value)
    }
}

impl From<KeyVersion> for KeyValue {
    fn from(KeyVersion { state, key, value, lease }: KeyVersion) -> KeyValue {
        let KeyState { create_revision, mod_revision, version } = state;
        KeyValue { key, value, mod_revision, create_revision, version, lease }
    }
}

impl From<response::Entry> for KeyValue {
    fn from(entry: response::Entry) -> KeyValue {
        KeyVersion::from(entry).into()
    }
}

/// Reads a key: [`Client::get`]. Gives `None` if there is no such key.
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Get {
    client: Transport,
    key: Bytes,
    at: Option<Revision>,
    consistency: Consistency,
    timeout: Option<Duration>,
}

impl Get {
    fn new(client: &Client, key: Bytes) -> Get {
        let consistency = Consistency::Linearizable;
        Get { client: client.transport.clone(), key, at: None, consistency, timeout: None }
    }

    /// Reads the key as it was at this revision. If the history does not reach back so far, the
    /// error is of the kind [`Compacted`](crate::ErrorKind::Compacted).
    pub fn at_revision(mut self, revision: Revision) -> Get {
        self.at = Some(revision);
        self
    }

    /// Reads the key as some server has it, which may be out of date. Needs no leader.
    pub fn stale(mut self) -> Get {
        self.consistency = Consistency::Stale;
        self
    }

    /// How long this call may take.
    pub fn timeout(mut self, timeout: Duration) -> Get {
        self.timeout = Some(timeout);
        self
    }

    /// Reads the key, and says at which revision of the whole store. That is known also where there
    /// is no such key.
    ///
    /// # Errors
    /// Those of any read.
    pub async fn with_revision(self) -> Result<AtRevision<Option<KeyValue>>, Error> {
        let Get { client, key, at, consistency, timeout } = self;
        let answer = match at {
            None => client.read(key.clone(), consistency, timeout).await?,
            Some(revision) => {
                let subject = QuerySubject::Key { key: key.clone(), revision };
                // Boxed, so that the future of every other get stays small.
                Box::pin(client.query(subject, consistency, timeout)).await?
            }
        };
        let (read, lease) = match found_by_get(answer) {
            Ok(found) => found,
            Err(other) => return store_answer(*other).and(Err(Error::wrong_answer())),
        };
        let found =
            read.found.map(|it| KeyVersion { state: it.state, key, value: it.value, lease }.into());
        Ok(AtRevision { found, revision: read.revision })
    }
}

impl IntoFuture for Get {
    type Output = Result<Option<KeyValue>, Error>;
    type IntoFuture = Pending<Option<KeyValue>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.with_revision().await?.found) })
    }
}

/// Reads many keys: [`Client::list`] and [`Client::list_range`]. They are all of one revision, and
/// so are the pages that a [`Cursor`] leads to:
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let mut page = kv.list("flags/").limit(100).await?;
/// loop {
///     for flag in &page.entries {
///         println!("{:?} {:?}", flag.key, flag.value);
///     }
///     let Some(cursor) = &page.cursor else { break };
///     page = kv.list_from(cursor).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct List {
    client: Transport,
    scan: Scan,
    at: Option<PinnedRevision>,
    timeout: Option<Duration>,
}

/// The keys that a [`List`] has found.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The keys, in the order that was asked for.
    pub entries: Vec<KeyValue>,
    /// The revision of the whole store that was read.
    pub revision: Revision,
    /// Whether there are more keys than the limit allowed.
    pub has_more: bool,
    /// Where the next page begins, for [`Client::list_from`]; `None` on the last page, and in a
    /// transaction.
    pub cursor: Option<Cursor>,
}

impl Page {
    /// The key behind which the next page begins; `None` if there is none.
    #[must_use]
    pub fn last_key(&self) -> Option<&Bytes> {
        self.entries.last().map(|entry| &entry.key)
    }

    /// What a list has found from `start` on.
    fn new(found: ScannedKeys, start: Cursor) -> Page {
        let entries: Vec<_> = found.entries.into_iter().map(KeyValue::from).collect();
        let has_more = found.has_more;
        let cursor = has_more.then(|| start.after(entries.last().map(|last| &last.key)));
        Page { entries, revision: found.revision, has_more, cursor }
    }
}

impl IntoIterator for Page {
    type Item = KeyValue;
    type IntoIter = std::vec::IntoIter<KeyValue>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

impl List {
    fn prefix(client: &Client, prefix: Bytes) -> List {
        List {
            client: client.transport.clone(),
            scan: Scan::prefix(prefix),
            at: None,
            timeout: None,
        }
    }

    fn range(client: &Client, range: impl IntoRange) -> List {
        let (from, to) = range.into_range();
        let scan = Scan::of(Selection::Range { from, to });
        List { client: client.transport.clone(), scan, at: None, timeout: None }
    }

    fn from_cursor(client: &Client, Cursor { scan, at }: &Cursor) -> List {
        List { client: client.transport.clone(), scan: scan.clone(), at: Some(*at), timeout: None }
    }

    /// At most so many keys.
    pub fn limit(mut self, keys: u64) -> List {
        self.scan.limit = Some(keys);
        self
    }

    /// Only keys behind this one, which need not exist: the last key of the page before.
    pub fn after(mut self, key: impl IntoBytes) -> List {
        self.scan.after = Some(key.into_bytes());
        self
    }

    /// In descending order.
    pub fn descending(mut self) -> List {
        self.scan.order = Order::Descending;
        self
    }

    /// Without values.
    pub fn keys_only(mut self) -> List {
        self.scan.content = Content::KeysOnly;
        self
    }

    /// Reads the keys as they were at this revision. If the history does not reach back so far, the
    /// error is of the kind [`Compacted`](crate::ErrorKind::Compacted).
    pub fn at_revision(mut self, revision: Revision) -> List {
        self.at = Some(PinnedRevision { revision, cluster: None });
        self
    }

    /// Reads the keys as some server has them, which may be out of date. Needs no leader.
    pub fn stale(mut self) -> List {
        self.scan.consistency = Consistency::Stale;
        self
    }

    /// How long this call may take; for a [stream](List::stream), how long it may wait for more.
    pub fn timeout(mut self, timeout: Duration) -> List {
        self.timeout = Some(timeout);
        self
    }

    /// Counts the keys instead of reading them: never more than the limit.
    pub fn count(mut self) -> Count {
        self.scan.content = Content::CountOnly;
        Count { list: self }
    }

    /// Gives the keys one by one as they arrive, for more than fit into memory. The stream has a
    /// connection of its own until it is dropped.
    ///
    /// # Errors
    /// No server could answer.
    pub async fn stream(self) -> Result<ListStream, Error> {
        let inner = self.client.scan_within(self.scan.clone(), self.at, self.timeout).await?;
        Ok(ListStream { rest: Cursor::new(self.scan, inner.pinned()), inner })
    }
}

impl IntoFuture for List {
    type Output = Result<Page, Error>;
    type IntoFuture = Pending<Page>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (found, at) =
                self.client.scan_all(self.scan.clone(), self.at, self.timeout).await?;
            Ok(Page::new(found, Cursor::new(self.scan, at)))
        })
    }
}

/// Keys as they arrive: [`List::stream`].
#[derive(Debug)]
pub struct ListStream {
    inner: KeyStream,
    /// The keys that have not been taken yet.
    rest: Cursor,
}

impl ListStream {
    /// The next key; `None` behind the last one.
    ///
    /// # Errors
    /// The rest will not come. What came is right, but not all.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        let Some(entry) = self.inner.next().await? else { return Ok(None) };
        self.rest.scan.after = Some(entry.key.clone());
        Ok(Some(entry.into()))
    }

    /// Where the list goes on after the keys that were taken: for the next page, or after an error.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        self.rest.clone().after(self.rest.scan.after.as_ref())
    }

    /// The keys that have not been taken yet.
    ///
    /// # Errors
    /// They will not all come.
    pub async fn collect(self) -> Result<Page, Error> {
        Ok(Page::new(self.inner.collect().await?, self.rest))
    }

    /// Whether there are more keys than the limit allowed. Known behind the last key.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.inner.has_more()
    }

    /// The revision of the whole store that is read.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.inner.revision()
    }
}

/// Counts keys: [`Client::count`] and [`List::count`].
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Count {
    list: List,
}

impl Count {
    /// Counts the keys that there were at this revision.
    pub fn at_revision(self, revision: Revision) -> Count {
        Count { list: self.list.at_revision(revision) }
    }

    /// Counts the keys as some server has them, which may be out of date. Needs no leader.
    pub fn stale(self) -> Count {
        Count { list: self.list.stale() }
    }

    /// How long this call may take.
    pub fn timeout(self, timeout: Duration) -> Count {
        Count { list: self.list.timeout(timeout) }
    }

    /// Counts the keys, and says at which revision of the whole store.
    ///
    /// # Errors
    /// Those of any read.
    pub async fn with_revision(self) -> Result<AtRevision<u64>, Error> {
        let List { client, scan, at, timeout } = self.list;
        let (counted, _) = client.scan_all(scan, at, timeout).await?;
        Ok(AtRevision { found: counted.count, revision: counted.revision })
    }
}

impl IntoFuture for Count {
    type Output = Result<u64, Error>;
    type IntoFuture = Pending<u64>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { Ok(self.with_revision().await?.found) })
    }
}
