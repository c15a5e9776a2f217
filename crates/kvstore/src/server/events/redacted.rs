//! Keeps a server's recent events for a support bundle, which leaves the operator's hands. An event
//! keeps its texts only if it is listed here, so that a new event cannot leak a key or a user name.

use std::collections::VecDeque;

use super::description::EVENT_NAMES;
use crate::event::field::Field;
use crate::event::record::Record;
use crate::wire::diagnostics::EVENTS_MAX;
use crate::wire::server_report::EVENT_BYTES_MAX;

/// The prefixes of the other events, and of the kinds of warnings, whose texts are about servers,
/// addresses and files.
const PUBLIC_PREFIXES: [&str; 12] = [
    "disk-",
    "link-",
    "peer-",
    "follower-",
    "quota-",
    "certificate-",
    "other-",
    "config-",
    "connection-",
    "resource-",
    "state-",
    "unsafe-",
];

/// The text fields whose values are fixed words.
const PUBLIC_FIELDS: [&str; 4] = ["kind", "type", "cause", "operation"];

/// The JSON lines of at most [`EVENTS_MAX`] events, oldest first.
#[derive(Debug, Default)]
pub(super) struct RedactedEvents(VecDeque<String>);

impl RedactedEvents {
    pub(super) fn add(&mut self, record: &Record) {
        let json = Some(record).filter(|it| is_public(it)).map(Record::to_json);
        let json = json.filter(|json| json.len() <= EVENT_BYTES_MAX);
        if self.0.len() == EVENTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(json.unwrap_or_else(|| without_texts(record.clone()).to_json()));
    }

    pub(super) fn to_vec(&self) -> Vec<String> {
        self.0.iter().cloned().collect()
    }
}

fn is_public(record: &Record) -> bool {
    let subject = record.kind.unwrap_or(record.name);
    record.kind.is_none() && EVENT_NAMES.contains(&subject)
        || PUBLIC_PREFIXES.iter().any(|prefix| subject.starts_with(prefix))
}

fn without_texts(mut record: Record) -> Record {
    record
        .fields
        .retain(|(name, it)| !matches!(it, Field::Text(_)) || PUBLIC_FIELDS.contains(name));
    "(text omitted)".clone_into(&mut record.message);
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::record::Level;

    #[test]
    fn only_listed_events_keep_their_texts_and_the_oldest_are_dropped() {
        let mut events = RedactedEvents::default();
        let unlisted = Record::new(Level::Warn, "new", "secret").field("keys", "secret");
        (0..EVENTS_MAX).for_each(|_| events.add(&unlisted.clone().field("bytes", 7_u64)));
        events.add(&Record::warning("value-damaged", "secret"));
        events.add(&Record::warning("disk-space", "public"));
        let (count, text) = (events.to_vec().len(), events.to_vec().concat());
        assert_eq!(count, EVENTS_MAX);
        assert!(!text.contains("secret"), "{text}");
        assert!(["\"bytes\":7", "value-damaged", "public"].iter().all(|it| text.contains(it)));
    }
}
