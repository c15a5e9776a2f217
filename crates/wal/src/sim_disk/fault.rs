//! Fault injection at a chosen operation, and the counting and recording of all operations.

use std::collections::BTreeMap;
use std::io;

/// The kind of a disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationKind {
    /// Listing a directory.
    List,
    /// Opening a file.
    Open,
    /// Creating a file.
    Create,
    /// Renaming a file.
    Rename,
    /// Removing a file.
    Remove,
    /// Syncing a directory.
    SyncDirectory,
    /// Taking a lock.
    Lock,
    /// Opening or creating a subdirectory.
    Subdirectory,
    /// Querying the free space.
    Room,
    /// Reading from a file.
    Read,
    /// Writing to a file.
    Write,
    /// fdatasync.
    SyncData,
    /// fsync.
    SyncAll,
    /// Querying the length of a file.
    Len,
    /// Truncating or extending a file.
    SetLen,
    /// Evicting a file from the page cache.
    DropCache,
}

/// A recorded operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The kind of the operation.
    pub kind: OperationKind,
    /// The path of the file or directory.
    pub path: String,
    /// The offset in the file.
    pub offset: u64,
    /// The length in bytes.
    pub bytes: u64,
}

/// A fault that can be injected into an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The operation fails with this OS error code. As on Linux, a failed sync marks the dirty
    /// pages as clean, so the next sync succeeds without making them durable. `EINTR` leaves them
    /// dirty.
    Error(i32),
    /// A read or write transfers at most this many bytes.
    Short(usize),
    /// A write reports success but has no effect.
    LoseWrite,
    /// A write goes to an offset that is this many bytes too high.
    Misdirect(u64),
    /// The power fails during the operation. A write is applied but not synced, and a sync has no
    /// effect. This and all later operations fail until [`SimDisk::crash`](super::SimDisk::crash).
    PowerOff,
}

impl Fault {
    /// An input/output error.
    pub const EIO: Fault = Fault::Error(5);
    /// No space left.
    pub const ENOSPC: Fault = Fault::Error(28);
    /// Interrupted by a signal.
    pub const EINTR: Fault = Fault::Error(4);
}

#[derive(Clone, Copy, Debug)]
struct Armed {
    after: u64,
    kind: Option<OperationKind>,
    fault: Fault,
}

/// The injected faults and the operation statistics of a medium.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    armed: Vec<Armed>,
    counts: BTreeMap<OperationKind, u64>,
    struck: Vec<Fault>,
    refused: u64,
    record: Option<Vec<Operation>>,
    is_off: bool,
}

impl Faults {
    pub(super) fn inject(&mut self, after: u64, kind: Option<OperationKind>, fault: Fault) {
        self.armed.push(Armed { after, kind, fault });
    }

    pub(super) fn clear(&mut self) {
        self.armed.clear();
    }

    pub(super) fn power_on(&mut self) {
        self.is_off = false;
        self.clear();
    }

    pub(super) fn has_power(&self) -> bool {
        !self.is_off
    }

    pub(super) fn count(&self, kind: Option<OperationKind>) -> u64 {
        match kind {
            Some(kind) => self.counts.get(&kind).copied().unwrap_or(0),
            None => self.counts.values().sum(),
        }
    }

    pub(super) fn struck(&self, fault: Fault) -> u64 {
        self.struck.iter().filter(|struck| **struck == fault).count() as u64
    }

    pub(super) fn take_struck(&mut self, fault: Fault) -> u64 {
        let count = self.struck(fault);
        self.struck.retain(|struck| *struck != fault);
        count
    }

    /// Counts an operation that was rejected or shortened for lack of space.
    pub(super) fn note_refused(&mut self) {
        self.refused = self.refused.saturating_add(1);
    }

    pub(super) fn take_refused(&mut self) -> u64 {
        std::mem::take(&mut self.refused)
    }

    pub(super) fn record(&mut self) {
        self.record = Some(Vec::new());
    }

    pub(super) fn is_recording(&self) -> bool {
        self.record.is_some()
    }

    pub(super) fn recorded(&self) -> Vec<Operation> {
        self.record.clone().unwrap_or_default()
    }

    /// Counts an operation, and returns the fault that it triggers, if any.
    pub(super) fn strike(
        &mut self,
        kind: OperationKind,
        operation: impl FnOnce() -> Operation,
    ) -> io::Result<Option<Fault>> {
        if self.is_off {
            return Err(io::Error::other("the power is off"));
        }
        let count = self.counts.entry(kind).or_default();
        *count = count.saturating_add(1);
        if let Some(record) = &mut self.record {
            record.push(operation());
        }
        let mut struck = None;
        self.armed.retain_mut(|armed| {
            if armed.kind.is_some_and(|wanted| wanted != kind) {
                return true;
            }
            let is_now = armed.after == 0;
            armed.after = armed.after.saturating_sub(1);
            if is_now && struck.is_none() {
                struck = Some(armed.fault);
            }
            !is_now
        });
        if struck == Some(Fault::PowerOff) {
            self.is_off = true;
        }
        self.struck.extend(struck);
        Ok(struck)
    }
}

/// The error that a fault causes in an operation that it cannot shorten or redirect.
pub(super) fn error_of(fault: Fault) -> io::Error {
    match fault {
        Fault::Error(code) => io::Error::from_raw_os_error(code),
        _ => io::Error::other("the power went off"),
    }
}
