//! The configuration: one file, the same on every server and for every client. It is read and
//! validated once. An unknown key is an error with a suggestion, so that a misspelled setting is
//! noticed at once.
//!
//! A field whose comment starts with the name of a key is the description of that key in
//! `docs/reference/CONFIGURATION.md`. The default there is the one that `kvctl config show` prints,
//! unless the comment ends with a sentence that starts with "Default:".

mod address;
mod audit;
mod auth;
mod data;
mod effective;
mod encoding;
mod history;
mod http;
mod node;
mod outdated;
mod read;
#[cfg(test)]
mod tests;
mod tls;
mod units;
mod url;

pub use address::{InvalidAddress, parse_address};
pub use address::{host_of, ip_of, is_loopback, is_unspecified, port_of, socket_path, with_port};
pub use audit::AuditConfig;
pub use auth::AuthConfig;
pub use data::DataPath;
#[cfg(feature = "server")]
pub(crate) use data::check_directory;
pub use effective::Setting;
pub use encoding::ENCODING_REMEDY;
pub use history::{Compaction, HistoryConfig};
pub use http::{HttpAddress, HttpConfig, HttpUrl, Scheme, TracingConfig, parse_endpoint};
pub use node::NodeOptions;
pub use outdated::Outdated;
pub use read::keys;
#[doc(hidden)]
pub use read::partial::{Entry, plain_tables, read_entries};
pub use read::{check_cluster_name, closest};
pub(crate) use tls::SYSTEM_CA;
pub use tls::{
    AllowedNames, CIPHER_SUITES, KeyPairPaths, PathTemplate, PeerPolicy, TlsConfig, TlsMode,
    TlsOverrides, TlsProtocol, TlsVersion, Transition,
};
pub use units::{
    Age, format_short_size, format_size, parse_duration, parse_ttl, size as parse_size,
};
pub use url::Url;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::store::command::CommandLimits;

/// The variable that names the configuration file.
pub const CONFIG_VARIABLE: &str = "KVCTL_CONFIG";
/// The file that is looked for where none is named.
pub const CONFIG_FILE: &str = "kv.toml";
/// The most servers that a cluster can be founded with.
pub const SERVERS_MAX: usize = 15;
/// The maximum number of I/O threads.
pub const IO_THREADS_MAX: u64 = 64;
/// Where the single server listens if there is no configuration.
const DEFAULT_ADDRESS: &str = "127.0.0.1:10000";
/// An election timeout below so many heartbeats would hold elections for one lost message.
const ELECTION_HEARTBEATS_MIN: u32 = 5;

/// Everything in a configuration file, with one field for each table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Where it came from.
    pub source: Source,
    /// `cluster`: The name of the cluster, up to 64 bytes. Default: required.
    pub cluster: String,
    /// The servers that bootstrap the cluster, in the order of the file.
    pub servers: Vec<ServerConfig>,
    /// `[node]`.
    pub node: NodeOptions,
    /// `[raft]`.
    pub raft: RaftConfig,
    /// `[wal]`.
    pub wal: WalOptions,
    /// `[limits]`, except for the quota and the cache.
    pub limits: Limits,
    /// `limits.cache`: The memory for caching values of more than 256 bytes. Other such values are
    /// read from disk. Default: 64 MiB, at most a sixteenth of the memory.
    pub cache_bytes: u64,
    /// `[history]` and the quota.
    pub history: HistoryConfig,
    /// `[http]`.
    pub http: HttpConfig,
    /// `[auth]`.
    pub auth: AuthConfig,
    /// `[audit]`.
    pub audit: AuditConfig,
    /// `[tls]`, if the file has that table.
    pub tls: Option<TlsConfig>,
    /// A program has generated the configuration, so there is no file to read again.
    pub(crate) is_generated: bool,
    /// The line of each key in the file.
    lines: BTreeMap<String, u64>,
}

/// Where a configuration came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A file.
    File(PathBuf),
    /// Nowhere: it is the cluster of one that runs without any configuration.
    Default,
}

