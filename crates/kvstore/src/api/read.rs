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
use bytes::Bytes;
use std::str::Utf8Error;
use std::time::Duration;

/// Reads.
impl Client {
    /// Reads a key. The read is linearizable: it sees every write acknowledged before it started.
    pub fn get(&self, key: impl IntoBytes) -> Get {
        Get::new(self, key.into_bytes())
    }

    /// Reads the keys with a prefix, and their values, in ascending order. Returns all of them
    /// unless a [limit](List::limit) is set. An empty prefix matches all keys.
    ///
    /// Unlike [`watch`](Self::watch) and [`history`](Self::history), which treat text as one key,
    /// this call treats it as a prefix: `list("app")` also returns `apple`.
    pub fn list(&self, prefix: impl IntoBytes) -> List {
        List::new(self, Scan::prefix(prefix.into_bytes()))
    }

    /// Reads the keys in a range, such as `"a".."f"` or `"a"..`, and their values, in ascending
    /// order.
    pub fn list_range(&self, keys: impl IntoRange) -> List {
        List::range(self, keys)
    }

    /// Reads the next page of a list, at the revision of its first page. For a cursor that was
    /// parsed from text, the call fails with [`Usage`](crate::ErrorKind::Usage); use
    /// [`List::resume`] instead.
    pub fn list_from(&self, cursor: &Cursor) -> List {
        List::from_cursor(self, cursor)
    }

    /// Counts the keys with a prefix.
    pub fn count(&self, prefix: impl IntoBytes) -> Count {
        self.list(prefix).count()
    }
}

/// A key with its value and metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty if only keys were requested.
    pub value: Bytes,
    /// The revision of the latest write to the key. Pass it to
    /// [`if_revision`](crate::Set::if_revision) for a compare-and-swap.
    pub mod_revision: Revision,
    /// The revision at which the key was most recently created.
    pub create_revision: Revision,
    /// The number of writes to the key since it was created; 1 for a new key.
    pub version: u64,
    /// The lease that the key is attached to.
    pub lease: Option<LeaseId>,
}

/// The result of a read, with the store revision at which it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AtRevision<T> {
    /// The result.
    pub found: T,
    /// The store revision.
    pub revision: Revision,
}

impl KeyValue {
    /// Returns the value as text.
    ///
    /// # Errors
    /// The value is not valid UTF-8.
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

/// A call that reads a key, and returns `None` if it does not exist. Created by [`Client::get`].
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

    /// Reads the key at an earlier revision. Fails with [`Compacted`](crate::ErrorKind::Compacted)
    /// if that revision has been compacted.
    pub fn at_revision(mut self, revision: Revision) -> Get {
        self.at = Some(revision);
        self
    }

    /// Reads from any server, without a leader. The result may be out of date.
    pub fn stale(mut self) -> Get {
        self.consistency = Consistency::Stale;
        self
    }

    /// Sets the timeout of this call.
    pub fn timeout(mut self, timeout: Duration) -> Get {
        self.timeout = Some(timeout);
        self
    }

    /// Reads the key and also returns the store revision, even if the key does not exist.
    ///
    /// # Errors
    /// The same errors as when the call is awaited.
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

/// A call that reads many keys. Created by [`Client::list`] and [`Client::list_range`].
///
/// All keys are read at one revision, including the later pages that a [`Cursor`] points to:
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let mut page = kv.list("flags/").limit(100).await?;
/// loop {
///     for flag in &page {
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
    /// Why the cursor of the list must not be followed.
    cursor_error: Option<Error>,
}

/// The result of a [`List`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The keys, in the requested order.
    pub entries: Vec<KeyValue>,
    /// The store revision at which the keys were read.
    pub revision: Revision,
    /// Whether there are more keys than the limit allowed.
    pub has_more: bool,
    /// The start of the next page, for [`Client::list_from`] or [`List::resume`]. It is `None` on
    /// the last page, with a limit of 0, and in transaction results.
    pub cursor: Option<Cursor>,
}

