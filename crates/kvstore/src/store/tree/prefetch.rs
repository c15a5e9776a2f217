//! Looks for many keys at once, so that what one of them has to wait for is waited for by all.
//!
//! A search in a large tree waits for memory at every step, and cannot take the next one before.
//! The steps of different searches do not depend on each other: the processor begins to read for
//! one while it still waits for another. So all of them take the same step, and then the next. Each
//! leaves a trail, so that the command that sets its key need not look for it again.

use std::hint::black_box;
use std::sync::Arc;

use arrayvec::ArrayVec;

use super::super::record::Record;
use super::{NODE_MAX, Node, Tree};

/// The unit in which processors fetch memory. Where it is larger, some places are touched twice.
pub(in super::super) const LINE_BYTES: usize = 64;

/// So many keys are looked for together: enough to wait for memory side by side, few enough for all
/// that was read to be still there when it is needed. What goes beyond is left out.
pub(crate) const PREFETCHED_MAX: usize = 16;

/// So many steps of a trail are noted, which with their number take sixteen bytes. In a deeper tree
/// it is cut short, and the key is looked for again.
const DEPTH_MAX: usize = 12;

const _: () = assert!(NODE_MAX <= u8::MAX as usize, "a step of a trail must fit a byte");

/// The way to where a key probably is: which child of each node, and which record of the leaf. The
/// tree may have changed since, so the command that follows it looks at what it leads to.
#[derive(Clone, Debug, Default)]
pub(crate) struct TreePath(ArrayVec<u8, DEPTH_MAX>);

/// One key that is looked for among others.
struct Search<'t, 'k> {
    key: &'k [u8],
    node: &'t Arc<Node>,
    path: &'k mut TreePath,
}

impl Tree {
    /// Has the processor fetch what a change of these keys will touch, and notes the ways there.
    pub(in super::super) fn prefetch<'k>(
        &self,
        keys: impl Iterator<Item = (&'k [u8], &'k mut TreePath)>,
    ) {
        let begin = |(key, path)| Search { key, node: &self.root, path };
        let mut searches: ArrayVec<_, PREFETCHED_MAX> =
            keys.take(PREFETCHED_MAX).map(begin).collect();
        // One key has no other to share its waiting with.
        if searches.len() < 2 {
            return;
        }
        // All leaves lie equally deep, so all searches are through at once.
        while searches.iter_mut().all(Search::step) {
            black_box(searches.iter().fold(0, |sum, search| sum ^ touch(search.node)));
        }
        let found = searches.iter_mut().filter_map(Search::found);
        let found: ArrayVec<&Record, PREFETCHED_MAX> = found.collect();
        black_box(found.iter().fold(0, |sum, record| sum ^ record.live_bytes()));
        black_box(found.iter().fold(0, |sum, record| sum ^ record.touch()));
    }

    /// What a trail leads to now.
    pub(super) fn follow(&self, path: &TreePath) -> Option<&Record> {
        let mut node = &self.root;
        for step in path.steps() {
            match node.as_ref() {
                Node::Leaf(leaf) => return leaf.records.get(step),
                Node::Branch(branch) => node = branch.children.get(step)?,
            }
        }
        None
    }

    /// The same, to be changed.
    pub(super) fn follow_mut(&mut self, path: &TreePath) -> Option<&mut Record> {
        let mut node = &mut self.root;
        for step in path.steps() {
            match Arc::make_mut(node) {
                Node::Leaf(leaf) => return leaf.records.get_mut(step),
                Node::Branch(branch) => node = branch.children.get_mut(step)?,
            }
        }
        None
    }
}

impl TreePath {
    fn note(&mut self, step: usize) {
        // One that is full stays cut short.
        let _ = self.0.try_push(step as u8);
    }

    fn steps(&self) -> impl Iterator<Item = usize> + '_ {
        self.0.iter().copied().map(usize::from)
    }
}

impl<'t> Search<'t, '_> {
    /// Goes down to the child that the key is probably in. False at a leaf.
    fn step(&mut self) -> bool {
        let Node::Branch(branch) = self.node.as_ref() else { return false };
        let at = branch.key_prefixes.not_above(self.key);
        self.path.note(at);
        self.node = &branch.children[at];
        true
    }

    /// The record that the key probably has.
    fn found(&mut self) -> Option<&'t Record> {
        let Node::Leaf(leaf) = self.node.as_ref() else { return None };
        let at = leaf.key_prefixes.not_above(self.key).checked_sub(1)?;
        self.path.note(at);
        leaf.records.get(at)
    }
}

/// Reads something of every place that a search and a change in this node read.
fn touch(node: &Arc<Node>) -> u64 {
    let heads = match node.as_ref() {
        Node::Leaf(leaf) => &leaf.key_prefixes,
        Node::Branch(branch) => &branch.key_prefixes,
    };
    heads.touch() ^ Arc::strong_count(node) as u64
}

#[cfg(test)]
mod tests {
    use super::super::super::reply::{KeyState, Revision};
    use super::*;

    fn tree(keys: &[String]) -> Tree {
        let state =
            KeyState { create_revision: Revision(1), mod_revision: Revision(1), version: 1 };
        let mut tree = Tree::default();
        let entry = |key| crate::store::EntryRef { key, value: b"4", state, lease: None };
        keys.iter().for_each(|key| tree.insert(Record::new(entry(key.as_bytes()), 0)));
        tree
    }

    fn paths(tree: &Tree, keys: &[impl AsRef<[u8]>]) -> Vec<TreePath> {
        let mut paths = vec![TreePath::default(); keys.len()];
        tree.prefetch(keys.iter().map(AsRef::as_ref).zip(&mut paths));
        paths
    }

    #[test]
    fn a_key_is_found_where_it_is_without_looking_at_others() {
        let keys: Vec<String> = (0..5000).map(|key| format!("service/{key:06}/address")).collect();
        let tree = tree(&keys);
        for keys in keys.chunks(PREFETCHED_MAX) {
            let paths = paths(&tree, keys);
            for (key, path) in keys.iter().zip(&paths) {
                assert_eq!(tree.follow(path).map(Record::key), Some(key.as_bytes()));
            }
        }
    }

    #[test]
    fn a_trail_is_not_followed_to_another_key() {
        let keys: Vec<String> = (0..5000).map(|key| format!("service/{key:06}/address")).collect();
        let mut tree = tree(&keys);
        let paths = paths(&tree, &keys[..PREFETCHED_MAX]);
        let (first, others) = keys[..PREFETCHED_MAX].split_first().unwrap();
        // Every other record of its leaf moves up one place.
        tree.remove(first.as_bytes());
        assert!(tree.find_mut(first.as_bytes(), &paths[0]).is_none());
        for (key, path) in others.iter().map(String::as_bytes).zip(&paths[1..]) {
            assert_eq!(tree.find(key, path).map(Record::key), Some(key));
            assert_eq!(tree.find_mut(key, path).map(|record| record.key()), Some(key));
        }
    }

    #[test]
    fn any_keys_can_be_looked_for_in_any_tree() {
        for count in [0, 1, 2, 40, 2000] {
            let keys: Vec<String> = (0..count).map(|key| format!("service/{key}")).collect();
            let tree = tree(&keys);
            let wanted = ["", "s", "service/", "service/17", "service/17/and/more", "zzz"];
            for several in 0..=wanted.len() {
                paths(&tree, &wanted[..several]);
            }
            paths(&tree, &keys);
        }
    }
}
