//! Scans. The answer to a scan may be larger than memory, so it comes on a connection of its own,
//! which stands still when its reader does, and holds up no other call.

use super::Client;
use super::call::{Call, CallKind, TIMEOUT_MAX};
use super::connection::{self, ANSWER_BYTES_MAX, ConnectError, Handshaken};
use super::error::ClientError;
use super::outcome::Retry;
use super::server_pool::PooledConnection;
use crate::store::{KeyVersion, Rejection, Revision};
use crate::wire::query::{PinnedRevision, ScanAt, StoreAnswer};
use crate::wire::request::{self, Consistency, Content, Order, Request, Route, Selection};
use crate::wire::response::{ChunkEnd, Entry, KeysChunk, ScanChunk, ScanContent};
use crate::wire::{Response, frame};
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Between the end of a connection and the next attempt to read all keys.
const AGAIN_AFTER: Duration = Duration::from_millis(20);

/// Which keys to read, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// Which keys.
    pub selection: Selection,
    /// How much of each key.
    pub content: Content,
    /// Which way to go.
    pub order: Order,
    /// At most so many keys; `None` for all of them.
    pub limit: Option<u64>,
    /// Go on behind this key: the last one of an earlier scan.
    pub after: Option<Bytes>,
    /// How fresh the answer must be.
    pub consistency: Consistency,
}

/// The answer to a scan, as it arrives. All of it is of one revision.
#[derive(Debug)]
pub struct ScanStream {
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

/// The whole answer to a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanResult {
    /// The revision of the store that was read.
    pub revision: Revision,
    /// The keys, in the order of the scan; none if they were only to be counted.
    pub entries: Vec<Entry>,
    /// How many keys there are, or were returned; never more than the limit.
    pub count: u64,
    /// Whether there are more keys than the limit allowed.
    pub rest: Rest,
}

/// A [`ScanResult`] whose keys have their leases.
#[derive(Debug)]
pub(crate) struct ScannedKeys {
    pub(crate) revision: Revision,
    pub(crate) entries: Vec<KeyVersion>,
    pub(crate) count: u64,
    pub(crate) rest: Rest,
}

/// Whether there are more keys behind the last one of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rest {
    /// No.
    None,
    /// Yes; a scan that goes on after the last key returns them.
    Some,
}

