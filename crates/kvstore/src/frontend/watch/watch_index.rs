//! The watches of all streams and the idle long polls of a worker, by their keys.

use std::time::Instant;

use slab::Slab;

use super::index::KeyIndex;
use super::message::WatchId;
use super::stream_watch::watch_bytes;
use crate::memory_limit;
use crate::store::WatchReader;
use crate::store::watch::WatchFilter;

/// The memory that the watches of one worker, and those of one stream, may use before scaling.
const WATCHES_BYTES_MAX: u64 = 256 << 20;
const STREAM_BYTES_MAX: u64 = 64 << 20;

/// The last quarter of the worker's limit is reserved for streams up to this size, so that a few
/// large streams cannot lock out all other clients.
const SMALL_STREAM_BYTES: u64 = 256 << 10;

/// The client that a watch belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Owner {
    Stream(usize, WatchId),
    /// A long poll, and the end of its wait.
    Poll(usize, Instant),
}

/// Finds watches by their keys.
#[derive(Debug, Default)]
pub(super) struct WatchIndex {
    slots: Slab<Owner>,
    by_keys: KeyIndex,
    /// The memory of the streams' watches. A long poll is counted as a request instead.
    bytes: u64,
}

impl WatchIndex {
    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn has_streams(&self) -> bool {
        self.bytes > 0
    }

    /// The watches that may have an event in the recent revisions.
    pub(super) fn touched(&self, recent: &WatchReader<'_>) -> Vec<Owner> {
        match recent.recent_keys() {
            Some(changed) => {
                let slots = self.by_keys.matching(changed).into_iter();
                slots.filter_map(|slot| self.slots.get(slot).copied()).collect()
            }
            None => self.slots.iter().map(|(_, owner)| *owner).collect(),
        }
    }

    /// Whether a stream may add a watch that takes it to this size.
    pub(super) fn has_room_for_stream_of(&self, bytes: u64) -> bool {
        let scale = memory_limit::scale();
        let reserved = if bytes <= SMALL_STREAM_BYTES { 0 } else { WATCHES_BYTES_MAX / 4 };
        bytes <= scale * STREAM_BYTES_MAX && self.bytes < scale * (WATCHES_BYTES_MAX - reserved)
    }

    pub(super) fn insert(&mut self, filter: &WatchFilter, owner: Owner) -> usize {
        let slot = self.slots.insert(owner);
        self.by_keys.insert(&filter.keys, slot);
        if let Owner::Stream(..) = owner {
            self.bytes += watch_bytes(filter);
        }
        slot
    }

    pub(super) fn remove(&mut self, slot: usize, filter: &WatchFilter) {
        self.by_keys.remove(&filter.keys, slot);
        if let Some(Owner::Stream(..)) = self.slots.try_remove(slot) {
            self.bytes -= watch_bytes(filter);
        }
    }
}
