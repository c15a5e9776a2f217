//! The ordered map behind the keyspace: a B+ tree of shared nodes. A clone costs nothing and stays
//! as it was, since a tree copies a node that others hold too before it changes it.
//!
//! Most of the time of a write goes into finding its key, and most of that into waiting for memory,
//! because every key that is compared lies somewhere else. So a node keeps side by side the eight
//! bytes of each key that follow what all its keys have in common, and looks at a key itself only
//! where those are equal.
#![expect(
    clippy::indexing_slicing,
    reason = "places in a node come from its own heads, which are as many as its keys; one that is \
              out of bounds is a broken tree, and must end the server before it answers from it"
)]

use std::hint::black_box;
use std::mem::discriminant;
use std::ops::RangeBounds;
use std::sync::Arc;

use arrayvec::ArrayVec;

use super::range::Bounds;
use super::record::Record;

mod count;
mod key_prefixes;
mod prefetch;
mod range;

use key_prefixes::KeyPrefixes;
pub(super) use prefetch::LINE_BYTES;
pub(crate) use prefetch::{PREFETCHED_MAX, TreePath};

/// So many children, or records, fit into a node. A larger one is found sooner and copied later.
const NODE_MAX: usize = 32;

/// A node with fewer is joined with its neighbour if one node can hold both.
const NODE_MIN: usize = NODE_MAX / 4;

/// Records by ascending keys.
///
/// Invariants: `len` counts them; all leaves lie equally deep; no node is empty but the root.
#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    root: Arc<Node>,
    len: u64,
}

#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "larger leaves cost less than one more place to look at on each level"
)]
enum Node {
    Leaf(Leaf),
    Branch(Branch),
}

/// Invariant: `key_prefixes` are those of the keys of `records`.
#[derive(Clone, Debug, Default)]
struct Leaf {
    key_prefixes: KeyPrefixes,
    records: Records,
}

/// Invariants: `key_prefixes` are those of `bounds`; bound n lies above all keys of child n and not
/// above any of child n + 1, so there is one child more than there are bounds; `total` is the
/// number of records under all children.
#[derive(Clone, Debug, Default)]
struct Branch {
    key_prefixes: KeyPrefixes,
    bounds: ArrayVec<Arc<[u8]>, NODE_MAX>,
    children: ArrayVec<Arc<Node>, NODE_MAX>,
    total: u64,
}

/// Records of ascending keys, as many as fit into a leaf.
pub(super) type Records = ArrayVec<Record, NODE_MAX>;

/// What was split off a node that was full, and a bound between the two.
type Split = (Arc<[u8]>, Arc<Node>);

/// Whether a node is the last on its level. Keys that come in order are added there, and it is left
/// full instead of in half.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NodePosition {
    Last,
    Inner,
}

impl Tree {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Record> {
        let mut node = &self.root;
        loop {
            match node.as_ref() {
                Node::Leaf(leaf) => return leaf.find(key).ok().map(|at| &leaf.records[at]),
                Node::Branch(branch) => node = &branch.children[branch.child_of(key)],
            }
        }
    }

    /// The record of a key. It is looked for only if the trail does not lead there.
    pub(super) fn find(&self, key: &[u8], path: &TreePath) -> Option<&Record> {
        self.follow(path).filter(|record| record.key() == key).or_else(|| self.get(key))
    }

    /// The same, to be changed; its key must stay.
    pub(super) fn find_mut(&mut self, key: &[u8], path: &TreePath) -> Option<&mut Record> {
        // Looked at before it is changed: on the way, nodes that a snapshot shares are copied.
        if self.follow(path).is_some_and(|record| record.key() == key) {
            return self.follow_mut(path);
        }
        let mut node = &mut self.root;
        loop {
            match Arc::make_mut(node) {
                Node::Leaf(leaf) => return leaf.find(key).ok().map(|at| &mut leaf.records[at]),
                Node::Branch(branch) => {
                    let at = branch.child_of(key);
                    node = &mut branch.children[at];
                }
            }
        }
    }

    /// Adds the record of a key that is not there.
    pub(super) fn insert(&mut self, record: Record) {
        let split = Node::insert(&mut self.root, record, NodePosition::Last);
        self.grow(split);
        self.len += 1;
    }

    /// Adds records as a leaf of their own, behind all others. Their keys must ascend, and lie
    /// above all that are there.
    pub(super) fn append(&mut self, records: Records) {
        let Some(first) = records.first() else { return };
        let bound = self.last().map(|last| {
            assert!(last.key() < first.key(), "a leaf is appended behind all keys that are there");
            between(last.key(), first.key())
        });
        self.len += records.len() as u64;
        let mut leaf = Leaf { records, ..Leaf::default() };
        leaf.rebuild_key_prefixes();
        let leaf = Arc::new(Node::Leaf(leaf));
        match bound {
            None => self.root = leaf,
            Some(bound) => {
                let split = Node::append_leaf(&mut self.root, (bound, leaf));
                self.grow(split);
            }
        }
    }

