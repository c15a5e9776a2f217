//! Validates a transaction before it is proposed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{Block, LARGE_ITEMS_MAX, NESTED_DEPTH_MAX, NESTED_ITEMS_MAX, NestedTxn, Step};
use crate::store::Keys;
use crate::store::codec::DecodeError;
use crate::store::command::{CommandLimits, Invalid, Undecodable, Words, check_size};
use crate::store::txn::TXN_LIST_MAX;

impl NestedTxn {
    /// Checks a transaction that was decoded. Keys that are only read, compared or deleted may have
    /// any length, because they simply match nothing.
    pub(in crate::store) fn validate(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        self.check_written_once()?;
        self.steps().try_for_each(|step| {
            let Step::Put { key, value, .. } = step else { return Ok(()) };
            Keys::Key(key.clone()).validate(limits)?;
            value.iter().try_for_each(|value| check_size("value", value, limits.value_bytes_max))
        })
    }

    /// Checks a transaction that need not fit in one log entry.
    pub(in crate::store) fn validate_large(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        self.check_tree().map_err(Undecodable::Body)?;
        self.validate(limits)
    }

    /// Whether its lists are short enough for one log entry. The limits are part of a released
    /// format.
    #[must_use]
    pub fn has_short_lists(&self) -> bool {
        let lengths = |it: &Block| [it.conditions.len(), it.then.len(), it.otherwise.len()];
        self.blocks().flat_map(lengths).all(|length| length <= TXN_LIST_MAX)
            && self.item_count() <= NESTED_ITEMS_MAX
    }

    /// The number of conditions and steps at all depths.
    #[must_use]
    pub fn item_count(&self) -> usize {
        self.blocks().map(|it| it.conditions.len() + it.then.len() + it.otherwise.len()).sum()
    }

    /// Checks that the blocks form a tree within the limits, and that no choice of branches puts a
    /// key twice, or puts and deletes it. The history has at most one change of a key per revision.
    ///
    /// # Errors
    /// [`Invalid::WrittenTwice`], or [`Invalid::Undecodable`] with the limit that is exceeded.
    pub fn check_structure(&self) -> Result<(), Invalid> {
        self.check_tree().map_err(Undecodable::Body)?;
        self.check_written_once()
    }

    /// Checks what every walk through the blocks relies on.
    pub(in crate::store) fn check_tree(&self) -> Result<(), DecodeError> {
        self.check_references().map_err(|why| DecodeError::malformed("a transaction", why))
    }

    fn check_references(&self) -> Result<(), String> {
        let items = self.item_count();
        if items > LARGE_ITEMS_MAX {
            return Err(format!("it has {items} operations (limit {LARGE_ITEMS_MAX})"));
        }
        // The depth of each block so far, until a step has referenced it.
        let mut depths: Vec<Option<usize>> = Vec::with_capacity(self.nested.len());
        for block in self.blocks() {
            let mut depth = 1;
            for step in block.all_steps() {
                let Step::Txn(position) = step else { continue };
                let inner = depths.get_mut(*position as usize).and_then(Option::take);
                depth = depth.max(1 + inner.ok_or("a block is missing or referenced twice")?);
            }
            if depth > NESTED_DEPTH_MAX {
                return Err(format!("it is nested too deeply (limit {NESTED_DEPTH_MAX} levels)"));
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

    fn check_written_once(&self) -> Result<(), Invalid> {
        if self.steps().filter(|step| step.is_write()).nth(1).is_none() {
            return Ok(());
        }
        let put_keys = self.steps().filter_map(|step| match step {
            Step::Put { key, .. } => Some(&**key),
            _ => None,
        });
        let mut keys: Vec<&[u8]> = put_keys.collect();
        keys.sort_unstable();
        keys.dedup();
        [&self.root.then, &self.root.otherwise].into_iter().try_for_each(|steps| {
            self.writes_of(steps, &keys).map(drop).map_err(|rank| Invalid::WrittenTwice {
                key: Words(keys.get(rank).copied().unwrap_or_default()).to_string(),
            })
        })
    }

    /// Everything that these steps may write, or else a key that they may write twice. Only the
    /// keys that the transaction puts matter, and each is represented by its rank in `keys`.
    fn writes_of(&self, steps: &[Step], keys: &[&[u8]]) -> Result<Writes, usize> {
        let mut all = Writes::default();
        for step in steps {
            let mut own = Writes::default();
            match (step, self.block_of(step)) {
                (Step::Put { key, .. }, _) => own.puts.extend(keys.binary_search(&&**key)),
                (Step::Delete(deleted), _) => {
                    let start = keys.partition_point(|key| *key < deleted.lowest());
                    let later = keys.get(start..).unwrap_or_default();
                    own.add_delete(start..start + later.partition_point(|it| deleted.contains(it)));
                }
                // Only one branch runs, so the two cannot conflict.
                (_, Some(block)) => {
                    let then = self.writes_of(&block.then, keys)?;
                    own = then.union(self.writes_of(&block.otherwise, keys)?);
                }
                (_, None) => continue,
            }
            if let Some(rank) = all.conflict(&own) {
                return Err(rank);
            }
            all = all.union(own);
        }
        Ok(all)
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

    /// A key that one puts and the other writes.
    fn conflict(&self, other: &Writes) -> Option<usize> {
        let (small, large) = if self.len() < other.len() { (self, other) } else { (other, self) };
        let is_written = |rank: &&usize| {
            let deleted = large.deletes.range(..=**rank).next_back();
            large.puts.contains(rank) || deleted.is_some_and(|(_, end)| *rank < end)
        };
        let deleted = |(&start, &end): (&usize, &usize)| large.puts.range(start..end).next();
        small
            .puts
            .iter()
            .find(is_written)
            .or_else(|| small.deletes.iter().find_map(deleted))
            .copied()
    }
}
