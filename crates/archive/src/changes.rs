//! Lists the changes of keys in an archive, by replaying its log.
//!
//! The replay starts again at each base. Its temporary file therefore has the values of only one
//! base and of the entries after it, and damage hides only the changes until the next base.
//!
//! A replay is necessary because an entry does not say which keys it has changed. The effect of a
//! transaction, a range delete or the end of a lease depends on the state.

use std::io::{self, ErrorKind};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use kvstore::store::{HistoryPosition, PageBudget, Record};
use kvstore::wire::feed::{Changes, Moment};
use kvstore::{KeyValue, Keys, Replay, Revision};

use crate::archive::Archive;
use crate::catalog::{Catalog, Range};
use crate::error::{Error, FileError};
use crate::layout::{Base, Segment};
use crate::replay::{classify, entries_after, load};
use crate::time::{describe, local};

/// Which changes are wanted. Times are in Unix milliseconds.
pub struct ChangeQuery<'a> {
    /// The keys that may be wanted.
    pub keys: &'a Keys,
    /// Selects among `keys`.
    pub is_wanted: &'a dyn Fn(&[u8]) -> bool,
    /// The first revision of the period.
    pub first_revision: Revision,
    /// The start of the period.
    pub since_ms: u64,
    /// The end of the period.
    pub until_ms: u64,
}

/// The selected changes of one revision.
pub struct ArchivedRevision {
    /// The revision and its time.
    pub moment: Moment,
    /// Each key after its change, with the version 0 if it was deleted, and its earlier record.
    pub changes: Vec<(KeyValue, Option<Record>)>,
}

/// What a listing has covered.
pub struct Coverage {
    /// The first state of the archive.
    pub first: Moment,
    /// The last state of the archive.
    pub last: Moment,
    /// The archive has all changes until this time.
    pub until_ms: u64,
    /// Why the listing may lack changes of the period.
    pub shortfall: Option<Shortfall>,
    /// A sentence for each part of the period that the archive lacks.
    pub gaps: Vec<String>,
}

/// Why a listing may be incomplete.
pub enum Shortfall {
    /// A file of the period cannot be used.
    File(FileError),
    /// The archive has gaps in the period, or starts in it.
    Gaps,
    /// The archive ends before the period does.
    EndsEarly,
}

type Visit<'a> = &'a mut dyn FnMut(ArchivedRevision) -> ControlFlow<()>;

impl ChangeQuery<'_> {
    /// Whether the changes up to this moment precede those that are wanted.
    #[must_use]
    pub fn starts_after(&self, moment: Moment) -> bool {
        moment.revision < self.first_revision || moment.time_ms < self.since_ms
    }

    /// Whether a bound that the user has set reaches into the changes before this moment.
    fn reaches_before(&self, first: Moment) -> bool {
        let has_start = self.first_revision.0 > 0 || self.since_ms > 0;
        // A new cluster has revision 1, so no change precedes that.
        first.revision.0 > 1
            && !self.starts_after(first)
            && (has_start || self.until_ms < first.time_ms)
    }

    /// Whether a bound that the user has set is beyond the end of this range.
    fn reaches_beyond(&self, range: &Range) -> bool {
        let latest_ms = if self.until_ms == u64::MAX { self.since_ms } else { self.until_ms };
        latest_ms > range.until_ms || self.first_revision.0 > range.last.revision.0 + 1
    }
}

/// Passes the changes to `visit`, oldest first. They begin at the last base before the period.
///
/// # Errors
/// The archive has no base, a key is missing, or the storage fails.
pub fn read_changes(
    archive: &Arc<Archive>,
    query: &ChangeQuery<'_>,
    visit: Visit<'_>,
) -> Result<Coverage, Error> {
    let catalog = Catalog::require(archive)?;
    let (untimed, problems) = (Vec::new(), catalog.problems.clone());
    Reader { archive, catalog: &catalog, query, visit, untimed, problems }.read()
}

struct Reader<'a> {
    archive: &'a Arc<Archive>,
    catalog: &'a Catalog,
    query: &'a ChangeQuery<'a>,
    visit: Visit<'a>,
    /// The revisions whose time is not known yet.
    untimed: Vec<ArchivedRevision>,
    problems: Vec<FileError>,
}

