//! Opens a log and recovers it after a crash.
//!
//! # Steps
//!
//! 1. Lock the directory, sync it and every segment, and drop the cached pages. Recovery then reads
//!    only durable data, and not what a crashed process left in the page cache.
//! 2. Examine the log without writing. `read_segments` reads the needed segments, and `classify`
//!    separates corruption from a torn tail. The result is a [`RecoveryPlan`] or an error.
//! 3. Apply the plan: rewrite reconstructed links, seals and padding, zero the torn tail, and
//!    remove unneeded segments.
//! 4. Build the [`Wal`] from the remaining segments.
//!
//! # Crash safety
//!
//! Lost history is detected in step 2, before any file is modified. Step 3 only restores original
//! bytes, and erases data that is unneeded or not known to have been durable. The torn tail may be
//! the only proof that a corrupt batch was durable, so the rewrites are synced before it is erased.
//! After a crash during recovery, the next opening therefore recovers the same entries.

pub(crate) mod classify;
pub(crate) mod read_segments;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

pub use self::classify::TornTail;
use self::classify::{RecoveryPlan, plan_recovery};
pub use self::read_segments::OpenChecks;
use self::read_segments::{Content, Part, corrupt, unknown_loss};
use crate::active::{Active, PreparedSegment};
use crate::batch::Before;
use crate::checked_reader::CheckedReader;
use crate::disk::{Disk, File, Lock, uninterrupted, write_all_at};
use crate::entry::Position;
use crate::error::{CreateError, Damage, Failure, LostRange, OpenError};
use crate::exchange::is_under_way;
use crate::file_cache::FileCache;
use crate::index::{Extents, Segment, Segments};
use crate::inventory::{Inventory, sync_and_drop_cache, take_inventory};
use crate::options::{LogId, Options};
use crate::record::Boundary;
use crate::segment::{segment_name, temporary_name, write_zeros};
use crate::source::Source;
use crate::terms::TermRuns;
use crate::wal::{LOCK_NAME, Wal, reading_view, remove_temporaries, take_lock};

/// The result of recovery when a log is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovery {
    /// How the log ended.
    pub ending: LogEnd,
    /// The entries whose payloads are corrupt. Reading them fails until they are repaired.
    pub lost: Vec<Position>,
    /// The segment and offset of each corrupt link, seal or padding that was reconstructed.
    pub mended: Vec<(u64, u64)>,
    /// The sequence numbers of the unneeded segments that were removed.
    pub removed: Vec<u64>,
    /// The number of batches read. Segments that were accepted by their seals are not counted.
    pub batches: u64,
    /// The number of entries in those batches.
    pub entries: u64,
}

/// How a log ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEnd {
    /// The log was closed cleanly: no write was in flight, and all its data was durable.
    Closed,
    /// The log was not closed, but ends with a complete batch.
    Whole,
    /// The log ended with an incomplete write that nothing proves durable. That write was erased.
    Torn(TornTail),
}

impl Wal {
    /// Reads the ID of the log in a directory from its segment headers. Returns `None` if no header
    /// is intact. The log must not be in use.
    pub fn identify(disk: Arc<dyn Disk>) -> Result<Option<LogId>, OpenError> {
        identify(&FileCache::new(disk), &mut CheckedReader::default())
    }

    /// Opens the log in a directory and verifies all its payloads, or creates a log if the
    /// directory is empty. The [`Recovery`] is `None` for a new log.
    ///
    /// After a crash during creation, the next call creates the log again. Damage is handled as in
    /// [`open`](Wal::open): corrupt payloads and a torn last batch are reported in the `Recovery`,
    /// and lost history is an error, as is another [`Options::log_id`]. A directory that contains
    /// other files but no log fails with an [`OpenError::Io`] of the kind
    /// [`DirectoryNotEmpty`](io::ErrorKind::DirectoryNotEmpty). These errors modify no file.
    ///
    /// A log whose segments were all deleted looks like an empty directory. Use `open` if you know
    /// that the log must exist.
    pub fn open_or_create(
        disk: Arc<dyn Disk>,
        options: Options,
    ) -> Result<(Wal, Option<Recovery>), OpenError> {
        let unlisted = |error| Failure::new("list", disk.path(""), error);
        // Listing the names first ensures that a segment that another process is creating is never
        // mistaken for a foreign file.
        let foreign = foreign_name(&*disk).map_err(unlisted)?;
        if !Wal::exists(&*disk).map_err(unlisted)? {
            if let Some(name) = foreign {
                let text = format!("the directory contains {name:?} but no log; use an empty one");
                let error = io::Error::new(io::ErrorKind::DirectoryNotEmpty, text);
                return Err(Failure::new("create a log in", disk.path(""), error).into());
            }
            match Wal::create(Arc::clone(&disk), options.clone()) {
                Ok(wal) => return Ok((wal, None)),
                Err(CreateError::Exists { .. }) => {}
                Err(CreateError::Locked { path }) => return Err(OpenError::Locked { path }),
                Err(CreateError::Options(error)) => return Err(error.into()),
                Err(CreateError::Io(failure)) => return Err(failure.into()),
            }
        }
        let (wal, recovery) = Wal::open(disk, options, OpenChecks::default())?;
        Ok((wal, Some(recovery)))
    }

