//! The event loop: it takes turns for as long as the server runs. A turn passes the requests that
//! have arrived to the service, runs the replica, and delivers the responses.
//!
//! The loop is the runtime's main future and not a task. That costs one more poll of the sockets in
//! each turn, which makes the batches larger under load. io_uring is not used, because it saves
//! little CPU time and needs an event loop outside the async runtime.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use raft::driver::Input;
use raft::node::{self, RoleName};
use tokio::time::Instant;

use super::error::ServeError;
use super::events::Event;
use super::local::{LocalMember, Phase};
use super::loop_timer::LoopTimer;
use super::options::TurnRunner;
use super::snapshot_jobs;
use super::state::{Server, SharedServer};
use super::warnings::disk_space::no_space;
use crate::activity::timestamp;
use crate::clock;
use crate::frontend::{Freshness, Issued, ReplyTo, Submission, WorkerPool};
use crate::leader::maintenance::{LeaderState, UNAWAITED_TRANSFER};
use crate::service::{Service, member_number};
use crate::store::Store;
use crate::store::auth::Auth;

/// The longest that a server that stops waits for another one to lead.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two turns while the replica does not run.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// The event loop owns the service. Other tasks reach it only through queues.
pub(super) struct EventLoop {
    server: SharedServer,
    service: Service<ReplyTo>,
    workers: Rc<WorkerPool>,
    timer: LoopTimer,
    /// Empty between turns. It is kept for its capacity.
    submissions: Vec<Submission>,
    /// The users by which requests are named.
    auth: Arc<Auth>,
    freshness: Freshness,
    pub(super) turn_runner: Option<Box<dyn TurnRunner>>,
}

impl EventLoop {
    pub(super) fn new(
        server: SharedServer,
        service: Service<ReplyTo>,
        workers: Rc<WorkerPool>,
        timer: LoopTimer,
    ) -> EventLoop {
        let (submissions, auth, freshness, turn_runner) = Default::default();
        EventLoop { server, service, workers, timer, submissions, auth, freshness, turn_runner }
    }

    /// Takes turns until an error ends the server.
    pub(super) async fn run(&mut self) -> ServeError {
        loop {
            match self.turn() {
                Ok(deadline) => self.timer.until(deadline).await,
                Err(error) => return error,
            }
        }
    }

    /// Has another server lead before this one stops. Writes that arrive meanwhile wait, and are
    /// then redirected or forwarded to the new leader.
    pub(super) async fn transfer_leadership(&mut self) -> Result<(), ServeError> {
        if !self.server.borrow_mut().begin_transfer_to_any() {
            return Ok(());
        }
        let timeout = self.server.borrow().settings.election_timeout_max().min(TRANSFER_TIMEOUT);
        let over = Instant::now() + timeout;
        loop {
            let deadline = self.turn()?;
            if has_transferred_leadership(&self.server.borrow().local) || Instant::now() >= over {
                return Ok(());
            }
            self.timer.until(deadline.min(over)).await;
        }
    }

    /// Rejects new requests, and takes turns until every client has its responses.
    pub(super) async fn drain(&mut self) -> Result<(), ServeError> {
        {
            let server = &mut *self.server.borrow_mut();
            server.is_stopping = true;
            self.service.begin_stop(server);
        }
        let workers = Rc::clone(&self.workers);
        let mut drained = std::pin::pin!(workers.drain());
        loop {
            let deadline = self.turn()?;
            let is_idle = self.service.requesters().next().is_none();
            tokio::select! {
                () = &mut drained, if is_idle => return Ok(()),
                () = self.timer.until(deadline) => {}
            }
        }
    }

    /// Takes one turn, starts its jobs, and returns when the next turn is due at the latest.
    fn turn(&mut self) -> Result<Instant, ServeError> {
        let deadline = self.run_service_and_replica();
        snapshot_jobs::run_all(&self.server);
        for check in self.server.borrow_mut().value_checks.drain(..) {
            let (server, workers) = (Rc::clone(&self.server), Rc::clone(&self.workers));
            tokio::task::spawn_local(async move {
                workers.run_check(check).await;
                server.borrow().inbox.wake();
            });
        }
        deadline
    }