/// One `[[server]]` table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerConfig {
    /// `server.id`: The unique ID of the server, up to 32 bytes. Default: required.
    pub id: String,
    /// `server.name`: The name in `kvctl status` and in etcd's member list. Default: `id`.
    pub name: Option<String>,
    /// `server.addr`: The `HOST:PORT` at which clients and peers reach the server. Prefer a host
    /// name, so that the IP address can change. Default: required.
    pub address: String,
    /// `server.peer_urls`: The URLs for peers, if the server has several. One must have the address
    /// in `addr`. After the cluster has recorded them, only `etcdctl member update` changes them.
    pub peer_urls: Vec<Url>,
    /// `server.listen`: The addresses to bind, in a container or behind NAT. Default: `addr`.
    pub listen: Vec<String>,
    /// Its HTTP addresses.
    pub http: Option<HttpAddress>,
    /// `server.metrics_listen`: The addresses to bind for health checks and metrics only.
    pub metrics_listen: Vec<HttpUrl>,
    /// `server.priority`: This server's priority for the leadership. Default: as in `[node]`.
    pub priority: Option<u8>,
}

impl ServerConfig {
    /// Where the server listens for the binary protocol.
    #[must_use]
    pub fn listeners(&self) -> &[String] {
        if self.listen.is_empty() { std::slice::from_ref(&self.address) } else { &self.listen }
    }

    /// Where the server listens for HTTP.
    #[must_use]
    pub fn http_listeners(&self) -> &[HttpUrl] {
        self.http.as_ref().map_or(&[], HttpAddress::listeners)
    }

    pub(crate) fn advertises_http(&self, address: &str) -> bool {
        let mut urls = self.http.iter().flat_map(|http| &http.advertised);
        urls.any(|url| url.address == address && url.has_fixed_port())
    }
}

/// Settings of the replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// `raft.heartbeat`: The interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// `raft.election`: The range of the random election timeout. The minimum must be at least 5
    /// heartbeats, and the maximum at least 1.25 times the minimum.
    pub election: RangeInclusive<Duration>,
    /// `raft.snapshot_every`: How much the log grows between Raft snapshots. A large store
    /// lengthens the interval.
    pub snapshot_every_bytes: u64,
    /// `raft.snapshot_rate`: The maximum size of Raft snapshots sent per second, to all peers
    /// together.
    pub snapshot_rate_bytes: Option<u64>,
    /// `raft.fsync`: With `"unsafe-never"`, the log is not synced. A power failure can then lose
    /// acknowledged writes and leave the servers inconsistent.
    pub fsync: Fsync,
}

/// When the log is forced to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fsync {
    /// Before anything that depends on it leaves the server.
    Always,
    /// Never. A power failure loses acknowledged writes, and can bring servers to disagree.
    UnsafeNever,
}

/// The settings of `[wal]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalOptions {
    /// `wal.segment`: The size of each log file, at least twice `[limits] request`.
    pub segment_bytes: u64,
    /// `wal.disk`: Which thread syncs the log. `"inline"` uses the event loop, which is fastest on
    /// a fast disk. `"thread"` lets reads and heartbeats continue during a sync. `"auto"` chooses
    /// by latency and load. All are equally durable.
    pub mode: WalMode,
    /// `wal.dir`: A separate directory for the log. The server moves its log there at startup, and
    /// leaves a symbolic link in the data directory.
    pub dir: Option<PathTemplate>,
}

/// The values of `[wal] disk`: which thread of a server waits for its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WalMode {
    /// The server switches between the other two by the latency of its writes.
    #[default]
    Auto,
    /// The event loop, which is fastest if syncs are short.
    Inline,
    /// A separate thread, so that a slow disk does not delay heartbeats.
    Thread,
}

impl WalMode {
    /// The value in the configuration file.
    fn name(self) -> &'static str {
        match self {
            WalMode::Auto => "auto",
            WalMode::Inline => "inline",
            WalMode::Thread => "thread",
        }
    }
}