    /// Opens an existing log. It never creates one.
    ///
    /// Recovery erases a torn tail, and everything in the returned log is durable. Corrupt payloads
    /// do not prevent opening, and are listed in [`Recovery::lost`]. Lost history fails with
    /// [`OpenError::Corrupt`], and no file is modified.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: Options,
        check: OpenChecks<'_>,
    ) -> Result<(Wal, Recovery), OpenError> {
        options.validate()?;
        let path = disk.path("");
        let no_log = || OpenError::NoLog { path: path.clone() };
        if !Wal::exists(&*disk)
            .map_err(|error| OpenError::Io(Failure::new("list", disk.path(""), error)))?
        {
            return Err(no_log());
        }
        let disk = Arc::new(FileCache::new(disk));
        let lock =
            take_lock(&*disk)?.ok_or_else(|| OpenError::Locked { path: disk.path("LOCK") })?;
        let lock = Arc::new(lock);
        let mut reader = CheckedReader::default();
        if let Some(expected) = options.log_id {
            check_log_id(&*disk, expected, &mut reader)?;
        }
        sync_and_drop_cache(&*disk)?;
        let examined = examine(&*disk, check, &mut reader)?.ok_or_else(no_log)?;
        let Examined { mut plan, segments, runs } = examined;
        plan.replace_spare(options.segment_bytes, disk.room().unwrap_or(0));
        apply_recovery_plan(&*disk, &plan)?;
        remove_temporaries(&*disk)?;
        let (mut wal, recovery) = build(disk, options, lock, plan, segments)?;
        wal.runs = runs;
        Ok((wal, recovery))
    }
}

/// A name in the directory that neither an interrupted [`Wal::create`] nor `mkfs` leaves behind.
fn foreign_name(disk: &dyn Disk) -> io::Result<Option<String>> {
    let expected = [LOCK_NAME, &temporary_name(1, 0), "lost+found"];
    let mut names =
        disk.list()?.into_iter().chain(disk.subdirectories()?).chain(disk.other_names()?);
    Ok(names.find(|name| !expected.contains(&name.as_str())))
}

/// Rejects a log with an unexpected ID. Such a log can pass every integrity check, although it has
/// none of the writes that the expected log acknowledged.
fn check_log_id(
    disk: &dyn Disk,
    expected: LogId,
    reader: &mut CheckedReader,
) -> Result<(), OpenError> {
    match identify(disk, reader)? {
        Some(found) if found != expected => {
            Err(OpenError::OtherLog { path: disk.path(""), found, expected })
        }
        _ => Ok(()),
    }
}

/// The log ID on which all intact segment headers agree.
fn identify(disk: &dyn Disk, reader: &mut CheckedReader) -> Result<Option<LogId>, OpenError> {
    let inventory = take_inventory(disk, reader)?;
    Ok(inventory.map(|Inventory { log_id, .. }| log_id).filter(|log_id| *log_id != LogId::NONE))
}

/// A log that can be opened, before its recovery plan is applied.
#[derive(Debug)]
pub(crate) struct Examined {
    pub(crate) plan: RecoveryPlan,
    segments: Segments,
    pub(crate) runs: TermRuns,
}

impl Examined {
    /// The position before the first entry, and the last entry.
    pub(crate) fn ends(&self) -> (Position, Position) {
        let newest = self.plan.parts.last();
        let Boundary { start, last, .. } = newest.map(Part::boundary).unwrap_or_default();
        (start, last)
    }
}

/// Determines whether a log can be opened, without modifying it. Returns `None` if there is no
/// segment.
///
/// If a read failed and a later read of the same bytes succeeded, the result is replaced with an
/// I/O error. A transient failure must not be reported as corruption or cause data to be erased.
pub(crate) fn examine(
    disk: &dyn Disk,
    check: OpenChecks<'_>,
    reader: &mut CheckedReader,
) -> Result<Option<Examined>, OpenError> {
    reader.forget_refused();
    let examined = examine_once(disk, check, reader);
    match reader.take_inconsistency() {
        Some(inconsistency) => {
            Err(OpenError::Io(Failure::new("read", disk.path(""), inconsistency)))
        }
        None => examined,
    }
}

