//! The server. Clients of the binary protocol and other servers connect to the same address, and
//! say in their first frame which they are. An optional second address serves HTTP.
//!
//! The calling thread runs the event loop. Tasks read the sockets of peers into an inbox, and front
//! ends queue the requests of clients. One turn of the loop passes all of that to the replica:
//! messages for followers leave first, then the log is written, and then the responses go back to
//! the front ends. With `[node] io_threads` above 0, other threads serve the clients' connections.
//!
//! `Server` owns parts, each with fields of its own:
//!
//! | part | folder or file | contents |
//! |---|---|---|
//! | `peers` | `peer/` | the other servers: connections, identities, requests to join |
//! | `bootstrap` | `bootstrap/` | the steps from an empty directory into a cluster |
//! | `phase` | `replica.rs` | the replica and its data directory, once there is a cluster |
//! | `maintenance` | `../leader/` | what a leader proposes: level, minutes, compactions, expiries |
//! | `meter` | `meter/` | latency, stalls and other metrics |
//! | `sync_policy` | `sync_policy.rs` | whether the event loop or another thread syncs the log |
//! | `tls` | `tls/` | certificates, handshakes and reloads |
//! | `warnings` | `warnings/` | the warnings that `kvctl status` shows |
//!
//! Read `state.rs` first, then `event_loop.rs`. Requests are handled in `../service/`, for which
//! `host.rs` implements the interface to the server. Whether a message of another server is
//! accepted is decided in [`peer_identity`](crate::peer_identity).

mod bootstrap;
mod check;
mod details;
mod error;
mod etcd_data;
mod event_loop;
mod events;
mod failover;
mod free_memory;
mod host;
mod inbox;
#[doc(hidden)]
pub mod layout;
mod log;
mod log_directory;
mod loop_timer;
mod member_changes;
mod meter;
mod net;
mod options;
mod peer;
mod platform;
mod quorum_loss;
mod rarely;
mod removal;
mod replica;
#[doc(hidden)]
pub mod root_reset;
mod scrub;
mod silent_followers;
mod snapshot_jobs;
mod state;
mod status;
mod sync_policy;
mod taken_id;
mod text;
mod tls;
mod unapplied_auth;
mod warnings;

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet, spawn_local};
use tokio::time::{Instant, sleep, timeout, timeout_at};

#[doc(hidden)]
pub use bootstrap::blocked_reason;
#[doc(hidden)]
pub use check::{check_certificates, check_config};
pub use error::ServeError;
#[doc(hidden)]
pub use etcd_data::{EtcdData, TAKEOVER_PATH, etcd_cluster_id, takeover_cluster_name};
pub use events::{EVENT_NAMES, Event, Field};
#[doc(hidden)]
pub use events::{Level, LogSubscription, Logger, Record};
#[doc(hidden)]
pub use net::process_limits::raise_file_limit;
#[doc(hidden)]
pub use net::source_address::connect_from;
pub use options::{Exposure, ServeOptions};
#[doc(hidden)]
pub use options::{HttpLaunch, Launch, MetricsLaunch, TurnRunner};
#[doc(hidden)]
pub use quorum_loss::prepare_forced_cluster;
#[doc(hidden)]
pub use quorum_loss::{
    FirstRevision, FirstRevisionError, NewClusterError, ReservedAddress, RestorePlan, Restored,
    check_restore_directory, long_revision_warning, prepare_recovery_at, restore, restore_imported,
    restore_member, restore_with_history,
};
pub use quorum_loss::{Recovery, prepare_recovery};
#[doc(hidden)]
pub use taken_id::TakenId;
#[doc(hidden)]
pub use tls::StandaloneTls;

use self::error::Failures;
use self::event_loop::EventLoop;
use self::events::EventSink;
pub(crate) use self::events::LogFeed;
use self::loop_timer::LoopTimer;
use self::net::bind::{Bound, SHARES_PORTS};
use self::net::connection_limits::ConnectionLimits;
use self::net::http_listener::BoundHttp;
use self::net::metrics_listener::BoundMetrics;
use self::net::process_limits::{self, ClientLimit};
use self::options::Settings;
use self::rarely::rarely_ready;
use self::state::{Server, SharedServer};
use self::tls::ServerTls;
use crate::frontend::{HttpFrontEnd, PoolOptions, WorkerPool};
use crate::service::{Service, ServiceOptions};

