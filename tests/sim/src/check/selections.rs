//! The reads behind etcd's API agree with the model: selections and counts at any revision, and the
//! results of nested transactions.

use kvstore::store::nested::{BlockResult, NestedTxn, StepResult};
use kvstore::store::txn::TxnOutcome;
use kvstore::store::{
    KeyVersion, Keys, Order, ReadError, Reading, Rejection, Revision, Selector, SortKey, View, Work,
};
use raft::node::Index;

use super::Broken;
use crate::stored_values::loaded;
use model::{Bounds, Expected, StoreModel};

const SELECTS: &str = "a selection follows the model";
const COMPACTED: &str = "compacted only if it is";
pub(super) const KEEPS_RESULTS: &str = "a transaction keeps its results";

/// How often each kind of read was checked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Selections {
    present: u64,
    past: u64,
    truncated: u64,
    out_of_work: u64,
    results: u64,
    results_of_a_retry: u64,
    results_lost: u64,
    read_only: u64,
    pub(crate) after_a_snapshot: u64,
    standalone_stores: u64,
}

impl Selections {
    /// Compares a selection and its count with the model. With little `work`, the store may give
    /// no result, but never a wrong one.
    pub(crate) fn on_select(
        &mut self,
        (model, view): (&StoreModel, &View),
        revision: Revision,
        selector: &Selector,
        work: Work,
    ) -> Result<(), Broken> {
        let Bounds { current, compacted, .. } = model.bounds_at(Index(view.applied()));
        let broken = |invariant, what: String| {
            let place = format!("at index {}, revision {revision}", view.applied());
            Broken::new(invariant, format!("{place}: {what}"))
        };
        let future = (revision > current).then_some(Rejection::Future { revision, current });
        let gone = Rejection::Compacted { revision, oldest: compacted };
        let expected = future.or((revision < compacted).then_some(gone));
        let reading = view.reading(Some(revision));
        if reading.err() != expected {
            return Err(broken(COMPACTED, format!("{reading:?} instead of {expected:?}")));
        }
        let Ok(reading) = reading else { return Ok(()) };
        let found = model.range(&selector.keys, revision).collect();
        *(if revision < current { &mut self.past } else { &mut self.present }) += 1;
        self.compare(reading, selector, found, work).map_err(|what| broken(SELECTS, what))
    }

    /// Compares the results of a forwarded transaction with the model. The response came from the
    /// entry at `index`. Only a retry may find that a compaction has removed its results.
    pub(crate) fn on_results(
        &mut self,
        (model, view): (&StoreModel, &View),
        (txn, outcome, index): (&NestedTxn, TxnOutcome, Index),
        (first_index, expected): (Index, &[Expected]),
    ) -> Result<(), Broken> {
        let bounds @ Bounds { compacted, .. } = model.bounds_at(Index(view.applied()));
        let reads_compacted = |line: &Expected| match line {
            Expected::Step(step) => step.read_at.is_some_and(|revision| revision < compacted),
            Expected::Block(..) => false,
        };
        let oldest = if outcome.wrote { bounds.replaced_from() } else { compacted };
        let is_lost = outcome.revision < oldest || expected.iter().any(reads_compacted);
        let is_retry = index > first_index;
        self.results_of_a_retry += u64::from(is_retry && !is_lost);
        self.results_lost += u64::from(is_lost);
        let compared = match view.nested_results(txn, outcome, &mut Work::unlimited()) {
            Ok(results) if !is_lost => self.compare_results(&results, expected),
            Err(_) if is_lost && is_retry => return Ok(()),
            other => Err(format!("the results are {other:?}, compacted at {compacted}")),
        };
        self.results += 1;
        compared.map_err(|what| Broken::new(KEEPS_RESULTS, format!("`{txn}` at {index}: {what}")))
    }

    /// Runs a read-only transaction on a view and on the model.
    pub(crate) fn on_read_only(
        &mut self,
        (model, view): (&StoreModel, &View),
        txn: &NestedTxn,
    ) -> Result<(), Broken> {
        let (work, applied) = (&mut Work::unlimited(), Index(view.applied()));
        self.read_only += 1;
        let expected = model.read_only(txn, model.bounds_at(applied));
        let compared = match (view.read_only_outcome(txn, work), expected) {
            (Ok(outcome), Ok((expected, lines))) if outcome == expected => {
                let results = view.nested_results(txn, outcome, work).map_err(|it| it.to_string());
                results.and_then(|results| self.compare_results(&results, &lines))
            }
            (Err(ReadError::Rejected(got)), Err(expected)) if got == expected => Ok(()),
            (got, expected) => Err(format!("{got:?} instead of {:?}", expected.map(|it| it.0))),
        };
        compared.map_err(|what| Broken::new(SELECTS, format!("`{txn}` at {applied}: {what}")))
    }

    fn compare_results(
        &mut self,
        results: &BlockResult<'_>,
        expected: &[Expected],
    ) -> Result<(), String> {
        self.compare_block(results, &mut expected.iter())
    }

