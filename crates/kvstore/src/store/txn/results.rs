//! What the operations of a transaction gave, read from the history after it was applied. The first
//! attempt, a retry and a later page all go this way, on any server, so they agree.
//!
//! A transaction at revision R changes each key at most once. So an operation sees a key as it is
//! at R if an earlier operation writes it, and else as it was before the transaction.
//!
//! Results can be too large for a session, so applying a transaction reads none of them. This also
//! spares the followers those reads. If the revision is compacted first, the client learns only the
//! outcome that the session has stored.

use super::{OperationResult, ResultsPage, ResultsPosition, Transaction, TxnOperation, TxnOutcome};
use crate::store::action::Rejection;
use crate::store::keyspace::Keyspace;
use crate::store::reply::Revision;
use crate::store::value::{FetchedValues, HasValues, Unloaded, WantedValues, set_values_of};
use crate::store::version::PageBudget;
use crate::store::view::{ScannedKey, View};
use crate::store::{Content, Order};
use bytes::Bytes;

impl View {
    /// Whether the history still has the results of a transaction that has ended with `outcome`.
    pub(crate) fn check_txn_results(&self, outcome: TxnOutcome) -> Result<(), Rejection> {
        self.keyspace.check_readable(outcome.revision)?;
        if outcome.wrote { self.keyspace.check_replaced_kept(outcome.revision) } else { Ok(()) }
    }

    /// The results of a transaction that has ended with `outcome`, from a position on.
    ///
    /// # Errors
    /// The state before the transaction is compacted, or this store has not applied it.
    pub fn select_txn_results(
        &self,
        txn: &Transaction,
        outcome: TxnOutcome,
        mut position: ResultsPosition,
        mut budget: PageBudget,
    ) -> Result<Unloaded<ResultsPage>, Rejection> {
        let TxnOutcome { revision, branch, wrote } = outcome;
        let keyspace = &self.keyspace;
        self.check_txn_results(outcome)?;
        let before = Revision(revision.0.saturating_sub(wrote.into()));
        let (mut results, mut wanted) = (Vec::new(), WantedValues::default());
        while let Some((earlier, [operation, ..])) =
            txn.operations(branch).split_at_checked(position.operation as usize)
        {
            let reader = Reader { keyspace, earlier, before, after: revision };
            let (result, is_complete) =
                reader.read(operation, &mut position, &mut budget, &mut wanted);
            results.push(result);
            if !is_complete {
                return Ok(wanted.of(ResultsPage { results, next: Some(position) }));
            }
            position = ResultsPosition { operation: position.operation + 1, after: None, count: 0 };
        }
        Ok(wanted.of(ResultsPage { results, next: None }))
    }
}

impl HasValues for ResultsPage {
    fn set_values(&mut self, loaded: FetchedValues) {
        let versions = self.results.iter_mut().flat_map(|result| match result {
            OperationResult::Keys { entries, .. } => entries.as_mut_slice(),
            OperationResult::Set(..) => &mut [],
        });
        set_values_of(versions, loaded);
    }
}

/// The keys as one operation of a transaction saw them.
struct Reader<'a> {
    keyspace: &'a Keyspace,
    /// The operations before it.
    earlier: &'a [TxnOperation],
    before: Revision,
    after: Revision,
}

impl Reader<'_> {
    /// Reads as much of a result as the budget allows, and says whether that was all.
    fn read(
        &self,
        operation: &TxnOperation,
        position: &mut ResultsPosition,
        budget: &mut PageBudget,
        wanted: &mut WantedValues,
    ) -> (OperationResult, bool) {
        if let TxnOperation::Set { key, .. } = operation
            && let Some(record) = self.keyspace.get_at(key, self.after)
        {
            return (OperationResult::Set(record.state(), record.lease()), true);
        }
        let (order, content, limit) = match operation {
            TxnOperation::Get { order, content, limit, .. } => (*order, *content, *limit),
            // A delete has removed the keys that a read in its place finds.
            _ => (Order::Ascending, Content::CountOnly, None),
        };
        let mut range = operation.keys().to_range();
        if let Some(key) = position.after.clone() {
            range = range.after(key, order);
        }
        let (mut entries, mut last_key) = (Vec::new(), None);
        let (mut has_more, mut is_complete) = (false, true);
        for newest in self.keyspace.newest_versions(&range, order) {
            let is_written = self.earlier.iter().any(|earlier| earlier.writes(newest.key()));
            let revision = if is_written { self.after } else { self.before };
            let ScannedKey { record: found, later_versions, .. } =
                self.keyspace.version_at(newest, revision);
            if found.is_some() && position.count >= limit.unwrap_or(u64::MAX) {
                has_more = true;
                break;
            }
            let shown = found.filter(|_| content != Content::CountOnly);
            let has_value = content == Content::KeysAndValues;
            let bytes =
                shown.map(|it| if has_value { it.live_bytes() } else { it.key().len() as u64 });
            // Within a range, every further key is compared with all earlier operations too.
            let compared = last_key.map_or(0, |_| self.earlier.len() as u64 / 8);
            if !budget.take(1 + later_versions + compared, bytes) {
                is_complete = false;
                break;
            }
            entries.extend(shown.map(|record| match has_value {
                true => wanted.version(record),
                false => wanted.version_without_value(record),
            }));
            position.count += u64::from(found.is_some());
            last_key = Some(newest.key());
        }
        if let Some(key) = last_key {
            position.after = Some(Bytes::copy_from_slice(key));
        }
        (OperationResult::Keys { entries, count: position.count, has_more }, is_complete)
    }
}
