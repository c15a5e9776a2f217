//! The server: one process, one thread, one port. Clients and other servers connect to the same
//! address and say in their first frame which they are.
//!
//! The thread runs one event loop. Tasks read sockets and fill an inbox; the loop hands the whole
//! inbox to the replica in one turn, in which messages for followers leave first, then the disk
//! writes, then everything that this made true is answered, each connection's answers in one write.
//! A get or a write needs no task, channel or wake-up of its own; a scan or a snapshot has a task.
//!
//! `Server` owns parts, each with fields of its own:
//!
//! | part | folder or file | what it holds |
//! |---|---|---|
//! | `clients` | `net/` | the connections of clients, and answers that wait to be written |
//! | `requests` | `request/` | requests under way, one file for each kind |
//! | `peers` | `peer/` | the other servers: connections, who they are, who wants to join |
//! | `bootstrap` | `bootstrap/` | the way from an empty directory into a cluster |
//! | `phase` | `replica.rs` | the replica and its data directory, once there is a cluster |
//! | `maintenance` | `../maintenance.rs` | what a leader proposes: level, minutes, compactions |
//! | `warnings` | `warnings/` | what `kvctl status` warns of |
//!
//! Read `state.rs` first, then `event_loop.rs`, then `request/mod.rs`, which is the way of a
//! request. Whether a message of another server counts is decided in
//! [`peer_identity`](crate::peer_identity).

mod bootstrap;
mod error;
mod event_loop;
mod events;
mod failover;
mod inbox;
mod level;
mod net;
mod options;
mod peer;
mod platform;
mod quorum_loss;
mod replica;
mod request;
mod scrub;
mod snapshot_jobs;
mod state;
mod text;
mod warnings;

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::Notify;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

pub use error::ServeError;
pub use events::{EVENT_NAMES, Event, Field};
pub use options::{Exposure, ServeOptions};
pub use quorum_loss::{Recovery, prepare_recovery};
#[doc(hidden)]
pub use quorum_loss::{Restored, check_restore_directory, restore};

use self::error::Failures;
use self::event_loop::LoopTimer;
use self::net::bind::Bound;
use self::net::process_limits::{self, ClientLimit};
use self::options::Settings;
use self::state::{Server, SharedServer};

/// Requests under way have so long to end once the server is asked to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// So many tasks may run before the next turn: whatever a thousand clients have sent is to share
/// one write, and a turn is not to wait for more than that.
const TASKS_A_TURN: u32 = 1024;

/// Runs a server on this thread until `shutdown` completes. `events` receives what happens.
///
/// # Errors
/// It could not start, or the disk or a committed command made it stop.
pub fn serve(
    options: ServeOptions,
    events: Arc<dyn Fn(&Event) + Send + Sync>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    // Do not wait for helper threads: looking up a name may take long, and the writing of a
    // snapshot has been asked to end.
    run_on_this_thread(run(options, events, shutdown), Duration::ZERO)
}

/// Runs a server on this thread until `killed` completes. It ends in the middle of whatever it
/// does, as a process that is killed.
///
/// # Errors
/// As for [`serve`].
#[cfg(feature = "testing")]
pub(crate) fn serve_until_killed<T>(
    options: ServeOptions,
    events: Arc<dyn Fn(&Event) + Send + Sync>,
    killed: impl Future<Output = T>,
) -> Result<(), ServeError> {
    let server = async {
        tokio::select! {
            result = run(options, events, std::future::pending()) => result,
            _ = killed => Ok(()),
        }
    };
    // A helper thread that writes a snapshot keeps the data directory locked until it ends.
    run_on_this_thread(server, Duration::from_secs(10))
}

