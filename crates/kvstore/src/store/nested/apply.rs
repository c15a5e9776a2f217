//! Executes a transaction. Every step on the chosen path is checked before the first write, so a
//! rejected transaction changes nothing.

use std::collections::BTreeMap;

use super::path::Evaluator;
use super::{NESTED_COMPARED_KEYS_MAX, NestedTxn, Step};
use crate::store::execute::Failure;
use crate::store::keyspace::Keyspace;
use crate::store::reading::{ReadError, Work};
use crate::store::tree::TreePath;
use crate::store::txn::{Branch, COMPARED_KEYS_MAX, Transaction, TxnOutcome};
use crate::store::{
    Dialect, FeatureLevel, Fence, LeaseId, LeaseSeed, Record, Refusal, Rejection, Revision,
    SetLease, Ttl, Txn, View, WriteError,
};

impl View {
    /// Evaluates a [read-only](NestedTxn::is_read_only) transaction without a log entry.
    ///
    /// # Errors
    /// The store would reject it, or it takes more than `work`.
    pub fn read_only_outcome(
        &self,
        txn: &NestedTxn,
        work: &mut Work,
    ) -> Result<TxnOutcome, ReadError> {
        assert!(txn.is_read_only(), "a transaction that writes must go through the log");
        let (branch, _) = self.keyspace.checked_path(txn, (Dialect::Etcd, u64::MAX), work)?;
        Ok(TxnOutcome { revision: self.keyspace.revision(), branch, wrote: false })
    }

    /// The same for a flat transaction. Its comparisons may load values.
    ///
    /// # Errors
    /// A fence does not hold, the comparisons cover too many keys, or a value cannot be loaded.
    #[doc(hidden)]
    pub fn read_txn(&self, txn: &Transaction) -> Result<TxnOutcome, ReadError> {
        let txn = Txn::from(txn.clone());
        let (branch, _) = self.keyspace.plan(&txn, FeatureLevel::HISTORY)?;
        Ok(TxnOutcome { revision: self.keyspace.revision(), branch, wrote: false })
    }
}

impl Keyspace {
    /// Executes all of a transaction or nothing.
    pub(in crate::store) fn transact(
        &mut self,
        txn: &Txn,
        (seed, level): (LeaseSeed, FeatureLevel),
        live_bytes_max: u64,
    ) -> Result<TxnOutcome, Failure> {
        let (branch, steps) = self.plan(txn, level)?;
        let put_bytes = steps.iter().map(|step| match step {
            Step::Put { key, value: Some(value), .. } => (key.len() + value.len()) as u64,
            _ => 0,
        });
        let live_bytes = self.live_bytes();
        // Near the limit, the growth depends on what the transaction replaces and deletes.
        let undo = (live_bytes + put_bytes.sum::<u64>() > live_bytes_max).then(|| self.clone());
        let new_leases = self.grant_for_puts(seed, &steps)?;
        let mut wrote = false;
        for step in &steps {
            wrote |= self.write_step(step, &new_leases);
        }
        if wrote {
            self.end_revision();
        }
        if let Some(before) = undo
            && self.live_bytes() > live_bytes_max.max(live_bytes)
        {
            *self = before;
            let full = Refusal::Full { live_bytes, live_bytes_max };
            return Err(WriteError::Refused(self.revision(), full).into());
        }
        self.counts.transactions += u64::from(steps.len() > 1);
        Ok(TxnOutcome { revision: self.revision(), branch, wrote })
    }

    /// Checks the fences, and returns the outermost branch and the steps that will run.
    fn plan<'t>(
        &self,
        txn: &'t Txn,
        level: FeatureLevel,
    ) -> Result<(Branch, Vec<&'t Step>), ReadError> {
        self.check_fences(&txn.fences)?;
        let compared_max = match txn.dialect {
            Dialect::Etcd if level >= FeatureLevel::LARGE => NESTED_COMPARED_KEYS_MAX,
            Dialect::Etcd | Dialect::Native => COMPARED_KEYS_MAX,
        };
        self.checked_path(&txn.tree, (txn.dialect, compared_max), &mut Work::unlimited())
    }

    /// Fails with the position of the first fence that does not hold.
    pub(in crate::store) fn check_fences(&self, fences: &[Fence]) -> Result<(), Rejection> {
        let failed = fences.iter().position(|fence| !self.fence_holds(fence));
        failed.map_or(Ok(()), |position| Err(Rejection::FenceFailed(position as u32)))
    }

    fn fence_holds(&self, fence: &Fence) -> bool {
        self.get(&fence.key).is_some_and(|record| record.state().create_revision == fence.token)
    }

    fn checked_path<'t>(
        &self,
        txn: &'t NestedTxn,
        rules: (Dialect, u64),
        work: &mut Work,
    ) -> Result<(Branch, Vec<&'t Step>), ReadError> {
        let (branch, steps) = Evaluator::new(self.present(), work).with_rules(rules).path(txn)?;
        steps.iter().try_for_each(|step| self.check_step(step))?;
        Ok((branch, steps))
    }

    fn check_step(&self, step: &Step) -> Result<(), Rejection> {
        match step {
            Step::Get { revision: 0, .. } | Step::Delete(_) | Step::Txn(_) => Ok(()),
            Step::Get { revision: -1, .. } if self.last_compaction().is_none() => Ok(()),
            Step::Get { revision, .. } => {
                // The history starts at revision 1 or later, so revision 0 is compacted.
                self.check_readable(Revision(u64::try_from(*revision).unwrap_or(0)))
            }
            Step::Put { lease: SetLease::Existing(id), .. } if self.leases().get(*id).is_none() => {
                Err(Rejection::NoSuchLease(*id))
            }
            Step::Put { key, value, lease } => {
                let needs_key = value.is_none() || *lease == SetLease::Keep;
                match needs_key && self.get(key).is_none() {
                    true => Err(Rejection::NoLeaseToKeep),
                    false => Ok(()),
                }
            }
        }
    }

    /// Returns whether the step changed a key.
    fn write_step(&mut self, step: &Step, new_leases: &BTreeMap<Ttl, LeaseId>) -> bool {
        let (key, value, lease) = match step {
            Step::Get { .. } | Step::Txn(_) => return false,
            Step::Delete(keys) => return self.remove_range(&keys.to_range()) > 0,
            Step::Put { key, value, lease } => (key, value, lease),
        };
        let lease = match lease {
            SetLease::None => None,
            SetLease::Existing(id) => Some(*id),
            SetLease::Keep => self.get(key).and_then(Record::lease),
            SetLease::New(ttl) => new_leases.get(ttl).copied(),
        };
        match value.is_none().then(|| self.get(key).cloned()).flatten() {
            Some(current) => self.put_same_value(&current, lease),
            None => {
                _ = self.put(key, value.as_deref().unwrap_or_default(), lease, &TreePath::default())
            }
        }
        true
    }
}
