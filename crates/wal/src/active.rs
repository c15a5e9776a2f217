//! The active segment: tracks the write position and encodes the batches that are appended there.

use std::sync::Arc;

use crate::batch::{BatchContext, Before, encode_batch, encode_control};
use crate::disk::File;
use crate::entry::Entry;
use crate::inventory::encode_link;
use crate::options::LogId;
use crate::record::{Boundary, Link, Row};
use crate::segment::{SEGMENT_HEADER_BYTES, Seed};
use crate::segment_state::SegmentState;
use crate::staged::Staged;

/// The space that is reserved for the seal at the end of every segment. It exceeds the largest
/// seal.
pub(crate) const SEAL_RESERVE_BYTES: u64 = 1024;

/// An upper bound on the size of a batch that contains a link.
pub(crate) const LINK_BYTES_MAX: u64 = 192;

/// The segment that the log appends to. Its state advances when a batch is encoded, so it includes
/// the flush in flight.
#[derive(Debug)]
pub(crate) struct Active {
    pub(crate) sequence: u64,
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: Arc<str>,
    pub(crate) capacity: u64,
    pub(crate) seed: Seed,
    /// The offset of the next batch.
    pub(crate) end: u64,
    /// The header CRC of the last batch, which the next batch repeats.
    pub(crate) last_crc: u32,
    /// The state of the log after all batches encoded so far.
    pub(crate) log_state: SegmentState,
    /// The start and end offsets of the previous segment's seal, until this segment's link is
    /// encoded.
    pub(crate) unlinked: Option<(u64, u64)>,
    /// Whether all earlier batches will be durable when the next batch is written.
    pub(crate) before: Before,
    /// Whether the last batch is a close record.
    pub(crate) is_closed: bool,
}

impl Active {
    /// Activates `spare` as the successor of a sealed segment. Its link is written with its first
    /// batch.
    pub(crate) fn unlinked(
        log_id: LogId,
        spare: PreparedSegment,
        boundary: Boundary,
        seal: (u64, u64),
        seal_crc: u32,
        before: Before,
    ) -> Active {
        Active {
            sequence: spare.sequence,
            file: spare.file,
            path: spare.path,
            capacity: spare.capacity,
            seed: Seed::new(log_id, spare.sequence),
            end: SEGMENT_HEADER_BYTES,
            last_crc: seal_crc,
            log_state: SegmentState::begin(boundary),
            unlinked: Some(seal),
            before,
            is_closed: false,
        }
    }

    /// The space that is left for batches, excluding the reserves for the seal and a pending link.
    pub(crate) fn left(&self) -> u64 {
        let link = if self.unlinked.is_some() { LINK_BYTES_MAX } else { 0 };
        let taken = self.end.saturating_add(SEAL_RESERVE_BYTES).saturating_add(link);
        self.capacity.saturating_sub(taken)
    }

    fn context(&self, offset: u64) -> BatchContext<'_> {
        let Active { seed, last_crc, before, .. } = self;
        BatchContext { seed, offset, previous_crc: *last_crc, before: *before }
    }

    /// Encodes the link, unless the segment already has one. The link is a separate batch that has
    /// no payload and is derived from the previous seal, so it can be rebuilt if it is corrupted.
    pub(crate) fn encode_link(&mut self, buffer: &mut Vec<u8>) {
        let Some((seal_offset, seal_end)) = self.unlinked.take() else { return };
        let link = Link { boundary: self.log_state.boundary, seal_offset, seal_end };
        self.last_crc = encode_link(&self.seed, link, self.last_crc, self.before, buffer);
        // The next batch is in the same write as the link, so a crash can persist it without the
        // link. Its header must not claim that the link was synced.
        self.before = Before::Unsynced;
    }

    /// Appends a batch with one control record to `buffer`. The bytes from `begin` on are those
    /// that will be written at `self.end`.
    pub(crate) fn encode_control(&mut self, row: &Row, buffer: &mut Vec<u8>, begin: usize) {
        let next_index = self.log_state.boundary.last.index.saturating_add(1);
        let offset = self.offset_in(buffer, begin);
        self.last_crc = encode_control(buffer, self.context(offset), row, next_index);
    }

    /// The file offset of the end of `buffer`, if `buffer[begin..]` is written at `self.end`.
    pub(crate) fn offset_in(&self, buffer: &[u8], begin: usize) -> u64 {
        self.end.saturating_add(buffer.len().saturating_sub(begin) as u64)
    }

    /// Encodes the staged changes and applies them to `log_state`. Returns the offset of the batch.
    pub(crate) fn encode_staged<'e>(
        &mut self,
        staged: &Staged,
        first_needed: u64,
        entries: impl Iterator<Item = &'e Entry> + Clone,
        buffer: &mut Vec<u8>,
    ) -> u64 {
        let begin = buffer.len();
        let mut rows = Vec::with_capacity(3);
        if let (Some(reset), Some((seal_offset, seal_end))) = (staged.reset, self.unlinked) {
            self.unlinked = None;
            let metadata = staged.metadata.or(self.log_state.boundary.metadata);
            let first_sequence = self.sequence;
            let boundary = Boundary { start: reset, last: reset, first_sequence, metadata };
            self.log_state = SegmentState::begin(boundary);
            rows.push(Row::Reset(Link { boundary, seal_offset, seal_end }));
        } else {
            self.encode_link(buffer);
        }
        if let Some(metadata) = staged.metadata {
            self.log_state.metadata(metadata);
            rows.push(Row::Metadata(metadata));
        }
        let mut counted = Some(());
        if let Some(keep) = staged.truncate {
            counted = counted.and(self.log_state.truncate(keep));
            rows.push(Row::Truncate(keep));
        }
        let first_index = self.log_state.boundary.last.index.saturating_add(1);
        let terms = entries.clone().map(|entry| entry.term);
        counted = counted.and(self.log_state.entries(terms));
        let prefix = staged.prefix.map(|start| {
            let first_sequence = first_needed.max(self.log_state.boundary.first_sequence);
            counted = counted.and(self.log_state.prefix(start, first_sequence, self.sequence));
            Row::Prefix { start, first_sequence }
        });
        assert!(counted.is_some(), "a staged batch does not continue the log it was staged for");
        let offset = self.offset_in(buffer, begin);
        let next_index = if entries.clone().next().is_some() {
            first_index
        } else {
            self.log_state.boundary.last.index.saturating_add(1)
        };
        let last_rows = prefix.as_slice();
        let context = self.context(offset);
        self.last_crc = encode_batch(buffer, context, &rows, entries, last_rows, next_index);
        offset
    }

    /// Advances the write position by `bytes`. `before` states whether a sync follows the write.
    pub(crate) fn advance(&mut self, bytes: usize, before: Before) {
        self.end = self.end.saturating_add(bytes as u64);
        self.before = before;
    }
}

/// A segment that is allocated and durable, but not yet in use.
#[derive(Clone, Debug)]
pub(crate) struct PreparedSegment {
    pub(crate) sequence: u64,
    pub(crate) file: Arc<dyn File>,
    pub(crate) path: Arc<str>,
    pub(crate) capacity: u64,
}
