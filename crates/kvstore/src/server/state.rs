//! The server's state: parts that own their fields, and the phase in which it is. Tasks read
//! sockets and put what they read into the inbox; the event loop hands the whole inbox to the
//! replica at once. So everything that arrives while a disk write runs shares the next one.
//!
//! No method here is async. The event loop waits for the disk in a turn, when it records the start
//! of a peer, and during bootstrap.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raft::bootstrap::{BootstrapRunner, BootstrapStatus};
use raft::node::{Member, Node};
use raft::replica::{Fatal, Replica};
use raft::storage::{BootId, DataDir};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::bootstrap::BootstrapState;
use super::error::{Failures, ServeError};
use super::events::{Event, EventSink, Logger, Record};
use super::failover::Failover;
use super::inbox::Inbox;
use super::meter::Meter;
use super::options::Settings;
use super::peer::Peers;
use super::replica::RunningReplica;
use super::sync_policy::SyncPolicy;
use super::tls::{Rejections, ServerTls};
use super::warnings::Warnings;
use crate::leader::maintenance::Maintenance;
use crate::service::Machine;
use crate::store::{FeatureLevel, Store};
use crate::transport::command_buffer::CommandBuffer;

/// The server, as its tasks share it. No task keeps it borrowed over an await.
pub(super) type SharedServer = Rc<RefCell<Server>>;

/// How far a server has come.
pub(super) enum Phase {
    /// It belongs to no cluster yet.
    Bootstrapping(Box<BootstrapRunner>),
    /// It is a member of a cluster.
    Running(Box<RunningReplica>),
    /// Its log is closed.
    Stopped,
}

/// A server. Its parts keep their fields to themselves.
pub(super) struct Server {
    pub(super) settings: Settings,
    /// Its id and incarnation.
    pub(super) me: Member,
    /// This start of it.
    pub(super) boot_id: BootId,
    /// Its cluster was made out of what was left of another one.
    pub(super) was_recovered: bool,
    pub(super) started: Instant,
    pub(super) phase: Phase,
    pub(super) bootstrap: BootstrapState,
    pub(super) peers: Peers,
    /// When it last lost its leader, as the service has observed it.
    pub(super) leaderless_since: Instant,
    /// It accepts no more connections or requests.
    pub(super) is_stopping: bool,
    /// Is notified when it is certain that the cluster has removed this server.
    pub(super) removed: Rc<Notify>,
    pub(super) warnings: Warnings,
    pub(super) failover: Failover,
    pub(super) maintenance: Maintenance,
    pub(super) inbox: Inbox,
    pub(super) meter: Meter,
    pub(super) sync_policy: SyncPolicy,
    /// Where the commands that peers send are kept.
    pub(super) command_buffer: CommandBuffer,
    pub(super) failures: Failures,
    /// `None` without `[tls]`.
    pub(super) tls: Option<Rc<ServerTls>>,
    pub(super) rejections: Rejections,
    events: EventSink,
    pub(super) logger: Logger,
}

impl Server {
    pub(super) fn new(
        mut settings: Settings,
        data_dir: DataDir,
        (events, logger): (EventSink, Logger),
        wake: Arc<Notify>,
        failures: Failures,
    ) -> Self {
        let identity = data_dir.identity().clone();
        if let Some(cluster) = data_dir.initial_cluster() {
            settings.cluster.clone_from(&cluster.name);
        }
        let heartbeat = Duration::from_millis(settings.timing.heartbeat_ms.into());
        Self {
            me: identity.member,
            boot_id: identity.boot_id(),
            was_recovered: identity.recovery > 0,
            started: Instant::now(),
            phase: Phase::Bootstrapping(Box::new(settings.bootstrap_runner(data_dir))),
            bootstrap: BootstrapState::default(),
            peers: Peers::default(),
            leaderless_since: Instant::now(),
            is_stopping: false,
            removed: Rc::default(),
            warnings: Warnings::default(),
            failover: Failover::default(),
            maintenance: Maintenance::new(settings.history, heartbeat),
            inbox: Inbox::new(wake),
            meter: Meter::new(settings.node),
            sync_policy: SyncPolicy::new(settings.wal_mode),
            command_buffer: CommandBuffer::default(),
            settings,
            failures,
            tls: None,
            rejections: Rejections::new(logger.clone()),
            events,
            logger,
        }
    }

