//! Reads of a store that wait for their values, and panic if a value cannot be read. A server must
//! do neither, so the store itself has no such methods.

use bytes::Bytes;
use kvstore::store::command::Undecodable;
use kvstore::store::txn::{ResultsPage, ResultsPosition, Transaction, TxnOutcome};
use kvstore::store::watch::{WatchFilter, WatchPage};
use kvstore::store::{
    Applied, EntryRef, HistoryPage, HistoryPosition, KeyRange, Keys, LoadedValues, Order,
    PageBudget, Record, Rejection, Store, View, WatchReader,
};

fn entry(record: &Record) -> EntryRef<'_> {
    record.inline_entry().expect("the value is not in a file")
}

/// Shorthands for a [`Store`].
pub trait InlineStore {
    /// Executes a command that users and permissions must allow, and encodes its result.
    fn apply(&mut self, index: u64, command: &Bytes) -> Result<Applied, Undecodable>;

    /// The key with its value, which must not be in a file.
    fn get(&self, key: &[u8]) -> Option<EntryRef<'_>>;

    /// The digest of the whole state.
    fn hash(&self) -> u64;
}

impl InlineStore for Store {
    fn apply(&mut self, index: u64, command: &Bytes) -> Result<Applied, Undecodable> {
        let result = self.execute(index, command)?;
        Ok(Applied::from_result(result).expect("the command is allowed"))
    }

    fn get(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.record(key).map(entry)
    }

    fn hash(&self) -> u64 {
        self.try_hash().unwrap()
    }
}

/// Shorthands for a [`View`].
pub trait InlineView {
    /// The key with its value, which must not be in a file.
    fn get(&self, key: &[u8]) -> Option<EntryRef<'_>>;

    /// The entries of a range, whose values must not be in files.
    fn range<'a>(
        &'a self,
        range: &KeyRange,
        order: Order,
    ) -> impl Iterator<Item = EntryRef<'a>> + use<'a, Self>;

    /// See [`View::select_changes`].
    fn changes(
        &self,
        keys: &Keys,
        from: Option<HistoryPosition>,
        budget: PageBudget,
    ) -> Result<HistoryPage, Rejection>;

    /// See [`View::select_txn_results`].
    fn txn_results(
        &self,
        txn: &Transaction,
        outcome: TxnOutcome,
        position: ResultsPosition,
        budget: PageBudget,
    ) -> Result<ResultsPage, Rejection>;
}

impl InlineView for View {
    fn get(&self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.record(key).map(entry)
    }

    fn range<'a>(
        &'a self,
        range: &KeyRange,
        order: Order,
    ) -> impl Iterator<Item = EntryRef<'a>> + use<'a> {
        self.scan_records(range, order).filter_map(|it| it.record).map(entry)
    }

    fn changes(
        &self,
        keys: &Keys,
        from: Option<HistoryPosition>,
        budget: PageBudget,
    ) -> Result<HistoryPage, Rejection> {
        Ok(self.select_changes(keys, from, budget)?.load().unwrap())
    }

    fn txn_results(
        &self,
        txn: &Transaction,
        outcome: TxnOutcome,
        position: ResultsPosition,
        budget: PageBudget,
    ) -> Result<ResultsPage, Rejection> {
        Ok(self.select_txn_results(txn, outcome, position, budget)?.load().unwrap())
    }
}

/// A shorthand for a [`WatchReader`].
pub trait InlineWatch {
    /// See [`WatchReader::select`].
    fn page(
        &self,
        filter: &WatchFilter,
        from: HistoryPosition,
        budget: PageBudget,
    ) -> Result<WatchPage, Rejection>;
}

impl InlineWatch for WatchReader<'_> {
    fn page(
        &self,
        filter: &WatchFilter,
        from: HistoryPosition,
        budget: PageBudget,
    ) -> Result<WatchPage, Rejection> {
        let (page, none) = (self.select(filter, from, budget)?, LoadedValues::default());
        let loaded = page.wanted(&none).map_or(none, |wanted| wanted.load().unwrap());
        Ok(page.join(&loaded).unwrap().to_watch_page())
    }
}
