//! What a server is started with: options and configuration, checked and put together.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::driver::{Driver, Input};
use raft::node::{Config as NodeConfig, Incarnation, InvalidNodeId, NodeId};
use raft::replica::{Fatal, Transport};
use raft::storage::{DataDir, LogIo, LogOptions, Preallocation, SnapshotOptions, Waker};
use tokio::sync::Notify;

use super::error::ServeError;
use super::events::Logger;
use super::layout::{Layout, Prepared};
use super::warnings::insecure;
use crate::config::{
    AuthConfig, Config, Fsync, HistoryConfig, HttpAddress, HttpUrl, MembershipConfig, NodeOptions,
    RaftConfig, Source, TlsConfig, WalMode, check_directory,
};
use crate::frontend::{Handle, HttpFrontEnd, LoginPolicy};
use crate::service::Machine;
use crate::store::command::CommandLimits;
use crate::wire::handshake::Timing;

/// How a server is started.
#[derive(Clone, Debug)]
pub struct ServeOptions {
    /// Which server of the configuration file this is.
    pub id: String,
    /// The configuration.
    pub config: Config,
    /// A data directory that is not the one in the configuration.
    pub data: Option<PathBuf>,
    /// Where others reach it, if not as the configuration says.
    pub address: Option<String>,
    /// Where it listens, if not as the configuration says, nor where others reach it.
    pub listen: Option<String>,
    /// Addresses of a cluster's servers: it waits to be taken into that cluster, and founds none.
    pub join: Option<Vec<String>>,
    /// Who may reach it.
    pub exposure: Exposure,
    /// Its data directory is removed when it ends, so it does not warn that its cluster is new.
    pub is_temporary: bool,
}

/// How a server is started, with everything that [`ServeOptions`] has no field for.
#[doc(hidden)]
#[non_exhaustive]
pub struct Launch {
    /// The options that released programs know.
    pub options: ServeOptions,
    /// `[node] io_threads`; `None` follows the number of cores.
    pub io_threads: Option<u64>,
    /// `[wal] disk`. It takes the place of the value in `options`.
    pub wal_mode: WalMode,
    /// `[wal] dir`.
    pub wal_dir: Option<PathBuf>,
    /// The layout of a new data directory.
    pub layout: Layout,
    /// A server that waits to join stops with [`TakenId`](super::TakenId) if it needs another ID.
    pub stops_if_id_is_taken: bool,
    /// Other programs may listen on the same ports, with `SO_REUSEPORT`.
    pub shares_ports: bool,
    /// How the server enters and leaves its cluster.
    pub membership: MembershipConfig,
    /// The other keys of `[node]`.
    pub node: NodeOptions,
    /// `[auth]`.
    pub auth: AuthConfig,
    /// Receives the server's handle before the server listens.
    pub on_start: Option<Box<dyn FnOnce(Handle) + Send>>,
    /// The HTTP address, if the server has one.
    pub http: Option<HttpLaunch>,
    /// The listener for health checks and metrics, if the server has one.
    pub metrics: Option<MetricsLaunch>,
    /// The log. Without it, problems that have no `Event` are passed on as warnings.
    pub logger: Option<Logger>,
    /// Notify it to make the server reload the files of `[tls]` at once.
    pub reload: Arc<Notify>,
    /// Only the servers of `kvctl demo` have one.
    pub turn_runner: Option<Box<dyn TurnRunner>>,
}

/// Runs each turn of the replica in place of the event loop, so that it can observe the replica and
/// control its clock.
#[doc(hidden)]
pub trait TurnRunner: Send {
    /// Calls [`Driver::turn`] once, at the time `now`, and returns when the next turn is due.
    ///
    /// # Errors
    /// The error of the driver.
    fn turn(
        &mut self,
        driver: &mut Driver<Machine>,
        inputs: Vec<Input>,
        transport: &mut dyn Transport,
        now: Duration,
    ) -> Result<Duration, Fatal>;
}

/// How a server serves its HTTP address.
#[doc(hidden)]
pub struct HttpLaunch {
    /// The address.
    pub address: HttpAddress,
    /// If the address cannot be used, the server warns and runs without it.
    pub is_optional: bool,
    /// Serves the connections.
    pub front_end: Arc<dyn HttpFrontEnd>,
}

/// How a server serves its listener for health checks and metrics.
#[doc(hidden)]
pub struct MetricsLaunch {
    /// The addresses to bind.
    pub listen: Vec<HttpUrl>,
    /// Serves the connections. If the server has an HTTP address, it is the front end of that.
    pub front_end: Arc<dyn HttpFrontEnd>,
}

impl From<ServeOptions> for Launch {
    fn from(options: ServeOptions) -> Launch {
        let (logger, reload) = (None, Arc::default());
        Launch {
            wal_mode: options.config.wal.disk.into(),
            options,
            io_threads: None,
            membership: MembershipConfig::default(),
            node: NodeOptions::default(),
            auth: AuthConfig::default(),
            wal_dir: None,
            layout: Layout::Flat,
            stops_if_id_is_taken: false,
            shares_ports: false,
            on_start: None,
            http: None,
            metrics: None,
            logger,
            reload,
            turn_runner: None,
        }
    }
}