/// Runs it, and waits at most so long for its helper threads.
fn run_on_this_thread(
    server: impl Future<Output = Result<(), ServeError>>,
    helpers_timeout: Duration,
) -> Result<(), ServeError> {
    let runtime = Builder::new_current_thread()
        .event_interval(TASKS_A_TURN)
        // Helper threads write snapshots and read the disk again. The loop, which answers clients,
        // is not to wait for a processor because of them.
        .on_thread_start(platform::lower_thread_priority)
        .enable_all()
        .build_local(LocalOptions::default())
        .map_err(ServeError::Runtime)?;
    let result = runtime.block_on(server);
    runtime.shutdown_timeout(helpers_timeout);
    result
}

async fn run(
    options: ServeOptions,
    events: Arc<dyn Fn(&Event) + Send + Sync>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ServeError> {
    let limit = ClientLimit::of_process(options.config.limits.connections_max);
    let wake = Arc::new(Notify::new());
    let mut settings = Settings::new(&options, &wake)?;
    let bound = Bound::take(&settings.listen, options.exposure).await?;
    settings.name_port(bound.addresses());
    let data_dir = settings.open_data_dir()?;
    let (failures, mut failed) = Failures::new();
    let mut warnings = settings.warnings.clone();
    warnings.extend(bound.warnings(&settings.listen, &settings.address, options.exposure));
    let limited = [limit.warning(), process_limits::file_size_warning()].into_iter().flatten();
    let mut server = Server::new(settings, data_dir, events, Arc::clone(&wake), failures.clone());
    warnings.into_iter().chain(limited).for_each(|text| server.warn_of_start(text));
    let server = Rc::new(RefCell::new(server));
    // While a log is being opened, dials are refused: a server that asks whether the last process
    // of this one is gone is not kept waiting for its answer.
    if server.borrow().is_member_of_cluster() {
        server.borrow_mut().advance_bootstrap()?;
    }
    let listens_on = bound.addresses().to_vec();
    let discovery_time = bootstrap::advance::discovery_time(&listens_on);
    let mut shutdown = pin!(shutdown);
    if is_over(shutdown.as_mut()).await {
        return server.borrow_mut().close();
    }
    let listeners = bound.listen().map_err(|source| ServeError::Listen {
        address: server.borrow().settings.listen.clone(),
        source,
    })?;
    server.borrow().emit_listening(listens_on);
    server.borrow_mut().advance_bootstrap()?;
    spawn_local(peer::outbound::follow_members(Rc::clone(&server)));
    spawn_local(peer::join::request_to_join(Rc::clone(&server)));
    spawn_local(peer::relocate::run(Rc::clone(&server)));
    let mut accepting = net::listener::accept_all(&server, listeners, limit);
    spawn_local(end_discovery_after(discovery_time, Rc::clone(&server), failures.clone()));
    let scrubbing = spawn_local(scrub::run(Rc::clone(&server), failures));
    let mut timer = LoopTimer::new(wake);
    tokio::select! {
        error = event_loop::run(&server, &mut timer) => return Err(error),
        Some(error) = failed.recv() => return Err(error),
        () = shutdown => {}
    }
    accepting.abort_all();
    scrubbing.abort();
    stop(&server, &mut timer).await
}

/// Stops in good order: another server leads, every client has its answer, the log is closed.
async fn stop(server: &SharedServer, timer: &mut LoopTimer) -> Result<(), ServeError> {
    server.borrow().emit(&Event::Stopping);
    event_loop::transfer_leadership(server, timer).await?;
    server.borrow_mut().refuse_new_requests();
    // What has not ended by then is unknown to its client, as after any lost connection.
    if let Ok(result) = timeout(STOP_TIMEOUT, event_loop::drain(server, timer)).await {
        result?;
    }
    server.borrow_mut().close()?;
    server.borrow().emit(&Event::Stopped);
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
async fn end_discovery_after(time: Duration, server: SharedServer, failures: Failures) {
    sleep(time).await;
    let advanced = server.borrow_mut().end_discovery();
    if let Err(error) = advanced {
        failures.report(error);
    }
}
