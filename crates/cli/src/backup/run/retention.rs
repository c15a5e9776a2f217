//! Decides which files of an archive have expired.

use std::collections::BTreeMap;

use crate::backup::archive::Archive;
use crate::backup::error::ArchiveError;
use crate::backup::layout::{Base, BaseId, FileName, PartId, SegmentId};

/// The newest base at or before `cutoff_ms`, from which every later moment can be reached. No
/// earlier base may have a later time, because the clocks of servers differ.
pub(super) fn oldest_needed<'a>(
    bases: impl Iterator<Item = &'a Base>,
    cutoff_ms: u64,
) -> Option<BaseId> {
    bases.take_while(|base| base.moment.time_ms <= cutoff_ms).last().map(|base| base.id)
}

/// All files, including those that an interrupted deletion has left.
pub(super) struct Files {
    segments: BTreeMap<SegmentId, u64>,
    parts: BTreeMap<PartId, u64>,
    bases: BTreeMap<BaseId, u64>,
}

impl Files {
    pub(super) fn list(archive: &Archive) -> Result<Files, ArchiveError> {
        Ok(Files { segments: archive.list()?, parts: archive.list()?, bases: archive.list()? })
    }

    pub(super) fn has_all_parts(&self, base: &Base) -> bool {
        self.bases.contains_key(&base.id) && base.part_ids().all(|id| self.parts.contains_key(&id))
    }

    /// The paths of the files before the base `kept_from`, and of parts without a description.
    /// Segments are in ascending order.
    pub(super) fn expired(&self, kept_from: Option<BaseId>) -> Vec<String> {
        let is_old = |id: &BaseId| Some(*id) < kept_from;
        let is_abandoned = |id: &BaseId| Some(*id) != kept_from && !self.bases.contains_key(id);
        let bases = self.bases.keys().filter(|id| is_old(id)).map(|id| id.path());
        let parts = self.parts.keys().filter(|id| is_old(&id.base) || is_abandoned(&id.base));
        let first_segment = kept_from.map(|base| base.segment);
        let segments = self.segments.keys().filter(|id| Some(**id) < first_segment);
        bases.chain(parts.map(|id| id.path())).chain(segments.map(|id| id.path())).collect()
    }
}
