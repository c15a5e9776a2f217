//! Scans. The answer to a scan may be larger than memory, so it comes on a connection of its own,
//! which stands still when its reader does, and holds up no other call.

use super::call::{Call, CallKind, TIMEOUT_MAX};
use super::diagnose;
use super::error::ClientError;
use super::stream_link::{Interrupted, StreamLink};
use super::transport::Transport;
use crate::store::{KeyVersion, Rejection, Revision};
use crate::wire::query::{PinnedRevision, ScanAt, StoreAnswer};
use crate::wire::request::{self, Consistency, Content, Order, Request, Route, Selection};
use crate::wire::response::{ChunkEnd, KeysChunk, ScanCount};
use crate::wire::{ErrorCode, Response};
use bytes::Bytes;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// Between the end of a connection and the next attempt to read all keys.
const AGAIN_AFTER: Duration = Duration::from_millis(20);

/// The parameters of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The keys to read.
    pub selection: Selection,
    /// Whether to return keys and values, only keys, or only a count.
    pub content: Content,
    /// The sort order.
    pub order: Order,
    /// The maximum number of keys; `None` for no limit.
    pub limit: Option<u64>,
    /// Starts the scan after this key, such as the last key of an earlier scan.
    pub after: Option<Bytes>,
    /// The consistency level of the read.
    pub consistency: Consistency,
}

/// The answer to a scan, as it arrives. All of it is of one revision.
#[derive(Debug)]
pub(crate) struct KeyStream {
    link: StreamLink,
    entries: VecDeque<KeyVersion>,
    revision: Revision,
    /// The number of keys, if that was all that was asked.
    count: Option<u64>,
    /// How many keys may be returned or counted.
    limit: Option<u64>,
    end: ChunkEnd,
    timeout: Duration,
}

/// The complete result of a scan.
#[derive(Debug)]
pub(crate) struct ScannedKeys {
    pub(crate) revision: Revision,
    pub(crate) entries: Vec<KeyVersion>,
    pub(crate) count: u64,
    /// Whether more keys exist than the limit allowed.
    pub(crate) has_more: bool,
}

/// Why a scan has failed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum ScanError {
    Client(#[from] ClientError),
    /// Its revision cannot be read.
    Rejected(#[from] Rejection),
}

impl Scan {
    /// Reads all keys with a prefix, and their values, in ascending order.
    pub fn prefix(prefix: impl Into<Bytes>) -> Scan {
        Scan::of(Selection::Prefix(prefix.into()))
    }

    /// Reads the keys from `from` (inclusive) to `to` (exclusive), and their values, in ascending
    /// order.
    pub fn range(from: impl Into<Bytes>, to: Option<Bytes>) -> Scan {
        Scan::of(Selection::Range { from: from.into(), to })
    }

    /// Reads the selected keys and their values in ascending order.
    pub fn of(selection: Selection) -> Scan {
        Scan {
            selection,
            content: Content::KeysAndValues,
            order: Order::Ascending,
            limit: None,
            after: None,
            consistency: Consistency::Linearizable,
        }
    }
}

impl Scan {
    pub(crate) fn into_request(self, route: Route) -> request::Scan {
        let limit = self.asked_limit();
        let Scan { selection, content, order, after, consistency, .. } = self;
        request::Scan { timeout_ms: 0, consistency, route, order, content, limit, selection, after }
    }

    /// The limit that the server is told. A server that counts up to a limit does not say whether
    /// there is more, so it is asked for one more.
    fn asked_limit(&self) -> Option<u64> {
        match self.content {
            Content::CountOnly => self.limit.map(|limit| limit.saturating_add(1)),
            Content::KeysAndValues | Content::KeysOnly => self.limit,
        }
    }
}

impl Transport {
    /// Starts a scan, optionally at a revision. The timeout applies to each chunk of the response.
    pub(crate) async fn scan_within(
        &self,
        scan: Scan,
        at: Option<PinnedRevision>,
        timeout: Option<Duration>,
    ) -> Result<KeyStream, ScanError> {
        let (timeout, limit) = (self.inner.timeout(timeout)?, scan.limit);
        let scan = scan.into_request(self.inner.route());
        let request = match at {
            None => Request::Scan(scan),
            Some(at) => Request::ScanAt(ScanAt { at, scan: Box::new(scan) }),
        };
        let call = Call::new(&self.inner, CallKind::Read(request), timeout);
        let (first, count) = match call.run().await? {
            Response::KeysChunk(first) => (first, None),
            Response::ScanCount(ScanCount { revision, count }) => {
                (KeysChunk { revision, end: ChunkEnd::Complete, entries: Vec::new() }, Some(count))
            }
            Response::Store(answer) if let StoreAnswer::Rejected(rejection) = *answer => {
                return Err(rejection.into());
            }
            other => {
                let text = diagnose::unexpected(other).to_string();
                return Err(ClientError::Invalid(text).into());
            }
        };
        let no_link = || ClientError::Invalid("the scan has no connection".to_owned());
        let (link, KeysChunk { revision, end, entries }) =
            (call.take_stream().ok_or_else(no_link)?, first);
        Ok(KeyStream { link, entries: entries.into(), revision, count, limit, end, timeout })
    }
}

impl Transport {
    /// Reads many keys and keeps them all, within one limit. If the connection breaks off, they are
    /// read again.
    pub(crate) async fn scan_all(
        &self,
        scan: Scan,
        at: Option<PinnedRevision>,
        timeout: Option<Duration>,
    ) -> Result<(ScannedKeys, PinnedRevision), ScanError> {
        let limit = self.inner.timeout(timeout)?.min(TIMEOUT_MAX);
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now()).max(AGAIN_AFTER);
            let stream = self.scan_within(scan.clone(), at, Some(left)).await?;
            let pinned = stream.pinned();
            let server = stream.link.server();
            match timeout_at(deadline, stream.collect()).await {
                Ok(Ok(found)) => return Ok((found, pinned)),
                Ok(Err(_)) if Instant::now() + AGAIN_AFTER < deadline => sleep(AGAIN_AFTER).await,
                Ok(Err(error)) => return Err(error.into()),
                Err(_) => {
                    let why = "the scan did not complete".to_owned();
                    return Err(ClientError::ReadTimeout { server, timeout: limit, why }.into());
                }
            }
        }
    }
}

