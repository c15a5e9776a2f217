//! Restores one moment: loads a base, and applies the log entries after it.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kvstore::Replay;
use kvstore::value_files::ValueFiles;
use kvstore::wire::feed::{Changes, FeedEntry, Moment};
use raft::node::{Configuration, Index, Position, SnapshotPoint, Term};

use crate::archive::{Archive, SEGMENTS_AHEAD};
use crate::catalog::{Catalog, Range};
use crate::error::{Cause, Error, Fallback, FileError, Unrestorable};
use crate::layout::{Base, FileName, Segment};
use crate::prefetch::prefetch;
use crate::target::Target;

/// Restores a state. Its large values are kept in a temporary file in the directory `scratch`.
///
/// # Errors
/// The archive does not have the target, or a file that it needs cannot be read.
pub fn restore(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    target: Target,
    scratch: &Path,
) -> Result<(Replay, Moment), Error> {
    let ranges = catalog.ranges(archive)?;
    let range = select_range(archive, catalog, &ranges, target)?;
    let mut first_problem = None;
    for base in range.bases.iter().rev().filter(|base| target.is_at_or_after(base.moment)) {
        let problem = match load(archive, (base, &catalog.cluster_id), scratch)? {
            Ok(replay) => {
                first_problem
                    .inspect(|it| archive.reporter.warn(&format!("{it}; using an older base")));
                let progress = Progress::new(replay, base.moment, target);
                return follow(archive, (catalog, range, base), progress);
            }
            Err(it) if it.is_damage() || it.is_about_keys() || it.is_archived() => it,
            Err(error) => return Err(error.into()),
        };
        first_problem.get_or_insert(problem);
    }
    let problem = first_problem.ok_or(Error::NoBase)?;
    if problem.is_archived() {
        return Err(problem.into());
    }
    let fallback = match problem.is_about_keys() {
        true => Fallback::WithKey(range.last),
        false => fallback_to(
            archive,
            catalog,
            ranges.iter().rfind(|it| it.first.index < range.first.index),
        ),
    };
    Err(unrestorable(archive, Cause::File(problem), Some(fallback), None))
}

fn unrestorable(
    archive: &Archive,
    cause: Cause,
    fallback: Option<Fallback>,
    next: Option<Moment>,
) -> Error {
    Box::new(Unrestorable { location: archive.location(""), cause, fallback, next }).into()
}

fn fallback_to(archive: &Arc<Archive>, catalog: &Catalog, range: Option<&Range>) -> Fallback {
    range.map_or(Fallback::Nothing, |range| Fallback::Earlier(last_intact(archive, catalog, range)))
}

/// The last moment of a range that the intact segments after its newest base reach.
fn last_intact(archive: &Arc<Archive>, catalog: &Catalog, range: &Range) -> Moment {
    let Some((base, last)) = range.bases.last().zip(range.last_segment) else { return range.last };
    let ids = catalog.segments.range(base.id.segment..=last).map(|(id, _)| *id);
    let (archive, cluster_id) = (Arc::clone(archive), catalog.cluster_id.clone());
    let read = move |id| archive.read::<Segment>(id, Some(&cluster_id)).ok();
    let ends = prefetch(ids, SEGMENTS_AHEAD, read).map_while(|it| Some(it?.content().end.latest));
    ends.last().filter(|end| end.index > base.id.index).unwrap_or(base.moment)
}