impl Page {
    /// Returns an iterator over the entries.
    pub fn iter(&self) -> std::slice::Iter<'_, KeyValue> {
        self.entries.iter()
    }

    /// Returns the last key of the page, or `None` if the page is empty.
    #[must_use]
    pub fn last_key(&self) -> Option<&Bytes> {
        self.entries.last().map(|entry| &entry.key)
    }

    /// What a list has found from `start` on.
    fn new(found: ScannedKeys, start: Cursor) -> Page {
        let entries: Vec<_> = found.entries.into_iter().map(KeyValue::from).collect();
        let has_more = found.has_more;
        let cursor = (has_more && start.scan.limit != Some(0))
            .then(|| start.after(entries.last().map(|last| &last.key)));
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

impl<'a> IntoIterator for &'a Page {
    type Item = &'a KeyValue;
    type IntoIter = std::slice::Iter<'a, KeyValue>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl List {
    fn new(client: &Client, scan: Scan) -> List {
        List { client: client.transport.clone(), scan, at: None, timeout: None, cursor_error: None }
    }

    fn range(client: &Client, range: impl IntoRange) -> List {
        let (from, to) = range.into_range();
        List::new(client, Scan::of(Selection::Range { from, to }))
    }

    fn from_cursor(client: &Client, Cursor { scan, at, is_trusted }: &Cursor) -> List {
        let problem = "a cursor that was parsed from text can name any key; pass it to \
                       `List::resume`, as in `client.list(PREFIX).limit(N).resume(&cursor)`";
        let cursor_error = (!is_trusted).then(|| Error::usage(problem));
        List { at: Some(*at), cursor_error, ..List::new(client, scan.clone()) }
    }

    /// Continues at a cursor of the same prefix or range, and otherwise fails with
    /// [`Usage`](crate::ErrorKind::Usage).
    ///
    /// A cursor that was parsed from text supplies only the position and the order. A forged one
    /// therefore reads no other keys, no more keys than the limit, and no values that the list
    /// omits or that were replaced. The page is read at the current revision, unless the list has
    /// [another](Self::at_revision) or the cursor is [trusted](Cursor::trusted).
    pub fn resume(mut self, Cursor { scan, at, is_trusted }: &Cursor) -> List {
        if scan.selection != self.scan.selection {
            let problem = "the cursor is for other keys; start again without it";
            self.cursor_error = Some(Error::usage(problem));
        }
        (self.scan.after, self.scan.order) = (scan.after.clone(), scan.order);
        self.at = is_trusted.then_some(*at).or(self.at);
        self
    }

    /// Returns at most this many keys. Unlike in etcd, 0 does not mean "no limit": it returns an
    /// empty page without a cursor, and [`Page::has_more`] tells whether any key matches.
    pub fn limit(mut self, keys: u64) -> List {
        self.scan.limit = Some(keys);
        self
    }

    /// Starts after this key, such as the last key of the previous page. The key need not exist.
    pub fn after(mut self, key: impl IntoBytes) -> List {
        self.scan.after = Some(key.into_bytes());
        self
    }

    /// Returns the keys in descending order.
    pub fn descending(mut self) -> List {
        self.scan.order = Order::Descending;
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> List {
        self.scan.content = Content::KeysOnly;
        self
    }

    /// Reads the keys at an earlier revision. Fails with [`Compacted`](crate::ErrorKind::Compacted)
    /// if that revision has been compacted.
    pub fn at_revision(mut self, revision: Revision) -> List {
        self.at = Some(PinnedRevision { revision, cluster: None });
        self
    }

    /// Reads from any server, without a leader. The result may be out of date.
    pub fn stale(mut self) -> List {
        self.scan.consistency = Consistency::Stale;
        self
    }

    /// Sets the timeout of this call. For a [stream](List::stream), it applies to each wait for
    /// more keys.
    pub fn timeout(mut self, timeout: Duration) -> List {
        self.timeout = Some(timeout);
        self
    }

    /// Counts the keys, up to the limit, instead of reading them.
    pub fn count(mut self) -> Count {
        self.scan.content = Content::CountOnly;
        Count { list: self }
    }

    /// Returns the keys one at a time, for results that do not fit in memory. The stream uses a
    /// dedicated connection until it is dropped.
    ///
    /// # Errors
    /// The same errors as when the call is awaited.
    pub async fn stream(self) -> Result<ListStream, Error> {
        self.cursor_error.map_or(Ok(()), Err)?;
        let inner = self.client.scan_within(self.scan.clone(), self.at, self.timeout).await?;
        Ok(ListStream { rest: Cursor::new(self.scan, inner.pinned()), inner })
    }
}

impl IntoFuture for List {
    type Output = Result<Page, Error>;
    type IntoFuture = Pending<Page>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            self.cursor_error.map_or(Ok(()), Err)?;
            let (found, at) =
                self.client.scan_all(self.scan.clone(), self.at, self.timeout).await?;
            Ok(Page::new(found, Cursor::new(self.scan, at)))
        })
    }
}

/// A stream of keys. Created by [`List::stream`].
#[derive(Debug)]
pub struct ListStream {
    inner: KeyStream,
    /// The keys that have not been taken yet.
    rest: Cursor,
}

impl ListStream {
    /// Returns the next key, or `None` after the last one.
    ///
    /// # Errors
    /// The stream was interrupted. The keys already returned are valid, and
    /// [`cursor`](Self::cursor) continues after them.
    pub async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        let Some(entry) = self.inner.next().await? else { return Ok(None) };
        self.rest.scan.after = Some(entry.key.clone());
        Ok(Some(entry.into()))
    }

    /// Returns the position after the keys returned so far. Use it to read the next page, or to
    /// resume after an error. The cursor keeps the limit of the list, unless that limit is 0.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        let mut cursor = self.rest.clone().after(self.rest.scan.after.as_ref());
        cursor.scan.limit = cursor.scan.limit.filter(|limit| *limit > 0);
        cursor
    }

    /// Reads all remaining keys into memory.
    ///
    /// # Errors
    /// The stream was interrupted.
    pub async fn collect(self) -> Result<Page, Error> {
        Ok(Page::new(self.inner.collect().await?, self.rest))
    }

    /// Returns whether more keys exist than the limit allowed. Valid only after the last key.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.inner.has_more()
    }

    /// Returns the store revision at which the keys are read.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.inner.revision()
    }
}

/// A call that counts keys. Created by [`Client::count`] and [`List::count`].
#[derive(Clone, Debug)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Count {
    list: List,
}

impl Count {
    /// Counts the keys at an earlier revision.
    pub fn at_revision(self, revision: Revision) -> Count {
        Count { list: self.list.at_revision(revision) }
    }

    /// Reads from any server, without a leader. The result may be out of date.
    pub fn stale(self) -> Count {
        Count { list: self.list.stale() }
    }

    /// Sets the timeout of this call.
    pub fn timeout(self, timeout: Duration) -> Count {
        Count { list: self.list.timeout(timeout) }
    }

    /// Counts the keys and also returns the store revision.
    ///
    /// # Errors
    /// The same errors as when the call is awaited.
    pub async fn with_revision(self) -> Result<AtRevision<u64>, Error> {
        let List { client, scan, at, timeout, cursor_error } = self.list;
        cursor_error.map_or(Ok(()), Err)?;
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