impl Launch {
    /// The number of I/O threads. With one or two cores, passing requests between threads costs
    /// more than it gains. Otherwise half of the cores are left to the event loop and its helpers.
    pub(super) fn io_threads(&self) -> u16 {
        const DEFAULT_MAX: u64 = 8;
        let default = || match std::thread::available_parallelism().map_or(1, usize::from) {
            ..=2 => 0,
            cores => DEFAULT_MAX.min(cores as u64 / 2),
        };
        u16::try_from(self.io_threads.unwrap_or_else(default)).unwrap_or(u16::MAX)
    }
}

/// Who may reach a server that accepts plaintext. One that requires TLS may listen on any address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    /// Only this machine: any other address is refused.
    LoopbackOnly,
    /// Every machine that reaches the address; the operator has been warned.
    Insecure,
}

impl ServeOptions {
    /// The addresses on which the server may listen.
    pub(super) fn allowed_exposure(&self) -> Exposure {
        if self.config.requires_tls() { Exposure::Insecure } else { self.exposure }
    }
}

/// What a server was started with, checked.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) id: NodeId,
    /// The member's full name.
    pub(super) name: String,
    /// Whether servers dial each other with TLS.
    pub(super) peer_has_tls: bool,
    /// Where clients and the other servers reach it.
    pub(super) address: String,
    /// Where it listens. Each may be a name with several addresses.
    pub(super) listen: Vec<String>,
    /// The URLs at which clients reach its HTTP addresses.
    pub(super) client_urls: Vec<String>,
    /// The name of the cluster; empty as long as a server that joins has not been told.
    pub(super) cluster: String,
    /// The configuration file; `None` without one, and for a server that only joins.
    pub(super) file: Option<PathBuf>,
    /// The configuration file, also of a server that only joins.
    pub(super) config_file: Option<PathBuf>,
    /// The servers of the configuration file, which found the cluster.
    pub(super) initial_servers: Vec<ServerAddr>,
    /// Where a server that only joins announces itself.
    pub(super) join: Option<Vec<String>>,
    pub(super) data: PathBuf,
    pub(super) stops_if_id_is_taken: bool,
    pub(super) layout: Layout,
    /// The directory of the state: `data` or one below it. It is known once that is open.
    pub(super) state: PathBuf,
    pub(super) tick: Duration,
    pub(super) timing: Timing,
    /// The shortest and the longest election timeout.
    pub(super) election_ticks: (u32, u32),
    /// A snapshot is written when the log has grown by so much.
    pub(super) snapshot_every_bytes: u64,
    pub(super) limits: CommandLimits,
    pub(super) history: HistoryConfig,
    /// The keys and values that `kvctl status` compares between servers.
    pub(super) shared: Vec<(String, String)>,
    pub(super) log: LogOptions,
    pub(super) wal_mode: WalMode,
    pub(super) wal_dir: Option<PathBuf>,
    /// The cluster was founded before: with an empty directory this server founds none.
    pub(super) cluster_exists: bool,
    pub(super) membership: MembershipConfig,
    pub(super) node: NodeOptions,
    pub(super) login_policy: Arc<LoginPolicy>,
    /// Its data directory is removed when it ends.
    pub(super) is_temporary: bool,
    /// The kind and the text of each warning about these settings.
    pub(super) warnings: Vec<(&'static str, String)>,
}

impl Settings {
    /// Checks the options. `wake` wakes the event loop when the log has written.
    pub(super) fn new(launch: &Launch, wake: &Arc<Notify>) -> Result<Self, ServeError> {
        let (options, wal_mode) = (&launch.options, launch.wal_mode);
        let config = &options.config;
        let id = NodeId::new(&options.id)?;
        let server = |server: &crate::config::ServerEntry| -> Result<ServerAddr, InvalidNodeId> {
            Ok(ServerAddr { id: NodeId::new(&server.id)?, address: server.address.clone() })
        };
        let mut initial_servers =
            config.servers.iter().map(server).collect::<Result<Vec<_>, _>>()?;
        initial_servers.sort();
        let (data, odd_name) = match &options.data {
            Some(data) if config.is_generated() => (data.clone(), None),
            Some(data) => (data.clone(), check_directory(data)?),
            None => (config.data.directory(&options.id), config.data.check(&options.id)?),
        };
        let (cluster, address) = cluster_and_address(options, &data)?;
        if options.join.is_some() {
            initial_servers.clear();
        }
        let (raft, file) = (&config.raft, config.file().map(PathBuf::from));
        let tick = raft.heartbeat / NodeConfig::TICKS_PER_HEARTBEAT;
        let ticks = |time: Duration| {
            u32::try_from(time.as_nanos().div_ceil(tick.as_nanos().max(1))).unwrap_or(u32::MAX)
        };
        Ok(Settings {
            id,
            name: config.member_name(&options.id).to_owned(),
            peer_has_tls: config.tls().is_some_and(TlsConfig::dials_peers_with_tls),
            listen: listen_addresses(options, &address),
            address,
            client_urls: Vec::new(),
            cluster,
            file: file.clone().filter(|_| options.join.is_none()),
            config_file: file,
            initial_servers,
            join: options.join.clone(),
            state: data.clone(),
            data,
            layout: launch.layout,
            stops_if_id_is_taken: launch.stops_if_id_is_taken,
            tick,
            timing: timing(raft),
            election_ticks: (ticks(*raft.election.start()), ticks(*raft.election.end())),
            snapshot_every_bytes: raft.snapshot_every_bytes,
            limits: config.limits.command,
            history: config.history(),
            shared: super::details::shared_settings(config),
            log: LogOptions {
                wal: log_options(config)?,
                recent_bytes_max: 16 << 20,
                preallocation: Preallocation::Thread,
                snapshots: snapshot_options(raft),
                log_io: log_io(wal_mode, wake),
            },
            wal_mode,
            wal_dir: launch.wal_dir.clone(),
            cluster_exists: config.cluster_exists(),
            membership: launch.membership,
            node: launch.node,
            login_policy: Arc::new(LoginPolicy::load(&launch.auth, &options.id)?),
            is_temporary: options.is_temporary,
            warnings: warnings(options, odd_name),
        })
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
        let (Some(host), Some(first)) = (self.address.strip_suffix(":0"), listens_on.first())
        else {
            return;
        };
        let address = format!("{host}:{}", first.port());
        for server in self.initial_servers.iter_mut().filter(|server| server.id == self.id) {
            server.address.clone_from(&address);
        }
        self.address = address;
    }

