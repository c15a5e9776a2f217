//! Servers in the process of a test: real ones, with their data in a temporary directory, on free
//! ports of this machine. They end with the value that holds them.
//!
//! ```no_run
//! # async fn example() -> Result<(), kvstore::Error> {
//! let mut cluster = kvstore::testing::Cluster::start(3)?;
//! let kv = cluster.client();
//! kv.set("flags/dark", "on").await?;
//! cluster.kill_leader()?;
//! assert!(kv.get("flags/dark").await?.is_some());
//! cluster.restart()?;
//! # Ok(())
//! # }
//! ```
//!
//! Nothing is synced to the disk, since no test survives a power cut; otherwise the servers do what
//! `kvctl serve` does.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use raft::node;
use tempfile::TempDir;
use tokio::sync::oneshot;

use crate::config::{Config, Fsync, RaftConfig, ServerConfig};
use crate::frontend::Handle;
use crate::server::{self, Event, Launch, ServeError};
use crate::{Client, Error};

/// How often other ports are tried, should a program take one before its server does.
const STARTS_MAX: u32 = 5;

/// How long a restart waits for the port of a killed server. A child process that another thread is
/// starting has a copy of the server's socket until its `exec`.
const PORT_WAIT_MAX: Duration = Duration::from_secs(5);

/// The pause between two attempts to take that port.
const PORT_RETRY_PAUSE: Duration = Duration::from_millis(10);

/// The longest wait for a server to listen, for a leader, and for the answer to a call.
const PATIENCE: Duration = Duration::from_secs(30);

/// A cluster in the process of a test.
#[derive(Debug)]
pub struct Cluster {
    config: Config,
    servers: Vec<TestServer>,
    events: Arc<ServerEvents>,
    client: Client,
    // Declared behind the servers, which end before their data goes.
    directory: TempDir,
}

/// A server, whether it runs or not.
#[derive(Debug)]
struct TestServer {
    id: String,
    running: Option<Running>,
}

/// A server ends when this is dropped, as if its process had been killed.
#[derive(Debug)]
struct Running {
    kill: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.kill.take());
        if let Some(thread) = self.thread.take() {
            // `run` has recorded the server's error.
            let _ = thread.join();
        }
    }
}

/// What the servers have reported.
#[derive(Debug, Default)]
struct ServerEvents {
    state: Mutex<ClusterState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct ClusterState {
    /// The servers that listen.
    listening: Vec<String>,
    /// The handle of the latest start of each server.
    handles: BTreeMap<String, Handle>,
    /// Who leads, and in which term.
    leader: Option<(u64, String)>,
    /// The servers that did not start, and why.
    failed: BTreeMap<String, ServeError>,
}

impl ClusterState {
    /// This server leads no more.
    fn forget_leader(&mut self, id: &str) {
        self.leader.take_if(|(_, leader)| leader == id);
    }
}

impl ServerEvents {
    fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, change: impl FnOnce(&mut ClusterState)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    fn note_event(&self, id: &str, event: &Event) {
        match event {
            Event::Listening { .. } => self.note(|state| state.listening.push(id.to_owned())),
            Event::Raft { event: node::Event::SteppedDown { .. }, .. } => {
                self.note(|state| state.forget_leader(id));
            }
            Event::Raft { event: node::Event::BecameLeader { term, .. }, .. } => {
                self.note(|state| {
                    if state.leader.as_ref().is_none_or(|(known, _)| *known < term.0) {
                        state.leader = Some((term.0, id.to_owned()));
                    }
                });
            }
            _ => {}
        }
    }

    /// Waits until there is what `look` looks for.
    fn wait_for<T>(
        &self,
        what: &str,
        look: impl Fn(&mut ClusterState) -> Option<T>,
    ) -> Result<T, Error> {
        let mut found = None;
        let waiting = |state: &mut ClusterState| {
            found = look(state);
            found.is_none()
        };
        let waited = self.changed.wait_timeout_while(self.state(), PATIENCE, waiting);
        drop(waited);
        found.ok_or_else(|| {
            Error::unexpected(format!("timed out after {PATIENCE:?} waiting for {what}"))
        })
    }
}

impl Cluster {
    /// Starts a cluster of so many servers, called s1, s2 and so on. It returns when they listen;
    /// the first call of a client waits for their leader.
    ///
    /// # Errors
    /// A server does not start.
    pub fn start(servers: u16) -> Result<Cluster, Error> {
        Cluster::start_with_io_threads(servers, None)
    }

