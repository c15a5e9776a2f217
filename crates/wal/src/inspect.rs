//! Offline inspection: summarizes and verifies a log that is not in use.
//!
//! In this module, only [`Inspector::mend`] modifies the log. The other methods report what
//! recovery would change.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::checked_reader::CheckedReader;
use crate::disk::{Disk, Lock};
use crate::entry::{Metadata, Position};
use crate::error::{Failure, OpenError};
use crate::file_cache::FileCache;
use crate::inventory::{Inventory, sequences, sync_and_drop_cache, take_inventory};
use crate::open::classify::{RecoveryPlan, TornTail};
use crate::open::read_segments::{Content, OpenChecks};
use crate::open::{Examined, apply_recovery_plan, examine};
use crate::options::LogId;
use crate::segment::segment_name;
use crate::wal::{Wal, remove_temporaries, take_lock};

/// Access to a log that is not in use, for inspection and repair. It holds the directory's lock.
#[derive(Debug)]
pub struct Inspector {
    pub(crate) disk: Arc<dyn Disk>,
    floor: Option<u64>,
    _lock: Lock,
}

/// The condition of a log.
#[derive(Debug)]
pub enum Health {
    /// All data that the log needs is intact.
    Clean,
    /// The log is intact except for an incomplete last write, which opening erases.
    Torn(TornTail),
    /// Payloads are corrupt, or links, seals or padding need reconstruction. No history is lost.
    Damaged(Vec<Finding>),
    /// History is lost, and opening fails with this error. [`Inspector::extract`] reads the entries
    /// that remain.
    Lost(OpenError),
}

/// Corruption that does not prevent the log from opening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The payload of an entry is corrupt. If the log is replicated, another replica may have it.
    LostPayload {
        /// The sequence number of the segment.
        segment: u64,
        /// The offset of the batch that contains the entry.
        offset: u64,
        /// The entry.
        position: Position,
    },
    /// A link, seal or padding is corrupt, and opening reconstructs it.
    Mendable {
        /// The sequence number of the segment.
        segment: u64,
        /// The offset of the corrupt bytes.
        offset: u64,
    },
}

/// The changes that [`Inspector::mend`] made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mended {
    /// The torn tail that was erased.
    pub torn: Option<TornTail>,
    /// The segment and offset of each link, seal or padding that was reconstructed.
    pub places: Vec<(u64, u64)>,
    /// The sequence numbers of the unneeded segments that were removed.
    pub removed: Vec<u64>,
}

/// An overview of a log and its segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The ID of the log.
    pub log_id: LogId,
    /// The position before the first entry.
    pub start: Position,
    /// The last entry.
    pub last: Position,
    /// The newest metadata.
    pub metadata: Option<Metadata>,
    /// The first index of each term, ascending.
    pub terms: Vec<Position>,
    /// All segment files, oldest first.
    pub segments: Vec<SegmentSummary>,
}

/// An overview of one segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The sequence number.
    pub sequence: u64,
    /// The path of the file.
    pub path: String,
    /// The size of the file.
    pub bytes: u64,
    /// The offset at which the last batch ends, or 0 for an obsolete segment or a spare.
    pub used_bytes: u64,
    /// The role of the segment in the log.
    pub role: Role,
}

/// The role of a segment file in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The log no longer needs the segment and will remove it.
    Obsolete,
    /// The segment is complete and ends with a seal.
    Sealed,
    /// New batches are appended to the segment.
    Active,
    /// The segment is preallocated and empty.
    Spare,
}