impl KeyStream {
    /// The revision of the store that is read.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// What a later page must be read at.
    pub(crate) fn pinned(&self) -> PinnedRevision {
        let cluster = self.link.link.welcome.cluster_id.and_then(|id| id.first_chunk().copied());
        PinnedRevision { revision: self.revision, cluster }
    }

    /// Returns the next key, or `None` after the last one or after an error.
    pub(crate) async fn next(&mut self) -> Result<Option<KeyVersion>, ClientError> {
        loop {
            if let Some(entry) = self.entries.pop_front() {
                return Ok(Some(entry));
            }
            if self.end != ChunkEnd::Continues {
                return Ok(None);
            }
            let next = self.next_entries().await;
            let (end, entries) = next.inspect_err(|_| self.end = ChunkEnd::Complete)?;
            (self.end, self.entries) = (end, entries.into());
        }
    }

    /// Whether there are more keys than the limit allowed. Known behind the last key.
    pub(crate) fn has_more(&self) -> bool {
        self.end == ChunkEnd::LimitReached
    }

    pub(crate) async fn collect(mut self) -> Result<ScannedKeys, ClientError> {
        let mut entries = Vec::new();
        while let Some(entry) = self.next().await? {
            entries.push(entry);
        }
        let limit = self.limit.unwrap_or(u64::MAX);
        let count = self.count.unwrap_or(entries.len() as u64);
        let has_more = self.end == ChunkEnd::LimitReached || count > limit;
        let count = count.min(limit);
        Ok(ScannedKeys { revision: self.revision, entries, count, has_more })
    }

    async fn next_entries(&mut self) -> Result<(ChunkEnd, Vec<KeyVersion>), ClientError> {
        let server = self.link.server();
        let failed = |why| ClientError::ReadTimeout { server, timeout: self.timeout, why };
        match self.link.response(self.timeout).await {
            Ok(Response::KeysChunk(KeysChunk { revision, end, entries }))
                if revision == self.revision =>
            {
                Ok((end, entries))
            }
            Ok(Response::Error(error)) if let Some(error) = error.code.access_error() => {
                Err(ClientError::denied(self.link.server(), error))
            }
            // A lost value fails a scan with the same error in any of its chunks.
            Ok(Response::Error(error)) if error.code == ErrorCode::Internal => {
                let (code, text, server) = (error.code, error.text, self.link.server());
                Err(ClientError::Refused { code, text, server, leader: None })
            }
            Ok(Response::Error(error)) => Err(failed(error.text)),
            Ok(_) => Err(failed("unexpected response during the scan".into())),
            Err(Interrupted::Lost(why)) => Err(failed(why)),
            Err(Interrupted::TimedOut) => Err(failed("the scan did not complete".into())),
        }
    }
}
