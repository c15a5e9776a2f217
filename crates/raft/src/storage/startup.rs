//! Startup: rebuilds the state machine and the node's durable state from the snapshots and the log.
//!
//! 1. Load the newest intact snapshot, skipping damaged ones.
//! 2. Open the log, verify the entries after the snapshot, and check the log against the floor.
//! 3. If the log does not contain the last entry of a received snapshot, reset the log to that
//!    snapshot. The server crashed after it stored the snapshot and before it reset the log. The
//!    snapshot contains only committed entries, so finishing the installation is safe.
//!
//! If the log starts after every readable snapshot, the state machine is missing. The term, the
//! vote and the log are still intact, so the server starts without a state machine.
//!
//! While a large snapshot loads, another thread opens the log on the assumption that the snapshot
//! is intact. If it is not, the log is opened again.

use std::sync::{Arc, Mutex};
use std::thread;

use super::attachments::AttachmentSettings;
use super::data_dir::{DataDir, DataDirError};
use super::floor::Floor;
use super::identity::{Identity, Stage};
use super::log_store::{LogError, LogFindings, LogOptions, LogStore, Preallocation, SnapshotBasis};
use super::snapshot_file::{SnapshotError, SnapshotHeader};
use super::snapshot_reader::PARALLEL_BYTES_MIN;
use super::snapshot_store::{Origin, SnapshotStore, Stored};
use super::unreadable_segments::UnreadableSegments;
use crate::node::{
    Boot, Configuration, DurableState, Index, Member, SnapshotId, StateMachineStatus,
};
use crate::storage::state_machine::StateMachine;

/// The state with which a cluster member starts.
pub struct StartupState<M> {
    /// This server's ID and incarnation.
    pub member: Member,
    /// The boot number of this start.
    pub boot: Boot,
    /// The open log.
    pub log: LogStore,
    /// The snapshot store.
    pub snapshots: SnapshotStore,
    /// The state from which the node is restored.
    pub state: DurableState,
    /// The state machine; `None` if the log does not continue any readable snapshot.
    pub machine: Option<M>,
    /// What opening the log has found.
    pub log_findings: LogFindings,
    /// What loading the snapshots has found.
    pub snapshot_findings: SnapshotFindings,
}

/// What a start has found in the snapshots, for reporting to the operator.
#[derive(Clone, Debug, Default)]
pub struct SnapshotFindings {
    /// The snapshot from which the state machine was loaded.
    pub used: Option<SnapshotId>,
    /// A description of each damaged snapshot.
    pub damaged: Vec<String>,
    /// Whether the start has finished an interrupted snapshot installation by resetting the log.
    pub finished_install: bool,
}

struct ChosenSnapshot<M> {
    stored: Stored,
    header: SnapshotHeader,
    machine: M,
    is_mended: bool,
}

impl<M> ChosenSnapshot<M> {
    /// Adds what the header knows to the state of the log, and returns the state machine.
    fn complete(self, state: &mut DurableState) -> M {
        state.configuration = self.header.configuration;
        state.tags.merge(&self.header.tags);
        self.machine
    }
}

struct OpenedLog {
    log: LogStore,
    findings: LogFindings,
    /// The state of the log after the chosen snapshot, if it has been read already.
    state: Option<DurableState>,
}

impl DataDir {
    /// Loads the snapshot and the log of a cluster member, and finishes an interrupted snapshot
    /// installation. `empty` creates the state machine to which the log's first entry is applied.
    ///
    /// # Errors
    /// There is no log, it is damaged, a newer program wrote something, or the disk failed.
    pub fn load<M: StateMachine>(
        &self,
        options: &LogOptions,
        empty: impl FnOnce() -> M,
    ) -> Result<StartupState<M>, DataDirError> {
        self.load_with_attachments(options, None, empty)
    }

