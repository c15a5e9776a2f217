//! `serve`: runs a server and prints its events.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use kvstore::config::{Config, HttpAddress, HttpConfig, HttpUrl, Source, is_loopback};
use kvstore::frontend::Handle;
use kvstore::server::layout::Layout;
use kvstore::server::{
    self, EtcdData, Event, Exposure, HttpLaunch, Launch, Level, Logger, MetricsLaunch, Record,
    ServeError, TakenId, TurnRunner,
};
use kvstore::store::FeatureLevel;
use raft::node::RestoreError;
use raft::storage::DataDirError;
use rustix::process::{Pid, getppid};
use tokio::sync::watch;

pub(crate) use super::event_writer::LogOutput;
use super::event_writer::{EventWriter, Reword};
use super::readiness;
use super::service_manager::ServiceManager;
pub(crate) use super::service_manager::StartedWhen;
use crate::args::{Global, LogFormat, ServeArgs, variables};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::new_cluster::DEFAULT_HTTP_ADDRESS;
use crate::quote::quoted;
use crate::signals::{EarlySignals, ServerSignal, ServerSignals};
use crate::{platform, protective_variables};

/// Several elections fit into this time.
const READY_WITHIN: Duration = Duration::from_secs(15);

/// A server as a command line describes it.
pub(crate) struct Server {
    pub(crate) args: ServeArgs,
    pub(crate) config: Config,
    pub(crate) layout: Layout,
    pub(crate) shares_ports: bool,
    /// The caller starts the server again with another ID if a member has this one.
    pub(crate) may_change_id: bool,
    /// Where the server requests to join. With any list, even an empty one, it never bootstraps.
    pub(crate) join: Option<Vec<String>>,
    pub(crate) log_output: LogOutput,
    /// Adapts the commands and options that a record names to this command line.
    pub(crate) reword: Reword,
    /// Warnings about the command line.
    pub(crate) warnings: Vec<Record>,
    pub(crate) started_when: StartedWhen,
    pub(crate) turn_runner: Option<NewTurnRunner>,
    /// What the server tells members that still have etcd's data, as JSON.
    pub(crate) takeover: Option<String>,
    /// It is logged if the server is not ready after [`READY_WITHIN`].
    pub(crate) advice_if_unready: Option<Record>,
    pub(crate) level_hold: Option<FeatureLevel>,
}

/// Creates what runs the turns of a server in a demo.
pub(crate) type NewTurnRunner = fn(Logger, &Config) -> Box<dyn TurnRunner>;

/// `kvctl serve`.
pub(crate) fn run(
    global: &Global,
    args: ServeArgs,
    turn_runner: Option<NewTurnRunner>,
) -> Result<(), Failure> {
    let early = EarlySignals::hold();
    if let Some(parent) = args.exit_with {
        end_with_parent(parent)?;
    }
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    protective_variables::refuse(set.filter_map(|(name, _)| name.into_string().ok()), |table| {
        format!("put the setting into [{table}] of the configuration file")
    })?;
    let config = global.configuration()?;
    let id = args.id.clone();
    let data = args.data.clone().unwrap_or_else(|| config.node.data.directory(&id));
    // Commands that events name go to the cluster that this server joins.
    let invocation = Invocation { endpoints: args.join.clone(), ..global.invocation.clone() };
    let of_log = invocation.clone();
    let server = Server {
        config,
        layout: Layout::Flat,
        shares_ports: false,
        may_change_id: false,
        join: Some(args.join.clone()).filter(|join| !join.is_empty()),
        log_output: LogOutput::stderr(),
        reword: Box::new(move |record| record.message = of_log.typed(&record.message)),
        warnings: Vec::new(),
        started_when: StartedWhen::Listening,
        turn_runner,
        takeover: None,
        advice_if_unready: None,
        level_hold: level_hold(FeatureLevel::BASE)?,
        args,
    };
    serve(server, early, |error| explain(error, &data, &id).typed_as(&invocation))
}

/// The feature level at which the environment tells a server to hold its cluster.
pub(crate) fn level_hold(lowest: FeatureLevel) -> Result<Option<FeatureLevel>, Failure> {
    variables::level_hold(lowest).map_err(|text| Failure::from_text(Exit::Usage, &text))
}

