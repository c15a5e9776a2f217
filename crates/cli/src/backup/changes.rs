//! Lists the changes of keys in an archive, by replaying its log.
//!
//! The replay starts again at each base. Its temporary file therefore has the values of only one
//! base and of the entries after it, and damage hides only the changes until the next base.

use std::io::{self, ErrorKind};
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use kvstore::store::{HistoryPosition, PageBudget, Record};
use kvstore::wire::feed::{Changes, Moment};
use kvstore::{KeyValue, Replay, Revision};

use super::archive::Archive;
use super::catalog::{Catalog, Range};
use super::error::ArchiveError;
use super::layout::{Base, Segment};
use super::replay::{classify, entries_after, load, no_base_yet};
use crate::args::{ReadArchiveArgs, StorageArgs};
use crate::destination::Destination;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_filter::KeyFilter;
use crate::local_time::{describe, local};
use crate::snapshot::Console;

/// Which changes are wanted. Times are in Unix milliseconds.
pub(crate) struct ChangeQuery {
    pub(crate) filter: KeyFilter,
    pub(crate) first_revision: Revision,
    pub(crate) since_ms: u64,
    pub(crate) until_ms: u64,
}

/// The selected changes of one revision.
pub(crate) struct ArchivedRevision {
    pub(crate) moment: Moment,
    /// Each key after its change, with the version 0 if it was deleted, and its earlier record.
    pub(crate) changes: Vec<(KeyValue, Option<Record>)>,
}

/// What a listing has covered.
pub(crate) struct Coverage {
    pub(crate) first: Moment,
    pub(crate) last: Moment,
    /// The archive has all changes until this time.
    pub(crate) until_ms: u64,
    /// The failure to report at the end, if the archive may lack changes of the period.
    pub(crate) incomplete: Option<Failure>,
}

type Visit<'a> = &'a mut dyn FnMut(ArchivedRevision) -> Result<ControlFlow<()>, Failure>;

impl ChangeQuery {
    /// Whether the changes up to this moment precede those that are wanted.
    pub(crate) fn starts_after(&self, moment: Moment) -> bool {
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
pub(crate) fn read_changes(
    (source, identities): ((&Destination, &StorageArgs), &ReadArchiveArgs),
    query: &ChangeQuery,
    console: &Console,
    visit: Visit<'_>,
) -> Result<Coverage, Failure> {
    let archive = Archive::open(source, identities, console)?;
    let catalog = Catalog::require(&archive)?;
    let (untimed, problems) = (Vec::new(), catalog.problems.clone());
    Reader { archive: &archive, catalog: &catalog, query, visit, untimed, problems }.read()
}

struct Reader<'a> {
    archive: &'a Arc<Archive>,
    catalog: &'a Catalog,
    query: &'a ChangeQuery,
    visit: Visit<'a>,
    /// The revisions whose time is not known yet.
    untimed: Vec<ArchivedRevision>,
    problems: Vec<ArchiveError>,
}

impl Reader<'_> {
    fn read(mut self) -> Result<Coverage, Failure> {
        let (query, console) = (self.query, &self.archive.console);
        let ranges = self.catalog.ranges(self.archive, |_| true)?;
        let (Some(oldest), Some(newest)) = (ranges.first(), ranges.last()) else {
            return Err(no_base_yet());
        };
        let mut gaps = Vec::new();
        let start = format!("the archive starts at {}", describe(oldest.first));
        if query.reaches_before(oldest.first) {
            gaps.push(start);
        } else if !query.starts_after(oldest.first) {
            console.note(&start);
        }
        for (place, range) in ranges.iter().enumerate() {
            if range.first.time_ms > query.until_ms || self.read_range(range)?.is_break() {
                break;
            }
            let next = ranges.get(place + 1).map(|it| it.first);
            if range.until_ms >= query.until_ms || next.is_some_and(|it| query.starts_after(it)) {
                continue;
            }
            self.problems.extend(range.problem.clone());
            if let Some(next) = next.filter(|next| next.revision > range.last.revision) {
                let (from, to) = (local(range.until_ms), describe(next));
                gaps.push(format!("the archive has a gap from {from} to {to}"));
            }
        }
        let explained = |failure: Failure| {
            gaps.iter().fold(failure.detail("the list may lack changes"), Failure::detail)
        };
        let incomplete = match self.problems.first() {
            Some(problem) => {
                Some(explained(problem.clone().into()).hint(self.archive.verify_hint()))
            }
            None if !gaps.is_empty() => Some(
                explained(Failure::new(Exit::Compacted, "the archive lacks a part of the period"))
                    .hint("to exclude that part, use --since, --until or --rev"),
            ),
            None => query.reaches_beyond(newest).then(|| {
                let (revision, time) = (newest.last.revision, local(newest.until_ms));
                explained(Failure::new(Exit::Refused, "the archive ends before the period does"))
                    .detail(format!("it is complete until {time}, at revision {revision}"))
                    .hint("the archive can lag by a minute; retry, or check `kvctl backup run`")
            }),
        };
        Ok(Coverage {
            first: oldest.first,
            last: newest.last,
            until_ms: newest.until_ms,
            incomplete,
        })
    }

