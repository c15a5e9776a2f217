//! A watcher is a position in the history. It asks any server for the page that begins there, and
//! puts the pages together to whole revisions. Servers keep nothing for it between two pages.

use super::range::Keys;
use super::reply::Revision;
use super::version::{HistoryPosition, KeyVersion};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Which changes a watcher wants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WatchFilter {
    /// Of which keys.
    pub keys: Keys,
    /// Whether it wants puts.
    pub puts: bool,
    /// Whether it wants deletes.
    pub deletes: bool,
    /// Whether it wants the version that each change has replaced.
    pub previous: bool,
}

/// What a watcher has not seen, from its position on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchPage {
    /// Where the next page begins. Its offset counts two items for each change.
    pub next: HistoryPosition,
    /// In the order of the history.
    pub items: Vec<WatchItem>,
}

/// A part of an event. A frame cannot hold two of the largest versions, so each is an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchItem {
    /// The version that the next change has replaced.
    Previous(KeyVersion),
    /// A change, with its minute since 1970.
    Change(KeyVersion, Option<u32>),
}

/// One change, as a watcher gets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// The key afterwards.
    pub version: KeyVersion,
    /// The key before, if it was there and that was asked for.
    pub previous: Option<KeyVersion>,
    /// The minute since 1970.
    pub minute: Option<u32>,
}

/// The client's side of a watch: its position, and the events that it has not handed on yet.
#[derive(Clone, Debug)]
pub struct WatchBuffer {
    position: HistoryPosition,
    previous: Option<KeyVersion>,
    events: VecDeque<WatchEvent>,
}

impl WatchBuffer {
    /// For a watch whose first event may be of this revision.
    pub fn new(first: Revision) -> WatchBuffer {
        let position = HistoryPosition::start_of(first);
        WatchBuffer { position, previous: None, events: VecDeque::new() }
    }

    /// Where the next page must begin.
    pub fn position(&self) -> HistoryPosition {
        self.position
    }

    /// Frees its memory if it holds no event. A watcher that waits would otherwise keep the space
    /// of its largest page.
    pub fn shrink_if_empty(&mut self) {
        if self.events.is_empty() {
            self.events = VecDeque::new();
        }
    }

    /// Takes the page that begins at its position.
    pub fn push(&mut self, page: WatchPage) {
        self.events.reserve(page.items.len());
        for item in page.items {
            match item {
                WatchItem::Previous(version) => self.previous = Some(version),
                WatchItem::Change(version, minute) => {
                    let previous = self.previous.take();
                    self.events.push_back(WatchEvent { version, previous, minute });
                }
            }
        }
        self.position = page.next;
    }

    /// All events of the next revision that has any, once all of them have come.
    pub fn pop_revision(&mut self) -> Option<(Revision, impl Iterator<Item = WatchEvent>)> {
        let revision = self.events.front()?.version.state.mod_revision;
        if revision >= self.position.revision {
            return None;
        }
        let same = self.events.iter().take_while(|it| it.version.state.mod_revision == revision);
        let count = same.count();
        Some((revision, self.events.drain(..count)))
    }

    /// Whether it holds events that it has not handed on.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// The revision up to which every event was handed on.
    pub fn delivered(&self) -> Revision {
        let waiting = self.events.front().map(|event| event.version.state.mod_revision);
        Revision(waiting.unwrap_or(self.position.revision).0.saturating_sub(1))
    }
}
