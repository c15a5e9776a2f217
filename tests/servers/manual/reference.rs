//! Compares the manual's reference tables with the code.

use std::path::Path;

use kvstore::config::{self, Config};
use kvstore::server::EVENT_NAMES;
use kvstore::store::{self, StoreLimits};
use kvstore::wire::handshake;

use tidy::Page;

/// The cells of every table row.
fn rows(page: &Page) -> Vec<Vec<&str>> {
    let rows = page.prose().into_iter().filter(|line| line.starts_with("| "));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

fn configurations(page: &Page) -> Vec<Config> {
    let blocks = page.blocks().into_iter().filter(|block| block.language == "toml");
    blocks.map(|block| Config::parse(Path::new(&page.path), &block.text).unwrap()).collect()
}

/// The event names and warning kinds that the code under `path` passes as literals.
fn logged_names(path: &Path) -> Vec<String> {
    if let Ok(entries) = std::fs::read_dir(path) {
        return entries.flat_map(|entry| logged_names(&entry.unwrap().path())).collect();
    }
    let text = std::fs::read_to_string(path).unwrap();
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code: String = product.split_whitespace().collect();
    let calls = [".warn(", ".warn_of_start(", "Record::warning(", "::Info,", "::Warn,", "::Error,"];
    let arguments = calls.iter().flat_map(|call| code.split(call).skip(1));
    arguments.filter_map(|it| Some(it.strip_prefix('"')?.split_once('"')?.0.to_owned())).collect()
}

#[test]
fn every_event_has_a_table_row() {
    let page = Page::read("docs/reference/EVENTS.md");
    let rows = rows(&page);
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let newer = ["kvstore/src/server", "cli/src/commands"].map(|it| logged_names(&crates.join(it)));
    let newer = newer.concat();
    assert!(["http", "quota-reached"].iter().all(|name| newer.iter().any(|it| it == name)));
    for name in EVENT_NAMES.into_iter().chain(newer.iter().map(String::as_str)) {
        let has_row = rows.iter().any(|row| row[0].split(", ").any(|it| it == format!("`{name}`")));
        assert!(has_row, "{name} is missing");
    }
}

#[test]
fn every_configuration_key_is_described() {
    let page = Page::read("docs/reference/CONFIGURATION.md");
    let rows = rows(&page);
    for key in config::keys() {
        let has_row = rows.iter().any(|row| row[0] == format!("`{key}`"));
        let is_table = ["[", "[tls."].iter().any(|it| page.text.contains(&format!("{it}{key}]")));
        assert!(has_row || is_table, "{key} is missing");
    }
}

#[test]
fn the_documented_defaults_are_the_defaults() {
    let page = Page::read("docs/reference/CONFIGURATION.md");
    let (shown, default) = (configurations(&page).remove(0), Config::default());
    let next_to_page = Path::new("docs/reference").join(default.node.data.directory("s1"));
    assert_eq!(shown.node.data.directory("s1"), next_to_page);
    assert_eq!(shown.node.cluster_exists, default.node.cluster_exists);
    assert_eq!((&shown.cluster, &shown.servers), (&default.cluster, &default.servers));
    assert_eq!((&shown.raft, &shown.wal), (&default.raft, &default.wal));
    assert_eq!((&shown.limits, shown.history), (&default.limits, default.history));

    let example = page.blocks().remove(0).text;
    for (key, value) in example.lines().filter_map(|line| line.split_once(" = ")) {
        let is_row = |row: &&Vec<&str>| row[0] == format!("`{key}`") && row[1] != "required";
        if let Some(row) = rows(&page).iter().find(is_row) {
            assert_eq!(row[1], format!("`{value}`"), "the default of {key}");
        }
    }
}

#[test]
fn the_documented_limits_are_the_limits() {
    let page = Page::read("docs/reference/LIMITS.md");
    let (config, limits) = (Config::default(), StoreLimits::default());
    let command = &config.limits.command;
    for (name, expected) in [
        ("Key size", command.key_bytes_max.into()),
        ("Value size", command.value_bytes_max.into()),
        ("Request size", command.command_bytes_max.into()),
        ("Current data", limits.live_bytes_max_at(store::FeatureLevel::SUPPORTED)),
        ("History size", config.history.bytes_max),
        ("History age", config.history.age_max.as_secs()),
        ("Transaction list length", store::txn::TXN_LIST_MAX as u64),
        ("Compared keys", store::txn::COMPARED_KEYS_MAX),
        ("Leases", store::LEASES_MAX),
        ("Initial servers", config::SERVERS_MAX as u64),
        ("Members", raft::node::Configuration::MEMBERS_MAX.into()),
        ("Cluster name length", handshake::CLUSTER_NAME_BYTES_MAX as u64),
        ("Server ID length", handshake::NODE_ID_BYTES_MAX as u64),
        ("Sessions", limits.sessions.sessions_max),
        ("Session memory", limits.sessions.session_bytes_max),
        ("Writes per session", limits.sessions.session_window_max),
    ] {
        let row = rows(&page).into_iter().find(|row| row[0] == name).expect(name);
        let (number, unit) = row[1].split_once(' ').unwrap_or((row[1], ""));
        let factor: u64 = match unit {
            "KiB" => 1 << 10,
            "MiB" => 1 << 20,
            "GiB" => 1 << 30,
            "days" => 24 * 3600,
            _ => 1,
        };
        assert_eq!(number.replace(',', "").parse::<u64>().unwrap() * factor, expected, "{name}");
    }
}
