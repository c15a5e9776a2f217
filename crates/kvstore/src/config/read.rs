//! Reads the file by hand, key by key, because the errors are the point: each names the file and
//! the line, says what is wrong, and what to write instead.

mod audit;
mod auth;
mod history;
mod http;
mod lines;
pub(super) mod partial;
mod servers;
mod tls;

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::path::Path;
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::encoding::find_copied;
use super::units::{self, GIBIBYTE, KIBIBYTE, Size};
use super::{
    Config, ConfigError, ConfigLocation, DataPath, ELECTION_HEARTBEATS_MIN, Fsync, IO_THREADS_MAX,
    Limits, NodeOptions, RaftConfig, Source, WalMode, WalOptions,
};
use crate::wire::handshake::CLUSTER_NAME_BYTES_MAX;

type Value<'a> = Spanned<DeValue<'a>>;

/// The shortest and the longest pause between heartbeats that make sense.
const HEARTBEATS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(10);
/// The longest time that a server may wait for a leader before it campaigns.
const ELECTION_MAX: Duration = Duration::from_secs(3600);
// What stands in the file outside of tables, and in each of its tables.
const ROOT_KEYS: [&str; 11] = [
    "cluster", "server", "node", "raft", "wal", "limits", "history", "http", "tls", "auth", "audit",
];
const SERVER_KEYS: [&str; 9] = [
    "id",
    "name",
    "addr",
    "peer_urls",
    "listen",
    "http",
    "http_listen",
    "metrics_listen",
    "priority",
];
const NODE_KEYS: [&str; 15] = [
    "data",
    "cluster_exists",
    "bootstrap_majority_after",
    "auto_replace",
    "exit_when_removed",
    "clients_at_addr",
    "priority",
    "io_threads",
    "slow_request",
    "slow_apply",
    "dial_from_addr",
    "prefer_listed_addr",
    "compare_every",
    "alarm_on_mismatch",
    "exit_on_initial_mismatch",
];
const RAFT_KEYS: [&str; 5] = ["heartbeat", "election", "snapshot_every", "snapshot_rate", "fsync"];
const WAL_KEYS: [&str; 3] = ["segment", "disk", "dir"];
const HISTORY_KEYS: [&str; 6] =
    ["compaction", "age", "size", "revisions", "revisions_delay", "grace"];
const HTTP_KEYS: [&str; 16] = [
    "trace_collector",
    "traces_per_million",
    "trace_service",
    "trace_instance",
    "watch_progress",
    "allowed_hosts",
    "required_hosts",
    "cors",
    "json_apis",
    "keepalive_interval",
    "keepalive_timeout",
    "grpc_histograms",
    "public_quota_metrics",
    "streams",
    "request_size",
    "txn_ops",
];
const AUTH_KEYS: [&str; 7] = [
    "token_ttl",
    "extend_tokens",
    "password_login",
    "bcrypt_cost",
    "jwt_algorithm",
    "jwt_key",
    "jwt_signing_key",
];
const AUDIT_KEYS: [&str; 3] = ["file", "size", "read_prefixes"];
const LIMITS_KEYS: [&str; 6] = ["key", "value", "request", "connections", "quota", "cache"];

/// The tables other than `[tls]`, each with its keys.
const TABLES: [(&str, &[&str]); 9] = [
    ("[server]", &SERVER_KEYS),
    ("node", &NODE_KEYS),
    ("raft", &RAFT_KEYS),
    ("wal", &WAL_KEYS),
    ("limits", &LIMITS_KEYS),
    ("history", &HISTORY_KEYS),
    ("http", &HTTP_KEYS),
    ("auth", &AUTH_KEYS),
    ("audit", &AUDIT_KEYS),
];

/// Every key that a configuration may hold, tables among them.
pub fn keys() -> impl Iterator<Item = &'static str> {
    let tables = TABLES.into_iter().flat_map(|(_, keys)| keys).copied();
    ROOT_KEYS.into_iter().chain(tables).chain(tls::keys())
}

/// The table that has a key of this name.
fn table_of(key: &str) -> Option<&'static str> {
    TABLES.into_iter().find(|(_, keys)| keys.contains(&key)).map(|(name, _)| name)
}

