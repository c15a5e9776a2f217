//! Long polls: a request for one page of a watch, and its turn in a round.
//!
//! The client stores the position of its watch, so a slow watcher uses no resources on the server.
//! Earlier events, new events and a resumption all use the same request, so no event is lost
//! between them. The cost is one request for each page.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::slice;
use std::time::{Duration, Instant};

use bytes::Bytes;
use slab::Slab;

use super::page::{PageError, PageReader};
use super::registry::{Client, SharedRegistry};
use crate::frontend::limits::Reservation;
use crate::service::{Caller, REQUEST_OVERHEAD_BYTES, ServiceError};
use crate::store::auth::Need;
use crate::store::watch::{WatchFilter, WatchPage};
use crate::store::{HistoryPosition, PageBudget, Rejection, Revision};

/// A watcher without events gets an empty page after this time at the latest. It then makes a
/// linearizable read, which fails on a server that is partitioned or removed.
pub(in crate::frontend) const WAIT_MAX: Duration = Duration::from_secs(2);

/// Which page a watcher waits for.
#[derive(Debug)]
pub(in crate::frontend) struct PageRequest {
    pub(in crate::frontend) caller: Caller,
    /// The log index at which the caller was last authorized. An earlier view may lack its login
    /// or its permission.
    pub(in crate::frontend) authorized_at: u64,
    pub(in crate::frontend) filter: WatchFilter,
    pub(in crate::frontend) from: HistoryPosition,
    /// The page must be read from this revision of the store or a later one.
    pub(in crate::frontend) revision_min: Revision,
    /// When the watcher gets a page even if it is empty.
    pub(in crate::frontend) until: Instant,
}

/// The memory that a waiting watcher is assumed to use.
pub(in crate::frontend) fn watcher_bytes(filter: &WatchFilter) -> u64 {
    REQUEST_OVERHEAD_BYTES + (size_of::<WatchFilter>() + filter.keys.bytes()) as u64
}

/// A page that all watchers with the same filter and position share.
#[derive(Debug)]
pub(in crate::frontend) struct SharedPage {
    pub(in crate::frontend) page: Result<WatchPage, Rejection>,
    /// The page in the binary protocol, once a subscriber has encoded it.
    pub(in crate::frontend) native: Option<Bytes>,
}

/// Whether a subscriber can take a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Readiness {
    Ready,
    /// Its client must first read earlier responses.
    Blocked,
    Gone,
}

/// The receiver of one page.
pub(in crate::frontend) trait Subscriber: Debug {
    fn readiness(&self) -> Readiness;

    fn deliver(self: Box<Self>, page: Result<&mut SharedPage, &ServiceError>);
}

/// A request for a page from a task, which may run on another thread.
#[derive(Debug)]
pub(in crate::frontend) struct Subscription {
    pub(in crate::frontend) request: PageRequest,
    pub(in crate::frontend) subscriber: Box<dyn Subscriber + Send>,
}

/// The pages that were read in one slice of a round.
pub(super) type PageCache = BTreeMap<(HistoryPosition, WatchFilter), SharedPage>;

#[derive(Debug)]
struct LongPoll {
    request: PageRequest,
    subscriber: Box<dyn Subscriber>,
    /// Its key in the index, from when it becomes idle until its next turn.
    slot: Option<usize>,
    _memory: Reservation,
}

/// The long polls of a hub. The registry has only their keys, because their connections must stay
/// on the worker's thread.
#[derive(Debug, Default)]
pub(super) struct Polls(Slab<LongPoll>);

/// What became of a long poll in its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Served {
    Delivered,
    StillWaits,
}

impl Polls {
    pub(super) fn insert(
        &mut self,
        request: PageRequest,
        subscriber: Box<dyn Subscriber>,
        memory: Reservation,
    ) -> usize {
        self.0.insert(LongPoll { request, subscriber, slot: None, _memory: memory })
    }

    /// Reads a page, and delivers it unless it is empty and the client still waits.
    pub(super) fn take_turn(
        &mut self,
        key: usize,
        registry: &SharedRegistry,
        PageReader { view, first_unseen, recent, values, .. }: &mut PageReader<'_>,
        pages: &mut PageCache,
    ) -> Served {
        let Some(LongPoll { request, subscriber, slot, .. }) = self.0.get_mut(key) else {
            return Served::StillWaits;
        };
        if let Some(slot) = slot.take() {
            registry.update(|registry| registry.index.remove(slot, &request.filter));
            // It has skipped only revisions without events, so their compaction does not end it.
            request.from = request.from.max(HistoryPosition::start_of(*first_unseen));
        }
        let requeue = || {
            registry.update(|registry| registry.due.push_back(Client::Poll(key)));
            Served::StillWaits
        };
        match subscriber.readiness() {
            Readiness::Ready if request.revision_min <= view.revision() => {}
            Readiness::Ready => return requeue(),
            Readiness::Blocked => {
                registry.update(|registry| registry.blocked_polls.push(key));
                return Served::StillWaits;
            }
            Readiness::Gone => {
                self.0.remove(key);
                return Served::StillWaits;
            }
        }
        // Long polls share pages, so each is authorized before the cache is searched.
        match view.authorize(&request.caller, Need::Read(slice::from_ref(&request.filter.keys))) {
            Ok(()) => {}
            Err(_) if view.applied() < request.authorized_at => return requeue(),
            Err(error) => return self.deliver(key, Err(&error.into())),
        }
        let wanted = (request.from, request.filter.clone());
        if let Some(page) = pages.get_mut(&wanted) {
            return self.deliver(key, Ok(page));
        }
        match recent.select(&request.filter, request.from, PageBudget::default()) {
            Ok(selected) if selected.is_empty() && Instant::now() < request.until => {
                request.from = selected.next;
                if selected.next < recent.end() {
                    return requeue();
                }
                *slot =
                    Some(registry.update(|it| it.park_poll(key, &request.filter, request.until)));
                Served::StillWaits
            }
            selected => {
                let has_events = selected.as_ref().is_ok_and(|selected| !selected.is_empty());
                let page =
                    match selected.map_err(PageError::Rejected).and_then(|it| values.load(it)) {
                        Ok(loaded) => Ok(loaded.to_watch_page()),
                        Err(PageError::Rejected(rejection)) => Err(rejection),
                        Err(PageError::Loading) => return requeue(),
                        Err(PageError::Failed(error)) => return self.deliver(key, Err(&error)),
                    };
                let mut page = SharedPage { page, native: None };
                self.deliver(key, Ok(&mut page));
                pages.extend(has_events.then_some((wanted, page)));
                Served::Delivered
            }
        }
    }

    /// Ends all long polls with an error.
    pub(super) fn fail_all(&mut self, error: &ServiceError, registry: &SharedRegistry) {
        for LongPoll { request, subscriber, slot, .. } in self.0.drain() {
            if let Some(slot) = slot {
                registry.update(|registry| registry.index.remove(slot, &request.filter));
            }
            subscriber.deliver(Err(error));
        }
    }

    fn deliver(&mut self, key: usize, page: Result<&mut SharedPage, &ServiceError>) -> Served {
        self.0.remove(key).subscriber.deliver(page);
        Served::Delivered
    }
}