/// Why a scan has failed.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(crate) enum ScanError {
    Client(#[from] ClientError),
    /// Its revision cannot be read.
    Rejected(#[from] Rejection),
}

/// The connection that delivers a scan, or a snapshot.
#[derive(Debug)]
pub(super) struct StreamLink {
    link: Handshaken,
}

/// How the delivery of a scan, or of a snapshot, was interrupted.
pub(super) enum Interrupted {
    Lost(String),
    TimedOut,
}

impl Scan {
    /// All keys that begin with `prefix`, with their values, upwards.
    pub fn prefix(prefix: impl Into<Bytes>) -> Scan {
        Scan::of(Selection::Prefix(prefix.into()))
    }

    /// The keys from `from` on, up to but without `to`, with their values, upwards.
    pub fn range(from: impl Into<Bytes>, to: Option<Bytes>) -> Scan {
        Scan::of(Selection::Range { from: from.into(), to })
    }

    /// The selected keys, with their values, upwards.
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

impl Client {
    /// Reads many keys as of one revision. The stream holds a connection until it is dropped.
    pub async fn scan(&self, scan: Scan) -> Result<ScanStream, ClientError> {
        self.scan_within(scan, None, None).await.map_err(|error| match error {
            ScanError::Client(error) => error,
            ScanError::Rejected(rejection) => ClientError::Invalid(rejection.to_string()),
        })
    }

    /// The same, perhaps at a revision, and with a limit of its own for the first part and for each
    /// that follows.
    pub(crate) async fn scan_within(
        &self,
        scan: Scan,
        at: Option<PinnedRevision>,
        timeout: Option<Duration>,
    ) -> Result<ScanStream, ScanError> {
        let (timeout, limit) = (self.inner.timeout(timeout)?, scan.limit);
        let scan = scan.into_request(self.inner.route());
        let request = match at {
            None => Request::Scan(scan),
            Some(at) => Request::ScanAt(ScanAt { at, scan: Box::new(scan) }),
        };
        let call = Call::new(&self.inner, CallKind::Read(request), timeout);
        let (first, count) = match with_leases(call.run().await?) {
            Response::KeysChunk(first) => (first, None),
            Response::ScanChunk(ScanChunk { revision, content: ScanContent::Count(count) }) => {
                (KeysChunk { revision, end: ChunkEnd::Complete, entries: Vec::new() }, Some(count))
            }
            Response::Store(answer) if let StoreAnswer::Rejected(rejection) = *answer => {
                return Err(rejection.into());
            }
            other => {
                let text = super::diagnose::unexpected(other).to_string();
                return Err(ClientError::Invalid(text).into());
            }
        };
        let no_link = || ClientError::Invalid("the scan has no connection".to_owned());
        let (link, KeysChunk { revision, end, entries }) =
            (call.take_stream().ok_or_else(no_link)?, first);
        Ok(ScanStream { link, entries: entries.into(), revision, count, limit, end, timeout })
    }
}

/// Gives the keys from a server of version 3, which has no leases, the form of version 4.
fn with_leases(response: Response) -> Response {
    match response {
        Response::ScanChunk(ScanChunk {
            revision,
            content: ScanContent::Entries { end, entries },
        }) => {
            let entries = entries.into_iter().map(KeyVersion::from).collect();
            Response::KeysChunk(KeysChunk { revision, end, entries })
        }
        other => other,
    }
}

impl Client {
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
            let server = stream.link.link.welcome.node.clone();
            match timeout_at(deadline, stream.collect_with_leases()).await {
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

impl ScanStream {
    /// The revision of the store that is read.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// What a later page must be read at.
    pub(crate) fn pinned(&self) -> PinnedRevision {
        let cluster = self.link.link.welcome.cluster_id.and_then(|id| id.first_chunk().copied());
        PinnedRevision { revision: self.revision, cluster }
    }

    /// The next key; `None` behind the last one. After an error there is nothing more.
    pub async fn next(&mut self) -> Result<Option<Entry>, ClientError> {
        Ok(self.next_with_lease().await?.map(Entry::from))
    }

    pub(crate) async fn next_with_lease(&mut self) -> Result<Option<KeyVersion>, ClientError> {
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

    /// Reads to the end and keeps everything.
    pub async fn collect(self) -> Result<ScanResult, ClientError> {
        let ScannedKeys { revision, entries, count, rest } = self.collect_with_leases().await?;
        let entries = entries.into_iter().map(Entry::from).collect();
        Ok(ScanResult { revision, entries, count, rest })
    }

    pub(crate) async fn collect_with_leases(mut self) -> Result<ScannedKeys, ClientError> {
        let mut entries = Vec::new();
        while let Some(entry) = self.next_with_lease().await? {
            entries.push(entry);
        }
        let limit = self.limit.unwrap_or(u64::MAX);
        let count = self.count.unwrap_or(entries.len() as u64);
        let is_more = self.end == ChunkEnd::LimitReached || count > limit;
        let rest = if is_more { Rest::Some } else { Rest::None };
        let count = count.min(limit);
        Ok(ScannedKeys { revision: self.revision, entries, count, rest })
    }

    async fn next_entries(&mut self) -> Result<(ChunkEnd, Vec<KeyVersion>), ClientError> {
        let server = self.link.link.welcome.node.clone();
        let failed = |why| ClientError::ReadTimeout { server, timeout: self.timeout, why };
        match self.link.response(self.timeout).await.map(with_leases) {
            Ok(Response::KeysChunk(KeysChunk { revision, end, entries }))
                if revision == self.revision =>
            {
                Ok((end, entries))
            }
            Ok(Response::Error(error)) => Err(failed(error.text)),
            Ok(_) => Err(failed("unexpected response during the scan".into())),
            Err(Interrupted::Lost(why)) => Err(failed(why)),
            Err(Interrupted::TimedOut) => Err(failed("the scan did not complete".into())),
        }
    }
}

impl Call<'_> {
    /// Opens a connection for the scan or the snapshot, asks, and waits for the first part of the
    /// answer.
    pub(super) async fn open_stream(
        &self,
        pooled: &PooledConnection,
        mut request: Request,
    ) -> Result<Response, Retry> {
        let Some((endpoint, expected)) = self.inner.pool.target(pooled.index) else {
            return Err(Retry::OtherServer);
        };
        let patience = super::server_pool::CONNECT_TIMEOUT;
        let link = connection::connect(&endpoint.address, &expected, patience).await;
        let mut link = StreamLink {
            link: link.map_err(|error: ConnectError| {
                self.attempts().why = error.to_string();
                self.lost()
            })?,
        };
        request.set_timeout_ms(self.patience_ms(pooled));
        let mut out = BytesMut::new();
        request.encode(&mut out, 1).map_err(|error| Retry::too_long(&error))?;

        self.attempts().in_flight = Some(pooled.server());
        let sent = link.link.stream.write_all(&out).await;
        let answer = match sent {
            Ok(()) => {
                let answer = link.response(self.remaining());
                let answer = self.unless_another_leads(pooled, Instant::now(), answer).await;
                answer.inspect_err(|_| self.attempts().in_flight = None)?
            }
            Err(error) => Err(Interrupted::Lost(format!("cannot send: {error}"))),
        };
        match answer {
            Ok(response) => {
                let mut attempts = self.attempts();
                attempts.in_flight = None;
                attempts.stream_link = Some(Box::new(link));
                Ok(response)
            }
            Err(Interrupted::Lost(why)) => {
                self.attempts().in_flight = None;
                Err(self.unanswered(pooled, why))
            }
            // The caller's deadline ends the call; the request stays in flight until then.
            Err(Interrupted::TimedOut) => std::future::pending().await,
        }
    }
}

impl StreamLink {
    /// The server that delivers.
    #[cfg(feature = "server")]
    pub(super) fn server(&self) -> String {
        self.link.welcome.node.clone()
    }

    /// The next answer, if it comes within `patience`.
    pub(super) async fn response(&mut self, patience: Duration) -> Result<Response, Interrupted> {
        let Handshaken { stream, input, .. } = &mut self.link;
        let read = async {
            loop {
                let decoded = frame::decode(input, ANSWER_BYTES_MAX);
                let garbage = |error: &dyn std::error::Error| {
                    Interrupted::Lost(format!("the server sent a malformed response: {error}"))
                };
                if let Some(frame) = decoded.map_err(|error| garbage(&error))? {
                    return Response::decode(&frame).map_err(|error| garbage(&error));
                }
                let lost = "connection lost before the response";
                match stream.read_buf(input).await {
                    Ok(0) => return Err(Interrupted::Lost(lost.into())),
                    Ok(_) => {}
                    Err(error) => return Err(Interrupted::Lost(format!("{lost}: {error}"))),
                }
            }
        };
        timeout(patience, read).await.unwrap_or(Err(Interrupted::TimedOut))
    }
}
