//! Where the parts of a server report what happens.

use raft::node::Event::{DiskRecovered, DiskSlow};

use super::{Event, EventSink, Logger, Record};

/// The logger of a server, and the callback of the program that runs it. Clones share both.
#[derive(Clone)]
pub(in crate::server) struct EventLog {
    sink: EventSink,
    logger: Logger,
}

impl EventLog {
    pub(in crate::server) fn new(sink: EventSink, logger: Logger) -> EventLog {
        EventLog { sink, logger }
    }

    /// Logs an event that has a variant of [`Event`].
    pub(in crate::server) fn emit(&self, event: &Event) {
        // These two follow every write that crosses the election timeout. `meter/latency.rs` logs
        // the state of the disk under their names.
        if !matches!(event, Event::Raft { event: DiskSlow { .. } | DiskRecovered { .. }, .. }) {
            self.log(event.record());
        }
        (self.sink)(event);
    }

    /// Logs the event `warning`. Programs match on `kind`, so it never changes.
    pub(in crate::server) fn warn(&self, kind: &'static str, text: String) {
        self.log(Record::warning(kind, &text));
        (self.sink)(&Event::Warning { text });
    }

    /// Logs any other event.
    pub(in crate::server) fn log(&self, record: Record) {
        self.logger.log(record);
    }

    pub(in crate::server) fn logger(&self) -> &Logger {
        &self.logger
    }
}