/// Checks that a configuration could give a cluster this name.
///
/// # Errors
/// What a name looks like.
pub fn check_cluster_name(name: &str) -> Result<(), String> {
    check_name(name, CLUSTER_NAME_BYTES_MAX)
}

fn check_name(name: &str, bytes_max: usize) -> Result<(), String> {
    let allowed = |it: char| it.is_ascii_alphanumeric() || matches!(it, '-' | '_' | '.');
    let begins_well = name.starts_with(|it: char| it.is_ascii_alphanumeric());
    if begins_well && name.len() <= bytes_max && name.chars().all(allowed) {
        return Ok(());
    }
    Err(format!(
        "use 1 to {bytes_max} letters, digits, '-', '_' and '.', and begin with a letter or digit"
    ))
}

/// By how much the log may grow between two snapshots. A smaller one would be written all the time.
const SNAPSHOT_EVERY_BYTES: RangeInclusive<u64> = 64 * KIBIBYTE..=1024 * GIBIBYTE;
/// How much of snapshots may be sent in a second. With less a large one would never arrive.
const SNAPSHOT_RATE_BYTES: RangeInclusive<u64> = 64 * KIBIBYTE..=1024 * GIBIBYTE;
/// The sizes that a segment can have.
const SEGMENT_BYTES: RangeInclusive<u64> = 64 * KIBIBYTE..=GIBIBYTE;
/// The most connections that a server can be allowed.
const CONNECTIONS_MAX: u64 = 1_000_000;

/// The file that is being read, to say where things are.
#[derive(Clone, Copy)]
struct File<'a> {
    path: &'a Path,
    text: &'a str,
    /// A program has generated the text, so its line numbers would tell a user nothing.
    is_generated: bool,
}

/// One table of it: its name and what it says.
struct Table<'a> {
    file: File<'a>,
    name: &'a str,
    entries: BTreeMap<&'a str, (Range<usize>, &'a Value<'a>)>,
}

/// Reads the whole file.
pub(super) fn config(path: &Path, text: &str) -> Result<Config, ConfigError> {
    document(File { path, text, is_generated: false })
}

/// Reads a text that is in no file.
pub(super) fn generated_config(label: &str, text: &str) -> Result<Config, ConfigError> {
    document(File { path: Path::new(label), text, is_generated: true })
}

