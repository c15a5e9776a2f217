//! The start of a purge: finds the files that may have data which the store no longer has. The
//! garbage collection then replaces these *stale* files, together with their dictionaries.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ValueFiles;
use super::value::StoredValue;

impl ValueFiles {
    /// Marks the stale files if a purge was requested. `values` are those of the next checkpoint.
    pub(super) fn begin_purge<'a>(
        &self,
        checkpoint_bytes: u64,
        values: impl Iterator<Item = &'a Arc<StoredValue>>,
    ) {
        let (mut pending_bytes, mut files) = (0, BTreeMap::new());
        let examine = |value: &Arc<StoredValue>| match value.place() {
            Some(place) => {
                let (_, places) = files.entry(place.file.id()).or_insert((place.file, Vec::new()));
                places.push((place.offset, place.bytes));
            }
            None => pending_bytes += value.pending().map_or(0, |piece| piece.len() as u64),
        };
        values.for_each(examine);
        // An old view can keep a deleted value pending. No later file may get it.
        if self.pending_bytes() > pending_bytes && self.flush_all(checkpoint_bytes).is_err() {
            return self.attachments.request_purge();
        }
        self.attachments.mark_all_stale();
        for (file, mut places) in files.into_values() {
            places.sort_unstable();
            places.dedup();
            // Equal files are one attachment, so values can overlap and leave other bytes unused.
            let end = |(offset, bytes): &(u32, u32)| u64::from(*offset) + u64::from(*bytes);
            let are_disjoint = places.is_sorted_by(|one, next| end(one) <= u64::from(next.0));
            let bytes = places.iter().map(|(_, bytes)| u64::from(*bytes)).sum();
            if are_disjoint && file.has_only(bytes) {
                file.attachment().exempt_from_purge();
            }
        }
    }
}
