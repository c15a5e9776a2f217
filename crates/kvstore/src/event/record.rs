//! A log record. Every event becomes one before it is printed or sent to a subscriber.

use std::fmt;
use std::time::SystemTime;

use super::field::Field;
use crate::clock;

/// The longest message, text field or group. Peers and clients supply parts of them.
const TEXT_BYTES_MAX: usize = 4096;

/// How much attention a record needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Level {
    /// Normal operation.
    Info,
    /// The server continues, but an operator should look at the cause.
    Warn,
    /// Data is corrupt, or the server cannot do its work.
    Error,
}

impl Level {
    /// The name in lower case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Level::Info => "info",
            Level::Warn => "warn",
            Level::Error => "error",
        }
    }
}

/// One line of a server's log. `docs/reference/EVENTS.md` lists the events.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Record {
    /// When the record was logged.
    pub time: SystemTime,
    /// How much attention it needs.
    pub level: Level,
    /// The ID of the server that logged it.
    pub server: String,
    /// The name of the event. Programs match on it, so it never changes.
    pub name: &'static str,
    /// The details for programs.
    pub fields: Vec<(&'static str, Field)>,
    /// The text for people. It can contain control characters, which the formats escape.
    pub message: String,
    /// One or two words that precede the message in the `story` field.
    pub(crate) label: &'static str,
    /// Distinguishes the causes of the event `warning`.
    pub(crate) kind: Option<&'static str>,
    /// `None` if every record of this event is logged.
    pub(crate) group: Option<String>,
    /// How many records of the group are logged before the logger starts to count them.
    pub(crate) burst: u32,
}

impl Record {
    /// Returns a record without fields. The logger sets the time and the server.
    #[must_use]
    pub fn new(level: Level, name: &'static str, message: impl Into<String>) -> Record {
        Record {
            time: SystemTime::UNIX_EPOCH,
            level,
            server: String::new(),
            name,
            fields: Vec::new(),
            message: message.into(),
            label: name,
            kind: None,
            group: None,
            burst: 1,
        }
    }

    /// Returns a record of the event `warning`. Programs match on `kind`, so it never changes.
    #[must_use]
    pub fn warning(kind: &'static str, text: &str) -> Record {
        // Event `warning`: A condition needs an operator's attention. The next table lists the
        // kinds.
        let record = Record::new(Level::Warn, "warning", text).field("text", text);
        Record { kind: Some(kind), ..record.field("kind", kind).group(text) }
    }

    /// Returns the warning that takes the place of `count` records for a reader that is too slow.
    #[must_use]
    pub fn dropped(server: &str, count: u64) -> Record {
        let text =
            format!("{count} event lines were dropped because the output was not read fast enough");
        // Warning `events-dropped`: The reader of the log was too slow. The field `dropped` counts
        // the lost lines.
        let record = Record::warning("events-dropped", &text).field("dropped", count);
        Record { time: clock::now(), server: server.to_owned(), ..record }
    }

    /// Adds a field.
    #[must_use]
    pub fn field(mut self, name: &'static str, value: impl Into<Field>) -> Record {
        self.fields.push((name, value.into()));
        self
    }

    /// Makes the logger summarize the records that have this record's name and this group.
    #[must_use]
    pub fn group(mut self, group: impl Into<String>) -> Record {
        self.group = Some(group.into());
        self
    }

    /// Sets the message and its label.
    pub(crate) fn line(mut self, label: &'static str, message: impl fmt::Display) -> Record {
        (self.label, self.message) = (label, message.to_string());
        self
    }

    /// The label in a column, and the message.
    pub(crate) fn story(&self) -> String {
        format!("{:<11} {}", self.label, self.message)
    }

    /// Limits the memory that the record uses in queues and summaries.
    pub(crate) fn truncate(&mut self) {
        let fields = self.fields.iter_mut().filter_map(|(_, field)| match field {
            Field::Text(text) => Some(text),
            _ => None,
        });
        for text in fields.chain([&mut self.message]).chain(&mut self.group) {
            if text.len() > TEXT_BYTES_MAX {
                text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
                text.push_str("...");
                text.shrink_to_fit();
            }
        }
    }
}