    /// Puts a new root above the old one and what was split off it.
    fn grow(&mut self, split: Option<Split>) {
        let Some((bound, right)) = split else { return };
        let left = std::mem::take(&mut self.root);
        let mut branch = Branch::default();
        branch.children.extend([left, right]);
        branch.bounds.push(bound);
        branch.rebuild_key_prefixes();
        branch.recount();
        self.root = Arc::new(Node::Branch(branch));
    }

    /// Removes a key and returns what was there.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        // A clone of the tree costs a copy only where something changes.
        self.get(key)?;
        self.remove_from_leaf(key, |leaf, at| {
            leaf.key_prefixes.remove(at);
            leaf.records.remove(at)
        })
    }

    /// Removes the first records of a range, as far as they are in one leaf.
    pub(super) fn remove_first_leaf(&mut self, bounds: Bounds<'_>) -> Option<Records> {
        let first = self.range(bounds).next()?.clone();
        self.remove_from_leaf(first.key(), |leaf, at| {
            black_box(leaf.records[at..].iter().fold(0, |sum, record| sum ^ record.touch()));
            let is_inside = |record: &Record| RangeBounds::<[u8]>::contains(&bounds, record.key());
            let count = leaf.records[at..].partition_point(is_inside);
            let removed = leaf.records.drain(at..at + count).collect();
            leaf.rebuild_key_prefixes();
            removed
        })
    }

    /// Lets `remove` take records from the leaf of a key that is there, and passes it that place.
    fn remove_from_leaf<T>(
        &mut self,
        key: &[u8],
        remove: impl FnOnce(&mut Leaf, usize) -> T,
    ) -> Option<T> {
        let (removed, count) = Node::remove(&mut self.root, key, remove)?;
        self.len -= count;
        while let Node::Branch(branch) = self.root.as_ref()
            && branch.children.len() <= 1
        {
            self.root = branch.children.first().cloned().unwrap_or_default();
        }
        Some(removed)
    }

    /// The last record.
    pub(super) fn last(&self) -> Option<&Record> {
        let mut node = &self.root;
        loop {
            match node.as_ref() {
                Node::Leaf(leaf) => return leaf.records.last(),
                Node::Branch(branch) => node = branch.children.last()?,
            }
        }
    }
}

impl Default for Node {
    fn default() -> Node {
        Node::Leaf(Leaf::default())
    }
}

impl Node {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(leaf) => leaf.records.len(),
            Node::Branch(branch) => branch.children.len(),
        }
    }

    fn insert(node: &mut Arc<Node>, record: Record, position: NodePosition) -> Option<Split> {
        match Arc::make_mut(node) {
            Node::Leaf(leaf) => leaf.insert(record, position),
            Node::Branch(branch) => {
                let at = branch.child_of(record.key());
                branch.total += 1;
                let is_last = at + 1 == branch.children.len();
                let below = if is_last { position } else { NodePosition::Inner };
                let split = Node::insert(&mut branch.children[at], record, below)?;
                branch.insert(at, split, position)
            }
        }
    }

    /// Adds a leaf behind all that are below this node, as if it had been split off the last one.
    fn append_leaf(node: &mut Arc<Node>, leaf: Split) -> Option<Split> {
        let Node::Branch(branch) = Arc::make_mut(node) else { return Some(leaf) };
        branch.total += leaf.1.total();
        let last = branch.children.len() - 1;
        let split = Node::append_leaf(&mut branch.children[last], leaf)?;
        branch.insert(last, split, NodePosition::Last)
    }

    /// See [`Tree::remove_from_leaf`]. Also returns the number of removed records.
    fn remove<T>(
        node: &mut Arc<Node>,
        key: &[u8],
        remove: impl FnOnce(&mut Leaf, usize) -> T,
    ) -> Option<(T, u64)> {
        match Arc::make_mut(node) {
            Node::Leaf(leaf) => {
                let (at, len) = (leaf.find(key).ok()?, leaf.records.len());
                let removed = remove(leaf, at);
                Some((removed, (len - leaf.records.len()) as u64))
            }
            Node::Branch(branch) => {
                let at = branch.child_of(key);
                let (removed, count) = Node::remove(&mut branch.children[at], key, remove)?;
                branch.total -= count;
                branch.tidy(at);
                Some((removed, count))
            }
        }
    }

    /// Adds what is in the node behind this one; `bound` lies between them.
    fn append(&mut self, bound: Arc<[u8]>, right: Node) {
        let (left_kind, right_kind) = (discriminant(self), discriminant(&right));
        assert_eq!(left_kind, right_kind, "neighbours must lie equally deep");
        match (self, right) {
            (Node::Leaf(leaf), Node::Leaf(right)) => {
                leaf.records.extend(right.records);
                leaf.rebuild_key_prefixes();
            }
            (Node::Branch(branch), Node::Branch(right)) => {
                branch.bounds.push(bound);
                branch.bounds.extend(right.bounds);
                branch.children.extend(right.children);
                branch.total += right.total;
                branch.rebuild_key_prefixes();
            }
            _ => {}
        }
    }
}

