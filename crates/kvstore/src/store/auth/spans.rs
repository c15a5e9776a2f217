//! Sets of keys, as sorted ranges.

use std::ops::Bound;

use bytes::Bytes;

use super::permission::LOWEST_KEY;
use crate::store::range::{Keys, prefix_end};

/// The end of a range, which is not part of the range. The variants are in ascending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Bytes),
    Unbounded,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < end,
            End::Unbounded => true,
        }
    }

    /// Where the keys after the range start, if there are any.
    pub(super) fn rest(&self) -> Option<Bound<Bytes>> {
        match self {
            End::Before(end) => Some(Bound::Included(end.clone())),
            End::Unbounded => None,
        }
    }
}

/// The first key and the end of some keys. The empty key cannot exist, so it is left out.
pub(super) fn bounds(keys: &Keys) -> (Bytes, End) {
    let (from, to) = match keys {
        Keys::Key(key) => (key, Some([key, &LOWEST_KEY[..]].concat().into())),
        Keys::Prefix(prefix) => (prefix, prefix_end(prefix)),
        Keys::Range(from, to) => (from, to.clone()),
    };
    (from.clone().max(LOWEST_KEY), to.map_or(End::Unbounded, End::Before))
}

/// Invariant: the ranges ascend, and neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans(Vec<(Bytes, End)>);

impl Spans {
    /// The union of some ranges.
    pub(super) fn union(ranges: impl Iterator<Item = Keys>) -> Spans {
        let mut ranges: Vec<(Bytes, End)> = ranges.map(|keys| bounds(&keys)).collect();
        ranges.sort();
        let mut spans: Vec<(Bytes, End)> = Vec::new();
        for (from, end) in ranges {
            match spans.last_mut() {
                Some((_, last)) if End::Before(from.clone()) <= *last => {
                    *last = end.max(last.clone());
                }
                _ => spans.push((from, end)),
            }
        }
        Spans(spans)
    }

    /// The range that contains `key`, if one does.
    pub(super) fn around(&self, key: &[u8]) -> Option<&(Bytes, End)> {
        let after = self.0.partition_point(|(from, _)| from <= key);
        self.0.get(after.checked_sub(1)?).filter(|(_, end)| end.is_after(key))
    }
}
