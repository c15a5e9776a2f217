//! Reads the JSON documents that etcd and Consul export. A document may have any size, so
//! `serde_json` parses it as a stream, and memory holds one entry at a time.
//!
//! A conversion with `jq` cannot replace this module. `jq` replaces bytes that are not UTF-8, and
//! would merge different binary keys.

mod consul;
mod etcd;
mod input;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::error::Category;

use super::format::Format;
use super::record::{Record, Rules};
use crate::output::visible;
use crate::text_lines::TextLines;
use consul::Consul;
use etcd::Etcd;
use input::{Input, Progress};

/// How much of a parser's message is shown. It may quote a whole value.
const MESSAGE_CHARS_MAX: usize = 200;

/// Why a document cannot be imported.
#[derive(Debug)]
pub(super) enum DocumentError {
    /// The input failed.
    Io(io::Error),
    /// The position, if the problem has one, and the problem with its hint.
    Invalid(Option<String>, String),
}

/// What is known after the last document.
#[derive(Debug)]
pub(super) struct Summary {
    /// The number of entries, including those before the first one to import.
    pub(super) entries: u64,
    pub(super) warnings: Vec<String>,
}

/// Passes one record for each entry to `emit`, starting with the first one to import.
pub(super) fn read(
    text: TextLines<impl Read>,
    format: Format,
    rules: &Rules,
    emit: &mut dyn FnMut(Record),
) -> Result<Summary, DocumentError> {
    let progress = Progress::default();
    let input = Input::new(text, &progress);
    let entries =
        Entries { rules, emit, progress: &progress, count: 0, is_open: false, problem: None };
    match format {
        Format::Consul => read_all(input, Consul::new(entries)),
        Format::Etcd | Format::JsonLines => read_all(input, Etcd::new(entries)),
    }
}

fn read_all<'a, D: Dialect<'a>>(
    input: impl Read,
    mut dialect: D,
) -> Result<Summary, DocumentError> {
    let mut json = serde_json::Deserializer::from_reader(input);
    loop {
        dialect.entries().progress.expect_document();
        // `end` fails, and consumes nothing, if another document follows.
        let result = match json.end() {
            Ok(()) => break,
            Err(error) if error.is_io() => Err(error),
            Err(_) => dialect.read_document(&mut json),
        };
        result.map_err(|error| dialect.entries().explain(error, D::HINT))?;
    }
    let entries = dialect.entries().count;
    let warnings = dialect.finish().map_err(|why| DocumentError::Invalid(None, why))?;
    Ok(Summary { entries, warnings })
}

/// The part of the parser that differs between etcd and Consul.
trait Dialect<'a> {
    /// The fields of one key.
    type Entry: DeserializeOwned;
    /// The advice for valid JSON that has the wrong structure.
    const HINT: &'static str;

    fn entries(&mut self) -> &mut Entries<'a>;

    fn read_document<'de, D: Deserializer<'de>>(&mut self, json: D) -> Result<(), D::Error>;

    /// Emits the record of the current entry, or says what is wrong with it.
    fn accept(&mut self, entry: Self::Entry) -> Result<(), String>;

    /// Returns the warnings about the whole input, or the reason to reject it.
    fn finish(self) -> Result<Vec<String>, String>;
}

/// Numbers the entries of all documents, and receives their records.
struct Entries<'a> {
    rules: &'a Rules,
    emit: &'a mut dyn FnMut(Record),
    progress: &'a Progress,
    /// The number of the current entry, or of the last one.
    count: u64,
    /// Whether the parser is inside an entry.
    is_open: bool,
    /// The cause of the error, if this module has raised it and not the parser.
    problem: Option<String>,
}

