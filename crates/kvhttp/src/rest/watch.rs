//! `GET /v1/watch`. Each event has an ID from which the watch resumes, on any server.
//!
//! The history keeps the changes, so a watch that lacks memory drops its page and reads it again
//! later. It does not fail.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderName, Response};
use kvstore::Revision;
use kvstore::frontend::Watcher;
use kvstore::store::watch::{WatchFilter, WatchItem, WatchPage};
use kvstore::store::{Content, FeatureLevel, HistoryPosition, KeyVersion, Keys, PageBudget};
use kvstore::wire::request::Consistency;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use super::context::Context;
use super::cursor::EventId;
use super::error::Error;
use super::headers;
use super::response::{Output, borrowed, reserve_versions, size_of_versions};
use super::sse::{self, KEEP_ALIVE_INTERVAL, Source};
use crate::body::ResponseBody;
use crate::json;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// A larger page needs a permit. Watchers often share their pages, so counting each one towards the
/// memory budget would exhaust it with one large change.
const SMALL_PAGE_BYTES_MAX: usize = 16 << 10;

/// The number of large pages that wait to be encoded, on all workers together.
const LARGE_PAGES_MAX: usize = 32;

/// How long a watch waits after it has found the memory budget exhausted.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(500);

pub(super) async fn watch(context: Context) -> Result<Response<ResponseBody>, Error> {
    let Context { query, call, .. } = &context;
    let keys = query.keys()?.unwrap_or(Keys::Prefix(Bytes::new()));
    let wants_previous = query.flag("prev")?;
    let start = requested_start(&context)?;

    // A start that is compacted or in the future must fail before the status is sent.
    let view = context.read(&keys, (Consistency::Linearizable, FeatureLevel::HISTORY)).await?;
    // The read must not count as a request that lasts as long as the watch.
    drop(context.read.take());
    let start = start.unwrap_or(EventId::before(Revision(view.revision().0 + 1)));
    let from = HistoryPosition::start_of(start.revision);
    view.select_changes(&keys, Some(from), PageBudget { steps: 0, bytes: 0 }).map(drop)?;
    drop(view);

    let filter = WatchFilter { keys, puts: true, deletes: true, previous: wants_previous };
    let watcher = Watcher::start(call.handle(), call.caller(), filter, Some(from.revision)).await?;
    let read = EventId::before(start.revision);
    let source = Changes { watcher, wants_previous, page_start: from, start, read };
    // A client that reconnects before the first change must not miss any either.
    let progress = json!({ "type": "progress", "revision": start.revision.0 - 1 });
    Ok(sse::respond(context, format!("event: progress\nid: {start}\ndata: {progress}\n\n"), source))
}

/// `EventSource` reconnects to the same URL, so the header takes precedence over the parameters.
fn requested_start(context: &Context) -> Result<Option<EventId>, Error> {
    let parse = |id: Option<&[u8]>| id.filter(|id| !id.is_empty()).map(EventId::parse).transpose();
    let last = parse(headers::only(&context.headers, LAST_EVENT_ID)?)?;
    match (parse(context.query.get("after").map(Bytes::as_ref))?, context.query.revision()?) {
        (Some(_), Some(_)) => Err(Error::usage("use `after` or `rev`, not both")),
        (after, revision) => Ok(last.or(after).or(revision.map(EventId::before))),
    }
}

struct LargePages(Arc<Semaphore>);

impl Default for LargePages {
    fn default() -> LargePages {
        LargePages(Arc::new(Semaphore::new(LARGE_PAGES_MAX)))
    }
}

struct Changes {
    watcher: Watcher,
    wants_previous: bool,
    /// From where the latest page can be read again.
    page_start: HistoryPosition,
    /// The events that the client had before this stream. The watcher begins at the start of that
    /// revision, so it reads some of them again.
    start: EventId,
    /// The events that the watcher has read.
    read: EventId,
}

