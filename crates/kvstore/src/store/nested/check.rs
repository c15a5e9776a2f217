//! Validates a transaction before it is proposed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{
    Block, LARGE_DEPTH_MAX, LARGE_ITEMS_MAX, NESTED_DEPTH_MAX, NESTED_ITEMS_MAX, NestedTxn, Step,
};
use crate::store::codec::DecodeError;
use crate::store::command::{CommandLimits, Invalid, Undecodable, Words, check_size};
use crate::store::txn::TXN_LIST_MAX;
use crate::store::{Keys, SetLease};

impl NestedTxn {
    /// Checks a transaction that was decoded. Keys that are only read, compared or deleted may have
    /// any length, because they simply match nothing.
    pub(in crate::store) fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        self.check_writes(Conflicts::All)?;
        self.check_sizes(limits)
    }

    fn check_sizes(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        self.steps().try_for_each(|step| {
            let Step::Put { key, value, .. } = step else { return Ok(()) };
            Keys::Key(key.clone()).validate(limits)?;
            value.iter().try_for_each(|value| check_size("value", value, limits.value_bytes_max))
        })
    }

    /// Checks a transaction that need not fit in one log entry.
    pub(in crate::store) fn validate_large(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        self.check_structure()?;
        self.check_sizes(limits)
    }

    /// Whether its lists are short enough for one log entry. The limits are part of a released
    /// format.
    #[must_use]
    pub fn has_short_lists(&self) -> bool {
        let lengths = |it: &Block| [it.conditions.len(), it.then.len(), it.otherwise.len()];
        self.blocks().flat_map(lengths).all(|length| length <= TXN_LIST_MAX)
            && self.item_count() <= NESTED_ITEMS_MAX
    }

    /// Whether its blocks are nested shallowly enough for one log entry.
    #[must_use]
    pub fn is_shallow(&self) -> bool {
        self.nested.len() < NESTED_DEPTH_MAX || self.check_references(NESTED_DEPTH_MAX).is_ok()
    }

    /// The number of conditions and steps at all depths.
    #[must_use]
    pub fn item_count(&self) -> usize {
        self.blocks().map(|it| it.conditions.len() + it.then.len() + it.otherwise.len()).sum()
    }

    /// Whether some choice of branches puts a key and also deletes it. Only an
    /// [uploaded](crate::store::upload) transaction may do that, because a store below feature
    /// level 4 has at most one change of a key per revision.
    #[must_use]
    pub fn may_change_a_key_twice(&self) -> bool {
        self.steps().any(|step| matches!(step, Step::Delete(_)))
            && self.check_writes(Conflicts::All).is_err()
    }

    /// Checks that the blocks form a tree within the limits, and that the writes have none of the
    /// conflicts that etcd rejects. A put that keeps a part of its key must not follow a delete of
    /// that key.
    ///
    /// Every server runs this check when it applies an upload, so other rules need a new feature
    /// level.
    ///
    /// # Errors
    /// [`Invalid::WrittenTwice`], or [`Invalid::Undecodable`] with the limit that is exceeded.
    pub fn check_structure(&self) -> Result<(), Invalid> {
        self.check_tree(LARGE_DEPTH_MAX).map_err(Undecodable::Body)?;
        self.check_writes(Conflicts::OfEtcd)?;
        self.check_writes(Conflicts::OfPartialPuts)
    }

    /// Checks everything that decoding a log entry requires of its transaction.
    pub(crate) fn check_log_entry(&self) -> Result<(), DecodeError> {
        if !self.has_short_lists() {
            return Err(DecodeError::malformed("a transaction", "it has too many operations"));
        }
        self.check_tree(NESTED_DEPTH_MAX)
    }

    /// Checks what every walk through the blocks relies on.
    fn check_tree(&self, depth_max: usize) -> Result<(), DecodeError> {
        self.check_references(depth_max).map_err(|why| DecodeError::malformed("a transaction", why))
    }

    fn check_references(&self, depth_max: usize) -> Result<(), String> {
        let items = self.item_count();
        if items > LARGE_ITEMS_MAX {
            return Err(format!("it has {items} operations (limit {LARGE_ITEMS_MAX})"));
        }
        // The depth of each block so far, until a step has referenced it.
        let mut depths: Vec<Option<usize>> = Vec::with_capacity(self.nested.len());
        for block in self.blocks() {
            let mut depth = 1;
            for step in block.all_steps() {
                if let Step::Put { lease: SetLease::New(_), .. } = step {
                    return Err("a put cannot create a lease".into());
                }
                let Step::Txn(position) = step else { continue };
                let inner = depths.get_mut(*position as usize).and_then(Option::take);
                depth = depth.max(1 + inner.ok_or("a block is missing or referenced twice")?);
            }
            if depth > depth_max {
                return Err(format!("it is nested too deeply (limit {depth_max} levels)"));
            }
            if depths.len() < self.nested.len() {
                depths.push(Some(depth));
            }
        }
        match depths.iter().any(Option::is_some) {
            true => Err("a block is not referenced".into()),
            false => Ok(()),
        }
    }

    fn check_writes(&self, kind: Conflicts) -> Result<(), Invalid> {
        if self.steps().filter(|step| step.is_write()).nth(1).is_none() {
            return Ok(());
        }
        let put_keys = self.steps().filter_map(|step| match step {
            Step::Put { key, .. } if kind.applies_to(step) => Some(&**key),
            _ => None,
        });
        let mut keys: Vec<&[u8]> = put_keys.collect();
        keys.sort_unstable();
        keys.dedup();
        if keys.is_empty() {
            return Ok(());
        }
        [&self.root.then, &self.root.otherwise].into_iter().try_for_each(|steps| {
            self.writes_of(steps, &keys, kind).map(drop).map_err(|rank| Invalid::WrittenTwice {
                key: Words(keys.get(rank).copied().unwrap_or_default()).to_string(),
            })
        })
    }

    /// Everything that these steps may write, or else a key that they may write twice. Only the
    /// keys that the transaction puts matter, and each is represented by its rank in `keys`.
    fn writes_of(&self, steps: &[Step], keys: &[&[u8]], kind: Conflicts) -> Result<Writes, usize> {
        let mut all = Writes::default();
        for step in kind.in_order(steps) {
            let mut own = Writes::default();
            match (step, self.block_of(step)) {
                (Step::Put { .. }, _) if !kind.applies_to(step) => continue,
                (Step::Put { key, .. }, _) => own.puts.extend(keys.binary_search(&&**key)),
                (Step::Delete(Keys::Range(_, None)), _) if kind == Conflicts::OfEtcd => continue,
                (Step::Delete(deleted), _) => {
                    let start = keys.partition_point(|key| *key < deleted.lowest());
                    let later = keys.get(start..).unwrap_or_default();
                    own.add_delete(start..start + later.partition_point(|it| deleted.contains(it)));
                }
                // Only one branch runs, so the two cannot conflict.
                (_, Some(block)) => {
                    let then = self.writes_of(&block.then, keys, kind)?;
                    own = then.union(self.writes_of(&block.otherwise, keys, kind)?);
                }
                (_, None) => continue,
            }
            let deleted_later = || own.deletes_one_of(&all.puts).filter(|_| kind == Conflicts::All);
            let conflict = all.puts_one_of(&own.puts).or_else(|| all.deletes_one_of(&own.puts));
            if let Some(rank) = conflict.or_else(deleted_later) {
                return Err(rank);
            }
            all = all.union(own);
        }
        Ok(all)
    }
}

