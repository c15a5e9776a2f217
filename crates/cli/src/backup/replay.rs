//! Restores one moment: loads a base, and applies the log entries after it.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kvstore::wire::feed::{Changes, FeedEntry, Moment};
use kvstore::{Replay, Revision};
use raft::node::{Configuration, Index, Position, SnapshotPoint, Term};

use super::archive::{Archive, SEGMENTS_AHEAD};
use super::catalog::{Catalog, Range};
use super::error::ArchiveError;
use super::layout::{Base, FileName, Segment};
use super::prefetch::prefetch;
use crate::args::{ReadArchiveArgs, StorageArgs};
use crate::destination::Destination;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::local_time::{TimePoint, describe, local, revision_and_time};
use crate::scratch::scratch_for;
use crate::snapshot::Console;

/// Which state is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Latest,
    /// The last state with this revision.
    Revision(Revision),
    /// The last state that is known to have been reached by this time, in Unix milliseconds.
    Time(u64),
}

impl Target {
    /// The target of `--rev` and `--time`.
    pub(crate) fn new(revision: Option<Revision>, time: Option<TimePoint>) -> Target {
        match (revision, time) {
            (Some(revision), _) => Target::Revision(revision),
            (None, Some(TimePoint::At(time_ms))) => Target::Time(time_ms),
            (None, Some(TimePoint::Now) | None) => Target::Latest,
        }
    }

    fn is_in_the_future(self) -> bool {
        matches!(self, Target::Time(it) if u128::from(it) > kvstore::clock::unix_time().as_millis())
    }

    fn is_at_or_after(self, moment: Moment) -> bool {
        match self {
            Target::Latest => true,
            Target::Revision(revision) => moment.revision <= revision,
            Target::Time(time_ms) => moment.time_ms <= time_ms,
        }
    }

    /// Whether a log that reaches `last`, and is complete until that time, has the target.
    fn is_covered_by(self, last: Moment, until_ms: u64) -> bool {
        match self {
            Target::Latest => false,
            Target::Revision(revision) => revision <= last.revision,
            Target::Time(time_ms) => time_ms <= until_ms,
        }
    }

    fn describe(self) -> String {
        match self {
            Target::Latest => "the latest state".to_owned(),
            Target::Revision(revision) => format!("revision {revision}"),
            Target::Time(time_ms) => local(time_ms),
        }
    }
}

/// Restores a state. Its large values are kept in a temporary file in `scratch`. `check_cluster`
/// gets the ID of the archived cluster before anything large is read.
pub(crate) fn restore(
    (source, keys): ((&Destination, &StorageArgs), &ReadArchiveArgs),
    target: Target,
    (scratch, console): (&Path, &Console),
    check_cluster: impl FnOnce(&str) -> Result<(), Failure>,
) -> Result<(Replay, Moment), Failure> {
    let archive = Archive::open(source, keys, console)?;
    let catalog = Catalog::require(&archive)?;
    check_cluster(&catalog.cluster_id)?;
    restore_from(&archive, &catalog, target, scratch)
}

pub(super) fn restore_from(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    target: Target,
    scratch: &Path,
) -> Result<(Replay, Moment), Failure> {
    let ranges = catalog.ranges(archive, |_| true)?;
    let range = select_range(archive, catalog, &ranges, target)?;
    let mut first_problem = None;
    for base in range.bases.iter().rev().filter(|base| target.is_at_or_after(base.moment)) {
        let problem = match load(archive, (base, &catalog.cluster_id), scratch)? {
            Ok(replay) => {
                first_problem
                    .inspect(|it| archive.console.warn(&format!("{it}; using an older base")));
                let progress = Progress::new(replay, base.moment, target);
                return follow(archive, (catalog, range, base), progress);
            }
            Err(problem) if problem.is_damage() || problem.is_about_keys() => problem,
            Err(error) => return Err(error.into()),
        };
        first_problem.get_or_insert(problem);
    }
    let Some(problem) = first_problem else { return Err(Failure::usage("no base was found")) };
    if problem.is_about_keys() {
        return Err(with_right_key(problem.into(), range.last));
    }
    let earlier = ranges.iter().rfind(|it| it.first.index < range.first.index);
    let last = earlier.map(|range| last_intact(archive, catalog, range));
    Err(with_last_restorable(archive, problem.into(), last))
}

pub(super) fn with_right_key(failure: Failure, last: Moment) -> Failure {
    let text = revision_and_time(last);
    failure
        .detail(format!("with the right key, the last restorable revision is {text}"))
        .field("last_restorable_revision", last.revision.0)
}

pub(super) fn no_base_yet() -> Failure {
    Failure::new(Exit::Refused, "the archive has no complete base yet")
        .hint("wait until `kvctl backup run` has written one")
}

