//! The keys of a snapshot, one at a time, without making a store of them.

use std::io::{self, Read};

use crate::api::KeyValue;
use crate::machine::each_record;
use crate::store::{KeyVersion, SnapshotCounter};

/// Calls `visit` for each key with this prefix in the state of a snapshot, in ascending order.
///
/// # Errors
/// `input` or `visit` failed, or what is read is no state.
pub fn read_keys(
    input: &mut dyn Read,
    prefix: &[u8],
    mut visit: impl FnMut(KeyValue) -> io::Result<()>,
) -> io::Result<()> {
    let mut counter = SnapshotCounter::default();
    each_record(input, |record| match counter.take_key(record).map_err(io::Error::other)? {
        Some(entry) if entry.key.starts_with(prefix) => visit(KeyVersion::from(entry).into()),
        _ => Ok(()),
    })?;
    counter.finish().map(drop).map_err(io::Error::other)
}
