//! A transaction that only reads gives the same results on a view as it would in the log.

use kvstore::store::txn::{Branch, ResultsPosition, Transaction, TxnOutcome};
use kvstore::store::{PageBudget, View};

use super::StoreModel;
use super::leases::NewLeases;
use crate::InlineView;
use crate::Mismatch;

impl StoreModel {
    /// Evaluates a transaction without writes on a view, if that is as new as the model.
    pub fn check_read_txn(&mut self, view: &View, txn: &Transaction) -> Result<(), Mismatch> {
        let revision = self.bounds.current;
        if view.revision() != revision {
            return Ok(());
        }
        let holds = txn.comparisons.iter().all(|it| self.holds(it));
        let branch = if holds { Branch::Then } else { Branch::Else };
        let results = txn.operations(branch).iter().map(|it| self.run(it, &NewLeases::default()));
        let due = Ok((TxnOutcome { revision, branch, wrote: false }, results.collect()));
        let got = view.read_txn(txn).and_then(|outcome| {
            let (from, budget) = (ResultsPosition::default(), PageBudget::default());
            Ok((outcome, view.txn_results(txn, outcome, from, budget)?.results))
        });
        if got == due {
            return Ok(());
        }
        let what = format!("the read `txn{txn}` gave {got:?}, not {due:?}");
        Err(Mismatch::new("the store follows the model", what))
    }
}