impl Reader<'_> {
    fn read(mut self) -> Result<Coverage, Error> {
        let (query, reporter) = (self.query, &self.archive.reporter);
        let ranges = self.catalog.ranges(self.archive)?;
        let (Some(oldest), Some(newest)) = (ranges.first(), ranges.last()) else {
            let archived = self.catalog.archived_between(self.archive, (None, None)).next_back();
            return Err(archived.map_or(Error::NoBase, |(_, problem)| problem.into()));
        };
        let mut gaps = Vec::new();
        let start = format!("the archive starts at {}", describe(oldest.first));
        if self.add_archived(None, oldest) {
            reporter.note(&format!("the readable files start at {}", describe(oldest.first)));
        } else if query.reaches_before(oldest.first) {
            gaps.push(start);
        } else if !query.starts_after(oldest.first) {
            reporter.note(&start);
        }
        for (place, range) in ranges.iter().enumerate() {
            if range.first.time_ms > query.until_ms || self.read_range(range)?.is_break() {
                break;
            }
            let next = ranges.get(place + 1);
            if range.until_ms >= query.until_ms
                || next.is_some_and(|it| query.starts_after(it.first))
            {
                continue;
            }
            self.problems.extend(range.problem.clone());
            if let Some(next) = next.filter(|next| next.first.revision > range.last.revision)
                && !self.add_archived(Some(range), next)
                && !range.is_open()
            {
                let (from, to) = (local(range.until_ms), describe(next.first));
                gaps.push(format!("the archive has a gap from {from} to {to}"));
            }
        }
        let shortfall = match self.problems.into_iter().next() {
            Some(problem) => Some(Shortfall::File(problem)),
            None if !gaps.is_empty() => Some(Shortfall::Gaps),
            None => query.reaches_beyond(newest).then_some(Shortfall::EndsEarly),
        };
        let (first, last, until_ms) = (oldest.first, newest.last, newest.until_ms);
        Ok(Coverage { first, last, until_ms, shortfall, gaps })
    }

    /// Records and returns whether the period may need a base between two ranges that is in an
    /// archive tier.
    fn add_archived(&mut self, after: Option<&Range>, before: &Range) -> bool {
        let newest = self.catalog.archived_between(self.archive, (after, Some(before))).next_back();
        let needed = newest.filter(|_| !self.query.starts_after(before.first));
        needed.map(|(_, problem)| self.problems.push(problem)).is_some()
    }

    fn read_range(&mut self, range: &Range) -> Result<ControlFlow<()>, Error> {
        let mut bases = range.bases.iter().peekable();
        while let Some(base) = bases.next() {
            let next = bases.peek().map(|it| it.moment);
            let end = Moment { time_ms: range.until_ms, ..range.last };
            if self.query.starts_after(next.unwrap_or(end)) {
                continue;
            }
            match self.replay(range, base, next)? {
                Ok(Continue(())) => {}
                Ok(Break(())) => return Ok(Break(())),
                Err(it) if it.is_damage() || it.is_archived() => self.problems.push(it),
                Err(error) => return Err(error.into()),
            }
            // Without a later base, the archive cannot restore what has no time.
            let flow = next.map_or(Continue(()), |next| self.assign_time(next.time_ms));
            self.untimed.clear();
            if flow.is_break() {
                return Ok(flow);
            }
        }
        Ok(Continue(()))
    }

    /// Replays the entries after a base, up to the next one.
    fn replay(
        &mut self,
        range: &Range,
        base: &Base,
        next: Option<Moment>,
    ) -> Result<Result<ControlFlow<()>, FileError>, Error> {
        let (archive, cluster_id) = (self.archive, &self.catalog.cluster_id);
        let Some(last) = range.last_segment else { return Ok(Ok(Continue(()))) };
        let mut replay = match load(archive, (base, cluster_id), &std::env::temp_dir())? {
            Ok(replay) => replay,
            Err(problem) => return Ok(Err(problem)),
        };
        let mut sizes = self.catalog.segments.range(base.id.segment..=last).map(|(_, it)| it.bytes);
        let step = archive.step("changes", sizes.clone().sum());
        let end = next.map_or(u64::MAX, |it| it.index);
        for segment in archive.segments((base.id.segment, last), cluster_id) {
            let (file, changes) = match segment {
                Ok(segment) => segment,
                Err(problem) => return Ok(Err(problem)),
            };
            let applied = self.apply(&mut replay, (file.content(), &changes), end);
            match classify(applied, |why| file.damaged(why))? {
                Ok(Continue(())) if replay.store().applied() < end => {}
                ended => return Ok(ended),
            }
            step.advance(sizes.next().unwrap_or(0));
        }
        Ok(Ok(Continue(())))
    }

    /// Applies the entries of a segment, up to the index `end`.
    fn apply(
        &mut self,
        replay: &mut Replay,
        (segment, changes): (&Segment, &Changes),
        end: u64,
    ) -> io::Result<ControlFlow<()>> {
        let entries = entries_after(replay, segment, changes)?;
        let mut moments = changes.moments.iter().peekable();
        for entry in entries.take(end.saturating_sub(replay.store().applied()) as usize) {
            let before = replay.store().revision();
            replay.apply(entry)?;
            self.untimed.extend(select(replay, before, self.query)?);
            // The first moment from this entry on has its time.
            while moments.next_if(|it| it.index < replay.store().applied()).is_some() {}
            if let Some(moment) = moments.peek()
                && self.assign_time(moment.time_ms).is_break()
            {
                return Ok(Break(()));
            }
        }
        Ok(Continue(()))
    }

    fn assign_time(&mut self, time_ms: u64) -> ControlFlow<()> {
        if time_ms > self.query.until_ms {
            return Break(());
        }
        self.untimed.drain(..).try_for_each(|mut revision| {
            revision.moment.time_ms = time_ms;
            (self.visit)(revision)
        })
    }
}

/// The selected changes of the last entry, which was applied at the revision `before`.
fn select(
    replay: &Replay,
    before: Revision,
    query: &ChangeQuery<'_>,
) -> io::Result<Option<ArchivedRevision>> {
    let (index, revision) = (replay.store().applied(), replay.store().revision());
    if revision == before {
        return Ok(None);
    }
    let invalid = |why| io::Error::new(ErrorKind::InvalidData, format!("its history: {why}"));
    let (view, mut changes) = (replay.store().view(), Vec::new());
    let earlier = view.clone().at(before).map_err(invalid)?;
    let mut next = Some(HistoryPosition::start_of(Revision(before.0 + 1)));
    while next.is_some() {
        let page = view.select_changes(query.keys, next, PageBudget::default());
        let page = page.map_err(invalid)?.load().map_err(io::Error::other)?;
        let versions = page.changes.into_iter().filter(|(it, _)| (query.is_wanted)(&it.key));
        changes.extend(versions.map(|(version, _)| {
            let previous = earlier.record(&version.key).cloned();
            (version.into(), previous)
        }));
        next = page.next;
    }
    let moment = Moment { index, revision, time_ms: 0 };
    Ok((!changes.is_empty()).then_some(ArchivedRevision { moment, changes }))
}