/// What a server refuses at its door. A file can make these stricter than the defaults, which are
/// the limits of the protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// `limits.key`, `limits.value`, `limits.request`: The maximum size of a key, a value and a
    /// whole write request. They can only be lowered. For larger writes, set `[http] request_size`
    /// instead.
    pub command: CommandLimits,
    /// `limits.connections`: The maximum number of client connections of one server. Default:
    /// depends on the memory and the open file limit.
    pub connections_max: Option<u32>,
}

/// Why there is no configuration to go by.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(
        "cannot read the configuration file {}: {source}; use --config to specify another file",
        path.display()
    )]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the operating system says.
        source: io::Error,
    },
    /// The file says something that cannot be.
    #[error("{place}: {problem}; {remedy}")]
    Invalid {
        /// Where it says so.
        place: ConfigLocation,
        /// What is wrong.
        problem: String,
        /// What to write instead.
        remedy: String,
    },
    /// A file that `[tls]` names cannot be used.
    #[error("{place}: {file}: {problem}; check the files in [tls]")]
    TlsFile {
        /// Where `[tls]` is.
        place: ConfigLocation,
        /// The path of the file.
        file: String,
        /// What is wrong with the file.
        problem: String,
    },
    /// There is no server with this id.
    #[error("no server has the id \"{id}\" in {origin}; {remedy}")]
    UnknownServer {
        /// The id that was asked for.
        id: String,
        /// Which configuration was searched.
        origin: String,
        /// Which ids there are.
        remedy: String,
    },
}

/// A place in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigLocation {
    /// The file.
    pub path: PathBuf,
    /// The line, from 1; `None` if the problem is what the file does not say.
    pub line: Option<u64>,
    /// The key without its table, if the problem concerns one setting.
    pub key: Option<String>,
}

impl fmt::Display for ConfigLocation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(formatter, "{}:{line}", self.path.display()),
            None => write!(formatter, "{}", self.path.display()),
        }
    }
}

impl Config {
    /// The priority of a server for the leadership.
    #[must_use]
    pub fn priority_of(&self, id: &str) -> u8 {
        self.server(id).ok().and_then(|server| server.priority).unwrap_or(self.node.priority)
    }

    /// Finds and reads the configuration: the named file, else the one that `KVCTL_CONFIG` names,
    /// else `./kv.toml` if there is one, else a cluster of the single server s1.
    pub fn discover(named: Option<&Path>) -> Result<Config, ConfigError> {
        Config::discover_from(named, std::env::var_os(CONFIG_VARIABLE), Path::new(""))
    }

    fn discover_from(
        named: Option<&Path>,
        variable: Option<OsString>,
        directory: &Path,
    ) -> Result<Config, ConfigError> {
        if let Some(path) = named {
            return Config::load(path);
        }
        if let Some(path) = variable.filter(|path| !path.is_empty()) {
            return Config::load(Path::new(&path));
        }
        let beside = directory.join(CONFIG_FILE);
        // A link that leads nowhere was meant to be a configuration.
        match std::fs::symlink_metadata(&beside) {
            Ok(_) => Config::load(&beside),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Config::default()),
            Err(source) => Err(ConfigError::Unreadable { path: beside, source }),
        }
    }

    /// Reads the configuration in a file.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        Config::parse(path, &read_text(path)?)
    }

    /// Reads the configuration in `text`, as if it were the file at `path`.
    pub fn parse(path: &Path, text: &str) -> Result<Config, ConfigError> {
        read::config(path, text)
    }

    /// Reads a configuration that a program has generated. Errors call it `label`. The paths in
    /// `[tls]` are literal, and relative ones start at the working directory.
    pub fn from_text(label: &str, text: &str) -> Result<Config, ConfigError> {
        read::generated_config(label, text)
    }

    /// Where a setting such as `wal.segment` is written.
    pub(crate) fn place_of(&self, name: &str) -> ConfigLocation {
        let path = match &self.source {
            Source::File(path) => path.clone(),
            Source::Default => PathBuf::new(),
        };
        let key = name.rsplit('.').next().map(str::to_owned);
        ConfigLocation { path, line: self.lines.get(name).copied(), key }
    }

    /// The file from which this configuration can be read again.
    #[cfg(feature = "server")]
    pub(crate) fn file(&self) -> Option<&Path> {
        match &self.source {
            Source::File(path) if !self.is_generated => Some(path),
            _ => None,
        }
    }

    /// Whether a server with this configuration refuses plaintext wherever the configuration does
    /// not explicitly allow it. Such a server needs no `--insecure`.
    #[must_use]
    pub fn requires_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.transition.is_none())
    }

    /// The server with this ID.
    pub fn server(&self, id: &str) -> Result<&ServerConfig, ConfigError> {
        let found = self.servers.iter().find(|server| server.id == id);
        found.ok_or_else(|| unknown_server(id, self))
    }
}