    /// The same as [`start`](Self::start), with `[node] io_threads`.
    ///
    /// # Errors
    /// A server does not start.
    #[doc(hidden)]
    pub fn start_with_io_threads(servers: u16, io_threads: Option<u64>) -> Result<Cluster, Error> {
        let mut tries = 1;
        loop {
            match Cluster::try_start(servers, io_threads) {
                Err(StartError::PortTaken) if tries < STARTS_MAX => tries += 1,
                Err(StartError::PortTaken) => {
                    return Err(Error::unexpected("cannot find a free port"));
                }
                Err(StartError::Other(error)) => return Err(error),
                Ok(cluster) => return Ok(cluster),
            }
        }
    }

    fn try_start(servers: u16, io_threads: Option<u64>) -> Result<Cluster, StartError> {
        let directory = TempDir::with_prefix("kvstore-test-");
        let directory = directory.map_err(|error| failed("create a directory", &error))?;
        let addresses = free_addresses(servers).map_err(|error| failed("find a port", &error))?;
        let entries = addresses.into_iter().zip(1..);
        let mut config = Config::default();
        config.cluster = "test".to_owned();
        config.servers = Vec::from_iter(entries.map(|(address, number)| ServerConfig {
            id: format!("s{number}"),
            address,
            ..ServerConfig::default()
        }));
        config.raft = RaftConfig {
            heartbeat: Duration::from_millis(25),
            election: Duration::from_millis(250)..=Duration::from_millis(500),
            fsync: Fsync::UnsafeNever,
            ..RaftConfig::default()
        };
        config.wal.segment_bytes = 8 << 20;
        config.node.io_threads = io_threads;
        let ids = config.servers.iter().map(|server| server.id.clone());
        let servers = ids.map(|id| TestServer { id, running: None }).collect();
        let endpoints = config.servers.iter().map(|server| server.address.as_str());
        let client = Client::builder().endpoints(endpoints).timeout(PATIENCE).build();
        let client = client.map_err(StartError::Other)?;
        let events = Arc::default();
        let mut cluster = Cluster { config, servers, events, client, directory };
        cluster.start_all()?;
        Ok(cluster)
    }

    /// A client of this cluster, whose calls may take 30 seconds. All that it returns are clones of
    /// one.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client.clone()
    }

