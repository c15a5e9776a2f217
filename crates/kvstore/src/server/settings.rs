//! The configuration of one server: the file, and what follows from it and from the [`Launch`].

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::{Config as NodeConfig, Incarnation, InvalidNodeId, NodeId};
use raft::storage::{
    DataDir, LogIo, LogOptions, Preallocation, SnapshotOptions, Waker, lock_data_dir,
};
use tokio::sync::Notify;

use super::error::ServeError;
use super::layout::{Layout, Prepared, has_state, is_member_state};
use super::options::{Exposure, Launch};
use super::text::shell_word;
use super::warnings::insecure;
use super::{log_directory, mounts};
use crate::config::{
    Config, Fsync, RaftConfig, ServerConfig, Source, TlsConfig, Url, WalMode, check_directory,
    socket_path,
};
use crate::frontend::LoginPolicy;
use crate::metrics::RenderMetrics;
use crate::store::{FeatureLevel, MemberAttributes, UrlList};
use crate::value_files::ValueOptions;
use crate::wire::handshake::Timing;

/// What a server was started with, checked. It does not change once the server has bound its
/// addresses and opened its data directory. Its other fields take precedence over `config`,
/// because they include overrides. Read all remaining keys from `config`.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) config: Config,
    pub(super) id: NodeId,
    /// Its full name, if that was given outside `config`.
    name: Option<String>,
    /// Where clients and the other servers reach it, at its start. `LocalMember` has the current
    /// address.
    pub(super) initial_address: String,
    /// The name of the cluster; empty if a server that joins does not know it at its start.
    pub(super) initial_cluster: String,
    /// The servers of the configuration file, which bootstrap the cluster.
    pub(super) initial_servers: Vec<ServerAddr>,
    /// Where it listens. Each may be a name with several addresses.
    pub(super) listen: Vec<String>,
    /// The addresses on which it may listen.
    pub(super) exposure: Exposure,
    /// Whether `--insecure` lets it serve clients of other machines that nothing authenticates.
    pub(super) serves_anyone: bool,
    /// The URLs at which clients reach its HTTP addresses.
    pub(super) client_urls: Vec<String>,
    /// Where a server that only joins announces itself.
    pub(super) join: Option<Vec<String>>,
    pub(super) data: PathBuf,
    pub(super) layout: Layout,
    /// The directory of the state: `data` or one below it. It is known once that is open.
    pub(super) state: PathBuf,
    pub(super) stops_if_id_is_taken: bool,
    /// Its data directory is removed when it ends.
    pub(super) is_temporary: bool,
    pub(super) level_hold: Option<FeatureLevel>,
    pub(super) build_commit: Option<&'static str>,
    pub(super) render_metrics: Option<RenderMetrics>,
    pub(super) tick: Duration,
    pub(super) timing: Timing,
    /// The keys and values that `kvctl status` compares between servers.
    pub(super) shared: Vec<(String, String)>,
    pub(super) log: LogOptions,
    pub(super) values: ValueOptions,
    disk: Option<Arc<dyn wal::Disk>>,
    pub(super) login_policy: Arc<LoginPolicy>,
    /// The kind and the text of each warning about these settings.
    pub(super) warnings: Vec<(&'static str, String)>,
}

impl Settings {
    /// Checks the options. `wake` wakes the event loop when the log has written.
    pub(super) fn new(launch: &Launch, wake: &Arc<Notify>) -> Result<Self, ServeError> {
        let config = &launch.config;
        let id = NodeId::new(&launch.id)?;
        let server = |server: &ServerConfig| -> Result<ServerAddr, InvalidNodeId> {
            Ok(ServerAddr { id: NodeId::new(&server.id)?, address: server.address.clone() })
        };
        let mut initial_servers =
            config.servers.iter().map(server).collect::<Result<Vec<_>, _>>()?;
        initial_servers.sort();
        let (data, odd_name) = match &launch.data {
            Some(data) if config.is_generated => (data.clone(), None),
            Some(data) => (data.clone(), check_directory(data)?),
            None => (config.node.data.directory(&launch.id), config.node.data.check(&launch.id)?),
        };
        let (cluster, address) = cluster_and_address(launch, &data)?;
        if launch.join.is_some() {
            initial_servers.clear();
        }
        let raft = &config.raft;
        Ok(Settings {
            config: config.clone(),
            id,
            listen: listen_addresses(launch, &address),
            initial_address: address,
            initial_cluster: cluster,
            initial_servers,
            exposure: if config.requires_tls() { Exposure::Insecure } else { launch.exposure },
            serves_anyone: launch.exposure == Exposure::Insecure,
            client_urls: Vec::new(),
            join: launch.join.clone(),
            state: data.clone(),
            data,
            layout: launch.layout,
            stops_if_id_is_taken: launch.stops_if_id_is_taken,
            is_temporary: launch.is_temporary,
            level_hold: launch.level_hold,
            build_commit: launch.build_commit,
            render_metrics: launch.render_metrics.clone(),
            values: launch.values.unwrap_or_else(|| value_options(config)),
            disk: launch.disk.clone(),
            name: launch.name.clone(),
            tick: raft.heartbeat / NodeConfig::TICKS_PER_HEARTBEAT,
            timing: timing(raft),
            shared: super::details::shared_settings(config),
            log: LogOptions {
                wal: log_options(config)?,
                recent_bytes_max: 16 << 20,
                preallocation: Preallocation::Thread,
                snapshots: snapshot_options(raft),
                log_io: log_io(config.wal.mode, wake),
            },
            login_policy: Arc::new(LoginPolicy::load(&config.auth, &launch.id)?),
            warnings: warnings(launch, odd_name),
        })
    }

