//! An event as programs and people read it: a name with fields, and a line of text.

use std::fmt;
use std::time::Duration;

use raft::node::{Index, NodeId, Term};

/// The names of all events, for the help of `kvctl`, which explains them.
pub const EVENT_NAMES: [&str; 53] = [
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

/// A detail of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// A number.
    Number(u64),
    /// A yes or no.
    Flag(bool),
    /// A text.
    Text(String),
    /// The names of servers.
    Servers(Vec<NodeId>),
}

impl From<u64> for Field {
    fn from(number: u64) -> Self {
        Field::Number(number)
    }
}

impl From<Term> for Field {
    fn from(term: Term) -> Self {
        Field::Number(term.0)
    }
}

impl From<Index> for Field {
    fn from(index: Index) -> Self {
        Field::Number(index.0)
    }
}

/// In milliseconds, as the fields' names say.
impl From<Duration> for Field {
    fn from(time: Duration) -> Self {
        Field::Number(milliseconds(time))
    }
}

impl From<bool> for Field {
    fn from(flag: bool) -> Self {
        Field::Flag(flag)
    }
}

impl From<String> for Field {
    fn from(text: String) -> Self {
        Field::Text(text)
    }
}

impl From<&str> for Field {
    fn from(text: &str) -> Self {
        Field::Text(text.to_owned())
    }
}

impl From<NodeId> for Field {
    fn from(id: NodeId) -> Self {
        Field::Text(id.to_string())
    }
}

impl From<&[NodeId]> for Field {
    fn from(ids: &[NodeId]) -> Self {
        Field::Servers(ids.to_vec())
    }
}

/// What is said of an event.
pub(super) struct Description {
    /// Its name, which programs look for: it never changes.
    pub(super) name: &'static str,
    /// Its details for programs.
    pub(super) fields: Vec<(&'static str, Field)>,
    /// Its line for people: a column of one or two words, then the details.
    pub(super) line: String,
}

/// Describes an event of this name, which must be among [`EVENT_NAMES`].
pub(super) fn event(name: &'static str) -> Description {
    debug_assert!(EVENT_NAMES.contains(&name), "{name} is missing in EVENT_NAMES");
    Description::named(name)
}

impl Description {
    /// Describes an event that is newer than [`EVENT_NAMES`], whose length is part of its type.
    pub(super) fn named(name: &'static str) -> Self {
        Description { name, fields: Vec::new(), line: String::new() }
    }

    pub(super) fn field(mut self, name: &'static str, value: impl Into<Field>) -> Self {
        self.fields.push((name, value.into()));
        self
    }

    /// The line for people. `label` has at most eleven letters.
    pub(super) fn line(mut self, label: &str, text: impl fmt::Display) -> Self {
        self.line = format!("{label:<11} {text}");
        self
    }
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

pub(super) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
