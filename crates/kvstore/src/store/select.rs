//! Range queries with filters, sorting, a limit and a total count.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use super::reading::{ReadError, Reading, Work};
use super::record::Record;
use super::{Keys, Order};

/// A query. Its parts apply in the order of the fields.
#[derive(Clone, Debug)]
pub struct Selector {
    /// The keys.
    pub keys: Keys,
    /// Considers only this many of the lowest keys.
    pub candidates_max: Option<u64>,
    /// The create revisions that are selected.
    pub create_revisions: RangeInclusive<u64>,
    /// The mod revisions that are selected.
    pub mod_revisions: RangeInclusive<u64>,
    /// What the entries are sorted by. Equal entries stay in ascending order of their keys.
    pub sort_by: SortKey,
    /// The direction of the sort.
    pub order: Order,
    /// The maximum number of entries.
    pub limit: Option<u64>,
}

/// What entries are sorted by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortKey {
    /// The key.
    Key,
    /// The version.
    Version,
    /// The create revision.
    CreateRevision,
    /// The mod revision.
    ModRevision,
    /// The value.
    Value,
}

/// The result of a query.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The selected records, whose values may have to be loaded.
    pub records: Vec<Record>,
    /// Whether the limit has cut off entries.
    pub has_more: bool,
    /// The number of all keys in the range, regardless of filters and limits.
    pub count: u64,
}

impl Selector {
    /// Selects all of `keys`, in ascending order.
    #[must_use]
    pub fn new(keys: Keys) -> Selector {
        Selector {
            keys,
            candidates_max: None,
            create_revisions: 0..=u64::MAX,
            mod_revisions: 0..=u64::MAX,
            sort_by: SortKey::Key,
            order: Order::Ascending,
            limit: None,
        }
    }

    fn accepts(&self, record: &Record) -> bool {
        let state = record.state();
        self.create_revisions.contains(&state.create_revision.0)
            && self.mod_revisions.contains(&state.mod_revision.0)
    }

    fn compare(&self, left: &Record, right: &Record) -> Ordering {
        let (left_state, right_state) = (left.state(), right.state());
        let ordering = match self.sort_by {
            SortKey::Key => left.key().cmp(right.key()),
            SortKey::Version => left_state.version.cmp(&right_state.version),
            SortKey::CreateRevision => left_state.create_revision.cmp(&right_state.create_revision),
            SortKey::ModRevision => left_state.mod_revision.cmp(&right_state.mod_revision),
            // `sort_by_value` loads the values instead.
            SortKey::Value => Ordering::Equal,
        };
        if self.order == Order::Descending { ordering.reverse() } else { ordering }
    }
}

impl Reading<'_> {
    /// Runs a query. If it is sorted by key, it stops scanning at the limit.
    ///
    /// # Errors
    /// It takes more than `work`.
    pub fn select(&self, selector: &Selector, work: &mut Work) -> Result<Selection, ReadError> {
        let limit = selector.limit.unwrap_or(u64::MAX);
        let is_presorted = selector.sort_by == SortKey::Key && selector.candidates_max.is_none();
        let order = if is_presorted { selector.order } else { Order::Ascending };
        let (mut selected, mut seen, mut saw_all) = (Vec::new(), 0, true);
        for (record, steps) in self.scan(&selector.keys, order) {
            work.spend(steps)?;
            let Some(record) = record else { continue };
            let is_full = is_presorted && selected.len() as u64 > limit;
            if is_full || Some(seen) == selector.candidates_max {
                saw_all = false;
                break;
            }
            seen += 1;
            if selector.accepts(record) {
                selected.push(record);
            }
        }
        let count = if saw_all { seen } else { self.count(&selector.keys, work)? };
        let kept = usize::try_from(limit).unwrap_or(usize::MAX);
        if selector.sort_by == SortKey::Value {
            self.sort_by_value(&mut selected, (selector.order, kept), work)?;
        } else if !is_presorted {
            work.spend(selected.len() as u64)?;
            selected.sort_by(|left, right| selector.compare(left, right));
        }
        let has_more = selected.len() as u64 > limit;
        selected.truncate(kept);
        Ok(Selection { records: selected.into_iter().cloned().collect(), has_more, count })
    }
}
