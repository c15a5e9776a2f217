//! All streams of one worker, and which of them have work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use slab::Slab;

use super::message::Command;
use super::page::{EventFormat, PageMemory, PageReader};
use super::state::{Stream, Turn};
use super::watch_index::WatchIndex;
use crate::metrics::WatchMetrics;
use crate::service::{Caller, ErrorKind, ServiceError};
use crate::store::auth::Auth;
use crate::store::{Revision, View};

/// When the memory for pages is exhausted, streams end that were not read for this time.
const UNREAD_MAX: Duration = Duration::from_secs(1);

/// How many views from before compactions are kept at most, and for how long.
const EARLIER_VIEWS_MAX: usize = 16;
pub(super) const EARLIER_VIEW_AGE_MAX: Duration = Duration::from_secs(3);

/// Invariants: an idle watch has no event before `next_revision`, and a stream that has work is in
/// `due` unless it is taking its turn.
#[derive(Debug, Default)]
pub(super) struct Registry {
    streams: Slab<Stream>,
    index: WatchIndex,
    due: VecDeque<usize>,
    /// The streams that have ended and may still have watches.
    ended: Vec<usize>,
    /// The number of the latest round whose view was requested.
    round: u64,
    /// The first revision that the latest round has not seen.
    next_revision: Revision,
    /// The store before recent compactions, oldest first, and since when each view is kept.
    earlier_views: VecDeque<(Instant, Arc<View>)>,
    page_memory: PageMemory,
    sent_events: u64,
    /// The users and roles of the latest round in which auth was enabled.
    auth: Option<Arc<Auth>>,
}

/// What the hub waits for.
pub(super) enum Need {
    Nothing,
    /// The current view.
    Round,
    /// A view that has this revision.
    Revision(Revision),
}

impl Registry {
    pub(super) fn open(&mut self, caller: Caller, format: &'static EventFormat) -> usize {
        self.streams.insert(Stream::new(caller, format))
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

    pub(super) fn measure(&self, total: &mut WatchMetrics) {
        total.sent_events += self.sent_events;
        let open = self.streams.iter().filter(|(_, stream)| stream.error.is_none());
        open.for_each(|(_, stream)| stream.measure(total));
    }

    pub(super) fn close(&mut self, key: usize) {
        let Some(stream) = self.stream(key) else { return };
        stream.is_closed = true;
        self.end(key, ServiceError::shutting_down());
    }

    /// Whether the hub has something to do that does not wait for a write.
    pub(super) fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.ended.is_empty()
    }

    /// Keeps the store from before a compaction, for the watches that have not read all of it.
    pub(super) fn keep_earlier_view(&mut self, view: &Arc<View>) {
        if !self.index.is_empty() && self.earlier_views.len() < EARLIER_VIEWS_MAX {
            self.earlier_views.push_back((Instant::now(), Arc::clone(view)));
        }
    }

    /// Takes the earlier views that are too old, or that no watch needs.
    pub(super) fn take_unused_views(&mut self) -> Vec<Arc<View>> {
        if self.earlier_views.is_empty() {
            return Vec::new();
        }
        let is_behind = self.streams.iter().any(|(_, stream)| stream.is_behind());
        let unused = self.earlier_views.iter().take_while(|(since, view)| {
            let was_read = !is_behind && view.revision() < self.next_revision;
            was_read || self.index.is_empty() || since.elapsed() >= EARLIER_VIEW_AGE_MAX
        });
        let count = unused.count();
        self.earlier_views.drain(..count).map(|(_, view)| view).collect()
    }

    /// Starts the next round, whose view the hub is about to request.
    pub(super) fn next_need(&mut self) -> Need {
        self.round += 1;
        match (self.due.is_empty(), self.index.is_empty()) {
            (false, _) => Need::Round,
            (true, false) => Need::Revision(self.next_revision),
            (true, true) => Need::Nothing,
        }
    }

    /// Wakes the watches whose keys have changed. Returns the number of turns in this round, and
    /// what a [`PageReader`] needs in addition to `view`.
    pub(super) fn begin_round(&mut self, view: &View) -> (usize, Vec<Arc<View>>, PageMemory) {
        let first = std::mem::replace(&mut self.next_revision, Revision(view.revision().0 + 1));
        if first < self.next_revision && !self.index.is_empty() {
            for (key, id) in self.index.touched(view, first) {
                self.stream(key).into_iter().for_each(|stream| stream.wake(id, first));
                self.schedule(key);
            }
        }
        if view.auth().is_enabled() {
            self.observe_auth(view.auth());
        }
        if self.page_memory.is_exhausted() {
            self.end_unread_streams();
        }
        let earlier = self.earlier_views.iter().map(|(_, view)| Arc::clone(view)).collect();
        (self.due.len(), earlier, self.page_memory.clone())
    }

    /// Gives the next stream its turn, which ends at `until`.
    pub(super) fn take_turn(&mut self, reader: &mut PageReader<'_>, until: Instant) {
        let Some(key) = self.due.pop_front() else { return };
        let Some(stream) = self.streams.get_mut(key) else { return };
        stream.is_due = false;
        let mut turn = Turn { key, round: self.round, reader, index: &mut self.index, until };
        match stream.take_turn(&mut turn) {
            Ok(()) => self.schedule(key),
            Err(error) => self.end(key, error),
        }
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

    /// Ends all streams.
    pub(super) fn end_all(&mut self, error: &ServiceError) {
        let keys: Vec<usize> = self.streams.iter().map(|(key, _)| key).collect();
        keys.into_iter().for_each(|key| self.end(key, error.clone()));
        self.due.clear();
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
            self.due.push_back(key);
        }
    }
}
