//! The I/O plan of one commit, and the state that the log keeps while the commit is in flight.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use crate::active::Active;
use crate::batch::Before;
use crate::batch_writer::{BatchTarget, BatchWriter};
use crate::disk::{File, uninterrupted};
use crate::entry::{Position, Ticket};
use crate::error::Failure;
use crate::options::Fsync;
use crate::staged::Staged;
use crate::sync::locked;

/// The steps of a flush and the buffer that they write from. The next flush reuses both
/// allocations.
#[derive(Debug, Default)]
pub(crate) struct FlushPlan {
    pub(crate) buffer: Vec<u8>,
    pub(crate) steps: Vec<FlushStep>,
    pub(crate) needs_cache: bool,
}

#[derive(Debug)]
pub(crate) enum FlushStep {
    Write { target: BatchTarget, path: Arc<str>, bytes: Range<usize> },
    Sync { file: Arc<dyn File>, path: Arc<str> },
}

/// A batch that is being written.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) staged: Staged,
    pub(crate) offset: u64,
    pub(crate) count: u64,
    pub(crate) ticket: Ticket,
    /// The durable position after this batch is written. A truncation or reset that is staged in
    /// the meantime lowers it.
    pub(crate) durable: Position,
    /// The last index in the segments after this batch is written.
    pub(crate) last: u64,
    /// The oldest segment that the flush writes to, even if it writes only a seal there.
    pub(crate) first_sequence: u64,
}

impl FlushPlan {
    /// Adds a write of `buffer[begin..]` at the end of the active segment, and a sync if `fsync`
    /// requires one. Advances the segment's write position.
    pub(crate) fn plan(&mut self, active: &mut Active, begin: usize, fsync: Fsync) {
        let bytes = begin..self.buffer.len();
        let target = BatchTarget {
            file: Arc::clone(&active.file),
            capacity: active.capacity,
            offset: active.end,
            fsync,
            needs_cache: self.needs_cache,
        };
        let path = Arc::clone(&active.path);
        self.steps.push(FlushStep::Write { target, path, bytes: bytes.clone() });
        match fsync {
            Fsync::Always => {
                self.plan_sync(active);
                active.advance(bytes.len(), Before::Synced);
            }
            Fsync::UnsafeNever => active.advance(bytes.len(), Before::Unsynced),
        }
    }

    pub(crate) fn plan_sync(&mut self, active: &Active) {
        let (file, path) = (Arc::clone(&active.file), Arc::clone(&active.path));
        self.steps.push(FlushStep::Sync { file, path });
    }

    pub(crate) fn run(&self, writer: &Mutex<BatchWriter>) -> Result<(), Failure> {
        for step in &self.steps {
            match step {
                FlushStep::Write { target, path, bytes } => {
                    let bytes = self.buffer.get(bytes.clone()).unwrap_or_default();
                    locked(writer)
                        .append(target, bytes)
                        .map_err(|error| Failure::new("write", path, error))?;
                }
                FlushStep::Sync { file, path } => {
                    uninterrupted(|| file.sync_data())
                        .map_err(|error| Failure::new("sync", path, error))?;
                }
            }
        }
        Ok(())
    }
}