    /// Like [`load`](Self::load), and passes `settings` on to a state machine that has attachments.
    ///
    /// # Errors
    /// As for `load`.
    #[doc(hidden)]
    pub fn load_with_attachments<M: StateMachine>(
        &self,
        options: &LogOptions,
        settings: Option<AttachmentSettings>,
        empty: impl FnOnce() -> M,
    ) -> Result<StartupState<M>, DataDirError> {
        let mut snapshots = self.snapshots(options)?.writable(settings);
        let mut snapshot_findings = SnapshotFindings::default();
        let mut listed = self.list_snapshots(&snapshots)?;
        let (chosen, OpenedLog { mut log, findings: log_findings, state }) = loop {
            let (chosen, opened) =
                self.choose_and_open::<M>(options, &snapshots, &listed, &mut snapshot_findings)?;
            match &chosen {
                // Installing the snapshot needs a new segment. Without space for one, the server
                // keeps its previous state, and the leader offers a snapshot again.
                Some(ChosenSnapshot { stored, .. })
                    if stored.origin == Origin::Received
                        && !opened.log.holds(stored.position)
                        && !opened.log.can_reset() =>
                {
                    listed.retain(|other| other < stored);
                }
                _ => break (chosen, opened),
            }
        };
        let start = log.start().index;
        let usable = chosen.filter(|chosen| chosen.header.id.position.index >= start);
        let mut state = match (&usable, state) {
            (Some(_), Some(state)) => state,
            (Some(chosen), None) => {
                let position = chosen.header.id.position;
                if !log.holds(position) {
                    self.check_ahead(chosen, options)?;
                    log.reset(position)?;
                    snapshot_findings.finished_install = true;
                }
                log.durable_state(options.recent_bytes_max, position.index)?
            }
            (None, _) => log.durable_state(options.recent_bytes_max, start)?,
        };
        self.clear_unreadable_unless_damaged(&log)?;
        state.snapshot = usable.as_ref().map(|chosen| chosen.header.id);
        snapshot_findings.used = state.snapshot;
        snapshots.mended = usable.as_ref().filter(|it| it.is_mended).map(|it| it.header.id);
        let machine = match usable {
            Some(chosen) => Some(chosen.complete(&mut state)),
            None if start == Index(0) => {
                // If the log's first entry is damaged, these members can supply it.
                state.configuration = self.founders();
                Some(empty().attach(snapshots.attachments()))
            }
            None => {
                state.state_machine = StateMachineStatus::Missing;
                state.configuration = self.last_known_members(&snapshots, &listed);
                None
            }
        };
        let Identity { member, boot, .. } = *self.identity();
        Ok(StartupState {
            member,
            boot,
            log,
            snapshots,
            state,
            machine,
            log_findings,
            snapshot_findings,
        })
    }

    /// Restores the newest intact snapshot, and opens the log on that basis.
    fn choose_and_open<M: StateMachine>(
        &self,
        options: &LogOptions,
        snapshots: &SnapshotStore,
        listed: &[Stored],
        snapshot_findings: &mut SnapshotFindings,
    ) -> Result<(Option<ChosenSnapshot<M>>, OpenedLog), DataDirError> {
        let expected = self.early_basis::<M>(options, snapshots, listed);
        let (chosen, early) = thread::scope(|scope| {
            let opening = expected.and_then(|stored| {
                let builder = thread::Builder::new().name("log-open".into());
                builder.spawn_scoped(scope, move || self.open_log_after(options, stored)).ok()
            });
            let chosen = choose::<M>(snapshots, listed, snapshot_findings);
            let early = opening.map(|opening| {
                opening.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            });
            (chosen, early)
        });
        let chosen = chosen?;
        let stored = chosen.as_ref().map(|chosen| chosen.stored);
        let torn_tail = match early {
            Some(opened) if stored == expected => return Ok((chosen, opened?)),
            // The first attempt has removed the torn tail, so the second cannot report it.
            Some(Ok(OpenedLog { log, findings, .. })) => {
                drop(log);
                findings.torn_tail
            }
            Some(Err(_)) | None => None,
        };
        let basis = stored.map_or(SnapshotBasis::Nothing, Stored::basis);
        let (log, mut findings) = self.open_log(options, basis)?;
        findings.torn_tail = findings.torn_tail.or(torn_tail);
        Ok((chosen, OpenedLog { log, findings, state: None }))
    }

