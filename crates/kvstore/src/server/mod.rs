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
//! | `settings` | `settings.rs` | the configuration of this server, which does not change |
//! | `local` | `local.rs` | this server's identity, its replica, and the members in its log |
//! | `events` | `events/` | the log |
//! | `bootstrap` | `bootstrap/` | the steps from an empty directory into a cluster |
//! | `peers` | `peer/` | the other servers: connections, identities, requests to join |
//! | `authorizer` | `peer/authorize.rs` | which server a peer's certificate may speak for |
//! | `membership_task` | `membership/` | replacements, moves, rollbacks and this server's removal |
//! | `maintenance` | `../leader/` | what a leader proposes: level, minutes, compactions, expiries |
//! | `meter` | `meter/` | latency, stalls and other metrics |
//! | `sync_policy` | `sync_policy.rs` | whether the event loop or another thread syncs the log |
//! | `tls` | `tls/` | certificates, handshakes and reloads |
//! | `warnings` | `warnings/` | the warnings that `kvctl status` shows |
//!
//! The listeners (`net/listeners.rs`) belong to the task that starts and stops the server.
//!
//! Read `state.rs` and `local.rs` first, then `event_loop.rs`. Requests are handled in
//! `../service/`, for which `host.rs` implements the interface to the server. Whether a message of
//! another server is accepted is decided in [`peer_identity`](crate::peer_identity).

mod audit;
mod bootstrap;
mod check;
mod comparison;
mod details;
mod error;
mod etcd_data;
mod event_loop;
mod events;
mod failover;
mod feed;
mod free_memory;
mod host;
mod inbox;
pub mod layout;
mod local;
mod log;
mod log_directory;
mod log_owner;
mod loop_timer;
mod member_changes;
mod membership;
mod meter;
mod mounts;
mod net;
mod options;
mod peer;
mod platform;
mod purge;
mod quorum_loss;
mod rarely;
mod replica;
pub mod root_reset;
mod scrub;
mod settings;
mod silent_followers;
mod snapshot_jobs;
mod state;
mod status;
mod sync_policy;
mod taken_id;
mod text;
mod tls;
mod unapplied_auth;
mod value_repair;
mod warnings;

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub use bootstrap::blocked_reason;
pub use check::{CertificateWarnings, check_config, check_server};
pub use error::ServeError;
pub use etcd_data::{EtcdData, TAKEOVER_PATH, etcd_cluster_id, takeover_cluster_name};
pub use events::{EVENT_NAMES, Event, Field};
pub use events::{Level, LogSubscription, Logger, Record};
pub use free_memory::Allocator;
pub use log_owner::refuse_shared_log;
pub use net::listener::greeting::Greeting;
pub use net::process_limits::raise_file_limit;
pub use net::{source_address::connect_from, stream_listener::StreamListener};
pub use options::Exposure;
pub use options::{HttpLaunch, Launch, MetricsLaunch, TurnRunner};
pub use peer::rehearsal::{DialError, Rehearsal};
pub use quorum_loss::Recovery;
pub use quorum_loss::prepare_forced_cluster;
pub use quorum_loss::staging::{Pace, Staging};
pub use quorum_loss::{
    FirstRevision, FirstRevisionError, NewClusterError, ReservedAddress, RestorePlan, Restored,
    Salvaged, StoppedMember, first_term, long_revision_warning, prepare_recovery, restore,
    restore_imported, restore_member, restore_with_history,
};
pub use taken_id::TakenId;
pub use tls::StandaloneTls;

use self::error::Failures;
use self::event_loop::EventLoop;
use self::events::EventSink;
use self::events::event_log::EventLog;
use self::loop_timer::LoopTimer;
use self::membership::damaged::open_successor;
use self::net::bind::SHARES_PORTS;
use self::net::listeners::{BoundAddresses, Listeners};
use self::net::metrics_listener::BoundMetrics;
use self::net::process_limits::{self, ClientLimit};
use self::rarely::rarely_ready;
use self::settings::Settings;
use self::state::{Server, SharedServer};
use self::tls::ServerTls;
use crate::frontend::{HttpFrontEnd, PoolOptions, WorkerPool};
use crate::service::{AdmissionLimits, Service, ServiceOptions};
use crate::store::compression::Compression;

/// The time that requests in flight have to finish when the server shuts down.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The part of that time in which the server waits for its HTTP connections to close.
const HTTP_STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// So many tasks may run before the next turn: whatever a thousand clients have sent is to share
/// one write, and a turn is not to wait for more than that.
const TASKS_A_TURN: u32 = 1024;