/// The time that requests in flight have to finish when the server shuts down.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The part of that time in which the server waits for its HTTP connections to close.
const HTTP_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// So many tasks may run before the next turn: whatever a thousand clients have sent is to share
/// one write, and a turn is not to wait for more than that.
const TASKS_A_TURN: u32 = 1024;

/// Runs a server on this thread until `shutdown` completes. `events` receives what happens.
///
/// Before it returns, it waits up to 10 s for its helper threads. The data directory stays locked
/// for as long as one of them, or a slow command such as a large delete, is still running.
///
/// # Errors
/// It could not start, or the disk or a committed command made it stop.
pub fn serve(
    options: ServeOptions,
    events: Arc<dyn Fn(&Event) + Send + Sync>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    run_on_this_thread(run(options.into(), events, shutdown), HELPERS_TIMEOUT)
}

/// The same as [`serve`], with all settings, for a process that exits afterwards. The data
/// directory may still be locked when it returns.
///
/// # Errors
/// As for [`serve`].
#[doc(hidden)]
pub fn serve_launch(
    launch: Launch,
    events: Arc<dyn Fn(&Event) + Send + Sync>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    // Do not wait for helper threads: looking up a name may take long, and the writing of a
    // snapshot has been asked to end.
    run_on_this_thread(run(launch, events, shutdown), Duration::ZERO)
}

/// Runs a server on this thread until `killed` completes. It ends in the middle of whatever it
/// does, as a process that is killed.
///
/// # Errors
/// As for [`serve`].
#[cfg(feature = "testing")]
pub(crate) fn serve_until_killed<T>(
    launch: Launch,
    events: Arc<dyn Fn(&Event) + Send + Sync>,
    killed: impl Future<Output = T>,
) -> Result<(), ServeError> {
    let server = async {
        tokio::select! {
            result = run(launch, events, std::future::pending()) => result,
            _ = killed => Ok(()),
        }
    };
    run_on_this_thread(server, HELPERS_TIMEOUT)
}

/// How long an embedded server waits for its helper threads. A thread that writes a snapshot keeps
/// the data directory locked until it ends, which would make a restart fail.
const HELPERS_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs it, and waits at most so long for its helper threads.
fn run_on_this_thread(
    server: impl Future<Output = Result<(), ServeError>>,
    helpers_timeout: Duration,
) -> Result<(), ServeError> {
    let runtime = local_runtime().map_err(ServeError::Runtime)?;
    let result = runtime.block_on(server);
    runtime.shutdown_timeout(helpers_timeout);
    result
}

/// The runtime of the event loop, or of an I/O thread.
fn local_runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .event_interval(TASKS_A_TURN)
        // Helper threads write snapshots and scrub the log. The threads that serve clients must not
        // wait for a processor because of them.
        .on_thread_start(platform::lower_thread_priority)
        .enable_all()
        .build_local(LocalOptions::default())
}

/// Starts the workers, and makes the event loop that serves them.
fn start_workers(
    server: &SharedServer,
    io_threads: u16,
    wake: Arc<Notify>,
    http: Option<Arc<dyn HttpFrontEnd>>,
) -> Result<(Rc<WorkerPool>, EventLoop), ServeError> {
    let Server { settings, started, logger, .. } = &*server.borrow();
    let workers = WorkerPool::start(&PoolOptions {
        io_threads,
        started: started.into_std(),
        limits: settings.limits,
        heartbeat: Duration::from_millis(settings.timing.heartbeat_ms.into()),
        election_timeout: settings.election_timeout_max(),
        wake_event_loop: Arc::clone(&wake),
        http,
        login_policy: Arc::clone(&settings.login_policy),
        log: logger.feed(),
        runtime: local_runtime,
    });
    let workers = Rc::new(workers.map_err(ServeError::Runtime)?);
    let mut service = Service::new(ServiceOptions {
        election_timeout: settings.election_timeout_max(),
        limits: settings.limits,
        nonce: getrandom::u64()?,
    });
    service.advertise(server.borrow().attributes());
    let timer = LoopTimer::new(wake);
    Ok((Rc::clone(&workers), EventLoop::new(Rc::clone(server), service, workers, timer)))
}

