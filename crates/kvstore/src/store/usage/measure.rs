//! Builds the tree in one pass over the sorted keys. It loads no value, and its memory depends only
//! on the limit of the query.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter::successors;

use bytes::Bytes;

use super::{NAME_BYTES_MAX, RowKind, Usage, UsageQuery, UsageReport, UsageRow};
use crate::store::{KeyRange, Order, Record, View};

#[derive(Clone, Copy)]
struct Node<'a> {
    depth: u32,
    kind: RowKind,
    name: &'a [u8],
    usage: Usage,
}

/// The size of a node. Its depth and its name decide a tie.
type Rank<'a> = (u64, Reverse<(u32, &'a [u8])>);

/// The largest nodes so far. A prefix outranks its parts, so they always form a tree.
struct Largest<'a> {
    ranked: BTreeMap<Rank<'a>, Node<'a>>,
    limit: usize,
}

impl View {
    /// Takes time in proportion to the versions under the prefix. `query` must be valid. Once
    /// `is_wanted` returns false, it stops with an incomplete result.
    #[doc(hidden)]
    pub fn usage(&self, query: &UsageQuery, is_wanted: impl Fn() -> bool) -> UsageReport {
        let mut largest = Largest { ranked: BTreeMap::new(), limit: query.limit as usize };
        // The prefixes of the previous key, from the shortest to the longest.
        let (mut total, mut open) = (Usage::default(), Vec::<Node<'_>>::new());
        let range = KeyRange::prefix(query.prefix.clone());
        let keys = self.keyspace.newest_versions(&range, Order::Ascending);
        for newest in keys.take_while(|_| is_wanted()) {
            let (key, usage) = (newest.key(), self.usage_of(newest));
            while let Some(ended) = open.pop_if(|node| !key.starts_with(node.name)) {
                largest.offer(ended);
            }
            while open.len() < query.depth as usize {
                let depth = open.len() as u32 + 1;
                let parent_bytes = open.last().map_or(query.prefix.len(), |node| node.name.len());
                let Some(name) = next_prefix(key, parent_bytes, &query.delimiter) else {
                    largest.offer(Node { depth, kind: RowKind::Key, name: key, usage });
                    break;
                };
                open.push(Node { depth, kind: RowKind::Prefix, name, usage: Usage::default() });
            }
            total.add(usage);
            open.iter_mut().for_each(|node| node.usage.add(usage));
        }
        open.into_iter().for_each(|node| largest.offer(node));
        let mut nodes = Vec::from_iter(largest.ranked.into_values());
        nodes.sort_by_key(|node| (node.name, node.depth));
        let root = Node { depth: 0, kind: RowKind::Prefix, name: &query.prefix, usage: total };
        let mut rows = Vec::new();
        add_rows(root, &nodes, &mut rows);
        UsageReport { revision: self.keyspace.revision(), rows }
    }

    fn usage_of(&self, newest: &Record) -> Usage {
        let history = self.keyspace.history();
        let earlier = successors(Some(newest), |version| history?.version_before(version)).skip(1);
        Usage {
            keys: newest.live().is_some().into(),
            live_bytes: newest.live().map_or(0, Record::live_bytes),
            history_bytes: earlier.filter_map(Record::live).map(Record::live_bytes).sum(),
        }
    }
}

/// The key through its next delimiter. A delimiter that directly follows the parent, such as the
/// first slash of `/registry/pods`, does not make a level of its own.
fn next_prefix<'a>(key: &'a [u8], parent_bytes: usize, delimiter: &[u8]) -> Option<&'a [u8]> {
    let start = parent_bytes + 1;
    let at = key.get(start..)?.windows(delimiter.len()).position(|window| window == delimiter)?;
    key.get(..start + at + delimiter.len())
}

/// `below` are the nodes under `node`, sorted by name.
fn add_rows(node: Node<'_>, below: &[Node<'_>], rows: &mut Vec<UsageRow>) {
    rows.push(node.row());
    let subtrees = below.chunk_by(|_, next| next.depth > node.depth + 1);
    let mut parts = Vec::from_iter(subtrees.filter_map(<[_]>::split_first));
    parts.sort_by_key(|(part, _)| Reverse(part.usage.total_bytes()));
    let mut others = Node { depth: node.depth + 1, kind: RowKind::Others, ..node };
    for (part, below) in parts {
        add_rows(*part, below, rows);
        others.usage.subtract(part.usage);
    }
    if !below.is_empty() && others.usage.total_bytes() > 0 {
        rows.push(others.row());
    }
}

impl<'a> Largest<'a> {
    fn offer(&mut self, node: Node<'a>) {
        let rank = (node.usage.total_bytes(), Reverse((node.depth, node.name)));
        let is_full = self.ranked.len() >= self.limit;
        let is_smallest = || self.ranked.first_key_value().is_some_and(|(least, _)| rank < *least);
        // A key whose deletion is compacted has no size.
        if rank.0 == 0 || is_full && is_smallest() {
            return;
        }
        self.ranked.insert(rank, node);
        if is_full {
            self.ranked.pop_first();
        }
    }
}

