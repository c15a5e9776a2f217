//! One watch of a stream: its position, and how it advances by one page.
//!
//! A client must get a revision in one message, which starts with its length. A revision that does
//! not fit in a page is therefore read twice: first to measure it, and then to send it page by
//! page.

use std::sync::Arc;

use super::message::{Events, Notice, Part, WatchId, WatchOptions};
use super::page::{EventFormat, Page, PageError, PageKey, PageReader};
use crate::service::ErrorKind;
use crate::store::watch::WatchFilter;
use crate::store::{HistoryPosition, Rejection, Revision, View};

/// The first revision that can have events.
const FIRST_CHANGE: Revision = Revision(2);

/// The memory that a watch and its index entry are assumed to use in addition to its keys.
const WATCH_OVERHEAD_BYTES: u64 = 512;

#[derive(Debug)]
pub(super) struct Watch {
    /// Its key in the index.
    pub(super) slot: usize,
    pub(super) options: WatchOptions,
    pub(super) phase: Phase,
    position: HistoryPosition,
    /// The revision that was the compaction point when the watch started at it. etcd cannot read
    /// the state before that revision, and Kubernetes takes a missing previous version as the sign
    /// that its position has expired.
    without_previous: Option<Revision>,
    is_catching_up: bool,
    had_events_since_tick: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// It has no event before the revision at which the next round begins.
    Idle,
    /// It may have events.
    Reading,
    /// It is measuring a large revision, and has found this many bytes.
    Measuring(u64),
    /// It is sending a large revision, and this part is the next one.
    Sending(Part),
    /// Its next events are compacted or lost.
    Compacted,
}

/// The memory that a watch is assumed to use.
pub(super) fn watch_bytes(filter: &WatchFilter) -> u64 {
    WATCH_OVERHEAD_BYTES + filter.keys.bytes() as u64
}

impl Watch {
    /// Also returns the oldest available revision, if the start is compacted.
    pub(super) fn new(slot: usize, options: WatchOptions, view: &View) -> (Self, Option<Revision>) {
        let start = options.start.unwrap_or(Revision(view.revision().0 + 1));
        let first = start.max(FIRST_CHANGE);
        let oldest = match view.check_changes_kept(first) {
            Err(Rejection::Compacted { oldest, .. }) => Some(oldest),
            _ => view.last_compaction().filter(|compaction| start < *compaction),
        };
        let is_catching_up = first <= view.revision();
        let phase = match oldest {
            Some(_) => Phase::Compacted,
            None if is_catching_up => Phase::Reading,
            None => Phase::Idle,
        };
        let watch = Watch {
            slot,
            options,
            phase,
            position: HistoryPosition::start_of(first),
            without_previous: view.last_compaction().filter(|compaction| *compaction == first),
            is_catching_up,
            had_events_since_tick: false,
        };
        (watch, oldest)
    }

    /// Makes an idle watch read from `revision` on. Returns whether it was idle.
    pub(super) fn wake(&mut self, revision: Revision) -> bool {
        let was_idle = self.phase == Phase::Idle;
        if was_idle {
            self.position = self.position.max(HistoryPosition::start_of(revision));
            self.phase = Phase::Reading;
        }
        was_idle
    }

    /// Whether it has started, and has all events up to the revision of the current round.
    pub(super) fn is_up_to_date(&self, revision: Revision) -> bool {
        self.phase == Phase::Idle && self.options.start.is_none_or(|start| start <= revision)
    }

    /// Returns whether it gets a progress notice for this tick.
    pub(super) fn tick(&mut self, revision: Revision) -> bool {
        let had_events = std::mem::take(&mut self.had_events_since_tick);
        self.options.wants_ticks && !had_events && self.is_up_to_date(revision)
    }

    /// Reads one page, and returns the notice that results from it, if any.
    ///
    /// # Errors
    /// A revision was compacted while it was being sent, or the page lacks values.
    pub(super) fn advance(
        &mut self,
        id: WatchId,
        reader: &mut PageReader<'_>,
        format: &EventFormat,
    ) -> Result<Option<Notice>, PageError> {
        let page = match (reader.read(self.page_key(), format), self.phase) {
            (Ok(page), _) => page,
            (Err(PageError::Rejected(_)), Phase::Reading | Phase::Measuring(_))
                if self.without_previous != Some(self.position.revision)
                    && reader.view.check_changes_kept(self.position.revision).is_ok() =>
            {
                // Only the previous versions are compacted, so the revision is read without them.
                self.without_previous = Some(self.position.revision);
                (self.position.offset, self.phase) = (0, Phase::Reading);
                return Ok(None);
            }
            (Err(PageError::Failed(error)), Phase::Reading | Phase::Measuring(_))
                if error.kind == ErrorKind::Internal =>
            {
                // A client would retry a failed stream forever, and its other watches are intact.
                self.phase = Phase::Compacted;
                return Ok(Some(Notice::Failed(id, error)));
            }
            (
                Err(PageError::Rejected(Rejection::Compacted { oldest, .. })),
                Phase::Reading | Phase::Measuring(_),
            ) => {
                self.phase = Phase::Compacted;
                return Ok(Some(Notice::Compacted { id, oldest }));
            }
            (Err(error), _) => return Err(error),
        };
        let revision = reader.view.revision();
        let catching_up_to = self.is_catching_up.then_some(revision);
        let part = if let Phase::Sending(part) = self.phase { Some(part) } else { None };
        let is_for_client = self.pass(&page) && !page.bytes().is_empty();
        if self.phase == Phase::Reading && self.position.revision > revision {
            (self.phase, self.is_catching_up) = (Phase::Idle, false);
        }
        self.had_events_since_tick |= is_for_client;
        reader.served += u32::from(is_for_client);
        let is_crowded = reader.is_crowded;
        let events = || Events { id, page: Arc::clone(&page), catching_up_to, is_crowded, part };
        Ok(is_for_client.then(|| Notice::Events(events())))
    }

    fn page_key(&self) -> PageKey {
        let (from, mut filter) = (self.position, self.options.filter.clone());
        let omits_previous = filter.previous && self.without_previous == Some(from.revision);
        filter.previous &= !omits_previous;
        let is_one_revision = omits_previous || self.phase != Phase::Reading;
        let through = if is_one_revision { from.revision } else { Revision(u64::MAX) };
        PageKey { from, through, filter }
    }

    /// Moves past a page. Returns false if the page was only measured.
    fn pass(&mut self, page: &Page) -> bool {
        let (revision, bytes) = (self.position.revision, page.bytes().len() as u64);
        let ends_revision = page.next.offset == 0;
        self.position = page.next;
        let total = match self.phase {
            Phase::Sending(part) if part.offset + bytes < part.total => {
                self.phase = Phase::Sending(Part { offset: part.offset + bytes, ..part });
                return true;
            }
            Phase::Sending(_) => {
                self.position = HistoryPosition::start_of(Revision(revision.0 + 1));
                self.phase = Phase::Reading;
                return true;
            }
            Phase::Measuring(earlier) => earlier + bytes,
            _ if ends_revision => return true,
            _ => bytes,
        };
        self.phase = match (ends_revision, total) {
            (false, _) => Phase::Measuring(total),
            (true, 0) => Phase::Reading,
            (true, _) => {
                self.position = HistoryPosition::start_of(revision);
                let accepts_fragments = self.options.accepts_fragments;
                Phase::Sending(Part { offset: 0, total, accepts_fragments })
            }
        };
        false
    }
}
