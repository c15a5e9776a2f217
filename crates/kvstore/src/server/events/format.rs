//! The two formats of a record, text and JSON. Each is one line, whatever the record contains.
//!
//! This file escapes JSON strings itself, because `serde_json` does not escape all characters that
//! control a terminal or reorder text.

use std::time::Duration;

use crate::clock;
use crate::escape::is_unprintable;
use crate::event::field::Field;
use crate::event::record::Record;

impl Record {
    /// Formats the record for people, without a final newline.
    #[must_use]
    pub fn to_text(&self) -> String {
        let Record { server, name, label, message, .. } = self;
        let (time, level) = (self.timestamp(), self.level.name().to_uppercase());
        // Many messages continue their label, so it is omitted only if the name replaces it.
        let is_redundant = label.replace(' ', "-").eq_ignore_ascii_case(name);
        let subject = self.kind.or((!is_redundant).then_some(label));
        let subject = subject.map(|subject| format!("{subject}: ")).unwrap_or_default();
        escape_controls(&format!("{time} {level:<5} {server} {name:<15} {subject}{message}"))
    }

    /// Formats the record as a JSON object, without a final newline.
    #[must_use]
    pub fn to_json(&self) -> String {
        let common = [
            ("time_ms", Field::from(self.unix_time())),
            ("time", self.timestamp().into()),
            // The event `feature-level` has a field that is named `level`.
            ("severity", self.level.name().into()),
            ("server", self.server.as_str().into()),
            ("event", self.name.into()),
            // Programs print this field on terminals.
            ("story", escape_controls(&self.story()).into()),
        ];
        let member = |(name, value): &(&str, Field)| format!("\"{name}\":{}", json_value(value));
        let members: Vec<String> = common.iter().chain(&self.fields).map(member).collect();
        format!("{{{}}}", members.join(","))
    }

    pub(super) fn unix_time(&self) -> Duration {
        clock::since_epoch(self.time)
    }

    /// The time as in RFC 3339, in UTC and with milliseconds.
    pub(super) fn timestamp(&self) -> String {
        clock::utc_time_with_ms(self.unix_time())
    }
}

pub(super) fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_unprintable(character) {
            true => escaped.extend(character.escape_default()),
            false => escaped.push(character),
        }
    }
    escaped
}

fn json_value(field: &Field) -> String {
    match field {
        Field::Number(number) => number.to_string(),
        Field::Flag(flag) => flag.to_string(),
        Field::Text(text) => json_string(text),
        Field::Servers(ids) => {
            let ids: Vec<String> = ids.iter().map(|id| json_string(id.as_str())).collect();
            format!("[{}]", ids.join(","))
        }
    }
}

pub(super) fn json_string(text: &str) -> String {
    let mut json = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => json.extend(['\\', character]),
            _ if is_unprintable(character) => json += &format!("\\u{:04x}", u32::from(character)),
            _ => json.push(character),
        }
    }
    json + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_one_line() {
        let mut record = Record::warning("join-refused", "\"a\"\n\u{1b}[2J\u{2028}");
        record.time += Duration::from_millis(1_000_000_000_007);
        record.server = "s1".to_owned();
        let text = "2001-09-09T01:46:40.007Z WARN  s1 warning         join-refused: ";
        assert_eq!(record.to_text(), text.to_owned() + r#""a"\n\u{1b}[2J\u{2028}"#);
        let json = [
            r#"{"time_ms":1000000000007,"time":"2001-09-09T01:46:40.007Z","severity":"warn""#,
            r#""server":"s1","event":"warning","story":"warning     \"a\"\\n\\u{1b}[2J\\u{2028}""#,
            r#""text":"\"a\"\u000a\u001b[2J\u2028","kind":"join-refused"}"#,
        ];
        assert_eq!(record.to_json(), json.join(","));
    }
}
