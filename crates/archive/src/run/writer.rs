//! Appends segments to an archive.
//!
//! Only one writer can create the next segment, so that is the lock of the archive. A writer
//! records each decision in a segment before it acts: that a base is complete, that a chain has
//! ended, and which files have expired. A writer that another has overtaken can therefore do no
//! more than upload parts that no base refers to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use kvstore::wire::feed::Changes;
use serde::Serialize;

use super::join;
use super::retention::{self, Survey};
use crate::archive::Archive;
use crate::catalog::{Catalog, Range};
use crate::error::{Error, FileError};
use crate::layout::{
    Base, BaseId, ChainEnd, FileName, PartId, Request, Segment, SegmentId, WriterSettings,
};
use crate::settings::SettingsError;

const DIRECTORIES: [&str; 4] =
    [SegmentId::DIRECTORY, PartId::DIRECTORY, BaseId::DIRECTORY, Request::DIRECTORY];

pub(crate) struct Writer {
    archive: Arc<Archive>,
    cluster_id: String,
    /// Distinguishes this writer's segments from equal ones of another writer.
    tag: u64,
    /// The writer records these settings in each segment.
    pub(super) settings: WriterSettings,
    /// The last segment. Its `base` has been described.
    head: Option<(SegmentId, Segment)>,
    /// The complete bases that are kept and can be read, oldest first.
    bases: Vec<Base>,
    /// The time of each of those bases, and of those in an archive tier.
    base_times: BTreeMap<BaseId, u64>,
    written_at: Instant,
    /// The buffers of the last segment, which are kept for their capacity.
    body: BytesMut,
    file: Vec<u8>,
    has_checked_storage: bool,
    /// The value of `bytes_since_base` when the current attempt at a base began.
    bytes_before_base: u64,
    /// The oldest base that the last deletion wanted to keep; `None` if a deletion is due.
    cleaned_for: Option<Option<BaseId>>,
    surveying: Option<JoinHandle<Result<Survey, FileError>>>,
    deleting: Option<JoinHandle<()>>,
    /// Until when the archive could be restored when it was opened, or 0.
    pub(super) restorable_until_ms: u64,
}

#[derive(Serialize)]
struct Tagged<'a> {
    writer: u64,
    #[serde(flatten)]
    segment: &'a Segment,
}

/// Refuses the archive of another cluster.
pub(super) fn check_cluster(
    archive: &Archive,
    catalog: &Catalog,
    cluster_id: &str,
) -> Result<(), Error> {
    if catalog.cluster_id == cluster_id {
        return Ok(());
    }
    Err(Error::OtherCluster {
        location: archive.location(""),
        archived_id: catalog.cluster_id.clone(),
        cluster_id: cluster_id.to_owned(),
    })
}

impl Writer {
    /// Opens or creates an archive, and takes it over from any other writer.
    pub(crate) fn open(
        archive: Arc<Archive>,
        cluster_id: String,
        catalog: Option<Catalog>,
        settings: WriterSettings,
    ) -> Result<Writer, Error> {
        catalog.iter().try_for_each(|catalog| check_cluster(&archive, catalog, &cluster_id))?;
        archive.prepare(&DIRECTORIES)?;
        let mut writer = Writer {
            archive,
            cluster_id,
            tag: getrandom::u64().map_err(Error::local)?,
            settings,
            head: None,
            bases: Vec::new(),
            base_times: BTreeMap::new(),
            written_at: Instant::now(),
            body: BytesMut::new(),
            file: Vec::new(),
            has_checked_storage: false,
            bytes_before_base: 0,
            cleaned_for: None,
            surveying: None,
            deleting: None,
            restorable_until_ms: 0,
        };
        catalog.map_or(Ok(()), |catalog| writer.resume(catalog))?;
        Ok(writer)
    }

    fn resume(&mut self, catalog: Catalog) -> Result<(), Error> {
        let ranges = catalog.ranges(&self.archive)?;
        self.restorable_until_ms = ranges.last().map_or(0, |range| range.until_ms);
        catalog
            .problems
            .iter()
            .for_each(|problem| self.archive.reporter.warn(&problem.to_string()));
        let (id, mut head) = catalog.head;
        // The previous writer may have crashed before it had described its base.
        head.base.take().map_or(Ok(()), |base| self.describe(&base))?;
        let last = catalog.segments.keys().next_back().copied().unwrap_or(id);
        // The chain ends at a damaged or missing file, because no replay could pass that.
        let is_broken = |range: &Range| {
            range.problem.is_some() && range.bases.iter().any(|it| it.id.segment.chain == id.chain)
        };
        let has_ended = head.is_last && last == id;
        head.is_last |= last != id || ranges.last().is_some_and(is_broken);
        self.bases = ranges.into_iter().flat_map(|range| range.bases).collect();
        self.base_times = catalog.archived;
        self.base_times.extend(self.bases.iter().map(|base| (base.id, base.moment.time_ms)));
        self.head = Some((last, head.clone()));
        if has_ended { Ok(()) } else { self.write_empty(|segment| segment.is_last = head.is_last) }
    }

