//! Builds the text of a configuration file, and remembers which flag each key came from.

use std::fmt::Write;

use serde_json::Value;

/// A configuration in TOML.
#[derive(Debug, Default)]
pub(super) struct Document {
    text: String,
    /// Each key that a flag has set, with its value and the name of the flag.
    origins: Vec<(&'static str, Value, &'static str)>,
}

impl Document {
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Starts a table, such as `[raft]`.
    pub(super) fn table(&mut self, header: &str) {
        self.text.extend(["\n", header, "\n"]);
    }

    /// Adds a key to the current table.
    pub(super) fn set(&mut self, key: &'static str, value: impl Into<Value>) {
        // JSON's scalars and arrays are valid TOML, except that TOML also escapes DEL.
        let value = value.into().to_string().replace('\x7f', "\\u007f");
        let _ = writeln!(self.text, "{key} = {value}");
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

    /// The flags that an error of the server is about: those whose value it contains, or else those
    /// whose key it quotes.
    pub(super) fn flags_in(&self, error: &str) -> Vec<&'static str> {
        let has_value = |value: &Value| {
            let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
            let texts = items.iter().filter_map(Value::as_str);
            texts.filter_map(|text| text.rsplit("://").next()).any(|text| has_word(error, text))
        };
        let flags = |matches: &dyn Fn(&str, &Value) -> bool| {
            let found = self.origins.iter().filter(|(key, value, _)| matches(key, value));
            let mut flags: Vec<&str> = found.map(|(.., flag)| *flag).collect();
            flags.dedup();
            flags
        };
        let by_value =
            flags(&|key, value| !matches!(key, "id" | "name" | "cluster") && has_value(value));
        match by_value.is_empty() {
            true => flags(&|key, _| error.contains(&format!("\"{key}\""))),
            false => by_value,
        }
    }
}

/// Whether `text` contains `word`, and not only as a part of a longer path or name.
fn has_word(text: &str, word: &str) -> bool {
    let continues = |it: char| it.is_alphanumeric() || matches!(it, '-' | '_' | '.');
    text.match_indices(word).any(|(at, _)| {
        let (before, after) = (text.get(..at), text.get(at + word.len()..));
        let is_inside =
            |it: char| continues(it) || it == '/' && !before.is_some_and(|it| it.ends_with("//"));
        !before.is_some_and(|it| it.ends_with(is_inside))
            && !after.is_some_and(|it| it.starts_with(is_inside))
    })
}