fn parse(file: File<'_>) -> Result<Spanned<DeTable<'_>>, ConfigError> {
    DeTable::parse(file.text).map_err(|error| {
        if let Some((problem, remedy)) = find_copied(file.line(error.span())) {
            return file.error(error.span(), problem, remedy);
        }
        if file.line(error.span()).trim() == "[server]" {
            let remedy = "start each server with [[server]], in double brackets";
            return file.error(error.span(), "[server] can occur only once", remedy);
        }
        let problem = error.message().lines().collect::<Vec<_>>().join(", ");
        file.error(error.span(), problem, "the file must be valid TOML; see https://toml.io")
    })
}

fn document(file: File<'_>) -> Result<Config, ConfigError> {
    let document = parse(file)?;
    let root = Table::new(file, "the file", document.get_ref(), &ROOT_KEYS)?;
    let cluster = root.name("cluster", CLUSTER_NAME_BYTES_MAX)?.ok_or_else(|| {
        file.error(None, "the cluster has no name", "begin the file with: cluster = \"demo\"")
    })?;
    let config = Config {
        source: Source::File(file.path.to_owned()),
        cluster,
        servers: servers::read(&root)?,
        node: node_options(&root.table("node", &NODE_KEYS)?)?,
        history: history::read(&root)?,
        raft: raft_config(&root.table("raft", &RAFT_KEYS)?)?,
        wal: wal_options(&root.table("wal", &WAL_KEYS)?)?,
        limits: limits_config(&root.table("limits", &LIMITS_KEYS)?)?,
        cache_bytes: cache_bytes(&root.table("limits", &LIMITS_KEYS)?)?,
        tls: tls::read(&root)?,
        http: http::read(&root.table("http", &HTTP_KEYS)?)?,
        auth: auth::read(&root.table("auth", &AUTH_KEYS)?)?,
        audit: audit::read(&root.table("audit", &AUDIT_KEYS)?)?,
        is_generated: file.is_generated,
        lines: lines::of(file, document.get_ref()),
    };
    http::check_schemes(&config)?;
    Ok(config)
}

fn node_options(node: &Table<'_>) -> Result<NodeOptions, ConfigError> {
    let defaults = NodeOptions::default();
    Ok(NodeOptions {
        data: data(node)?.unwrap_or(defaults.data).in_file(node.file.path),
        cluster_exists: node.flag("cluster_exists")?.unwrap_or(false),
        priority: servers::priority(node)?.unwrap_or(defaults.priority),
        io_threads: node.number("io_threads", 0..=IO_THREADS_MAX)?,
        bootstrap_majority_after: node.duration("bootstrap_majority_after")?,
        auto_replace: node.flag("auto_replace")?.unwrap_or(true),
        exit_when_removed: node.flag("exit_when_removed")?.unwrap_or(false),
        clients_at_addr: node.flag("clients_at_addr")?.unwrap_or(true),
        slow_request: node.duration("slow_request")?.unwrap_or(defaults.slow_request),
        slow_apply: node.duration("slow_apply")?.unwrap_or(defaults.slow_apply),
        prefer_listed_addr: node.flag("prefer_listed_addr")?.unwrap_or(false),
        dial_from_addr: node.flag("dial_from_addr")?.unwrap_or(false),
        compare_every: node.duration("compare_every")?.unwrap_or(defaults.compare_every),
        alarm_on_mismatch: node.flag("alarm_on_mismatch")?.unwrap_or(false),
        exit_on_initial_mismatch: node.flag("exit_on_initial_mismatch")?.unwrap_or(false),
    })
}

fn data(node: &Table<'_>) -> Result<Option<DataPath>, ConfigError> {
    let remedy = "specify a directory, such as \"./data/{id}\"";
    match node.text("data")? {
        None => Ok(None),
        Some("") => Err(node.error("data", "the path of the data directory is empty", remedy)),
        Some(path) if path.trim() != path => Err(node.error(
            "data",
            "the path of the data directory begins or ends with a space",
            remedy,
        )),
        Some(path) => Ok(Some(DataPath::new(path, node.place("data")))),
    }
}

fn raft_config(raft: &Table<'_>) -> Result<RaftConfig, ConfigError> {
    let defaults = RaftConfig::default();
    let heartbeat = raft.quantity("heartbeat", units::duration, units::DURATION_REMEDY)?;
    let heartbeat = heartbeat.unwrap_or(defaults.heartbeat);
    if !HEARTBEATS.contains(&heartbeat) {
        let problem = format!("a heartbeat interval of {heartbeat:?} is out of range");
        let remedy = format!("use a value from {:?} to {:?}", HEARTBEATS.start(), HEARTBEATS.end());
        return Err(raft.error("heartbeat", problem, remedy));
    }

    let election = raft.quantity("election", units::duration_range, units::RANGE_REMEDY)?;
    let election = election.unwrap_or(defaults.election);
    let shortest = heartbeat * ELECTION_HEARTBEATS_MIN;
    if *election.start() < shortest {
        let key = if raft.entries.contains_key("election") { "election" } else { "heartbeat" };
        let problem = format!(
            "an election timeout of {:?} is too short for a heartbeat interval of {heartbeat:?}",
            election.start()
        );
        let remedy = format!("set the lower bound of `election` to at least {shortest:?}");
        return Err(raft.error(key, problem, remedy));
    }
    if *election.end() > ELECTION_MAX {
        let problem = format!("an election timeout of {:?} is too long", election.end());
        let remedy = format!("set the upper bound of `election` to at most {ELECTION_MAX:?}");
        return Err(raft.error("election", problem, remedy));
    }
    // Servers that time out together split the vote; the wider the range, the rarer that is.
    let widest = *election.start() + *election.start() / 4;
    if *election.end() < widest {
        let problem = "the election timeout range is too narrow and would cause split votes";
        let remedy =
            format!("set the upper bound to at least {widest:?}; twice the lower bound is typical");
        return Err(raft.error("election", problem, remedy));
    }

    let fsync = match raft.text("fsync")? {
        None => defaults.fsync,
        Some("always") => Fsync::Always,
        Some("unsafe-never") => Fsync::UnsafeNever,
        Some(other) => {
            let problem = format!("fsync cannot be \"{other}\"");
            let remedy = "use \"always\", or \"unsafe-never\" if data loss is acceptable";
            return Err(raft.error("fsync", problem, remedy));
        }
    };
    let every = raft.size("snapshot_every", SNAPSHOT_EVERY_BYTES)?;
    let rate = raft.size("snapshot_rate", SNAPSHOT_RATE_BYTES)?;
    Ok(RaftConfig {
        heartbeat,
        election,
        snapshot_every_bytes: every.unwrap_or(defaults.snapshot_every_bytes),
        snapshot_rate_bytes: rate,
        fsync,
    })
}

fn wal_options(wal: &Table<'_>) -> Result<WalOptions, ConfigError> {
    let defaults = WalOptions::default();
    let segment_bytes = wal.size("segment", SEGMENT_BYTES)?.unwrap_or(defaults.segment_bytes);
    let mode = match wal.text("disk")? {
        None | Some("auto") => WalMode::Auto,
        Some("inline") => WalMode::Inline,
        Some("thread") => WalMode::Thread,
        Some(other) => {
            let problem = format!("disk cannot be \"{other}\"");
            let remedy = "use \"auto\", \"inline\" or \"thread\"";
            return Err(wal.error("disk", problem, remedy));
        }
    };
    Ok(WalOptions { segment_bytes, mode, dir: tls::path(wal, "dir")? })
}

/// Limits can only be made stricter: what one server accepts, all must be able to carry.
fn limits_config(limits: &Table<'_>) -> Result<Limits, ConfigError> {
    let mut config = Limits::default();
    let command = &mut config.command;
    for (key, limit) in [
        ("key", &mut command.key_bytes_max),
        ("value", &mut command.value_bytes_max),
        ("request", &mut command.command_bytes_max),
    ] {
        if let Some(bytes) = limits.size(key, 1..=u64::from(*limit))? {
            *limit = u32::try_from(bytes).unwrap_or(*limit);
        }
    }
    let connections = limits.number("connections", 1..=CONNECTIONS_MAX)?;
    config.connections_max = connections.and_then(|it| it.try_into().ok());
    Ok(config)
}

fn cache_bytes(limits: &Table<'_>) -> Result<u64, ConfigError> {
    Ok(limits.size("cache", 0..=1024 * GIBIBYTE)?.unwrap_or_else(crate::default_cache_bytes))
}

impl<'a> Table<'a> {
    /// Takes the entries of a table, and none but the known ones.
    fn new(
        file: File<'a>,
        name: &'a str,
        table: &'a DeTable<'a>,
        known: &[&str],
    ) -> Result<Table<'a>, ConfigError> {
        let mut entries = BTreeMap::new();
        for (key, value) in table.iter() {
            let (span, key): (_, &str) = (key.span(), key.get_ref());
            if !known.contains(&key) {
                let problem = format!("unknown key \"{key}\" in {name}");
                let remedy = match (table_of(key), closest(key, known)) {
                    (_, Some(meant)) => format!("did you mean \"{meant}\"?"),
                    (Some(table), None) => format!("it belongs below a line [{table}]"),
                    (None, None) => format!("valid keys: {}", known.join(", ")),
                };
                return Err(file.error(Some(span), problem, remedy));
            }
            entries.insert(key, (span, value));
        }
        Ok(Table { file, name, entries })
    }

    /// The table inside this one. It is empty if the file does not have it.
    fn table(&self, key: &'a str, known: &[&str]) -> Result<Table<'a>, ConfigError> {
        self.table_or_empty(key, key, known)
    }

    /// The table at `key`, whose full name is `name`.
    fn inner_table(
        &self,
        key: &str,
        name: &'a str,
        known: &[&str],
    ) -> Result<Option<Table<'a>>, ConfigError> {
        let Some((_, value)) = self.entries.get(key) else { return Ok(None) };
        match value.get_ref().as_table() {
            Some(table) => Table::new(self.file, name, table, known).map(Some),
            None => {
                let remedy = format!("put [{name}] on its own line, followed by its keys");
                Err(self.error(key, format!("\"{key}\" must be a table"), remedy))
            }
        }
    }

    /// The same, for a table whose keys are all optional.
    fn table_or_empty(
        &self,
        key: &str,
        name: &'a str,
        known: &[&str],
    ) -> Result<Table<'a>, ConfigError> {
        let empty = || Table { file: self.file, name, entries: BTreeMap::new() };
        Ok(self.inner_table(key, name, known)?.unwrap_or_else(empty))
    }

    /// A string, or an array of at least one. It is empty only if the key is missing.
    fn list(&self, key: &str) -> Result<Vec<&'a str>, ConfigError> {
        let Some((_, value)) = self.entries.get(key) else { return Ok(Vec::new()) };
        let Some(items) = value.get_ref().as_array() else {
            return self.text(key).map(Vec::from_iter);
        };
        let texts: Option<Vec<_>> = items.iter().map(|item| item.get_ref().as_str()).collect();
        texts.filter(|texts| !texts.is_empty()).ok_or_else(|| {
            let problem = format!("\"{key}\" in {} must list at least one string", self.name);
            self.error(key, problem, "put each value in quotation marks, or remove the key")
        })
    }

    fn text(&self, key: &str) -> Result<Option<&'a str>, ConfigError> {
        let Some((_, value)) = self.entries.get(key) else { return Ok(None) };
        match value.get_ref().as_str() {
            Some(text) => Ok(Some(text)),
            None => {
                let problem = format!("\"{key}\" must be a string");
                Err(self.error(key, problem, "put the value in quotation marks"))
            }
        }
    }

    fn flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        let Some((_, value)) = self.entries.get(key) else { return Ok(None) };
        match value.get_ref().as_bool() {
            Some(flag) => Ok(Some(flag)),
            None => {
                let problem = format!("\"{key}\" in {} must be a boolean", self.name);
                Err(self.error(key, problem, "use true or false, without quotation marks"))
            }
        }
    }

    /// A name that fits on a line, into a path and into a shell.
    fn name(&self, key: &str, bytes_max: usize) -> Result<Option<String>, ConfigError> {
        let Some(name) = self.text(key)? else { return Ok(None) };
        let Err(remedy) = check_name(name, bytes_max) else { return Ok(Some(name.to_owned())) };
        let problem = format!("invalid value \"{name}\" for \"{key}\"");
        Err(self.error(key, problem, remedy))
    }

    /// A text with a unit, or what else `read` understands.
    fn quantity<T>(
        &self,
        key: &str,
        read: impl FnOnce(&str) -> Option<T>,
        remedy: &str,
    ) -> Result<Option<T>, ConfigError> {
        let Some((_, value)) = self.entries.get(key) else { return Ok(None) };
        let text = value.get_ref().as_str();
        match text.and_then(read) {
            Some(quantity) => Ok(Some(quantity)),
            None => {
                let written = match text {
                    Some(text) => format!("\"{text}\""),
                    None => self.file.text.get(value.span()).unwrap_or_default().to_owned(),
                };
                let problem = format!("\"{key}\" in {} cannot be {written}", self.name);
                Err(self.error(key, problem, remedy))
            }
        }
    }

    fn duration(&self, key: &str) -> Result<Option<Duration>, ConfigError> {
        self.quantity(key, |text| units::parse_duration(text).ok(), units::DURATION_REMEDY)
    }

    /// A size, also as a plain number of bytes.
    fn size(&self, key: &str, allowed: RangeInclusive<u64>) -> Result<Option<u64>, ConfigError> {
        let show = |bytes| Size(bytes).to_string();
        let size = match self.integer(key, &allowed, show)? {
            Some(bytes) => Some(bytes),
            None => self.quantity(key, units::size, units::SIZE_REMEDY)?,
        };
        self.within(key, size, allowed, show)
    }

    fn number(&self, key: &str, allowed: RangeInclusive<u64>) -> Result<Option<u64>, ConfigError> {
        if !self.entries.contains_key(key) {
            return Ok(None);
        }
        let Some(number) = self.integer(key, &allowed, |number| number.to_string())? else {
            let problem = format!("\"{key}\" in {} must be an integer", self.name);
            return Err(self.error(key, problem, "use digits, without quotation marks"));
        };
        self.within(key, Some(number), allowed, |number| number.to_string())
    }

    /// The value, if it is a TOML integer. One that does not fit in a `u64` is out of range.
    fn integer(
        &self,
        key: &str,
        allowed: &RangeInclusive<u64>,
        show: impl Fn(u64) -> String,
    ) -> Result<Option<u64>, ConfigError> {
        let Some((_, value)) = self.entries.get(key) else { return Ok(None) };
        let Some(written) = value.get_ref().as_integer() else { return Ok(None) };
        integer(value).map(Some).ok_or_else(|| {
            let problem = format!("\"{key}\" in {} cannot be {written}", self.name);
            let (least, most) = (show(*allowed.start()), show(*allowed.end()));
            self.error(key, problem, format!("it must be from {least} to {most}"))
        })
    }

    fn within(
        &self,
        key: &str,
        number: Option<u64>,
        allowed: RangeInclusive<u64>,
        show: impl Fn(u64) -> String,
    ) -> Result<Option<u64>, ConfigError> {
        match number {
            Some(number) if !allowed.contains(&number) => {
                let problem = format!("\"{key}\" in {} cannot be {}", self.name, show(number));
                let (least, most) = (show(*allowed.start()), *allowed.end());
                let remedy = match most {
                    u64::MAX => format!("it must be at least {least}"),
                    most => format!("it must be from {least} to {}", show(most)),
                };
                Err(self.error(key, problem, remedy))
            }
            number => Ok(number),
        }
    }

    fn error(
        &self,
        key: &str,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> ConfigError {
        let place = self.place(key);
        ConfigError::Invalid { place, problem: problem.into(), remedy: remedy.into() }
    }

    /// Where a key stands.
    fn place(&self, key: &str) -> ConfigLocation {
        let span = self.entries.get(key).map(|(span, _)| span.clone());
        ConfigLocation { key: Some(key.to_owned()), ..self.file.place(span) }
    }
}

