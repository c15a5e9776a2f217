//! Draws nested transactions, strict compactions and selections. Their numbers come from the model,
//! so that comparisons are close and revisions lie at the ends of the history.

use std::ops::RangeInclusive;

use bytes::Bytes;
use kvstore::store::SetLease;
use kvstore::store::nested::{Block, Condition, NestedTxn, SignedOperand, Step};
use kvstore::store::txn::Relation;
use kvstore::store::{Keys, LeaseId, Order, Revision, Selector, SortKey, View, Work};
use raft::node::Index;
use wal::sim_disk::Random;

use crate::check::Broken;
use crate::check::selections::{Selections, check_last_compaction};
use crate::rng::RandomExt;
use model::ALL_KEYS;
use model::{Bounds, StoreModel};

/// The maximum number of blocks that enclose a step.
const DEPTH_MAX: u64 = 3;

/// Draws the parts of requests for a store with `bounds`.
pub(super) struct Draw<'a> {
    pub(super) rng: &'a mut Random,
    pub(super) model: &'a StoreModel,
    pub(super) bounds: Bounds,
    /// The keys that requests name, in ascending order. No write leaves their range.
    pub(super) keys: &'a [Bytes],
    /// So many of the first keys may be attached to a lease.
    pub(super) leasable: usize,
}

/// Compares a few selections, a read-only transaction and the last compaction with the model.
pub(super) fn sample_reads(
    selections: &mut Selections,
    (model, view): (&StoreModel, &View),
    keys: &[Bytes],
    rng: &mut Random,
) -> Result<(), Broken> {
    let bounds = model.bounds_at(Index(view.applied()));
    if bounds.raised_at.is_none() {
        return Ok(());
    }
    check_last_compaction(model, view)?;
    let mut draw = Draw { rng, model, bounds, keys, leasable: 0 };
    for revision in [bounds.current, draw.revision()] {
        let work = if draw.rng.permille(100) {
            Work::inline(draw.rng.below(8))
        } else {
            Work::unlimited()
        };
        selections.on_select((model, view), revision, &draw.selector(), work)?;
    }
    match draw.rng.permille(300) {
        true => selections.on_read_only((model, view), &draw.txn(None)),
        false => Ok(()),
    }
}

