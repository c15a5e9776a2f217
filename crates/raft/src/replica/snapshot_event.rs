//! The events that a replica reports about its snapshots.

use std::time::Duration;

use crate::node::{Index, NodeId};

/// A snapshot event, for logging and monitoring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotEvent {
    /// A snapshot was written, and the log was compacted up to `log_from`.
    Written {
        /// The index of the last entry that the snapshot covers.
        index: Index,
        /// The size of the snapshot file.
        bytes: u64,
        /// The duration of the write.
        took: Duration,
        /// The first entry that the log still has.
        log_from: Index,
    },
    /// A snapshot could not be written. The write is retried later.
    NotWritten {
        /// The error message.
        reason: String,
    },
    /// An outgoing transfer has started or resumed.
    Sending {
        /// The receiver.
        to: NodeId,
        /// The index of the last entry that the snapshot covers.
        index: Index,
        /// The offset at which the transfer starts or resumes.
        offset: u64,
        /// The size of the snapshot file.
        bytes: u64,
    },
    /// The last byte of the snapshot file was sent.
    Sent {
        /// The receiver.
        to: NodeId,
        /// The index of the last entry that the snapshot covers.
        index: Index,
        /// The size of the snapshot file.
        bytes: u64,
    },
    /// An incoming transfer has started or resumed.
    Receiving {
        /// The sender.
        from: NodeId,
        /// The index of the last entry that the snapshot covers.
        index: Index,
        /// The offset at which the transfer starts or resumes.
        offset: u64,
        /// The size of the snapshot file.
        bytes: u64,
    },
    /// A snapshot was received, verified and restored into a state machine.
    Received {
        /// The index of the last entry that the snapshot covers.
        index: Index,
        /// The size of the snapshot file.
        bytes: u64,
        /// The duration of the verification and the restore.
        took: Duration,
    },
    /// A snapshot could not be received. The transfer is retried later.
    NotReceived {
        /// The error message.
        reason: String,
    },
    /// A snapshot on this server's disk is corrupt.
    Damaged {
        /// A description of the corruption.
        reason: String,
    },
}
