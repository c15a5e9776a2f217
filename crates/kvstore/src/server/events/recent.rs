//! Keeps a server's recent Raft events for the cluster overview. Any user may see them, so only
//! events that contain no keys, paths or operating system errors are kept.

use std::collections::VecDeque;

use crate::event::field::{Field, milliseconds};
use crate::event::record::Record;
use crate::wire::server_report::{EVENT_BYTES_MAX, EVENTS_MAX, RecentEvent};

/// While more than this many events are frequent ones, the oldest of those is dropped first.
const FREQUENT_RESERVED: usize = EVENTS_MAX / 4;

/// How often an event occurs in a cluster that is overloaded or has no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rate {
    Rare,
    Frequent,
}

/// Returns `None` for an event that is not kept.
fn rate_of(record: &Record) -> Option<Rate> {
    match record.name {
        "vote" | "answer" if record.fields.contains(&("binding", Field::Flag(true))) => {
            Some(Rate::Rare)
        }
        "candidate" | "leader" | "follower" | "leader-gone" | "steps-down" | "hands-over"
        | "keeps-leading" | "writes-resumed" | "installed" | "truncated" | "members"
        | "removed" | "recovered" | "stopping" | "disk-slow" | "disk-in-time" | "link-slow"
        | "link-in-time" => Some(Rate::Rare),
        "asks" | "vote" | "answer" | "waits" | "lags" | "catches-up" | "caught-up"
        | "needs-snapshot" | "sending" | "sent" | "receiving" | "received" | "follower-silent"
        | "follower-back" => Some(Rate::Frequent),
        _ => None,
    }
}

/// At most [`EVENTS_MAX`] events, oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentEvents(VecDeque<(Rate, RecentEvent)>);

impl RecentEvents {
    pub(super) fn add(&mut self, record: &Record) {
        let Some(rate) = rate_of(record) else { return };
        let json = record.to_json();
        if json.len() > EVENT_BYTES_MAX {
            return;
        }
        self.0.push_back((rate, RecentEvent { time_ms: milliseconds(record.unix_time()), json }));
        if self.0.len() > EVENTS_MAX {
            let rates = || self.0.iter().map(|(rate, _)| *rate);
            let frequent = rates().filter(|rate| *rate == Rate::Frequent).count();
            let oldest_frequent = rates().position(|rate| rate == Rate::Frequent);
            self.0.remove(oldest_frequent.filter(|_| frequent > FREQUENT_RESERVED).unwrap_or(0));
        }
    }

    pub(super) fn to_vec(&self) -> Vec<RecentEvent> {
        self.0.iter().map(|(_, event)| event.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::record::Level;

    #[test]
    fn frequent_events_do_not_displace_elections_and_other_events_are_not_kept() {
        let mut recent = RecentEvents::default();
        let mut add_and_count = |name, times| {
            (0..times).for_each(|_| recent.add(&Record::new(Level::Info, name, "")));
            ["leader", "lags"].map(|name| {
                let field = format!("\"event\":\"{name}\"");
                recent.to_vec().iter().filter(|event| event.json.contains(&field)).count()
            })
        };
        assert_eq!(add_and_count("leader", 3), [3, 0]);
        assert_eq!(add_and_count("lags", 200), [3, 61]);
        assert_eq!(add_and_count("listening", 200), [3, 61]);
        assert_eq!(add_and_count("leader", 45), [48, 16]);
        assert_eq!(add_and_count("leader", 200), [64, 0]);
    }
}