impl Entries<'_> {
    /// Whether the current entry precedes the first one to import.
    fn is_skipped(&self) -> bool {
        self.count < self.rules.from_line
    }

    /// Stops the parser, which adds its position to the error.
    fn reject<E: de::Error>(&mut self, why: impl Into<String>) -> E {
        self.problem = Some(why.into());
        E::custom("rejected")
    }

    fn explain(&mut self, error: serde_json::Error, hint: &str) -> DocumentError {
        let (line, column) = (error.line(), error.column());
        let message = error.to_string();
        let message = message.trim_end_matches(&format!(" at line {line} column {column}"));
        // The list of known fields would mix the spellings of different sources.
        let message = message.rsplit_once(", expected one of `").map_or(message, |it| it.0);
        let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
        let why = match (self.problem.take(), error.classify()) {
            (Some(problem), _) => problem,
            (None, Category::Io) if self.progress.is_too_long() => message,
            (None, Category::Io) => return DocumentError::Io(error.into()),
            (None, Category::Eof) => "incomplete JSON: the input is truncated\nhint: export the \
                keys again, and check the exit code of the export"
                .to_owned(),
            (None, Category::Syntax) if message == "invalid unicode code point" => {
                "a string is not valid Unicode\nhint: save the file as UTF-8".to_owned()
            }
            (None, Category::Syntax) => format!("invalid JSON: {message}\nhint: {hint}"),
            (None, Category::Data) => format!("{}\nhint: {hint}", visible(message.as_bytes())),
        };
        let entry = match (self.count, self.is_open) {
            (0, _) => None,
            (number, true) => Some(format!("entry {number}")),
            (number, false) => Some(format!("after entry {number}")),
        };
        // The parser has no position for some errors of its input.
        let place = (line > 0).then(|| format!("line {line}, column {column}"));
        let position = match (place, entry) {
            (Some(place), Some(entry)) => Some(format!("{place} ({entry})")),
            (place, entry) => place.or(entry),
        };
        DocumentError::Invalid(position, why)
    }
}

/// Parses an array of entries without collecting them.
struct EntryList<'d, D>(&'d mut D);

impl<'de, 'a, D: Dialect<'a>> DeserializeSeed<'de> for EntryList<'_, D> {
    type Value = ();

    fn deserialize<J: Deserializer<'de>>(self, json: J) -> Result<(), J::Error> {
        json.deserialize_any(self)
    }
}

impl<'de, 'a, D: Dialect<'a>> Visitor<'de> for EntryList<'_, D> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of keys")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut list: S) -> Result<(), S::Error> {
        while list.next_element_seed(OneEntry(self.0))?.is_some() {}
        Ok(())
    }
}

/// Parses and accepts one entry.
struct OneEntry<'d, D>(&'d mut D);

impl<'de, 'a, D: Dialect<'a>> DeserializeSeed<'de> for OneEntry<'_, D> {
    type Value = ();

    fn deserialize<J: Deserializer<'de>>(self, json: J) -> Result<(), J::Error> {
        let entries = self.0.entries();
        entries.count += 1;
        entries.is_open = true;
        json.deserialize_map(self)
    }
}

impl<'de, 'a, D: Dialect<'a>> Visitor<'de> for OneEntry<'_, D> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with a key and a value")
    }

    fn visit_map<M: MapAccess<'de>>(self, fields: M) -> Result<(), M::Error> {
        let entry = D::Entry::deserialize(MapAccessDeserializer::new(fields))?;
        self.0.accept(entry).map_err(|why| self.0.entries().reject::<M::Error>(why))?;
        let entries = self.0.entries();
        entries.is_open = false;
        entries.progress.end_entry();
        Ok(())
    }
}

/// A 64-bit integer, signed or not. etcd's gateway writes it as a string, and jq may round it to a
/// floating-point number.
#[derive(Clone, Copy, Default)]
struct Integer(i128);

impl<'de> Deserialize<'de> for Integer {
    fn deserialize<J: Deserializer<'de>>(json: J) -> Result<Integer, J::Error> {
        json.deserialize_any(Integer::default())
    }
}

impl Visitor<'_> for Integer {
    type Value = Integer;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an integer")
    }

    fn visit_unit<E>(self) -> Result<Integer, E> {
        Ok(Integer(0))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Integer, E> {
        Ok(Integer(number.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Integer, E> {
        Ok(Integer(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Integer, E> {
        Ok(Integer(number as i128))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Integer, E> {
        let invalid = |_| E::invalid_value(de::Unexpected::Str(text), &self);
        text.parse().map(Integer).map_err(invalid)
    }
}

/// Decodes the field `name`. A field that is missing or null is empty.
fn from_base64(name: &str, text: Option<&str>) -> Result<Bytes, String> {
    STANDARD.decode(text.unwrap_or_default()).map(Bytes::from).map_err(|_| {
        format!("`{name}` is not valid base64\nhint: import the export without decoding it first")
    })
}
