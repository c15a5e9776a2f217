//! What reads see: the keys of a store at one revision.

use std::sync::Arc;

use super::action::Rejection;
use super::auth::{Auth, AuthError, Caller, Need, authorize};
use super::digest::{Coverage, Digest};
use super::keyspace::Keyspace;
use super::range::{KeyRange, Keys};
use super::reply::Revision;
use super::version::{HistoryPage, HistoryPosition, PageBudget};
use crate::store::{FeatureLevel, Leases, LoadError, Order, Record, Unloaded};

/// The keys of a store as they were at one revision. Later writes and compactions do not show in
/// it.
#[derive(Clone, Debug)]
pub struct View {
    pub(super) applied: u64,
    pub(super) keyspace: Keyspace,
    /// The revision that is read: that of the keyspace, or one within its history.
    pub(super) revision: Revision,
    pub(super) auth: Arc<Auth>,
}

/// A key that a scan has looked at.
#[derive(Clone, Copy, Debug)]
pub struct ScannedKey<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its record, if it existed at the revision of the scan.
    pub record: Option<&'a Record>,
    /// The number of its later versions that the scan has passed.
    pub later_versions: u64,
}

impl View {
    /// The users and roles. While the pointer is the same, nothing about them has changed.
    #[doc(hidden)]
    pub fn auth(&self) -> &Arc<Auth> {
        &self.auth
    }

    /// Calls [`authorize`] with this state. The newest permissions apply to earlier revisions too.
    #[doc(hidden)]
    #[inline]
    pub fn authorize(&self, caller: &Caller, need: Need<'_>) -> Result<(), AuthError> {
        authorize(&self.auth, self.keyspace.leases(), caller, need).map(drop)
    }

    /// The leases, without their timers, which only the leader has.
    #[doc(hidden)]
    pub fn leases(&self) -> &Leases {
        self.keyspace.leases()
    }

    /// The index of the last entry that the store had applied.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// The revision of the latest change that shows in the view.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The keys as they were at another revision.
    ///
    /// # Errors
    /// It is compacted, or in the future.
    pub fn at(self, revision: Revision) -> Result<View, Rejection> {
        self.keyspace.check_readable(revision)?;
        Ok(View { revision, ..self })
    }

    /// The version of a key at the view's revision. Its value may have to be loaded.
    #[inline]
    pub fn record(&self, key: &[u8]) -> Option<&Record> {
        match self.revision == self.keyspace.revision() {
            true => self.keyspace.get(key),
            false => self.keyspace.get_at(key, self.revision),
        }
    }

    /// Every key that a read of the range looks at, without loading values. At an earlier revision,
    /// any amount of work may lie between two entries, so a server counts these steps.
    pub fn scan_records(
        &self,
        range: &KeyRange,
        order: Order,
    ) -> impl Iterator<Item = ScannedKey<'_>> + use<'_> {
        self.keyspace.scan_at(range, order, self.revision)
    }

    /// How many keys lie in a range. Takes time in proportion to their number.
    pub fn count(&self, range: &KeyRange) -> u64 {
        self.scan_records(range, Order::Ascending).filter_map(|it| it.record).count() as u64
    }

    /// A digest of the keys that exist at the view's revision, with their values, revisions and
    /// leases. It does not depend on the history.
    ///
    /// From level 6 it takes the length and checksum of each value, and so reads no file. Below
    /// that, the result must equal that of members which run an earlier release.
    #[doc(hidden)]
    pub fn hash_keys(&self, level: FeatureLevel) -> Result<u64, LoadError> {
        let has_checksums = level >= FeatureLevel::FENCES;
        let coverage = if has_checksums { Coverage::Checksums } else { Coverage::Values };
        let mut digest = Digest::new();
        for scanned in self.scan_records(&KeyRange::all(), Order::Ascending) {
            let Some(record) = scanned.record else { continue };
            record.digest(&mut digest, coverage)?;
        }
        Ok(digest.finish())
    }

    /// The changes of some keys up to the revision of the view: from a position on, or all.
    /// Their values may have to be loaded.
    ///
    /// # Errors
    /// The position is compacted, or in the future.
    pub fn select_changes(
        &self,
        keys: &Keys,
        from: Option<HistoryPosition>,
        budget: PageBudget,
    ) -> Result<Unloaded<HistoryPage>, Rejection> {
        self.keyspace.changes(keys, from, self.revision, budget)
    }
}