/// Runs a server on this thread until `shutdown` completes. `events` receives what happens.
///
/// It is meant for a process that exits afterwards: the data directory may still be locked when it
/// returns.
///
/// # Errors
/// It could not start, or the disk or a committed command made it stop.
pub fn serve(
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
#[cfg(feature = "testing")]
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
    let Server { settings, local, events, recorder, .. } = &*server.borrow();
    audit::start(recorder, &settings.config.audit, local.me.id, events.logger())?;
    let workers = WorkerPool::start(&PoolOptions {
        io_threads,
        started: local.started.into_std(),
        limits: settings.config.limits.command,
        heartbeat: settings.heartbeat(),
        election_timeout: settings.election_timeout_max(),
        wake_event_loop: Arc::clone(&wake),
        http,
        login_policy: Arc::clone(&settings.login_policy),
        log: events.logger().feed(),
        recorder: Arc::clone(recorder),
        runtime: local_runtime,
    });
    let workers = Rc::new(workers.map_err(ServeError::Runtime)?);
    let mut service = Service::new(ServiceOptions {
        election_timeout: settings.election_timeout_max(),
        limits: settings.config.limits.command,
        nonce: getrandom::u64()?,
        compression: Compression::IfWorthwhile,
        admission: AdmissionLimits::scaled(crate::memory_limit::scale()),
    });
    service.advertise(settings.attributes());
    let timer = LoopTimer::new(wake);
    Ok((Rc::clone(&workers), EventLoop::new(Rc::clone(server), service, workers, timer)))
}

/// Loads the certificates, takes the addresses and opens the data directory.
async fn open(
    mut settings: Settings,
    (http, metrics): (Option<HttpLaunch>, Option<MetricsLaunch>),
    events: EventLog,
    wake: &Arc<Notify>,
    failures: Failures,
) -> Result<(Server, BoundAddresses), ServeError> {
    let metrics = match metrics {
        Some(metrics) => Some(BoundMetrics::take(metrics).await?),
        None => None,
    };
    let id = settings.id.to_string();
    let tls = settings.config.tls.as_ref().map(|tls| ServerTls::load(tls, &id)).transpose()?;
    let bound = BoundAddresses::take(&mut settings, http, metrics).await?;
    let (data_dir, damaged) = match membership::exchanged::open_data_dir(&mut settings) {
        Ok(data_dir) => (data_dir, None),
        Err(error) => {
            open_successor(&settings, error).map(|(dir, damaged)| (dir, Some(damaged)))?
        }
    };
    let own: Vec<&str> = bound.http_addresses().chain([&*settings.initial_address]).collect();
    let tls = tls.map(|tls| tls.add_self_signed(&id, &settings.data, &own)).transpose()?;
    bound.add_warnings(&mut settings);
    let warnings = std::mem::take(&mut settings.warnings);
    let mut server = Server::new(settings, data_dir, tls, events, Arc::clone(wake), failures);
    server.authorizer.set_configured_servers(&server.local, &server.settings.config);
    warnings.into_iter().for_each(|(kind, text)| server.warnings.warn_of_start(kind, text));
    damaged.into_iter().for_each(|damaged| server.wait_with_damage(damaged));
    // Dials are refused while a log is being opened. A peer that checks whether the last process of
    // this server is gone therefore does not wait for a response.
    if server.local.is_member_of_cluster()
        && let Err(error) = server.advance_bootstrap()
    {
        let (successor, damaged) = open_successor(&server.settings, error)?;
        server.local.apply_with(successor);
        server.wait_with_damage(damaged);
    }
    Ok((server, bound))
}

/// Runs the server, and logs the remaining summaries however it ends.
async fn run(
    mut launch: Launch,
    events: EventSink,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let default = || Logger::new(&launch.id, |_| {});
    let logger = launch.logger.take().unwrap_or_else(default);
    spawn_local(logger.clone().log_summaries());
    let shares_ports = launch.shares_ports;
    let server = run_server(launch, EventLog::new(events, logger.clone()), shutdown);
    let result = SHARES_PORTS.scope(shares_ports, server).await;
    logger.close();
    result
}

