//! Nested transactions and strict compaction in the model, as etcd executes them: choose all
//! branches, check every step on that path, and then run the steps, copying what each one sees.

use std::collections::BTreeMap;

use kvstore::store::SetLease;
use kvstore::store::nested::{Block, Condition, NestedTxn, SignedOperand, Step};
use kvstore::store::txn::{Branch, Relation, TxnOutcome};
use kvstore::store::{
    Applied, FeatureLevel, KeyVersion, Keys, LeaseId, Outcome, Rejection, Revision, SessionTag,
};
use raft::node::Index;

use super::{Bounds, MISSING, StoreModel};

/// One line of the results of a transaction. The lines of a block follow its `Block` line.
#[derive(Clone, Debug)]
pub enum Expected {
    /// The branch of a block, and its number of steps.
    Block(Branch, usize),
    /// A get, a put or a delete.
    Step(ExpectedStep),
}

/// The result of a get, a put or a delete.
#[derive(Clone, Debug)]
pub struct ExpectedStep {
    /// The keys that the step names.
    pub keys: Keys,
    /// The earlier revision that a get names.
    pub read_at: Option<Revision>,
    /// What a get reads of `keys`, or what a write finds there.
    pub seen: Vec<KeyVersion>,
    /// The number of keys that the step has changed.
    pub changed: u64,
    /// The revision of the store after the step.
    pub revision: Revision,
}

