//! `serve`: runs a server and prints its events.

use std::cell::Cell;
use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvstore::config::{Config, FullConfig, HttpAddress, HttpConfig, Source};
use kvstore::server::{
    self, Event, Exposure, Field, HttpLaunch, HttpListening, Launch, ServeError, ServeOptions,
    TlsEvent, TlsEventSink,
};
use raft::node::RestoreError;
use raft::storage::DataDirError;
use rustix::process::{Pid, getppid};
use serde_json::{Map, Value, json};

use super::event_writer::EventWriter;
use super::service_manager::ServiceManager;
use crate::args::{Global, ServeArgs};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::platform;
use crate::quote::quoted;
use crate::signals::{EarlySignals, ServerSignal, ServerSignals};

/// The HTTP address of a server without a configuration file. The port is etcd's.
const DEFAULT_HTTP_ADDRESS: &str = "127.0.0.1:2379";

/// `kvctl serve`.
pub(crate) fn run(global: &Global, args: ServeArgs) -> Result<(), Failure> {
    let early = EarlySignals::hold();
    if let Some(parent) = args.exit_with {
        end_with_parent(parent)?;
    }
    abort_on_panic();
    let FullConfig { base: config, io_threads, http, .. } = global.full_configuration()?;
    let event_writer = Arc::new(event_writer());
    let http = http_launch(&args, &config, http, Arc::clone(&event_writer));
    // Commands that events name go to the cluster that this server joins.
    let invocation = Invocation { endpoints: args.join.clone(), ..global.invocation.clone() };
    let options = ServeOptions {
        id: args.id.clone(),
        config,
        data: args.data,
        address: args.addr,
        listen: args.listen,
        join: (!args.join.is_empty()).then_some(args.join),
        exposure: if args.insecure { Exposure::Insecure } else { Exposure::LoopbackOnly },
        is_temporary: args.exit_with.is_some(),
    };
    let data = options.data.clone().unwrap_or_else(|| options.config.data.directory(&args.id));
    let id = args.id.clone();
    let (events, manager) = event_sink(args.id, invocation.clone(), Arc::clone(&event_writer));
    let has_hung_up = Cell::new(false);
    let mut launch = Launch::from(options);
    let tls_events = tls_event_sink(id.clone(), Arc::clone(&event_writer));
    let on_reload = reload_handler(&launch, Arc::clone(&events), Arc::clone(&tls_events));
    let shutdown = shutdown(early, on_reload, &has_hung_up);
    launch.on_tls_event = Some(tls_events);
    launch.io_threads = args.io_threads.or(io_threads);
    launch.http = http;
    let served = server::serve_launch(launch, events, shutdown);
    event_writer.end();
    if let Some(manager) = manager.as_ref() {
        manager.end();
    }
    served.map_err(|error| {
        let is_lost = matches!(&error, ServeError::DataDir(DataDirError::LostHistory { .. }));
        let failure = Failure::from(error);
        let failure = match failure.exit() {
            Exit::Damaged if is_lost => what_to_do(failure, &data).way_back(&id),
            Exit::Damaged => what_to_do(failure, &data),
            _ => failure,
        };
        failure.typed_as(&invocation)
    })?;
    match has_hung_up.get() {
        // This was not a request to end, so it is a failure: a service manager starts the server
        // again.
        true => Err(Failure::new(Exit::Interrupted, "the terminal was closed")),
        false => Ok(()),
    }
}

/// Returns how the server serves its HTTP address, if it has one.
fn http_launch(
    args: &ServeArgs,
    config: &Config,
    http: HttpConfig,
    event_writer: Arc<EventWriter>,
) -> Option<HttpLaunch> {
    let chosen = match args.http.clone() {
        Some(advertised) => Some(HttpAddress { advertised, listen: args.http_listen.clone() }),
        None => http.addresses.get(&args.id).cloned(),
    };
    let is_optional = chosen.is_none();
    // A server that other machines can reach would advertise a loopback URL to their clients.
    let is_local = args.join.is_empty() && args.addr.as_deref().is_none_or(is_loopback);
    let has_default = config.source == Source::Default && is_local;
    let default = || HttpAddress { advertised: DEFAULT_HTTP_ADDRESS.to_owned(), listen: None };
    let address = chosen.or_else(|| has_default.then(default))?;
    let front_end = Arc::new(kvhttp::FrontEnd::new(http, &address));
    let id = args.id.clone();
    let on_listening = Box::new(move |event: &HttpListening| {
        let line = event_line(&id, HttpListening::NAME, event.fields(), &event.to_string());
        event_writer.tell(line, |lines| dropped_line(&id, lines));
    });
    Some(HttpLaunch { address, is_optional, front_end, on_listening })
}

