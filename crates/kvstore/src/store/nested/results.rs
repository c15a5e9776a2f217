//! Reads the results of a transaction from the history. The changes of a revision are in the order
//! of the steps that made them, so each step saw the store at some position among those changes.

use super::path::Evaluator;
use super::{Block, NestedTxn, Step};
use crate::store::reading::{ReadError, Reading, Work};
use crate::store::txn::{Branch, TxnOutcome};
use crate::store::{Revision, View};

/// What a block did.
#[derive(Debug)]
pub struct BlockResult<'a> {
    /// The branch that ran.
    pub branch: Branch,
    /// One result for each step of that branch.
    pub steps: Vec<StepResult<'a>>,
}

/// What a step did.
#[derive(Debug)]
pub enum StepResult<'a> {
    /// A get, a put or a delete.
    Keys {
        /// What a get reads, or the store just before a write.
        seen: Reading<'a>,
        /// The number of keys that the step wrote or deleted.
        changed: u64,
        /// The transaction's revision if it has written anything up to and including this step,
        /// and otherwise the revision before it.
        revision: Revision,
    },
    /// A nested block.
    Txn(BlockResult<'a>),
}

impl View {
    /// The results of a transaction that ended with `outcome`.
    ///
    /// # Errors
    /// A revision that the transaction saw has been compacted since, or the conditions of its
    /// nested blocks take more than `work`.
    pub fn nested_results(
        &self,
        txn: &NestedTxn,
        outcome: TxnOutcome,
        work: &mut Work,
    ) -> Result<BlockResult<'_>, ReadError> {
        self.check_txn_results(outcome)?;
        let revision = Revision(outcome.revision.0.saturating_sub(outcome.wrote.into()));
        let before = self.keyspace.reading_unchecked(revision);
        let evaluator = Evaluator::new(before, work);
        let (seen, repeats_keys) = (before, txn.may_change_a_key_twice());
        let mut replay =
            Replay { view: self, txn, repeats_keys, outcome, evaluator, seen, revision };
        replay.block(&txn.root, outcome.branch)
    }
}

/// Follows the steps of a transaction through the changes of its revision.
struct Replay<'a, 't> {
    view: &'a View,
    txn: &'t NestedTxn,
    /// Whether the revision may have several changes of one key.
    repeats_keys: bool,
    outcome: TxnOutcome,
    evaluator: Evaluator<'a, 't>,
    /// The store and its revision after the steps so far.
    seen: Reading<'a>,
    revision: Revision,
}

impl<'a> Replay<'a, '_> {
    fn block(&mut self, block: &Block, branch: Branch) -> Result<BlockResult<'a>, ReadError> {
        let steps = block.steps(branch).iter().map(|step| self.step(step));
        Ok(BlockResult { branch, steps: steps.collect::<Result<_, _>>()? })
    }

    fn step(&mut self, step: &Step) -> Result<StepResult<'a>, ReadError> {
        if let Some(block) = self.txn.block_of(step) {
            let branch = self.evaluator.branch_of(block)?;
            return self.block(block, branch).map(StepResult::Txn);
        }
        let (seen, changed) = match step {
            Step::Get { revision: revision @ 1.., .. } => {
                (self.view.reading(Some(Revision(revision.cast_unsigned())))?, 0)
            }
            Step::Get { .. } | Step::Txn(_) => (self.seen, 0),
            Step::Put { .. } => (self.seen, 1),
            Step::Delete(keys) if self.repeats_keys => {
                (self.seen, self.seen.count(keys, self.evaluator.work())?)
            }
            Step::Delete(keys) => (self.seen, self.seen.next_deletes(keys, self.outcome.revision)),
        };
        if changed > 0 {
            (self.seen, self.revision) = (self.seen.advanced_by(changed), self.outcome.revision);
        }
        Ok(StepResult::Keys { seen, changed, revision: self.revision })
    }
}
