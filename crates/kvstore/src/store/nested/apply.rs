//! Executes a transaction. Every step on the chosen path is checked before the first write, so a
//! rejected transaction changes nothing.

use super::path::Evaluator;
use super::{NESTED_COMPARED_KEYS_MAX, NestedTxn, PutLease, Step};
use crate::store::keyspace::Keyspace;
use crate::store::reading::{ReadError, Work};
use crate::store::record::Record;
use crate::store::tree::TreePath;
use crate::store::txn::{Branch, COMPARED_KEYS_MAX, TxnOutcome};
use crate::store::{Applied, FeatureLevel, Outcome, Refusal, Rejection, Revision, View};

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
        let (branch, _) = self.keyspace.checked_path(txn, u64::MAX, work)?;
        Ok(TxnOutcome { revision: self.keyspace.revision(), branch, wrote: false })
    }
}

impl Keyspace {
    pub(in crate::store) fn transact_nested(
        &mut self,
        txn: &NestedTxn,
        level: FeatureLevel,
        live_bytes_max: u64,
    ) -> Applied {
        let compared_max =
            if level < FeatureLevel::LARGE { COMPARED_KEYS_MAX } else { NESTED_COMPARED_KEYS_MAX };
        let (branch, steps) = match self.checked_path(txn, compared_max, &mut Work::unlimited()) {
            Ok(path) => path,
            Err(ReadError::Rejected(rejection)) => return Applied::Rejected(rejection),
            // The work is unlimited, so only the limit on compared keys can end the evaluation.
            Err(ReadError::TooMuchWork) => {
                return Applied::Rejected(Rejection::TooManyKeysCompared);
            }
        };
        let put_bytes = steps.iter().map(|step| match step {
            Step::Put { key, value: Some(value), .. } => (key.len() + value.len()) as u64,
            _ => 0,
        });
        let live_bytes = self.live_bytes();
        // Near the limit, the growth depends on what the transaction replaces and deletes.
        let undo = (live_bytes + put_bytes.sum::<u64>() > live_bytes_max).then(|| self.clone());
        let wrote = steps.iter().fold(false, |wrote, step| self.write_step(step) | wrote);
        if wrote {
            self.end_revision();
        }
        if let Some(before) = undo
            && self.live_bytes() > live_bytes_max.max(live_bytes)
        {
            *self = before;
            let full = Refusal::Full { live_bytes, live_bytes_max };
            return Applied::Reply(self.reply(Outcome::Refused(full)));
        }
        self.counts.transactions += u64::from(steps.len() > 1);
        Applied::Txn(TxnOutcome { revision: self.revision(), branch, wrote })
    }

    fn checked_path<'t>(
        &self,
        txn: &'t NestedTxn,
        compared_max: u64,
        work: &mut Work,
    ) -> Result<(Branch, Vec<&'t Step>), ReadError> {
        let evaluator = Evaluator::new(self.present(), work).comparing_at_most(compared_max);
        let (branch, steps) = evaluator.path(txn)?;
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
            Step::Put { lease: PutLease::Existing(id), .. } if self.leases().get(*id).is_none() => {
                Err(Rejection::NoSuchLease(*id))
            }
            Step::Put { key, value, lease } => {
                let needs_key = value.is_none() || *lease == PutLease::Keep;
                match needs_key && self.get(key).is_none() {
                    true => Err(Rejection::NoLeaseToKeep),
                    false => Ok(()),
                }
            }
        }
    }

    /// Returns whether the step changed a key.
    fn write_step(&mut self, step: &Step) -> bool {
        match step {
            Step::Get { .. } | Step::Txn(_) => false,
            Step::Delete(keys) => self.remove_range(&keys.to_range()) > 0,
            Step::Put { key, value, lease } => {
                let keeps = value.is_none() || *lease == PutLease::Keep;
                let current = keeps.then(|| self.records().get(key).cloned()).flatten();
                let lease = match lease {
                    PutLease::None => None,
                    PutLease::Existing(id) => Some(*id),
                    PutLease::Keep => current.as_ref().and_then(Record::lease),
                };
                let value = value.as_deref().or(current.as_ref().map(|it| it.entry().value));
                self.put(key, value.unwrap_or_default(), lease, &TreePath::default());
                true
            }
        }
    }
}
