//! The keys, in order, and what operations do to them. A clone costs nothing and stays as it was,
//! so that a long scan reads one revision while writes go on.

use std::sync::Arc;

use bytes::Bytes;

use super::command::Condition;
use super::conversion::ConversionError;
use super::counts::ChangeCounts;
use super::digest::{Coverage, Digest};
use super::execute::Failure;
use super::history::{History, HistoryStart};
use super::lease::{LeaseId, Leases};
use super::prefix_quota::Quotas;
use super::range::KeyRange;
use super::record::Record;
use super::reply::{EntryRef, KeyState, Refusal, Revision};
use super::result::{WriteError, WriteOutcome};
use super::tree::{Records, Tree, TreePath};
use super::value::LoadError;
use crate::value_files::{ValueFiles, ValueImport};

/// All keys of a store.
///
/// Invariants:
/// - `revision` grows by one with each command that changes keys, and never falls;
/// - no key has a `mod_revision` above `revision`;
/// - `live_bytes` is the sum of the lengths of all keys and values, and `stored_bytes` that of the
///   stored values among them.
#[derive(Clone, Debug, Default)]
pub(super) struct Keyspace {
    revision: Revision,
    records: Tree,
    live_bytes: u64,
    stored_bytes: u64,
    /// `None` until the feature level is raised.
    history: Option<Arc<History>>,
    leases: Arc<Leases>,
    pub(super) quotas: Quotas,
    pub(super) counts: ChangeCounts,
    /// `None` if all values are inline.
    pub(super) files: Option<Arc<ValueFiles>>,
}

impl Keyspace {
    /// Without a key, after so many changes.
    pub(super) fn empty(revision: Revision) -> Keyspace {
        Keyspace { revision, ..Keyspace::default() }
    }

    /// The revision of the latest change.
    pub(super) fn revision(&self) -> Revision {
        self.revision
    }

    /// The revision of the changes that are being made, until [`end_revision`](Self::end_revision).
    pub(super) fn next_revision(&self) -> Revision {
        Revision(self.revision.0 + 1)
    }

    /// All changes of one command are made.
    pub(super) fn end_revision(&mut self) {
        self.revision = self.next_revision();
        if self.leases.has_detached() {
            self.leases_mut().remove_unused();
        }
    }

    /// Raises the revision by `gap` and starts a new history there. All revisions below count as
    /// compacted. No write made the new revision, so the history has all of its changes: none.
    pub(super) fn skip_ahead(&mut self, gap: u64) {
        self.revision.0 += gap;
        self.begin_history(HistoryStart::at(self.revision));
    }

    pub(super) fn records(&self) -> &Tree {
        &self.records
    }

    pub(super) fn leases(&self) -> &Leases {
        &self.leases
    }

    pub(super) fn leases_mut(&mut self) -> &mut Leases {
        Arc::make_mut(&mut self.leases)
    }

    pub(super) fn history(&self) -> Option<&History> {
        self.history.as_deref()
    }

    pub(super) fn history_mut(&mut self) -> Option<&mut History> {
        self.history.as_mut().map(Arc::make_mut)
    }

    /// Keeps a history from here on, in place of any that there is.
    pub(super) fn begin_history(&mut self, start: HistoryStart) {
        let first = self.history().map_or(1, History::next_change);
        self.history = Some(Arc::new(History::new(start, first)));
    }

    /// The revisions from this one on are of this minute.
    pub(super) fn mark_minute(&mut self, from: Revision, minute: u32) {
        if let Some(history) = self.history_mut() {
            history.mark_minute(from, minute);
        }
    }

    /// Keeps no history any more. The keyspace is then only good for being written down.
    pub(super) fn end_history(&mut self) {
        self.history = None;
    }

    pub(super) fn len(&self) -> u64 {
        self.records.len()
    }

