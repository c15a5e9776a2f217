//! The task that serves the streams and long polls of one worker.
//!
//! It works in rounds, each on one view. A long round is followed by a pause, so that under load
//! each response carries more events and writes keep their rate.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::sleep;

use super::page::{PageReader, PageValues};
use super::poll::{PageCache, PageRequest, Polls, Served, Subscriber, Subscription, watcher_bytes};
use super::registry::{Client, EARLIER_VIEW_AGE_MAX, Need, Registry};
use crate::frontend::handle::Handle;
use crate::frontend::limits::{MemoryBudget, Reservation};
use crate::frontend::views::release;
use crate::service::ServiceError;
use crate::store::View;

/// The hub yields to the other tasks of its thread after this time. It also limits a stream's turn.
const SLICE_MAX: Duration = Duration::from_millis(2);

/// The number of pages whose stored values are loaded for one client in one round. The other
/// clients wait meanwhile.
const LOADS_PER_ROUND_MAX: u32 = 16;

/// After a round in which streams got more pages than this, revisions share their responses. A
/// response costs the server and the client several times as much as one more event in it.
const UNCROWDED_WATCHES_MAX: u32 = 32;

/// The pause that streams require: for each stream or watch that was served, and at most.
const STREAM_PAUSE: Duration = Duration::from_micros(60);
const STREAM_PAUSE_MAX: Duration = Duration::from_millis(20);

/// While events are too rare to share a response, the full pause would only delay them.
const UNBATCHED_PAUSE_DIVISOR: u32 = 3;

/// The pause that long polls require: for each page, which also costs a request, and at most.
const POLL_PAUSE: Duration = Duration::from_micros(100);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(40);

/// For a long poll that got no page, the pause is this multiple of the time spent searching.
const PAUSE_PER_SEARCH_TIME: u32 = 4;

/// Timers have a resolution of one millisecond. Shorter pauses add up until they reach it.
const PAUSE_MIN: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(in crate::frontend) struct WatchHub {
    handle: Handle,
    polls: RefCell<Polls>,
}

impl WatchHub {
    pub(in crate::frontend) fn new(handle: Handle) -> WatchHub {
        WatchHub { handle, polls: RefCell::default() }
    }

    /// Adds a long poll. It gets one page or one error, unless it is gone by then.
    pub(in crate::frontend) fn add(
        &self,
        request: PageRequest,
        subscriber: Box<dyn Subscriber>,
        memory: Reservation,
    ) {
        let key = self.polls.borrow_mut().insert(request, subscriber, memory);
        self.update(|registry| registry.due.push_back(Client::Poll(key)));
    }

    /// Adds the long polls that tasks send through a handle.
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

    /// Serves clients forever. `flush` writes the pages that subscribers have queued.
    pub(in crate::frontend) async fn run(&self, flush: impl Fn()) {
        let (mut next_round, mut is_crowded) = (Instant::now(), false);
        loop {
            let pause = match self.next_view().await {
                Ok(view) => {
                    let began = Instant::now();
                    let pause = self.round(&view, &mut is_crowded, &flush).await;
                    release(view, began.elapsed());
                    pause
                }
                Err(error) => {
                    self.update(|registry| registry.end_all(&error));
                    self.polls.borrow_mut().fail_all(&error, self.handle.watches());
                    flush();
                    Duration::ZERO
                }
            };
            let now = Instant::now();
            next_round = next_round.max(now) + pause;
            if next_round >= now + PAUSE_MIN {
                sleep(next_round - now).await;
            }
        }
    }

    /// Waits until a round is due, and returns its view.
    async fn next_view(&self) -> Result<Arc<View>, ServiceError> {
        loop {
            let has_work = self.handle.watches().has_work.notified();
            if self.update(|registry| registry.remove_ended(Instant::now() + SLICE_MAX)) {
                yield_now().await;
            }
            for view in self.update(Registry::take_unused_views) {
                release(view, EARLIER_VIEW_AGE_MAX);
            }
            match self.update(Registry::next_need) {
                Need::Nothing => has_work.await,
                Need::Round => return self.handle.current_view().await,
                Need::Revision(revision, timeout) => tokio::select! {
                    biased;
                    view = self.handle.view_at_least(revision, timeout) => return view,
                    () = has_work => {}
                },
            }
        }
    }

    /// Gives a turn to each client that has work, and returns the pause to follow. `is_crowded` is
    /// passed from one round to the next.
    async fn round(&self, view: &View, is_crowded: &mut bool, flush: &impl Fn()) -> Duration {
        let mut slice_end = Instant::now() + SLICE_MAX;
        // Collecting the changed keys takes too long for the lock, which the event loop also takes.
        let recent = view.watch_reader(self.update(|registry| registry.next_revision));
        let (turns, mut reader) = self.update(|registry| registry.begin_round(view, recent));
        reader.is_crowded = *is_crowded;
        let (mut pages, mut stream_turns, mut poll_pause) = (PageCache::new(), 0, Duration::ZERO);
        for _ in 0..turns {
            let mut now = Instant::now();
            if now >= slice_end {
                flush();
                pages.clear();
                yield_now().await;
                now = Instant::now();
                slice_end = now + SLICE_MAX;
            }
            let Some(client) = self.update(|registry| registry.due.pop_front()) else { break };
            stream_turns += u32::from(matches!(client, Client::Stream(_)));
            for loads in 0.. {
                match client {
                    Client::Stream(key) => {
                        self.update(|it| it.take_turn(key, &mut reader, now + SLICE_MAX));
                    }
                    Client::Poll(key) => {
                        let (mut polls, registry) =
                            (self.polls.borrow_mut(), self.handle.watches());
                        poll_pause += match polls.take_turn(key, registry, &mut reader, &mut pages)
                        {
                            Served::Delivered => POLL_PAUSE,
                            Served::StillWaits => now.elapsed() * PAUSE_PER_SEARCH_TIME,
                        };
                    }
                }
                let PageValues { wanted, .. } = std::mem::take(&mut reader.values);
                let Some(wanted) = wanted.filter(|_| loads < LOADS_PER_ROUND_MAX) else { break };
                if !self.update(|registry| registry.dequeue(client)) {
                    break;
                }
                flush();
                reader.values.loaded = self.handle.load(wanted).await;
                now = Instant::now();
            }
        }
        flush();
        *is_crowded = reader.served > UNCROWDED_WATCHES_MAX;
        stream_pause(&reader, stream_turns).max(poll_pause.min(POLL_PAUSE_MAX))
    }

    fn update<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        self.handle.watches().update(change)
    }
}

/// The pause that streams require after a round in which they have had this many turns.
fn stream_pause(reader: &PageReader<'_>, turns: u32) -> Duration {
    if !reader.can_read() {
        return STREAM_PAUSE_MAX;
    }
    // Without a new revision, a turn that gets no page has only responded to a request.
    let searches = if reader.first_unseen <= reader.view.revision() { turns } else { 0 };
    let pause = STREAM_PAUSE.saturating_mul(reader.served.max(searches)).min(STREAM_PAUSE_MAX);
    if reader.has_batched { pause } else { pause / UNBATCHED_PAUSE_DIVISOR }
}
