//! What a node knows of its snapshots: the newest one, the one that is being written or installed,
//! and when the next is due.

use super::byte_offsets::ByteOffsets;
use super::install::Installing;
use crate::node::actions::SnapshotOffer;
use crate::node::config::Config;
use crate::node::random::Random;
use crate::node::types::{Index, Position, SnapshotId};

/// Whether the state machine has what its log stands on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StateMachineStatus {
    /// It has the state at the newest snapshot, or began empty.
    Intact,
    /// The snapshots that it would start from are damaged. The server votes and acknowledges, since
    /// its log is intact, but it applies nothing, does not campaign, and asks its leader for a
    /// snapshot.
    Missing,
}

/// What a node knows of its snapshots.
///
/// Invariants:
/// - the log starts at or below `newest`;
/// - while something is being installed no entries are accepted, nothing is applied, and this
///   server does not campaign.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::node) struct Snapshots {
    /// The newest one that is durable here and was read back without errors.
    pub(super) newest: Option<SnapshotId>,
    /// The newest one, if it has been damaged since.
    pub(super) damaged: Option<SnapshotId>,
    state_machine: StateMachineStatus,
    /// The one that is being written, and the bytes that were applied when it was begun.
    pub(in crate::node) writing: Option<(Position, u64)>,
    /// What the applied entries count for.
    pub(super) byte_offsets: ByteOffsets,
    /// The bytes that were applied when the newest one was begun.
    pub(super) begun_bytes: u64,
    /// The next one is due when so much was applied.
    pub(super) due_at_bytes: u64,
    /// The next one is postponed by so many bytes beyond `due_at_bytes`. `None` for the retry of a
    /// failed one, which is never postponed.
    pub(super) postponed_bytes: Option<u64>,
    /// The size of the attachments, which a follower must receive together with a snapshot.
    pub(super) attached_bytes: u64,
    /// A reader other than a follower needs the entries after this one.
    pub(super) held_after: Option<Index>,
    /// An older snapshot may have attachments, even if the state has none now.
    pub(super) has_had_attachments: bool,
    /// Draws the distances between them.
    random: Random,
    /// One is wanted now, due or not.
    pub(in crate::node) wanted: bool,
    /// The one that is being taken in.
    pub(in crate::node) installing: Option<Installing>,
    /// Ticks since a snapshot was last asked for.
    pub(in crate::node) asked_ticks: u32,
    // What the next drain will give.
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

    /// What can be offered to others.
    pub(super) fn offerable(&self) -> Option<SnapshotId> {
        self.newest.filter(|newest| self.damaged != Some(*newest))
    }

    /// Whether a snapshot of the state at `index` would be of use.
    pub(super) fn is_news(&self, index: Index) -> bool {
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

    /// The next one is due when so much was applied since the newest one was begun as the settings
    /// say, or up to half as much earlier; but one that took long is not followed by another at
    /// once. All members apply the same: at equal distances all of them would write at the same
    /// time, and clients would wait for a majority that is busy (dissertation 5.1.2).
    pub(super) fn next_due(&mut self, config: &Config) {
        let newest = self.newest.map_or(0, |newest| newest.bytes);
        let growth = newest / 100 * u64::from(config.snapshot_growth_percent);
        let most = config.snapshot_every_bytes.max(growth);
        let bytes = most - most / 200 * u64::from(self.random.between(0, 100));
        let rested = self.byte_offsets.total_bytes().saturating_add(most / 4);
        self.due_at_bytes = self.begun_bytes.saturating_add(bytes).max(rested);
        self.postponed_bytes = Some(0);
        self.wanted = false;
    }

    /// A received one is in force: what was counted and begun before concerns another log.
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
