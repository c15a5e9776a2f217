//! Salvage: makes a log with lost history open again by discarding the part that cannot be
//! verified.
//!
//! A log has *lost history* if a segment, a link, a batch header or a batch directory was durable
//! and is now corrupt or missing. Opening such a log fails with [`OpenError::Corrupt`].
//!
//! # What is discarded, and why
//!
//! A log is a gapless sequence of entries, so a salvage can keep only one side of the damage.
//! With damage in several places, the rules below apply repeatedly, and one intact range remains.
//!
//! - **Normally it keeps the older side.** It discards everything from the first corrupt location
//!   on, including intact batches and segments. Their entries would follow a gap, and the lost
//!   records may have included truncations or metadata on which they depend.
//! - **If the oldest needed segment is missing or unusable as a whole, it keeps the newer side,**
//!   because no older side exists. The log then starts at the oldest segment from which consecutive
//!   segments with intact links lead to the newest one. All earlier entries are dropped like a
//!   compacted prefix.
//! - **A corrupt payload alone causes nothing to be discarded.** The entry keeps its index and
//!   term, and can still be repaired. A torn tail is erased, as it is when the log is opened.
//!
//! `truncate` has the exact rules, and `report` lists the readable entries that they discard.
//!
//! # Consequences for the caller
//!
//! A salvaged log lacks acknowledged entries. Discarding the newer side also reverts the other
//! records there: the metadata returns to an earlier version, and truncated entries can reappear.
//! The log does not record that it was salvaged. A program without another copy of the data should
//! [extract](crate::extract) the entries first. If the log belongs to a Raft server, that server
//! may have forgotten entries and votes, and must not vote under its old identity afterwards.
//!
//! # Steps
//!
//! 1. Apply the rules to an in-memory `overlay` of the directory. The result is the *draft*.
//! 2. Write each segment that the draft changed or added to a temporary file, and sync it.
//! 3. Verify that the log opens with these files and matches the draft.
//! 4. Commit an [`Exchange`], the durable list of the renames in step 5.
//! 5. Rename the changed and discarded segments to `*.lost.N`, which the log ignores. Then move the
//!    new files into place, and remove the list.
//!
//! # Crash safety
//!
//! A salvage never modifies or deletes an existing segment, so all discarded bytes remain in the
//! `*.lost.N` files. Step 4 is the commit point. A crash before it leaves the original log and some
//! temporary files. After it, the log does not open until another salvage has completed step 5. If
//! a new file is corrupt or missing by then, that salvage restores the original names and starts
//! again from step 1.

mod overlay;
mod report;
mod truncate;

use std::fmt;
use std::sync::Arc;

use crate::backup::copy;
use crate::checked_reader::CheckedReader;
use crate::disk::{Disk, uninterrupted};
use crate::entry::Position;
use crate::error::{Damage, Failure, IndexRange, OpenError};
use crate::exchange::{Exchange, prepared_name};
use crate::inspect::Inspector;
use crate::inventory::sync_and_drop_cache;
use crate::open::read_segments::OpenChecks;
use crate::open::{Examined, apply_recovery_plan, examine};
use crate::salvage::overlay::OverlayDisk;
use crate::salvage::report::ReadableEntries;
use crate::salvage::truncate::Truncator;
use crate::segment::parse_segment_name;

/// The result of a salvage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Salvage {
    /// The position before the first remaining entry.
    pub start: Position,
    /// The last remaining entry.
    pub last: Position,
    /// The paths of the `*.lost.N` files, which preserve the replaced and discarded segments.
    pub aside: Vec<String>,
}

/// The predicted result of a salvage. The `Display` text is a summary for an operator.
#[derive(Debug)]
pub struct Plan {
    /// The error that prevents opening, with the location of the damage and the lost entries.
    pub damage: OpenError,
    /// The position before the first entry that would remain.
    pub start: Position,
    /// The last entry that would remain.
    pub last: Position,
    /// The readable entries that would be discarded because damage separates them from the
    /// remaining log, as the first and last position of each range. Entries that the log itself has
    /// truncated or dropped are not listed. [`Inspector::extract`] can read the listed entries, but
    /// only before the salvage.
    pub given_up: Vec<(Position, Position)>,
    /// Whether an earlier salvage was interrupted after its commit point and must be completed.
    pub is_begun: bool,
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kept = self.start.index.saturating_add(1)..=self.last.index;
        match kept.is_empty() {
            true => write!(formatter, "a salvage keeps no entries")?,
            false => write!(formatter, "a salvage keeps {}", IndexRange(&kept))?,
        }
        for (number, (first, last)) in self.given_up.iter().enumerate() {
            let lead = if number == 0 { " and discards readable" } else { "," };
            write!(formatter, "{lead} {}", IndexRange(&(first.index..=last.index)))?;
        }
        if self.given_up.is_empty() {
            return Ok(());
        }
        write!(formatter, "\nhint: if this log is the only copy, copy its directory first")
    }
}