    /// The end of the current chain; `None` if a new chain must begin.
    pub(crate) fn end(&self) -> Option<ChainEnd> {
        self.head.as_ref().filter(|(_, head)| !head.is_last).map(|(_, head)| head.end)
    }

    /// The newest base, if the current chain continues it.
    pub(super) fn base_of_chain(&self) -> Option<&Base> {
        let (id, _) = self.head.as_ref()?;
        self.bases.last().filter(|base| base.id.segment.chain == id.chain)
    }

    pub(super) fn bytes_since_base(&self) -> u64 {
        self.head.as_ref().map_or(0, |(_, head)| head.bytes_since_base)
    }

    pub(super) fn idle_for(&self) -> Duration {
        self.written_at.elapsed()
    }

    pub(crate) fn begin_chain(&mut self, end: ChainEnd) -> Result<(), Error> {
        let before = self.head.as_ref().map(|(_, head)| head);
        let is_later = |it: ChainEnd| {
            it.index > end.index || it.term > end.term || it.latest.revision > end.latest.revision
        };
        if before.is_some_and(|head| is_later(head.end)) {
            return Err(Error::Diverged);
        }
        let (after, kept) = (end.index, before.map_or(Vec::new(), |head| head.kept.clone()));
        let id = self.head.as_ref().map_or(SegmentId::FIRST, |(id, _)| id.next_chain());
        let settings = self.settings;
        let segment =
            Segment { after, end, base: None, kept, bytes_since_base: 0, is_last: false, settings };
        self.write(id, segment, &[])
    }

    pub(crate) fn end_chain(&mut self) -> Result<(), Error> {
        self.write_empty(|segment| segment.is_last = true)
    }

    pub(crate) fn append(&mut self, changes: &Changes, end: ChainEnd) -> Result<(), Error> {
        let mut body = std::mem::take(&mut self.body);
        body.clear();
        if !changes.entries.is_empty() {
            changes.encode(&mut body);
        }
        self.write_next(&body, |segment| {
            segment.end = end;
            segment.bytes_since_base = segment.bytes_since_base.saturating_add(body.len() as u64);
        })?;
        self.body = body;
        Ok(())
    }

    pub(crate) fn append_empty(&mut self) -> Result<(), Error> {
        self.write_empty(|_| {})
    }

    /// Returns the segment from which a base that is requested now will be continued.
    pub(crate) fn begin_base(&mut self) -> SegmentId {
        // If the attempt fails, its parts must be deleted.
        (self.bytes_before_base, self.cleaned_for) = (self.bytes_since_base(), None);
        self.head.as_ref().map_or(SegmentId::FIRST, |(id, _)| *id)
    }

    pub(crate) fn commit_base(&mut self, base: Base) -> Result<(), Error> {
        let covered = self.bytes_before_base;
        self.write_empty(|segment| {
            segment.base = Some(base.clone());
            segment.kept.push(base.id);
            segment.kept.sort();
            segment.bytes_since_base = segment.bytes_since_base.saturating_sub(covered);
        })?;
        self.describe(&base)?;
        self.base_times.insert(base.id, base.moment.time_ms);
        self.bases.push(base);
        Ok(())
    }

    fn describe(&self, base: &Base) -> Result<(), FileError> {
        let mut file = Vec::new();
        self.archive.encode((base.id, &self.cluster_id), base, &[], &mut file)?;
        self.archive.try_create(&base.id.path(), &file).map(drop)
    }

