//! Finds the watchers of the keys that have changed.

use std::borrow::Borrow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use crate::store::Keys;

type Ids = BTreeSet<usize>;

/// The ids of watchers, by the keys that they watch.
///
/// Invariants: no set of ids is empty, and `prefix_lengths` counts the entries of `by_prefix`.
#[derive(Debug, Default)]
pub(super) struct KeyIndex {
    by_key: BTreeMap<Bytes, Ids>,
    by_prefix: BTreeMap<Bytes, Ids>,
    prefix_lengths: BTreeMap<usize, usize>,
    by_range: BTreeMap<(Bytes, Option<Bytes>), Ids>,
}

impl KeyIndex {
    pub(super) fn insert(&mut self, keys: &Keys, id: usize) {
        let ids = match keys {
            Keys::Key(key) => self.by_key.entry(key.clone()).or_default(),
            Keys::Prefix(prefix) => self.by_prefix.entry(prefix.clone()).or_insert_with(|| {
                *self.prefix_lengths.entry(prefix.len()).or_default() += 1;
                Ids::new()
            }),
            Keys::Range(from, to) => self.by_range.entry((from.clone(), to.clone())).or_default(),
        };
        ids.insert(id);
    }

    pub(super) fn remove(&mut self, keys: &Keys, id: usize) {
        match keys {
            Keys::Key(key) => drop(remove_id(&mut self.by_key, key, id)),
            Keys::Range(from, to) => {
                remove_id(&mut self.by_range, &(from.clone(), to.clone()), id);
            }
            Keys::Prefix(prefix) => {
                if remove_id(&mut self.by_prefix, prefix, id)
                    && let Entry::Occupied(mut count) = self.prefix_lengths.entry(prefix.len())
                {
                    *count.get_mut() -= 1;
                    if *count.get() == 0 {
                        count.remove();
                    }
                }
            }
        }
    }

    /// The watchers of any of the `changed` keys.
    pub(super) fn matching(&self, changed: &BTreeSet<&[u8]>) -> Vec<usize> {
        let first_from = |key: &[u8]| {
            let bounds = (Bound::Included(key), Bound::Unbounded);
            changed.range::<[u8], _>(bounds).next().copied()
        };
        let mut ids: Vec<usize> = Vec::new();
        ids.extend(changed.iter().filter_map(|key| self.by_key.get(*key)).flatten());
        // Either look up the prefixes of each key, or each prefix among the keys.
        if changed.len() * self.prefix_lengths.len() < self.by_prefix.len() {
            let prefixes = changed
                .iter()
                .flat_map(|key| self.prefix_lengths.keys().map_while(|length| key.get(..*length)));
            let prefixes: BTreeSet<&[u8]> = prefixes.collect();
            ids.extend(prefixes.iter().filter_map(|prefix| self.by_prefix.get(*prefix)).flatten());
        } else {
            let is_hit =
                |prefix: &Bytes| first_from(prefix).is_some_and(|it| it.starts_with(prefix));
            ids.extend(self.by_prefix.iter().filter(|it| is_hit(it.0)).flat_map(|it| it.1));
        }
        let is_hit = |(from, to): &(Bytes, Option<Bytes>)| {
            first_from(from).is_some_and(|key| to.as_ref().is_none_or(|to| key < to))
        };
        ids.extend(self.by_range.iter().filter(|it| is_hit(it.0)).flat_map(|it| it.1));
        ids
    }
}

/// Returns whether `id` was the last one of its key.
fn remove_id<K: Ord + Borrow<Q>, Q: Ord>(map: &mut BTreeMap<K, Ids>, key: &Q, id: usize) -> bool {
    let was_last = map.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty());
    was_last && map.remove(key).is_some()
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use super::*;

    fn key() -> impl Strategy<Value = Bytes> {
        vec(0_u8..4, 0..4).prop_map(Bytes::from)
    }

    fn keys() -> impl Strategy<Value = Keys> {
        (0..4, key(), proptest::option::of(key())).prop_map(|(kind, first, second)| match kind {
            0 => Keys::Key(first),
            1 => Keys::Range(first, second),
            _ => Keys::Prefix(first),
        })
    }

    proptest! {
        #[test]
        fn the_index_finds_exactly_the_watchers_of_the_changed_keys(
            watchers in vec((keys(), any::<bool>()), 0..80),
            changed in btree_set(key(), 0..5),
        ) {
            let mut index = KeyIndex::default();
            let numbered = || watchers.iter().zip(0..);
            numbered().for_each(|((keys, _), id)| index.insert(keys, id));
            let leaving = numbered().filter(|((_, stays), _)| !stays);
            leaving.for_each(|((keys, _), id)| index.remove(keys, id));

            let mut found = index.matching(&changed.iter().map(|key| &key[..]).collect());
            found.sort_unstable();
            let is_hit = |keys: &Keys| changed.iter().any(|key| keys.contains(key));
            let expected = numbered().filter(|((keys, stays), _)| *stays && is_hit(keys));
            prop_assert_eq!(found, expected.map(|(_, id)| id).collect::<Vec<_>>());

            numbered().for_each(|((keys, _), id)| index.remove(keys, id));
            prop_assert!(index.by_key.is_empty() && index.by_range.is_empty());
            prop_assert!(index.by_prefix.is_empty() && index.prefix_lengths.is_empty());
        }
    }
}