    /// The newest snapshot, if the log should be opened while that snapshot is still loading. The
    /// snapshot may prove damaged, so opening must discard nothing that an older one would need.
    fn early_basis<M: StateMachine>(
        &self,
        options: &LogOptions,
        snapshots: &SnapshotStore,
        listed: &[Stored],
    ) -> Option<Stored> {
        let newest = *listed.last().filter(|_| options.preallocation == Preallocation::Thread)?;
        let SnapshotHeader { state_bytes, state_version, .. } = snapshots.header(newest).ok()?;
        let is_useful = state_bytes >= PARALLEL_BYTES_MIN && state_version <= M::STATE_VERSION_MAX;
        // An older local snapshot can prove that a damaged last batch was durable rather than torn.
        let ignores_proof =
            newest.origin == Origin::Received && listed.iter().any(|it| it.origin == Origin::Own);
        // Unreadable segments are discarded if the snapshot covers them.
        let may_discard = || !self.unreadable_segments().is_ok_and(|noted| noted.is_empty());
        (is_useful && !ignores_proof && !may_discard()).then_some(newest)
    }

    /// Opens the log, and reads its entries after a snapshot if it continues that snapshot.
    fn open_log_after(
        &self,
        options: &LogOptions,
        stored: Stored,
    ) -> Result<OpenedLog, DataDirError> {
        let (mut log, findings) = self.open_log(options, stored.basis())?;
        let state = match log.holds(stored.position) {
            true => Some(log.durable_state(options.recent_bytes_max, stored.position.index)?),
            false => None,
        };
        Ok(OpenedLog { log, findings, state })
    }

    /// Opens the log, and checks it against the log ID in the identity and against the floor.
    ///
    /// Segments that an earlier run could not read are verified in full. If one has damage beyond
    /// payloads and the snapshot covers all its entries, it is discarded.
    fn open_log(
        &self,
        options: &LogOptions,
        basis: SnapshotBasis,
    ) -> Result<(LogStore, LogFindings), DataDirError> {
        let mut options = options.clone();
        if let Stage::Member { log, .. } = self.identity().stage {
            options.wal.log_id = Some(log);
        }
        let noted = self.unreadable_segments()?;
        let floor = options.wal.log_id.and_then(|log| Floor::read(&*self.notes(), log));
        let disk = self.log_disk()?;
        let open = |floor| match LogStore::open_with_floor(
            Arc::clone(&disk),
            &options,
            basis,
            &noted,
            floor,
        ) {
            Err(error) if !noted.is_empty() => self.open_discarding(&options, basis, floor, error),
            opened => Ok(opened?),
        };
        let (mut log, mut log_findings) = match (open(floor.map(Floor::index)), floor) {
            // Retry without the floor. If the log then opens, only its end is lost, and the node
            // votes as if the log reached the floor until the leader has resent the entries.
            (Err(DataDirError::LostHistory { .. }), Some(Floor::Replicated(_))) => open(None)?,
            (opened, _) => opened?,
        };
        if let Some(Floor::Replicated(floor)) = floor.filter(|it| log.last().index < it.index()) {
            // The vote in the floor's term may be lost too, but a second vote cannot elect a second
            // leader. That term's leader created the floor's entry, so the other candidates of the
            // term campaigned without it, and the node rejects them.
            log.restore_term(floor.term)?;
            log_findings.lost_through = Some(floor.index);
        }
        log.floor = Arc::new(Mutex::new(floor));
        log.record_unreadable_segments_in(self.notes());
        log.presence.watch(&self.root, &self.notes());
        Ok((log, log_findings))
    }

    /// Opens the log without verifying the unreadable segments, and discards the entries that the
    /// snapshot covers. Returns `error` if that does not remove the damage.
    fn open_discarding(
        &self,
        options: &LogOptions,
        basis: SnapshotBasis,
        floor: Option<Index>,
        error: LogError,
    ) -> Result<(LogStore, LogFindings), DataDirError> {
        let (SnapshotBasis::Own(index) | SnapshotBasis::Received(index)) = basis else {
            return Err(error.into());
        };
        let LogError::Open(wal::OpenError::Corrupt { segment, damage, .. }) = &error else {
            return Err(error.into());
        };
        let discarded = format!("{segment}: {damage}");
        let nothing = UnreadableSegments::Segments(Vec::new());
        let (mut log, mut log_findings) =
            match LogStore::open_with_floor(self.log_disk()?, options, basis, &nothing, floor) {
                Ok(log_findings) => log_findings,
                // The log is also damaged in a part that the snapshot does not cover.
                Err(_) => return Err(error.into()),
            };
        if log.start().index > index || log.last().index < index {
            return Err(error.into());
        }
        log.compact(index)?;
        log.complete()?;
        log_findings.discarded = Some(discarded);
        Ok((log, log_findings))
    }

