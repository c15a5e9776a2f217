//! Starting from what is on the disk, after checking that it hangs together.

use std::collections::BTreeMap;

use super::config::Config;
use super::disk::{DiskLatency, Durability, Repair, SpaceState};
use super::events::Event;
use super::invariants::LastSeen;
use super::membership::{Configuration, Membership};
use super::random::Random;
use super::read_index::FollowerReads;
use super::replication::{Log, OrphanedProposals};
use super::role::{ElectionTimer, Follower, Lag, Role};
use super::snapshot::{Snapshots, StateMachineStatus};
use super::types::{
    Boot, CorruptEntry, Entry, FetchId, HardState, Index, Member, Position, SnapshotId, Term,
};
use super::{Node, SINGLETON_ELECTION_TICKS};

/// What a server finds on its disk when it starts.
#[derive(Clone, Debug)]
pub struct DurableState {
    /// Term and vote.
    pub hard_state: HardState,
    /// The position before the first entry of the log.
    pub start: Position,
    /// The first position of each run of equal terms in the log, ascending.
    pub runs: Vec<Position>,
    /// The end of the log.
    pub last: Position,
    /// The newest entries, as many as are worth keeping in memory.
    pub recent: Vec<Entry>,
    /// The snapshot that the state machine starts from, if there is one.
    pub snapshot: Option<SnapshotId>,
    /// Whether the state machine could be read back from it.
    pub state_machine: StateMachineStatus,
    /// The configuration at the snapshot; without one that at `start`, or the empty one.
    pub configuration: Configuration,
    /// Every configuration in the log behind the snapshot, with its index, ascending.
    pub configurations: Vec<(Index, Configuration)>,
    /// The entries of the log whose payloads are damaged, ascending.
    pub corrupt: Vec<CorruptEntry>,
}

impl DurableState {
    /// The state of a server of `configuration` that holds no entry and has not voted: what nodes
    /// start from that live in memory alone.
    #[must_use]
    pub fn new(configuration: Configuration) -> Self {
        Self {
            hard_state: HardState::default(),
            start: Position::default(),
            runs: Vec::new(),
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

/// Why a node cannot start from what was found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The log does not hang together.
    #[error("the log is inconsistent: {0}")]
    Log(String),
    /// The hard state is older than the log.
    #[error(
        "the stored term is {term}, but the log ends at {last}: the latest term and vote are lost"
    )]
    TermLost {
        /// The term of the hard state.
        term: Term,
        /// The end of the log.
        last: Position,
    },
    /// The log does not go on where the snapshot ends.
    #[error("the log ({start} to {last}) does not contain the snapshot's last entry, {snapshot}")]
    Snapshot {
        /// The end of the snapshot.
        snapshot: Position,
        /// The position before the log.
        start: Position,
        /// The end of the log.
        last: Position,
    },
    /// The settings name another member, or another start of it, than the directory belongs to. A
    /// server that speaks as what it is not can vote twice.
    #[error(
        "the data directory belongs to {found} (boot {found_boot}), not {wanted} (boot {boot})"
    )]
    OtherMember {
        /// Whose directory it is.
        found: Member,
        /// Which start of it this is.
        found_boot: Boot,
        /// Whom the settings name.
        wanted: Member,
        /// Which start of it.
        boot: Boot,
    },
    /// A setting makes no sense.
    #[error("{0}")]
    Config(String),
}

impl Node {
    /// A node that continues from what its server finds on the disk, as a follower. `seed`
    /// decides its election timeouts and when it writes snapshots.
    ///
    /// # Errors
    /// What was found does not hang together, or a setting makes no sense.
    pub fn restore(config: Config, state: DurableState, seed: u64) -> Result<Self, RestoreError> {
        config.check().map_err(RestoreError::Config)?;
        let DurableState { hard_state, start, runs, last, recent, .. } = state;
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
            disk: DiskLatency::default(),
            membership: Membership::new((base.index, configuration), configurations),
            replacements: None,
            first_commands: Vec::new(),
            forked_leader: None,
            starts: BTreeMap::new(),
            dialed_by_others: BTreeMap::new(),
            record_ticks_left: 0,
            durability: Durability::restore(last.index, hard_state),
            role: Role::Follower(follower_of_nobody()),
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

/// A follower without a leader, until its timer is drawn.
fn follower_of_nobody() -> Follower {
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