impl Leaf {
    /// Where the key is, or belongs.
    fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.key_prefixes.find(key, |at| self.records[at].key())
    }

    fn rebuild_key_prefixes(&mut self) {
        self.key_prefixes = KeyPrefixes::of(self.records.iter().map(Record::key));
    }

    fn add(&mut self, at: usize, record: Record) {
        let is_added = self.key_prefixes.insert(at, record.key());
        self.records.insert(at, record);
        if !is_added {
            self.rebuild_key_prefixes();
        }
    }

    fn insert(&mut self, record: Record, position: NodePosition) -> Option<Split> {
        let at = self.find(record.key()).unwrap_or_else(|at| at);
        let len = self.records.len();
        if len < NODE_MAX {
            self.add(at, record);
            return None;
        }
        let from = if position == NodePosition::Last && at == len { len } else { len / 2 };
        let mut right = Leaf { records: self.records.drain(from..).collect(), ..Leaf::default() };
        self.rebuild_key_prefixes();
        right.rebuild_key_prefixes();
        match at.checked_sub(from) {
            Some(at) => right.add(at, record),
            None => self.add(at, record),
        }
        let bound = between(self.records[self.records.len() - 1].key(), right.records[0].key());
        Some((bound, Arc::new(Node::Leaf(right))))
    }
}

impl Branch {
    /// Which child a key is in, if it is anywhere.
    fn child_of(&self, key: &[u8]) -> usize {
        match self.key_prefixes.find(key, |at| &self.bounds[at][..]) {
            Ok(bound) => bound + 1,
            Err(bound) => bound,
        }
    }

    fn rebuild_key_prefixes(&mut self) {
        self.key_prefixes = KeyPrefixes::of(self.bounds.iter().map(|bound| &bound[..]));
    }

    /// Adds what was split off the child at `at`.
    fn add(&mut self, at: usize, (bound, right): Split) {
        let is_added = self.key_prefixes.insert(at, &bound);
        self.bounds.insert(at, bound);
        self.children.insert(at + 1, right);
        if !is_added {
            self.rebuild_key_prefixes();
        }
    }

    fn insert(&mut self, at: usize, split: Split, position: NodePosition) -> Option<Split> {
        let len = self.children.len();
        if len < NODE_MAX {
            self.add(at, split);
            return None;
        }
        let from = if position == NodePosition::Last && at + 1 == len { at } else { len / 2 };
        let mut right = Branch {
            bounds: self.bounds.drain(from..).collect(),
            children: self.children.drain(from..).collect(),
            ..Branch::default()
        };
        let bound = self.bounds.remove(from - 1);
        self.rebuild_key_prefixes();
        right.rebuild_key_prefixes();
        match at.checked_sub(from) {
            Some(at) => right.add(at, split),
            None => self.add(at, split),
        }
        self.recount();
        right.recount();
        Some((bound, Arc::new(Node::Branch(right))))
    }

    /// Removes a child that has become empty, and joins one that is small with its neighbour.
    fn tidy(&mut self, at: usize) {
        let len = self.children[at].len();
        if len == 0 {
            self.children.remove(at);
            if !self.bounds.is_empty() {
                self.bounds.remove(at.saturating_sub(1));
                self.key_prefixes.remove(at.saturating_sub(1));
            }
        } else if len < NODE_MIN && self.children.len() > 1 {
            let left = at.min(self.children.len() - 2);
            if self.children[left].len() + self.children[left + 1].len() <= NODE_MAX {
                let right = Arc::unwrap_or_clone(self.children.remove(left + 1));
                self.key_prefixes.remove(left);
                let bound = self.bounds.remove(left);
                Arc::make_mut(&mut self.children[left]).append(bound, right);
            }
        }
    }
}

/// The shortest key above `left` that is not above `right`.
fn between(left: &[u8], right: &[u8]) -> Arc<[u8]> {
    let shared = key_prefixes::shared(left, right);
    right[..=shared].into()
}

#[cfg(test)]
mod tests;