impl File<'_> {
    fn error(
        &self,
        span: Option<Range<usize>>,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> ConfigError {
        let place = self.place(span);
        ConfigError::Invalid { place, problem: problem.into(), remedy: remedy.into() }
    }

    /// The line in which something stands.
    fn line(&self, span: Option<Range<usize>>) -> &str {
        let (before, rest) =
            span.and_then(|span| self.text.split_at_checked(span.start)).unwrap_or_default();
        let begin = before.rfind('\n').map_or(0, |at| at + 1);
        let end = before.len() + rest.find('\n').unwrap_or(rest.len());
        self.text.get(begin..end).unwrap_or_default()
    }

    fn place(&self, span: Option<Range<usize>>) -> ConfigLocation {
        let span = span.filter(|_| !self.is_generated);
        let before = span.and_then(|span| self.text.get(..span.start));
        let line = before.map(|before| before.matches('\n').count() as u64 + 1);
        ConfigLocation { path: self.path.to_owned(), line, key: None }
    }
}

/// A number without a unit. Negative ones are none.
fn integer(value: &Value<'_>) -> Option<u64> {
    let integer = value.get_ref().as_integer()?;
    u64::from_str_radix(integer.as_str(), integer.radix()).ok()
}

/// The name among `known` that `written` was most likely meant to be.
#[must_use]
pub fn closest<'a>(written: &str, known: &[&'a str]) -> Option<&'a str> {
    let similar = |name: &&'a str| strsim::normalized_damerau_levenshtein(written, name);
    let best =
        known.iter().copied().max_by(|one, other| similar(one).total_cmp(&similar(other)))?;
    (similar(&best) >= 0.5).then_some(best)
}
