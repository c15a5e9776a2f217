//! The sums of requests by user, address, operation and prefix, for the last minutes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::escape::visible;
use crate::wire::activity::{Activity, ITEMS_MAX, Load, OTHERS, Period, Row, STEP_SECONDS};

/// The complete steps of the recent period.
const RECENT_STEPS: u64 = 5;
/// The long period consists of complete minutes, and the current one.
const MINUTE_STEPS: u64 = 60 / STEP_SECONDS;
const LONG_MINUTES: u64 = 5;

/// A prefix ends with the second slash, not counting one at the start, or at this length.
const PREFIX_BYTES_MAX: usize = 64;

/// The size of a table at which new rows lose their prefix, then their address, and then all else.
const ROWS_MAX: [usize; 3] = [512, 768, 1024];

/// What the requests of a row have in common. `None` stands for several values.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowKey {
    pub(super) operation: Option<&'static str>,
    pub(super) address: Option<Option<IpAddr>>,
    pub(super) user: Option<Arc<str>>,
    pub(super) prefix: Option<Bytes>,
}

/// Each row has its load and its last port.
#[derive(Debug, Default)]
struct Table(BTreeMap<RowKey, (Load, u16)>);

/// Invariant: a step is added to its minute when it ends.
#[derive(Debug, Default)]
pub(super) struct Tables {
    /// The number of the current step since the start of the server.
    step: u64,
    current: Table,
    /// Earlier steps and minutes with their numbers, oldest first.
    steps: VecDeque<(u64, Table)>,
    minutes: VecDeque<(u64, Table)>,
    totals: VecDeque<(u64, Load)>,
}

/// The part of a key by which requests are summed up. A key without a slash is cut after its first
/// word.
pub(super) fn prefix_of(key: &[u8]) -> &[u8] {
    let key = key.get(..PREFIX_BYTES_MAX).unwrap_or(key);
    let slashes = key.iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    let ends_word = |byte: &u8| byte.is_ascii() && !byte.is_ascii_alphabetic();
    let word = || key.iter().skip(1).position(ends_word).map_or(key.len(), |at| at + 1);
    let end = slashes.take(2).last().map_or_else(word, |(at, _)| at + 1);
    key.get(..end).unwrap_or(key)
}

impl Table {
    fn add(&mut self, mut key: RowKey, (load, port): (Load, u16), rows_max: [usize; 3]) {
        for (stage, rows_max) in rows_max.into_iter().enumerate() {
            if self.0.len() < rows_max || self.0.contains_key(&key) {
                break;
            }
            match stage {
                0 => key.prefix = None,
                1 => key.address = None,
                _ => key = RowKey::default(),
            }
        }
        let row = self.0.entry(key).or_default();
        row.0.add(load);
        row.1 = port;
    }

    /// Adds the heaviest rows first, so that those keep their details.
    fn merge(&mut self, other: &Table, rows_max: [usize; 3]) {
        let mut rows = Vec::from_iter(&other.0);
        rows.sort_by_key(|(_, (load, _))| Reverse(load.weight()));
        rows.into_iter().for_each(|(key, row)| self.add(key.clone(), *row, rows_max));
    }

    fn total(&self) -> Load {
        let mut total = Load::default();
        self.0.values().for_each(|(load, _)| total.add(*load));
        total
    }
}

impl Tables {
    pub(super) fn add(&mut self, now: Duration, key: RowKey, row: (Load, u16)) {
        self.advance(now);
        self.current.add(key, row, ROWS_MAX);
    }

    fn advance(&mut self, now: Duration) {
        let step = now.as_secs() / STEP_SECONDS;
        if step <= self.step {
            return;
        }
        let number = std::mem::replace(&mut self.step, step);
        let ended = std::mem::take(&mut self.current);
        if self.minutes.back().is_none_or(|(minute, _)| *minute != number / MINUTE_STEPS) {
            self.minutes.push_back((number / MINUTE_STEPS, Table::default()));
        }
        self.minutes.back_mut().into_iter().for_each(|(_, minute)| minute.merge(&ended, ROWS_MAX));
        self.totals.push_back((number, ended.total()));
        self.steps.push_back((number, ended));
        self.steps.retain(|(number, _)| number + RECENT_STEPS >= step);
        self.minutes.retain(|(minute, _)| minute + LONG_MINUTES >= step / MINUTE_STEPS);
        self.totals.retain(|(number, _)| number + LONG_MINUTES * MINUTE_STEPS >= step);
    }

    /// Fills in the periods and the history.
    pub(super) fn report(&mut self, now: Duration, report: &mut Activity) {
        self.advance(now);
        let first_minute = (self.step / MINUTE_STEPS).saturating_sub(LONG_MINUTES);
        report.recent = self.period(&self.steps, self.step.saturating_sub(RECENT_STEPS), now);
        report.long = self.period(&self.minutes, first_minute * MINUTE_STEPS, now);
        let totals = BTreeMap::from_iter(self.totals.iter().copied());
        let steps = self.step.saturating_sub(LONG_MINUTES * MINUTE_STEPS)..self.step;
        report.history = steps.map(|it| totals.get(&it).copied().unwrap_or_default()).collect();
    }

    fn period(&self, earlier: &VecDeque<(u64, Table)>, first_step: u64, now: Duration) -> Period {
        let (mut all, mut shown) = (Table::default(), Table::default());
        let tables = earlier.iter().map(|(_, table)| table).chain([&self.current]);
        for (key, row) in tables.flat_map(|table| &table.0) {
            all.add(key.clone(), *row, [usize::MAX; 3]);
        }
        shown.merge(&all, [ITEMS_MAX * 3 / 4, ITEMS_MAX * 7 / 8, ITEMS_MAX - 1]);
        let length = now.saturating_sub(Duration::from_secs(first_step * STEP_SECONDS));
        let rows = shown.0.into_iter().map(row).collect();
        Period { length_ms: length.as_millis() as u64, rows }
    }
}

fn row((key, (load, port)): (RowKey, (Load, u16))) -> Row {
    let or_others = |text: Option<String>| text.unwrap_or_else(|| OTHERS.to_owned());
    Row {
        user: or_others(key.user.map(|user| visible(user.as_bytes()))),
        address: or_others(key.address.map(|it| it.map(|ip| ip.to_string()).unwrap_or_default())),
        port: if key.address.is_some() { port } else { 0 },
        operation: or_others(key.operation.map(String::from)),
        prefix: or_others(key.prefix.map(|prefix| visible(&prefix))),
        load,
    }
}