/// Loads the certificates, takes the addresses and opens the data directory.
async fn open(
    options: &ServeOptions,
    mut settings: Settings,
    http: Option<HttpLaunch>,
    sinks: (EventSink, Logger),
    wake: &Arc<Notify>,
    failures: &Failures,
) -> Result<(Server, Vec<Bound>, Option<BoundHttp>), ServeError> {
    let tls = options.config.tls().map(|tls| ServerTls::load(tls, &options.id)).transpose()?;
    let exposure = options.allowed_exposure();
    let mut bound = Vec::new();
    for listen in &settings.listen {
        bound.push(Bound::take(listen, exposure).await?);
    }
    settings.name_port(&listening_addresses(&bound));
    let http = match http {
        Some(http) => BoundHttp::take(http, exposure, options.config.tls(), &mut settings).await?,
        None => None,
    };
    let data_dir = settings.open_data_dir()?;
    let own = http.iter().flat_map(|http| http.launch.address.all());
    let own: Vec<&str> = own.chain([settings.address.as_str()]).collect();
    let tls = tls.map(|tls| tls.add_self_signed(&options.id, &settings.data, &own)).transpose()?;
    for bound in &bound {
        for text in bound.warnings(&settings.address, exposure) {
            settings.add_warning("listen-address", text);
        }
    }
    let warnings = settings.warnings.clone();
    let mut server = Server::new(settings, data_dir, sinks, Arc::clone(wake), failures.clone());
    server.tls = tls.map(Rc::new);
    server.set_configured_servers(&options.config);
    warnings.into_iter().for_each(|(kind, text)| server.warn_of_start(kind, text));
    Ok((server, bound, http))
}

fn listening_addresses(bound: &[Bound]) -> Vec<SocketAddr> {
    bound.iter().flat_map(Bound::addresses).copied().collect()
}

/// Runs the server, and logs the remaining summaries however it ends.
async fn run(
    mut launch: Launch,
    events: EventSink,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let default = || events::warnings_to(Arc::clone(&events), &launch.options.id);
    let logger = launch.logger.take().unwrap_or_else(default);
    spawn_local(logger.clone().log_summaries());
    let shares_ports = launch.shares_ports;
    let server = run_server(launch, (events, logger.clone()), shutdown);
    let result = SHARES_PORTS.scope(shares_ports, server).await;
    logger.close();
    result
}

async fn run_server(
    launch: Launch,
    sinks: (EventSink, Logger),
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let wake = Arc::new(Notify::new());
    let (io_threads, settings) = (launch.io_threads(), Settings::new(&launch, &wake)?);
    let Launch { options, on_start, http, metrics, reload, turn_runner, .. } = launch;
    let metrics_limit = metrics.as_ref().map(|_| ClientLimit::of_metrics());
    let limit =
        ClientLimit::of_process(options.config.limits.connections_max, io_threads, metrics_limit);
    let metrics = match metrics {
        Some(metrics) => Some(BoundMetrics::take(metrics).await?),
        None => None,
    };
    let (failures, mut failed) = Failures::new();
    let (mut server, bound, http) = open(&options, settings, http, sinks, &wake, &failures).await?;
    let limited = [limit.warning(), process_limits::file_size_warning()].into_iter().flatten();
    limited.for_each(|text| server.warn_of_start("resource-limit", text));
    let server = Rc::new(RefCell::new(server));
    // While a log is being opened, dials are refused: a server that asks whether the last process
    // of this one is gone is not kept waiting for its answer.
    if server.borrow().is_member_of_cluster() {
        server.borrow_mut().advance_bootstrap()?;
    }
    let listens_on = listening_addresses(&bound);
    let discovery_time = bootstrap::advance::discovery_time(&listens_on);
    let mut shutdown = pin!(shutdown);
    if is_over(shutdown.as_mut()).await {
        return server.borrow_mut().close();
    }
    let front_end = http.as_ref().map(|http| Arc::clone(&http.launch.front_end));
    let front_end = front_end.or(metrics.as_ref().map(|it| Arc::clone(&it.launch.front_end)));
    let (workers, mut event_loop) = start_workers(&server, io_threads, wake, front_end)?;
    event_loop.turn_runner = turn_runner;
    if let Some(on_start) = on_start {
        on_start(workers.handle());
    }
    let listeners = bound.into_iter().map(Bound::listen).collect::<Result<Vec<_>, _>>()?;
    let listeners = listeners.into_iter().flatten().collect();
    let limits = Rc::new(ConnectionLimits::new(limit));
    server.borrow_mut().meter.clients = Some(limits.clients());
    let mut accepting = net::listener::accept_all(&server, &workers, listeners, &limits);
    let mut accepting_http = JoinSet::new();
    let http_listening = http
        .map(|http| http.accept(&server.borrow(), &mut accepting_http, &workers, &limits))
        .transpose()?;
    server.borrow().emit_listening(listens_on);
    http_listening.into_iter().for_each(|record| server.borrow().log(record));
    let _probed = metrics.map(|it| it.accept(&server.borrow(), &workers)).transpose()?;
    server.borrow_mut().advance_bootstrap()?;
    spawn_tasks(&server, &workers, &failures, discovery_time, reload);
    let scrubbing = spawn_local(scrub::run(Rc::clone(&server), failures));
    let moving = spawn_local(layout::schedule::run(Rc::clone(&server)));
    tokio::select! {
        error = event_loop.run() => return Err(error),
        Some(error) = rarely_ready(failed.recv()) => return Err(error),
        () = rarely_ready(shutdown) => {}
        () = rarely_ready(removal::run(&server, &workers, accepting_http)) => {}
    }
    accepting.abort_all();
    scrubbing.abort();
    workers.state().set_stopping();
    stop(&server, &mut event_loop, &limits, moving).await
}

