//! The streams and the watches of one worker, and which of its clients have work.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use slab::Slab;
use tokio::sync::Notify;

use super::message::Command;
use super::page::{PageMemory, PageReader};
use super::stream_state::{Stream, Turn};
use super::watch_index::{Owner, WatchIndex};
use crate::metrics::WatchMetrics;
use crate::service::{ErrorKind, ServiceError};
use crate::store::auth::Auth;
use crate::store::watch::WatchFilter;
use crate::store::{Revision, View, WatchReader};

/// When the memory for pages is exhausted, streams end that were not read for this time.
const UNREAD_MAX: Duration = Duration::from_secs(1);

/// A wait for a write is renewed after this time, which fails on a server that was removed.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How often a long poll whose client does not read is looked at.
const BLOCKED_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How many views from before compactions are kept at most, and for how long.
const EARLIER_VIEWS_MAX: usize = 16;
pub(super) const EARLIER_VIEW_AGE_MAX: Duration = Duration::from_secs(3);

/// What the hub of a worker shares with the front ends of its streams, on any thread.
#[derive(Debug, Default)]
pub(in crate::frontend) struct SharedRegistry {
    registry: Mutex<Registry>,
    pub(super) has_work: Notify,
}

/// Invariants:
/// - an idle watch has no event before `next_revision`;
/// - unless it is taking its turn, a stream that has work is in `due`, and a long poll is in
///   exactly one of `due`, `blocked_polls` and `idle_polls`.
#[derive(Debug, Default)]
pub(super) struct Registry {
    streams: Slab<Stream>,
    pub(super) index: WatchIndex,
    pub(super) due: VecDeque<Client>,
    /// The long polls whose clients must first read earlier responses. Every round checks them.
    pub(super) blocked_polls: Vec<usize>,
    /// The long polls that wait in the index, by the end of their wait.
    idle_polls: BTreeSet<(Instant, usize)>,
    /// The streams that have ended and may still have watches.
    ended: Vec<usize>,
    /// The number of the latest round whose view was requested.
    round: u64,
    /// The first revision that the latest round has not seen.
    pub(super) next_revision: Revision,
    /// The store before recent compactions, oldest first, and since when each view is kept.
    earlier_views: VecDeque<(Instant, Arc<View>)>,
    page_memory: PageMemory,
    sent_events: u64,
    /// The users and roles of the latest round in which auth was enabled.
    auth: Option<Arc<Auth>>,
}

/// The key of a stream or of a long poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Stream(usize),
    Poll(usize),
}

/// What the hub waits for.
pub(super) enum Need {
    Nothing,
    /// The current view.
    Round,
    /// A view that has this revision, or any view after this time.
    Revision(Revision, Duration),
}

impl SharedRegistry {
    /// Keeps the store from just before a compaction, for the streams that have not read all of it.
    pub(in crate::frontend) fn before_compaction(&self, view: &Arc<View>) {
        self.update(|Registry { index, earlier_views, .. }| {
            if index.has_streams() && earlier_views.len() < EARLIER_VIEWS_MAX {
                earlier_views.push_back((Instant::now(), Arc::clone(view)));
            }
        });
    }

    /// Adds the streams of this worker to `total`.
    pub(in crate::frontend) fn measure(&self, total: &mut WatchMetrics) {
        self.update(|registry| {
            total.sent_events += registry.sent_events;
            let open = registry.streams.iter().filter(|(_, stream)| stream.error.is_none());
            open.for_each(|(_, stream)| stream.measure(total));
        });
    }

    /// Changes the registry, and wakes the hub if that gives it work.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Registry) -> T) -> T {
        let mut registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        let had_work = registry.has_work();
        let result = change(&mut registry);
        if !had_work && registry.has_work() {
            self.has_work.notify_waiters();
        }
        result
    }
}

impl Registry {
    pub(super) fn open(&mut self, stream: Stream) -> usize {
        self.streams.insert(stream)
    }

    pub(super) fn stream(&mut self, key: usize) -> Option<&mut Stream> {
        self.streams.get_mut(key)
    }

    pub(super) fn send(&mut self, key: usize, command: Command) {
        let round = self.round + 1;
        self.stream(key).into_iter().for_each(|stream| stream.queue(round, command.clone()));
        self.schedule(key);
    }

    pub(super) fn pop(&mut self, key: usize) {
        self.sent_events += self.stream(key).map_or(0, Stream::pop);
        self.schedule(key);
    }

    pub(super) fn close(&mut self, key: usize) {
        let Some(stream) = self.stream(key) else { return };
        stream.is_closed = true;
        self.end(key, ServiceError::shutting_down());
    }

    /// Lets a long poll wait for an event or for `until`. Returns its slot in the index.
    pub(super) fn park_poll(&mut self, key: usize, filter: &WatchFilter, until: Instant) -> usize {
        self.idle_polls.insert((until, key));
        self.index.insert(filter, Owner::Poll(key, until))
    }

