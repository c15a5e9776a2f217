//! The tree beside the standard library's ordered map, with what must hold of its nodes.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use proptest::prelude::*;

use super::super::reply::{KeyState, Revision};
use super::*;

const STATE: KeyState =
    KeyState { create_revision: Revision(1), mod_revision: Revision(1), version: 1 };

type Model = BTreeMap<Vec<u8>, u8>;

fn record(key: &[u8], value: u8) -> Record {
    Record::new(crate::store::EntryRef { key, value: &[value], state: STATE, lease: None }, 0)
}

fn set(tree: &mut Tree, key: &[u8], value: u8) {
    match tree.find_mut(key, &TreePath::default()) {
        Some(found) => *found = record(key, value),
        None => tree.insert(record(key, value)),
    }
}

fn pair(record: &Record) -> (Vec<u8>, u8) {
    (record.key().to_vec(), record.expect_entry().value[0])
}

/// What must hold of a node and all below it; returns how deep its leaves lie.
fn check(node: &Node, is_root: bool) -> u32 {
    assert!(is_root || node.len() > 0, "an empty node must not stay");
    match node {
        Node::Leaf(leaf) => {
            assert!(leaf.records.is_sorted_by(|one, next| one.key() < next.key()));
            check_heads(&leaf.key_prefixes, leaf.records.iter().map(Record::key));
            0
        }
        Node::Branch(branch) => {
            assert_eq!(branch.bounds.len() + 1, branch.children.len());
            assert_eq!(branch.total, branch.children.iter().map(|it| it.total()).sum::<u64>());
            check_heads(&branch.key_prefixes, branch.bounds.iter().map(|bound| &bound[..]));
            for (at, bound) in branch.bounds.iter().enumerate() {
                let (left, right) = (&branch.children[at], &branch.children[at + 1]);
                assert!(ends(left).1 < &bound[..] && &bound[..] <= ends(right).0);
            }
            let depths: Vec<u32> = branch.children.iter().map(|it| check(it, false)).collect();
            assert!(depths.iter().all(|depth| *depth == depths[0]), "leaves lie equally deep");
            depths[0] + 1
        }
    }
}

fn check_heads<'a>(heads: &KeyPrefixes, keys: impl Iterator<Item = &'a [u8]> + Clone) {
    for (at, key) in keys.clone().enumerate() {
        assert_eq!(heads.find(key, |at| keys.clone().nth(at).unwrap()), Ok(at));
    }
}

/// The first and the last key under a node.
fn ends(node: &Node) -> (&[u8], &[u8]) {
    match node {
        Node::Leaf(leaf) => (leaf.records[0].key(), leaf.records.last().unwrap().key()),
        Node::Branch(branch) => {
            (ends(&branch.children[0]).0, ends(branch.children.last().unwrap()).1)
        }
    }
}

fn assert_same(tree: &Tree, model: &Model) {
    check(&tree.root, true);
    assert_eq!(tree.len(), model.len() as u64);
    assert!(tree.iter().map(pair).eq(model.iter().map(|(key, value)| (key.clone(), *value))));
    assert_eq!(
        tree.last().map(pair),
        model.last_key_value().map(|(key, value)| (key.clone(), *value))
    );
}

/// Keys that share long beginnings, end early, and hold zeros, where heads are equal.
fn key() -> impl Strategy<Value = Vec<u8>> {
    let start = prop::sample::select(vec!["", "a/", "a/long/beginning/of/many/keys/", "b"]);
    let long = prop::sample::select(vec!["", "0123456789012345678901234567890123456789"]);
    let end = prop::collection::vec(prop::sample::select(vec![0, 1, b'5', 0xff]), 0..6);
    (start, long, end)
        .prop_map(|(start, long, end)| [start.as_bytes(), long.as_bytes(), &end].concat())
}

#[derive(Clone, Debug)]
enum Step {
    Set(Vec<u8>, u8),
    Remove(Vec<u8>),
    /// Removes everything from a key on, up to so many.
    Clear(Vec<u8>, usize),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (key(), any::<u8>()).prop_map(|(key, value)| Step::Set(key, value)),
        3 => key().prop_map(Step::Remove),
        1 => (key(), 0..200_usize).prop_map(|(key, count)| Step::Clear(key, count)),
    ]
}