    /// Where the servers listen, with commas between them: for `KVCTL_ENDPOINTS`, and for
    /// [`Client::connect`].
    #[must_use]
    pub fn endpoints(&self) -> String {
        let addresses = self.config.servers.iter().map(|server| server.address.as_str());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Kills the server that leads, and returns its id. Waits for a leader if there is none.
    ///
    /// # Errors
    /// There is no leader, since too few servers run.
    pub fn kill_leader(&mut self) -> Result<String, Error> {
        let leader = self.leader()?;
        self.kill(&leader)?;
        Ok(leader)
    }

    /// Waits for a leader, and returns its id.
    ///
    /// # Errors
    /// There is no leader, since too few servers run.
    #[doc(hidden)]
    pub fn leader(&self) -> Result<String, Error> {
        self.events.wait_for("a leader", |state| {
            let (_, leader) = state.leader.as_ref()?;
            self.running().any(|id| id == leader).then(|| leader.clone())
        })
    }

    /// The handle of the latest start of a server.
    #[doc(hidden)]
    #[must_use]
    pub fn handle(&self, id: &str) -> Option<Handle> {
        self.events.state().handles.get(id).cloned()
    }

    /// Kills a server, as `kill -9` would.
    ///
    /// # Errors
    /// No server of this id runs.
    pub fn kill(&mut self, id: &str) -> Result<(), Error> {
        let running = self.servers.iter_mut().find(|server| server.id == id);
        let running = running.and_then(|server| server.running.take());
        let running = running.ok_or_else(|| Error::usage(format!("server {id} is not running")))?;
        drop(running);
        let mut state = self.events.state();
        state.failed.remove(id);
        state.listening.retain(|listening| listening != id);
        state.forget_leader(id);
        Ok(())
    }

    /// Starts every server that was killed, with the data that it had.
    ///
    /// # Errors
    /// One does not start.
    pub fn restart(&mut self) -> Result<(), Error> {
        let deadline = Instant::now() + PORT_WAIT_MAX;
        loop {
            match self.start_all() {
                Err(StartError::PortTaken) if Instant::now() < deadline => {
                    thread::sleep(PORT_RETRY_PAUSE);
                }
                Err(StartError::PortTaken) => {
                    return Err(Error::unexpected("another program has taken the port"));
                }
                Err(StartError::Other(error)) => return Err(error),
                Ok(()) => return Ok(()),
            }
        }
    }

    /// The ids of the servers that run.
    pub fn running(&self) -> impl Iterator<Item = &str> {
        let running = self.servers.iter().filter(|server| server.running.is_some());
        running.map(|server| server.id.as_str())
    }

    fn start_all(&mut self) -> Result<(), StartError> {
        for server in self.servers.iter_mut().filter(|server| server.running.is_none()) {
            let mut launch = Launch::new(server.id.clone(), self.config.clone());
            launch.data = Some(self.directory.path().join(&server.id));
            launch.is_temporary = true;
            server.running = Some(run(launch, &self.events)?);
        }
        let failed = self.events.wait_for("a server to start listening", |state| {
            let is_settled = |it: &TestServer| {
                state.listening.contains(&it.id) || state.failed.contains_key(&it.id)
            };
            self.servers.iter().all(is_settled).then(|| std::mem::take(&mut state.failed))
        });
        let mut failed = failed.map_err(StartError::Other)?;
        // One that did not start can be started again.
        for id in failed.keys() {
            self.kill(id).map_err(StartError::Other)?;
        }
        match failed.pop_first() {
            None => Ok(()),
            Some((_, ServeError::Listen { source, .. }))
                if source.kind() == io::ErrorKind::AddrInUse =>
            {
                Err(StartError::PortTaken)
            }
            Some((id, error)) => {
                Err(StartError::Other(Error::unexpected(format!("{id} failed to start: {error}"))))
            }
        }
    }
}

/// Why a cluster does not start.
enum StartError {
    PortTaken,
    Other(Error),
}

fn failed(doing: &str, error: &io::Error) -> StartError {
    StartError::Other(Error::unexpected(format!("cannot {doing}: {error}")))
}

/// Starts a server on a thread of its own.
fn run(mut launch: Launch, events: &Arc<ServerEvents>) -> Result<Running, StartError> {
    let (kill, killed) = oneshot::channel();
    let (id, events) = (launch.id.clone(), Arc::clone(events));
    let (noted, server) = (Arc::clone(&events), id.clone());
    launch.on_start =
        Some(Box::new(move |handle| drop(noted.state().handles.insert(server, handle))));
    let serve = move || {
        let (noted, server) = (Arc::clone(&events), id.clone());
        let sink = Arc::new(move |event: &Event| noted.note_event(&server, event));
        if let Err(error) = server::serve_until_killed(launch, sink, killed) {
            events.note(|state| drop(state.failed.insert(id, error)));
        }
    };
    let thread = thread::Builder::new().name("kvstore-test".to_owned()).spawn(serve);
    let thread = thread.map_err(|error| failed("start a thread", &error))?;
    Ok(Running { kill: Some(kill), thread: Some(thread) })
}

/// Addresses of this machine that no program uses.
fn free_addresses(count: u16) -> io::Result<Vec<String>> {
    // Each is held until all are found, so that they differ.
    let held: io::Result<Vec<TcpListener>> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    held?.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