fn examine_once(
    disk: &dyn Disk,
    check: OpenChecks<'_>,
    reader: &mut CheckedReader,
) -> Result<Option<Examined>, OpenError> {
    let names = disk.list().map_err(|error| Failure::new("list", disk.path(""), error))?;
    if is_under_way(&names) {
        return Err(OpenError::HalfSalvaged { path: disk.path("") });
    }
    let Some(mut plan) = plan_recovery(disk, check, reader)? else { return Ok(None) };
    let segments = build_segments(&plan.parts);
    check_coverage(&segments, &plan)?;
    retain_live_losses(&mut plan, &segments);
    let runs = all_runs(&plan.parts).ok_or_else(|| contradiction(disk, &plan.parts))?;
    Ok(Some(Examined { plan, segments, runs }))
}

/// Builds the index through which readers find entries.
fn build_segments(parts: &[Part]) -> Segments {
    let mut segments = Segments::default();
    for part in parts {
        let (first, last, end, extents) = match &part.content {
            Content::Scanned(scan) => {
                let last = scan.log_state.boundary.last.index;
                (scan.log_state.low, last, scan.end, Some(scan.extents.clone()))
            }
            Content::Sealed(sealed) => {
                (sealed.seal.low, sealed.seal.boundary.last.index, sealed.end, None)
            }
        };
        let segment = Segment {
            sequence: part.source.sequence,
            file: Arc::clone(&part.source.file),
            path: part.source.path.clone(),
            capacity: part.source.capacity,
            seed: part.source.seed.clone(),
            first,
            last,
            end,
            extents: Default::default(),
            walked: Default::default(),
        };
        if let Some(extents) = extents {
            let _ = segment.extents.set(extents);
        }
        segments.push(segment);
    }
    segments
}

/// Removes from `plan.lost` the entries that were dropped, or truncated by a later segment. Their
/// payloads are never read again.
fn retain_live_losses(plan: &mut RecoveryPlan, segments: &Segments) {
    let start = plan.parts.last().map_or(0, |part| part.boundary().start.index);
    plan.lost.retain(|(sequence, lost)| {
        let holder = segments.find(lost.index).map(|segment| segment.sequence);
        holder == Some(*sequence) && lost.index > start
    });
}

/// Checks that every index between the start and the end of the log is in a segment.
fn check_coverage(segments: &Segments, plan: &RecoveryPlan) -> Result<(), OpenError> {
    let (Some(oldest), Some(newest)) = (plan.parts.first(), plan.parts.last()) else {
        return Ok(());
    };
    let boundary = newest.boundary();
    match segments.first_gap(boundary.start.index.saturating_add(1), boundary.last.index) {
        None => Ok(()),
        Some(gap) => {
            let after = Position { index: gap.saturating_sub(1), term: boundary.start.term };
            let lost = LostRange { after, through: None, term_max: Some(boundary.last.term) };
            Err(corrupt(&oldest.source, 0, Damage::Chain, lost))
        }
    }
}

/// The error for segments that are intact individually but disagree about the terms of entries.
fn contradiction(disk: &dyn Disk, parts: &[Part]) -> OpenError {
    let lost = unknown_loss(Position::default());
    match parts.first() {
        Some(part) => corrupt(&part.source, 0, Damage::Chain, lost),
        None => OpenError::NoLog { path: disk.path("") },
    }
}

/// Applies a recovery plan. This is idempotent, and can be repeated after an interruption.
pub(crate) fn apply_recovery_plan(disk: &dyn Disk, plan: &RecoveryPlan) -> Result<(), OpenError> {
    // The torn tail is erased last, because it may be the evidence that these bytes were durable.
    for mend in &plan.rewrites {
        let source = &mend.source;
        let failed = |operation, error| Failure::new(operation, &source.path, error);
        write_all_at(&*source.file, &mend.bytes, mend.offset)
            .map_err(|error| failed("mend", error))?;
        uninterrupted(|| source.file.sync_data()).map_err(|error| failed("sync", error))?;
    }
    for wipe in &plan.zero_ranges {
        let source = &wipe.source;
        let failed = |operation, error| Failure::new(operation, &source.path, error);
        write_zeros(&*source.file, wipe.from, wipe.to).map_err(|error| failed("wipe", error))?;
        uninterrupted(|| source.file.sync_data()).map_err(|error| failed("sync", error))?;
    }
    remove_all(disk, plan)
}