/// The salvaged log on an in-memory overlay, before any file is changed.
#[derive(Debug)]
struct Draft {
    disk: Arc<OverlayDisk>,
    left: Examined,
}

impl Inspector {
    /// Makes a log with lost history open again. Discards everything from the first corrupt
    /// location on or, if the beginning of the log is missing, everything before the intact
    /// segments at its end.
    ///
    /// **This also discards intact entries**: one corrupt batch header costs all entries after it.
    /// [`plan_salvage`](Inspector::plan_salvage) lists them. If the log is the only copy of its
    /// data, save them with [`extract`](Inspector::extract) first.
    ///
    /// A log that already opens is not modified. If no part of the log can be kept, this fails with
    /// the error that prevents opening. A failure or a crash loses no further data: the log is
    /// either unchanged, or does not open until a second salvage has reached the same result.
    pub fn salvage(&self) -> Result<Salvage, OpenError> {
        self.salvage_if(|_| Ok(()))
    }

    /// Salvages the log according to `plan`. Fails without discarding anything if the remaining log
    /// would start or end elsewhere, because the disk now returns different data.
    ///
    /// This discards the readable entries in [`Plan::given_up`]. To keep them, call
    /// [`extract`](Inspector::extract) first.
    pub fn carry_out(&self, plan: &Plan) -> Result<Salvage, OpenError> {
        self.salvage_if(|left| {
            if left == (plan.start, plan.last) {
                return Ok(());
            }
            Err(self.changed("the result would differ from the plan; nothing was discarded"))
        })
    }

    /// Computes what [`salvage`](Inspector::salvage) would keep and discard, without modifying the
    /// log. Returns `None` if the log already opens, and fails if no part of it can be kept.
    pub fn plan_salvage(&self) -> Result<Option<Plan>, OpenError> {
        let exchange = Exchange::read(&*self.disk)?;
        let original = self.original()?;
        let damage = match examine(&*original, self.check(), &mut CheckedReader::default()) {
            Ok(Some(_)) if exchange.is_none() => return Ok(None),
            Ok(Some(_)) => OpenError::HalfSalvaged { path: self.disk.path("") },
            Ok(None) => return Err(OpenError::NoLog { path: self.disk.path("") }),
            Err(damage @ OpenError::Corrupt { .. }) => damage,
            Err(error) => return Err(error),
        };
        let left = match &exchange {
            Some(exchange) => self.after(exchange)?,
            None => None,
        };
        let left = match left {
            Some(left) => left,
            None => self.draft()?.left,
        };
        let (start, last) = left.ends();
        let damage = exclude_kept_entries(damage, last);
        let mut entries = ReadableEntries::default();
        self.dump(|item| entries.note(&item))?;
        let given_up = entries.without(start, last, &left.runs);
        let is_begun = exchange.is_some();
        Ok(Some(Plan { damage, start, last, given_up, is_begun }))
    }

    /// The directory as it was before an interrupted salvage, or the directory itself if there is
    /// none. The renames are undone on an overlay only.
    pub(crate) fn original(&self) -> Result<Arc<dyn Disk>, OpenError> {
        let Some(exchange) = Exchange::read(&*self.disk)? else {
            return Ok(Arc::clone(&self.disk));
        };
        let draft = self.overlay(Arc::clone(&self.disk))?;
        exchange.undo(&*draft)?;
        Ok(draft)
    }

    fn overlay(&self, disk: Arc<dyn Disk>) -> Result<Arc<OverlayDisk>, Failure> {
        OverlayDisk::over(disk).map_err(|error| Failure::new("list", self.disk.path(""), error))
    }

    /// Computes the salvaged log on an overlay.
    fn draft(&self) -> Result<Draft, OpenError> {
        let disk = self.overlay(self.original()?)?;
        let left = Truncator::on(Arc::clone(&disk)).run()?;
        // Recovery also runs on the overlay, so that a torn tail or a segment that it removes is
        // preserved in a `*.lost.N` file too.
        apply_recovery_plan(&*disk, &left.plan)?;
        Ok(Draft { disk, left })
    }

    /// Examines, on an overlay, the log that completing `exchange` would produce. Returns `None` if
    /// a prepared file is damaged or may have been deleted.
    fn after(&self, exchange: &Exchange) -> Result<Option<Examined>, OpenError> {
        if exchange.is_ambiguous(&*self.disk)? {
            return Ok(None);
        }
        let disk = self.overlay(Arc::clone(&self.disk))?;
        exchange.finish(&*disk)?;
        match examine(&*disk, OpenChecks::default(), &mut CheckedReader::default()) {
            Err(OpenError::Corrupt { .. }) => Ok(None),
            // The draft had no torn tail, so the last batch has been corrupted since then.
            Ok(Some(examined)) if examined.plan.torn.is_some() => Ok(None),
            examined => examined,
        }
    }