    pub(super) fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    pub(super) fn stored_bytes(&self) -> u64 {
        self.stored_bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Record> {
        self.records.get(key)
    }

    /// Writes a key in a revision of its own, if the condition holds and the keys and values do not
    /// grow beyond `live_bytes_max`.
    #[inline]
    pub(super) fn put_if(
        &mut self,
        (key, value): (&[u8], &[u8]),
        condition: Condition<'_>,
        path: &TreePath,
        live_bytes_max: u64,
    ) -> Result<WriteOutcome, Failure> {
        if let Some(failed) = self.check(key, condition, path)? {
            return Ok(failed);
        }
        self.check_room(key, value, live_bytes_max)?;
        let state = self.put(key, value, None, path);
        self.end_revision();
        Ok(WriteOutcome::Put(self.revision, state))
    }

    pub(super) fn delete_if(
        &mut self,
        key: &[u8],
        condition: Condition<'_>,
        path: &TreePath,
    ) -> Result<WriteOutcome, Failure> {
        let failed = self.check(key, condition, path)?;
        Ok(failed.unwrap_or_else(|| self.deleted(|keyspace| u64::from(keyspace.remove(key)))))
    }

    pub(super) fn delete_prefix(&mut self, prefix: &[u8]) -> WriteOutcome {
        let range = KeyRange::prefix(Bytes::copy_from_slice(prefix));
        self.deleted(|keyspace| keyspace.remove_range(&range))
    }

    /// The outcome of the command if its condition does not hold for the key.
    #[inline]
    fn check(
        &self,
        key: &[u8],
        condition: Condition<'_>,
        path: &TreePath,
    ) -> Result<Option<WriteOutcome>, LoadError> {
        let found = match condition {
            Condition::None => return Ok(None),
            _ => self.records.find(key, path),
        };
        let holds = match (condition, found) {
            (Condition::None, _) | (Condition::Absent, None) => true,
            (Condition::ModRevision(revision), Some(found)) => {
                found.state().mod_revision == Revision(revision)
            }
            (Condition::Value(value), Some(found)) => found.load()?.entry().value == value,
            (Condition::Absent, Some(_))
            | (Condition::ModRevision(_) | Condition::Value(_), None) => false,
        };
        Ok((!holds).then(|| WriteOutcome::ConditionFailed(self.revision, found.map(Record::state))))
    }

    /// Whether there is room for a set. One that does not grow the store always has room.
    fn check_room(&self, key: &[u8], value: &[u8], live_bytes_max: u64) -> Result<(), WriteError> {
        let live_bytes = self.live_bytes;
        if live_bytes + (key.len() + value.len()) as u64 <= live_bytes_max {
            // There is room even if the key is new, so it need not be looked up.
            return Ok(());
        }
        let before = self.records.get(key).map_or(0, Record::live_bytes);
        let growth = (key.len() + value.len()) as i64 - before as i64;
        match growth > 0 && live_bytes.saturating_add_signed(growth) > live_bytes_max {
            true => Err(WriteError::Refused(
                self.revision,
                Refusal::Full { live_bytes, live_bytes_max },
            )),
            false => Ok(()),
        }
    }

    /// Deletes, and counts a revision if that removed anything.
    fn deleted(&mut self, remove: impl FnOnce(&mut Keyspace) -> u64) -> WriteOutcome {
        let keys = remove(self);
        if keys > 0 {
            self.end_revision();
        }
        WriteOutcome::Deleted(self.revision, keys)
    }

    /// Gives `key` the value and the lease, as one change of the next revision.
    pub(super) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        lease: Option<LeaseId>,
        path: &TreePath,
    ) -> KeyState {
        self.put_record((key, value.len()), lease, path, |files, entry, change| {
            Record::new_in(files, EntryRef { value, ..entry }, change)
        })
    }

    /// Like [`put`](Self::put), with the value of `current`. That is neither read nor copied.
    pub(super) fn put_same_value(&mut self, current: &Record, lease: Option<LeaseId>) {
        let content = (current.key(), current.value_len());
        self.put_record(content, lease, &TreePath::default(), |_, entry, change| {
            current.with_same_value(entry, change)
        });
    }

    /// `make` gets the entry without its value, and the number of the change.
    #[inline]
    fn put_record(
        &mut self,
        (key, value_len): (&[u8], usize),
        lease: Option<LeaseId>,
        path: &TreePath,
        make: impl Fn(Option<&Arc<ValueFiles>>, EntryRef<'_>, u64) -> Record,
    ) -> KeyState {
        self.counts.puts += 1;
        self.counts.put_bytes += (key.len() + value_len) as u64;
        let revision = self.next_revision();
        let history = self.history.as_mut().map(Arc::make_mut);
        let change = history.as_ref().map_or(0, |history| history.next_change());
        let bytes = (key.len() + value_len) as u64;
        self.live_bytes += bytes;
        let mut new_record = |state| {
            let entry = EntryRef { key, value: &[], state, lease };
            let record = make(self.files.as_ref(), entry, change);
            self.stored_bytes += record.stored_bytes();
            record
        };
        if let Some(record) = self.records.find_mut(key, path) {
            let before = record.state();
            let state = KeyState { mod_revision: revision, version: before.version + 1, ..before };
            let replaced = std::mem::replace(record, new_record(state));
            if replaced.lease() != lease {
                Arc::make_mut(&mut self.leases).move_key(key, replaced.lease(), lease);
            }
            self.quotas.on_change(key, replaced.live_bytes(), bytes);
            self.live_bytes -= replaced.live_bytes();
            self.stored_bytes -= replaced.stored_bytes();
            if let Some(history) = history {
                history.record(record.clone(), Some(replaced));
            }
            return state;
        }
        let state = KeyState { create_revision: revision, mod_revision: revision, version: 1 };
        let record = new_record(state);
        self.quotas.on_change(key, 0, bytes);
        if let Some(history) = history {
            history.record_create(record.clone());
        }
        self.records.insert(record);
        if lease.is_some() {
            self.leases_mut().move_key(key, None, lease);
        }
        state
    }

    /// Removes `key`, as one change of the next revision, and says whether it was there.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.records.remove(key).map(|removed| self.on_removed(removed)).is_some()
    }

