//! Rebuilds the state of a data directory from its newest intact snapshot and the log after it.
//! Opening or salvaging a log modifies it, so both are done on a copy.

use std::sync::Arc;

use wal::{Disk, Health, Inspector, OpenError, Plan};

use super::super::attachments::Attachments;
use super::super::damaged::ReadBack;
use super::super::data_dir::{DataDirError, LOG, SNAPSHOTS};
use super::super::floor::Floor;
use super::super::log_io::LogIo;
use super::super::log_store::{LogError, LogOptions, LogStore, Preallocation, SnapshotBasis};
use super::super::peer_epochs::PeerEpochs;
use super::super::snapshot_file::SnapshotError;
use super::super::snapshot_store::SnapshotStore;
use super::super::unreadable_segments::UnreadableSegments;
use super::error::QuorumLossError;
use crate::node::{
    Configuration, CorruptEntry, Entry, EntryKind, Fetch, FetchId, Index, Position, Term,
};
use crate::storage::state_machine::StateMachine;

/// The maximum size of the entries in one read.
const PORTION_BYTES: u64 = 4 << 20;

/// The directories and settings with which a recovery reads the old data.
pub(super) struct RecoverySource<'a> {
    /// The directory with the old log and snapshots.
    pub(super) active_dir: Arc<dyn Disk>,
    /// The directory to which the log is copied.
    pub(super) scratch: &'a Arc<dyn Disk>,
    pub(super) lock: &'a Arc<wal::Lock>,
    pub(super) options: &'a LogOptions,
    /// The place where the state machine may store data while it loads a snapshot that has no
    /// attachments.
    pub(super) spill: Option<&'a Attachments>,
}

/// The state that could be rebuilt from a data directory.
pub(super) struct SurvivingState<M> {
    pub(super) machine: M,
    /// The last entry that `machine` has applied.
    pub(super) position: Position,
    pub(super) snapshot: Option<Position>,
    pub(super) log: Option<(Position, Position)>,
    /// The highest term in the hard state, the log and the snapshot.
    pub(super) term: Term,
    /// The newest readable configuration, committed or not.
    pub(super) members: Configuration,
    pub(super) losses: Vec<String>,
}

impl<M: StateMachine> SurvivingState<M> {
    fn of(machine: M, position: Position, members: Configuration) -> Self {
        let (term, losses) = (position.term, Vec::new());
        Self { machine, position, snapshot: None, log: None, term, members, losses }
    }

