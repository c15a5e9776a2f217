//! Generates the tables of CONFIGURATION.md and EVENTS.md from comments in the code, and compares
//! LIMITS.md with the code. `operations/metrics.rs` generates the tables of METRICS.md.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kvstore::config::{self, Config, Setting};
use kvstore::store::{self, StoreLimits};
use kvstore::wire::handshake;

use tidy::Page;

/// The cells of every table row.
fn rows(page: &Page) -> Vec<Vec<&str>> {
    let rows = page.prose().into_iter().filter(|line| line.starts_with("| "));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// A comment that starts with a tag, some names in backticks and a colon.
struct Description {
    names: Vec<String>,
    text: String,
    /// The code that follows, up to the next empty line or description, without whitespace.
    code: String,
}

/// The lines of the product in the files whose paths start with one of these, without indentation.
fn source_lines(paths: &[&str]) -> Vec<String> {
    let files = tidy::text_files(&[".rs"]);
    let files = files.iter().filter(|file| paths.iter().any(|it| file.path().starts_with(it)));
    files.flat_map(|file| file.product_lines()).map(|(_, line)| line.trim().to_owned()).collect()
}

fn descriptions(lines: &[String], tag: &str) -> Vec<Description> {
    fn comment(line: &str) -> Option<&str> {
        line.strip_prefix("/// ").or(line.strip_prefix("// "))
    }
    let mut found: Vec<Description> = Vec::new();
    for block in lines.split(String::is_empty) {
        let first = found.len();
        for run in block.chunk_by(|a, b| comment(a).is_some() == comment(b).is_some()) {
            let text = Vec::from_iter(run.iter().filter_map(|line| comment(line))).join(" ");
            let tagged = text.strip_prefix(tag).and_then(|it| it.strip_prefix('`'));
            if let Some((names, text)) = tagged.and_then(|it| it.split_once("`: ")) {
                let names = names.split("`, `").map(str::to_owned).collect();
                found.push(Description { names, text: text.to_owned(), code: String::new() });
            } else if let Some(open) = found[first..].last_mut() {
                open.code.extend(run.iter().flat_map(|line| line.split_whitespace()));
            }
        }
    }
    found
}

/// The string literals in `code` that directly follow `prefix`.
fn literals<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(prefix).skip(1).filter_map(|it| Some(it.strip_prefix('"')?.split_once('"')?.0))
}

fn code_spans(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    Vec::from_iter(names.into_iter().map(|name| format!("`{}`", name.as_ref()))).join(", ")
}

/// The value of a setting as it is written in the file.
fn default_of(setting: &Setting) -> String {
    match setting.value.as_deref() {
        None => "none".to_owned(),
        Some(it) if it.parse::<u64>().is_ok() || it.parse::<bool>().is_ok() => format!("`{it}`"),
        Some(text) => format!("`\"{text}\"`"),
    }
}

#[test]
fn the_configuration_reference_is_up_to_date() {
    let mut page = Page::read("docs/reference/CONFIGURATION.md");
    Config::parse(Path::new(&page.path), &page.blocks()[0].text).unwrap();

    // A unit test of `Config::settings` checks that it has every key that the parser accepts.
    let text = "cluster = 'c'\nserver = [{ id = 's1', addr = 'h:1' }]\n[tls]\nca = 'ca.crt'";
    let mut settings = Config::parse(Path::new("kv.toml"), text).unwrap().settings(None);
    settings.iter_mut().for_each(|it| it.name = it.name.replace(".s1.", "."));
    let position = |name: &String| settings.iter().position(|it| it.name == *name);
    let mut keys = descriptions(&source_lines(&["crates/kvstore/src/config/"]), "");
    keys.sort_by_key(|key| position(&key.names[0]));
    let described = keys.iter().flat_map(|key| &key.names).map(String::as_str);
    let accepted = settings.iter().map(|it| it.name.as_str()).chain(["server.id"]);
    assert_eq!(BTreeSet::from_iter(described), BTreeSet::from_iter(accepted));

    let mut tables = BTreeMap::<&str, Vec<_>>::new();
    for Description { names, text, .. } in &keys {
        let defaults = names.iter().filter_map(position).map(|at| default_of(&settings[at]));
        let defaults = Vec::from_iter(defaults).join(", ").replace("none, none", "none");
        let (text, default) = text.split_once(" Default: ").unwrap_or((text, &defaults));
        let table = names[0].rsplit_once('.').map_or("top level", |(table, _)| table);
        let names = code_spans(names.iter().filter_map(|name| name.rsplit('.').next()));
        let row = vec![names, default.trim_end_matches('.').to_owned(), text.to_owned()];
        tables.entry(table).or_default().push(row);
    }
    for (table, rows) in tables {
        page.set_table(table, &["Key", "Default", "Description"], &rows);
    }
    page.assert_up_to_date();
}

/// The levels that the code of an event names. `event(name)` takes its level from a `match`.
fn levels(event: &Description, all_code: &str) -> String {
    let named = |code: &str| -> Vec<String> {
        let words = code.split("Level::").skip(1).map(|it| it.split(|c: char| !c.is_alphabetic()));
        let words = words.filter_map(|mut it| it.next()).map(str::to_lowercase);
        words.filter(|it| ["info", "warn", "error"].contains(&it.as_str())).collect()
    };
    let (levels, name) = (named(&event.code), format!("\"{}\"", event.names[0]));
    if !levels.is_empty() {
        return levels.join(", ");
    }
    if !event.code.contains(&format!("event({name})")) {
        return "varies".to_owned();
    }
    let (_, arms) = all_code.split_once("letlevel=matchname{").unwrap();
    let (arms, default) = arms.split_once("_=>").unwrap();
    named(arms.split_once(&name).map_or(default, |(_, arm)| arm)).remove(0)
}

#[test]
fn the_event_reference_is_up_to_date() {
    let lines = source_lines(&[
        "crates/kvstore/src/event/",
        "crates/kvstore/src/server/",
        "crates/cli/src/commands/serve.rs",
        "crates/cli/src/etcd/",
    ]);
    let code = String::from_iter(lines.iter().flat_map(|line| line.split_whitespace()));
    let [events, warnings] = ["Event ", "Warning "].map(|tag| {
        let mut found = descriptions(&lines, tag);
        found.sort_by(|a, b| a.names.cmp(&b.names));
        found
    });
    let event_calls = ["event(", "::Info,", "::Warn,", "::Error,", "(level,"];
    let warning_calls = [".warn(", ".warn_of_start(", "warning(", "|text|(", "warnings.push(("];
    for (described, calls) in [(&events, event_calls), (&warnings, warning_calls)] {
        for name in calls.iter().flat_map(|call| literals(&code, call)) {
            let has_name = |it: &Description| it.names.iter().any(|it| it == name);
            assert!(described.iter().any(has_name), "no comment describes {name}");
        }
        for (name, it) in described.iter().flat_map(|it| it.names.iter().map(move |n| (n, it))) {
            assert!(it.code.contains(&format!("\"{name}\"")), "{name} is not below its comment");
        }
    }

    let mut page = Page::read("docs/reference/EVENTS.md");
    let rows = Vec::from_iter(events.iter().map(|it| {
        let fields = code_spans(literals(&it.code, ".field("));
        vec![code_spans(&it.names), levels(it, &code), fields, it.text.clone()]
    }));
    page.set_table("events", &["Event", "Level", "Fields", "Description"], &rows);
    let rows = Vec::from_iter(warnings.into_iter().map(|it| vec![code_spans(it.names), it.text]));
    page.set_table("warnings", &["Kind", "Description"], &rows);
    page.assert_up_to_date();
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
