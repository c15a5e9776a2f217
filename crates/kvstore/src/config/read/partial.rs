//! Reads a file that has only some settings, which a program adds to a generated configuration.

use std::path::{Path, PathBuf};

use super::{File, ROOT_KEYS, TABLES, Table, parse, tls};
use crate::config::{ConfigError, ConfigLocation, read_text};

/// One key of a file. Its value is checked when the whole configuration is read.
#[derive(Debug)]
pub struct Entry {
    /// Its table. It is empty for `cluster`, `server` and `tls`, whose contents are not read.
    pub table: &'static str,
    /// Its name in that table.
    pub key: &'static str,
    /// Its value, in TOML.
    pub value: String,
    /// For the audit log: the path from the working directory, in which `{id}` is not expanded.
    pub path: Option<PathBuf>,
    /// Where it is.
    pub place: ConfigLocation,
}

/// The tables that occur once and have no inner tables, each with its keys.
pub fn plain_tables() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    TABLES.into_iter().filter(|(name, _)| *name != "[server]")
}

/// Lists the keys of the file at `path`.
///
/// # Errors
/// The file is unreadable, is not TOML, or has an unknown key.
pub fn read_entries(path: &Path) -> Result<Vec<Entry>, ConfigError> {
    let text = read_text(path)?;
    let file = File { path, text: &text, is_generated: false };
    let document = parse(file)?;
    let root = Table::new(file, "the file", document.get_ref(), &ROOT_KEYS)?;
    let entry = |from: &Table<'_>, table, key| {
        let value = text.get(from.entries.get(key)?.1.span())?.to_owned();
        Some(Entry { table, key, value, path: None, place: from.place(key) })
    };
    let others = ["cluster", "server", "tls"].into_iter();
    let mut entries = Vec::from_iter(others.filter_map(|key| entry(&root, "", key)));
    for (name, keys) in plain_tables() {
        let table = root.table(name, keys)?;
        for mut entry in keys.iter().filter_map(|key| entry(&table, name, key)) {
            let has_value = |(_, value): &(_, &super::Value<'_>)| {
                let items = value.get_ref().as_array().map(|it| &it[..]).unwrap_or_default();
                !items.iter().chain([*value]).any(|it| it.get_ref().is_table())
            };
            // The text of a table is only its header.
            if !table.entries.get(entry.key).is_some_and(has_value) {
                let problem = format!("\"{}\" in {name} cannot be a table", entry.key);
                return Err(table.error(entry.key, problem, "write it as KEY = VALUE"));
            }
            if (name, entry.key) == ("audit", "file") {
                entry.path = tls::path(&table, entry.key)?.map(|it| it.path("{id}"));
            }
            entries.push(entry);
        }
    }
    Ok(entries)
}