    fn run_service_and_replica(&mut self) -> Result<Instant, ServeError> {
        let server = Rc::clone(&self.server);
        let server = &mut *server.borrow_mut();
        self.workers.take_submissions(&mut self.submissions);
        // The clock is read after the requests were taken, so none of them has arrived later.
        let mut now = server.local.started.elapsed();
        server.meter.on_progress(now);
        for (reply_to, request) in self.submissions.drain(..) {
            self.service.submit(server, now, reply_to, request);
        }
        for (from, message) in server.inbox.take_forwarded() {
            self.service.on_forward_message(server, now, from, message);
        }
        while let Some(member) = server.inbox.pop_connected() {
            self.service.on_connected(server, now, member);
        }
        self.service.before_turn(server, now);
        server.peers.flush_forwarded();
        self.deliver(server, now);
        let deadline = loop {
            if server.local.running().is_none() {
                server.inbox.drain();
                self.service.end_waits(server, now);
                self.deliver(server, now);
                break now + IDLE_INTERVAL;
            }
            let (deadline, write_deferred) = self.run_replica(server, &mut now)?;
            server.peers.flush_forwarded();
            // If a write was deferred, clients get their responses while this server writes.
            self.deliver(server, now);
            if !write_deferred && server.inbox.is_empty() {
                break deadline;
            }
        };
        let deadline = self.service.next_deadline().map_or(deadline, |it| it.min(deadline));
        server.meter.on_queued_writes(now, self.service.queued_writes());
        if let Some(slow) = server.recorder.take_slow_request() {
            let shows_keys = server.local.may_log_keys();
            server.events.log(server.meter.slow_request_record(slow, shows_keys));
        }
        server.check_leader_silence();
        server.meter.on_sleep(deadline);
        Ok(server.local.started + deadline)
    }

    /// Passes the responses that are ready to the workers, and measures their latency.
    #[inline]
    fn deliver(&mut self, server: &mut Server, now: Duration) {
        let responses = self.service.take_responses();
        if responses.len() == 0 {
            return;
        }
        let (meter, time) = (&mut server.meter, (now, timestamp(now)));
        responses.as_slice().iter().for_each(|response| meter.on_response(time, response));
        self.workers.deliver(responses);
    }

    /// Runs the replica once, and passes the results on. Returns when to run it again at the
    /// latest, and whether it has deferred a write. Advances `now`.
    fn run_replica(
        &mut self,
        server: &mut Server,
        now: &mut Duration,
    ) -> Result<(Duration, bool), ServeError> {
        let level = server.local.level();
        server.propose_maintenance(*now);
        let Phase::Running(running) = &mut server.local.phase else { return Ok((*now, false)) };
        let lacked_space = running.node().lacks_space();
        let driver = running.driver_mut();
        driver.replica_mut().set_write_mode(server.sync_policy.mode(self.service.len()));
        let transport = &mut server.peers.connections;
        let deadline = match &mut self.turn_runner {
            None => driver.turn(server.inbox.drain(), transport)?,
            Some(runner) => runner.turn(driver, server.inbox.drain().collect(), transport, *now)?,
        };
        let mut completions = driver.take_completions();
        let events = driver.take_events();
        let snapshot_events = driver.take_snapshot_events();
        let write_deferred = driver.replica().write_deferred();
        let write_time = driver.replica_mut().take_write_time();
        running.after_turn();
        let is_short = !lacked_space && running.node().lacks_space();
        let resumed = server.failover.observe(&events, server.settings.tick, running.node());
        *now = server.local.started.elapsed();
        server.meter.on_progress(*now);
        server.feed.after_turn(&mut server.local, *now);
        write_time.into_iter().for_each(|took| server.on_log_write(*now, took));
        completions.retain(|completion| !server.maintenance.on_completion(completion, *now));
        if self.service.after_turn(server, *now, &events, completions) {
            if let Some(node) = server.local.node() {
                server.meter.on_leadership(*now, node.term(), node.leader());
                let is_leader = node.leader() == Some(server.local.me.id);
                server.meter.heartbeat = is_leader.then(|| server.settings.heartbeat());
            }
            server.local.leaderless_since = server.local.started + self.service.leaderless_since();
            self.publish_identity(&server.local);
            // A new cluster gets its level at once, not with the next heartbeat.
            server.propose_maintenance(*now);
        }
        self.publish_state(server, *now);
        self.service.take_pinned_views().iter().for_each(|it| self.workers.before_compaction(it));
        if server.emit_node_events(events) {
            self.publish_identity(&server.local);
        }
        resumed.iter().for_each(|event| server.events.emit(event));
        for event in snapshot_events {
            server.meter.on_snapshot(*now, &event);
            server.events.emit(&Event::Snapshot { event });
        }
        if is_short {
            server.events.warn("disk-space", no_space(&server.local));
        }
        server.warnings.warn_of_disk_space(&server.local);
        server.warnings.warn_of_quota(&server.local, &mut server.maintenance);
        server.meter.on_applied(server.local.store().and_then(Store::oldest_revision));
        if level != server.local.level() {
            server.events.emit(&Event::LevelRaised { level: server.local.level() });
        }
        Ok((deadline, write_deferred))
    }

