//! A server in this process, with known keys and value files whose reads a test controls.

use std::net::SocketAddrV4;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, mpsc};
use std::{env, io, thread};

use kvstore::config::{Config, Fsync, HttpAddress, ServerConfig};
use kvstore::server::{Event, HttpLaunch, Launch, ServeError, serve};
use kvstore::value_files::ValueOptions;
use model::InterceptedDisk;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::sync::oneshot;
use verify::cluster::{eventually, free_addresses};
use verify::http::{Gateway, LIMIT, base64};
use wal::{Disk, File, RealDisk};

/// The revision that sets `k` to "old value". The next one sets it to "new value".
pub(super) const OLD: u64 = 10;

/// The revision that replaces each [`small`] value under `big/` with a [`large`] one.
pub(super) const LARGE: u64 = OLD + 3;

/// The large values add up to 660 kB, which exceeds a chunk, a page and a message of RangeStream.
pub(super) const BIG_KEYS: usize = 20;

/// The lease of the leader of the election `e`.
pub(super) const LEASE: u64 = 7;

/// The error of a load that fails.
pub(super) const CAUSE: &str = "injected read error";

pub(super) fn small(number: usize) -> String {
    format!("small {number:02}")
}

/// The order of these values is the reverse of the order of their keys.
pub(super) fn large(number: usize) -> String {
    format!("{:02}-", 99 - number).repeat(11_000)
}

/// What happens to a load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Loads {
    #[default]
    Succeed,
    /// It waits until the test chooses something else.
    Block,
    Fail,
    /// Only the last large value fails, so a long response has already begun.
    FailLate,
}

#[derive(Debug, Default)]
pub(super) struct TestStore {
    state: Mutex<State>,
    changed: Condvar,
}

/// The counts start at the latest call of [`TestStore::set`].
#[derive(Debug, Default)]
pub(super) struct State {
    loads: Loads,
    pub(super) read_count: usize,
    pub(super) failure_count: usize,
}

impl TestStore {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(super) fn set(&self, loads: Loads) {
        let mut state = self.state();
        (state.loads, state.read_count, state.failure_count) = (loads, 0, 0);
        self.changed.notify_all();
    }

    pub(super) fn is_failing(&self) -> bool {
        matches!(self.state().loads, Loads::Fail | Loads::FailLate)
    }

    /// Each file has one value, and each load opens it.
    fn open(&self, disk: &dyn Disk, name: &str) -> io::Result<Box<dyn File>> {
        let mut state = self.state();
        state.read_count += 1;
        let mut state = self.changed.wait_while(state, |it| it.loads == Loads::Block).unwrap();
        // The compressed value contains its first characters.
        let start = &large(BIG_KEYS - 1)[..3];
        let is_last = || {
            let content = std::fs::read(disk.path(name)).unwrap();
            content.windows(3).any(|bytes| bytes == start.as_bytes())
        };
        if state.loads == Loads::Fail || state.loads == Loads::FailLate && is_last() {
            state.failure_count += 1;
            return Err(io::Error::other(CAUSE));
        }
        disk.open(name)
    }
}

pub(super) struct Server {
    pub(super) store: Arc<TestStore>,
    pub(super) native: SocketAddrV4,
    pub(super) gateway: Gateway,
    /// Dropping it shuts the server down.
    running: Option<oneshot::Sender<()>>,
    result: Mutex<mpsc::Receiver<Result<(), ServeError>>>,
    _directory: TempDir,
}

impl Server {
    /// Starts a server that keeps every value in a file of its own, and none in memory.
    pub(super) fn start() -> Server {
        Server::start_with(0)
    }

    /// Starts a server that keeps every value inline.
    pub(super) fn start_without_store() -> Server {
        Server::start_with(u64::MAX)
    }

