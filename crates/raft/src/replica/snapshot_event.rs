//! What a replica reports about its snapshots.

use std::time::Duration;

use crate::node::{Index, NodeId};

/// Something that happened to a snapshot, for the people who watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotEvent {
    /// One was written, and the log that it covers was discarded.
    Written {
        /// The last entry that it covers.
        index: Index,
        /// The size of its file.
        bytes: u64,
        /// How long it took.
        took: Duration,
        /// The first entry that the log still has.
        log_from: Index,
    },
    /// One could not be written. It is tried again later.
    NotWritten {
        /// Why.
        reason: String,
    },
    /// Another server fetches one from here, from a certain byte on.
    Sending {
        /// The other server.
        to: NodeId,
        /// The last entry that it covers.
        index: Index,
        /// Where it begins or goes on.
        offset: u64,
        /// The size of its file.
        bytes: u64,
    },
    /// The last byte of it has left.
    Sent {
        /// The other server.
        to: NodeId,
        /// The last entry that it covers.
        index: Index,
        /// The size of its file.
        bytes: u64,
    },
    /// This server fetches one from another, from a certain byte on.
    Receiving {
        /// The other server.
        from: NodeId,
        /// The last entry that it covers.
        index: Index,
        /// Where it begins or goes on.
        offset: u64,
        /// The size of its file.
        bytes: u64,
    },
    /// All of it is here, whole, and was made into a state machine.
    Received {
        /// The last entry that it covers.
        index: Index,
        /// The size of its file.
        bytes: u64,
        /// How long checking and restoring it took.
        took: Duration,
    },
    /// One could not be received. It is tried again.
    NotReceived {
        /// Why.
        reason: String,
    },
    /// One on this server's disk is damaged.
    Damaged {
        /// What is wrong with it.
        reason: String,
    },
}
