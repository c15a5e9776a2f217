//! The snapshot state of a node: its newest snapshot, the one that is being written or installed,
//! and when the next one is due.

use super::byte_offsets::ByteOffsets;
use super::install::Installing;
use crate::node::actions::SnapshotOffer;
use crate::node::config::Config;
use crate::node::random::Random;
use crate::node::types::{Index, Position, SnapshotId};

/// Whether the state machine has the state from which the log continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateMachineStatus {
    /// The state machine was restored from a snapshot, or started empty.
    Intact,
    /// The snapshots from which the state machine could be restored are corrupt. The log is intact,
    /// so the server still votes and acknowledges entries. It applies nothing and does not
    /// campaign, and it requests a snapshot from its leader.
    Missing,
}

/// The snapshot state of a node. Byte counts measure the total size of the applied entries.
///
/// Invariants:
/// - the log starts at or below `newest`;
/// - while a snapshot is being installed, the server accepts no entries, applies no entries and
///   does not campaign.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Snapshots {
    /// The newest snapshot that is durable on this server and was read back without errors.
    pub(super) newest: Option<SnapshotId>,
    /// Equals `newest` if that snapshot was later found to be corrupt.
    pub(super) damaged: Option<SnapshotId>,
    state_machine: StateMachineStatus,
    /// The position of the snapshot that is being written, and the applied bytes at its start.
    pub(in crate::node) writing: Option<(Position, u64)>,
    /// The cumulative size of the applied entries.
    pub(super) byte_offsets: ByteOffsets,
    /// The applied bytes at the time when the newest snapshot was started.
    pub(super) begun_bytes: u64,
    /// The next snapshot is due when the applied bytes reach this value.
    pub(super) due_at_bytes: u64,
    /// The next snapshot is postponed by this many bytes beyond `due_at_bytes`. `None` for the
    /// retry of a failed snapshot, which is never postponed.
    pub(super) postponed_bytes: Option<u64>,
    /// The size of the attachments, which a follower must receive together with a snapshot.
    pub(super) attached_bytes: u64,
    /// A reader other than a follower needs the entries after this index.
    pub(super) held_after: Option<Index>,
    /// An older snapshot may have attachments, even if the state has none now.
    pub(super) has_had_attachments: bool,
    /// Randomizes the interval between snapshots.
    random: Random,
    /// A snapshot is requested now, even if none is due.
    pub(in crate::node) wanted: bool,
    /// The received snapshot that is being installed.
    pub(in crate::node) installing: Option<Installing>,
    /// Ticks since this server last requested a snapshot from its leader.
    pub(in crate::node) asked_ticks: u32,
    // The next drain returns and clears these two fields.
    pub(super) compact: Option<Index>,
    pub(in crate::node) offered: Option<SnapshotOffer>,
}

impl Snapshots {
    pub(in crate::node) fn restore(
        config: &Config,
        newest: Option<SnapshotId>,
        state_machine: StateMachineStatus,
        seed: u64,
    ) -> Self {
        let mut snapshots = Self {
            newest,
            damaged: None,
            state_machine,
            writing: None,
            byte_offsets: ByteOffsets::new(match config.tail_bytes {
                0 => config.pinned_bytes_max.min(config.snapshot_every_bytes) / 16,
                tail => tail.min(config.snapshot_every_bytes) / 8,
            }),
            begun_bytes: 0,
            due_at_bytes: 0,
            postponed_bytes: None,
            attached_bytes: 0,
            held_after: None,
            has_had_attachments: false,
            random: Random::new(seed),
            wanted: false,
            installing: None,
            asked_ticks: 0,
            compact: None,
            offered: None,
        };
        snapshots.next_due(config);
        snapshots
    }

    pub(in crate::node) fn newest(&self) -> Option<SnapshotId> {
        self.newest
    }

    pub(in crate::node) fn newest_index(&self) -> Index {
        self.newest.map_or(Index(0), |newest| newest.position.index)
    }

    /// The newest snapshot, unless it is corrupt.
    pub(super) fn offerable(&self) -> Option<SnapshotId> {
        self.newest.filter(|newest| self.damaged != Some(*newest))
    }

    /// Whether a snapshot at `index` would be newer than the newest one, or would replace a corrupt
    /// one.
    pub(super) fn is_useful(&self, index: Index) -> bool {
        index > self.newest_index() || index == self.newest_index() && self.damaged.is_some()
    }

    pub(in crate::node) fn state_machine_is_missing(&self) -> bool {
        self.state_machine == StateMachineStatus::Missing
    }

    pub(in crate::node) fn is_installing(&self) -> bool {
        self.installing.is_some()
    }

    /// Whether this server may apply entries now.
    pub(in crate::node) fn may_apply(&self) -> bool {
        self.installing.is_none() && self.state_machine == StateMachineStatus::Intact
    }

    /// Schedules the next snapshot (dissertation 5.1.2).
    ///
    /// The interval is counted from the start of the newest snapshot, and is drawn at random
    /// between 50% and 100% of the configured one. All members apply the same entries, so with
    /// equal intervals they would all write at the same time, and clients would wait for a busy
    /// majority. At least a quarter of the configured interval must still pass from now, so that a
    /// slow snapshot is not immediately followed by another.
    pub(super) fn next_due(&mut self, config: &Config) {
        let newest = self.newest.map_or(0, |newest| newest.bytes);
        let growth = newest / 100 * u64::from(config.snapshot_growth_percent);
        let most = config.snapshot_every_bytes.max(growth);
        let bytes = most - most / 200 * u64::from(self.random.between(0, 100));
        let earliest = self.byte_offsets.total_bytes().saturating_add(most / 4);
        self.due_at_bytes = self.begun_bytes.saturating_add(bytes).max(earliest);
        self.postponed_bytes = Some(0);
        self.wanted = false;
    }

    /// Records that a received snapshot was installed. The byte offsets and any snapshot that is
    /// being written describe the replaced state, so they are discarded.
    pub(in crate::node) fn on_installed(&mut self, snapshot: SnapshotId, config: &Config) {
        self.newest = Some(snapshot);
        self.damaged = None;
        self.state_machine = StateMachineStatus::Intact;
        self.writing = None;
        self.byte_offsets.clear();
        self.begun_bytes = self.byte_offsets.total_bytes();
        self.next_due(config);
    }
}
