//! Makes the records of the versions in a snapshot. Their values are inline, or in value files.

use super::{RECORD_BYTES_MAX, RestoreError};
use crate::store::record::{Record, catalog_name};
use crate::store::{EntryRef, FeatureLevel};
use crate::value_files::{Reference, RestoredFiles};

#[derive(Debug, Default)]
pub(super) struct VersionLoader {
    /// `None` if all values are to be inline.
    pub(super) files: Option<RestoredFiles>,
    /// The value of the next version.
    pub(super) reference: Option<Reference>,
}

impl VersionLoader {
    pub(super) fn record(
        &mut self,
        entry: EntryRef<'_>,
        change: u64,
    ) -> Result<Record, RestoreError> {
        let files = self.files.as_ref();
        let Some(reference) = self.reference.take() else {
            return Ok(Record::new_in(files.map(RestoredFiles::values), entry, change));
        };
        let files = files.filter(|_| entry.value.is_empty() && entry.state.version > 0);
        let (head, name) = (Record::head(entry, change), |content| catalog_name(entry, content));
        let value = files.and_then(|it| it.resolve(head, reference, RECORD_BYTES_MAX, name));
        value.map(Record::of_stored).ok_or(RestoreError::Contradiction("a reference is invalid"))
    }

    /// Bounds the memory of the values that the snapshot itself contains.
    pub(super) fn flush_if_due(&self, level: FeatureLevel) {
        if let Some(values) = self.files.as_ref().map(RestoredFiles::values)
            && level >= FeatureLevel::LARGE
        {
            values.flush_if_due();
        }
    }
}
