//! The names and levels of the variants of `Event`, and what their messages have in common.

use std::fmt;

use raft::node::NodeId;

use crate::event::record::{Level, Record};

/// The names of all values of `Event`. The log also has newer events, which are only records.
pub const EVENT_NAMES: [&str; 54] = [
    "admitted",
    "answer",
    "asks",
    "candidate",
    "catches-up",
    "caught-up",
    "damaged",
    "disk-full",
    "disk-has-room",
    "disk-in-time",
    "disk-slow",
    "feature-level",
    "follower",
    "founded",
    "transfer-planned",
    "hands-over",
    "ignored",
    "installed",
    "irreparable",
    "joining",
    "keeps-leading",
    "knocks",
    "lags",
    "leader",
    "leader-gone",
    "listening",
    "members",
    "needs-snapshot",
    "received",
    "receiving",
    "receiving-failed",
    "recovered",
    "refused",
    "reload",
    "relocated",
    "removed",
    "repaired",
    "seeking",
    "sending",
    "sent",
    "snapshot",
    "snapshot-damaged",
    "snapshot-failed",
    "steps-down",
    "stopped",
    "stopping",
    "stuck",
    "torn-tail",
    "truncated",
    "vote",
    "waiting",
    "waits",
    "warning",
    "writes-resumed",
];

/// Starts the record of an event whose name is among [`EVENT_NAMES`].
pub(super) fn event(name: &'static str) -> Record {
    debug_assert!(EVENT_NAMES.contains(&name), "{name} is missing in EVENT_NAMES");
    let level = match name {
        "damaged" | "disk-full" | "irreparable" | "snapshot-damaged" | "snapshot-failed"
        | "stuck" => Level::Error,
        "disk-slow" | "ignored" | "keeps-leading" | "leader-gone" | "receiving-failed"
        | "refused" | "removed" | "torn-tail" | "waits" | "warning" => Level::Warn,
        _ => Level::Info,
    };
    Record::new(level, name, "")
}

/// Names with spaces between them.
pub(super) struct Names<'a>(pub(super) &'a [NodeId]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("no server");
        }
        for (number, id) in self.0.iter().enumerate() {
            write!(f, "{}{id}", if number == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

/// A number of log entries, with the noun in the singular or plural.
pub(super) struct Entries(pub(super) u64);

impl fmt::Display for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, if self.0 == 1 { "entry" } else { "entries" })
    }
}
