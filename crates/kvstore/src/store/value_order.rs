//! Sorts records by their values, of which at most two are in memory at a time.
//!
//! A pass compares each value of a group with one pivot. It keeps only where the value departs from
//! the pivot, and the few bytes from there on. That orders most values, however long their common
//! prefix is. Those that remain tied form smaller groups for further passes.

use std::cmp::Ordering;

use super::Order;
use super::reading::{ReadError, Reading, Work};
use super::record::Record;

/// Reading this many bytes of values counts as one unit of work.
const BYTES_PER_UNIT: u64 = 1024;

const EXCERPT_BYTES: usize = 14;

/// Orders values like the values themselves. Equal ranks have equal values, unless the excerpt is
/// full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Negative below the pivot and positive above it. A longer common prefix is nearer to 0.
    distance: i64,
    /// The bytes after the common prefix, padded with zeros, and their number.
    excerpt: [u8; EXCERPT_BYTES],
    excerpt_bytes: u8,
}

impl Rank {
    fn of(value: &[u8], pivot: &[u8]) -> Rank {
        let common = common_prefix(value, pivot);
        let (rest, mut excerpt) = (value.split_at(common).1, [0; EXCERPT_BYTES]);
        excerpt.iter_mut().zip(rest).for_each(|(place, byte)| *place = *byte);
        let distance = match rest.first().cmp(&pivot.get(common)) {
            Ordering::Less => i64::MIN + common as i64,
            Ordering::Equal => 0,
            Ordering::Greater => i64::MAX - common as i64,
        };
        Rank { distance, excerpt, excerpt_bytes: rest.len().min(EXCERPT_BYTES) as u8 }
    }
}

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    // Whole blocks are compared many times faster than single bytes.
    let blocks = left.as_chunks::<64>().0.iter().zip(right.as_chunks::<64>().0);
    let start = 64 * blocks.take_while(|(left, right)| left == right).count();
    let bytes = left.split_at(start).1.iter().zip(right.split_at(start).1);
    start + bytes.take_while(|(left, right)| left == right).count()
}

impl Reading<'_> {
    /// Puts the first `limit` records in their places. Equal values keep their order.
    pub(super) fn sort_by_value(
        &self,
        records: &mut [&Record],
        (order, limit): (Order, usize),
        work: &mut Work,
    ) -> Result<(), ReadError> {
        let mut groups = vec![(0, records.len())];
        while let Some((mut start, end)) = groups.pop() {
            let group = records.get_mut(start..end).unwrap_or_default();
            let ranked = self.rank(group, order, work)?;
            group.iter_mut().zip(&ranked).for_each(|(place, (_, record))| *place = record);
            for tied in ranked.chunk_by(|one, next| one.0 == next.0) {
                let is_open =
                    |(rank, _): &(Rank, _)| usize::from(rank.excerpt_bytes) == EXCERPT_BYTES;
                if start < limit && tied.get(1).is_some_and(is_open) {
                    groups.push((start, start + tied.len()));
                }
                start += tied.len();
            }
        }
        Ok(())
    }

    /// One pass. The pivot has an empty excerpt, so it leaves its group.
    fn rank<'r>(
        &self,
        group: &[&'r Record],
        order: Order,
        work: &mut Work,
    ) -> Result<Vec<(Rank, &'r Record)>, ReadError> {
        let Some(pivot) = group.get(group.len() / 2) else { return Ok(Vec::new()) };
        let bytes: u64 = group.iter().map(|record| record.value_len() as u64).sum();
        work.spend(group.len() as u64 + bytes / BYTES_PER_UNIT)?;
        let (pivot, mut ranked) = (self.load(pivot, work)?, Vec::with_capacity(group.len()));
        for record in group {
            let rank = Rank::of(self.load(record, work)?.entry().value, pivot.entry().value);
            ranked.push((rank, *record));
        }
        match order {
            Order::Ascending => ranked.sort_by_key(|(rank, _)| *rank),
            Order::Descending => ranked.sort_by_key(|(rank, _)| std::cmp::Reverse(*rank)),
        }
        Ok(ranked)
    }
}

#[cfg(test)]
mod tests {
    use wal::sim_disk::Random;

    use super::*;
    use crate::store::keyspace::Keyspace;
    use crate::store::tree::TreePath;
    use crate::store::{Keys, Selector, SortKey};

    #[test]
    fn the_order_is_that_of_a_stable_sort_of_whole_values() {
        let mut random = Random::new(1);
        for _ in 0..500 {
            // Few distinct pieces give long common prefixes, and values that begin other values.
            let pieces: [&[u8]; 5] = [b"\0", b"a", &[0; 14], &[b'a'; 15], &[b'b'; 70]];
            let (mut keyspace, mut expected) = (Keyspace::default(), Vec::new());
            for key in 0..random.below(80) as u8 {
                let parts = (0..random.below(6)).map(|_| pieces[random.below(5) as usize]);
                let value = Vec::from_iter(parts).concat();
                keyspace.put(&[key], &value, None, &TreePath::default());
                expected.push((value, key));
            }
            let order = [Order::Ascending, Order::Descending][random.below(2) as usize];
            expected.sort_by(|one, other| match order {
                Order::Ascending => one.0.cmp(&other.0),
                Order::Descending => other.0.cmp(&one.0),
            });
            let limit = 1 + random.below(100);
            expected.truncate(limit as usize);

            let all = Selector::new(Keys::Range("".into(), None));
            let selector = Selector { sort_by: SortKey::Value, order, limit: Some(limit), ..all };
            let found = keyspace.present().select(&selector, &mut Work::unlimited()).unwrap();
            let keys = Vec::from_iter(found.records.iter().map(|record| record.key()[0]));
            assert_eq!(keys, Vec::from_iter(expected.iter().map(|(_, key)| *key)));
        }
    }
}
