//! Reads every file of an archive.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvstore::read_summary;

use crate::archive::{Archive, SEGMENTS_AHEAD};
use crate::catalog::{Catalog, Range};
use crate::envelope::Envelope;
use crate::error::{Error, FileError};
use crate::layout::{Base, BaseId, FileName, Segment, SegmentId};
use crate::prefetch::prefetch;
use crate::reporter::Step;

/// A new problem is compared with this many earlier ones, so that it is not listed twice.
const COMPARED_MAX: usize = 20;

/// What a verification has found.
pub struct Findings {
    /// The archive, without the bases that have a problem.
    pub catalog: Catalog,
    /// What the intact files can restore.
    pub ranges: Vec<Range>,
    /// What is wrong with the other files.
    pub problems: Vec<FileError>,
    /// The segments in an archive tier, and one such file of each base. They count as intact,
    /// unless the latest state needs them.
    pub archived: Vec<FileError>,
}

/// Reads every file. Without a private key, it checks only the checksums of encrypted files.
///
/// # Errors
/// There is no archive, or the storage fails.
pub fn verify(archive: &Arc<Archive>) -> Result<Findings, Error> {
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

fn verify_once(archive: &Arc<Archive>, mut catalog: Catalog) -> Result<Findings, FileError> {
    let step = archive.step("verify", catalog.bytes());
    let mut problems = catalog.problems.clone();
    let intact = verify_segments(archive, &catalog, &step, &mut problems)?;
    for base in std::mem::take(&mut catalog.bases) {
        let verified = verify_base(archive, &catalog, &base, &step);
        let is_archived = verified.as_ref().is_err_and(FileError::is_archived);
        if unless_fatal(verified, &mut problems)?.is_some() || is_archived {
            catalog.bases.push(base);
        }
    }
    let ranges = catalog.intact_ranges(archive, |id| intact.contains(&id))?;
    problems.extend(catalog.archived_between(archive, (None, None)).map(|(_, problem)| problem));
    let is_harmless = |problem: &FileError| match (problem, catalog.head.1.kept.last()) {
        (FileError::Archived(location), Some(newest)) => !is_needed_with(*newest, location),
        (problem, _) => problem.is_archived(),
    };
    let (archived, problems) = problems.into_iter().partition(is_harmless);
    Ok(Findings { catalog, ranges, problems, archived })
}

/// Whether the restore of the latest state from this base reads the file.
fn is_needed_with(base: BaseId, location: &str) -> bool {
    let name = location.rsplit('/').next().unwrap_or_default();
    name.starts_with(&base.to_string()) || name.parse().is_ok_and(|id| base.segment <= id)
}

/// Records a problem of a file. A failure of the storage ends the verification.
fn unless_fatal<T>(
    result: Result<T, FileError>,
    problems: &mut Vec<FileError>,
) -> Result<Option<T>, FileError> {
    match result {
        Ok(found) => return Ok(Some(found)),
        Err(error @ FileError::Storage(..)) => return Err(error),
        Err(problem) if problems.iter().take(COMPARED_MAX).any(|it| *it == problem) => {}
        Err(problem) => problems.push(problem),
    }
    Ok(None)
}

/// Returns the segments that are intact, and continue their predecessors if those are.
fn verify_segments(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    step: &Step<'_>,
    problems: &mut Vec<FileError>,
) -> Result<BTreeSet<SegmentId>, FileError> {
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
    // After an unread segment, either its chain continues or the next one begins.
    let mut expected = vec![oldest.map_or(SegmentId::FIRST, |base| base.segment)];
    let (mut intact, mut previous_end) = (BTreeSet::new(), None);
    for ((&id, listed), file) in catalog.segments.iter().zip(files) {
        step.advance(listed.bytes);
        if let Some(missing) = expected.first().filter(|_| !expected.contains(&id)) {
            problems.push(archive.missing(*missing));
            previous_end = None;
        }
        let end = previous_end.take();
        let file = file.and_then(|file| match end.is_none_or(|it| it == file.content().after) {
            true => Ok(file.into_content()),
            false => Err(file.damaged("it does not continue the previous segment")),
        });
        expected.clear();
        if file.as_ref().is_err_and(FileError::is_archived) {
            intact.insert(id);
            expected = vec![id.next(), id.next_chain()];
        }
        let Some(segment) = unless_fatal(file, problems)? else { continue };
        intact.insert(id);
        expected.push(if segment.is_last { id.next_chain() } else { id.next() });
        previous_end = (!segment.is_last).then_some(segment.end.index);
    }
    Ok(intact)
}

fn verify_base(
    archive: &Arc<Archive>,
    catalog: &Catalog,
    base: &Base,
    step: &Step<'_>,
) -> Result<(), FileError> {
    // The parts after one in an archive tier are not read.
    catalog.missing_part(base).map_or(Ok(()), |id| Err(archive.missing(id)))?;
    let stored = base.part_ids().map_while(|id| Some(catalog.parts.get(&id)?.bytes)).sum::<u64>();
    let on_read = |_| step.advance(stored / u64::from(base.parts.max(1)));
    if !archive.keys.decrypts() && !base.recipients.is_empty() {
        return archive.check_parts((base, &catalog.cluster_id), || on_read(0));
    }
    let summary = archive.read_base((base, &catalog.cluster_id), &on_read, read_summary)?;
    let damaged = |why| FileError::Damaged(archive.location(&base.id.path()), why);
    let summary = summary.map_err(|error| damaged(error.to_string()))?;
    match (summary.applied, summary.revision) == (base.id.index, base.moment.revision) {
        true => Ok(()),
        false => Err(damaged("its parts contain another state".to_owned())),
    }
}
