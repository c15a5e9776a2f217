//! The task that serves the watchers of one worker.
//!
//! It works in rounds, each on one view. A long round is followed by a pause, so that under load
//! watchers get larger pages and writes keep their rate.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::task::yield_now;
use tokio::time::sleep;

use super::subscription::{PageRequest, Subscriber, Subscription, watcher_bytes};
use super::watchers::{PageCache, Served, Watchers};
use crate::frontend::handle::Handle;
use crate::frontend::limits::{MemoryBudget, Reservation};
use crate::frontend::views::release;
use crate::service::ServiceError;
use crate::store::View;

/// A round yields to the other tasks of its thread after this time.
const SLICE_MAX: Duration = Duration::from_millis(2);

/// The pause after a round: for each page that it delivered, and at most.
const PAUSE_PER_PAGE: Duration = Duration::from_micros(100);
const PAUSE_MAX: Duration = Duration::from_millis(40);

/// For a watcher that got no page, the pause is this multiple of the time spent searching.
const PAUSE_PER_SEARCH_TIME: u32 = 4;

/// Timers have a resolution of one millisecond. Shorter pauses add up until they reach it.
const PAUSE_MIN: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(in crate::frontend) struct WatchHub {
    handle: Handle,
    watchers: RefCell<Watchers>,
    added: Notify,
}

impl WatchHub {
    pub(in crate::frontend) fn new(handle: Handle) -> WatchHub {
        WatchHub { handle, watchers: RefCell::default(), added: Notify::new() }
    }

    /// Adds a watcher. It gets one page or one error, unless it is gone by then.
    pub(in crate::frontend) fn add(
        &self,
        request: PageRequest,
        subscriber: Box<dyn Subscriber>,
        memory: Reservation,
    ) {
        self.watchers.borrow_mut().add(request, subscriber, memory);
        self.added.notify_waiters();
    }

    /// Adds the watchers that tasks send through a handle.
    pub(in crate::frontend) async fn accept(
        self: Rc<Self>,
        mut subscriptions: mpsc::Receiver<Subscription>,
        budget: Rc<MemoryBudget>,
    ) {
        while let Some(Subscription { request, subscriber }) = subscriptions.recv().await {
            match budget.reserve(watcher_bytes(&request.filter)) {
                Ok(memory) => self.add(request, subscriber, memory),
                Err(error) => subscriber.deliver(Err(&error)),
            }
        }
    }

    /// Serves watchers forever. `flush` writes the pages that subscribers have queued.
    pub(in crate::frontend) async fn run(&self, flush: impl Fn()) {
        let mut next_round = Duration::ZERO;
        loop {
            let pause = match self.next_view().await {
                Ok(view) => {
                    let began = self.handle.now();
                    let pause = self.round(&view, &flush).await;
                    release(view, self.handle.now().saturating_sub(began));
                    pause
                }
                Err(error) => {
                    self.watchers.borrow_mut().fail_all(&error);
                    flush();
                    Duration::ZERO
                }
            };
            let now = self.handle.now();
            next_round = next_round.max(now) + pause;
            if next_round >= now + PAUSE_MIN {
                sleep(next_round - now).await;
            }
        }
    }

    /// Waits until a round is due, and returns its view.
    async fn next_view(&self) -> Result<Arc<View>, ServiceError> {
        loop {
            let added = self.added.notified();
            if self.watchers.borrow().has_runnable() {
                return self.handle.current_view().await;
            }
            if self.watchers.borrow().is_empty() {
                added.await;
                continue;
            }
            let now = self.handle.now();
            let (revision, at) = {
                let watchers = self.watchers.borrow();
                (watchers.next_revision(), watchers.next_round_at(now))
            };
            tokio::select! {
                biased;
                view = self.handle.view_at_least(revision, at.saturating_sub(now)) => return view,
                () = added => {}
            }
        }
    }

    /// Serves each watcher that may have something to receive, and returns the pause to follow.
    async fn round(&self, view: &View, flush: &impl Fn()) -> Duration {
        let reader = view.watch_reader(self.watchers.borrow().next_revision());
        let mut now = self.handle.now();
        let size = self.watchers.borrow_mut().begin_round(&reader, now);
        let (mut pages, mut slice_end) = (PageCache::new(), now + SLICE_MAX);
        let mut pause = Duration::ZERO;
        for _ in 0..size {
            if now >= slice_end {
                flush();
                pages.clear();
                yield_now().await;
                now = self.handle.now();
                slice_end = now + SLICE_MAX;
            }
            let served = self.watchers.borrow_mut().serve_next(view, &reader, &mut pages, now);
            let begun = std::mem::replace(&mut now, self.handle.now());
            pause += match served {
                Served::Delivered => PAUSE_PER_PAGE,
                Served::StillWaits => now.saturating_sub(begun) * PAUSE_PER_SEARCH_TIME,
            };
        }
        flush();
        pause.min(PAUSE_MAX)
    }
}