fn execute(tree: &mut Tree, model: &mut Model, step: Step) {
    match step {
        Step::Set(key, value) => {
            set(tree, &key, value);
            model.insert(key, value);
        }
        Step::Remove(key) => {
            assert_eq!(tree.remove(&key).as_ref().map(pair), model.remove_entry(&key));
        }
        Step::Clear(key, count) => {
            let doomed: Vec<Vec<u8>> =
                model.range(key.clone()..).take(count).map(|it| it.0.clone()).collect();
            let end = doomed.last().map_or(Bound::Excluded(&key[..]), |it| Bound::Included(it));
            let bounds = (Bound::Included(&key[..]), end);
            let removed = std::iter::from_fn(|| tree.remove_first_leaf(bounds)).flatten();
            let expected = doomed.iter().filter_map(|key| model.remove_entry(key));
            assert!(removed.map(|record| pair(&record)).eq(expected));
        }
    }
}

fn bound(kind: u8, key: &[u8]) -> Bound<&[u8]> {
    match kind {
        0 => Bound::Included(key),
        1 => Bound::Excluded(key),
        _ => Bound::Unbounded,
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep::size(256, 64)))]

    #[test]
    fn whatever_is_done_it_holds_what_an_ordered_map_holds(
        first in prop::collection::vec(step(), 0..600),
        then in prop::collection::vec(step(), 0..200),
    ) {
        let (mut tree, mut model) = (Tree::default(), Model::new());
        first.into_iter().for_each(|step| execute(&mut tree, &mut model, step));
        assert_same(&tree, &model);
        let (clone, as_it_was) = (tree.clone(), model.clone());
        then.into_iter().for_each(|step| execute(&mut tree, &mut model, step));
        assert_same(&tree, &model);
        assert_same(&clone, &as_it_was);
    }

    #[test]
    fn a_tree_that_was_made_of_leaves_takes_changes_as_any_other(
        keys in prop::collection::btree_set(key(), 0..3_000),
        size in 1..=NODE_MAX,
        then in prop::collection::vec(step(), 0..200),
    ) {
        let mut model: Model = keys.into_iter().map(|key| (key, 0)).collect();
        let mut tree = Tree::default();
        let mut records = model.keys().map(|key| record(key, 0));
        while tree.len() < model.len() as u64 {
            tree.append(records.by_ref().take(size).collect());
        }
        drop(records);
        assert_same(&tree, &model);
        then.into_iter().for_each(|step| execute(&mut tree, &mut model, step));
        assert_same(&tree, &model);
    }

    #[test]
    fn a_range_holds_what_lies_within_its_bounds_from_either_end(
        keys in prop::collection::btree_set(key(), 0..300),
        (from, to) in (key(), key()),
        (from_kind, to_kind) in (0..3_u8, 0..3_u8),
        turns in prop::collection::vec(any::<bool>(), 300),
    ) {
        let mut tree = Tree::default();
        keys.iter().for_each(|key| tree.insert(record(key, 0)));
        let (from, to) = (bound(from_kind, &from), bound(to_kind, &to));
        let is_in = |key: &&Vec<u8>| RangeBounds::<[u8]>::contains(&(from, to), &key[..]);
        let mut wanted = keys.iter().filter(is_in);
        prop_assert_eq!(tree.count((from, to)), wanted.clone().count() as u64);
        let mut range = tree.range((from, to));
        for from_front in turns {
            let (found, wanted) = match from_front {
                true => (range.next(), wanted.next()),
                false => (range.next_back(), wanted.next_back()),
            };
            prop_assert_eq!(found.map(Record::key), wanted.map(|key| &key[..]));
        }
    }
}

fn leaves(node: &Node) -> usize {
    match node {
        Node::Leaf(_) => 1,
        Node::Branch(branch) => branch.children.iter().map(|child| leaves(child)).sum(),
    }
}

#[test]
fn keys_that_come_in_order_fill_their_leaves() {
    let mut tree = Tree::default();
    for number in 0..10_000_u32 {
        tree.insert(record(format!("key/{number:08}").as_bytes(), 0));
    }
    check(&tree.root, true);
    assert_eq!(leaves(&tree.root), 10_000_usize.div_ceil(NODE_MAX));
}

#[test]
fn a_tree_that_loses_its_keys_gives_their_nodes_back() {
    let mut tree = Tree::default();
    let key = |number: u32| format!("key/{:08}", number.wrapping_mul(2_654_435_761)).into_bytes();
    (0..5_000).for_each(|number| tree.insert(record(&key(number), 0)));
    for number in 0..5_000 {
        assert!(tree.remove(&key(number)).is_some());
        if number % 100 == 0 {
            check(&tree.root, true);
        }
        if number == 4_500 {
            assert!(leaves(&tree.root) < 100, "small nodes are joined");
        }
    }
    assert!(matches!(tree.root.as_ref(), Node::Leaf(leaf) if leaf.records.is_empty()));
}
