//! Summarizes repeated records. The first record of a group is logged at once and starts an
//! interval. Later ones are counted, and the last of them is logged with that count when the
//! interval ends. The caller supplies the time.
//!
//! A change of state must not be summarized, or the log could end with an outdated state, such as
//! `disk-in-time` on a slow disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::event::record::Record;

const INTERVAL: Duration = Duration::from_secs(10);

/// The most groups of one event, or of one kind of warning. Any host can cause new groups, so this
/// limits both memory and output. Further records share the group `None`.
const GROUPS_MAX: usize = 32;

/// The name of an event, and the kind of a warning.
type Source = (&'static str, Option<&'static str>);

/// The groups that are in an interval.
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<Source, BTreeMap<Option<String>, Interval>>);

#[derive(Debug)]
struct Interval {
    start: Instant,
    /// How many more records are logged at once.
    burst: u32,
    count: u64,
    /// The last of the counted records.
    last: Option<Record>,
}

impl Repeats {
    /// Returns the record if it is to be logged now, and counts it otherwise.
    pub(super) fn admit(&mut self, mut record: Record, now: Instant) -> Option<Record> {
        let Some(group) = record.group.take() else { return Some(record) };
        let groups = self.0.entry((record.name, record.kind)).or_default();
        let group = Some(group);
        let has_room = groups.len() < GROUPS_MAX || groups.contains_key(&group);
        let group = group.filter(|_| has_room);
        let first = Interval { start: now, burst: record.burst, count: 0, last: None };
        let interval = groups.entry(group).or_insert(first);
        if interval.burst > 0 {
            interval.burst -= 1;
            return Some(record);
        }
        interval.count += 1;
        interval.last = Some(record);
        None
    }

    /// Returns the summaries of the intervals that have ended. A group that was repeated starts
    /// another interval, and any other group is forgotten.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Record> {
        let mut summaries = Vec::new();
        for groups in self.0.values_mut() {
            groups.retain(|group, interval| {
                now.duration_since(interval.start) < INTERVAL
                    || interval.summarize(group, now).map(|it| summaries.push(it)).is_some()
            });
        }
        summaries
    }

    /// Ends all intervals, and returns their summaries.
    pub(super) fn take_all(&mut self, now: Instant) -> Vec<Record> {
        let groups = std::mem::take(&mut self.0).into_values().flatten();
        groups.filter_map(|(group, mut interval)| interval.summarize(&group, now)).collect()
    }
}

impl Interval {
    /// Returns the summary, if any record was counted, and starts the next interval.
    fn summarize(&mut self, group: &Option<String>, now: Instant) -> Option<Record> {
        let mut record = self.last.take()?;
        let count = std::mem::take(&mut self.count);
        let length = now.duration_since(std::mem::replace(&mut self.start, now));
        let repeated = match (group, count) {
            (_, 1) => "repeated once".to_owned(),
            (Some(_), _) => format!("repeated {count} times"),
            (None, _) => format!("the last of {count} similar events"),
        };
        record.message += &format!(" ({repeated} in {:.1} s)", length.as_secs_f64());
        Some(record.field("repeated", count).field("interval_ms", length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(records: Vec<Record>) -> Vec<String> {
        records.into_iter().map(|record| record.message).collect()
    }

    #[test]
    fn repetitions_are_counted_per_interval_until_they_stop() {
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        let record = || Record::warning("kind", "text");
        assert_eq!((0..25).filter_map(|_| repeats.admit(record(), start)).count(), 1);
        assert!(repeats.take_due(start + INTERVAL / 2).is_empty());
        let summary = repeats.take_due(start + INTERVAL);
        assert_eq!(messages(summary), ["text (repeated 24 times in 10.0 s)"]);
        assert!(repeats.admit(record(), start + INTERVAL).is_none());
        let summary = repeats.take_due(start + 2 * INTERVAL);
        assert_eq!(messages(summary), ["text (repeated once in 10.0 s)"]);
        assert!(repeats.take_due(start + 3 * INTERVAL).is_empty());
        assert!(repeats.admit(record(), start + 3 * INTERVAL).is_some());
    }

    #[test]
    fn distinct_records_are_bounded_and_hide_no_other_kind() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let flood = (0..10_000).map(|number| Record::warning("flood", &number.to_string()));
        assert_eq!(flood.filter_map(|record| repeats.admit(record, now)).count(), GROUPS_MAX + 1);
        assert!(repeats.admit(Record::warning("other", "text"), now).is_some());
        let summary = messages(repeats.take_all(now));
        assert_eq!(summary, ["9999 (the last of 9967 similar events in 0.0 s)"]);
    }
}
