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
