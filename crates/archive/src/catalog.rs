//! What an archive can restore, according to the names of its files and a few of their headers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kvstore::wire::feed::Moment;

use crate::archive::{Archive, SEGMENTS_AHEAD};
use crate::envelope::Envelope;
use crate::error::{Error, FileError};
use crate::layout::{Base, BaseId, FileName, PartId, Segment, SegmentId};
use crate::prefetch::prefetch;
use crate::storage::Listed;

/// The files that are kept. Those that wait to be deleted are left out.
#[derive(Debug)]
pub struct Catalog {
    /// The ID of the archived cluster, in hexadecimal.
    pub cluster_id: String,
    /// The last segment that is intact.
    pub(crate) head: (SegmentId, Segment),
    pub(crate) segments: BTreeMap<SegmentId, Listed>,
    pub(crate) parts: BTreeMap<PartId, Listed>,
    /// The bases whose descriptions are intact, oldest first.
    pub bases: Vec<Base>,
    /// The bases whose descriptions are in an archive tier. Each has the time at which that was
    /// written, which is after its moment.
    pub(crate) archived: BTreeMap<BaseId, u64>,
    /// What is wrong with descriptions, and with the segments after `head`.
    pub(crate) problems: Vec<FileError>,
}

/// Consecutive moments that can be restored.
#[derive(Debug)]
pub struct Range {
    /// Oldest first, and at least one.
    pub bases: Vec<Base>,
    /// The state of the oldest base.
    pub first: Moment,
    /// The last state.
    pub last: Moment,
    /// The cluster was still in the state of `last` at this time.
    pub until_ms: u64,
    /// The last segment that a replay reads, if there is one.
    pub(crate) last_segment: Option<SegmentId>,
    /// The problem that ends it, if that is neither a gap nor the end of the archive. If its last
    /// segment is in an archive tier, the range may reach beyond `last`.
    pub problem: Option<FileError>,
}

impl Catalog {
    /// Returns `None` if there is no segment.
    pub(crate) fn read(archive: &Arc<Archive>) -> Result<Option<Catalog>, FileError> {
        let mut segments = archive.list::<SegmentId>()?;
        fill_holes(archive, &mut segments)?;
        let mut problems = Vec::new();
        let Some((id, file)) = read_head(archive, &segments, &mut problems)? else {
            return problems.pop().map_or(Ok(None), Err);
        };
        let (cluster_id, head) = (file.cluster_id().to_owned(), (id, file.into_content()));
        // The parts are listed later, so they include all that `head` refers to.
        let Segment { base: newest, kept: mut ids, .. } = head.1.clone();
        ids.sort();
        let mut parts = archive.list::<PartId>()?;
        parts.retain(|id, _| ids.binary_search(&id.base).is_ok());
        segments.retain(|id, _| Some(*id) >= ids.first().map(|base| base.segment));
        ids.retain(|id| newest.as_ref().is_none_or(|it| it.id != *id));
        let (reader, cluster) = (Arc::clone(archive), cluster_id.clone());
        let read = move |id| reader.read::<Base>(id, Some(&cluster));
        let (mut bases, mut archived) = (Vec::new(), BTreeMap::new());
        for (id, base) in ids.iter().zip(prefetch(ids.iter().copied(), SEGMENTS_AHEAD, read)) {
            match base {
                Ok(file) => bases.push(file.into_content()),
                Err(FileError::Archived(_)) => drop(archived.insert(*id, u64::MAX)),
                Err(error) if error.is_damage() => problems.push(error),
                Err(error) => return Err(error),
            }
        }
        if !archived.is_empty() {
            for (id, listed) in archive.list::<BaseId>()? {
                archived.entry(id).and_modify(|time_ms| *time_ms = listed.written_ms);
            }
        }
        bases.extend(newest);
        bases.sort_by_key(|base| base.id);
        Ok(Some(Catalog { cluster_id, head, segments, parts, bases, archived, problems }))
    }

    /// Lists the files of an archive, and reads a few of them.
    ///
    /// # Errors
    /// There is no archive, no segment is intact, or the storage fails.
    pub fn require(archive: &Arc<Archive>) -> Result<Catalog, Error> {
        match Catalog::read(archive) {
            Ok(catalog) => catalog.ok_or_else(|| Error::NoArchive(archive.location(""))),
            Err(error) if error.is_damage() => Err(Error::NoIntactSegment(error)),
            Err(error) => Err(error.into()),
        }
    }

