//! The watchers of one hub, and what a round does with each of them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::slice;
use std::time::Duration;

use slab::Slab;

use super::index::KeyIndex;
use super::subscription::{PageRequest, Readiness, SharedPage, Subscriber};
use crate::frontend::limits::Reservation;
use crate::service::ServiceError;
use crate::store::auth::Need;
use crate::store::watch::{WatchFilter, WatchPage};
use crate::store::{HistoryPosition, PageBudget, Revision, View, WatchReader};

/// How often a watcher whose client does not read is looked at.
const BLOCKED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pages that were read in one slice of a round.
pub(super) type PageCache = BTreeMap<(HistoryPosition, WatchFilter), SharedPage>;

#[derive(Debug)]
struct Watcher {
    request: PageRequest,
    subscriber: Box<dyn Subscriber>,
    _memory: Reservation,
}

/// Invariants:
/// - each watcher is in `runnable`, in `blocked`, or *parked* in both `index` and `deadlines`;
/// - a parked watcher has no event from its position up to `next_revision`.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    all: Slab<Watcher>,
    runnable: VecDeque<usize>,
    blocked: Vec<usize>,
    index: KeyIndex,
    deadlines: BTreeSet<(Duration, usize)>,
    /// The first revision that the latest round has not seen.
    next_revision: Revision,
}

/// What became of a watcher in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Served {
    Delivered,
    StillWaits,
}

impl Watchers {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn has_runnable(&self) -> bool {
        !self.runnable.is_empty()
    }

    pub(super) fn next_revision(&self) -> Revision {
        self.next_revision
    }

    pub(super) fn add(
        &mut self,
        request: PageRequest,
        subscriber: Box<dyn Subscriber>,
        memory: Reservation,
    ) {
        self.runnable.push_back(self.all.insert(Watcher { request, subscriber, _memory: memory }));
    }

    /// When a round is due even if nothing is written.
    pub(super) fn next_round_at(&self, now: Duration) -> Duration {
        let poll = (!self.blocked.is_empty()).then(|| now + BLOCKED_POLL_INTERVAL);
        self.deadlines.first().map(|(at, _)| *at).into_iter().chain(poll).min().unwrap_or(now)
    }

    /// Wakes the watchers that may have something to receive, and returns the size of the round.
    /// `reader` must have been made for [`next_revision`](Self::next_revision).
    pub(super) fn begin_round(&mut self, reader: &WatchReader<'_>, now: Duration) -> usize {
        let woken = match reader.recent_keys() {
            Some(changed) => self.index.matching(changed),
            None => self.deadlines.iter().map(|(_, id)| *id).collect(),
        };
        woken.into_iter().for_each(|id| self.wake(id));
        while let Some(&(_, id)) = self.deadlines.first().filter(|(until, _)| *until <= now) {
            self.wake(id);
        }
        self.runnable.extend(self.blocked.drain(..));
        self.next_revision = reader.end().revision;
        self.runnable.len()
    }

    fn wake(&mut self, id: usize) {
        let Some(Watcher { request, .. }) = self.all.get_mut(id) else { return };
        self.index.remove(&request.filter.keys, id);
        self.deadlines.remove(&(request.until, id));
        // It has skipped only revisions without events, so a compaction of those does not end it.
        request.from = request.from.max(HistoryPosition::start_of(self.next_revision));
        self.runnable.push_back(id);
    }

    /// Reads a page for the next watcher of the round. `reader` must belong to `view`.
    pub(super) fn serve_next(
        &mut self,
        view: &View,
        reader: &WatchReader<'_>,
        pages: &mut PageCache,
        now: Duration,
    ) -> Served {
        let Some(id) = self.runnable.pop_front() else { return Served::StillWaits };
        let Some(Watcher { request, subscriber, .. }) = self.all.get_mut(id) else {
            return Served::StillWaits;
        };
        match subscriber.readiness() {
            Readiness::Ready if request.revision_min < reader.end().revision => {}
            Readiness::Ready => return self.requeue(id),
            Readiness::Blocked => {
                self.blocked.push(id);
                return Served::StillWaits;
            }
            Readiness::Gone => {
                self.all.remove(id);
                return Served::StillWaits;
            }
        }
        // Watchers share pages, so each is authorized before the cache is searched.
        match view.authorize(&request.caller, Need::Read(slice::from_ref(&request.filter.keys))) {
            Ok(()) => {}
            Err(_) if view.applied() < request.authorized_at => return self.requeue(id),
            Err(error) => {
                self.all.remove(id).subscriber.deliver(Err(&error.into()));
                return Served::Delivered;
            }
        }
        let wanted = (request.from, request.filter.clone());
        if let Some(page) = pages.get_mut(&wanted) {
            self.all.remove(id).subscriber.deliver(Ok(page));
            return Served::Delivered;
        }
        match reader.page(&request.filter, request.from, PageBudget::default()) {
            Ok(WatchPage { next, items }) if items.is_empty() && now < request.until => {
                request.from = next;
                if next < reader.end() {
                    return self.requeue(id);
                }
                self.index.insert(&request.filter.keys, id);
                self.deadlines.insert((request.until, id));
                Served::StillWaits
            }
            page => {
                let has_events = page.as_ref().is_ok_and(|page| !page.items.is_empty());
                let mut page = SharedPage { page, native: None };
                self.all.remove(id).subscriber.deliver(Ok(&mut page));
                pages.extend(has_events.then_some((wanted, page)));
                Served::Delivered
            }
        }
    }

    /// The watcher continues in the next round.
    fn requeue(&mut self, id: usize) -> Served {
        self.runnable.push_back(id);
        Served::StillWaits
    }

    /// Ends all watchers with an error.
    pub(super) fn fail_all(&mut self, error: &ServiceError) {
        for (_, watcher) in std::mem::take(self).all {
            watcher.subscriber.deliver(Err(error));
        }
    }
}