    fn read_range(&mut self, range: &Range) -> Result<ControlFlow<()>, Failure> {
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
                Err(problem) if problem.is_damage() => self.problems.push(problem),
                Err(error @ ArchiveError::WrongKey(_)) => {
                    return Err(
                        Failure::from(error).hint("add its key, or start later with --since")
                    );
                }
                Err(error) => return Err(error.into()),
            }
            // Without a later base, the archive cannot restore what has no time.
            let flow = next.map_or(Ok(Continue(())), |next| self.assign_time(next.time_ms))?;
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
    ) -> Result<Result<ControlFlow<()>, ArchiveError>, Failure> {
        let (archive, cluster_id) = (self.archive, &self.catalog.cluster_id);
        let Some(last) = range.last_segment else { return Ok(Ok(Continue(()))) };
        let mut replay = match load(archive, (base, cluster_id), &std::env::temp_dir())? {
            Ok(replay) => replay,
            Err(problem) => return Ok(Err(problem)),
        };
        let mut sizes = self.catalog.segments.range(base.id.segment..=last).map(|(_, it)| *it);
        let bar = archive.console.progress("changes", sizes.clone().sum());
        let end = next.map_or(u64::MAX, |it| it.index);
        for segment in archive.segments((base.id.segment, last), cluster_id) {
            let (file, changes) = match segment {
                Ok(segment) => segment,
                Err(problem) => return Ok(Err(problem)),
            };
            let applied = self.apply(&mut replay, (file.content(), &changes), end)?;
            match classify(applied, |why| file.damaged(why))? {
                Ok(Continue(())) if replay.store().applied() < end => {}
                ended => return Ok(ended),
            }
            bar.inc(sizes.next().unwrap_or(0));
        }
        Ok(Ok(Continue(())))
    }

    /// Applies the entries of a segment, up to the index `end`.
    fn apply(
        &mut self,
        replay: &mut Replay,
        (segment, changes): (&Segment, &Changes),
        end: u64,
    ) -> Result<io::Result<ControlFlow<()>>, Failure> {
        let entries = match entries_after(replay, segment, changes) {
            Ok(entries) => entries,
            Err(error) => return Ok(Err(error)),
        };
        let mut moments = changes.moments.iter().peekable();
        for entry in entries.take(end.saturating_sub(replay.store().applied()) as usize) {
            let before = replay.store().revision();
            match replay.apply(entry).and_then(|()| select(replay, before, &self.query.filter)) {
                Ok(revision) => self.untimed.extend(revision),
                Err(error) => return Ok(Err(error)),
            }
            // The first moment from this entry on has its time.
            while moments.next_if(|it| it.index < replay.store().applied()).is_some() {}
            if let Some(moment) = moments.peek()
                && self.assign_time(moment.time_ms)?.is_break()
            {
                return Ok(Ok(Break(())));
            }
        }
        Ok(Ok(Continue(())))
    }

    fn assign_time(&mut self, time_ms: u64) -> Result<ControlFlow<()>, Failure> {
        if time_ms > self.query.until_ms {
            return Ok(Break(()));
        }
        for mut revision in self.untimed.drain(..) {
            revision.moment.time_ms = time_ms;
            if (self.visit)(revision)?.is_break() {
                return Ok(Break(()));
            }
        }
        Ok(Continue(()))
    }
}

/// The selected changes of the last entry, which was applied at the revision `before`.
fn select(
    replay: &Replay,
    before: Revision,
    filter: &KeyFilter,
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
        let page = view.select_changes(&filter.keys, next, PageBudget::default());
        let page = page.map_err(invalid)?.load().map_err(io::Error::other)?;
        let versions = page.changes.into_iter().filter(|(it, _)| filter.contains(&it.key));
        changes.extend(versions.map(|(version, _)| {
            let previous = earlier.record(&version.key).cloned();
            (version.into(), previous)
        }));
        next = page.next;
    }
    let moment = Moment { index, revision, time_ms: 0 };
    Ok((!changes.is_empty()).then_some(ArchivedRevision { moment, changes }))
}
