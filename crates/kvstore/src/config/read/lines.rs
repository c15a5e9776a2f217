//! Finds the line on which each key is set.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

use super::File;

/// The lines of a valid file, by the names that `Config::settings` uses.
pub(super) fn of(file: File<'_>, root: &DeTable<'_>) -> BTreeMap<String, u64> {
    let mut lines = BTreeMap::new();
    add(file, "", root, &mut lines);
    lines
}

fn add(file: File<'_>, prefix: &str, table: &DeTable<'_>, lines: &mut BTreeMap<String, u64>) {
    for (key, value) in table.iter() {
        let name = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => add(file, &format!("{name}."), inner, lines),
            DeValue::Array(servers) if name == "server" => {
                for server in servers.iter().filter_map(|server| server.get_ref().as_table()) {
                    let id = server.get("id").and_then(|id| id.get_ref().as_str());
                    add(file, &format!("server.{}.", id.unwrap_or_default()), server, lines);
                }
            }
            _ => lines.extend(file.place(Some(key.span())).line.map(|line| (name, line))),
        }
    }
}