    /// The number of I/O threads. With one or two cores, passing requests between threads costs
    /// more than it gains. Otherwise half of the cores are left to the event loop and its helpers.
    pub(super) fn io_threads(&self) -> u16 {
        const DEFAULT_MAX: u64 = 8;
        let default = || match std::thread::available_parallelism().map_or(1, usize::from) {
            ..=2 => 0,
            cores => DEFAULT_MAX.min(cores as u64 / 2),
        };
        u16::try_from(self.config.node.io_threads.unwrap_or_else(default)).unwrap_or(u16::MAX)
    }

    /// Whether servers dial each other with TLS.
    pub(super) fn peer_has_tls(&self) -> bool {
        self.config.tls.as_ref().is_some_and(TlsConfig::dials_peers_with_tls)
    }

    /// The URLs in the configuration file of the server at `address`.
    pub(super) fn peer_urls_of(&self, address: &str) -> Option<&[Url]> {
        let server = self.config.servers.iter().find(|it| it.address == address)?;
        Some(server.peer_urls.as_slice()).filter(|urls| !urls.is_empty())
    }

    /// The directory of the log, if it is not in the data directory.
    pub(super) fn wal_dir(&self) -> Option<PathBuf> {
        self.config.wal.dir.as_ref().map(|dir| dir.path(self.id.as_str()))
    }

    /// The attributes that this server publishes. The configuration limits their sizes.
    pub(super) fn attributes(&self) -> MemberAttributes {
        let id = self.id.as_str();
        let configured = || self.config.server(id).ok()?.name.as_deref();
        let name = self.name.as_deref().or_else(configured).unwrap_or(id);
        // A proxy may end TLS in front of a plaintext listener.
        let peer_urls = self.peer_urls_of(&self.initial_address);
        let has_tls =
            self.peer_has_tls() || peer_urls.is_some_and(|urls| urls.iter().all(|it| it.has_tls));
        UrlList::new(self.client_urls.clone())
            .and_then(|urls| MemberAttributes::new(id, name, has_tls, urls))
            .unwrap_or_default()
    }

    pub(super) fn heartbeat(&self) -> Duration {
        Duration::from_millis(self.timing.heartbeat_ms.into())
    }