impl Draw<'_> {
    /// A valid transaction whose puts write `value`. Without a value it is read-only.
    pub(super) fn txn(&mut self, value: Option<&Bytes>) -> NestedTxn {
        let mut txn = NestedTxn::default();
        txn.root = self.block(&mut txn, value, 1, &mut Vec::new());
        txn
    }

    /// The revision of a strict compaction.
    pub(super) fn compaction(&mut self) -> Revision {
        match self.bounds.last_compaction {
            None | Some(Revision(0)) if self.rng.permille(900) => Revision(self.rng.below(2)),
            Some(last) if self.rng.permille(200) => last,
            _ => self.revision(),
        }
    }

    /// `writes` has the puts and deletes that may run before the block. Its own are added.
    fn block(
        &mut self,
        txn: &mut NestedTxn,
        value: Option<&Bytes>,
        depth: u64,
        writes: &mut Vec<Step>,
    ) -> Block {
        let count = self.rng.pick(if depth == 1 { &[0, 0, 1, 2] } else { &[0, 1, 1, 1] });
        let conditions = (0..count).map(|_| self.condition(writes)).collect();
        let mut other_writes = writes.clone();
        let lengths = [self.rng.between(1, if depth == 1 { 4 } else { 2 }), self.rng.below(2)];
        let then = self.steps(txn, value, (depth, lengths[0]), writes);
        let otherwise = self.steps(txn, value, (depth, lengths[1] * count), &mut other_writes);
        writes.append(&mut other_writes);
        Block { conditions, then, otherwise }
    }

    fn steps(
        &mut self,
        txn: &mut NestedTxn,
        value: Option<&Bytes>,
        (depth, length): (u64, u64),
        writes: &mut Vec<Step>,
    ) -> Vec<Step> {
        let mut steps = Vec::new();
        for _ in 0..length {
            let write = match (self.rng.below(10), value) {
                (0..=1, _) if depth < DEPTH_MAX => {
                    let block = self.block(txn, value, depth + 1, writes);
                    steps.push(txn.nest(block));
                    continue;
                }
                (2..=5, Some(value)) => Some(self.put(value)),
                (6, Some(_)) => Some(Step::Delete(self.writable_keys())),
                _ => None,
            };
            let conflicts =
                |new: &Step| writes.iter().any(|old| overwrites(old, new) || overwrites(new, old));
            let write = write.filter(|new| !conflicts(new));
            writes.extend(write.clone());
            steps.push(write.unwrap_or_else(|| self.get()));
        }
        steps
    }

    fn put(&mut self, value: &Bytes) -> Step {
        let place = self.rng.place(self.keys.len());
        let lease = match self.rng.below(12) {
            0..=1 => SetLease::Keep,
            2..=7 if place < self.leasable => {
                self.lease().map_or(SetLease::None, SetLease::Existing)
            }
            _ => SetLease::None,
        };
        let value = self.rng.permille(880).then(|| value.clone());
        Step::Put { key: self.keys[place].clone(), value, lease }
    }

    /// Mostly a lease that exists, if there is one.
    fn lease(&mut self) -> Option<LeaseId> {
        let live = &self.model.leases.live;
        match self.rng.permille(100) {
            true => LeaseId::new(self.rng.draw()),
            false => live.keys().nth(self.rng.place(live.len().max(1))).copied(),
        }
    }

    fn get(&mut self) -> Step {
        let revision = match self.rng.below(20) {
            0 => self.rng.pick(&[-1, -1, -2, i64::MIN, i64::MAX]),
            1..=6 => self.revision().0.cast_signed(),
            _ => 0,
        };
        Step::Get { keys: self.readable_keys(), revision }
    }

    /// Often compares keys that an earlier step writes, because it must not see that write.
    fn condition(&mut self, writes: &[Step]) -> Condition {
        use Relation::{Equal, Greater, Less, NotEqual};
        let keys = match writes.last().filter(|_| self.rng.permille(600)) {
            Some(Step::Put { key, .. }) => Keys::Key(key.clone()),
            Some(Step::Delete(keys)) => keys.clone(),
            _ => self.readable_keys(),
        };
        let found = self.model.range(&keys, self.bounds.current).next();
        let [version, created, modified, lease] = found.map_or([0; 4], |it| {
            let lease = it.lease.map_or(0, LeaseId::get);
            [it.state.version, it.state.create_revision.0, it.state.mod_revision.0, lease]
        });
        let target = match self.rng.below(9) {
            0..=1 => SignedOperand::Value(found.map(|it| it.value.clone()).unwrap_or_default()),
            2..=3 => SignedOperand::Version(self.operand(version)),
            4 => SignedOperand::CreateRevision(self.operand(created)),
            5..=6 => SignedOperand::ModRevision(self.operand(modified)),
            _ => SignedOperand::Lease(self.operand(lease)),
        };
        Condition {
            keys,
            relation: self.rng.pick(&[Equal, Equal, NotEqual, Less, Greater]),
            operand: target,
        }
    }

    fn operand(&mut self, actual: u64) -> i64 {
        match self.rng.permille(250) {
            true => self.rng.pick(&[0, 0, -1, i64::MIN]),
            false => actual.cast_signed().wrapping_add(self.rng.pick(&[-1, 0, 0, 0, 1])),
        }
    }

    fn selector(&mut self) -> Selector {
        use SortKey::{CreateRevision, Key, ModRevision, Value, Version};
        let keys = if self.rng.permille(300) { ALL_KEYS } else { self.readable_keys() };
        Selector {
            keys,
            candidates_max: self.rng.permille(200).then(|| self.rng.below(5)),
            create_revisions: self.filter(),
            mod_revisions: self.filter(),
            sort_by: self.rng.pick(&[Key, Key, Key, Version, CreateRevision, ModRevision, Value]),
            order: self.rng.pick(&[Order::Ascending, Order::Descending]),
            limit: self.rng.permille(600).then(|| self.rng.below(5)),
        }
    }

    fn filter(&mut self) -> RangeInclusive<u64> {
        match self.rng.below(8) {
            0 => self.revision().0..=u64::MAX,
            1 => 0..=self.revision().0,
            _ => 0..=u64::MAX,
        }
    }

    fn revision(&mut self) -> Revision {
        let Bounds { compacted, current, .. } = self.bounds;
        Revision(match self.rng.below(6) {
            0 => compacted.0.saturating_add_signed(self.rng.pick(&[-1, 0, 0, 1])),
            1 => current.0.saturating_add_signed(self.rng.pick(&[-1, -1, 0, 1])),
            _ => self.rng.between(compacted.0, current.0),
        })
    }

    fn readable_keys(&mut self) -> Keys {
        match self.rng.below(8) {
            0 => ALL_KEYS,
            1 => Keys::Range(self.key(), None),
            2 => Keys::Prefix(self.key().slice(..self.rng.place(2) + 1)),
            3..=4 => self.range(),
            _ => Keys::Key(self.key()),
        }
    }

    fn writable_keys(&mut self) -> Keys {
        if self.rng.permille(500) { Keys::Key(self.key()) } else { self.range() }
    }

    /// Some ranges are reversed, which makes them empty.
    fn range(&mut self) -> Keys {
        let mut ends = [self.key(), self.key()];
        if self.rng.permille(850) {
            ends.sort();
        }
        let [from, to] = ends;
        Keys::Range(from, Some(to))
    }

    fn key(&mut self) -> Bytes {
        self.keys[self.rng.place(self.keys.len())].clone()
    }
}

/// Whether `write` changes the key that `other` puts.
fn overwrites(write: &Step, other: &Step) -> bool {
    match (write, other) {
        (Step::Put { key: own, .. }, Step::Put { key, .. }) => own == key,
        (Step::Delete(keys), Step::Put { key, .. }) => keys.contains(key),
        _ => false,
    }
}
