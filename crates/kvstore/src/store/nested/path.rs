//! Evaluates the conditions of a transaction, to find the steps that run.
//!
//! Conditions see only the state before the transaction. The path can therefore be found again from
//! the history, and a session needs to keep only the outermost branch.

use std::cmp::Ordering;

use super::{Block, Condition, NestedTxn, SignedOperand, Step};
use crate::store::reading::{ReadError, Reading, Work};
use crate::store::txn::{Branch, Relation};
use crate::store::{Dialect, LeaseId, Record, Rejection};

/// Evaluates the conditions of one transaction.
pub(super) struct Evaluator<'a, 'w> {
    before: Reading<'a>,
    dialect: Dialect,
    compared: u64,
    compared_max: u64,
    work: &'w mut Work,
}

impl<'a, 'w> Evaluator<'a, 'w> {
    pub(super) fn new(before: Reading<'a>, work: &'w mut Work) -> Evaluator<'a, 'w> {
        Evaluator { before, dialect: Dialect::Etcd, compared: 0, compared_max: u64::MAX, work }
    }

    /// Sets the dialect, and limits the number of compared keys. Unlike the work, that number is
    /// the same on all servers.
    pub(super) fn with_rules(self, (dialect, compared_max): (Dialect, u64)) -> Evaluator<'a, 'w> {
        Evaluator { dialect, compared_max, ..self }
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
            if condition.holds_for_every_key(self.dialect) {
                return Ok(true);
            }
            is_empty = false;
            self.compared += 1;
            if self.compared > self.compared_max {
                return Err(Rejection::TooManyKeysCompared.into());
            }
            if !self.holds_for(condition, Some(record))? {
                return Ok(false);
            }
        }
        Ok(!is_empty || self.holds_for(condition, None)?)
    }

    fn holds_for(
        &mut self,
        condition: &Condition,
        record: Option<&Record>,
    ) -> Result<bool, ReadError> {
        let dialect = self.dialect;
        let compare = |field: fn(&Record) -> u64, operand: i64| -> Ordering {
            let field = record.map_or(0, field);
            match dialect {
                Dialect::Native => field.cmp(&operand.cast_unsigned()),
                Dialect::Etcd => field.cast_signed().cmp(&operand),
            }
        };
        let ordering = match (&condition.operand, record) {
            (SignedOperand::Value(_), None) => return Ok(false),
            (SignedOperand::Value(value), Some(record)) => {
                self.before.load(record, self.work)?.entry().value.cmp(value)
            }
            (SignedOperand::Version(version), _) => compare(|it| it.state().version, *version),
            (SignedOperand::CreateRevision(at), _) => {
                compare(|it| it.state().create_revision.0, *at)
            }
            (SignedOperand::ModRevision(at), _) => compare(|it| it.state().mod_revision.0, *at),
            (SignedOperand::Lease(id), _) => compare(|it| it.lease().map_or(0, LeaseId::get), *id),
        };
        Ok(condition.relation.accepts(ordering))
    }
}

impl Condition {
    /// Whether it only tests that a key exists, so that a range of any size can be compared.
    fn holds_for_every_key(&self, dialect: Dialect) -> bool {
        use SignedOperand::{CreateRevision, ModRevision, Version};
        match (dialect, self.relation, &self.operand) {
            (Dialect::Native, Relation::Greater, Version(0)) => true,
            (
                Dialect::Etcd,
                Relation::Greater | Relation::NotEqual,
                Version(bound) | CreateRevision(bound) | ModRevision(bound),
            ) => *bound <= 0,
            _ => false,
        }
    }
}