    fn compare_block<'a>(
        &mut self,
        block: &BlockResult<'_>,
        lines: &mut impl Iterator<Item = &'a Expected>,
    ) -> Result<(), String> {
        match lines.next() {
            Some(Expected::Block(branch, steps))
                if (*branch, *steps) == (block.branch, block.steps.len()) => {}
            expected => return Err(format!("{block:?} instead of {expected:?}")),
        }
        for step in &block.steps {
            match step {
                StepResult::Txn(nested) => self.compare_block(nested, lines)?,
                StepResult::Keys { seen, changed, revision } => match lines.next() {
                    Some(Expected::Step(it))
                        if (it.changed, it.revision) == (*changed, *revision) =>
                    {
                        let (selector, found) = (Selector::new(it.keys.clone()), it.seen.iter());
                        self.compare(*seen, &selector, found.collect(), Work::unlimited())?;
                    }
                    expected => return Err(format!("{step:?} instead of {expected:?}")),
                },
            }
        }
        Ok(())
    }

    /// `found` has the model's entries for the keys of the selector, in ascending order.
    fn compare(
        &mut self,
        reading: Reading<'_>,
        selector: &Selector,
        found: Vec<&KeyVersion>,
        mut work: Work,
    ) -> Result<(), String> {
        let count = found.len() as u64;
        let counted = reading.count(&selector.keys, &mut Work::unlimited());
        if counted != Ok(count) {
            return Err(format!("the count of {} is {counted:?}, not {count}", selector.keys));
        }
        if let Keys::Key(key) = &selector.keys {
            let got = reading.get(key).map(loaded);
            if got.as_ref() != found.first().copied() {
                return Err(format!("{} is {got:?}, not {found:?}", selector.keys));
            }
        }
        let is_limited = work != Work::unlimited();
        let selection = match reading.select(selector, &mut work) {
            Err(ReadError::TooMuchWork) if is_limited => {
                self.out_of_work += 1;
                return Ok(());
            }
            other => other.map_err(|error| format!("{selector:?}: {error}"))?,
        };
        let (entries, has_more) = select(found, selector);
        self.truncated += u64::from(has_more);
        let got = selection.records.iter().map(loaded);
        let expected = entries.iter().map(|it| (*it).clone());
        if got.eq(expected) && (selection.has_more, selection.count) == (has_more, count) {
            return Ok(());
        }
        Err(format!("{selector:?} gives {selection:?}, not {entries:?} of {count}, {has_more}"))
    }

    /// Adds the retries of a standalone store. In a cluster, a server reads results after a retry
    /// only if a snapshot has skipped the first entry, which is rare.
    pub(crate) fn add_standalone(&mut self, standalone: &Selections) {
        self.standalone_stores += 1;
        self.results_of_a_retry += standalone.results_of_a_retry;
        self.results_lost += standalone.results_lost;
    }

    pub(crate) fn named(&self) -> [(&'static str, u64); 10] {
        [
            ("selection_of_the_present", self.present),
            ("selection_of_the_past", self.past),
            ("selection_cut_at_its_limit", self.truncated),
            ("selection_out_of_work", self.out_of_work),
            ("selection_after_a_snapshot", self.after_a_snapshot),
            ("selection_on_a_standalone_store", self.standalone_stores),
            ("nested_txn_results", self.results),
            ("nested_txn_results_of_a_retry", self.results_of_a_retry),
            ("nested_txn_results_compacted", self.results_lost),
            ("nested_txn_read_only", self.read_only),
        ]
    }
}

/// The store knows the revision of its last compaction, even if that removed nothing.
pub(crate) fn check_last_compaction(model: &StoreModel, view: &View) -> Result<(), Broken> {
    let (got, applied) = (view.last_compaction(), Index(view.applied()));
    let expected = model.bounds_at(applied).last_compaction;
    if got == expected {
        return Ok(());
    }
    let what = format!("at index {applied} the last compaction is {got:?}, not {expected:?}");
    Err(Broken::new(COMPACTED, what))
}

/// Returns the selected entries, and whether the limit has cut off more.
fn select<'a>(mut found: Vec<&'a KeyVersion>, selector: &Selector) -> (Vec<&'a KeyVersion>, bool) {
    let length = |limit: Option<u64>| limit.map_or(usize::MAX, |limit| limit as usize);
    found.truncate(length(selector.candidates_max));
    found.retain(|it| selector.create_revisions.contains(&it.state.create_revision.0));
    found.retain(|it| selector.mod_revisions.contains(&it.state.mod_revision.0));
    let field = |it: &'a KeyVersion| -> (u64, &'a [u8]) {
        match selector.sort_by {
            SortKey::Key => (0, &it.key),
            SortKey::Value => (0, &it.value),
            SortKey::Version => (it.state.version, b""),
            SortKey::CreateRevision => (it.state.create_revision.0, b""),
            SortKey::ModRevision => (it.state.mod_revision.0, b""),
        }
    };
    match selector.order {
        Order::Ascending => found.sort_by_key(|it| field(it)),
        Order::Descending => found.sort_by_key(|it| std::cmp::Reverse(field(it))),
    }
    let has_more = found.len() > length(selector.limit);
    found.truncate(length(selector.limit));
    (found, has_more)
}
