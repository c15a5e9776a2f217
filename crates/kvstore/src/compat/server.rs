//! The names that the first release (`45441be`) had for the store and for parts of the server.

use std::io::{self, Read};

use raft::storage::{DirEpoch, RecoveryReport};

use crate::server::Recovery;
pub use crate::store::SnapshotLoader as Restoring;
use crate::store::{
    KeyRange, Order, RestoreError, Revision, SnapshotCounter, SnapshotSummary, View,
};
use crate::wire::handshake::Epoch;

/// The former name of [`peer_identity`](crate::peer_identity).
pub mod meeting {
    use raft::storage::{BootId, DirEpoch};

    pub use crate::peer_identity::{
        Decision as Verdict, HandshakeError as Objection, KnownPeers as Acquaintances,
        LocalServer as Host, PeerSession as Peer, RETRY_AFTER, SILENCE_MAX,
        VERIFY_TIMEOUT as PROOF_TIMEOUT, read_hello,
    };
    use crate::wire::handshake::Epoch;

    /// The boot that an epoch belongs to.
    pub fn start_of(epoch: Epoch) -> BootId {
        DirEpoch::from(epoch).boot_id
    }

    /// See [`rollback_evidence`](crate::peer_identity::rollback_evidence).
    pub fn evidence(epoch: Epoch, seen: Epoch) -> String {
        crate::peer_identity::rollback_evidence(epoch.into(), seen.into())
    }
}

/// A [`SnapshotSummary`] without the feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Contents {
    /// The index of the last applied entry.
    pub applied: u64,
    /// The revision of the store.
    pub revision: Revision,
    /// The number of keys.
    pub keys: u64,
    /// The number of sessions.
    pub sessions: u64,
}

impl Contents {
    fn of(SnapshotSummary { applied, revision, keys, sessions, .. }: SnapshotSummary) -> Contents {
        Contents { applied, revision, keys, sessions }
    }
}

/// A [`SnapshotCounter`] that returns [`Contents`].
#[derive(Debug, Default)]
pub struct Counting(SnapshotCounter);

impl Counting {
    /// See [`SnapshotCounter::take`].
    pub fn take(&mut self, record: &[u8]) -> Result<(), RestoreError> {
        self.0.take(record)
    }

    /// See [`SnapshotCounter::finish`].
    pub fn finish(self) -> Result<Contents, RestoreError> {
        self.0.finish().map(Contents::of)
    }
}

/// Like [`read_summary`](crate::read_summary), but returns [`Contents`].
pub fn read_contents(input: &mut dyn Read) -> io::Result<Contents> {
    crate::read_summary(input).map(Contents::of)
}

impl View {
    /// The number of keys.
    #[doc(hidden)]
    pub fn len(&self) -> u64 {
        self.count(&KeyRange::all())
    }

    /// Whether there are no keys.
    #[doc(hidden)]
    pub fn is_empty(&self) -> bool {
        self.scan_records(&KeyRange::all(), Order::Ascending).all(|it| it.record.is_none())
    }
}

impl Epoch {
    /// See [`DirEpoch::is_rolled_back_from`].
    #[doc(hidden)]
    pub fn is_turned_back_from(self, seen: Epoch) -> bool {
        DirEpoch::from(self).is_rolled_back_from(seen.into())
    }
}

impl Recovery {
    /// The former name of [`report`](Self::report).
    #[doc(hidden)]
    pub fn account(&self) -> &RecoveryReport {
        self.report()
    }
}