    /// Several listeners may have the same problem, which is reported once.
    pub(super) fn add_warning(&mut self, kind: &'static str, text: String) {
        let warning = (kind, text);
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// A server that listens on port 0 is reached at the port that the system has chosen.
    pub(super) fn name_port(&mut self, listens_on: &[SocketAddr]) {
        let (Some(host), Some(first)) = (
            self.initial_address.strip_suffix(":0").filter(|it| socket_path(it).is_none()),
            listens_on.first(),
        ) else {
            return;
        };
        let address = format!("{host}:{}", first.port());
        for server in self.initial_servers.iter_mut().filter(|server| server.id == self.id) {
            server.address.clone_from(&address);
        }
        self.initial_address = address;
    }

    pub(super) fn election_timeout_min(&self) -> Duration {
        Duration::from_millis(self.timing.election_min_ms.into())
    }

    /// The longest that a server waits before it asks for votes.
    pub(super) fn election_timeout_max(&self) -> Duration {
        Duration::from_millis(self.timing.election_max_ms.into())
    }

    /// The data directory, from the root.
    pub(super) fn data_path(&self) -> PathBuf {
        std::path::absolute(&self.data).unwrap_or_else(|_| self.data.clone())
    }

    /// The command that salvages the data directory.
    pub(super) fn recover_command(&self) -> String {
        format!("kvctl recover --data {}", shell_word(&self.data_path().to_string_lossy()))
    }

    /// A server without data could otherwise replace its cluster with an empty one.
    fn refuse_unmounted(&self) -> Result<(), ServeError> {
        let is_empty =
            self.layout.locate(&self.data).is_ok_and(|it| !has_state(&it).unwrap_or(true));
        let directories = [Some(self.data.clone()), self.wal_dir()].into_iter().flatten();
        directories.filter(|_| is_empty && !self.is_temporary).try_for_each(|path| {
            mounts::refuse_unmounted(&path).map_err(|source| ServeError::Data { path, source })
        })
    }

    /// Opens and locks the data directory, or makes a new one.
    pub(super) fn open_data_dir(&mut self) -> Result<DataDir, ServeError> {
        self.refuse_unmounted()?;
        let Prepared { state, warning } = self.layout.prepare(&self.data)?;
        self.state = state;
        warning.into_iter().for_each(|text| self.add_warning("data-directory", text));
        let (data_dir, warnings) = self.open_state()?;
        warnings.into_iter().for_each(|text| self.add_warning("data-directory", text));
        Ok(data_dir)
    }

    /// Whether the state is in real files, and not on a simulated disk.
    pub(super) fn uses_real_disk(&self) -> bool {
        self.disk.is_none()
    }

    /// Opens and locks the directory of the state. Also returns warnings about its log.
    pub(super) fn open_state(&self) -> Result<(DataDir, Vec<String>), ServeError> {
        let failed = |source| ServeError::Data { path: self.data.clone(), source };
        let open = || wal::RealDisk::open(&self.state).map_err(failed);
        let disk = self.disk.clone().map_or_else(open, Ok)?;
        super::membership::set_aside::clean_up(&self.state, &lock_data_dir(&*disk)?)
            .map_err(failed)?;
        let moved = match &self.wal_dir() {
            Some(directory) => log_directory::place(&*disk, &self.state, directory).map(|()| None),
            None => {
                let (lock, is_in_member) = (lock_data_dir(&*disk)?, is_member_state(&self.state));
                log_directory::find_returned_log(&self.state, is_in_member, &lock).map_err(failed)
            }
        }?;
        let copied =
            super::log_owner::claim(&self.state, &lock_data_dir(&*disk)?).map_err(failed)?;
        let name = Some(self.initial_cluster.as_str()).filter(|name| !name.is_empty());
        let draw = random_incarnations()?;
        Ok((DataDir::open(disk, self.id, name, draw)?, moved.into_iter().chain(copied).collect()))
    }
}

/// The incarnations for [`DataDir::open`], which draws at most two and cannot handle a failure.
pub(super) fn random_incarnations() -> Result<impl FnMut() -> Incarnation, ServeError> {
    let mut drawn = [getrandom::u64()?, getrandom::u64()?].into_iter();
    Ok(move || Incarnation(drawn.next().unwrap_or_default()))
}

/// Frequent snapshots are configured to save disk space, so they make the files smaller too.
fn value_options(config: &Config) -> ValueOptions {
    let defaults = ValueOptions::default();
    let file_bytes = defaults.file_bytes.min(config.raft.snapshot_every_bytes.div_ceil(2));
    ValueOptions { file_bytes, cache_bytes: config.cache_bytes, ..defaults }
}

/// The name of the cluster, and where others reach the server.
fn cluster_and_address(launch: &Launch, data: &Path) -> Result<(String, String), ServeError> {
    let config = &launch.config;
    let listed = config.server(&launch.id).map(|server| server.address.clone());
    if launch.join.is_none() {
        let listed = listed.map_err(|unlisted| match data.is_dir() {
            true => ServeError::JoinedLater { unlisted: Box::new(unlisted), path: data.to_owned() },
            false => unlisted.into(),
        })?;
        return Ok((config.cluster.clone(), launch.address.clone().unwrap_or(listed)));
    }
    let (cluster, listed) = match config.source {
        Source::File(_) => (config.cluster.clone(), listed.ok()),
        Source::Default => (String::new(), None),
    };
    let address = launch.address.clone().or(listed);
    Ok((cluster, address.ok_or_else(|| ServeError::NoAddress { id: launch.id.clone() })?))
}

/// Where a server that is dialed at `address` listens.
fn listen_addresses(launch: &Launch, address: &str) -> Vec<String> {
    let configured = launch.config.server(&launch.id).map_or(&[][..], |server| &server.listen);
    match (&launch.listen[..], configured) {
        ([], []) => vec![address.to_owned()],
        ([], listen) | (listen, _) => listen.to_vec(),
    }
}

/// The heartbeat and the election timeout, as other servers are told.
fn timing(raft: &RaftConfig) -> Timing {
    let ms = |time: &Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
    Timing {
        heartbeat_ms: ms(&raft.heartbeat),
        election_min_ms: ms(raft.election.start()),
        election_max_ms: ms(raft.election.end()),
    }
}

pub(super) const FSYNC_WARNING: &str =
    "fsync is \"unsafe-never\": a power failure can lose acknowledged writes";

/// What is dangerous about how a server is started.
fn warnings(launch: &Launch, odd_name: Option<String>) -> Vec<(&'static str, String)> {
    // Warning `data-directory`: The data directory has a suspicious path, or its files could not be
    // moved or created as planned.
    let mut warnings = Vec::from_iter(odd_name.map(|text| ("data-directory", text)));
    if launch.config.raft.fsync == Fsync::UnsafeNever {
        // Warning `unsafe-fsync`: `fsync` is disabled, so a power failure can lose acknowledged
        // writes.
        warnings.push(("unsafe-fsync", FSYNC_WARNING.to_owned()));
    }
    let weak = launch.config.tls.as_ref().map(insecure::weak_tls).unwrap_or_default();
    // Without `client_ca`, the option has a warning of its own, for as long as auth is disabled.
    let lacks_client_ca = launch.config.tls.as_ref().is_some_and(|tls| tls.client_ca.is_none());
    if launch.exposure == Exposure::Insecure && weak.is_empty() {
        let text = match launch.config.requires_tls() {
            true if lacks_client_ca => None,
            true => Some("--insecure has no effect, because this server requires TLS; remove it"),
            false if !launch.config.node.clients_at_addr => {
                Some("--insecure: any host that can reach the peer port can act as a member")
            }
            false => {
                Some("--insecure: any client that can reach the port can read and write all data")
            }
        };
        warnings.extend(text.map(|text| ("insecure", text.to_owned())));
    }
    // Warning `insecure`: `--insecure`, an `http://` URL or a `[tls]` setting leaves connections
    // unprotected.
    warnings.extend(weak.into_iter().map(|text| ("insecure", text)));
    warnings
}

/// How snapshots are written and sent, at the pace that is asked for.
fn snapshot_options(raft: &RaftConfig) -> SnapshotOptions {
    let Some(rate) = raft.snapshot_rate_bytes else { return SnapshotOptions::default() };
    let bytes = u128::from(rate) * raft.heartbeat.as_nanos() / 1_000_000_000;
    let bytes_per_heartbeat = u64::try_from(bytes).unwrap_or(u64::MAX).max(1);
    SnapshotOptions { bytes_per_heartbeat, ..SnapshotOptions::default() }
}

/// Where the log waits for its disk; from a thread of its own it wakes the loop.
fn log_io(mode: WalMode, wake: &Arc<Notify>) -> LogIo {
    match mode {
        WalMode::Inline => LogIo::Inline,
        WalMode::Auto | WalMode::Thread => {
            let wake = Arc::clone(wake);
            LogIo::Thread(Waker::new(move || wake.notify_one()))
        }
    }
}

/// Settings of a log that can hold every command that this server lets in.
pub(super) fn log_options(config: &Config) -> Result<wal::Options, ServeError> {
    let mut options = wal::Options::with_segment_bytes(config.wal.segment_bytes);
    let command_bytes_max = u64::from(config.limits.command.command_bytes_max);
    options.record_bytes_max = options.record_bytes_max.max(command_bytes_max);
    options.batch_bytes_max =
        options.batch_bytes_max.max(options.record_bytes_max + LOG_BATCH_MARGIN_BYTES);
    if config.raft.fsync == Fsync::UnsafeNever {
        options.fsync = wal::Fsync::UnsafeNever;
    }
    options.validate().map_err(|_| ServeError::SegmentTooSmall {
        segment_bytes: config.wal.segment_bytes,
        command_bytes_max,
    })?;
    Ok(options)
}

/// A batch of the log takes less than this beside its records.
const LOG_BATCH_MARGIN_BYTES: u64 = 4096;