    /// Accounts for a record that has left the tree.
    fn on_removed(&mut self, removed: Record) {
        let key = removed.key();
        self.counts.deletes += 1;
        self.quotas.on_change(key, removed.live_bytes(), 0);
        self.live_bytes -= removed.live_bytes();
        self.stored_bytes -= removed.stored_bytes();
        if removed.lease().is_some() {
            self.leases_mut().move_key(key, removed.lease(), None);
        }
        let revision = self.next_revision();
        if let Some(history) = self.history_mut() {
            history.record_delete(removed, revision);
        }
    }

    /// Removes all keys of a range, and returns their number.
    pub(super) fn remove_range(&mut self, range: &KeyRange) -> u64 {
        let before = self.len();
        while let Some(removed) = range.bounds().and_then(|it| self.records.remove_first_leaf(it)) {
            removed.into_iter().for_each(|record| self.on_removed(record));
        }
        before - self.len()
    }

    /// Adds entries as they were, behind all that are there.
    pub(super) fn restore(&mut self, records: Records) {
        self.live_bytes += records.iter().map(Record::live_bytes).sum::<u64>();
        self.stored_bytes += records.iter().map(Record::stored_bytes).sum::<u64>();
        self.records.append(records);
    }

    /// Adds a version that another store has made, and returns whether its key existed. The
    /// revision stays, and the version's lease may be missing until
    /// [`finish_import`](Self::finish_import).
    pub(super) fn import(
        &mut self,
        version: EntryRef<'_>,
        values: Option<&mut ValueImport>,
    ) -> bool {
        let replaced = self.records.remove(version.key);
        self.live_bytes -= replaced.as_ref().map_or(0, Record::live_bytes);
        self.stored_bytes -= replaced.as_ref().map_or(0, Record::stored_bytes);
        let leases = [replaced.as_ref().and_then(Record::lease), version.lease];
        let [from, to] = leases.map(|lease| lease.filter(|id| self.leases.get(*id).is_some()));
        if from != to {
            self.leases_mut().move_key(version.key, from, to);
        }
        let change = self.history().map_or(0, History::next_change);
        let record = match values {
            Some(values) => Record::imported(values, version, change),
            None => Record::new_in(self.files.as_ref(), version, change),
        };
        let before = replaced.as_ref().map_or(0, Record::live_bytes);
        let after = if record.is_tombstone() { 0 } else { record.live_bytes() };
        self.quotas.on_change(version.key, before, after);
        if !record.is_tombstone() {
            self.stored_bytes += record.stored_bytes();
            self.live_bytes += record.live_bytes();
            self.records.insert(record.clone());
        }
        let existed = replaced.is_some();
        if let Some(history) = self.history_mut() {
            history.record_imported(record, replaced);
        }
        existed
    }

    /// Takes the keys off the leases that do not exist.
    pub(super) fn finish_import(&mut self) -> Result<(), ConversionError> {
        let lacks_lease = |it: &&Record| it.lease().is_some_and(|id| self.leases.get(id).is_none());
        for record in Vec::from_iter(self.records.iter().filter(lacks_lease).cloned()) {
            self.records.remove(record.key());
            let loaded = record.load()?;
            let entry = EntryRef { lease: None, ..loaded.entry() };
            self.records.insert(Record::new_in(self.files.as_ref(), entry, record.change()));
            self.flush_imported()?;
        }
        self.leases_mut().remove_unused();
        Ok(())
    }

    /// Bounds the memory of imported values.
    pub(super) fn flush_imported(&self) -> Result<(), ConversionError> {
        let flushed = self.files.iter().try_for_each(|files| files.flush_scratch());
        flushed.map_err(|error| ConversionError::Scratch(error.to_string()))
    }

    /// The records of a range, by ascending keys.
    pub(super) fn range(&self, range: &KeyRange) -> impl Iterator<Item = &Record> + use<'_> {
        range.bounds().map(|bounds| self.records.range(bounds)).into_iter().flatten()
    }

    /// Feeds the leases and the history.
    pub(super) fn digest_without_keys(
        &self,
        digest: &mut Digest,
        coverage: Coverage,
    ) -> Result<(), LoadError> {
        self.leases.digest(digest);
        self.history().map_or(Ok(()), |history| history.digest(digest, coverage))
    }
}