impl Node<'_> {
    fn row(self) -> UsageRow {
        let Node { depth, kind, name, usage } = self;
        let name = match name.split_at_checked(NAME_BYTES_MAX) {
            Some((start, [_, ..])) => [start, b"..."].concat().into(),
            _ => Bytes::copy_from_slice(name),
        };
        UsageRow { depth, kind, name, usage }
    }
}

impl Usage {
    fn add(&mut self, other: Usage) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
    }

    fn subtract(&mut self, part: Usage) {
        self.keys -= part.keys;
        self.live_bytes -= part.live_bytes;
        self.history_bytes -= part.history_bytes;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::inline::InlineStore;
    use crate::store::command::Command;
    use crate::store::{Action, Condition, FeatureLevel, Operation, Revision, Store, StoreLimits};

    /// Sets each key to a value of this length, or deletes it.
    fn store_of<'a>(writes: impl IntoIterator<Item = (&'a str, Option<usize>)>) -> Store {
        let mut store = Store::new(StoreLimits::default());
        store.apply(1, &Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None)).unwrap();
        for (key, length) in writes {
            let (key, condition) = (key.as_bytes(), Condition::None);
            let value = &vec![0; length.unwrap_or(0)];
            let operation = match length {
                Some(_) => Operation::Set { key, value, condition },
                None => Operation::Delete { key, condition },
            };
            let command = Command { session: None, operation }.to_bytes();
            store.apply(store.applied() + 1, &command).unwrap();
        }
        store
    }

    fn query(prefix: &str, delimiter: &str, depth: u32, limit: u32) -> UsageQuery {
        let [prefix, delimiter] = [prefix, delimiter].map(|it| it.to_owned().into());
        UsageQuery { prefix, delimiter, depth, limit }
    }

    fn lines(store: &Store, query: &UsageQuery) -> Vec<String> {
        let line = |UsageRow { depth, kind, name, usage }| {
            let Usage { keys, live_bytes, history_bytes } = usage;
            format!("{depth} {kind:?} {} {keys} {live_bytes} {history_bytes}", name.escape_ascii())
        };
        store.view().usage(query, || true).rows.into_iter().map(line).collect()
    }

    #[test]
    fn the_largest_parts_come_first_and_a_compaction_removes_the_history() {
        let mut store = store_of([
            ("/r/a/1", Some(94)),
            ("/r/a/1", Some(4)),
            ("/r/b/1", Some(994)),
            ("/r/b/1", None),
            ("/r/c", Some(6)),
            ("z", Some(1)),
        ]);
        let expected = [
            "0 Prefix  3 22 1100",
            "1 Prefix /r/ 2 20 1100",
            "2 Prefix /r/b/ 0 0 1000",
            "2 Prefix /r/a/ 1 10 100",
            "2 Others /r/ 1 10 0",
            "1 Others  1 2 0",
        ];
        assert_eq!(lines(&store, &query("", "/", 2, 3)), expected);

        store.apply(20, &Action::Compact(Revision(7)).to_bytes(None)).unwrap();
        let expected = ["0 Prefix /r/ 2 20 0", "1 Prefix /r/a/ 1 10 0", "1 Key /r/c 1 10 0"];
        assert_eq!(lines(&store, &query("/r/", "/", 1, 9)), expected);
    }

    proptest! {
        #[test]
        fn each_row_has_its_keys_and_the_parts_add_up(
            writes in vec(("[ab/]{1,6}", proptest::option::of(0..50_usize)), 0..60),
            (prefix, delimiter) in ("[a/]{0,1}", "[a/]{1,2}"),
            (depth, limit) in (0..5_u32, 1..20_u32),
        ) {
            let store = store_of(writes.iter().map(|(key, length)| (key.as_str(), *length)));
            let rows = store.view().usage(&query(&prefix, &delimiter, depth, limit), || true).rows;
            let named = rows.iter().filter(|row| row.kind != RowKind::Others);
            prop_assert!(named.count() <= 1 + limit as usize);
            for (at, row) in rows.iter().enumerate().filter(|(_, it)| it.kind == RowKind::Prefix) {
                let written = writes.iter().filter(|it| it.0.as_bytes().starts_with(&row.name));
                let bytes = written.filter_map(|(key, length)| Some(key.len() + (*length)?));
                prop_assert_eq!(row.usage.total_bytes(), bytes.sum::<usize>() as u64);

                let below = rows[at + 1..].iter().take_while(|it| it.depth > row.depth);
                let mut sum = Usage::default();
                for part in below.filter(|it| it.depth == row.depth + 1) {
                    prop_assert!(part.name.starts_with(&row.name));
                    sum.add(part.usage);
                }
                prop_assert!(sum == row.usage || sum == Usage::default());
            }
        }
    }
}