/// Runs a server until it is stopped. `explain` describes an error that ends it.
pub(crate) fn serve(
    server: Server,
    early: EarlySignals,
    explain: impl FnOnce(ServeError) -> Failure,
) -> Result<(), Failure> {
    abort_on_panic();
    let Server { args, config, join, log_output, reword, warnings, started_when, .. } = server;
    let is_etcd_json = log_output.is_etcd && log_output.format(&args) == LogFormat::Json;
    let (logger, event_writer) = EventWriter::for_server(&args, log_output, reword);
    if server.turn_runner.is_some() {
        event_writer.make_synchronous();
    }
    warnings.into_iter().for_each(|warning| logger.log(warning));
    if let Some(level) = server.level_hold {
        let message = format!("this server holds the feature level at {level}");
        // Event `feature-level-hold`: The server starts with `KVCTL_HOLD_FEATURE_LEVEL`.
        let record = Record::new(Level::Info, "feature-level-hold", &message);
        logger.log(record.field("hold", u64::from(level.0)));
    }
    let observer = Arc::new(Observer::new(&logger, started_when));
    let has_hung_up = Cell::new(false);
    let mut launch = launch(args, config, join, server.takeover);
    let on_reload = reload_handler(&launch, &logger, &observer);
    let shutdown = shutdown(early, on_reload, &has_hung_up);
    launch.logger = Some(logger.clone());
    (launch.layout, launch.stops_if_id_is_taken) = (server.layout, server.may_change_id);
    launch.shares_ports = server.shares_ports;
    (launch.level_hold, launch.build_commit) = (server.level_hold, crate::version::commit());
    launch.turn_runner = server.turn_runner.map(|new| new(logger.clone(), &launch.config));
    if started_when == StartedWhen::Ready {
        let announce =
            Arc::clone(&observer).announcing_readiness(logger.clone(), server.advice_if_unready);
        launch.on_start = Some(Box::new(announce));
    }
    let notified = Arc::clone(&observer);
    let served = server::serve(launch, Arc::new(move |it| notified.on_event(it)), shutdown);
    let served = served.map_err(|error| {
        // A server that fails to start prints only the error, as any other command does.
        // etcd's startup scripts wait for `fatal`. They then replace the member and its data, which
        // must not happen to etcd's data before a migration, or because a disk is not mounted.
        let is_awaited = is_etcd_json && !matches!(error, ServeError::Data { .. });
        if (is_awaited || *observer.has_listened.borrow()) && !TakenId::is_cause_of(&error) {
            let text = error.to_string();
            // Event `fatal`: A running server exits because of an error.
            logger.log(Record::new(Level::Error, "fatal", &text).field("reason", text));
        }
        explain(error)
    });
    let is_written = event_writer.end();
    observer.manager.iter().for_each(ServiceManager::end);
    // Printing the error to a blocked stderr would keep the process from exiting.
    served.map_err(|failure| if is_written { failure } else { Failure::silent(failure.exit()) })?;
    match has_hung_up.get() {
        // This was not a request to end, so it is a failure: a service manager starts the server
        // again.
        true => Err(Failure::new(Exit::Interrupted, "the terminal was closed")),
        false => Ok(()),
    }
}

fn launch(
    args: ServeArgs,
    config: Config,
    join: Option<Vec<String>>,
    takeover: Option<String>,
) -> Launch {
    let configured = config.server(&args.id).map(|server| server.metrics_listen.clone());
    let configured = configured.ok().filter(|listen| !listen.is_empty());
    let metrics_listen = args.metrics_listen.clone().map(|it| vec![it.into()]).or(configured);
    let (http, front_end) = http_launch(&args, &config, takeover).unzip();
    let metrics = metrics_listen.map(|listen| metrics_launch(listen, http.as_ref()));
    let mut launch = Launch::new(args.id, config);
    (launch.data, launch.address, launch.join) = (args.data, args.addr, join);
    launch.listen.extend(args.listen);
    launch.exposure = if args.insecure { Exposure::Insecure } else { Exposure::LoopbackOnly };
    launch.is_temporary = args.exit_with.is_some();
    launch.config.node.io_threads = args.io_threads.or(launch.config.node.io_threads);
    launch.render_metrics = Some(kvhttp::FrontEnd::render_metrics(front_end.as_deref()));
    (launch.http, launch.metrics) = (http, metrics);
    launch
}

/// Adds what to do about an error that has ended the server `id`.
pub(crate) fn explain(error: ServeError, data: &Path, id: &str) -> Failure {
    let is_lost = matches!(&error, ServeError::DataDir(DataDirError::LostHistory { .. }));
    let is_etcds = EtcdData::in_error(&error) == Some(EtcdData::Only);
    let is_unreadable = error.is_unreadable_value();
    let failure = Failure::from(error);
    match failure.exit() {
        _ if is_unreadable => failure
            .hint("if it has other members, start the server again so that it gets their snapshot")
            .salvage_hint(data),
        Exit::Damaged if is_lost => what_to_do(failure, data).way_back(id),
        Exit::Damaged => what_to_do(failure, data),
        _ if is_etcds => failure
            .hint("to take the data over, run `kvctl etcd` with the flags that etcd had")
            .hint(format!(
                "or save a snapshot with etcdctl, move the directory away, and run on one server: \
                 kvctl snapshot restore FILE --data {} --id {id}",
                quoted(data)
            )),
        _ => failure,
    }
}

