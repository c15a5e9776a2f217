//! Evaluates the conditions of a transaction, to find the steps that run.
//!
//! Conditions see only the state before the transaction. The path can therefore be found again from
//! the history, and a session needs to keep only the outermost branch.

use super::{Block, Condition, NestedTxn, Step, Target};
use crate::store::reading::{ReadError, Reading, Work};
use crate::store::txn::{Branch, Relation};
use crate::store::{EntryRef, Rejection};

/// Evaluates the conditions of one transaction.
pub(super) struct Evaluator<'a, 'w> {
    before: Reading<'a>,
    compared: u64,
    compared_max: u64,
    work: &'w mut Work,
}

impl<'a, 'w> Evaluator<'a, 'w> {
    pub(super) fn new(before: Reading<'a>, work: &'w mut Work) -> Evaluator<'a, 'w> {
        Evaluator { before, compared: 0, compared_max: u64::MAX, work }
    }

    /// Limits the number of compared keys. Unlike the work, that number is the same on all servers.
    pub(super) fn comparing_at_most(self, compared_max: u64) -> Evaluator<'a, 'w> {
        Evaluator { compared_max, ..self }
    }

    /// The work that remains.
    pub(super) fn work(&mut self) -> &mut Work {
        self.work
    }

    /// Returns the outermost branch, and the gets, puts and deletes that run, in order.
    pub(super) fn path(mut self, txn: &NestedTxn) -> Result<(Branch, Vec<&Step>), ReadError> {
        let mut steps = Vec::new();
        Ok((self.walk(txn, &txn.root, &mut steps)?, steps))
    }

    fn walk<'t>(
        &mut self,
        txn: &'t NestedTxn,
        block: &'t Block,
        steps: &mut Vec<&'t Step>,
    ) -> Result<Branch, ReadError> {
        let branch = self.branch_of(block)?;
        for step in block.steps(branch) {
            match txn.block_of(step) {
                Some(nested) => drop(self.walk(txn, nested, steps)?),
                None => steps.push(step),
            }
        }
        Ok(branch)
    }

    pub(super) fn branch_of(&mut self, block: &Block) -> Result<Branch, ReadError> {
        for condition in &block.conditions {
            if !self.holds(condition)? {
                return Ok(Branch::Else);
            }
        }
        Ok(Branch::Then)
    }

    fn holds(&mut self, condition: &Condition) -> Result<bool, ReadError> {
        let mut is_empty = true;
        for (record, steps) in self.before.scan(&condition.keys, crate::store::Order::Ascending) {
            self.work.spend(steps)?;
            let Some(record) = record else { continue };
            if condition.holds_for_every_key() {
                return Ok(true);
            }
            is_empty = false;
            self.compared += 1;
            if self.compared > self.compared_max {
                return Err(Rejection::TooManyKeysCompared.into());
            }
            if !condition.holds_for(Some(record.entry())) {
                return Ok(false);
            }
        }
        Ok(!is_empty || condition.holds_for(None))
    }
}

impl Condition {
    /// Whether it only tests that a key exists, so that a range of any size can be compared.
    fn holds_for_every_key(&self) -> bool {
        let (Target::Version(bound) | Target::CreateRevision(bound) | Target::ModRevision(bound)) =
            self.target
        else {
            return false;
        };
        bound <= 0 && matches!(self.relation, Relation::Greater | Relation::NotEqual)
    }

    fn holds_for(&self, entry: Option<EntryRef<'_>>) -> bool {
        let field = |of: fn(EntryRef<'_>) -> u64| entry.map_or(0, of).cast_signed();
        let ordering = match (&self.target, entry) {
            (Target::Value(_), None) => return false,
            (Target::Value(value), Some(entry)) => entry.value.cmp(value),
            (Target::Version(version), _) => field(|it| it.state.version).cmp(version),
            (Target::CreateRevision(at), _) => field(|it| it.state.create_revision.0).cmp(at),
            (Target::ModRevision(at), _) => field(|it| it.state.mod_revision.0).cmp(at),
            (Target::Lease(id), _) => field(|it| it.lease.map_or(0, |id| id.get())).cmp(id),
        };
        self.relation.accepts(ordering)
    }
}
