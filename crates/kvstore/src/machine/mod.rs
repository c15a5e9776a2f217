//! The store as the state machine that Raft replicates. Its snapshot is the store's records, each
//! behind its length.

pub(crate) mod background;
pub(crate) mod checkpoint;
pub(crate) mod observed;
#[cfg(feature = "server")]
pub(crate) mod replay;
pub(crate) mod snapshot_keys;

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::ops::ControlFlow;

use arrayvec::ArrayVec;
use bytes::Bytes;
use raft::Undecodable;
use raft::node::Index;

#[cfg(feature = "server")]
pub(crate) use self::checkpoint::load_saved_store;
pub use self::checkpoint::{read_intact_state, read_saved_state};
use crate::store::compression::expand;
use crate::store::{
    FeatureLevel, ImportedState, KeyVersion, LoadError, LogCommand, PREFETCHED_MAX,
    RECORD_BYTES_MAX, SnapshotCounter, SnapshotLoader, SnapshotSummary, Store, TreePath,
};

/// Records are small, and what they are written to or read from is not fast with small pieces.
const BUFFER_BYTES: usize = 64 << 10;

impl Store {
    /// Writes a self-contained snapshot, which includes the values that are in files.
    ///
    /// # Errors
    /// `out` failed, or a stored value cannot be read.
    pub fn write_snapshot(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
        self.load_records(None, |record| write_record(&mut out, record), io::Error::from)?;
        out.flush()
    }

    /// Loads a self-contained snapshot into memory.
    ///
    /// # Errors
    /// `input` failed, or is not a snapshot.
    pub fn from_snapshot(input: &mut dyn Read) -> io::Result<Store> {
        load(input, SnapshotLoader::default())
    }
}

fn load(input: &mut dyn Read, mut loader: SnapshotLoader) -> io::Result<Store> {
    each_record(input, |record| loader.take(record))?;
    loader.finish().map_err(malformed)
}

fn write_record(out: &mut impl Write, record: &[u8]) -> io::Result<()> {
    let length = u32::try_from(record.len()).unwrap_or(u32::MAX);
    if length > RECORD_BYTES_MAX {
        return Err(io::Error::other("a record of the store is too long"));
    }
    out.write_all(&length.to_le_bytes())?;
    out.write_all(record)
}

/// Writes the complete state for a continuous backup whose program has this feature level.
#[cfg(feature = "server")]
pub(crate) fn write_base(
    store: Store,
    level: FeatureLevel,
    mut out: &mut dyn Write,
) -> io::Result<()> {
    store.head_for_backup(level).iter().try_for_each(|head| write_record(&mut out, head))?;
    store.write_snapshot(out)
}

/// Writes the snapshot state of a store that holds `state` and `keys`.
///
/// # Errors
/// `keys` or `out` failed, or a server would reject the keys when it loads the snapshot.
pub fn write_imported(
    state: &ImportedState,
    keys: impl ExactSizeIterator<Item = io::Result<KeyVersion>>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let mut counter = SnapshotCounter::default();
    state.records(keys.len() as u64, keys, |record| {
        if let Some(key) = counter.take_key(record).map_err(malformed)?
            && (!state.is_before_history(key.state.mod_revision)
                || key.lease.is_some_and(|id| state.leases().get(id).is_none()))
        {
            return Err(malformed("an imported key has an invalid revision or lease"));
        }
        write_record(&mut out, record)
    })?;
    out.flush()
}

/// A command and its index.
type Committed<'a> = (Index, &'a Bytes);

/// Decodes a few commands at a time, prefetches the memory that they will touch, and passes each to
/// `apply` until that breaks.
pub(crate) fn apply_prefetched<'a>(
    store: &mut Store,
    mut commands: impl Iterator<Item = (Index, &'a Bytes)>,
    mut apply: impl FnMut(
        &mut Store,
        Committed<'a>,
        &LogCommand<'_>,
        &TreePath,
    ) -> Result<ControlFlow<()>, LoadError>,
) -> Result<(), Undecodable> {
    loop {
        // Both are filled in place, because moving them would copy their whole capacity.
        let mut expanded = ArrayVec::<_, PREFETCHED_MAX>::new();
        let mut portion = ArrayVec::<_, PREFETCHED_MAX>::new();
        for entry in commands.by_ref().take(PREFETCHED_MAX) {
            expanded.push((entry, expand(entry.1)));
        }
        if expanded.is_empty() {
            return Ok(());
        }
        for (entry, command) in &expanded {
            let command = command.as_deref().map_err(Clone::clone);
            portion.push((*entry, command.and_then(LogCommand::from_bytes)));
        }
        LogCommand::digest_together(portion.iter_mut().filter_map(|(_, it)| it.as_mut().ok()));
        let paths = store.prefetch(portion.iter().map(|(_, decoded)| decoded.as_ref().ok()));
        for ((entry, decoded), path) in portion.iter().zip(&paths) {
            let decoded = decoded.as_ref().map_err(|error| undecodable(entry.0, error))?;
            let flow = apply(store, *entry, decoded, path);
            if flow.map_err(|error| undecodable(entry.0, &error))?.is_break() {
                return Ok(());
            }
        }
    }
}

pub(crate) fn undecodable(index: Index, error: &impl ToString) -> Undecodable {
    Undecodable { index, reason: error.to_string() }
}