fn unknown_server(id: &str, config: &Config) -> ConfigError {
    let ids: Vec<&str> = config.servers.iter().map(|server| server.id.as_str()).collect();
    let (origin, remedy) = match &config.source {
        Source::File(path) => {
            let meant = closest(id, &ids);
            let meant = meant.map_or(String::new(), |id| format!("did you mean {id}? "));
            (
                path.display().to_string(),
                format!("{meant}the configured servers are {}", ids.join(", ")),
            )
        }
        Source::Default => (
            "the default single-server configuration".to_owned(),
            format!("use s1, or list the servers in {CONFIG_FILE}"),
        ),
    };
    ConfigError::UnknownServer { id: id.to_owned(), origin, remedy }
}

/// Reads a text file of bounded size, in UTF-8 or in UTF-16 with a byte order mark.
///
/// # Errors
/// The file is unreadable, too large, or in another encoding.
pub fn read_text(path: &Path) -> Result<String, ConfigError> {
    let bytes = encoding::read(path).map_err(|source| ConfigError::Unreadable {
        path: path.to_owned(),
        source: name_missing_target(path, source),
    })?;
    encoding::decode(path, &bytes)
}

/// Says of a file that is missing behind a link which one it is.
fn name_missing_target(path: &Path, error: io::Error) -> io::Error {
    match std::fs::read_link(path) {
        Ok(target) if error.kind() == io::ErrorKind::NotFound => {
            let what =
                format!("it is a symbolic link to {}, which does not exist", target.display());
            io::Error::new(error.kind(), what)
        }
        _ => error,
    }
}

impl Default for Config {
    /// A cluster of one, s1, on 127.0.0.1:10000.
    fn default() -> Config {
        let (id, address) = ("s1".to_owned(), DEFAULT_ADDRESS.to_owned());
        Config {
            source: Source::Default,
            cluster: "default".to_owned(),
            servers: vec![ServerConfig { id, address, ..ServerConfig::default() }],
            node: NodeOptions::default(),
            raft: RaftConfig::default(),
            wal: WalOptions::default(),
            limits: Limits::default(),
            cache_bytes: crate::default_cache_bytes(),
            history: HistoryConfig::default(),
            http: HttpConfig::default(),
            auth: AuthConfig::default(),
            audit: AuditConfig::default(),
            tls: None,
            is_generated: false,
            lines: BTreeMap::new(),
        }
    }
}

impl Default for RaftConfig {
    fn default() -> RaftConfig {
        RaftConfig {
            heartbeat: Duration::from_millis(50),
            election: Duration::from_millis(500)..=Duration::from_secs(1),
            snapshot_every_bytes: 64 * units::MEBIBYTE,
            snapshot_rate_bytes: None,
            fsync: Fsync::Always,
        }
    }
}

impl Default for WalOptions {
    fn default() -> WalOptions {
        WalOptions { segment_bytes: 64 * units::MEBIBYTE, mode: WalMode::Auto, dir: None }
    }
}
