//! The records of a range, from both its ends.

use std::hint::black_box;
use std::ops::Bound;
use std::ptr;

use super::super::range::Bounds;
use super::super::record::Record;
use super::{Branch, Leaf, Node, Tree};

/// The records of a range: ascending from the front, descending from the back.
#[derive(Clone, Debug)]
pub(in super::super) struct Range<'a> {
    /// The first and the last that are still to come.
    ends: Option<(Cursor<'a>, Cursor<'a>)>,
}

/// A place in a tree.
#[derive(Clone, Debug)]
struct Cursor<'a> {
    /// The branches above the leaf, and which child of each leads there.
    above: Vec<(&'a Branch, usize)>,
    leaf: &'a Leaf,
    at: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Forward,
    Back,
}

impl Tree {
    /// The records whose keys lie within the bounds; none if those are the wrong way round.
    pub(in super::super) fn range(&self, (from, to): Bounds<'_>) -> Range<'_> {
        let ends = self.first_from(from).zip(self.last_to(to));
        Range { ends: ends.filter(|(first, last)| first.record().key() <= last.record().key()) }
    }

    pub(in super::super) fn iter(&self) -> Range<'_> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    fn first_from(&self, from: Bound<&[u8]>) -> Option<Cursor<'_>> {
        let (key, skips) = match from {
            Bound::Unbounded => (&[][..], false),
            Bound::Included(key) => (key, false),
            Bound::Excluded(key) => (key, true),
        };
        let (mut cursor, found) = self.seek(key);
        let is_there = match found {
            Ok(at) => cursor.stand(at + usize::from(skips)),
            Err(at) => cursor.stand(at),
        };
        (is_there || cursor.step_leaf(Direction::Forward)).then_some(cursor)
    }

    fn last_to(&self, to: Bound<&[u8]>) -> Option<Cursor<'_>> {
        let (key, skips) = match to {
            Bound::Unbounded => return self.end(),
            Bound::Included(key) => (key, false),
            Bound::Excluded(key) => (key, true),
        };
        let (mut cursor, found) = self.seek(key);
        let above = match found {
            Ok(at) => at + usize::from(!skips),
            Err(at) => at,
        };
        let is_there = above.checked_sub(1).is_some_and(|at| cursor.stand(at));
        (is_there || cursor.step_leaf(Direction::Back)).then_some(cursor)
    }

    /// The leaf that a key belongs to, and where in it.
    fn seek(&self, key: &[u8]) -> (Cursor<'_>, Result<usize, usize>) {
        let mut above = Vec::new();
        let mut node = &self.root;
        loop {
            match node.as_ref() {
                Node::Leaf(leaf) => return (Cursor { above, leaf, at: 0 }, leaf.find(key)),
                Node::Branch(branch) => {
                    let at = branch.child_of(key);
                    above.push((branch, at));
                    node = &branch.children[at];
                }
            }
        }
    }

    /// The last record.
    fn end(&self) -> Option<Cursor<'_>> {
        let cursor = Cursor::enter(Vec::new(), &self.root, Direction::Back);
        (!cursor.leaf.records.is_empty()).then_some(cursor)
    }
}

impl<'a> Cursor<'a> {
    /// The first record under a node, or its last.
    fn enter(
        mut above: Vec<(&'a Branch, usize)>,
        mut node: &'a Node,
        direction: Direction,
    ) -> Cursor<'a> {
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let at = if direction == Direction::Forward {
                        0
                    } else {
                        leaf.records.len().max(1) - 1
                    };
                    return Cursor { above, leaf, at };
                }
                Node::Branch(branch) => {
                    let at =
                        if direction == Direction::Forward { 0 } else { branch.children.len() - 1 };
                    above.push((branch, at));
                    node = &branch.children[at];
                }
            }
        }
    }

    fn record(&self) -> &'a Record {
        &self.leaf.records[self.at]
    }

    /// Goes to a place in the same leaf, if there is a record.
    fn stand(&mut self, at: usize) -> bool {
        self.at = at;
        at < self.leaf.records.len()
    }

    /// Goes to the nearest record of the next leaf. False if there is none.
    fn step_leaf(&mut self, direction: Direction) -> bool {
        while let Some((branch, at)) = self.above.pop() {
            let next = match direction {
                Direction::Forward => Some(at + 1),
                Direction::Back => at.checked_sub(1),
            };
            if let Some(at) = next
                && let Some(node) = branch.children.get(at)
            {
                let mut above = std::mem::take(&mut self.above);
                above.push((branch, at));
                *self = Cursor::enter(above, node, direction);
                return true;
            }
        }
        false
    }

    /// Goes to the next record. There must be one.
    fn step(&mut self, direction: Direction) {
        let next = match direction {
            Direction::Forward => Some(self.at + 1),
            Direction::Back => self.at.checked_sub(1),
        };
        if next.is_some_and(|at| self.stand(at)) {
            return;
        }
        assert!(self.step_leaf(direction), "a range must end before the tree does");
        // Adjacent keys are often far apart in memory. This loop lets their cache misses overlap.
        black_box(self.leaf.records.iter().fold(0, |sum, record| sum ^ record.touch()));
    }

    fn is_at(&self, other: &Cursor<'_>) -> bool {
        ptr::eq(self.leaf, other.leaf) && self.at == other.at
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        let (first, last) = self.ends.as_mut()?;
        let record = first.record();
        if first.is_at(last) {
            self.ends = None;
        } else {
            first.step(Direction::Forward);
        }
        Some(record)
    }
}

impl<'a> DoubleEndedIterator for Range<'a> {
    fn next_back(&mut self) -> Option<&'a Record> {
        let (first, last) = self.ends.as_mut()?;
        let record = last.record();
        if last.is_at(first) {
            self.ends = None;
        } else {
            last.step(Direction::Back);
        }
        Some(record)
    }
}