    /// Runs or resumes a salvage. `approve` receives the start and the last position of the
    /// resulting log, and can cancel the salvage by returning an error.
    fn salvage_if(
        &self,
        approve: impl Fn((Position, Position)) -> Result<(), OpenError>,
    ) -> Result<Salvage, OpenError> {
        sync_and_drop_cache(&*self.disk)?;
        if let Some(exchange) = Exchange::read(&*self.disk)? {
            // The directory was just synced, so the exchange is durably committed even if the
            // previous process crashed before its own sync.
            if let Some(left) = self.after(&exchange)? {
                let ends = left.ends();
                approve(ends)?;
                return self.finish_exchange(&exchange, ends);
            }
            // A prepared file is corrupt or missing. The original segments still exist, so the
            // salvage can start again from them.
            exchange.undo(&*self.disk)?;
        }
        match examine(&*self.disk, self.check(), &mut CheckedReader::default()) {
            Ok(Some(examined)) => {
                let (start, last) = examined.ends();
                approve((start, last))?;
                return Ok(Salvage { start, last, aside: Vec::new() });
            }
            Ok(None) => return Err(OpenError::NoLog { path: self.disk.path("") }),
            Err(OpenError::Corrupt { .. }) => {}
            Err(error) => return Err(error),
        }
        let draft = self.draft()?;
        let ends = draft.left.ends();
        approve(ends)?;
        self.remove_prepared()?;
        let exchange = self.prepare(&draft).inspect_err(|_| {
            // This cleanup is best effort: the next salvage removes any remaining files.
            let _ = self.remove_prepared();
        })?;
        // This is the commit point. The log does not open until the exchange has ended.
        Exchange::commit(&*self.disk)?;
        self.finish_exchange(&exchange, ends)
    }

    /// Durably writes the new segments under temporary names, verifies that the log opens with
    /// them, and writes the exchange without committing it.
    fn prepare(&self, draft: &Draft) -> Result<Exchange, OpenError> {
        let disk = &*self.disk;
        let names = disk.list().map_err(|error| Failure::new("list", disk.path(""), error))?;
        let kept = draft.list()?;
        let changed = draft.disk.changed();
        let is_set_aside = |name: &&String| {
            parse_segment_name(name).is_some() && (!kept.contains(*name) || changed.contains(*name))
        };
        let mut exchange = Exchange::default();
        for name in names.iter().filter(is_set_aside) {
            exchange.put_aside(name, &names);
        }
        for name in &changed {
            let Some(sequence) = parse_segment_name(name) else { continue };
            let prepared = prepared_name(sequence);
            copy(&*draft.disk, name, disk, &prepared)
                .map_err(|error| Failure::new("make", disk.path(&prepared), error))?;
            exchange.put(&prepared, name);
        }
        uninterrupted(|| disk.sync())
            .map_err(|error| Failure::new("sync directory", disk.path(""), error))?;
        // `copy` writes zeros for unreadable sectors. Without this check, a sector that has failed
        // since the draft was computed would silently cost additional entries.
        let made = self.after(&exchange)?;
        let matches_draft = made.is_some_and(|made| {
            made.ends() == draft.left.ends() && made.plan.lost == draft.left.plan.lost
        });
        if !matches_draft {
            return Err(
                self.changed("the salvaged files failed verification after they were written")
            );
        }
        exchange.write(disk)?;
        Ok(exchange)
    }

    /// Performs the renames of a committed exchange.
    fn finish_exchange(
        &self,
        exchange: &Exchange,
        (start, last): (Position, Position),
    ) -> Result<Salvage, OpenError> {
        exchange.finish(&*self.disk)?;
        let aside = exchange.names_aside().map(|name| self.disk.path(name)).collect();
        Ok(Salvage { start, last, aside })
    }

    /// Removes the temporary files of a salvage that did not reach its commit point.
    fn remove_prepared(&self) -> Result<(), Failure> {
        let disk = &self.disk;
        let names = disk.list().map_err(|error| Failure::new("list", disk.path(""), error))?;
        for name in names.iter().filter(|name| Exchange::is_prepared_name(name)) {
            disk.remove(name).map_err(|error| Failure::new("remove", disk.path(name), error))?;
        }
        Ok(())
    }

    fn changed(&self, what: &str) -> OpenError {
        let error = std::io::Error::other(what.to_owned());
        Failure::new("salvage", self.disk.path(""), error).into()
    }
}

impl Draft {
    fn list(&self) -> Result<Vec<String>, Failure> {
        let disk = &self.disk;
        disk.list().map_err(|error| Failure::new("list", disk.path(""), error))
    }
}

/// Narrows the loss that is reported for a segment file that is too short. Opening reports the
/// whole segment as lost, but the salvage keeps its entries through `last`.
fn exclude_kept_entries(damage: OpenError, last: Position) -> OpenError {
    match damage {
        OpenError::Corrupt { segment, sequence, offset, damage: Damage::Length, mut lost } => {
            lost.after = lost.after.max(last);
            lost.through = lost.through.filter(|through| *through >= lost.after.index);
            OpenError::Corrupt { segment, sequence, offset, damage: Damage::Length, lost }
        }
        damage => damage,
    }
}
