//! The released form of the configuration, and its conversions to and from [`FullConfig`]. Programs
//! build these structs field by field, so they cannot grow.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{
    ConfigError, DataPath, FullConfig, HistoryConfig, Limits, NodeOptions, RaftConfig,
    ServerConfig, Source, TlsConfig, WalMode, WalOptions, read, unknown_server,
};

/// A configuration that was checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Where it came from.
    pub source: Source,
    /// The name of the cluster.
    pub cluster: String,
    /// The servers that the cluster is bootstrapped with, in the order of the file.
    pub servers: Vec<ServerEntry>,
    /// Where each server keeps its data; `{id}` stands for its id.
    pub data: DataTemplate,
    /// Settings of the replication.
    pub raft: RaftConfig,
    /// Settings of the log.
    pub wal: WalConfig,
    /// The limits for requests.
    pub limits: Limits,
}

/// One server of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerEntry {
    /// Its id, at most 32 bytes.
    pub id: String,
    /// Where clients and the other servers reach it, as `host:port`. It listens there too, unless
    /// [`Config::listen_address`] says otherwise.
    pub address: String,
}

/// Settings of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WalConfig {
    /// The size of one segment file.
    pub segment_bytes: u64,
    /// Where the disk is waited for. The file's default, `"auto"`, is read as [`WalIo::Inline`]:
    /// only the `kvctl` program switches modes.
    pub disk: WalIo,
}

/// Where a server waits for its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalIo {
    /// On the thread that does everything else, which is the quickest where a sync is short.
    Inline,
    /// On a thread of its own, so that a slow disk does not keep heartbeats from leaving.
    Thread,
}

/// The path of a data directory, in which `{id}` is replaced by the server's id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataTemplate {
    path: DataPath,
    /// This is the only part of a [`Config`] that can have private fields.
    rest: OtherSettings,
}

/// The settings without a field in [`Config`] that a program keeps when it loads a file and passes
/// the result to `serve` or to a client. All other settings then have their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OtherSettings {
    cluster_exists: bool,
    /// By server ID, because a program may change the list of servers.
    listen: BTreeMap<String, Vec<String>>,
    names: BTreeMap<String, String>,
    is_generated: bool,
    history: HistoryConfig,
    tls: Option<Box<TlsConfig>>,
}

impl DataTemplate {
    /// The directory of the server with this id. A relative path starts at the directory of the
    /// configuration file.
    pub fn directory(&self, id: &str) -> PathBuf {
        self.path.directory(id)
    }

    /// Checks that nothing but `{id}` in the path looks like a placeholder. A directory that holds
    /// data is accepted all the same; the placeholder is returned as a warning.
    ///
    /// # Errors
    /// The path has something in it that is not replaced.
    pub fn check(&self, id: &str) -> Result<Option<String>, ConfigError> {
        self.path.check(id)
    }
}

impl Config {
    /// Finds and reads the configuration: the named file, else the one that `KVCTL_CONFIG` names,
    /// else `./kv.toml` if there is one, else a cluster of the single server s1.
    pub fn discover(named: Option<&Path>) -> Result<Config, ConfigError> {
        FullConfig::discover(named).map(Config::from)
    }

    /// Reads the configuration in a file.
    pub fn load(path: &Path) -> Result<Config, ConfigError> {
        FullConfig::load(path).map(Config::from)
    }

    /// Reads the configuration in `text`, which errors speak of as the file at `path`.
    pub fn parse(path: &Path, text: &str) -> Result<Config, ConfigError> {
        read::config(path, text).map(Config::from)
    }

    /// Whether the file says that the cluster was founded already: then no server founds another.
    #[must_use]
    pub fn cluster_exists(&self) -> bool {
        self.data.rest.cluster_exists
    }

    /// The full name of the server with this ID in the file, if it has one.
    #[cfg(feature = "server")]
    pub(crate) fn name_of(&self, id: &str) -> Option<String> {
        self.data.rest.names.get(id).cloned()
    }

    /// Where the server with this id listens, if that is not where others reach it: behind a
    /// published port or NAT, or on all addresses of its machine. Of several, it is the first.
    #[must_use]
    pub fn listen_address(&self, id: &str) -> Option<&str> {
        self.listen_addresses(id).first().map(String::as_str)
    }

    /// How much of the past the cluster keeps while a server with this configuration leads.
    #[must_use]
    pub fn history(&self) -> HistoryConfig {
        self.data.rest.history
    }

    /// The `[tls]` table. A server that is started with this configuration uses it.
    #[doc(hidden)]
    #[must_use]
    pub fn tls(&self) -> Option<&TlsConfig> {
        self.data.rest.tls.as_deref()
    }

    pub(crate) fn listen_addresses(&self, id: &str) -> &[String] {
        self.data.rest.listen.get(id).map_or(&[], Vec::as_slice)
    }

    /// The server with this id.
    pub fn server(&self, id: &str) -> Result<&ServerEntry, ConfigError> {
        let found = self.servers.iter().find(|server| server.id == id);
        found.ok_or_else(|| unknown_server(id, &self.source, self.servers.iter().map(|it| &it.id)))
    }
}

impl Default for Config {
    /// A cluster of one, s1, on 127.0.0.1:10000.
    fn default() -> Config {
        FullConfig::default().into()
    }
}

impl Default for WalConfig {
    fn default() -> WalConfig {
        Config::default().wal
    }
}

#[doc(hidden)]
impl From<FullConfig> for Config {
    fn from(config: FullConfig) -> Config {
        let FullConfig { source, cluster, node, raft, wal, limits, .. } = config;
        let mut rest = OtherSettings {
            cluster_exists: node.cluster_exists,
            is_generated: config.is_generated,
            history: config.history,
            tls: config.tls.map(Box::new),
            ..OtherSettings::default()
        };
        let mut servers = Vec::new();
        for ServerConfig { id, name, address, listen, .. } in config.servers {
            rest.names.extend(name.map(|name| (id.clone(), name)));
            rest.listen.extend((!listen.is_empty()).then(|| (id.clone(), listen)));
            servers.push(ServerEntry { id, address });
        }
        let disk = if wal.mode == WalMode::Thread { WalIo::Thread } else { WalIo::Inline };
        let wal = WalConfig { segment_bytes: wal.segment_bytes, disk };
        let data = DataTemplate { path: node.data, rest };
        Config { source, cluster, servers, data, raft, wal, limits }
    }
}

#[doc(hidden)]
impl From<Config> for FullConfig {
    fn from(config: Config) -> FullConfig {
        let Config { source, cluster, servers, data, raft, wal, limits } = config;
        let OtherSettings { cluster_exists, listen, names, is_generated, history, tls } = data.rest;
        let server = |ServerEntry { id, address }| {
            let (name, listen) = (names.get(&id).cloned(), listen.get(&id).cloned());
            let listen = listen.unwrap_or_default();
            ServerConfig { id, name, address, listen, ..ServerConfig::default() }
        };
        let mode = if wal.disk == WalIo::Thread { WalMode::Thread } else { WalMode::Inline };
        FullConfig {
            source,
            cluster,
            servers: servers.into_iter().map(server).collect(),
            node: NodeOptions { data: data.path, cluster_exists, ..NodeOptions::default() },
            raft,
            wal: WalOptions { segment_bytes: wal.segment_bytes, mode, ..WalOptions::default() },
            limits,
            history,
            tls: tls.map(|tls| *tls),
            is_generated,
            ..FullConfig::default()
        }
    }
}
