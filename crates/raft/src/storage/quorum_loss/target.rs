//! Writes the files of the new cluster for a recovery or a restore. No server uses them until the
//! caller has written an identity that refers to them.

use std::io::{self, Write};
use std::sync::Arc;

use wal::Disk;

use super::super::data_dir::{
    DataDirError, LOG, SNAPSHOTS, recovery_directory, write_initial_cluster,
};
use super::super::identity::{Identity, Stage};
use super::super::log_io::LogIo;
use super::super::log_store::{LogError, LogOptions, LogStore, Preallocation, SnapshotBasis};
use super::super::snapshot_store::SnapshotStore;
use super::super::snapshot_store::staging::{LinkFile, StagedSnapshots};
use super::super::unreadable_segments::UnreadableSegments;
use super::error::QuorumLossError;
use crate::bootstrap::InitialCluster;
use crate::node::{
    Boot, Configuration, ConfigurationParts, Index, Learner, LearnerPlan, Member, Position,
    SnapshotPoint, Term, Voter,
};
use crate::storage::state_machine::StateMachine;

/// The subdirectory for the working copy of the old log.
const SCRATCH: &str = "scratch";

/// The highest initial index or term. No real cluster reaches it, and incrementing a higher value
/// could eventually overflow.
const COUNTER_MAX: u64 = u64::MAX / 2;

/// The log indexes that a new cluster skips. The old cluster may have advanced beyond the recovered
/// state, and the new cluster must not reuse an index or revision that clients have seen there.
#[derive(Debug)]
pub struct Gap<M> {
    /// The number of indexes to skip.
    pub entries: u64,
    /// Advances the state machine's applied index by the given number, and its own counters too.
    pub skip: fn(&mut M, u64),
}

/// The state of a new cluster, as a stream.
#[derive(Debug)]
#[doc(hidden)]
pub struct StreamedState<W> {
    /// The index that the state has applied.
    pub index: Index,
    /// The [version](StateMachine::state_version) of the state.
    pub version: u16,
    /// Writes the state as [`StateMachine::write`] does.
    pub write: W,
}

/// The initial state of a new cluster, before the gap is skipped.
pub(super) struct InitialState<M> {
    pub(super) machine: M,
    /// The last entry that the machine has applied.
    pub(super) position: Position,
    /// The highest known term.
    pub(super) term: Term,
    pub(super) gap: Gap<M>,
}

pub(super) fn cluster_of_one(
    name: &str,
    member: Member,
    address: &str,
) -> Result<InitialCluster, QuorumLossError> {
    let configuration = Configuration::new(vec![Voter { member, address: address.to_owned() }])?;
    Ok(InitialCluster { name: name.to_owned(), configuration })
}

/// The identity of a server that has not been started yet.
pub(super) fn first_identity(member: Member, stage: Stage, recovery: u32) -> Identity {
    Identity { member, boot: Boot(0), nonce: 0, stage, recovery, previous: None }
}

/// The directory of a new cluster.
#[derive(Debug)]
pub(super) struct RecoveryTarget {
    pub(super) active_dir: Arc<dyn Disk>,
    log: Arc<dyn Disk>,
    snapshots: Arc<dyn Disk>,
    scratch: Option<Arc<dyn Disk>>,
}