impl Source for Changes {
    async fn next(&mut self, context: &Context) -> Result<Bytes, Error> {
        let keep_alive_at = Instant::now() + KEEP_ALIVE_INTERVAL;
        while Instant::now() < keep_alive_at {
            let read = self.read;
            match self.encode_next_page(context).await {
                Ok(events) if events.is_empty() => {}
                Err(error) if error.is_overload() => {
                    self.watcher.seek(self.page_start);
                    self.read = read;
                    sleep(OVERLOAD_PAUSE).await;
                }
                result => return result,
            }
        }
        // The ID advances, so an idle watch can resume after a compaction.
        let id = if self.is_skipping() { self.start } else { self.read };
        Ok(format!(": keep-alive\nid: {id}\n\n").into())
    }
}

impl Changes {
    /// Whether the client already has everything that the watcher has read.
    fn is_skipping(&self) -> bool {
        self.read.revision == self.start.revision && self.read.received <= self.start.received
    }

    fn advance_to(&mut self, revision: Revision) {
        if revision > self.read.revision {
            self.read = EventId::before(revision);
        }
    }

    /// Returns a page that does not end between a change and its previous version.
    async fn next_page(
        &mut self,
        context: &Context,
    ) -> Result<(WatchPage, Option<OwnedSemaphorePermit>), Error> {
        self.page_start = self.watcher.position();
        let mut page = self.watcher.next_page().await??;
        // The revisions before the first change may be compacted before a second read.
        let first = first_revision(&page.items).map(HistoryPosition::start_of);
        self.page_start = first.into_iter().fold(self.page_start, HistoryPosition::max);
        let is_small = size_of_versions(page.items.iter().map(version_of)) <= SMALL_PAGE_BYTES_MAX;
        if is_small && !page.items.last().is_some_and(is_previous) {
            return Ok((page, None));
        }
        let permits = Arc::clone(&context.call.shared::<LargePages>().0);
        let mut permit = Arc::clone(&permits).try_acquire_owned().ok();
        if permit.is_none() {
            drop(page);
            permit = permits.acquire_owned().await.ok();
            self.watcher.seek(self.page_start);
            page = self.watcher.next_page().await??;
        }
        if let [WatchItem::Previous(_)] = page.items.as_slice() {
            let WatchPage { next, items } = self.watcher.next_page().await??;
            page.items.extend(items);
            page.next = next;
        }
        if page.items.pop_if(|last| is_previous(last)).is_some() {
            page.next.offset = page.next.offset.saturating_sub(1);
            self.watcher.seek(page.next);
        }
        Ok((page, permit))
    }

    async fn encode_next_page(&mut self, context: &Context) -> Result<Bytes, Error> {
        let (page, permit) = self.next_page(context).await?;
        let versions = || page.items.iter().map(version_of);
        let reservation = permit.is_none().then(|| reserve_versions(&context.worker, versions()));
        let _reservation = reservation.transpose()?;
        context.worker.pacer.pace(size_of_versions(versions())).await;

        let (mut output, mut previous) = (Output::new(&context.worker), None);
        let mut items = page.items.iter();
        while let Some(item) = items.next() {
            let WatchItem::Change(version, minute) = item else {
                previous = Some(version_of(item));
                continue;
            };
            let (revision, previous) = (version.state.mod_revision, previous.take());
            self.advance_to(revision);
            self.read.received += 1;
            if self.is_skipping() {
                continue;
            }
            // The last event of a revision gets an ID that needs nothing of that revision.
            if first_revision(items.as_slice()).unwrap_or(page.next.revision) > revision {
                self.advance_to(Revision(revision.0 + 1));
            }
            let mut event = json::change(borrowed(version), *minute);
            if self.wants_previous {
                let entry = previous.map(|it| json::entry(borrowed(it), Content::KeysAndValues));
                event.insert("prev".to_owned(), entry.into());
            }
            output.text(&format!("id: {}\ndata: ", self.read));
            output.object(event).await?;
            output.text("\n\n");
        }
        self.advance_to(page.next.revision);
        output.finish()
    }
}

/// The revision of the first change among these items.
fn first_revision(items: &[WatchItem]) -> Option<Revision> {
    items.iter().find(|item| !is_previous(item)).map(|item| version_of(item).state.mod_revision)
}

fn is_previous(item: &WatchItem) -> bool {
    matches!(item, WatchItem::Previous(_))
}

fn version_of(item: &WatchItem) -> &KeyVersion {
    let (WatchItem::Previous(version) | WatchItem::Change(version, _)) = item;
    version
}