    /// Updates what the workers know without a request to the event loop.
    fn publish_state(&mut self, server: &mut Server, now: Duration) {
        let state = self.workers.state();
        if let Some(node) = server.local.node() {
            state.update(node, server.local.level(), self.service.isolation());
        }
        let Some(store) = server.local.store() else { return };
        state.set_revision(store.revision());
        if !Arc::ptr_eq(store.shared_auth(), &self.auth) {
            let issued = Issued { earliest: self.freshness.up_to_date_at, latest: now };
            server.settings.login_policy.ages.update(&self.auth, store.shared_auth(), issued);
            self.auth = Arc::clone(store.shared_auth());
            server.recorder.set_auth(Arc::clone(&self.auth));
            state.set_auth_enabled(self.auth.is_enabled());
        }
        if self.service.is_up_to_date(server) {
            self.freshness.observe(now, server.settings.election_timeout_max());
        }
    }

    /// A new server learns its number from the entry that has added it.
    fn publish_identity(&self, local: &LocalMember) {
        if let Some((cluster_id, node)) = local.cluster_id().zip(local.node()) {
            let number = member_number(node.configuration(), node.me());
            self.workers.set_identity((cluster_id, local.etcd_cluster_id()), number);
        }
    }
}

impl Server {
    fn on_log_write(&mut self, now: Duration, took: Duration) {
        self.meter.on_log_write(now, took);
        if self.sync_policy.on_write(now, took) {
            self.events.log(self.sync_policy.record());
        }
    }

    /// Puts the leader's own proposals in front of the requests of clients.
    fn propose_maintenance(&mut self, now: Duration) {
        let Phase::Running(running) = &self.local.phase else { return };
        let Some(machine) = running.replica().machine() else { return };
        let minute = clock::unix_time().as_secs() / 60;
        let proposals = self.maintenance.proposals(&LeaderState {
            node: running.node(),
            store: machine.store(),
            peers: &self.peers.known,
            inputs: self.inbox.inputs(),
            is_disk_low: running.replica().disk_space().is_some_and(|it| it.shortage.is_some()),
            bytes_worth_freeing: running.replica().bytes_worth_freeing(),
            now,
            minute: u32::try_from(minute).unwrap_or(u32::MAX),
        });
        self.inbox.push_front(proposals);
    }

    /// Returns whether the configuration has changed.
    fn emit_node_events(&mut self, events: Vec<node::Event>) -> bool {
        let tick = self.settings.tick;
        let have_members_changed =
            events.iter().any(|event| matches!(event, node::Event::MembersChanged { .. }));
        for event in &events {
            if let node::Event::Removed { index } = event {
                self.on_removal_committed(*index);
            }
        }
        events.into_iter().for_each(|event| self.events.emit(&Event::Raft { event, tick }));
        if have_members_changed {
            self.on_members_changed();
            self.peers.on_members_changed();
            self.peers.answer_join_requests(&self.local);
            self.warnings.forget_peer_warnings(&self.local, &self.peers);
        }
        have_members_changed
    }

    /// Asks for leadership to be transferred to any server that is fit for it, if this one has it:
    /// others should not have to notice that it is gone. Says whether there is anything to wait
    /// for.
    fn begin_transfer_to_any(&mut self) -> bool {
        let leads = self.local.as_leader().is_some();
        if leads {
            self.inbox.push(Input::TransferToAny(UNAWAITED_TRANSFER));
        }
        leads
    }
}

/// Whether this server need not wait for another one to lead any more.
fn has_transferred_leadership(local: &LocalMember) -> bool {
    let Some(node) = local.node() else { return true };
    match node.role() {
        // The transfer was refused, or given up.
        RoleName::Leader => node.transferring_to().is_none(),
        // Requests that wait are told who leads.
        RoleName::Follower => node.leader().is_some(),
        RoleName::PreCandidate | RoleName::Candidate => false,
    }
}