    /// Takes the next step to delete what no moment from `cutoff_ms` on needs. No base may be in
    /// progress.
    pub(crate) fn expire(&mut self, cutoff_ms: u64) -> Result<(), Error> {
        if let Some(finished) = self.surveying.take_if(|thread| thread.is_finished()) {
            return self.delete(join(finished)?);
        }
        let wanted = retention::candidates(&self.base_times, cutoff_ms).last();
        if self.cleaned_for != Some(wanted) && !self.is_cleaning() {
            self.cleaned_for = Some(wanted);
            let oldest = self.head.as_ref().and_then(|(_, head)| head.kept.first());
            let candidates = retention::candidates(&self.base_times, cutoff_ms);
            let later = Vec::from_iter(candidates.filter(|id| Some(id) > oldest));
            let (archive, cluster_id) = (Arc::clone(&self.archive), self.cluster_id.clone());
            self.surveying =
                Some(thread::spawn(move || Survey::new(&archive, &cluster_id, &later)));
        }
        Ok(())
    }

    fn delete(&mut self, survey: Survey) -> Result<(), Error> {
        for (id, problem) in &survey.damaged {
            self.archive.reporter.warn(&format!("{problem}; an older base is kept in its place"));
            self.bases.retain(|base| base.id != *id);
            self.base_times.remove(id);
        }
        let mut kept = self.head.as_ref().map_or(Vec::new(), |(_, head)| head.kept.clone());
        kept.retain(|id| Some(*id) >= survey.oldest_needed);
        let expired = survey.expired(&kept);
        if expired.iter().all(Vec::is_empty) {
            return Ok(());
        }
        // The survey precedes this segment, so it has no file of a writer that takes over later.
        self.write_empty(|segment| segment.kept = kept)?;
        self.bases.retain(|base| Some(base.id) >= survey.oldest_needed);
        self.base_times.retain(|id, _| Some(*id) >= survey.oldest_needed);
        let archive = Arc::clone(&self.archive);
        self.deleting = Some(thread::spawn(move || {
            // A young part of an abandoned base may be locked, while older segments are not.
            let results = expired.map(|paths| archive.remove_all(&paths));
            if let Some(error) = results.into_iter().find_map(Result::err) {
                archive.reporter.warn(&format!(
                    "expired files stay, and the next attempt follows the next base: {error}"
                ));
            }
        }));
        Ok(())
    }

    pub(crate) fn is_cleaning(&self) -> bool {
        self.surveying.is_some()
            || self.deleting.as_ref().is_some_and(|thread| !thread.is_finished())
    }

    fn write_empty(&mut self, change: impl FnOnce(&mut Segment)) -> Result<(), Error> {
        self.write_next(&[], change)
    }

    fn write_next(&mut self, body: &[u8], change: impl FnOnce(&mut Segment)) -> Result<(), Error> {
        let Some((id, head)) = &self.head else { return Ok(()) };
        let (after, settings) = (head.end.index, self.settings);
        let mut segment = Segment { after, base: None, settings, ..head.clone() };
        change(&mut segment);
        self.write(id.next(), segment, body)
    }

    fn write(&mut self, id: SegmentId, segment: Segment, body: &[u8]) -> Result<(), Error> {
        let header = Tagged { writer: self.tag, segment: &segment };
        self.archive.encode((id, &self.cluster_id), &header, body, &mut self.file)?;
        self.archive.create(id, &self.file)?;
        // After a long pause, the name may be free because another writer's segment has expired.
        // Segments are deleted in order, so the previous one is then missing too.
        if let Some((previous, _)) = self.head
            && !self.archive.exists(previous)?
        {
            self.archive.discard(id);
            return Err(FileError::Conflict(self.archive.location(&previous.path())).into());
        }
        if self.head.is_none() && self.archive.list::<SegmentId>()?.len() > 1 {
            // Another writer may have just continued this segment.
            if !self.archive.exists(id.next())? {
                self.archive.discard(id);
            }
            return Err(FileError::Conflict(self.archive.location(&id.path())).into());
        }
        if !std::mem::replace(&mut self.has_checked_storage, true) {
            self.check_storage(id)?;
        }
        (self.head, self.written_at) = (Some((id, segment)), Instant::now());
        Ok(())
    }

    /// Checks the storage with the segment that has just been written.
    fn check_storage(&self, id: SegmentId) -> Result<(), Error> {
        if !self.archive.refuses_to_replace(&id.path(), &self.file)? {
            return Err(SettingsError::new(
                "the storage ignores conditional writes (If-None-Match)",
            )
            .detail("without them, two backups could corrupt the archive")
            .hint("upgrade the storage, or back up to a directory; for Google, write gs://")
            .into());
        }
        if self.archive.keeps_removed_files() {
            self.archive.reporter.warn(
                "the bucket has versioning, so --keep frees no space unless a lifecycle rule \
                 deletes noncurrent versions; see: kvctl help backup",
            );
        }
        Ok(())
    }
}