    /// Whether the hub has something to do that does not wait for a write.
    fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.ended.is_empty()
    }

    /// Takes the earlier views that are too old, or that no watch needs.
    pub(super) fn take_unused_views(&mut self) -> Vec<Arc<View>> {
        if self.earlier_views.is_empty() {
            return Vec::new();
        }
        let is_behind = self.streams.iter().any(|(_, stream)| stream.is_behind());
        let unused = self.earlier_views.iter().take_while(|(since, view)| {
            let was_read = !is_behind && view.revision() < self.next_revision;
            was_read || !self.index.has_streams() || since.elapsed() >= EARLIER_VIEW_AGE_MAX
        });
        let count = unused.count();
        self.earlier_views.drain(..count).map(|(_, view)| view).collect()
    }

    /// Starts the next round, whose view the hub is about to request.
    pub(super) fn next_need(&mut self) -> Need {
        self.round += 1;
        if self.has_work() {
            return Need::Round;
        }
        let wait_max = match (self.blocked_polls.is_empty(), self.index.is_empty()) {
            (true, true) => return Need::Nothing,
            (true, false) => WAIT_MAX,
            (false, _) => BLOCKED_POLL_INTERVAL,
        };
        let idle = self.idle_polls.first().map(|it| it.0.saturating_duration_since(Instant::now()));
        Need::Revision(self.next_revision, idle.map_or(wait_max, |idle| idle.min(wait_max)))
    }

    /// Wakes the watches whose keys have changed or whose wait is over. Returns the number of turns
    /// in this round, and the reader of its pages. `recent` has the changes from `next_revision`
    /// on.
    pub(super) fn begin_round<'v>(
        &mut self,
        view: &'v View,
        recent: WatchReader<'v>,
    ) -> (usize, PageReader<'v>) {
        let first = std::mem::replace(&mut self.next_revision, Revision(view.revision().0 + 1));
        let earlier = self.earlier_views.iter().map(|(_, view)| Arc::clone(view)).collect();
        let reader = PageReader::new(view, (first, recent), earlier, self.page_memory.clone());
        if first < self.next_revision {
            self.index.touched(&reader.recent).into_iter().for_each(|it| self.wake(it, first));
        }
        let now = Instant::now();
        while let Some(&(until, key)) = self.idle_polls.first().filter(|(until, _)| *until <= now) {
            self.wake(Owner::Poll(key, until), first);
        }
        self.due.extend(self.blocked_polls.drain(..).map(Client::Poll));
        if view.auth().is_enabled() {
            self.observe_auth(view.auth());
        }
        if self.page_memory.is_exhausted() {
            self.end_unread_streams();
        }
        (self.due.len(), reader)
    }

    /// Gives a stream its turn, which ends at `until`.
    pub(super) fn take_turn(&mut self, key: usize, reader: &mut PageReader<'_>, until: Instant) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        stream.is_due = false;
        let mut turn = Turn { key, round: self.round, reader, index: &mut self.index, until };
        match stream.take_turn(&mut turn) {
            Ok(()) => self.schedule(key),
            Err(error) => self.end(key, error),
        }
    }

    /// Takes a client out of the queue, so that it can have a turn out of order. Returns false if
    /// it has no work.
    pub(super) fn dequeue(&mut self, client: Client) -> bool {
        let position = self.due.iter().rposition(|due| *due == client);
        position.and_then(|position| self.due.remove(position)).is_some()
    }

    /// Removes the watches of ended streams until `until`. Returns whether any remain.
    pub(super) fn remove_ended(&mut self, until: Instant) -> bool {
        while let Some(&key) = self.ended.last() {
            if let Some(stream) = self.streams.get_mut(key).filter(|it| it.error.is_some()) {
                while stream.remove_one(&mut self.index) {
                    if Instant::now() >= until {
                        return true;
                    }
                }
                if stream.is_closed {
                    self.streams.remove(key);
                }
            }
            self.ended.pop();
        }
        false
    }

    /// Ends all streams, and unschedules all long polls.
    pub(super) fn end_all(&mut self, error: &ServiceError) {
        let keys: Vec<usize> = self.streams.iter().map(|(key, _)| key).collect();
        keys.into_iter().for_each(|key| self.end(key, error.clone()));
        (self.due, self.blocked_polls, self.idle_polls) = Default::default();
    }

    /// Schedules a watch that has no event before `revision`.
    fn wake(&mut self, owner: Owner, revision: Revision) {
        match owner {
            Owner::Stream(key, id) => {
                self.stream(key).into_iter().for_each(|stream| stream.wake(id, revision));
                self.schedule(key);
            }
            Owner::Poll(key, until) => {
                let was_idle = self.idle_polls.remove(&(until, key));
                self.due.extend(was_idle.then_some(Client::Poll(key)));
            }
        }
    }

    /// Gives every stream a turn after a change, so that a revocation ends idle watches too.
    fn observe_auth(&mut self, auth: &Arc<Auth>) {
        if self.auth.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, auth)) {
            return;
        }
        self.auth = Some(Arc::clone(auth));
        for key in self.streams.iter().map(|(key, _)| key).collect::<Vec<usize>>() {
            self.stream(key).into_iter().for_each(Stream::on_auth_changed);
            self.schedule(key);
        }
    }

    fn end_unread_streams(&mut self) {
        let unread = self.streams.iter().filter(|(_, stream)| stream.unread_for() >= UNREAD_MAX);
        for key in unread.map(|(key, _)| key).collect::<Vec<usize>>() {
            let message = "the client does not read its watch events, and the server needs the \
                           memory; resume the watch";
            self.end(key, ServiceError::not_applied(ErrorKind::NotReady, message));
        }
    }

    fn end(&mut self, key: usize, error: ServiceError) {
        self.stream(key).into_iter().for_each(|stream| stream.end(error.clone()));
        self.ended.push(key);
    }

    fn schedule(&mut self, key: usize) {
        if let Some(stream) = self.streams.get_mut(key).filter(|it| !it.is_due && it.has_work()) {
            stream.is_due = true;
            self.due.push_back(Client::Stream(key));
        }
    }
}
