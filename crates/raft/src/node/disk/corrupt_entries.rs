//! Tracks the log entries whose payloads are corrupt on this server's disk, and the progress of
//! their repair. The protocol is in `repair`.

use super::repair_requests::RepairRequests;
use crate::node::types::{CorruptEntry, Entry, Index, Member, NodeId, Payload, Ticket};
use std::collections::BTreeMap;

/// The corrupt entries of the log. Each is wanted, found or being written.
///
/// Invariants: an entry that is found or being written is listed in `corrupt`; every listed entry
/// is in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Repair {
    pub(super) corrupt: BTreeMap<Index, CorruptEntry>,
    /// Verified copies that the next append will write, each with the member that supplied it.
    pub(super) found: BTreeMap<Index, (Member, Entry)>,
    /// The entries that are being written, each with its append and the member that supplied it.
    pub(super) writing: BTreeMap<Index, (Ticket, Member)>,
    pub(super) requests: RepairRequests,
    /// Repaired entries that were not reported yet, by the member that sent them.
    pub(super) unreported: BTreeMap<NodeId, u64>,
    /// Ticks since the first entry became corrupt.
    pub(super) ticks: u32,
    /// The index that a snapshot should cover. No member has supplied the corrupt entries up to it,
    /// and either this server has applied them or a member has compacted them.
    pub(super) snapshot_wanted: Option<Index>,
}

/// The result of offering an entry as a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OfferResult {
    /// The entry matches a corrupt entry and will replace it.
    Accepted,
    /// The entry has the index of a corrupt entry, but does not match it.
    Mismatch,
    /// The entry at that index is not corrupt, or a copy was already found.
    NotWanted,
}

impl Repair {
    pub(in crate::node) fn new(corrupt: Vec<CorruptEntry>) -> Self {
        let corrupt =
            corrupt.into_iter().map(|corrupt| (corrupt.position.index, corrupt)).collect();
        Self { corrupt, ..Self::default() }
    }

    pub(in crate::node) fn is_damaged(&self) -> bool {
        !self.corrupt.is_empty()
    }

    /// The last index before the first corrupt entry.
    pub(in crate::node) fn intact_through(&self) -> Index {
        self.corrupt.keys().next().map_or(Index(u64::MAX), |first| first.previous())
    }

    /// The first and the last corrupt index. If there are none, the range is empty, and so lies
    /// within every log.
    pub(in crate::node) fn bounds(&self) -> (Index, Index) {
        let first = self.corrupt.keys().next().copied().unwrap_or(Index(u64::MAX));
        (first, self.corrupt.keys().next_back().copied().unwrap_or_default())
    }

    pub(in crate::node) fn is_corrupt(&self, index: Index) -> bool {
        self.corrupt.contains_key(&index)
    }

    pub(in crate::node) fn corrupt(&self) -> impl DoubleEndedIterator<Item = &CorruptEntry> {
        self.corrupt.values()
    }

    pub(in crate::node) fn count(&self) -> u64 {
        self.corrupt.len() as u64
    }

    /// Ticks until a repair timer may expire, if any entry is corrupt.
    pub(in crate::node) fn ticks_until_due(&self) -> Option<u32> {
        self.is_damaged().then(|| self.requests.ticks_until_due())
    }

    /// Drops the entries after `index`, where the log was truncated.
    pub(in crate::node) fn truncate_after(&mut self, index: Index) {
        self.corrupt.retain(|corrupt, _| *corrupt <= index);
        self.drop_unlisted();
    }

    /// Drops the entries up to and including `index`, which are no longer in the log.
    pub(in crate::node) fn drop_through(&mut self, index: Index) {
        self.corrupt.retain(|corrupt, _| *corrupt > index);
        self.snapshot_wanted = self.snapshot_wanted.filter(|wanted| *wanted > index);
        self.drop_unlisted();
    }

    /// The last corrupt index up to `index`.
    pub(in crate::node) fn last_up_to(&self, index: Index) -> Option<Index> {
        self.corrupt.range(..=index).next_back().map(|(corrupt, _)| *corrupt)
    }

    /// See [`Node::snapshot_wanted`](crate::node::Node::snapshot_wanted).
    pub(in crate::node) fn snapshot_wanted(&self) -> Option<Index> {
        self.snapshot_wanted
    }

    /// Drops the repair state of entries that are no longer listed in `corrupt`.
    fn drop_unlisted(&mut self) {
        let Self { corrupt, found, writing, .. } = self;
        found.retain(|index, _| corrupt.contains_key(index));
        writing.retain(|index, _| corrupt.contains_key(index));
        self.snapshot_wanted = self.snapshot_wanted.filter(|_| !corrupt.is_empty());
    }

    /// Entries that are neither found nor being written, from `from` on.
    pub(super) fn wanted_from(&self, from: Index) -> impl Iterator<Item = &CorruptEntry> {
        let wanted =
            |index: &Index| !self.found.contains_key(index) && !self.writing.contains_key(index);
        self.corrupt
            .range(from..)
            .filter(move |(index, _)| wanted(index))
            .map(|(_, corrupt)| corrupt)
    }

    pub(super) fn offer(&mut self, from: Member, entry: &Entry) -> OfferResult {
        let Some(corrupt) = self.corrupt.get(&entry.index).copied() else {
            return OfferResult::NotWanted;
        };
        if self.found.contains_key(&entry.index) || self.writing.contains_key(&entry.index) {
            return OfferResult::NotWanted;
        }
        if !corrupt.is(entry) {
            return OfferResult::Mismatch;
        }
        self.found.insert(entry.index, (from, entry.clone()));
        OfferResult::Accepted
    }

    /// Takes the copies that were found, and marks them as being written by the append with
    /// `ticket`.
    pub(super) fn take_found(&mut self, ticket: Ticket) -> Vec<Entry> {
        let found = std::mem::take(&mut self.found);
        let write = |(index, (from, entry))| {
            self.writing.insert(index, (ticket, from));
            entry
        };
        found.into_iter().map(write).collect()
    }

    /// Marks the entries that the append with `ticket` has written as intact. Returns whether there
    /// were any.
    pub(super) fn on_written(&mut self, ticket: Ticket) -> bool {
        let before = self.corrupt.len();
        let Self { corrupt, writing, unreported, .. } = self;
        writing.retain(|index, (writer, from)| {
            let written = *writer == ticket;
            if written && corrupt.remove(index).is_some() {
                *unreported.entry(from.id).or_default() += 1;
            }
            !written
        });
        self.corrupt.len() < before
    }
}

impl CorruptEntry {
    /// Whether `entry` has the position, kind, length and checksum of this one.
    fn is(&self, entry: &Entry) -> bool {
        let Entry { kind, payload: Payload { bytes, checksum }, .. } = entry;
        entry.position() == self.position
            && *kind == self.kind
            && bytes.len() as u64 == self.bytes
            && *checksum == self.checksum
            && crc32fast::hash(bytes) == self.checksum
    }
}