    /// Removes the list of unreadable segments, unless entries are still damaged. They are repaired
    /// only after startup, so a start after another crash must verify the same segments.
    fn clear_unreadable_unless_damaged(&self, log: &LogStore) -> Result<(), DataDirError> {
        if log.is_damaged() { Ok(()) } else { self.clear_unreadable_segments() }
    }

    fn snapshots(&self, options: &LogOptions) -> Result<SnapshotStore, DataDirError> {
        let lock = Arc::clone(self.lock());
        Ok(SnapshotStore::new(self.snapshot_disk()?, lock, options.snapshots))
    }

    fn list_snapshots(&self, snapshots: &SnapshotStore) -> Result<Vec<Stored>, DataDirError> {
        let io = |source| DataDirError::Io { path: self.path(super::data_dir::SNAPSHOTS), source };
        snapshots.remove_unfinished().map_err(io)?;
        snapshots.list().map_err(io)
    }

    /// Checks that a snapshot may be ahead of the log. This is true only if it was received, or if
    /// the log is never synced. A local snapshot is taken of entries that are durable in the log.
    fn check_ahead<M>(
        &self,
        chosen: &ChosenSnapshot<M>,
        options: &LogOptions,
    ) -> Result<(), DataDirError> {
        let position = chosen.header.id.position;
        let never_synced = options.wal.fsync == wal::Fsync::UnsafeNever;
        if chosen.stored.origin == Origin::Received || never_synced {
            return Ok(());
        }
        let what = format!("entry {position}, the last entry of a snapshot, is missing");
        Err(DataDirError::Log(LogError::InvalidContent(what)))
    }

    /// The configuration in the newest readable snapshot header, or else the initial one.
    /// Configuration entries in the log override it.
    fn last_known_members(&self, snapshots: &SnapshotStore, listed: &[Stored]) -> Configuration {
        let readable = |stored: &Stored| snapshots.header(*stored).ok();
        let header = listed.iter().rev().find_map(readable);
        header.map(|header| header.configuration).unwrap_or_else(|| self.founders())
    }

    fn founders(&self) -> Configuration {
        self.initial_cluster()
            .map(|initial_cluster| initial_cluster.configuration.clone())
            .unwrap_or_default()
    }
}

impl Stored {
    fn basis(self) -> SnapshotBasis {
        match self.origin {
            Origin::Own => SnapshotBasis::Own(self.position.index),
            Origin::Received => SnapshotBasis::Received(self.position.index),
        }
    }
}