fn is_loopback(address: &str) -> bool {
    address.starts_with("localhost:")
        || address.parse::<std::net::SocketAddr>().is_ok_and(|it| it.ip().is_loopback())
}

/// Damage is not the end of the world, but an operator has to look at it.
fn what_to_do(damage: Failure, data: &Path) -> Failure {
    let shown = quoted(data);
    damage
        .detail(format!("data directory: {}; the log was not modified", data.display()))
        .detail(
            "the cluster stays available without this server while a majority of the voters is \
             running",
        )
        .hint(format!(
            "if the quorum is permanently lost, recover from this server's data: kvctl recover \
             --data {shown}"
        ))
        .hint(format!(
            "check the log: kvctl wal verify --data {shown}; see also: kvctl help recovery"
        ))
}

/// Takes the events of a server.
type EventSink = Arc<dyn Fn(&Event) + Send + Sync>;

/// Prints events, as text for people and as JSON for programs, and tells the service manager.
fn event_sink(
    id: String,
    invocation: Invocation,
    event_writer: Arc<EventWriter>,
) -> (EventSink, Arc<Option<ServiceManager>>) {
    let print = move |event: &Event| {
        let story = invocation.typed(&event.to_string());
        let line = event_line(&id, event.name(), event.fields(), &story);
        event_writer.tell(line, |lines| dropped_line(&id, lines));
    };
    let manager = ServiceManager::from_environment().unwrap_or_else(|text| {
        print(&Event::Warning { text });
        None
    });
    let manager = Arc::new(manager);
    let notified = Arc::clone(&manager);
    let sink = Arc::new(move |event: &Event| {
        print(event);
        if let Some(manager) = notified.as_ref() {
            manager.on_event(event);
        }
    });
    (sink, manager)
}

fn tls_event_sink(id: String, event_writer: Arc<EventWriter>) -> TlsEventSink {
    Arc::new(move |event| {
        let line = event_line(&id, event.name(), event.fields(), &event.to_string());
        event_writer.tell(line, |lines| dropped_line(&id, lines));
    })
}

/// Returns what to do on a signal that requests a reload. Only the files of `[tls]` are reloaded.
fn reload_handler(
    launch: &Launch,
    events: EventSink,
    tls_events: TlsEventSink,
) -> impl Fn(&str) + use<> {
    let reload = launch.options.config.tls().map(|_| Arc::clone(&launch.reload));
    move |signal| match &reload {
        Some(reload) => {
            tls_events(&TlsEvent::reload_requested(signal));
            reload.notify_one();
        }
        None => events(&Event::ReloadRequested { signal: signal.to_owned() }),
    }
}

/// Where the story is written.
fn event_writer() -> EventWriter {
    match io::stderr().is_terminal() {
        true => EventWriter::new(anstream::stderr()),
        false => EventWriter::new(io::stderr()),
    }
}

/// Milliseconds of Unix time.
fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// The time of day in UTC: servers in several places are compared by it.
fn time_of_day(unix_ms: u64) -> String {
    let (seconds, ms) = (unix_ms / 1000, unix_ms % 1000);
    let (hours, minutes) = (seconds / 3600 % 24, seconds / 60 % 60);
    format!("{hours:02}:{minutes:02}:{:02}.{ms:03}Z", seconds % 60)
}

fn dropped_line(id: &str, lines: u64) -> String {
    let text =
        format!("{lines} event lines were dropped because the output was not read fast enough");
    let event = Event::Warning { text };
    event_line(id, event.name(), event.fields(), &event.to_string())
}

/// Formats an event as text on a terminal, and as JSON otherwise.
fn event_line(id: &str, name: &str, fields: Vec<(&str, Field)>, story: &str) -> String {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stderr().is_terminal());
    if *IS_TERMINAL {
        return format!("{} {id} {story}\n", time_of_day(now_ms()));
    }
    let mut object = Map::new();
    object.insert("time_ms".to_owned(), json!(now_ms()));
    object.insert("server".to_owned(), json!(id));
    object.insert("event".to_owned(), json!(name));
    object.insert("story".to_owned(), json!(story));
    for (name, field) in fields {
        object.insert(name.to_owned(), field_json(field));
    }
    format!("{}\n", Value::Object(object))
}

fn field_json(field: Field) -> Value {
    match field {
        Field::Number(number) => json!(number),
        Field::Flag(flag) => json!(flag),
        Field::Text(text) => json!(text),
        Field::Servers(ids) => ids.iter().map(|id| json!(id.to_string())).collect(),
    }
}

