//! `backup verify`: reads every file of an archive.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvstore::read_summary;

use super::archive::{Archive, SEGMENTS_AHEAD};
use super::catalog::{Catalog, Range};
use super::envelope::Envelope;
use super::error::ArchiveError;
use super::layout::{Base, FileName, Segment, SegmentId};
use super::list::Listing;
use super::prefetch::prefetch;
use super::replay::with_right_key;
use crate::args::VerifyArchiveArgs;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::local_time::revision_and_time;
use crate::snapshot::{Console, Progress};

/// An error lists at most this many problems.
const SHOWN_MAX: usize = 20;

/// What a verification has found.
pub(super) struct Findings {
    pub(super) catalog: Catalog,
    pub(super) ranges: Vec<Range>,
    pub(super) problems: Vec<ArchiveError>,
}

pub(super) fn run(console: &Console, args: &VerifyArchiveArgs) -> Result<(), Failure> {
    let archive = Archive::open(args.archive.source(), &args.keys, console)?;
    let Findings { catalog, ranges, problems } = verify(&archive)?;
    // Without the key, the list would wrongly suggest that data was lost.
    if !problems.iter().any(ArchiveError::is_about_keys) {
        console.print(&Listing { catalog: &catalog, ranges: &ranges })?;
    }
    if !archive.keys.decrypts() && catalog.bases.iter().any(|base| !base.recipients.is_empty()) {
        console.warn("only the checksums of encrypted files were verified; add --identity FILE");
    }
    let Some((first, others)) = problems.split_first() else {
        if ranges.is_empty() {
            return Err(Failure::new(Exit::Refused, "the archive has no complete base yet"));
        }
        console.note("all files are intact");
        return Ok(());
    };
    let more = others.len().checked_sub(SHOWN_MAX).filter(|count| *count > 0);
    let lines = others.iter().take(SHOWN_MAX).map(ToString::to_string);
    let lines = lines.chain(more.map(|count| format!("and {count} further problems")));
    let failure = lines.fold(Failure::from(first.clone()), Failure::detail);
    let failure = match ranges.last().map(|range| range.last) {
        Some(last) => failure
            .detail(format!("the last restorable revision is {}", revision_and_time(last)))
            .field("last_restorable_revision", last.revision.0),
        None if first.is_about_keys() => with_right_key(failure, catalog.head.1.end.latest),
        None => failure.detail("no revision can be restored"),
    };
    let latest = catalog.head.1.end.latest.index;
    Err(match first.is_damage() && ranges.last().is_none_or(|it| it.last.index < latest) {
        true => failure.hint("to protect later changes, run `kvctl backup run` with --new-base"),
        false => failure,
    })
}

pub(super) fn verify(archive: &Arc<Archive>) -> Result<Findings, Failure> {
    loop {
        let findings = verify_once(archive, Catalog::require(archive)?)?;
        // A running backup may have deleted expired files meanwhile.
        if findings.problems.is_empty()
            || Catalog::require(archive)?.head.1.kept.first()
                == findings.catalog.head.1.kept.first()
        {
            return Ok(findings);
        }
    }
}

fn verify_once(archive: &Arc<Archive>, mut catalog: Catalog) -> Result<Findings, ArchiveError> {
    let bar = archive.console.progress("verify", catalog.bytes());
    let mut problems = catalog.problems.clone();
    let intact = verify_segments(archive, &catalog, &bar, &mut problems)?;
    for base in std::mem::take(&mut catalog.bases) {
        if unless_fatal(verify_base(archive, &catalog, &base, &bar), &mut problems)?.is_some() {
            catalog.bases.push(base);
        }
    }
    let ranges = catalog.ranges(archive, |id| intact.contains(&id))?;
    Ok(Findings { catalog, ranges, problems })
}

/// Records a problem of a file. A failure of the storage ends the verification.
fn unless_fatal<T>(
    result: Result<T, ArchiveError>,
    problems: &mut Vec<ArchiveError>,
) -> Result<Option<T>, ArchiveError> {
    match result {
        Ok(found) => return Ok(Some(found)),
        Err(error @ ArchiveError::Storage(..)) => return Err(error),
        Err(problem) if problems.iter().take(SHOWN_MAX).any(|it| *it == problem) => {}
        Err(problem) => problems.push(problem),
    }
    Ok(None)
}

/// Returns the segments that are intact, and continue their predecessors if those are.
fn verify_segments(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    bar: &Progress<'_>,
    problems: &mut Vec<ArchiveError>,
) -> Result<BTreeSet<SegmentId>, ArchiveError> {
    let (reader, cluster_id) = (Arc::clone(archive), catalog.cluster_id.clone());
    let read = move |id| {
        let file: Envelope<Segment> = reader.read(id, Some(&cluster_id))?;
        if reader.keys.decrypts() || !file.is_encrypted() {
            reader.changes(&file)?;
        }
        Ok(file)
    };
    let files = prefetch(catalog.segments.keys().copied(), SEGMENTS_AHEAD, read);
    let oldest = catalog.head.1.kept.first();
    let mut expected = Some(oldest.map_or(SegmentId::FIRST, |base| base.segment));
    let (mut intact, mut previous_end) = (BTreeSet::new(), None);
    for ((&id, bytes), file) in catalog.segments.iter().zip(files) {
        bar.inc(*bytes);
        if let Some(missing) = expected.take().filter(|expected| *expected != id) {
            problems.push(archive.missing(missing));
            previous_end = None;
        }
        let end = previous_end.take();
        let file = file.and_then(|file| match end.is_none_or(|it| it == file.content().after) {
            true => Ok(file.into_content()),
            false => Err(file.damaged("it does not continue the previous segment")),
        });
        let Some(segment) = unless_fatal(file, problems)? else { continue };
        intact.insert(id);
        expected = Some(if segment.is_last { id.next_chain() } else { id.next() });
        previous_end = (!segment.is_last).then_some(segment.end.index);
    }
    Ok(intact)
}

fn verify_base(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    base: &Base,
    bar: &Progress<'_>,
) -> Result<(), ArchiveError> {
    let stored = base.part_ids().map_while(|id| catalog.parts.get(&id)).sum::<u64>();
    let on_read = |_| bar.inc(stored / u64::from(base.parts.max(1)));
    if !archive.keys.decrypts() && !base.recipients.is_empty() {
        return archive.check_parts((base, &catalog.cluster_id), || on_read(0));
    }
    let summary = archive.read_base((base, &catalog.cluster_id), &on_read, read_summary)?;
    let damaged = |why| ArchiveError::Damaged(archive.location(&base.id.path()), why);
    let summary = summary.map_err(|error| damaged(error.to_string()))?;
    match (summary.applied, summary.revision) == (base.id.index, base.moment.revision) {
        true => Ok(()),
        false => Err(damaged("its parts contain another state".to_owned())),
    }
}