/// Which writes of one key in one choice of branches are conflicts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Conflicts {
    /// Two puts, or a put and a delete.
    All,
    /// The same, except for a delete that has no upper bound, or whose block follows that of the
    /// put in the same list. Programs rely on the first, to replace all keys in one transaction.
    OfEtcd,
    /// A delete, followed by a put that keeps the value or the lease of a deleted key.
    OfPartialPuts,
}

impl Conflicts {
    /// The order in which each step is compared with the earlier ones.
    fn in_order(self, steps: &[Step]) -> impl Iterator<Item = &Step> {
        // etcd compares the deletes first, then the blocks, and then the puts.
        let pass_of = move |step: &Step| match (self, step) {
            (Conflicts::OfPartialPuts, _) | (_, Step::Delete(_)) => 0,
            (_, Step::Txn(_)) => 1,
            (_, Step::Put { .. } | Step::Get { .. }) => 2,
        };
        (0..=2).flat_map(move |pass| steps.iter().filter(move |step| pass_of(step) == pass))
    }

    fn applies_to(self, put: &Step) -> bool {
        let is_partial =
            matches!(put, Step::Put { value: None, .. } | Step::Put { lease: SetLease::Keep, .. });
        is_partial || self != Conflicts::OfPartialPuts
    }
}

/// Operations on two of these iterate over the smaller one, so that no shape of a transaction takes
/// quadratic time.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<usize>,
    /// The end of each deleted range, by its start. The ranges do not overlap.
    deletes: BTreeMap<usize, usize>,
}

impl Writes {
    fn len(&self) -> usize {
        self.puts.len() + self.deletes.len()
    }

    fn add_delete(&mut self, Range { mut start, mut end }: Range<usize>) {
        if start == end {
            return;
        }
        while let Some((&from, &to)) = self.deletes.range(..=end).next_back()
            && to >= start
        {
            self.deletes.remove(&from);
            (start, end) = (start.min(from), end.max(to));
        }
        self.deletes.insert(start, end);
    }

    fn union(self, other: Writes) -> Writes {
        let (small, mut large) =
            if self.len() < other.len() { (self, other) } else { (other, self) };
        large.puts.extend(small.puts);
        small.deletes.into_iter().for_each(|(start, end)| large.add_delete(start..end));
        large
    }

    fn puts_one_of(&self, keys: &BTreeSet<usize>) -> Option<usize> {
        self.puts.intersection(keys).next().copied()
    }

    fn deletes_one_of(&self, keys: &BTreeSet<usize>) -> Option<usize> {
        let is_deleted = |rank: &&usize| {
            self.deletes.range(..=**rank).next_back().is_some_and(|(_, end)| *rank < end)
        };
        let found = match keys.len() < self.deletes.len() {
            true => keys.iter().find(is_deleted),
            false => self.deletes.iter().find_map(|(&start, &end)| keys.range(start..end).next()),
        };
        found.copied()
    }
}
