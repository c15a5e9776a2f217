//! The current keys of an etcd snapshot. etcd's bucket `key` holds every version in the order of
//! revisions, so one pass finds the newest version of each key, and a second pass reads only those.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;

use etcdfile::bolt::{BucketEntry, Error, Source, corrupt};
use etcdfile::records::{self, KeyValue};
use kvstore::config::format_size as size;
use kvstore::store::command::KEY_BYTES_MAX;
use kvstore::store::upload::REQUEST_BYTES_MAX;
use kvstore::store::{
    FeatureLevel, ImportedState, KeyState, KeyVersion, LeaseId, Revision, StoreLimits,
};
use kvstore::value_files::ValueOptions;

use super::findings::{Findings, Kind};

/// The memory or disk space of a server with an empty store, for its buffers or its log.
pub(crate) const SERVER_BYTES: u64 = 128 << 20;

/// The default cache of a server, and the values that wait to be written to a file.
const LARGE_VALUES_IN_MEMORY_BYTES: u64 = 256 << 20;

/// What a version of a key takes in memory, besides its record.
const VERSION_OVERHEAD_BYTES: u64 = 160;

/// No cluster reaches this revision, and a restore could overflow above it.
const REVISION_MAX: u64 = 1 << 62;

/// The error for a file that has changed since it was verified.
pub const MODIFIED: &str = "the etcd snapshot was modified while it was read";

/// Parses a key of the bucket `key`, or a compaction revision: the revision, `_`, and the position
/// in that revision. A `t` follows for a tombstone, which the second result reports.
pub(super) fn parse_revision(bytes: &[u8], offset: u64) -> Result<(Revision, bool), Error> {
    match bytes.split_first_chunk().map(|(main, rest)| (u64::from_be_bytes(*main), rest)) {
        Some((main, [b'_', _, _, _, _, _, _, _, _, mark @ ..]))
            if main <= REVISION_MAX && matches!(mark, [] | [b't']) =>
        {
            Ok((Revision(main), !mark.is_empty()))
        }
        _ => corrupt(offset, "invalid revision"),
    }
}

/// Where the newest version of a key is, and what must be reported about it.
#[derive(Clone, Copy, Debug)]
struct Newest {
    offset: u64,
    record_bytes: u32,
    value_bytes: u32,
    has_possible_version: bool,
    lacks_lease: bool,
}

/// The keys that exist, without their values.
#[derive(Debug, Default)]
pub struct KeyIndex {
    keys: BTreeMap<Box<[u8]>, Newest>,
    /// The revision of the last version that was added.
    pub(super) revision: Revision,
    /// The number of all versions, and the size of their records.
    pub(crate) versions: u64,
    pub(crate) version_bytes: u64,
    /// The memory that a server saves by keeping large values in files.
    pub(super) large_value_bytes: u64,
}

/// The memory with which a server refers to a value in a file.
const CELL_BYTES: u64 = 200;

/// Decodes an entry of the bucket `key`. A tombstone gets its revision, and has the version 0.
/// `known` is a revision that is at least that of the last compaction.
pub(super) fn decode_version(
    entry: &BucketEntry<'_>,
    known: Revision,
) -> Result<Option<KeyValue>, Error> {
    let (revision, is_tombstone) = parse_revision(entry.key, entry.offset)?;
    // `etcdutl snapshot restore --bump-revision` writes a compacted revision without a record.
    if entry.value.is_empty() && !is_tombstone && revision <= known {
        return Ok(None);
    }
    let record: KeyValue = records::decode(entry.value, entry.offset)?;
    if record.key.is_empty() {
        return corrupt(entry.offset, "record without a key");
    }
    if is_tombstone {
        return Ok(Some(KeyValue {
            key: record.key,
            mod_revision: revision.0,
            ..KeyValue::default()
        }));
    }
    let has_revisions =
        record.mod_revision == revision.0 && (1..=revision.0).contains(&record.create_revision);
    match has_revisions && record.version > 0 {
        true => Ok(Some(record)),
        false => corrupt(entry.offset, "record with inconsistent revisions"),
    }
}

pub(super) fn key_state(record: &KeyValue) -> KeyState {
    KeyState {
        create_revision: Revision(record.create_revision),
        mod_revision: Revision(record.mod_revision),
        version: record.version,
    }
}

/// The lease of a key, if that lease exists.
fn existing_lease(record: &KeyValue, state: &ImportedState) -> Option<LeaseId> {
    LeaseId::new(record.lease).filter(|id| state.leases().get(*id).is_some())
}