/// Looks through the state in a snapshot, to its end, without making a store of it.
///
/// # Errors
/// Those of `input`, or what is read is no state; [`io::ErrorKind::InvalidData`] then.
pub fn read_summary(input: &mut dyn Read) -> io::Result<SnapshotSummary> {
    let mut counter = SnapshotCounter::default();
    each_record(input, |record| counter.take(record))?;
    counter.finish().map_err(malformed)
}

/// The [version](raft::StateMachine::state_version) of the state that begins with these bytes.
#[must_use]
pub fn read_state_version(beginning: &[u8]) -> u16 {
    read_head(beginning).level().0
}

fn read_head(beginning: &[u8]) -> SnapshotCounter {
    let mut counter = SnapshotCounter::default();
    // Only the first record is needed, so a truncated later one is no error.
    let _ = each_record(&mut &*beginning, |record| counter.take(record));
    counter
}

/// Hands over every record, in order.
pub(crate) fn each_record<E: ToString>(
    input: &mut dyn Read,
    mut take: impl FnMut(&[u8]) -> Result<(), E>,
) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let mut record = Vec::new();
    let mut length = [0; 4];
    while !input.fill_buf()?.is_empty() {
        input.read_exact(&mut length)?;
        let bytes = u32::from_le_bytes(length);
        if bytes > RECORD_BYTES_MAX {
            return Err(malformed(format!("a record of {bytes} bytes")));
        }
        let bytes = usize::try_from(bytes).unwrap_or_default();
        if let Some(buffered) = input.buffer().get(..bytes) {
            take(buffered).map_err(malformed)?;
            input.consume(bytes);
        } else {
            record.resize(bytes, 0);
            input.read_exact(&mut record)?;
            take(&record).map_err(malformed)?;
        }
    }
    Ok(())
}

fn malformed(what: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inline::InlineStore;
    use crate::store::command::Command;
    use crate::store::{Condition, Operation, RestoreError, Revision, StoreLimits};

    /// A store with so many keys, by ascending numbers.
    fn store(keys: u64) -> Store {
        let mut store = Store::new(StoreLimits::default());
        (1..=keys).for_each(|index| set(&mut store, index, index));
        store
    }

    /// Applies the entry `index`, which gives the key `number` a value.
    fn set(store: &mut Store, index: u64, number: u64) {
        let key = format!("{number:04}").into_bytes();
        let operation = Operation::Set { key: &key, value: b"1", condition: Condition::None };
        let command = Command { session: None, operation }.to_bytes();
        store.apply(index, &command).unwrap();
    }

    fn written(store: Store) -> Vec<u8> {
        let mut out = Vec::new();
        store.write_snapshot(&mut out).unwrap();
        out
    }

    #[test]
    fn a_store_goes_on_from_its_snapshot_however_many_leaves_it_fills() {
        // More than fill several leaves, whole and not.
        for keys in 0..=150 {
            let mut store = store(keys);
            let written_before = written(store.clone());
            let mut restored = Store::from_snapshot(&mut &written_before[..]).unwrap();
            for number in [0, keys / 2, keys + 1] {
                let index = store.applied() + 1;
                set(&mut store, index, number);
                set(&mut restored, index, number);
            }
            assert_eq!(written(restored), written(store), "{keys} keys");
        }
    }

    /// What is wrong with the records of a store with two keys after `change`.
    fn objection(change: impl FnOnce(&mut Vec<Vec<u8>>)) -> Option<RestoreError> {
        let mut records: Vec<Vec<u8>> = Vec::new();
        let keep = |record: &[u8]| {
            records.push(record.to_vec());
            Ok(())
        };
        store(2).load_records(None, keep, |error| error).unwrap();
        change(&mut records);
        let mut loader = SnapshotLoader::default();
        records.iter().try_for_each(|record| loader.take(record)).err()
    }

    #[test]
    fn records_that_no_store_has_make_none() {
        let contradiction = |what| Some(RestoreError::Contradiction(what));
        assert_eq!(objection(|_| {}), None);
        let swapped = objection(|records| records.swap(1, 2));
        assert_eq!(swapped, contradiction("keys are not in ascending order"));
        // The last number of a key is how often it was written.
        let written_often = objection(|records| *records[1].last_mut().unwrap() = 9);
        let more = "a key has an impossible version or revision";
        assert_eq!(written_often, contradiction(more));
        // A head ends with the last entry, the revision, and whether a session was ever forgotten.
        let above = "the header has counters that exceed the last applied index";
        let changes = objection(|records| *records[0].iter_mut().nth_back(1).unwrap() = 3);
        assert_eq!(changes, contradiction(above));
        let sessions = objection(|records| {
            records[0].pop();
            records[0].extend([1, 3]);
        });
        assert_eq!(sessions, contradiction(above));
    }

    #[test]
    fn looking_through_a_snapshot_tells_what_is_in_it() {
        let summary = read_summary(&mut &written(store(3))[..]).unwrap();
        assert_eq!((summary.applied, summary.revision), (3, Revision(3)));
        assert_eq!((summary.keys, summary.sessions), (3, 0));
    }

    #[test]
    fn what_is_cut_short_or_goes_on_is_no_state() {
        let whole = written(store(3));
        for length in 0..whole.len() {
            assert!(read_summary(&mut &whole[..length]).is_err(), "{length} bytes");
        }
        let twice = [&whole[..], &whole[..]].concat();
        assert!(read_summary(&mut &twice[..]).is_err());
    }
}
