//! Reads that are addressed by the number of a change instead of a revision.

use super::History;
use crate::store::range::Bounds;
use crate::store::record::Record;
use crate::store::{Keys, Revision};

impl History {
    pub(in crate::store) fn tombstone(&self, key: &[u8]) -> Option<&Record> {
        self.tombstones.get(key)
    }

    pub(in crate::store) fn count_tombstones(&self, bounds: Bounds<'_>) -> u64 {
        self.tombstones.count(bounds)
    }

    /// The version of a key just before change `number`, and how many later ones were passed.
    pub(in crate::store) fn version_before_change<'a>(
        &'a self,
        newest: &'a Record,
        number: u64,
    ) -> (Option<&'a Record>, u64) {
        self.last_version_before(newest, |version| version.change() >= number)
    }

    /// The newest version of a key for which `is_later` is false, and how many later ones were
    /// passed. `is_later` must be true of all versions after one of which it is true.
    pub(super) fn last_version_before<'a>(
        &'a self,
        newest: &'a Record,
        is_later: impl Fn(&Record) -> bool,
    ) -> (Option<&'a Record>, u64) {
        let (mut version, mut later_versions) = (Some(newest), 0);
        while let Some(later) = version.filter(|it| is_later(it)) {
            let change = self.kept(later.change());
            assert!(change.is_some(), "all changes after a readable position must be kept");
            version = change.and_then(|change| match self.kept(change.skip_to) {
                Some(earlier) if is_later(&earlier.after) => Some(&earlier.after),
                _ => change.before.as_ref(),
            });
            later_versions += 1;
        }
        (version, later_versions)
    }

    /// How often one of `keys` was created and deleted, from change `number` on.
    pub(in crate::store) fn created_and_deleted(&self, keys: &Keys, mut number: u64) -> (u64, u64) {
        let (mut created, mut deleted) = (0, 0);
        while let Some(change) = self.kept(number) {
            if !keys.contains(change.after.key()) {
                number = self.log.skip(number, keys).to;
                continue;
            }
            match change.after.state().version {
                0 => deleted += 1,
                1 => created += 1,
                _ => {}
            }
            number += 1;
        }
        (created, deleted)
    }

    /// The number of keys that a delete of `keys` removed, if its changes begin at `number`. The
    /// rest of its revision has no change of those keys.
    pub(in crate::store) fn count_deletes(
        &self,
        keys: &Keys,
        revision: Revision,
        number: u64,
    ) -> u64 {
        let end = self.log.partition_point(|change| {
            change.after.change() < number
                || change.revision() == revision && keys.contains(change.after.key())
        });
        end - number
    }
}
