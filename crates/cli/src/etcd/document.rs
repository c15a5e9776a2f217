//! Builds the text of a configuration file, and remembers which flag each key came from.

use std::ops::Range;

use serde_json::Value;

/// A configuration in TOML.
#[derive(Debug, Default)]
pub(super) struct Document {
    /// The lines of the text.
    lines: Vec<Line>,
    /// Each key that a flag has set, with its value and the name of the flag.
    origins: Vec<(&'static str, Value, &'static str)>,
}

#[derive(Debug)]
enum Line {
    Header(String),
    /// A key and its value.
    Pair(&'static str, String),
}

/// JSON's scalars and arrays are valid TOML, except that TOML also escapes DEL.
pub(super) fn to_toml(value: &Value) -> String {
    value.to_string().replace('\x7f', "\\u007f")
}

impl Document {
    pub(super) fn text(&self) -> String {
        let text = |line: &Line| match line {
            Line::Header(header) => format!("\n{header}\n"),
            Line::Pair(key, value) => format!("{key} = {value}\n"),
        };
        self.lines.iter().map(text).collect()
    }

    /// Starts a table, such as `[raft]`.
    pub(super) fn table(&mut self, header: &str) {
        self.lines.push(Line::Header(header.to_owned()));
    }

    /// Adds a key to the current table.
    pub(super) fn set(&mut self, key: &'static str, value: impl Into<Value>) {
        self.lines.push(Line::Pair(key, to_toml(&value.into())));
    }

    /// The lines of the key in a table such as `raft`: one, or none at the end of the table.
    fn find(&self, table: &str, key: &str) -> Option<Range<usize>> {
        let header = format!("[{table}]");
        let is_start = |line: &Line| matches!(line, Line::Header(it) if *it == header);
        let start = self.lines.iter().position(is_start)? + 1;
        for (at, line) in self.lines.iter().enumerate().skip(start) {
            match line {
                Line::Header(_) => return Some(at..at),
                Line::Pair(set, _) if *set == key => return Some(at..at + 1),
                Line::Pair(..) => {}
            }
        }
        Some(self.lines.len()..self.lines.len())
    }

    pub(super) fn has(&self, table: &str, key: &str) -> bool {
        self.find(table, key).is_some_and(|lines| !lines.is_empty())
    }

    /// Sets a key of any table to a value in TOML.
    pub(super) fn replace(&mut self, table: &str, key: &'static str, value: String) {
        let line = Line::Pair(key, value);
        match self.find(table, key) {
            Some(lines) => drop(self.lines.splice(lines, [line])),
            None => self.lines.extend([Line::Header(format!("[{table}]")), line]),
        }
    }

    /// Adds a key whose value comes from `flag`. An empty list is omitted.
    pub(super) fn set_from(
        &mut self,
        flag: &'static str,
        key: &'static str,
        value: impl Into<Value>,
    ) {
        let value = value.into();
        if !value.is_null() && !value.as_array().is_some_and(Vec::is_empty) {
            self.set(key, value.clone());
            self.origins.push((key, value, flag));
        }
    }

    /// The flags that have set this key, in any table.
    pub(super) fn flags_of_key(&self, key: &str) -> Vec<&'static str> {
        self.origins.iter().filter(|(set, ..)| *set == key).map(|(.., flag)| *flag).collect()
    }

    /// The flags whose value is this path or address, or a URL with it.
    pub(super) fn flags_of_value(&self, wanted: &str) -> Vec<&'static str> {
        let is_wanted = |text: &str| text == wanted || text.rsplit("://").next() == Some(wanted);
        let found = self.origins.iter().filter(|(key, value, _)| {
            let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            *key != "name" && items.iter().filter_map(Value::as_str).any(is_wanted)
        });
        found.map(|(.., flag)| *flag).collect()
    }
}
