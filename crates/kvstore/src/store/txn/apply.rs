//! What a transaction does to the keys. Its reads are not made here: only the server that answers
//! needs them, and takes them from the history.

use super::{
    Branch, COMPARED_KEYS_MAX, Comparison, Operand, Relation, Transaction, TxnOperation, TxnOutcome,
};
use crate::store::action::{Applied, Rejection};
use crate::store::fence::Fence;
use crate::store::keyspace::Keyspace;
use crate::store::lease::{LeaseId, LeaseSeed, SetLease, Ttl};
use crate::store::reply::{EntryRef, KeyState, Outcome, Refusal, Revision};
use crate::store::tree::TreePath;
use crate::store::view::View;
use std::collections::BTreeMap;

impl View {
    /// The outcome of a transaction that only reads, in the latest state that this view has.
    ///
    /// # Errors
    /// A fence does not hold, or the comparisons cover too many keys.
    #[doc(hidden)]
    pub fn read_txn(&self, txn: &Transaction) -> Result<TxnOutcome, Rejection> {
        let branch = self.keyspace.branch_of(txn)?;
        Ok(TxnOutcome { revision: self.keyspace.revision(), branch, wrote: false })
    }
}

impl Keyspace {
    /// Carries out a transaction, all of it or nothing.
    pub(in crate::store) fn transact(
        &mut self,
        seed: LeaseSeed,
        txn: &Transaction,
        live_bytes_max: u64,
    ) -> Applied {
        let branch = match self.branch_of(txn) {
            Ok(branch) => branch,
            Err(rejection) => return Applied::Rejected(rejection),
        };
        let operations = txn.operations(branch);
        let sets = operations.iter().filter_map(TxnOperation::as_set);
        let set_bytes: u64 = sets.map(|(key, value)| (key.len() + value.len()) as u64).sum();
        let live_bytes = self.live_bytes();
        // Near the limit it depends on what the transaction replaces and deletes, so it is tried.
        let undo = (live_bytes + set_bytes > live_bytes_max).then(|| self.clone());
        let new_leases = match self.prepare_leases(seed, operations) {
            Ok(new_leases) => new_leases,
            Err(rejection) => return Applied::Rejected(rejection),
        };
        self.counts.transactions += u64::from(operations.len() > 1);
        let wrote = self.write_all(operations, &new_leases);
        if let Some(before) = undo
            && self.live_bytes() > live_bytes_max.max(live_bytes)
        {
            *self = before;
            let full = Refusal::Full { live_bytes, live_bytes_max };
            return Applied::Reply(self.reply(Outcome::Refused(full)));
        }
        Applied::Txn(TxnOutcome { revision: self.revision(), branch, wrote })
    }

    /// Checks the fences, and then the comparisons.
    fn branch_of(&self, txn: &Transaction) -> Result<Branch, Rejection> {
        if let Some(failed) = txn.fences.iter().position(|fence| !self.fence_holds(fence)) {
            return Err(Rejection::FenceFailed(failed as u32));
        }
        self.choose_branch(&txn.comparisons)
    }

    fn fence_holds(&self, fence: &Fence) -> bool {
        self.get(&fence.key).is_some_and(|entry| entry.state.create_revision == fence.token)
    }

    fn choose_branch(&self, comparisons: &[Comparison]) -> Result<Branch, Rejection> {
        let mut compared = 0;
        for comparison in comparisons {
            let mut entries = self.range(&comparison.keys.to_range()).peekable();
            if entries.peek().is_none() && !comparison.holds_of(None) {
                return Ok(Branch::Else);
            }
            if (comparison.relation, &comparison.operand)
                == (Relation::Greater, &Operand::Version(0))
            {
                // It holds of every key that is there, so a range of any size may be asked.
                continue;
            }
            for entry in entries {
                compared += 1;
                if compared > COMPARED_KEYS_MAX {
                    return Err(Rejection::TooManyKeysCompared);
                }
                if !comparison.holds_of(Some(entry)) {
                    return Ok(Branch::Else);
                }
            }
        }
        Ok(Branch::Then)
    }

    /// Makes the changes of one revision, and says whether there were any.
    fn write_all(
        &mut self,
        operations: &[TxnOperation],
        new_leases: &BTreeMap<Ttl, LeaseId>,
    ) -> bool {
        let mut wrote = false;
        for operation in operations {
            match operation {
                TxnOperation::Get { .. } => {}
                TxnOperation::Set { key, value, lease } => {
                    let lease = match lease {
                        SetLease::None => None,
                        SetLease::Existing(id) => Some(*id),
                        SetLease::Keep => self.get(key).and_then(|entry| entry.lease),
                        SetLease::New(ttl) => new_leases.get(ttl).copied(),
                    };
                    self.put(key, value, lease, &TreePath::default());
                    wrote = true;
                }
                TxnOperation::Delete(keys) => wrote |= self.remove_range(&keys.to_range()) > 0,
            }
        }
        if wrote {
            self.end_revision();
        }
        wrote
    }
}

impl Comparison {
    fn holds_of(&self, entry: Option<EntryRef<'_>>) -> bool {
        let missing =
            KeyState { create_revision: Revision(0), mod_revision: Revision(0), version: 0 };
        let state = entry.map_or(missing, |entry| entry.state);
        let ordering = match (&self.operand, entry) {
            (Operand::Value(_), None) => return false,
            (Operand::Value(value), Some(entry)) => entry.value.cmp(value),
            (Operand::Version(version), _) => state.version.cmp(version),
            (Operand::CreateRevision(revision), _) => state.create_revision.cmp(revision),
            (Operand::ModRevision(revision), _) => state.mod_revision.cmp(revision),
            (Operand::Lease(lease), _) => {
                entry.and_then(|entry| entry.lease).map_or(0, LeaseId::get).cmp(lease)
            }
        };
        self.relation.accepts(ordering)
    }
}
