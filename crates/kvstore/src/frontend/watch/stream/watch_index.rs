//! The watches of all streams of a worker, by their keys.

use slab::Slab;

use super::message::WatchId;
use super::watch::{Watch, watch_bytes};
use crate::frontend::watch::index::KeyIndex;
use crate::store::watch::WatchFilter;
use crate::store::{Revision, View};

/// The memory that the watches of one worker, and those of one stream, may use.
const WATCHES_BYTES_MAX: u64 = 256 << 20;
const STREAM_BYTES_MAX: u64 = 64 << 20;

/// The last quarter of the worker's limit is reserved for streams up to this size, so that a few
/// large streams cannot lock out all other clients.
const SMALL_STREAM_BYTES: u64 = 256 << 10;

/// Finds watches by their keys, and counts their memory.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    slots: Slab<(usize, WatchId)>,
    by_keys: KeyIndex,
    bytes: u64,
}

impl WatchIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The stream and the id of each watch that may have an event from revision `first` on.
    pub(super) fn touched(&self, view: &View, first: Revision) -> Vec<(usize, WatchId)> {
        match view.watch_reader(first).recent_keys() {
            Some(changed) => {
                let slots = self.by_keys.matching(changed).into_iter();
                slots.filter_map(|slot| self.slots.get(slot).copied()).collect()
            }
            None => self.slots.iter().map(|(_, owner)| *owner).collect(),
        }
    }

    /// Whether a stream may add a watch that takes it to this size.
    pub(super) fn has_room_for_stream_of(&self, bytes: u64) -> bool {
        let reserved = if bytes <= SMALL_STREAM_BYTES { 0 } else { WATCHES_BYTES_MAX / 4 };
        bytes <= STREAM_BYTES_MAX && self.bytes + reserved < WATCHES_BYTES_MAX
    }

    pub(super) fn insert(&mut self, filter: &WatchFilter, owner: (usize, WatchId)) -> usize {
        let slot = self.slots.insert(owner);
        self.by_keys.insert(&filter.keys, slot);
        self.bytes += watch_bytes(filter);
        slot
    }

    pub(super) fn remove(&mut self, watch: &Watch) {
        self.slots.try_remove(watch.slot);
        self.by_keys.remove(&watch.options.filter.keys, watch.slot);
        self.bytes -= watch_bytes(&watch.options.filter);
    }
}
