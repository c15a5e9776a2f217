//! Creates a node from its durable state, after checking that the state is consistent.
//!
//! The term, the vote and the log survive a restart (dissertation 3.8). The role and the commit
//! index do not: a node restarts as a follower whose commit index is that of its snapshot, and
//! learns the rest from the leader.

use std::collections::BTreeMap;

use super::config::Config;
use super::disk::{DiskLatency, Durability, Repair, SpaceState};
use super::events::Event;
use super::invariants::LastSeen;
use super::membership::{Configuration, Membership};
use super::random::Random;
use super::read_index::FollowerReads;
use super::replication::{Log, OrphanedProposals, TermTags};
use super::role::{ElectionTimer, Follower, Lag, Role};
use super::snapshot::{Snapshots, StateMachineStatus};
use super::types::{
    Boot, CorruptEntry, Entry, FetchId, HardState, Index, Member, Position, SnapshotId, Term,
};
use super::{Node, SINGLETON_ELECTION_TICKS};

/// The state that a server reads from its disk when it starts.
#[derive(Clone, Debug)]
pub struct DurableState {
    /// The current term and vote.
    pub hard_state: HardState,
    /// The position before the first entry of the log.
    pub start: Position,
    /// The first position of each run of equal terms in the log, ascending.
    pub runs: Vec<Position>,
    /// The tags of the terms in the log and in the snapshot.
    pub tags: TermTags,
    /// The last position of the log.
    pub last: Position,
    /// A suffix of the log to keep in memory. It may be empty.
    pub recent: Vec<Entry>,
    /// The snapshot that the state machine starts from, if there is one.
    pub snapshot: Option<SnapshotId>,
    /// Whether the state machine could be restored from that snapshot.
    pub state_machine: StateMachineStatus,
    /// The configuration as of the snapshot. Without a snapshot, this is the configuration as of
    /// `start`, or the empty configuration.
    pub configuration: Configuration,
    /// Every configuration entry after the snapshot, with its index, in ascending order.
    pub configurations: Vec<(Index, Configuration)>,
    /// The entries whose payloads are corrupt, in ascending order.
    pub corrupt: Vec<CorruptEntry>,
}

impl DurableState {
    /// Returns the state of a member of `configuration` that has an empty log and has not voted. It
    /// is the initial state of a node that runs only in memory.
    #[must_use]
    pub fn new(configuration: Configuration) -> Self {
        Self {
            hard_state: HardState::default(),
            start: Position::default(),
            runs: Vec::new(),
            tags: TermTags::default(),
            last: Position::default(),
            recent: Vec::new(),
            snapshot: None,
            state_machine: StateMachineStatus::Intact,
            configuration,
            configurations: Vec::new(),
            corrupt: Vec::new(),
        }
    }
}

/// Why a node cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The log is inconsistent.
    #[error("the log is inconsistent: {0}")]
    Log(String),
    /// The hard state is older than the log.
    #[error(
        "the stored term is {term}, but the log ends at {last}: the latest term and vote are lost"
    )]
    TermLost {
        /// The term of the hard state.
        term: Term,
        /// The last position of the log.
        last: Position,
    },
    /// The log does not contain the position at which the snapshot ends.
    #[error("the log ({start} to {last}) does not contain the snapshot's last entry, {snapshot}")]
    Snapshot {
        /// The last position that the snapshot covers.
        snapshot: Position,
        /// The position before the log.
        start: Position,
        /// The last position of the log.
        last: Position,
    },
    /// The member or boot number in the settings differs from that of the data directory. A server
    /// that ran under another member's identity could cast a second vote for that member.
    #[error(
        "the data directory belongs to {found} (boot {found_boot}), not {wanted} (boot {boot})"
    )]
    OtherMember {
        /// The member to which the directory belongs.
        found: Member,
        /// The boot number of the directory.
        found_boot: Boot,
        /// The member in the settings.
        wanted: Member,
        /// The boot number in the settings.
        boot: Boot,
    },
    /// A setting is invalid.
    #[error("{0}")]
    Config(String),
}

