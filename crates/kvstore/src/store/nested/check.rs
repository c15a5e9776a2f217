//! Validates a transaction before it is proposed. The store relies on the checks of its structure,
//! so the decoder of commands repeats them.

use std::collections::BTreeSet;

use super::{NESTED_DEPTH_MAX, NESTED_ITEMS_MAX, NestedTxn, Step};
use crate::store::Keys;
use crate::store::codec::DecodeError;
use crate::store::command::{CommandLimits, Invalid, Undecodable, Words, check_size};

impl NestedTxn {
    /// Checks the sizes of what the transaction stores. Keys that are only read, compared or
    /// deleted may have any length, because they simply match nothing.
    pub(in crate::store) fn check_sizes(&self, limits: &CommandLimits) -> Result<(), Invalid> {
        self.steps().try_for_each(|step| {
            let Step::Put { key, value, .. } = step else { return Ok(()) };
            Keys::Key(key.clone()).validate(limits)?;
            value.iter().try_for_each(|value| check_size("value", value, limits.value_bytes_max))
        })
    }

    /// Checks that the blocks form a tree within the limits, and that no choice of branches puts a
    /// key twice, or puts and deletes it. The history has at most one change of a key per revision.
    ///
    /// # Errors
    /// [`Invalid::WrittenTwice`], or [`Invalid::Undecodable`] with the limit that is exceeded.
    pub fn check_structure(&self) -> Result<(), Invalid> {
        self.check_tree()
            .map_err(|why| Undecodable::Body(DecodeError::malformed("a transaction", why)))?;
        if self.steps().filter(|step| step.is_write()).nth(1).is_some() {
            self.writes_of(&self.root.then)?;
            self.writes_of(&self.root.otherwise)?;
        }
        Ok(())
    }

    fn check_tree(&self) -> Result<(), String> {
        let items = self.conditions().count() + self.steps().count();
        if items > NESTED_ITEMS_MAX {
            return Err(format!("it has {items} operations (limit {NESTED_ITEMS_MAX})"));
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

    /// Everything that these steps may write.
    fn writes_of<'a>(&'a self, steps: &'a [Step]) -> Result<Writes<'a>, Invalid> {
        let mut all = Writes::default();
        for step in steps {
            let mut own = Writes::default();
            match (step, self.block_of(step)) {
                (Step::Put { key, .. }, _) => own.puts.extend([&**key]),
                (Step::Delete(keys), _) => own.deletes.push(keys),
                // Only one branch runs, so the two cannot conflict.
                (_, Some(block)) => {
                    own = self.writes_of(&block.then)?.union(self.writes_of(&block.otherwise)?);
                }
                (_, None) => continue,
            }
            let put_twice = own.puts.intersection(&all.puts).next().copied();
            if let Some(key) = put_twice.or_else(|| all.deleted(&own)).or_else(|| own.deleted(&all))
            {
                return Err(Invalid::WrittenTwice { key: Words(key).to_string() });
            }
            all = all.union(own);
        }
        Ok(all)
    }
}

#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a Keys>,
}

impl<'a> Writes<'a> {
    /// Moves the smaller set into the larger one, so that deep nesting does not copy every key at
    /// every level.
    fn union(mut self, mut other: Writes<'a>) -> Writes<'a> {
        if self.puts.len() < other.puts.len() {
            std::mem::swap(&mut self.puts, &mut other.puts);
        }
        self.puts.extend(other.puts);
        self.deletes.append(&mut other.deletes);
        self
    }

    /// A key that `self` puts and `other` deletes.
    fn deleted(&self, other: &Writes<'a>) -> Option<&'a [u8]> {
        self.puts.first()?;
        other.deletes.iter().find_map(|keys| {
            let first = self.puts.range::<&[u8], _>(keys.lowest()..).next();
            first.copied().filter(|key| keys.contains(key))
        })
    }
}