/// Completes at the first signal that wants the server to end, and notes whether that was the end
/// of its terminal. A second one ends the process at once.
async fn shutdown(early: EarlySignals, on_reload: impl Fn(&str), has_hung_up: &Cell<bool>) {
    let Ok(mut signals) = ServerSignals::listen(early) else {
        // Without signals the server still ends the way that every process can be ended.
        return std::future::pending().await;
    };
    loop {
        match signals.next().await {
            ServerSignal::Terminate => break,
            ServerSignal::HungUp => {
                has_hung_up.set(true);
                break;
            }
            ServerSignal::Reload(signal) => on_reload(signal),
        }
    }
    tokio::spawn(async move {
        // The system and the shell may both send SIGHUP when the terminal ends.
        while signals.next().await != ServerSignal::Terminate {}
        std::process::exit(i32::from(Exit::Interrupted.code()));
    });
}

impl From<ServeError> for Failure {
    fn from(error: ServeError) -> Failure {
        let exit = match &error {
            damage if damage.is_damage() => Exit::Damaged,
            ServeError::DataDir(error) if error.is_unfinished_restore() => Exit::Refused,
            ServeError::Config(_)
            | ServeError::Id(_)
            | ServeError::NoAddress { .. }
            | ServeError::JoinedLater { .. }
            | ServeError::Exposed { .. }
            | ServeError::SegmentTooSmall { .. }
            | ServeError::Restore(RestoreError::Config(_)) => Exit::Usage,
            ServeError::FoundedAgain { .. }
            | ServeError::DataDir(
                DataDirError::InUse { .. }
                | DataDirError::OtherServer { .. }
                | DataDirError::OtherCluster { .. },
            ) => Exit::Refused,
            ServeError::DataDir(_)
            | ServeError::QuorumLoss(_)
            | ServeError::Restore(_)
            | ServeError::Listen { .. }
            | ServeError::Data { .. }
            | ServeError::Fatal(_)
            | ServeError::Random(_)
            | ServeError::Runtime(_) => Exit::Unexpected,
        };
        Failure::from_text(exit, &error.to_string())
    }
}

/// Has this process end when its parent does, however that happens.
fn end_with_parent(parent: u32) -> Result<(), Failure> {
    platform::end_with_parent().map_err(|error| {
        Failure::new(Exit::Unexpected, format!("cannot monitor the parent process: {error}"))
    })?;
    // The parent may have ended before the line above; then this process has another one by now.
    let actual = getppid().map(Pid::as_raw_nonzero);
    if actual.and_then(|pid| u32::try_from(pid.get()).ok()) != Some(parent) {
        return Err(Failure::usage(format!("process {parent} is not the parent of this process")));
    }
    Ok(())
}

/// How long the report of a panic may take.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// No thread of a server dies alone: half a server is worse than none.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // The report may have no reader.
        thread::spawn(|| {
            thread::sleep(REPORT_TIMEOUT);
            std::process::abort();
        });
        report(panic);
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use std::io;

    use kvstore::server::ServeError;
    use raft::node::{NodeId, RestoreError};
    use raft::storage::{DataDirError, IdentityError};

    use super::{Failure, time_of_day};
    use crate::exit::Exit;

    #[test]
    fn a_time_of_day_has_milliseconds() {
        assert_eq!(time_of_day(1_000_000_000_007), "01:46:40.007Z");
    }

    #[test]
    fn only_a_directory_of_somebody_else_is_a_refusal() {
        let (path, what) = (|| "data/s1".to_owned(), || "broken".to_owned());
        let source = || io::Error::from(io::ErrorKind::PermissionDenied);
        let id = |id: &str| NodeId::new(id).unwrap();
        let (found, wanted) = ("a".to_owned(), "b".to_owned());
        let server = DataDirError::OtherServer { path: path(), found: id("s1"), wanted: id("s2") };
        let cases = [
            (ServeError::DataDir(DataDirError::InUse { path: path() }), Exit::Refused),
            (ServeError::DataDir(server), Exit::Refused),
            (DataDirError::OtherCluster { path: path(), found, wanted }.into(), Exit::Refused),
            (DataDirError::Io { path: path(), source: source() }.into(), Exit::Unexpected),
            (
                DataDirError::from(IdentityError::Io { path: path(), source: source() }).into(),
                Exit::Unexpected,
            ),
            (DataDirError::from(IdentityError::Damaged { path: path() }).into(), Exit::Damaged),
            (DataDirError::LostHistory { path: path(), what: what() }.into(), Exit::Damaged),
            (ServeError::Restore(RestoreError::Log(what())), Exit::Damaged),
            (ServeError::Restore(RestoreError::Config(what())), Exit::Usage),
        ];
        for (error, exit) in cases {
            let text = format!("{error:?}");
            assert_eq!(Failure::from(error).exit(), exit, "{text}");
        }
    }
}