/// Loads the newest snapshot that is intact or can be repaired from its parity.
fn choose<M: StateMachine>(
    snapshots: &SnapshotStore,
    listed: &[Stored],
    snapshot_findings: &mut SnapshotFindings,
) -> Result<Option<ChosenSnapshot<M>>, DataDirError> {
    for stored in listed.iter().rev() {
        match snapshots.restore_or_mend::<M>(*stored) {
            Ok((header, machine, damage)) => {
                let is_mended = damage.is_some();
                let described = damage.map(|it| format!("{it}; its parity has restored it"));
                snapshot_findings.damaged.extend(described);
                return Ok(Some(ChosenSnapshot { stored: *stored, header, machine, is_mended }));
            }
            Err(error @ SnapshotError::Damaged { .. }) => {
                snapshot_findings.damaged.push(error.to_string())
            }
            Err(error) => return Err(DataDirError::Snapshot(error)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use bytes::Bytes;
    use wal::sim_disk::{Fault, OperationKind, SimDisk};

    use super::super::SnapshotOptions;
    use super::super::log_io::LogIo;
    use super::*;
    use crate::Undecodable;
    use crate::bootstrap::InitialCluster;
    use crate::node::{Incarnation, NodeId, Position, SnapshotPoint, Term, Voter};

    /// A state machine that stores only its applied index.
    #[derive(Debug, Default)]
    struct LastApplied(Index);

    impl StateMachine for LastApplied {
        type Reply = ();
        type Image = Index;

        fn apply(&mut self, index: Index, _: &Bytes) -> Result<(), Undecodable> {
            self.0 = index;
            Ok(())
        }

        fn advance(&mut self, index: Index) {
            self.0 = index;
        }

        fn applied(&self) -> Index {
            self.0
        }

        fn image(&self) -> Index {
            self.0
        }

        fn write(image: Index, to: &mut dyn Write) -> std::io::Result<()> {
            to.write_all(&image.0.to_le_bytes())
        }

        fn restore(from: &mut dyn Read) -> std::io::Result<Self> {
            let mut bytes = [0; 8];
            from.read_exact(&mut bytes)?;
            Ok(Self(Index(u64::from_le_bytes(bytes))))
        }
    }

    fn options() -> LogOptions {
        LogOptions {
            wal: wal::Options::with_segment_bytes(64 << 10),
            recent_bytes_max: 1 << 20,
            preallocation: Preallocation::Inline,
            snapshots: SnapshotOptions::default(),
            log_io: LogIo::Inline,
        }
    }

    fn open(disk: &SimDisk) -> DataDir {
        let id = NodeId::new("s1").unwrap();
        DataDir::open(disk.disk(), id, "demo", || Incarnation(1)).unwrap()
    }

    /// Creates a server whose log has only the initial entry, with a snapshot at entry 9.
    fn with_snapshot(disk: &SimDisk, origin: Origin) -> Result<(), DataDirError> {
        let mut data_dir = open(disk);
        let (member, address) = (data_dir.identity().member, "127.0.0.1:1".to_owned());
        let configuration = Configuration::new(vec![Voter { member, address }]).unwrap();
        let initial_cluster =
            InitialCluster { name: "demo".into(), configuration: configuration.clone() };
        data_dir.agree(initial_cluster.clone())?;
        data_dir.create_cluster(initial_cluster, &options())?;
        let position = Position { index: Index(9), term: Term(2) };
        let point = SnapshotPoint { position, configuration };
        data_dir.snapshots(&options())?.write::<LastApplied>(&point, position.index).unwrap();
        let (own, named) = (Stored { position, origin: Origin::Own }, Stored { position, origin });
        data_dir.snapshot_disk()?.rename(&own.name(), &named.name()).unwrap();
        Ok(())
    }

    fn start(disk: &SimDisk) -> Result<(Index, bool), DataDirError> {
        let loaded = open(disk).load(&options(), LastApplied::default)?;
        Ok((loaded.machine.unwrap().0, loaded.snapshot_findings.finished_install))
    }

    #[test]
    fn without_room_to_install_what_it_received_a_server_starts_as_what_it_was() {
        let disk = SimDisk::new();
        with_snapshot(&disk, Origin::Received).unwrap();
        disk.set_room(Some(disk.used()));
        for _ in 0..20 {
            assert_eq!(start(&disk).unwrap(), (Index(0), false));
        }
        disk.set_room(None);
        assert_eq!(start(&disk).unwrap(), (Index(9), true));
        assert_eq!(start(&disk).unwrap(), (Index(9), false), "it is done once");
    }

    #[test]
    fn a_snapshot_that_cannot_be_opened_for_want_of_descriptors_is_not_taken_for_damaged() {
        const TOO_MANY_OPEN_FILES: Fault = Fault::Error(24);
        let disk = SimDisk::new();
        with_snapshot(&disk, Origin::Received).unwrap();
        let data_dir = open(&disk);
        let store = data_dir.snapshots(&options()).unwrap();
        let stored = *store.list().unwrap().last().unwrap();
        disk.inject(0, Some(OperationKind::Open), TOO_MANY_OPEN_FILES);
        let error = store.verify(stored).unwrap_err();
        assert!(matches!(error, SnapshotError::Exhausted { .. }), "{error}");
        assert_eq!(store.verify(stored).unwrap().position, stored.position);
    }
}