    /// Applies the entries after `position`, up to the end of the log or the first command that
    /// cannot be applied because of damage.
    fn apply(&mut self, log: &mut LogStore) -> Result<(), QuorumLossError> {
        let last = log.last().index;
        while self.position.index < last {
            let from = self.position.index.next();
            let fetch = Fetch { id: FetchId(0), from, to: last, bytes_max: PORTION_BYTES };
            match log.read(&fetch)? {
                ReadBack::Entries(entries) if entries.is_empty() => {
                    let what = format!("entry {from} is missing");
                    return Err(LogError::InvalidContent(what).into());
                }
                ReadBack::Entries(entries) => {
                    for entry in entries {
                        if entry.kind == EntryKind::Command
                            && let Err(error) = self.machine.check_applicable(&entry.payload.bytes)
                        {
                            self.losses.push(format!(
                                "the result of entry {} depends on damaged data, so the entries \
                                 from there to entry {last} cannot be applied ({error})",
                                entry.position()
                            ));
                            return Ok(());
                        }
                        self.apply_entry(&entry)?;
                    }
                }
                ReadBack::Lost(CorruptEntry {
                    position, kind: EntryKind::Configuration, ..
                }) => {
                    // The state machine does not depend on configurations, so replay continues.
                    let what = format!("entry {position}, a membership configuration, is damaged");
                    self.losses.push(what);
                    self.machine.advance(position.index);
                    self.position = position;
                }
                ReadBack::Lost(CorruptEntry { position, .. }) => {
                    self.losses.push(format!(
                        "the command in entry {position} is damaged, so the entries from there to \
                         entry {last} cannot be applied"
                    ));
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Reads the configurations among the entries that were not applied. They may have added
    /// members that are still running.
    fn read_later_members(&mut self, log: &mut LogStore) -> Result<(), QuorumLossError> {
        let (mut read, last) = (self.position.index, log.last().index);
        while read < last {
            let from = read.next();
            let fetch = Fetch { id: FetchId(0), from, to: last, bytes_max: PORTION_BYTES };
            read = match log.read(&fetch)? {
                ReadBack::Entries(entries) => {
                    let changes = entries.iter().filter(|it| it.kind == EntryKind::Configuration);
                    for change in changes {
                        self.members = decode_members(change)?;
                    }
                    entries.last().map_or(last, |entry| entry.index)
                }
                ReadBack::Lost(lost) => lost.position.index.max(from),
            };
        }
        Ok(())
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<(), QuorumLossError> {
        let Entry { index, term, kind, payload } = entry;
        match kind {
            EntryKind::Command => {
                self.machine.apply(*index, &payload.bytes)?;
            }
            EntryKind::Empty => self.machine.advance(*index),
            EntryKind::Configuration => {
                self.machine.advance(*index);
                self.members = decode_members(entry)?;
            }
        }
        self.position = Position { index: *index, term: *term };
        Ok(())
    }
}

fn decode_members(entry: &Entry) -> Result<Configuration, LogError> {
    Configuration::decode(&entry.payload.bytes)
        .map_err(|error| LogError::InvalidContent(error.to_string()))
}

impl RecoverySource<'_> {
    /// Like [`replay`](Self::replay), and discards the data that the machine cannot read.
    pub(super) fn read_surviving<M: StateMachine>(
        &self,
        founders: Configuration,
        empty: impl FnOnce() -> M,
        nothing: impl Fn(String) -> QuorumLossError,
    ) -> Result<SurvivingState<M>, QuorumLossError> {
        let mut surviving = self.replay(founders, empty, nothing)?;
        // No entry may be applied afterwards, because it would see the discarded data as deleted.
        let discarded = surviving.machine.discard_unreadable();
        let io = |source| DataDirError::Io { path: self.active_dir.path(SNAPSHOTS), source };
        surviving.losses.extend(discarded.map_err(io)?);
        Ok(surviving)
    }

    /// Loads the newest intact snapshot and applies the log. `nothing` builds the error for a
    /// directory from which no state can be recovered.
    pub(super) fn replay<M: StateMachine>(
        &self,
        founders: Configuration,
        empty: impl FnOnce() -> M,
        nothing: impl Fn(String) -> QuorumLossError,
    ) -> Result<SurvivingState<M>, QuorumLossError> {
        let mut losses = Vec::new();
        let snapshot = self.newest_snapshot::<M>(&mut losses)?;
        let mut log = self.open_copy(&mut losses)?;
        let start = log.as_ref().map(LogStore::start);
        let mut surviving = match (snapshot, start) {
            (Some(surviving), _) => surviving,
            (None, Some(start)) if start.index == Index(0) => {
                SurvivingState::of(empty(), Position::default(), founders)
            }
            (None, Some(start)) => {
                let snapshots = "no readable snapshot covers the earlier entries";
                let why = format!("the log starts after entry {start}, and {snapshots}");
                return Err(nothing(explained(why, &losses)));
            }
            (None, None) => {
                let why = "neither the log nor a snapshot can be read".to_string();
                return Err(nothing(explained(why, &losses)));
            }
        };
        surviving.losses = losses;
        if let Some(log) = &mut log {
            let (start, last) = (log.start(), log.last());
            surviving.log = Some((start, last));
            if surviving.position == start || log.holds(surviving.position) {
                surviving.apply(log)?;
                surviving.read_later_members(log)?;
            } else if last.index > surviving.position.index {
                surviving.losses.push(format!(
                    "the log (entries after {start}, up to {last}) does not continue from the \
                     newest readable snapshot, which ends at entry {}",
                    surviving.position
                ));
            }
            let floor = Floor::read(self.active_dir.as_ref(), log.wal.log_id());
            if let Some(committed) = floor.map(Floor::index).filter(|it| *it > last.index) {
                surviving.losses.push(format!(
                    "the log ends at entry {}, but it had reached entry {committed} when the \
                     server stopped",
                    last.index
                ));
            }
            let promised = log.hard_state().map_or(Term(0), |promised| promised.term);
            surviving.term = promised.max(last.term).max(surviving.position.term);
        }
        if !surviving.losses.is_empty()
            && surviving.members.members().nth(1).is_none()
            && !PeerEpochs::peers_in(self.active_dir.as_ref()).is_empty()
        {
            let what = "this server has had peers, and the damage may hide that they are members; \
                        make sure that none of them runs, and never restart one with its old data";
            surviving.losses.push(what.to_owned());
        }
        match surviving.position.index {
            Index(0) => Err(nothing(explained(
                "the directory contains no entries".to_string(),
                &surviving.losses,
            ))),
            _ => Ok(surviving),
        }
    }

    /// Loads the newest intact snapshot, and adds each newer, damaged one to `losses`.
    fn newest_snapshot<M: StateMachine>(
        &self,
        losses: &mut Vec<String>,
    ) -> Result<Option<SurvivingState<M>>, QuorumLossError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(SNAPSHOTS), source };
        let disk = self.active_dir.subdirectory(SNAPSHOTS).map_err(io)?;
        let store = SnapshotStore::new(disk, Arc::clone(self.lock), self.options.snapshots);
        for stored in store.list().map_err(io)?.into_iter().rev() {
            let is_self_contained = || store.attachments_of(stored).is_ok_and(|it| it.is_empty());
            let spilling = self.spill.filter(|_| is_self_contained()).map(|it| store.spilling(it));
            match spilling.as_ref().unwrap_or(&store).restore_or_mend::<M>(stored) {
                Ok((header, machine, _)) => {
                    let listed = store.attachments_of(stored).map_err(io)?;
                    if let Err(error) =
                        store.attachments().check_usable(&listed, &header.configuration)
                    {
                        losses.push(format!("a start would reject the snapshot: {error}"));
                    }
                    let position = header.id.position;
                    let found = SurvivingState::of(machine, position, header.configuration);
                    return Ok(Some(SurvivingState { snapshot: Some(position), ..found }));
                }
                Err(error @ SnapshotError::Damaged { .. }) => {
                    losses.push(format!("a snapshot is damaged: {error}"));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// Copies the log, salvages the copy if damage prevents opening it, and opens it. Returns
    /// `None` if the log is missing or no part of it is readable.
    fn open_copy(&self, losses: &mut Vec<String>) -> Result<Option<LogStore>, QuorumLossError> {
        let io = |source| DataDirError::Io { path: self.active_dir.path(LOG), source };
        let log = self.active_dir.subdirectory(LOG).map_err(io)?;
        let original = match Inspector::open(log) {
            Ok(original) => original,
            Err(OpenError::NoLog { path }) => {
                losses.push(format!("{path}: the log is missing"));
                return Ok(None);
            }
            Err(OpenError::Locked { path }) => return Err(DataDirError::InUse { path }.into()),
            Err(error) => return Err(LogError::Open(error).into()),
        };
        original.back_up(self.scratch.as_ref())?;
        drop(original);
        let copy = Inspector::open(Arc::clone(self.scratch)).map_err(LogError::Open)?;
        if let Health::Lost(damage) = copy.verify().map_err(LogError::Open)? {
            match copy.plan_salvage() {
                Ok(plan) => losses.extend(plan.as_ref().map(|plan| self.described(plan))),
                Err(_) => {
                    let damage = self.with_original_paths(&damage);
                    losses.push(format!("no part of the log can be read: {damage}"));
                    return Ok(None);
                }
            }
            copy.salvage().map_err(LogError::Open)?;
            copy.mend().map_err(LogError::Open)?;
        }
        drop(copy);
        // This log serves no clients, so it needs no background threads.
        let mut options = self.options.clone();
        (options.preallocation, options.log_io) = (Preallocation::Inline, LogIo::Inline);
        let scratch = Arc::clone(self.scratch);
        let (log, _) =
            LogStore::open(scratch, &options, SnapshotBasis::Nothing, &UnreadableSegments::All)?;
        Ok(Some(log))
    }

    /// Formats `damage` with the paths of the original log, which the operator knows, instead of
    /// those of the copy.
    fn with_original_paths(&self, damage: &OpenError) -> String {
        let original = self.active_dir.path(&format!("{LOG}/"));
        damage.to_string().replace(&self.scratch.path(""), &original)
    }

    /// Describes the damage and the entries that a salvage keeps and discards.
    fn described(&self, plan: &Plan) -> String {
        let Plan { damage, start, last, given_up, .. } = plan;
        let damage = self.with_original_paths(damage);
        let mut text = format!(
            "the log is damaged: {damage}; the entries after {} and up to {} remain",
            start.index, last.index
        );
        for (first, last) in given_up {
            let (first, last) = (first.index, last.index);
            text.push_str(&format!(
                "; entries {first} to {last} are present, but the entries before them are missing"
            ));
        }
        text
    }
}

/// Appends the losses to the reason why nothing can be recovered, one per line.
fn explained(why: String, losses: &[String]) -> String {
    losses.iter().fold(why, |text, loss| format!("{text}\n{loss}"))
}