/// Returns how the server serves its HTTP address, if it has one.
fn http_launch(
    args: &ServeArgs,
    config: &Config,
    takeover: Option<String>,
) -> Option<(HttpLaunch, Arc<kvhttp::FrontEnd>)> {
    let chosen = match args.http.clone() {
        Some(advertised) => Some(HttpAddress::single(advertised, args.http_listen.clone())),
        None => config.server(&args.id).ok().and_then(|server| server.http.clone()),
    };
    let is_optional = chosen.is_none();
    // A server that other machines can reach would advertise a loopback URL to their clients.
    let is_local = args.join.is_empty() && args.addr.as_deref().is_none_or(is_loopback);
    let has_default = config.source == Source::Default && is_local;
    let default = || HttpAddress::single(DEFAULT_HTTP_ADDRESS.to_owned(), None);
    let address = chosen.or_else(|| has_default.then(default))?;
    let front_end = kvhttp::FrontEnd::new(config.http.clone(), &address)
        .with_servers(&config.servers, args.addr.as_deref())
        .with_takeover(takeover);
    let front_end = Arc::new(front_end);
    Some((HttpLaunch { address, is_optional, front_end: Arc::clone(&front_end) as _ }, front_end))
}

/// The listener for metrics shares the front end of the HTTP address, whose calls it reports.
fn metrics_launch(listen: Vec<HttpUrl>, http: Option<&HttpLaunch>) -> MetricsLaunch {
    let front_end = http.map_or_else(
        || {
            let address = HttpAddress { advertised: listen.clone(), listen: Vec::new() };
            Arc::new(kvhttp::FrontEnd::new(HttpConfig::default(), &address)) as _
        },
        |http| Arc::clone(&http.front_end),
    );
    MetricsLaunch { listen, front_end }
}

/// Damage is not the end of the world, but an operator has to look at it.
fn what_to_do(damage: Failure, data: &Path) -> Failure {
    let shown = quoted(data);
    damage
        .detail(format!("data directory: {}; the log was not modified", data.display()))
        .detail(
            "a cluster with other servers stays available while a majority of the voters is \
             running",
        )
        .salvage_hint(data)
        .hint(format!(
            "check the log: kvctl wal verify --data {shown}; see also: kvctl help recovery"
        ))
}

/// Follows the state of the server.
struct Observer {
    manager: Option<ServiceManager>,
    has_listened: watch::Sender<bool>,
}

impl Observer {
    fn new(logger: &Logger, started_when: StartedWhen) -> Observer {
        let manager = ServiceManager::from_environment(started_when).unwrap_or_else(|text| {
            // Warning `service-manager`: `NOTIFY_SOCKET` cannot be used.
            logger.log(Record::warning("service-manager", &text));
            None
        });
        Observer { manager, has_listened: watch::Sender::new(false) }
    }

    /// Returns the function that starts a task which reports when the server is ready.
    fn announcing_readiness(
        self: Arc<Self>,
        logger: Logger,
        advice: Option<Record>,
    ) -> impl FnOnce(Handle) + Send {
        const MESSAGE: &str = "ready to serve client requests";
        move |handle| {
            tokio::spawn(async move {
                // The sender belongs to `self`, so waiting cannot fail.
                let _ = self.has_listened.subscribe().wait_for(|has_listened| *has_listened).await;
                if let Some(advice) = advice
                    && tokio::time::timeout(READY_WITHIN, readiness::wait(&handle)).await.is_err()
                {
                    logger.log(advice);
                }
                if readiness::wait(&handle).await {
                    // Event `ready`: A server with etcd's flags can serve clients.
                    logger.log(Record::new(Level::Info, "ready", MESSAGE));
                    self.manager.iter().for_each(|manager| manager.on_ready(MESSAGE));
                }
            });
        }
    }

    fn on_event(&self, event: &Event) {
        if let Event::Listening { .. } = event {
            self.has_listened.send_replace(true);
        }
        self.manager.iter().for_each(|manager| manager.on_event(event));
    }
}

/// Returns what to do on a signal that requests a reload. Only the files of `[tls]` are reloaded.
fn reload_handler<'a>(
    launch: &Launch,
    logger: &'a Logger,
    observer: &'a Observer,
) -> impl Fn(&str) + use<'a> {
    let reload = launch.config.tls.as_ref().map(|_| Arc::clone(&launch.reload));
    move |signal| {
        let event = Event::ReloadRequested { signal: signal.to_owned() };
        let mut record = event.record();
        if let Some(reload) = &reload {
            record.message =
                format!("{signal}: reloading the TLS files; other settings need a restart");
            reload.notify_one();
        }
        logger.log(record);
        observer.on_event(&event);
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
            etcds if EtcdData::in_error(etcds).is_some() => Exit::Refused,
            ServeError::DataDir(error) if error.is_unfinished_restore() => Exit::Refused,
            ServeError::Config(_)
            | ServeError::Id(_)
            | ServeError::NoAddress { .. }
            | ServeError::JoinedLater { .. }
            | ServeError::Exposed { .. }
            | ServeError::SegmentTooSmall { .. }
            | ServeError::Restore(RestoreError::Config(_)) => Exit::Usage,
            ServeError::FoundedAgain { .. }
            | ServeError::RivalCluster { .. }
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

    use super::Failure;
    use crate::exit::Exit;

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