/// Finds the range that has the target, so that a hopeless restore fails before it loads a base.
fn select_range<'a>(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    ranges: &'a [Range],
    target: Target,
) -> Result<&'a Range, Error> {
    let before = ranges.iter().rfind(|range| target.is_at_or_after(range.first));
    let after = ranges.iter().find(|range| !target.is_at_or_after(range.first));
    let next = after.map(|range| range.first);
    let is_at_end = |range: &Range| catalog.ends_with(range);
    // A later base that is unusable explains why no range has the target.
    let lost_bases = catalog.bases.iter().filter(|base| {
        target.is_at_or_after(base.moment) && before.is_none_or(|it| it.last.index < base.id.index)
    });
    let lost_part = lost_bases.filter_map(|base| catalog.missing_part(base)).next_back();
    let problem = (before.and_then(|range| range.problem.clone()))
        .or(lost_part.map(|id| archive.missing(id)))
        .or(catalog.problems.first().filter(|_| !before.is_some_and(is_at_end)).cloned());
    if let Some(range) =
        before.filter(|it| it.is_open() || target.is_covered_by(it.last, it.until_ms))
    {
        return Ok(range);
    }
    let archived = || catalog.archived_between(archive, (before, after));
    let is_before_target =
        |(time_ms, _): &(u64, _)| matches!(target, Target::Time(it) if *time_ms <= it);
    if let Some((_, needed)) = archived().rfind(is_before_target).or_else(|| archived().next()) {
        return Err(needed.into());
    }
    let cause = match (before, problem) {
        (_, Some(problem)) => Cause::File(problem),
        (Some(range), None) if is_at_end(range) => {
            let cause = match target {
                Target::Latest => return Ok(range),
                _ if target.is_in_the_future() => Cause::InTheFuture(target),
                _ => Cause::NotReached(target, range.until_ms),
            };
            return Err(unrestorable(archive, cause, Some(Fallback::Earlier(range.last)), next));
        }
        (Some(_), None) if next.is_none() => Cause::NoBaseAfterGap,
        (Some(_), None) => Cause::InGap(target),
        (None, None) if next.is_some() => Cause::BeforeStart(target),
        (None, None) => return Err(Error::NoBase),
    };
    let fallback =
        (before.is_some() || next.is_none()).then(|| fallback_to(archive, catalog, before));
    Err(unrestorable(archive, cause, fallback, next))
}

/// Separates invalid data, for which `damaged` makes the error, from a failure of this machine.
pub(crate) fn classify<T>(
    result: io::Result<T>,
    damaged: impl FnOnce(String) -> FileError,
) -> Result<Result<T, FileError>, Error> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
            Ok(Err(damaged(error.to_string())))
        }
        result => result.map(Ok).map_err(Error::local),
    }
}

pub(crate) fn load(
    archive: &Arc<Archive>,
    (base, cluster_id): (&Base, &str),
    scratch: &Path,
) -> Result<Result<Replay, FileError>, Error> {
    let damaged = |why| FileError::Damaged(archive.location(&base.id.path()), why);
    let configuration = BASE64_STANDARD.decode(&base.configuration).ok();
    let Some(configuration) = configuration.and_then(|it| Configuration::decode(&it).ok()) else {
        return Ok(Err(damaged("its list of members is invalid".to_owned())));
    };
    let position = Position { index: Index(base.id.index), term: Term(base.term) };
    let file = tempfile::tempfile_in(scratch)
        .map_err(|error| Error::Local(format!("cannot write to {}: {error}", scratch.display())))?;
    let (point, scratch) = (SnapshotPoint { position, configuration }, ValueFiles::scratch(file));
    let step = archive.step("base", base.bytes);
    let read = |input: &mut dyn io::Read| Replay::load(input, point, scratch);
    match archive.read_base((base, cluster_id), &|bytes| step.advance(bytes), read) {
        Ok(loaded) => classify(loaded, damaged),
        Err(problem) => Ok(Err(problem)),
    }
}