impl Inspector {
    /// Locks the directory of a log, so that the log cannot change during the inspection.
    ///
    /// A directory without a log is not modified. Otherwise a missing lock file is created; use a
    /// [`ReadOnlyDisk`](crate::ReadOnlyDisk) to prevent that.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Inspector, OpenError> {
        let exists = Wal::exists(&*disk);
        if !exists.map_err(|error| Failure::new("list", disk.path(""), error))? {
            return Err(OpenError::NoLog { path: disk.path("") });
        }
        let lock =
            take_lock(&*disk)?.ok_or_else(|| OpenError::Locked { path: disk.path("LOCK") })?;
        Ok(Inspector { disk: Arc::new(FileCache::new(disk)), floor: None, _lock: lock })
    }

    /// Sets an index that is known to have been durable in the log. Anything that fails opening
    /// with this [floor](OpenChecks::floor) is then reported as lost history, and is not mended.
    #[must_use]
    pub fn with_floor(self, floor: Option<u64>) -> Inspector {
        Inspector { floor, ..self }
    }

    /// The checks for a full verification: every payload, and the floor.
    pub(crate) fn check(&self) -> OpenChecks<'static> {
        OpenChecks { floor: self.floor, ..OpenChecks::default() }
    }

    pub(crate) fn inventory(&self, reader: &mut CheckedReader) -> Result<Inventory, OpenError> {
        let inventory = take_inventory(&*self.disk, reader)?;
        inventory.ok_or_else(|| OpenError::NoLog { path: self.disk.path("") })
    }

    pub(crate) fn examine(
        &self,
        check: OpenChecks<'_>,
        reader: &mut CheckedReader,
    ) -> Result<Examined, OpenError> {
        let examined = examine(&*self.disk, check, reader)?;
        examined.ok_or_else(|| OpenError::NoLog { path: self.disk.path("") })
    }

    /// Drops the log's pages from the page cache, so that later reads come from the disk. Unsynced
    /// pages stay cached.
    pub fn forget_cached(&self) -> Result<(), OpenError> {
        for sequence in sequences(&*self.disk)? {
            let name = segment_name(sequence);
            let forgotten = self.disk.open(&name).and_then(|file| file.drop_cache());
            forgotten
                .map_err(|error| Failure::new("drop the cache of", self.disk.path(&name), error))?;
        }
        Ok(())
    }

    /// Verifies all data that the log needs, and returns the log's condition.
    ///
    /// Fails only if the condition cannot be determined, for example because there is no log, the
    /// format is unsupported, or an I/O error occurs.
    pub fn verify(&self) -> Result<Health, OpenError> {
        let plan = match self.examine(self.check(), &mut CheckedReader::default()) {
            Ok(examined) => examined.plan,
            Err(error @ (OpenError::Corrupt { .. } | OpenError::HalfSalvaged { .. })) => {
                return Ok(Health::Lost(error));
            }
            Err(error) => return Err(error),
        };
        let findings = findings(&plan);
        if !findings.is_empty() {
            return Ok(Health::Damaged(findings));
        }
        Ok(match plan.torn {
            Some(torn) => Health::Torn(torn),
            None => Health::Clean,
        })
    }

    /// Performs the same recovery as opening the log: erases the torn tail, reconstructs links,
    /// seals and padding, and removes unneeded files.
    ///
    /// Corrupt payloads are not repaired. If history is lost, this fails with the same error as
    /// opening, and modifies nothing.
    pub fn mend(&self) -> Result<Mended, OpenError> {
        let mut reader = CheckedReader::default();
        sync_and_drop_cache(&*self.disk)?;
        let plan = self.examine(self.check(), &mut reader)?.plan;
        apply_recovery_plan(&*self.disk, &plan)?;
        remove_temporaries(&*self.disk)?;
        let places = plan.rewrites.iter().map(|mend| (mend.source.sequence, mend.offset)).collect();
        Ok(Mended { torn: plan.torn, places, removed: plan.remove })
    }

    /// Summarizes the log. Where possible, it reads only the header, link and seal of a sealed
    /// segment. Fails if it finds lost history.
    pub fn summarize(&self) -> Result<Summary, OpenError> {
        let mut reader = CheckedReader::default();
        let check = OpenChecks { verify_from: u64::MAX, ..OpenChecks::default() };
        let Examined { plan, runs, .. } = self.examine(check, &mut reader)?;
        let inventory = self.inventory(&mut reader)?;
        let newest = plan.parts.last();
        let boundary = newest.map(|newest| newest.boundary()).unwrap_or_default();
        let segments = inventory.heads.iter().map(|head| {
            let sequence = head.source.sequence;
            let part = plan.parts.iter().find(|part| part.source.sequence == sequence);
            let oldest = plan.parts.first().map_or(0, |part| part.source.sequence);
            let (used_bytes, role) = match part.map(|part| &part.content) {
                Some(Content::Scanned(scan)) if scan.seal_offset.is_none() => {
                    (scan.end, Role::Active)
                }
                Some(Content::Scanned(scan)) => (scan.end, Role::Sealed),
                Some(Content::Sealed(sealed)) => (sealed.end, Role::Sealed),
                None if sequence < oldest => (0, Role::Obsolete),
                None => (0, Role::Spare),
            };
            let path = head.source.path.to_string();
            SegmentSummary { sequence, path, bytes: head.source.capacity, used_bytes, role }
        });
        Ok(Summary {
            log_id: plan.log_id,
            start: boundary.start,
            last: boundary.last,
            metadata: boundary.metadata,
            terms: runs.iter().collect(),
            segments: segments.collect(),
        })
    }
}

/// Lists the corruption in a log that has not lost history.
fn findings(plan: &RecoveryPlan) -> Vec<Finding> {
    let mut offsets = BTreeMap::new();
    for part in &plan.parts {
        let Content::Scanned(scan) = &part.content else { continue };
        for batch in &scan.damaged {
            let lost = batch.lost.iter().map(|lost| ((part.source.sequence, *lost), batch.offset));
            offsets.extend(lost);
        }
    }
    let lost = plan.lost.iter().map(|(segment, position)| Finding::LostPayload {
        segment: *segment,
        offset: offsets.get(&(*segment, *position)).copied().unwrap_or_default(),
        position: *position,
    });
    let rewrites = plan
        .rewrites
        .iter()
        .map(|mend| Finding::Mendable { segment: mend.source.sequence, offset: mend.offset });
    lost.chain(rewrites).collect()
}