impl KeyIndex {
    /// Adds the next entry of the bucket `key`. `state` must have all leases.
    ///
    /// An unfinished compaction does not matter: etcd removes versions oldest first, so it never
    /// removes a tombstone before the versions that the tombstone hides.
    pub(super) fn add(
        &mut self,
        entry: &BucketEntry<'_>,
        record: &KeyValue,
        state: &ImportedState,
    ) -> Result<(), Error> {
        self.revision = Revision(record.mod_revision);
        self.versions += 1;
        self.version_bytes += entry.value.len() as u64;
        if record.value.len() as u64 > ValueOptions::default().inline_bytes_max {
            self.large_value_bytes += (record.value.len() as u64).saturating_sub(CELL_BYTES);
        }
        if record.version == 0 {
            self.keys.remove(record.key.as_slice());
            return Ok(());
        }
        let newest = Newest {
            offset: entry.offset,
            record_bytes: u32::try_from(entry.value.len()).map_err(io::Error::other)?,
            value_bytes: u32::try_from(record.value.len()).map_err(io::Error::other)?,
            has_possible_version: ImportedState::accepts(key_state(record)),
            lacks_lease: record.lease != 0 && existing_lease(record, state).is_none(),
        };
        self.keys.insert(record.key.as_slice().into(), newest);
        Ok(())
    }

    /// About how much memory a server needs for all versions.
    pub fn memory_bytes(&self) -> u64 {
        let on_disk = self.large_value_bytes.saturating_sub(LARGE_VALUES_IN_MEMORY_BYTES);
        SERVER_BYTES + self.data_bytes() - on_disk
    }

    pub(super) fn data_bytes(&self) -> u64 {
        self.version_bytes + self.versions * VERSION_OVERHEAD_BYTES
    }

    /// About the size of a checkpoint, which has everything except the large values.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        self.version_bytes - self.large_value_bytes
    }

    /// The number of keys.
    pub fn count(&self) -> u64 {
        self.keys.len() as u64
    }

    /// The total size of all keys and values.
    pub fn live_bytes(&self) -> u64 {
        self.keys.iter().map(|(key, newest)| key.len() as u64 + u64::from(newest.value_bytes)).sum()
    }

    /// Checks the current keys against the limits. Earlier versions are not restored.
    pub(super) fn check(&self, findings: &mut Findings) {
        for (key, newest) in &self.keys {
            let checks = [
                (Kind::KeySize, key.len() > KEY_BYTES_MAX as usize),
                (Kind::ValueSize, newest.value_bytes > REQUEST_BYTES_MAX),
                (Kind::KeyVersion, !newest.has_possible_version),
                (Kind::MissingLease, newest.lacks_lease),
            ];
            checks.iter().filter(|it| it.1).for_each(|(kind, _)| findings.add(*kind, key));
        }
        let live_bytes = self.live_bytes();
        if live_bytes > StoreLimits::default().live_bytes_max_at(FeatureLevel::LARGE) {
            findings.set(Kind::DataSize, Some(size(live_bytes)));
        }
    }

    /// Reads all keys in ascending order.
    pub fn read_all(
        &self,
        source: &dyn Source,
        state: &ImportedState,
    ) -> impl ExactSizeIterator<Item = io::Result<KeyVersion>> {
        self.keys.iter().map(move |(key, newest)| read(source, state, key, newest))
    }

    /// Reads the keys with this prefix in ascending order.
    pub fn read_prefix(
        &self,
        source: &dyn Source,
        state: &ImportedState,
        prefix: &[u8],
    ) -> impl Iterator<Item = io::Result<KeyVersion>> {
        let from = self.keys.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let keys = from.take_while(move |(key, _)| key.starts_with(prefix));
        keys.map(move |(key, newest)| read(source, state, key, newest))
    }
}

fn read(
    source: &dyn Source,
    state: &ImportedState,
    key: &[u8],
    newest: &Newest,
) -> io::Result<KeyVersion> {
    let bytes = source.bytes_at(newest.offset, newest.record_bytes.into())?;
    let record = records::decode::<KeyValue>(&bytes, newest.offset).ok();
    let record = record
        .filter(|it| it.key == key && it.value.len() == newest.value_bytes as usize)
        .ok_or_else(|| io::Error::other(MODIFIED))?;
    let (state, lease) = (key_state(&record), existing_lease(&record, state));
    Ok(KeyVersion { state, key: record.key.into(), value: record.value.into(), lease })
}