/// Applies segments until the target is certain.
fn follow(
    archive: &Arc<Archive>,
    (catalog, range, base): (&Catalog, &Range, &Base),
    mut progress: Progress,
) -> Result<(Replay, Moment), Error> {
    let Some(last) = range.last_segment else { return Ok(progress.best) };
    let mut sizes = catalog.segments.range(base.id.segment..=last).map(|(_, it)| it.bytes);
    let step = archive.step("changes", sizes.clone().sum());
    for segment in archive.segments((base.id.segment, last), &catalog.cluster_id) {
        let applied = match segment {
            Ok((file, changes)) => {
                classify(progress.apply(file.content(), &changes), |why| file.damaged(why))?
            }
            Err(error @ FileError::Storage(..)) => return Err(error.into()),
            Err(problem) => Err(problem),
        };
        match applied {
            Ok(()) if progress.is_final => break,
            Ok(()) => step.advance(sizes.next().unwrap_or(0)),
            Err(problem) if progress.has_target() => {
                archive.reporter.warn(&format!("{problem}; later entries were not applied"));
                break;
            }
            Err(problem) if problem.is_archived() => return Err(problem.into()),
            Err(problem) => {
                let fallback = Fallback::Earlier(progress.last);
                return Err(unrestorable(archive, Cause::File(problem), Some(fallback), None));
            }
        }
    }
    let is_certain = progress.is_final
        || progress.has_target()
        || progress.target.is_covered_by(range.last, range.until_ms);
    match &range.problem {
        // The file has been rehydrated just now, and the target is beyond it.
        Some(problem) if range.is_open() && !is_certain => Err(problem.clone().into()),
        _ => Ok(progress.best),
    }
}

/// The entries of a segment that a replay has not applied yet.
pub(crate) fn entries_after<'a>(
    replay: &Replay,
    segment: &Segment,
    changes: &'a Changes,
) -> io::Result<impl Iterator<Item = &'a FeedEntry> + use<'a>> {
    let known = replay.store().applied().checked_sub(segment.after).ok_or_else(|| {
        io::Error::new(ErrorKind::InvalidData, "it does not continue the previous segment")
    })?;
    Ok(changes.entries.iter().skip(known as usize))
}

/// A replay on its way to a target.
struct Progress {
    replay: Replay,
    target: Target,
    /// The result so far, and the first moment that has reached its revision.
    best: (Replay, Moment),
    /// The first moment with the last revision that the log has reached.
    last: Moment,
    /// No later entry can change the result.
    is_final: bool,
}

impl Progress {
    fn new(replay: Replay, last: Moment, target: Target) -> Progress {
        Progress { best: (replay.clone(), last), replay, target, last, is_final: false }
    }

    fn has_target(&self) -> bool {
        self.target.is_covered_by(self.last, self.last.time_ms)
    }

    fn apply(&mut self, segment: &Segment, changes: &Changes) -> io::Result<()> {
        let invalid = |why: &str| io::Error::new(ErrorKind::InvalidData, why);
        let (target, applied) = (self.target, self.replay.store().applied());
        let mut moments = changes.moments.iter().filter(|it| it.index > applied).peekable();
        let chosen = moments.clone().rfind(|it| target.is_at_or_after(**it)).map(|it| it.index);
        for entry in entries_after(&self.replay, segment, changes)? {
            self.replay.apply(entry)?;
            let (index, revision) = (self.replay.store().applied(), self.replay.store().revision());
            if target == Target::Revision(revision) {
                self.best.0 = self.replay.clone();
            }
            let Some(&moment) = moments.next_if(|it| it.index == index) else { continue };
            if moment.revision != revision {
                return Err(invalid("its entries lead to another revision than in the cluster"));
            }
            let had_target = self.has_target();
            if revision != self.last.revision {
                self.last = moment;
            }
            match target {
                Target::Revision(revision) if !had_target => {
                    self.best.1 = Moment { revision, ..moment };
                }
                Target::Latest | Target::Time(_) if chosen == Some(index) => {
                    self.best = (self.replay.clone(), self.last);
                }
                _ => {}
            }
            if !target.is_at_or_after(moment) {
                self.is_final = true;
                return Ok(());
            }
        }
        self.is_final = matches!(target, Target::Time(it) if it < segment.end.until_ms);
        Ok(())
    }
}
