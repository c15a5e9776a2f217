//! Decides which files of an archive have expired.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::archive::Archive;
use crate::catalog::Catalog;
use crate::error::FileError;
use crate::layout::{Base, BaseId, FileName, PartId, SegmentId};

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

/// The bases from which every moment from `cutoff_ms` on can be reached, oldest first.
pub(super) fn candidates(bases: &[Base], cutoff_ms: u64) -> impl Iterator<Item = &Base> {
    // A clock may have gone back, so a later base can have an earlier time.
    bases.iter().take_while(move |base| base.moment.time_ms <= cutoff_ms)
}

/// What a deletion is based on. Making it takes long, because it reads a base.
pub(super) struct Survey {
    /// The newest candidate that is intact. It makes all earlier files unnecessary.
    pub(super) oldest_needed: Option<BaseId>,
    /// The later candidates, which are not intact.
    pub(super) damaged: Vec<(BaseId, FileError)>,
    segments: BTreeMap<SegmentId, u64>,
    parts: BTreeMap<PartId, u64>,
    bases: BTreeMap<BaseId, u64>,
}

impl Survey {
    pub(super) fn new(
        archive: &Archive,
        cluster_id: &str,
        candidates: &[Base],
    ) -> Result<Survey, FileError> {
        let (mut oldest_needed, mut damaged) = (None, Vec::new());
        for base in candidates.iter().rev() {
            let described = archive.read::<Base>(base.id, Some(cluster_id));
            match described.and_then(|_| archive.check_parts((base, cluster_id), || {})) {
                Ok(()) => {
                    oldest_needed = Some(base.id);
                    break;
                }
                Err(error) if error.is_damage() => damaged.push((base.id, error)),
                Err(error) => return Err(error),
            }
        }
        let (segments, parts, bases) = (archive.list()?, archive.list()?, archive.list()?);
        Ok(Survey { oldest_needed, damaged, segments, parts, bases })
    }

    /// The paths of the files that the bases `kept` do not need. Segments are in ascending order.
    pub(super) fn expired(&self, kept: &[BaseId]) -> Vec<String> {
        let is_unneeded = |id: &BaseId| kept.binary_search(id).is_err();
        let bases = self.bases.keys().filter(|id| is_unneeded(id)).map(|id| id.path());
        let parts = self.parts.keys().filter(|id| is_unneeded(&id.base)).map(|id| id.path());
        let first_segment = kept.first().map(|base| base.segment);
        let segments = self.segments.keys().filter(|id| Some(**id) < first_segment);
        bases.chain(parts).chain(segments.map(|id| id.path())).collect()
    }
}