impl RecoveryTarget {
    /// Opens the directory of a recovery, and also returns its scratch directory.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        recovery: u32,
    ) -> Result<(Self, Arc<dyn Disk>), DataDirError> {
        let name = recovery_directory(recovery);
        let open = || -> io::Result<_> {
            let target = Self::at(disk.subdirectory(&name)?)?;
            let scratch = target.active_dir.subdirectory(SCRATCH)?;
            Ok((Self { scratch: Some(Arc::clone(&scratch)), ..target }, scratch))
        };
        open().map_err(|source| DataDirError::Io { path: disk.path(&name), source })
    }

    /// Uses `active_dir` itself as the target, without a scratch directory.
    pub(super) fn at(active_dir: Arc<dyn Disk>) -> io::Result<Self> {
        let log = active_dir.subdirectory(LOG)?;
        let snapshots = active_dir.subdirectory(SNAPSHOTS)?;
        Ok(Self { active_dir, log, snapshots, scratch: None })
    }

    pub(super) fn path(&self) -> String {
        self.active_dir.path("")
    }

    /// Removes all files from the target and its subdirectories.
    pub(super) fn clear(&self) -> Result<(), DataDirError> {
        empty(&self.active_dir)?;
        self.clear_subdirectories()
    }

    /// Removes the log, the snapshots and the scratch files.
    pub(super) fn clear_subdirectories(&self) -> Result<(), DataDirError> {
        [&self.log, &self.snapshots].into_iter().chain(&self.scratch).try_for_each(empty)
    }

    /// Skips the gap, then writes and verifies a snapshot of the state and an empty log that starts
    /// after it. `configuration` has the members of `initial_cluster`.
    pub(super) fn write<M: StateMachine>(
        &self,
        initial_cluster: &InitialCluster,
        configuration: Configuration,
        state: InitialState<M>,
        lock: &Arc<wal::Lock>,
        options: &LogOptions,
    ) -> Result<Stage, QuorumLossError> {
        let InitialState { mut machine, mut position, term, gap } = state;
        let index = position.index.0.saturating_add(gap.entries);
        if index.max(term.0) > COUNTER_MAX {
            let why = format!("the index or term is too large to continue after entry {position}");
            return Err(QuorumLossError::Nothing { path: self.path(), why });
        }
        position.index = Index(index);
        (gap.skip)(&mut machine, gap.entries);
        assert_eq!(machine.applied(), position.index, "state and log must skip the same gap");

        let image = machine.image();
        drop(machine);
        let state = StreamedState {
            index: position.index,
            version: M::state_version(&image),
            write: |out: &mut dyn Write| M::write(image, out),
        };
        let point = SnapshotPoint { position, configuration };
        self.write_streamed(initial_cluster, &point, term, state, lock, options)
    }

    /// Like [`write`](Self::write), for a state at `point`. `term` is the highest known term.
    pub(super) fn write_streamed(
        &self,
        initial_cluster: &InitialCluster,
        point: &SnapshotPoint,
        term: Term,
        state: StreamedState<impl FnOnce(&mut dyn Write) -> io::Result<()>>,
        lock: &Arc<wal::Lock>,
        options: &LogOptions,
    ) -> Result<Stage, QuorumLossError> {
        let position = point.position;
        assert_eq!(state.index, position.index, "the log must begin after the state");
        self.scratch.iter().try_for_each(empty)?;
        let disk = Arc::clone(&self.snapshots);
        let store = SnapshotStore::new(disk, Arc::clone(lock), options.snapshots);
        store.write_with(point, state.version, state.write)?;
        self.write_log(initial_cluster, position, term, options)
    }

    /// Like [`write`](Self::write), for the staged snapshot of this name.
    pub(super) fn link_staged(
        &self,
        initial_cluster: &InitialCluster,
        (staged, name): (&StagedSnapshots, &str),
        link: LinkFile<'_>,
        options: &LogOptions,
    ) -> Result<Stage, QuorumLossError> {
        let linked = staged.link(name, link).and_then(|it| self.snapshots.sync().map(|()| it));
        let failed = |source| DataDirError::Io { path: self.snapshots.path(""), source };
        let position = linked.map_err(failed)?.position;
        self.write_log(initial_cluster, position, position.term, options)
    }

    /// Writes an empty log that starts after the snapshot at `position`, and reopens it to verify
    /// it. The initial cluster is written last, which marks the directory as complete.
    fn write_log(
        &self,
        initial_cluster: &InitialCluster,
        position: Position,
        term: Term,
        options: &LogOptions,
    ) -> Result<Stage, QuorumLossError> {
        let mut options = options.clone();
        (options.preallocation, options.log_io) = (Preallocation::Inline, LogIo::Inline);
        let log_id = LogStore::begin(Arc::clone(&self.log), &options, term, None)?;
        let none = UnreadableSegments::Segments(Vec::new());
        let (mut log, _) =
            LogStore::open(Arc::clone(&self.log), &options, SnapshotBasis::Nothing, &none)?;
        log.reset(position)?;
        log.close()?;
        let basis = SnapshotBasis::Own(position.index);
        let (log, _) = LogStore::open(Arc::clone(&self.log), &options, basis, &none)?;
        if log.start() != position || log.hard_state()?.term < term {
            let what = "the new log failed verification after it was written".to_string();
            return Err(LogError::InvalidContent(what).into());
        }
        log.close()?;
        write_initial_cluster(self.active_dir.as_ref(), initial_cluster)?;
        Ok(Stage::Member { cluster: initial_cluster.cluster_id(), log: log_id })
    }

    /// Writes the log of a member that has no state yet. Its configuration lists the other voters,
    /// because the first leader may need its vote. It lists `me` as a learner, so that this member
    /// cannot become leader without the state.
    pub(super) fn write_without_state(
        &self,
        cluster: &InitialCluster,
        me: Member,
        options: &LogOptions,
    ) -> Result<Stage, QuorumLossError> {
        let mut parts = ConfigurationParts::default();
        for Voter { member, address } in cluster.configuration.voters().iter().cloned() {
            match member == me {
                true => parts.learners.push(Learner { member, address, plan: LearnerPlan::Stay }),
                false => parts.voters.push(Voter { member, address }),
            }
        }
        let members = Configuration::from_parts(parts)?;
        let log = LogStore::create_with_members(Arc::clone(&self.log), options, &members)?;
        write_initial_cluster(self.active_dir.as_ref(), cluster)?;
        Ok(Stage::Member { cluster: cluster.cluster_id(), log })
    }
}

fn empty(disk: &Arc<dyn Disk>) -> Result<(), DataDirError> {
    let clear = || -> io::Result<()> {
        let names = disk.list()?;
        names.iter().try_for_each(|name| disk.remove(name))?;
        if names.is_empty() { Ok(()) } else { disk.sync() }
    };
    clear().map_err(|source| DataDirError::Io { path: disk.path(""), source })
}