async fn run_server(
    launch: Launch,
    events: EventLog,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let wake = Arc::new(Notify::new());
    let settings = Settings::new(&launch, &wake)?;
    let Launch { on_start, http, metrics, reload, turn_runner, .. } = launch;
    let (io_threads, connections_max) =
        (settings.io_threads(), settings.config.limits.connections_max);
    let metrics_limit = metrics.as_ref().map(|_| ClientLimit::of_metrics());
    let limit = ClientLimit::of_process(connections_max, io_threads, metrics_limit);
    let (failures, mut failed) = Failures::new();
    let (mut server, bound) = open(settings, (http, metrics), events, &wake, failures).await?;
    let limited = [limit.warning(), process_limits::file_size_warning()].into_iter().flatten();
    // Warning `resource-limit`: The open file limit or the file size limit is too low.
    limited.for_each(|text| server.warnings.warn_of_start("resource-limit", text));
    let server = Rc::new(RefCell::new(server));
    let discovery_time = bootstrap::advance::discovery_time(&bound.listens_on());
    let mut shutdown = pin!(shutdown);
    if is_over(shutdown.as_mut()).await {
        return server.borrow_mut().local.close();
    }
    let (workers, mut event_loop) = start_workers(&server, io_threads, wake, bound.front_end())?;
    event_loop.turn_runner = turn_runner;
    if let Some(on_start) = on_start {
        on_start(workers.handle());
    }
    let mut listeners = bound.listen(&server, &workers, limit)?;
    server.borrow_mut().advance_bootstrap()?;
    tokio::select! {
        biased;
        result = membership::new_cluster::check(&server) => result?,
        () = shutdown.as_mut() => return server.borrow_mut().local.close(),
    }
    spawn_tasks(&server, &workers, discovery_time, reload);
    let scrubbing = spawn_local(scrub::run(Rc::clone(&server)));
    let moving = spawn_local(layout::schedule::run(Rc::clone(&server)));
    let http = listeners.take_http();
    let removed =
        server.borrow().membership_task.wait_for_removal(&server.borrow().local, &workers, http);
    tokio::select! {
        error = event_loop.run() => return Err(error),
        Some(error) = rarely_ready(failed.recv()) => return Err(error),
        () = rarely_ready(shutdown) => {}
        () = rarely_ready(removed) => {}
    }
    listeners.close_native();
    scrubbing.abort();
    workers.state().set_stopping();
    stop(&server, &mut event_loop, &listeners, moving).await
}

/// Starts the tasks that run next to the event loop until the server ends.
fn spawn_tasks(
    server: &SharedServer,
    workers: &WorkerPool,
    discovery_time: Duration,
    reload: Arc<Notify>,
) {
    spawn_local(peer::outbound::follow_members(Rc::clone(server)));
    spawn_local(peer::reachability::probe_silent_leader(Rc::clone(server)));
    spawn_local(peer::ack_timeout::run(Rc::clone(server)));
    spawn_local(peer::ping::run(Rc::clone(server)));
    spawn_local(peer::join::request_to_join(Rc::clone(server)));
    spawn_local(peer::claims::run(Rc::clone(server)));
    spawn_local(peer::former_members::run(Rc::clone(server)));
    spawn_local(membership::run(Rc::clone(server)));
    spawn_local(end_discovery_after(discovery_time, Rc::clone(server)));
    spawn_local(tls::reload::run(Rc::clone(server), reload));
    spawn_local(warnings::security::log_changes(Rc::clone(server)));
    spawn_local(silent_followers::run(Rc::clone(server)));
    spawn_local(root_reset::run(Rc::clone(server), workers.handle()));
    spawn_local(free_memory::run());
    spawn_local(value_repair::scrub(Rc::clone(server)));
    spawn_local(value_repair::repair(Rc::clone(server)));
    spawn_local(purge::run(Rc::clone(server)));
    spawn_local(comparison::run(Rc::clone(server)));
    spawn_local(bootstrap::presence::run(Rc::clone(server)));
}

/// Stops in good order: another server leads, every client has its answer, the log is closed.
async fn stop(
    server: &SharedServer,
    event_loop: &mut EventLoop,
    listeners: &Listeners,
    moving: JoinHandle<()>,
) -> Result<(), ServeError> {
    server.borrow().events.emit(&Event::Stopping);
    event_loop.transfer_leadership().await?;
    let deadline = Instant::now() + STOP_TIMEOUT;
    // etcd's clients do not retry writes, so requests are served until the clients have moved to
    // another server.
    tokio::select! {
        biased;
        _ = timeout(HTTP_STOP_TIMEOUT, listeners.http_closed()) => {}
        error = event_loop.run() => return Err(error),
    }
    // What has not ended by then is unknown to its client, as after any lost connection.
    if let Ok(result) = timeout_at(deadline, event_loop.drain()).await {
        result?;
    }
    server.borrow_mut().local.close()?;
    // The task reports its own errors, and the next start completes its work.
    let _ = moving.await;
    server.borrow().events.emit(&Event::Stopped);
    Ok(())
}

/// Whether the server was asked to end before it listens. The first poll of `shutdown` also begins
/// to listen for signals, so that one that is sent as soon as the server listens ends it in good
/// order.
async fn is_over(mut shutdown: Pin<&mut impl Future<Output = ()>>) -> bool {
    poll_fn(|context| Poll::Ready(shutdown.as_mut().poll(context).is_ready())).await
}

/// A server creates a cluster only after the servers that know it from another one, if there are
/// any, have dialled it: they try again and again while it is away.
async fn end_discovery_after(time: Duration, server: SharedServer) {
    sleep(time).await;
    while server.borrow_mut().bootstrap.take_postponement() {
        sleep(time).await;
    }
    let advanced = server.borrow_mut().end_discovery();
    if let Err(error) = advanced {
        server.borrow().failures.report(error);
    }
}