    /// The size of the files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.values().chain(self.parts.values()).map(|it| it.bytes).sum()
    }

    /// The period that stays restorable, if the archive records it.
    #[must_use]
    pub fn keep(&self) -> Option<Duration> {
        self.head.1.settings.keep_seconds.map(Duration::from_secs)
    }

    /// The last state in the log, which may not be restorable.
    #[must_use]
    pub fn latest(&self) -> Moment {
        self.head.1.end.latest
    }

    /// Whether the range includes the last segment.
    #[must_use]
    pub fn ends_with(&self, range: &Range) -> bool {
        range.last_segment == Some(self.head.0)
    }

    /// The descriptions in an archive tier whose bases are between two ranges, oldest first. The
    /// catalog omits what only they can restore.
    pub(crate) fn archived_between(
        &self,
        archive: &Archive,
        (after, before): (Option<&Range>, Option<&Range>),
    ) -> impl DoubleEndedIterator<Item = (u64, FileError)> {
        // The bases of an idle cluster have the same index.
        let is_between = move |id: &BaseId| {
            after.is_none_or(|it| it.last.index < id.index || it.last_segment < Some(id.segment))
                && before.and_then(|it| it.bases.first()).is_none_or(|base| *id < base.id)
        };
        let between = self.archived.iter().filter(move |(id, _)| is_between(id));
        between.map(|(id, time_ms)| (*time_ms, FileError::Archived(archive.location(&id.path()))))
    }

    /// The problems that were found without reading all files, sorted by their texts.
    pub fn known_problems(&self, archive: &Archive, ranges: &[Range]) -> Vec<FileError> {
        let parts = self.bases.iter().filter_map(|base| self.missing_part(base));
        let mut problems = self.problems.clone();
        problems.extend(self.archived_between(archive, (None, None)).map(|(_, problem)| problem));
        problems.extend(parts.map(|id| archive.missing(id)));
        problems.extend(ranges.iter().filter_map(|range| range.problem.clone()));
        problems.sort_by_key(ToString::to_string);
        problems.dedup();
        problems
    }

    /// The first part of a base that is missing.
    pub(crate) fn missing_part(&self, base: &Base) -> Option<PartId> {
        base.part_ids().find(|id| !self.parts.contains_key(id))
    }

    /// What can be restored if the unread files are intact, oldest first.
    ///
    /// # Errors
    /// The storage fails.
    pub fn ranges(&self, archive: &Archive) -> Result<Vec<Range>, FileError> {
        self.intact_ranges(archive, |_| true)
    }

    /// Like [`ranges`](Self::ranges), with only the segments that `is_intact` accepts.
    pub(crate) fn intact_ranges(
        &self,
        archive: &Archive,
        is_intact: impl Fn(SegmentId) -> bool,
    ) -> Result<Vec<Range>, FileError> {
        let mut ranges = Vec::<Range>::new();
        for base in self.bases.iter().filter(|base| self.missing_part(base).is_none()) {
            match ranges.last_mut() {
                Some(range)
                    if range.last_segment >= Some(base.id.segment)
                        && (range.last.index >= base.id.index || range.is_open()) =>
                {
                    if range.last.index < base.id.index {
                        range.last = base.moment;
                    }
                    range.until_ms = range.until_ms.max(base.moment.time_ms);
                    range.bases.push(base.clone());
                }
                _ => ranges.push(self.range_from(archive, base, &is_intact)?),
            }
        }
        Ok(ranges)
    }

    fn range_from(
        &self,
        archive: &Archive,
        base: &Base,
        is_intact: &impl Fn(SegmentId) -> bool,
    ) -> Result<Range, FileError> {
        let mut range = Range {
            bases: vec![base.clone()],
            first: base.moment,
            last: base.moment,
            until_ms: base.moment.time_ms,
            last_segment: None,
            problem: None,
        };
        let first = base.id.segment;
        let ids = (first.number..u64::MAX).map(|number| SegmentId { number, ..first });
        let ids = ids.take_while(|id| self.segments.contains_key(id) && is_intact(*id));
        for id in Vec::from_iter(ids).into_iter().rev() {
            let Segment { end, is_last, .. } = match archive.read(id, Some(&self.cluster_id)) {
                Ok(file) => file.into_content(),
                Err(error) if error.is_damage() => {
                    range.problem = Some(error);
                    continue;
                }
                // The search could otherwise take a request for each segment of the chain.
                Err(error) if error.is_archived() => {
                    return Ok(Range { last_segment: Some(id), problem: Some(error), ..range });
                }
                Err(error) => return Err(error),
            };
            if end.latest.index >= base.id.index {
                (range.last, range.until_ms) = (end.latest, end.until_ms.max(range.until_ms));
            }
            if !is_last && self.segments.keys().next_back() > Some(&id) {
                range.problem.get_or_insert_with(|| archive.missing(id.next()));
            }
            return Ok(Range { last_segment: Some(id), ..range });
        }
        range.problem.get_or_insert_with(|| archive.missing(base.id.segment));
        Ok(range)
    }
}

impl Range {
    /// Whether only a replay can show how far it reaches.
    pub(crate) fn is_open(&self) -> bool {
        self.problem.as_ref().is_some_and(FileError::is_archived)
    }
}

/// Returns the last intact segment.
fn read_head(
    archive: &Archive,
    segments: &BTreeMap<SegmentId, Listed>,
    problems: &mut Vec<FileError>,
) -> Result<Option<(SegmentId, Envelope<Segment>)>, FileError> {
    for &id in segments.keys().rev() {
        match archive.read::<Segment>(id, None) {
            Ok(file) => return Ok(Some((id, file))),
            Err(error) if error.is_damage() => problems.push(error),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// A listing of a directory may lack a file that was created meanwhile, and have a later one.
fn fill_holes(
    archive: &Archive,
    segments: &mut BTreeMap<SegmentId, Listed>,
) -> Result<(), FileError> {
    let pairs = segments.keys().zip(segments.keys().skip(1));
    let holes = pairs.filter(|(id, next)| id.next() != **next).map(|(id, _)| id.next());
    for mut id in Vec::from_iter(holes) {
        while !segments.contains_key(&id) && archive.exists(id)? {
            segments.insert(id, Listed::default());
            id = id.next();
        }
    }
    Ok(())
}
