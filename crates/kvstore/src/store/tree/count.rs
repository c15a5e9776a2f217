//! Counts the records of a range in logarithmic time, from the totals that branches keep.

use std::ops::Bound;

use super::super::range::Bounds;
use super::{Branch, Node, Tree};

impl Tree {
    /// The number of records whose keys lie within the bounds.
    pub(in super::super) fn count(&self, (from, to): Bounds<'_>) -> u64 {
        let before = match from {
            Bound::Unbounded => 0,
            Bound::Included(key) => self.rank(key).0,
            Bound::Excluded(key) => self.rank(key).1,
        };
        let through = match to {
            Bound::Unbounded => self.len,
            Bound::Included(key) => self.rank(key).1,
            Bound::Excluded(key) => self.rank(key).0,
        };
        through.saturating_sub(before)
    }

    /// The number of keys below `key`, and the number up to and including it.
    fn rank(&self, key: &[u8]) -> (u64, u64) {
        let (mut node, mut below) = (&self.root, 0);
        loop {
            match node.as_ref() {
                Node::Leaf(leaf) => {
                    let found = leaf.find(key);
                    below += found.unwrap_or_else(|at| at) as u64;
                    return (below, below + u64::from(found.is_ok()));
                }
                Node::Branch(branch) => {
                    let at = branch.child_of(key);
                    below += branch.children[..at].iter().map(|it| it.total()).sum::<u64>();
                    node = &branch.children[at];
                }
            }
        }
    }
}

impl Node {
    /// The number of records under this node.
    pub(super) fn total(&self) -> u64 {
        match self {
            Node::Leaf(leaf) => leaf.records.len() as u64,
            Node::Branch(branch) => branch.total,
        }
    }
}

impl Branch {
    /// Sets the total after children were moved in or out.
    pub(super) fn recount(&mut self) {
        self.total = self.children.iter().map(|child| child.total()).sum();
    }
}