    /// Logs an event that has a variant of [`Event`].
    pub(super) fn emit(&self, event: &Event) {
        self.log(event.record());
        (self.events)(event);
    }

    /// Logs the event `warning`. Programs match on `kind`, so it never changes.
    pub(super) fn warn(&self, kind: &'static str, text: String) {
        self.log(Record::warning(kind, &text));
        (self.events)(&Event::Warning { text });
    }

    /// Logs any other event.
    pub(super) fn log(&self, record: Record) {
        self.logger.log(record);
    }

    pub(super) fn emit_listening(&self, listens_on: Vec<SocketAddr>) {
        let address = self.settings.address.clone();
        let data = self.settings.data.display().to_string();
        self.emit(&Event::Listening { address, listens_on, data });
    }

    /// The replica with its directory, of a member of a cluster.
    pub(super) fn running(&self) -> Option<&RunningReplica> {
        match &self.phase {
            Phase::Running(running) => Some(running),
            _ => None,
        }
    }

    pub(super) fn running_mut(&mut self) -> Option<&mut RunningReplica> {
        match &mut self.phase {
            Phase::Running(running) => Some(running),
            _ => None,
        }
    }

    pub(super) fn replica(&self) -> Option<&Replica<Machine>> {
        self.running().map(RunningReplica::replica)
    }

    pub(super) fn node(&self) -> Option<&Node> {
        self.running().map(RunningReplica::node)
    }

    pub(super) fn store(&self) -> Option<&Store> {
        self.replica()?.machine().map(Machine::store)
    }

    /// The level of the cluster, as far as this server has applied the log.
    pub(super) fn level(&self) -> FeatureLevel {
        self.store().map_or(FeatureLevel::BASE, Store::level)
    }

    /// The data directory; `None` once it is closed.
    pub(super) fn data_dir(&self) -> Option<&DataDir> {
        match &self.phase {
            Phase::Bootstrapping(runner) => Some(runner.data_dir()),
            Phase::Running(running) => Some(running.data_dir()),
            Phase::Stopped => None,
        }
    }

    /// The same, to be changed.
    pub(super) fn data_dir_mut(&mut self) -> Option<&mut DataDir> {
        match &mut self.phase {
            Phase::Bootstrapping(runner) => Some(runner.data_dir_mut()),
            Phase::Running(running) => Some(running.data_dir_mut()),
            Phase::Stopped => None,
        }
    }

    /// Whether this server belongs to a cluster already.
    pub(super) fn is_member_of_cluster(&self) -> bool {
        match &self.phase {
            Phase::Bootstrapping(runner) => runner.data_dir().is_founded(),
            Phase::Running(_) | Phase::Stopped => true,
        }
    }

    /// What this server says of itself to servers that are in no cluster yet.
    pub(super) fn bootstrap_status(&self) -> Option<BootstrapStatus> {
        match &self.phase {
            Phase::Bootstrapping(runner) => Some(runner.bootstrap_status()),
            Phase::Running(_) if self.awaits_replacement() => {
                Some(BootstrapStatus::Joining { address: self.settings.address.clone() })
            }
            Phase::Running(running) => Some(BootstrapStatus::Member(running.cluster_info())),
            Phase::Stopped => None,
        }
    }

    /// Closes the log.
    pub(super) fn close(&mut self) -> Result<(), ServeError> {
        match std::mem::replace(&mut self.phase, Phase::Stopped) {
            Phase::Running(running) => running.close().map_err(Fatal::into),
            Phase::Bootstrapping(_) | Phase::Stopped => Ok(()),
        }
    }
}
