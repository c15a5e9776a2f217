//! Decides which files of an archive have expired.
//!
//! Each segment records the retention period, so that a backup that is restarted without `--keep`
//! does not delete anything that the operator wanted to keep. A base is read back before the files
//! that it replaces are deleted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::error::FileError;
use crate::layout::{Base, BaseId, FileName, PartId, SegmentId};
use crate::storage::Listed;

const KEEP_DEFAULT: Duration = Duration::from_hours(7 * 24);

/// With the default settings, the oldest base is at most this much older than the kept period.
const BASE_INTERVAL_DEFAULT: Duration = Duration::from_hours(24);

/// The period to keep if `--keep` is absent; `None` if it is unknown, so that nothing may expire.
pub(crate) fn stored_period(catalog: Option<&Catalog>) -> Option<Duration> {
    let Some(Catalog { head: (_, head), bases, .. }) = catalog else { return Some(KEEP_DEFAULT) };
    // Release 0.1.0 has not stored its period, but an archive can show that the default pruned it.
    let is_pruned_by_default = |oldest: &Base| {
        let age = Duration::from_millis(head.end.until_ms.saturating_sub(oldest.moment.time_ms));
        oldest.id.segment != SegmentId::FIRST
            && (KEEP_DEFAULT..KEEP_DEFAULT + BASE_INTERVAL_DEFAULT).contains(&age)
    };
    let inferred = bases.first().is_some_and(is_pruned_by_default).then_some(KEEP_DEFAULT);
    head.settings.keep_seconds.map(Duration::from_secs).or(inferred)
}

/// The bases from which every moment from `cutoff_ms` on can be reached, oldest first. `times` has
/// for each base a time that is not before its moment.
pub(super) fn candidates(
    times: &BTreeMap<BaseId, u64>,
    cutoff_ms: u64,
) -> impl Iterator<Item = BaseId> {
    // A clock may have gone back, so a later base can have an earlier time.
    times.iter().take_while(move |(_, time_ms)| **time_ms <= cutoff_ms).map(|(id, _)| *id)
}

/// What a deletion is based on. Making it takes long, because it reads a base.
pub(super) struct Survey {
    /// The newest candidate that is intact. It makes all earlier files unnecessary.
    pub(super) oldest_needed: Option<BaseId>,
    /// The later candidates, which are not intact.
    pub(super) damaged: Vec<(BaseId, FileError)>,
    segments: BTreeMap<SegmentId, Listed>,
    parts: BTreeMap<PartId, Listed>,
    bases: BTreeMap<BaseId, Listed>,
}

impl Survey {
    pub(super) fn new(
        archive: &Archive,
        cluster_id: &str,
        candidates: &[BaseId],
    ) -> Result<Survey, FileError> {
        let (segments, parts, bases) = (archive.list()?, archive.list()?, archive.list()?);
        let mut survey =
            Survey { oldest_needed: None, damaged: Vec::new(), segments, parts, bases };
        for &id in candidates.iter().rev() {
            match survey.check_base(archive, id, cluster_id) {
                Err(error) if error.is_damage() => survey.damaged.push((id, error)),
                Err(error) if !error.is_archived() => return Err(error),
                // A file in an archive tier cannot be read back, and must not stop the expiry.
                _ => return Ok(Survey { oldest_needed: Some(id), ..survey }),
            }
        }
        Ok(survey)
    }

    fn check_base(&self, archive: &Archive, id: BaseId, cluster_id: &str) -> Result<(), FileError> {
        let require = |part| self.parts.get(&part).map(drop).ok_or_else(|| archive.missing(part));
        require(PartId { base: id, number: 0 })?;
        let base = archive.read::<Base>(id, Some(cluster_id))?.into_content();
        base.part_ids().try_for_each(require)?;
        archive.check_parts((&base, cluster_id), || {})
    }

    /// The paths of the descriptions, parts and segments that the bases `kept` do not need, each in
    /// ascending order.
    pub(super) fn expired(&self, kept: &[BaseId]) -> [Vec<String>; 3] {
        let is_unneeded = |id: &BaseId| kept.binary_search(id).is_err();
        let bases = self.bases.keys().filter(|id| is_unneeded(id)).map(|id| id.path());
        let parts = self.parts.keys().filter(|id| is_unneeded(&id.base)).map(|id| id.path());
        let first_segment = kept.first().map(|base| base.segment);
        let segments = self.segments.keys().filter(|id| Some(**id) < first_segment);
        [bases.collect(), parts.collect(), segments.map(|id| id.path()).collect()]
    }
}
