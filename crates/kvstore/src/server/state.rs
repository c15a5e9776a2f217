//! The server's state, which consists of parts. Tasks read sockets and put
//! what they read into the inbox; the event loop hands the whole inbox to the replica at once. So
//! everything that arrives while a disk write runs shares the next one.
//!
//! No method here is async. The event loop waits for the disk in a turn, when it records the start
//! of a peer, and during bootstrap.
//!
//! All parts share one `RefCell`. A turn uses most of them, and separate cells would add a check to
//! each access.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use raft::storage::DataDir;
use tokio::sync::Notify;

use super::bootstrap::BootstrapState;
use super::error::Failures;
use super::events::event_log::EventLog;
use super::failover::Failover;
use super::feed::Feed;
use super::inbox::Inbox;
use super::local::LocalMember;
use super::membership::state::MembershipTask;
use super::meter::Meter;
use super::peer::Peers;
use super::peer::authorize::Authorizer;
use super::settings::Settings;
use super::sync_policy::SyncPolicy;
use super::tls::{Rejections, ServerTls};
use super::warnings::Warnings;
use crate::activity::Recorder;
use crate::leader::maintenance::Maintenance;
use crate::service::ValueCheck;
use crate::transport::command_buffer::CommandBuffer;

/// The server, as its tasks share it. No task keeps it borrowed over an await.
pub(super) type SharedServer = Rc<RefCell<Server>>;

/// A server. It only connects its parts: a method of it passes one input to several parts, or
/// combines their reports. A part never refers to the server, and borrows the parts that it needs.
pub(super) struct Server {
    pub(super) settings: Rc<Settings>,
    pub(super) local: LocalMember,
    pub(super) bootstrap: BootstrapState,
    pub(super) peers: Peers,
    pub(super) authorizer: Authorizer,
    pub(super) membership_task: MembershipTask,
    /// It accepts no more connections or requests.
    pub(super) is_stopping: bool,
    pub(super) warnings: Warnings,
    pub(super) failover: Failover,
    pub(super) maintenance: Maintenance,
    pub(super) feed: Feed,
    pub(super) inbox: Inbox,
    /// The checks that the service has requested in this turn.
    pub(super) value_checks: Vec<ValueCheck>,
    pub(super) meter: Meter,
    pub(super) recorder: Arc<Recorder>,
    pub(super) sync_policy: SyncPolicy,
    /// Where the commands that peers send are kept.
    pub(super) command_buffer: CommandBuffer,
    pub(super) failures: Failures,
    /// `None` without `[tls]`.
    pub(super) tls: Option<Rc<ServerTls>>,
    pub(super) rejections: Rejections,
    pub(super) events: EventLog,
}

impl Server {
    pub(super) fn new(
        settings: Settings,
        data_dir: DataDir,
        tls: Option<ServerTls>,
        events: EventLog,
        wake: Arc<Notify>,
        failures: Failures,
    ) -> Self {
        let settings = Rc::new(settings);
        let (config, rejections) = (&settings.config, Rejections::new(events.logger().clone()));
        let mut peers = Peers::with_hold(settings.level_hold);
        peers.known.set_contested(data_dir.contested_members());
        let local = LocalMember::new(Rc::clone(&settings), data_dir);
        Self {
            recorder: Arc::new(Recorder::new(local.started.into_std(), config.node.slow_request)),
            local,
            bootstrap: BootstrapState::default(),
            peers,
            authorizer: Authorizer::new(config.tls.as_ref(), rejections.clone()),
            membership_task: MembershipTask::default(),
            is_stopping: false,
            warnings: Warnings::new(events.clone()),
            failover: Failover::default(),
            maintenance: Maintenance::new(config.history, settings.heartbeat()),
            feed: Feed::default(),
            inbox: Inbox::new(wake),
            value_checks: Vec::new(),
            meter: Meter::new(&config.node),
            sync_policy: SyncPolicy::new(config.wal.mode, settings.io_threads()),
            command_buffer: CommandBuffer::default(),
            settings,
            failures,
            tls: tls.map(Rc::new),
            rejections,
            events,
        }
    }
}