impl Node {
    /// Creates a follower from the durable state of its server. `seed` determines the randomized
    /// election timeouts and snapshot intervals.
    ///
    /// # Errors
    /// Returns an error if the state is inconsistent or a setting is invalid.
    pub fn restore(config: Config, state: DurableState, seed: u64) -> Result<Self, RestoreError> {
        config.check().map_err(RestoreError::Config)?;
        let DurableState { hard_state, start, runs, tags, last, recent, .. } = state;
        let DurableState {
            snapshot, state_machine, configuration, configurations, corrupt, ..
        } = state;
        let log = Log::restore(start, runs, last, recent);
        log.check().map_err(RestoreError::Log)?;
        if let Some(stray) = corrupt.iter().find(|corrupt| !log.holds(corrupt.position)) {
            let what =
                format!("entry {} is marked as damaged, but is not in the log", stray.position);
            return Err(RestoreError::Log(what));
        }
        if hard_state.term < last.term {
            return Err(RestoreError::TermLost { term: hard_state.term, last });
        }
        let base = match state_machine {
            StateMachineStatus::Intact => {
                snapshot.map(|snapshot| snapshot.position).unwrap_or_default()
            }
            StateMachineStatus::Missing => start,
        };
        if !log.holds(base) {
            return Err(RestoreError::Snapshot { snapshot: base, start, last });
        }
        let applied =
            if state_machine == StateMachineStatus::Intact { base.index } else { Index(0) };
        let mut node = Self {
            snapshots: Snapshots::restore(&config, snapshot, state_machine, seed),
            priorities: super::election::Priorities::new(&config),
            config,
            random: Random::new(seed),
            hard_state,
            log,
            tags,
            disk: DiskLatency::default(),
            membership: Membership::new((base.index, configuration), configurations),
            replacements: None,
            first_commands: Vec::new(),
            forked_leader: None,
            is_vote_repeatable: false,
            durability: Durability::restore(last.index, hard_state),
            role: Role::Follower(initial_follower()),
            repair: Repair::new(corrupt),
            commit: base.index,
            applying: applied,
            applied,
            last_leader: None,
            free_bytes: u64::MAX,
            space: SpaceState::default(),
            refused_proposal_bytes: None,
            is_quarantined: false,
            orphaned_proposals: OrphanedProposals::default(),
            read_counter: 0,
            next_fetch: FetchId(1),
            fetching: BTreeMap::new(),
            fetched: Vec::new(),
            last_seen: LastSeen::new(hard_state, base.index, applied),
            outbox: Vec::new(),
            fetches: Vec::new(),
            ended: Vec::new(),
            reads: Vec::new(),
            changes: Vec::new(),
            transfers: Vec::new(),
            events: Vec::new(),
        };
        node.begin_as_follower();
        Ok(node)
    }

    fn begin_as_follower(&mut self) {
        let timer = self.new_timer();
        if let Role::Follower(follower) = &mut self.role {
            follower.timer = timer;
        }
        let (term, timeout_ticks) = (self.hard_state.term, timer.timeout);
        self.events.push(Event::BecameFollower { term, leader: None, timeout_ticks });
        self.compact_corrupt_entries();
        self.report_corruption();
        self.assert_invariants();
    }
}

/// Returns a follower without a leader. Its timer is a placeholder that `begin_as_follower`
/// replaces.
fn initial_follower() -> Follower {
    Follower {
        leader: None,
        verified: Index(0),
        lag: Lag::Unreported,
        seq_acked: 0,
        space_refused_seq: None,
        blocker_reported: false,
        timer: ElectionTimer { elapsed: 0, timeout: SINGLETON_ELECTION_TICKS, fast_retry_ticks: 0 },
        reads: FollowerReads::default(),
        postponed: Default::default(),
    }
}