fn with_last_restorable(archive: &Archive, failure: Failure, last: Option<Moment>) -> Failure {
    let Some(last) = last else {
        return failure
            .detail("no revision up to that point can be restored")
            .hint(archive.verify_hint());
    };
    failure
        .detail(format!("the last restorable revision before that is {}", revision_and_time(last)))
        .hint(format!("to restore it, use --rev {}", last.revision))
        .field("last_restorable_revision", last.revision.0)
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
) -> Result<&'a Range, Failure> {
    let before = ranges.iter().rfind(|range| target.is_at_or_after(range.first));
    let after = ranges.iter().find(|range| !target.is_at_or_after(range.first));
    let is_at_end = |range: &Range| range.last_segment == Some(catalog.head.0);
    // A later base that is unusable explains why no range has the target.
    let lost_bases = catalog.bases.iter().filter(|base| {
        target.is_at_or_after(base.moment) && before.is_none_or(|it| it.last.index < base.id.index)
    });
    let lost_part = lost_bases.filter_map(|base| catalog.missing_part(base)).next_back();
    let problem = (before.and_then(|range| range.problem.clone()))
        .or(lost_part.map(|id| archive.missing(id)))
        .or(catalog.problems.first().filter(|_| !before.is_some_and(is_at_end)).cloned());
    let wanted = target.describe();
    let failure = match (before, problem) {
        (Some(range), _) if target.is_covered_by(range.last, range.until_ms) => return Ok(range),
        (_, Some(problem)) => problem.into(),
        (Some(range), None) if target == Target::Latest && is_at_end(range) => return Ok(range),
        (Some(_), None) if after.is_none() && !before.is_some_and(is_at_end) => {
            Failure::new(Exit::Compacted, "the changes after the last gap have no base yet")
        }
        // A hint must not offer the latest revision, which contains the mistake.
        (Some(range), None) if is_at_end(range) && target.is_in_the_future() => {
            return Err(Failure::new(Exit::Refused, format!("{wanted} is in the future"))
                .hint("check the date and the time zone")
                .hint("to find the time of a change, use `history` with --from")
                .field("last_restorable_revision", range.last.revision.0));
        }
        (Some(range), None) if is_at_end(range) => {
            Failure::new(Exit::Refused, format!("the archive does not reach {wanted} yet"))
                .detail(format!("it is complete until {}", local(range.until_ms)))
        }
        (Some(_), None) => {
            Failure::new(Exit::Compacted, format!("{wanted} is in a gap of the archive"))
        }
        (None, None) if after.is_some() => {
            Failure::new(Exit::Compacted, format!("{wanted} is before the start of the archive"))
        }
        (None, None) => return Err(no_base_yet()),
    };
    let next = after.map(|it| format!("the next restorable state is {}", describe(it.first)));
    let failure = next.into_iter().fold(failure, Failure::detail);
    Err(match before {
        None if after.is_some() => failure,
        Some(range) if is_at_end(range) && failure.exit() == Exit::Refused => {
            with_last_restorable(archive, failure, Some(range.last))
        }
        _ => with_last_restorable(
            archive,
            failure,
            before.map(|it| last_intact(archive, catalog, it)),
        ),
    })
}

/// Separates invalid data, for which `damaged` makes the error, from a failure of this machine.
pub(super) fn classify<T>(
    result: io::Result<T>,
    damaged: impl FnOnce(String) -> ArchiveError,
) -> Result<Result<T, ArchiveError>, Failure> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
            Ok(Err(damaged(error.to_string())))
        }
        result => result.map(Ok).map_err(|it| Failure::new(Exit::Unexpected, it.to_string())),
    }
}

pub(super) fn load(
    archive: &Arc<Archive>,
    (base, cluster_id): (&Base, &str),
    scratch: &Path,
) -> Result<Result<Replay, ArchiveError>, Failure> {
    let damaged = |why| ArchiveError::Damaged(archive.location(&base.id.path()), why);
    let configuration = BASE64_STANDARD.decode(&base.configuration).ok();
    let Some(configuration) = configuration.and_then(|it| Configuration::decode(&it).ok()) else {
        return Ok(Err(damaged("its list of members is invalid".to_owned())));
    };
    let position = Position { index: Index(base.id.index), term: Term(base.term) };
    let (point, scratch) = (SnapshotPoint { position, configuration }, scratch_for(scratch)?);
    let bar = archive.console.progress("base", base.bytes);
    let read = |input: &mut dyn io::Read| Replay::load(input, point, scratch);
    match archive.read_base((base, cluster_id), &|bytes| bar.inc(bytes), read) {
        Ok(loaded) => classify(loaded, damaged),
        Err(problem) => Ok(Err(problem)),
    }
}

/// Applies segments until the target is certain.
fn follow(
    archive: &Arc<Archive>,
    (catalog, range, base): (&Catalog, &Range, &Base),
    mut progress: Progress,
) -> Result<(Replay, Moment), Failure> {
    let Some(last) = range.last_segment else { return Ok(progress.best) };
    let mut sizes = catalog.segments.range(base.id.segment..=last).map(|(_, bytes)| *bytes);
    let bar = archive.console.progress("changes", sizes.clone().sum());
    for segment in archive.segments((base.id.segment, last), &catalog.cluster_id) {
        let applied = match segment {
            Ok((file, changes)) => {
                classify(progress.apply(file.content(), &changes), |why| file.damaged(why))?
            }
            Err(error @ ArchiveError::Storage(..)) => return Err(error.into()),
            Err(problem) => Err(problem),
        };
        match applied {
            Ok(()) if progress.is_final => break,
            Ok(()) => bar.inc(sizes.next().unwrap_or(0)),
            Err(problem) if progress.has_target() => {
                archive.console.warn(&format!("{problem}; later entries were not applied"));
                break;
            }
            Err(problem) => {
                return Err(with_last_restorable(archive, problem.into(), Some(progress.last)));
            }
        }
    }
    Ok(progress.best)
}

/// The entries of a segment that a replay has not applied yet.
pub(super) fn entries_after<'a>(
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
