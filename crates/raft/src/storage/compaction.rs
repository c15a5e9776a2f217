//! Log compaction: drops the prefix that a snapshot covers, or resets the whole log when a received
//! snapshot replaces it.

use super::entry::{from_position, to_position};
use super::hard_state::encode_hard_state;
use super::log_store::{LogError, LogStore};
use crate::node::{HardState, Index, Position};

impl LogStore {
    /// The position before the first entry.
    pub(crate) fn start(&self) -> Position {
        from_position(self.wal.log_start())
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Position {
        from_position(self.wal.last())
    }

    /// Whether the log contains the entry at `position`, or starts immediately after it.
    pub(super) fn holds(&self, position: Position) -> bool {
        self.wal.term(position.index.0) == Some(position.term.0)
    }

    /// Durably empties the log, which then continues after `position`. A snapshot must cover it.
    pub(super) fn reset(&mut self, position: Position) -> Result<(), LogError> {
        let hard_state = self.hard_state()?;
        // A crash may have lost the hard state with the snapshot's term. The current term must not
        // be lower than the last term of the log, and a vote in an older term no longer applies.
        let promise = match hard_state.term < position.term {
            true => HardState { term: position.term, vote: None },
            false => hard_state,
        };
        let _ = self.wal.stage(wal::Append::<[wal::Entry; 0]> {
            metadata: Some(encode_hard_state(promise)?),
            reset: Some(to_position(position)),
            truncate_after: None,
            entries: [],
        })?;
        let _ = self.wal.commit()?;
        self.preallocate_next()
    }

    /// Drops the entries up to `index`. Their segments are removed after the next
    /// [`complete`](Self::complete). If the disk is too full to record the new start of the log,
    /// the entries stay until the next compaction.
    ///
    /// # Errors
    /// An earlier write failed.
    pub fn compact(&mut self, index: Index) -> Result<(), LogError> {
        match self.wal.drop_prefix(index.0) {
            Err(wal::WalError::NoSpace { .. } | wal::WalError::Job(_)) => Ok(()),
            result => {
                self.compacted = result.is_ok();
                let _ = result?;
                Ok(())
            }
        }
    }

    /// The last entry and the total size of the segments that end at least `distance_bytes` before
    /// the segment of entry `index`.
    pub(crate) fn segments_before(
        &self,
        index: Index,
        distance_bytes: u64,
    ) -> Option<(Index, u64)> {
        self.wal.segments_before(index.0, distance_bytes).map(|(last, bytes)| (Index(last), bytes))
    }

    /// Starts the jobs that otherwise wait for the next write, such as the removal of segments that
    /// became unneeded during an earlier removal.
    pub(crate) fn run_jobs(&mut self) {
        if let Err(error) = self.preallocate_next() {
            self.fail_with(error);
        }
    }

    /// Continues the log in a new segment after the next [`complete`](Self::complete), and returns
    /// its number. Returns `None` if there is none yet.
    pub(crate) fn seal_segment(&mut self) -> Option<u64> {
        let next = self.wal.seal_segment()?;
        self.compacted = true;
        Some(next)
    }

    /// Whether the files of all segments before this one have been removed.
    pub(crate) fn has_removed_before(&self, segment: u64) -> bool {
        self.wal.has_removed_before(segment)
    }

    /// Whether the log can be reset now, which requires a fresh segment.
    pub(crate) fn can_reset(&self) -> bool {
        self.wal.has_fresh_segment()
    }

    /// Like [`can_reset`](Self::can_reset), but the caller must then reset the log. If a normal
    /// segment does not fit, this creates a small one, because only the reset may be able to free
    /// the disk.
    pub(crate) fn prepare_reset(&mut self) -> bool {
        self.wal.prepare_reset()
    }
}