/// Starts the tasks that run next to the event loop until the server ends.
fn spawn_tasks(
    server: &SharedServer,
    workers: &WorkerPool,
    failures: &Failures,
    discovery_time: Duration,
    reload: Arc<Notify>,
) {
    spawn_local(peer::outbound::follow_members(Rc::clone(server)));
    spawn_local(peer::join::request_to_join(Rc::clone(server)));
    spawn_local(peer::claims::run(Rc::clone(server)));
    spawn_local(peer::relocate::run(Rc::clone(server)));
    spawn_local(end_discovery_after(discovery_time, Rc::clone(server), failures.clone()));
    spawn_local(tls::reload::run(Rc::clone(server), reload));
    spawn_local(warnings::security::log_changes(Rc::clone(server)));
    spawn_local(silent_followers::run(Rc::clone(server)));
    spawn_local(root_reset::run(Rc::clone(server), workers.handle()));
    spawn_local(free_memory::run(Rc::clone(server)));
    spawn_local(bootstrap::presence::run(Rc::clone(server), failures.clone()));
}

/// Stops in good order: another server leads, every client has its answer, the log is closed.
async fn stop(
    server: &SharedServer,
    event_loop: &mut EventLoop,
    limits: &ConnectionLimits,
    moving: JoinHandle<()>,
) -> Result<(), ServeError> {
    server.borrow().emit(&Event::Stopping);
    event_loop.transfer_leadership().await?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    // etcd's clients do not retry writes, so requests are served until the clients have moved to
    // another server.
    tokio::select! {
        biased;
        _ = timeout(HTTP_STOP_TIMEOUT, http_closed(limits)) => {}
        error = event_loop.run() => return Err(error),
    }
    // What has not ended by then is unknown to its client, as after any lost connection.
    if let Ok(result) = timeout_at(deadline, event_loop.drain()).await {
        result?;
    }
    server.borrow_mut().close()?;
    // The task reports its own errors, and the next start completes its work.
    let _ = moving.await;
    server.borrow().emit(&Event::Stopped);
    Ok(())
}

async fn http_closed(limits: &ConnectionLimits) {
    while limits.has_http_connections() {
        sleep(Duration::from_millis(2)).await;
    }
}

/// Whether the server was asked to end before it listens. The first poll of `shutdown` also begins
/// to listen for signals, so that one that is sent as soon as the server listens ends it in good
/// order.
async fn is_over(mut shutdown: Pin<&mut impl Future<Output = ()>>) -> bool {
    poll_fn(|context| Poll::Ready(shutdown.as_mut().poll(context).is_ready())).await
}

/// A server creates a cluster only after the servers that know it from another one, if there are
/// any, have dialled it: they try again and again while it is away.
async fn end_discovery_after(time: Duration, server: SharedServer, failures: Failures) {
    sleep(time).await;
    while server.borrow_mut().bootstrap.take_postponement() {
        sleep(time).await;
    }
    let advanced = server.borrow_mut().end_discovery();
    if let Err(error) = advanced {
        failures.report(error);
    }
}