/// Removes the segments that the log does not need.
///
/// Those before the start can be removed in any order, because the log records its first needed
/// segment. Those after the end are removed from the highest number down, each durably before the
/// next, because a gap left by a crash would look like a missing segment.
fn remove_all(disk: &dyn Disk, plan: &RecoveryPlan) -> Result<(), OpenError> {
    let oldest = plan.parts.first().map_or(0, |part| part.source.sequence);
    let mut sequences = plan.remove.clone();
    sequences.sort_unstable_by(|left, right| right.cmp(left));
    let (before, behind): (Vec<u64>, Vec<u64>) =
        sequences.into_iter().partition(|sequence| *sequence < oldest);
    let together = behind.chunks(1).chain(std::iter::once(&before[..]));
    for sequences in together.filter(|sequences| !sequences.is_empty()) {
        for sequence in sequences {
            let name = segment_name(*sequence);
            disk.remove(&name).map_err(|error| Failure::new("remove", disk.path(&name), error))?;
        }
        uninterrupted(|| disk.sync())
            .map_err(|error| Failure::new("sync directory", disk.path(""), error))?;
    }
    Ok(())
}

fn build(
    disk: Arc<FileCache>,
    options: Options,
    lock: Arc<Lock>,
    mut plan: RecoveryPlan,
    mut segments: Segments,
) -> Result<(Wal, Recovery), OpenError> {
    let no_log = || OpenError::NoLog { path: disk.path("") };
    let mut batches = 0_u64;
    let mut entries = 0_u64;
    for part in &plan.parts {
        if let Content::Scanned(scan) = &part.content {
            batches = batches.saturating_add(scan.batches);
            entries = entries.saturating_add(scan.entries);
        }
    }
    let newest = plan.parts.pop().ok_or_else(no_log)?;
    let source = newest.source;
    let Content::Scanned(scan) = newest.content else { return Err(no_log()) };
    let spare = plan.spare.take().map(|source| unused(&disk, source)).transpose()?;
    let successor = plan.successor.take().map(|source| unused(&disk, source)).transpose()?;
    let is_closed = scan.closed;
    let active = match (scan.seal_offset, successor) {
        (Some(seal_offset), Some(successor)) => {
            let boundary = scan.log_state.boundary;
            let seal = (seal_offset, scan.end);
            let log_id = plan.log_id;
            let crc = scan.last_crc;
            let active = Active::unlinked(log_id, successor, boundary, seal, crc, Before::Synced);
            segments.push(reading_view(&active, Extents::default()));
            active
        }
        _ => Active {
            sequence: source.sequence,
            file: hold(&disk, &source)?,
            path: source.path,
            capacity: source.capacity,
            seed: source.seed,
            end: scan.end,
            last_crc: scan.last_crc,
            log_state: scan.log_state,
            unlinked: None,
            before: Before::Synced,
            is_closed,
        },
    };
    let lost: BTreeMap<u64, Position> =
        plan.lost.iter().map(|(_, lost)| (lost.index, *lost)).collect();
    let mended = plan.rewrites.iter().map(|mend| (mend.source.sequence, mend.offset)).collect();
    let recovery = Recovery {
        ending: match plan.torn {
            Some(torn) => LogEnd::Torn(torn),
            None if is_closed => LogEnd::Closed,
            None => LogEnd::Whole,
        },
        lost: lost.values().copied().collect(),
        mended,
        removed: std::mem::take(&mut plan.remove),
        batches,
        entries,
    };
    let log_id = plan.log_id;
    let mut wal = Wal::assemble(disk, options, log_id, lock, segments, active);
    wal.lost = lost;
    wal.spare = spare;
    Ok((wal, recovery))
}

fn unused(disk: &FileCache, source: Source) -> Result<PreparedSegment, Failure> {
    let file = hold(disk, &source)?;
    let Source { sequence, path, capacity, .. } = source;
    Ok(PreparedSegment { sequence, file, path, capacity })
}

/// Opens a segment for writing and keeps it open, so that no write has to wait for an `open`.
fn hold(disk: &FileCache, source: &Source) -> Result<Arc<dyn File>, Failure> {
    let held = disk.hold(&segment_name(source.sequence)).and_then(|file| {
        file.unshare()?;
        Ok(file)
    });
    held.map_err(|error| Failure::new("open", &source.path, error))
}

/// Combines the term runs of all segments. Returns `None` if they contradict each other.
fn all_runs(parts: &[Part]) -> Option<TermRuns> {
    let mut runs = TermRuns::default();
    for part in parts {
        match &part.content {
            Content::Scanned(scan) => {
                runs.truncate_after(scan.log_state.low.saturating_sub(1));
                scan.log_state.runs.iter().try_for_each(|run| runs.push(run))?;
            }
            Content::Sealed(sealed) => {
                runs.truncate_after(sealed.seal.low.saturating_sub(1));
                sealed.seal.runs.iter().flatten().try_for_each(|run| runs.push(*run))?;
            }
        }
    }
    if let Some(newest) = parts.last() {
        let boundary = newest.boundary();
        runs.truncate_after(boundary.last.index);
        runs.drop_through(boundary.start.index, boundary.last.index);
    }
    Some(runs)
}