/// A block or a step that runs.
#[derive(Clone, Copy)]
enum PathItem<'t> {
    Block(&'t Block, Branch),
    Step(&'t Step),
}

/// The results of all nested transactions, and how often the log held each case.
#[derive(Debug, Default)]
pub struct ModelNested {
    /// By the index of the entry that ran the transaction.
    results: BTreeMap<u64, Vec<Expected>>,
    conditions_changed_by_earlier_steps: u64,
    kept_values: u64,
    kept_leases: u64,
    reads_at_a_revision: u64,
    rejected_after_a_write: u64,
    refused_as_full: u64,
    compactions: u64,
    empty_compactions: u64,
    repeated_compactions: u64,
}

impl ModelNested {
    pub fn named(&self) -> [(&'static str, u64); 10] {
        [
            ("nested_txn", self.results.len() as u64),
            ("nested_condition_ignores_a_write", self.conditions_changed_by_earlier_steps),
            ("nested_put_keeps_a_value", self.kept_values),
            ("nested_put_keeps_a_lease", self.kept_leases),
            ("nested_get_at_a_revision", self.reads_at_a_revision),
            ("nested_txn_rejected_after_a_put", self.rejected_after_a_write),
            ("nested_txn_refused_as_full", self.refused_as_full),
            ("strict_compaction", self.compactions),
            ("strict_compaction_removes_nothing", self.empty_compactions),
            ("strict_compaction_repeated", self.repeated_compactions),
        ]
    }
}

impl StoreModel {
    /// The index at which a nested transaction ran, and its results.
    pub fn nested_results(&self, tag: SessionTag) -> Option<(Index, &[Expected])> {
        let index = self.requests.get(&(tag.session, tag.sequence))?.index;
        Some((Index(index), self.nested.results.get(&index)?))
    }

    /// Runs a read-only transaction on a store with these bounds.
    pub fn read_only(
        &self,
        txn: &NestedTxn,
        bounds: Bounds,
    ) -> Result<(TxnOutcome, Vec<Expected>), Rejection> {
        let (mut path, revision) = (Vec::new(), bounds.current);
        let branch = self.choose_path(txn, &txn.root, revision, &mut path);
        path.iter().try_for_each(|item| self.check_item(*item, bounds))?;
        let results = path.into_iter().map(|item| match item {
            PathItem::Block(block, branch) => Expected::Block(branch, block.steps(branch).len()),
            PathItem::Step(step) => Expected::Step(self.look(step, revision)),
        });
        Ok((TxnOutcome { revision, branch, wrote: false }, results.collect()))
    }

    /// Restores a cluster with a raised revision, below which everything counts as compacted.
    pub fn skip_ahead(&mut self, applied: Index, gap: u64) {
        self.bounds.current.0 += gap;
        self.compact(self.bounds.current, self.bounds.current);
        self.timeline.push((applied, self.bounds));
    }

    pub(super) fn compact_strictly(&mut self, revision: Revision) -> Applied {
        if let Some(last) = self.bounds.last_compaction.filter(|last| revision <= *last) {
            self.nested.repeated_compactions += u64::from(revision == last);
            return Applied::Rejected(Rejection::Compacted {
                revision,
                oldest: Revision(last.0 + 1),
            });
        }
        let applied = self.compact(revision, revision);
        if let Applied::Compacted(_) = applied {
            self.bounds.last_compaction = Some(revision);
            let (all, before) =
                (Keys::Range("".into(), None), Revision(revision.0.saturating_sub(1)));
            let existed = |key| self.range(&Keys::Key(key), before).next().is_some();
            if self.bounds.level >= FeatureLevel::PURGE
                && self
                    .changes(&all, revision, revision)
                    .any(|(version, _)| existed(version.key.clone()))
            {
                self.bounds.without_replaced = Some(revision);
            }
            self.nested.compactions += 1;
            self.nested.empty_compactions += u64::from(revision.0 <= 1);
        }
        applied
    }

    pub(super) fn transact_nested(&mut self, txn: &NestedTxn) -> Applied {
        let (mut path, before) = (Vec::new(), self.bounds.current);
        let branch = self.choose_path(txn, &txn.root, before, &mut path);
        let mut has_put = false;
        for item in &path {
            if let Err(rejection) = self.check_item(*item, self.bounds) {
                self.nested.rejected_after_a_write += u64::from(has_put);
                return Applied::Rejected(rejection);
            }
            has_put |= matches!(item, PathItem::Step(Step::Put { .. }));
        }
        match self.atomically(|model| model.run_path(&path)) {
            Ok(results) => self.nested.results.insert(self.index, results),
            Err(refusal) => {
                self.nested.refused_as_full += 1;
                return self.reply(Outcome::Refused(refusal));
            }
        };
        let revision = self.bounds.current;
        Applied::Txn(TxnOutcome { revision, branch, wrote: revision > before })
    }

    fn choose_path<'t>(
        &self,
        txn: &'t NestedTxn,
        block: &'t Block,
        at: Revision,
        path: &mut Vec<PathItem<'t>>,
    ) -> Branch {
        let branch = self.choose_branch(block, at);
        path.push(PathItem::Block(block, branch));
        for step in block.steps(branch) {
            if let Step::Txn(position) = step {
                self.choose_path(txn, &txn.nested[*position as usize], at, path);
            } else {
                path.push(PathItem::Step(step));
            }
        }
        branch
    }

    fn choose_branch(&self, block: &Block, at: Revision) -> Branch {
        let holds = |condition: &Condition| {
            let mut found = self.range(&condition.keys, at);
            holds_for(condition, found.next()) && found.all(|it| holds_for(condition, Some(it)))
        };
        if block.conditions.iter().all(holds) { Branch::Then } else { Branch::Else }
    }

    fn check_item(&self, item: PathItem<'_>, bounds: Bounds) -> Result<(), Rejection> {
        match item {
            PathItem::Step(Step::Get { revision, .. }) => check_revision(*revision, bounds),
            PathItem::Step(Step::Put { key, value, lease }) => {
                if let SetLease::Existing(id) = lease {
                    self.leases.live.get(id).ok_or(Rejection::NoSuchLease(*id))?;
                }
                if value.is_none() || *lease == SetLease::Keep {
                    self.newest(key).ok_or(Rejection::NoLeaseToKeep)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn run_path(&mut self, path: &[PathItem<'_>]) -> Vec<Expected> {
        let (mut results, mut revision) = (Vec::new(), self.bounds.current);
        for item in path {
            results.push(match *item {
                PathItem::Block(block, branch) => {
                    let differs = self.choose_branch(block, revision) != branch;
                    self.nested.conditions_changed_by_earlier_steps += u64::from(differs);
                    Expected::Block(branch, block.steps(branch).len())
                }
                PathItem::Step(step) => {
                    let found = self.look(step, revision);
                    self.nested.reads_at_a_revision += u64::from(found.read_at.is_some());
                    let changed = self.write(step, found.seen.first());
                    if changed > 0 {
                        revision = self.next();
                    }
                    Expected::Step(ExpectedStep { changed, revision, ..found })
                }
            });
        }
        results
    }

    /// What a step finds in a store at `revision`, before it changes anything.
    fn look(&self, step: &Step, revision: Revision) -> ExpectedStep {
        let (keys, read_at) = match step {
            Step::Get { keys, revision: named @ 1.. } => {
                (keys.clone(), Some(Revision(named.cast_unsigned())))
            }
            Step::Get { keys, .. } | Step::Delete(keys) => (keys.clone(), None),
            Step::Put { key, .. } => (Keys::Key(key.clone()), None),
            Step::Txn(_) => unreachable!("a path has the block instead"),
        };
        let seen = self.range(&keys, read_at.unwrap_or(revision)).cloned().collect();
        ExpectedStep { keys, read_at, seen, changed: 0, revision }
    }

    /// Returns the number of keys that the step changes.
    fn write(&mut self, step: &Step, previous: Option<&KeyVersion>) -> u64 {
        match step {
            Step::Put { key, value, lease } => {
                let previous = || previous.expect("the path was checked");
                self.nested.kept_values += u64::from(value.is_none());
                let value = value.clone().unwrap_or_else(|| previous().value.clone());
                let lease = match lease {
                    SetLease::None => None,
                    SetLease::Existing(id) => Some(*id),
                    SetLease::Keep => previous().lease.inspect(|_| self.nested.kept_leases += 1),
                    SetLease::New(_) => unreachable!("the decoder rejects it"),
                };
                self.set(key.clone(), value, lease);
                1
            }
            Step::Delete(keys) => self.delete(keys),
            Step::Get { .. } | Step::Txn(_) => 0,
        }
    }
}

/// etcd compares the revision with that of its last compaction, which is -1 before the first one.
fn check_revision(named: i64, bounds: Bounds) -> Result<(), Rejection> {
    let Bounds { current, compacted, last_compaction, .. } = bounds;
    let revision = Revision(named.max(0).cast_unsigned());
    if revision > current {
        return Err(Rejection::Future { revision, current });
    }
    if named != 0 && named < last_compaction.map_or(-1, |it| it.0.cast_signed()) {
        return Err(Rejection::Compacted { revision, oldest: compacted });
    }
    Ok(())
}

fn holds_for(
    Condition { relation, operand: target, .. }: &Condition,
    found: Option<&KeyVersion>,
) -> bool {
    let state = found.map_or(MISSING, |it| it.state);
    let lease = found.and_then(|it| it.lease).map_or(0, LeaseId::get);
    let ordering = match target {
        SignedOperand::Value(value) => found.map(|it| it.value.cmp(value)),
        SignedOperand::Version(it) => Some(state.version.cast_signed().cmp(it)),
        SignedOperand::CreateRevision(it) => Some(state.create_revision.0.cast_signed().cmp(it)),
        SignedOperand::ModRevision(it) => Some(state.mod_revision.0.cast_signed().cmp(it)),
        SignedOperand::Lease(it) => Some(lease.cast_signed().cmp(it)),
    };
    ordering.is_some_and(|ordering| match relation {
        Relation::Equal => ordering.is_eq(),
        Relation::NotEqual => ordering.is_ne(),
        Relation::Less => ordering.is_lt(),
        Relation::Greater => ordering.is_gt(),
    })
}