    fn start_with(inline_bytes_max: u64) -> Server {
        let [native, http] = free_addresses(2)[..] else { unreachable!() };
        let (directory, store) = (TempDir::new().unwrap(), Arc::<TestStore>::default());
        let (mut config, id, address) = (Config::default(), "s1".to_owned(), native.to_string());
        config.cluster = "test".to_owned();
        config.servers = vec![ServerConfig { id, address, ..ServerConfig::default() }];
        config.raft.fsync = Fsync::UnsafeNever;
        config.wal.segment_bytes = 8 << 20;

        let mut launch = Launch::new("s1".to_owned(), config);
        // Without I/O threads, a load on a worker would stop the event loop.
        let io_threads = env::var("KVCTL_IO_THREADS").map_or(0, |it| it.parse().unwrap());
        launch.config.node.io_threads = Some(io_threads);
        (launch.data, launch.is_temporary) = (Some(directory.path().join("s1")), true);
        launch.values = Some(ValueOptions {
            inline_bytes_max,
            file_bytes: 1,
            cache_bytes: 0,
            load_attempts_max: 2,
            scrub_bytes_per_second: 0,
        });
        let (disk, reads) = (RealDisk::open(directory.path().join("s1")), Arc::clone(&store));
        let open = Arc::new(move |disk: &dyn Disk, name: &str| reads.open(disk, name));
        launch.disk = Some(InterceptedDisk::around(disk.unwrap(), open));
        let address = HttpAddress::single(http.to_string(), None);
        let front_end = Arc::new(kvhttp::FrontEnd::new(launch.config.http.clone(), &address));
        launch.http = Some(HttpLaunch { address, is_optional: false, front_end });

        let ((running, stopped), (ended, result)) = (oneshot::channel(), mpsc::channel());
        let shutdown = async { drop(stopped.await) };
        thread::spawn(move || {
            ended.send(serve(launch, Arc::new(|_: &Event| {}), shutdown)).ok();
        });
        let (gateway, running, result) = (Gateway { address: http }, Some(running), result.into());
        let server = Server { store, native, gateway, running, result, _directory: directory };
        gateway.wait_until_healthy();
        server.fill();
        server.wait_until_flushed();
        server.store.set(Loads::Succeed);
        server
    }

    fn fill(&self) {
        // Fixed revisions let the table of operations name them.
        assert!((0..OLD).any(|_| self.put("padding", "") == OLD - 1));
        self.put("k", "old value");
        self.put("k", "new value");
        for value in [small, large] {
            let put = |number| {
                let (key, value) = (base64(format!("big/{number:02}")), base64(value(number)));
                json!({ "request_put": { "key": key, "value": value } })
            };
            let puts: Vec<Value> = (0..BIG_KEYS).map(put).collect();
            self.gateway.call("/v3/kv/txn", &json!({ "success": puts }));
        }
        assert_eq!(self.put("w", "before"), LARGE + 1);
        self.gateway.call("/v3/lease/grant", &json!({ "ID": LEASE, "TTL": 3600 }));
        self.gateway.call("/v3/election/campaign", &campaign());
    }

    /// Waits until no value is in memory.
    pub(super) fn wait_until_flushed(&self) {
        eventually("the flush of all values", LIMIT, || {
            let metrics = self.gateway.get("/metrics").1;
            let is_empty = |name| metrics.contains(&format!("kvctl_value_{name}_bytes 0\n"));
            (is_empty("pending") && is_empty("cache")).then_some(())
        });
    }

    /// Returns the revision of the write.
    pub(super) fn put(&self, key: &str, value: &str) -> u64 {
        self.revision_after("/v3/kv/put", &json!({ "key": base64(key), "value": base64(value) }))
    }

    pub(super) fn revision(&self) -> u64 {
        self.revision_after("/v3/kv/range", &json!({ "key": base64("k"), "count_only": true }))
    }

    fn revision_after(&self, path: &str, request: &Value) -> u64 {
        self.gateway.call(path, request)["header"]["revision"].as_str().unwrap().parse().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.store.set(Loads::Succeed);
        self.running = None;
        // The directory must outlive the server.
        let _ = self.result.get_mut().map(|result| result.recv_timeout(LIMIT));
    }
}

/// The request with which the leader of the election `e` was elected.
pub(super) fn campaign() -> Value {
    json!({ "name": base64("e"), "lease": LEASE, "value": base64("leader") })
}