    /// The longest that a server waits before it asks for votes.
    pub(super) fn election_timeout_max(&self) -> Duration {
        Duration::from_millis(self.timing.election_max_ms.into())
    }

    /// The data directory, from the root.
    pub(super) fn data_path(&self) -> PathBuf {
        std::path::absolute(&self.data).unwrap_or_else(|_| self.data.clone())
    }

    /// Opens and locks the data directory, or makes a new one.
    pub(super) fn open_data_dir(&mut self) -> Result<DataDir, ServeError> {
        let Prepared { state, warning } = self.layout.prepare(&self.data)?;
        self.state = state;
        warning.into_iter().for_each(|text| self.add_warning("data-directory", text));
        let failed = |source| ServeError::Data { path: self.data.clone(), source };
        let disk = wal::RealDisk::open(&self.state).map_err(failed)?;
        if let Some(directory) = &self.wal_dir {
            super::log_directory::place(&*disk, &self.state, directory)?;
        }
        let mut drawn = [getrandom::u64()?, getrandom::u64()?].into_iter();
        let name = Some(self.cluster.as_str()).filter(|name| !name.is_empty());
        Ok(DataDir::open(disk, self.id, name, || Incarnation(drawn.next().unwrap_or_default()))?)
    }
}

/// The name of the cluster, and where others reach the server.
fn cluster_and_address(
    options: &ServeOptions,
    data: &Path,
) -> Result<(String, String), ServeError> {
    let config = &options.config;
    let listed = config.server(&options.id).map(|server| server.address.clone());
    if options.join.is_none() {
        let listed = listed.map_err(|unlisted| match data.is_dir() {
            true => ServeError::JoinedLater { unlisted, path: data.to_owned() },
            false => unlisted.into(),
        })?;
        return Ok((config.cluster.clone(), options.address.clone().unwrap_or(listed)));
    }
    let (cluster, listed) = match config.source {
        Source::File(_) => (config.cluster.clone(), listed.ok()),
        Source::Default => (String::new(), None),
    };
    let address = options.address.clone().or(listed);
    Ok((cluster, address.ok_or_else(|| ServeError::NoAddress { id: options.id.clone() })?))
}

/// Where a server that is dialed at `address` listens.
fn listen_addresses(options: &ServeOptions, address: &str) -> Vec<String> {
    match (&options.listen, options.config.listen_addresses(&options.id)) {
        (Some(listen), _) => vec![listen.clone()],
        (None, []) => vec![address.to_owned()],
        (None, configured) => configured.to_vec(),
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
fn warnings(options: &ServeOptions, odd_name: Option<String>) -> Vec<(&'static str, String)> {
    let mut warnings = Vec::from_iter(odd_name.map(|text| ("data-directory", text)));
    if options.config.raft.fsync == Fsync::UnsafeNever {
        warnings.push(("unsafe-fsync", FSYNC_WARNING.to_owned()));
    }
    let weak = options.config.tls().map(insecure::weak_tls).unwrap_or_default();
    if options.exposure == Exposure::Insecure && weak.is_empty() {
        let text = match options.config.requires_tls() {
            true => "--insecure has no effect, because this server requires TLS; remove it",
            false => "--insecure: any client that can reach the port can read and write all data",
        };
        warnings.push(("insecure", text.to_owned()));
    }
    warnings.extend(weak.into_iter().map(|text| ("insecure", text)));
    warnings
}

/// How snapshots are written and sent, at the pace that is asked for.
fn snapshot_options(raft: &RaftConfig) -> SnapshotOptions {
    let bytes = u128::from(raft.snapshot_rate_bytes) * raft.heartbeat.as_nanos() / 1_000_000_000;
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
