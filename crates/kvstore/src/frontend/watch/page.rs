//! Pages of encoded events. In a round, all watches with the same filter, position and format share
//! one page.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::service::ServiceError;
use crate::store::watch::WatchFilter;
use crate::store::{
    EventRef, HistoryPosition, LoadedPage, LoadedValues, Rejection, Revision, SelectedPage,
    Unloaded, View, WatchReader,
};

/// The memory that the pages of one worker may use.
const PAGES_BYTES_MAX: u64 = 128 << 20;

/// The cache of a round is emptied when it reaches this size.
const CACHE_BYTES_MAX: u64 = 16 << 20;

/// How a front end encodes events.
#[derive(Debug)]
pub struct EventFormat {
    /// Distinguishes it from the other formats.
    pub name: &'static str,
    /// Appends one event. The result must not be empty, and must depend only on the event.
    pub append: fn(EventRef<'_>, &mut Vec<u8>),
}

/// Consecutive events of a watch, encoded.
#[derive(Debug)]
pub struct Page {
    bytes: Vec<u8>,
    revisions: Vec<(Revision, Range<usize>)>,
    pub(super) event_count: u64,
    /// Where the next page begins. It is inside a revision only if this page began in that one.
    pub(super) next: HistoryPosition,
    memory: PageMemory,
}

/// The memory that the pages of a worker use.
#[derive(Clone, Debug, Default)]
pub(super) struct PageMemory(Arc<AtomicU64>);

/// Identifies a page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PageKey {
    pub(super) from: HistoryPosition,
    /// The page ends after this revision at the latest.
    pub(super) through: Revision,
    pub(super) filter: WatchFilter,
}

/// Why a client gets no page in this turn.
#[derive(Debug)]
pub(super) enum PageError {
    Rejected(Rejection),
    /// The hub will load the stored values of the page, and repeat the turn.
    Loading,
    /// That has failed.
    Failed(ServiceError),
}

/// The stored values of one page. A turn holds a lock, so it cannot wait for them itself.
#[derive(Debug)]
pub(super) struct PageValues {
    /// What the last turn has lacked.
    pub(super) wanted: Option<Unloaded<LoadedValues>>,
    /// What the hub has loaded for the repeated turn.
    pub(super) loaded: Result<LoadedValues, ServiceError>,
}

/// Reads the pages of one round.
#[derive(Debug)]
pub(super) struct PageReader<'a> {
    pub(super) view: &'a View,
    /// The first revision that the previous round has not seen, and the changes from there on.
    pub(super) first_unseen: Revision,
    pub(super) recent: WatchReader<'a>,
    /// The number of pages with events that watches have got in this round.
    pub(super) served: u32,
    /// Whether one of them has several revisions, so that a pause has saved responses.
    pub(super) has_batched: bool,
    /// Whether `served` was large in the previous round.
    pub(super) is_crowded: bool,
    pub(super) values: PageValues,
    /// The store before recent compactions, oldest first.
    earlier: Vec<Arc<View>>,
    memory: PageMemory,
    cache: BTreeMap<(PageKey, &'static str), Arc<Page>>,
    cache_bytes: u64,
}

impl Page {
    /// The events.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Each revision that has events, with their place in [`bytes`](Self::bytes).
    #[must_use]
    pub fn revisions(&self) -> &[(Revision, Range<usize>)] {
        &self.revisions
    }

    fn encode<'a>(
        events: impl Iterator<Item = EventRef<'a>>,
        next: HistoryPosition,
        format: &EventFormat,
        memory: PageMemory,
    ) -> Page {
        let (mut bytes, mut revisions) = (Vec::new(), Vec::<(Revision, Range<usize>)>::new());
        let mut event_count = 0;
        for event in events {
            let (revision, start) = (event.entry.state.mod_revision, bytes.len());
            (format.append)(event, &mut bytes);
            match revisions.last_mut().filter(|(last, _)| *last == revision) {
                Some((_, range)) => range.end = bytes.len(),
                None => revisions.push((revision, start..bytes.len())),
            }
            event_count += 1;
        }
        let page = Page { bytes, revisions, event_count, next, memory };
        page.memory.0.fetch_add(page.allocated_bytes(), Ordering::Relaxed);
        page
    }

    fn allocated_bytes(&self) -> u64 {
        (size_of::<Page>() + self.bytes.capacity() + size_of_val(self.revisions())) as u64
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.allocated_bytes(), Ordering::Relaxed);
    }
}

impl PageMemory {
    pub(super) fn is_exhausted(&self) -> bool {
        self.0.load(Ordering::Relaxed) > PAGES_BYTES_MAX
    }
}

impl Default for PageValues {
    fn default() -> PageValues {
        PageValues { wanted: None, loaded: Ok(LoadedValues::default()) }
    }
}

impl PageValues {
    pub(super) fn load<'a>(
        &'a mut self,
        selected: SelectedPage<'a>,
    ) -> Result<LoadedPage<'a>, PageError> {
        let loaded = self.loaded.as_mut().map_err(|error| PageError::Failed(error.clone()))?;
        match selected.wanted(loaded).map(Unloaded::ready) {
            Some(Ok(cached)) => *loaded = cached,
            Some(Err(wanted)) => self.wanted = Some(wanted),
            None => {}
        }
        selected.join(loaded).ok_or(PageError::Loading)
    }
}

impl<'a> PageReader<'a> {
    pub(super) fn new(
        view: &'a View,
        (first_unseen, recent): (Revision, WatchReader<'a>),
        earlier: Vec<Arc<View>>,
        memory: PageMemory,
    ) -> Self {
        PageReader {
            view,
            first_unseen,
            recent,
            served: 0,
            has_batched: false,
            is_crowded: false,
            values: PageValues::default(),
            earlier,
            memory,
            cache: BTreeMap::new(),
            cache_bytes: 0,
        }
    }

    /// Whether there is memory for another page.
    pub(super) fn can_read(&self) -> bool {
        !self.memory.is_exhausted()
    }

    pub(super) fn read(
        &mut self,
        key: PageKey,
        format: &EventFormat,
    ) -> Result<Arc<Page>, PageError> {
        let key = (key, format.name);
        if let Some(page) = self.cache.get(&key) {
            return Ok(Arc::clone(page));
        }
        let PageKey { from, through, ref filter } = key.0;
        let view = view_with((filter, from.revision), self.view, &self.earlier);
        let selected = view.select_revisions(filter, (from, through));
        let loaded = self.values.load(selected.map_err(PageError::Rejected)?)?;
        let page =
            Arc::new(Page::encode(loaded.events(), loaded.next, format, self.memory.clone()));
        self.has_batched |= page.revisions.len() > 1;
        if self.cache_bytes >= CACHE_BYTES_MAX {
            (self.cache, self.cache_bytes) = (BTreeMap::new(), 0);
        }
        self.cache_bytes += page.allocated_bytes() + size_of::<PageKey>() as u64;
        self.cache.insert(key, Arc::clone(&page));
        Ok(page)
    }
}

/// The latest view that has the events of `revision`, or else the view of the round.
fn view_with<'a>(
    (filter, revision): (&WatchFilter, Revision),
    current: &'a View,
    earlier: &'a [Arc<View>],
) -> &'a View {
    let has_it = |view: &&View| {
        view.applied() <= current.applied()
            && view.revision() >= revision
            && view.check_events_kept(filter, revision).is_ok()
    };
    let earlier = earlier.iter().rev().map(|view| &**view);
    std::iter::once(current).chain(earlier).find(has_it).unwrap_or(current)
}
