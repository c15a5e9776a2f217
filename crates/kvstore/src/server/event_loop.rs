//! The event loop: it takes turns for as long as the server runs. A turn hands everything that came
//! to the replica, and answers what completed.
//!
//! Between two turns the loop waits until something comes or time has passed. After a stall, be it
//! that the process was stopped or that the disk has kept it, both hold at once, and then the order
//! decides: heartbeats that wait in the sockets are seen before the election timeout that passed
//! meanwhile, or every stall would end in an election.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use raft::driver::Input;
use raft::node::{self, Node, NodeId, RoleName};
use tokio::sync::Notify;
use tokio::task::{spawn_local, yield_now};
use tokio::time::{Instant, Sleep, sleep_until};

use super::error::ServeError;
use super::events::Event;
use super::failover::has_lost_quorum;
use super::snapshot_jobs;
use super::state::{Phase, Server, SharedServer};
use crate::maintenance::{LeaderState, has_applied_own_term};

/// The longest that a server that stops waits for another one to lead.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes turns until an error ends the server.
pub(super) async fn run(server: &SharedServer, timer: &mut LoopTimer) -> ServeError {
    loop {
        let turn = server.borrow_mut().turn();
        snapshot_jobs::run_all(server);
        match turn {
            Ok(deadline) => timer.until(deadline).await,
            Err(error) => return error,
        }
    }
}

/// Has another server lead before this one stops. Writes that come meanwhile wait, and are sent on
/// to the new leader.
pub(super) async fn transfer_leadership(
    server: &SharedServer,
    timer: &mut LoopTimer,
) -> Result<(), ServeError> {
    if !server.borrow_mut().begin_transfer_to_any() {
        return Ok(());
    }
    let timeout = server.borrow().settings.election_timeout_max().min(TRANSFER_TIMEOUT);
    let over = Instant::now() + timeout;
    loop {
        let turn = server.borrow_mut().turn();
        let deadline = turn?;
        if server.borrow().has_transferred_leadership() || Instant::now() >= over {
            return Ok(());
        }
        timer.until(deadline.min(over)).await;
    }
}

/// Takes turns until every client has its answers.
pub(super) async fn drain(server: &SharedServer, timer: &mut LoopTimer) -> Result<(), ServeError> {
    while !server.borrow().clients.is_idle() {
        let turn = server.borrow_mut().turn();
        let deadline = turn?;
        timer.until(deadline).await;
    }
    Ok(())
}

impl Server {
    /// Hands everything that came to the replica, answers what completed, and says when to call
    /// again at the latest.
    fn turn(&mut self) -> Result<Instant, ServeError> {
        self.requests.reset_history_time();
        let mut deadline;
        loop {
            // A server whose directory is reported as an older copy neither hears nor sends.
            if self.is_reported_rolled_back() {
                self.inbox.drain();
                deadline = Instant::now() + Duration::from_secs(1);
                break;
            }
            let (now, level) = (self.started.elapsed(), self.level());
            self.propose_maintenance(now);
            let Phase::Running(running) = &mut self.phase else {
                self.inbox.drain();
                deadline = Instant::now() + Duration::from_secs(3600);
                break;
            };
            let before = leadership(running.node());
            let lacked_space = running.node().lacks_space();
            let driver = running.driver_mut();
            let next = driver.turn(self.inbox.drain(), &mut self.peers.transport())?;
            deadline = self.started + next;
            let completions = driver.take_completions();
            let events = driver.take_events();
            let snapshot_events = driver.take_snapshot_events();
            let write_deferred = driver.replica().write_deferred();
            let after = leadership(running.node());
            let is_short = !lacked_space && running.node().lacks_space();
            let resumed = self.failover.observe(&events, self.settings.tick, running.node());
            if before.1.is_some() && after.1.is_none() {
                let election_timeout = self.settings.election_timeout_max();
                self.requests.on_leader_lost(has_lost_quorum(&events), election_timeout);
            }
            self.emit_node_events(events);
            resumed.iter().for_each(|event| self.emit(event));
            for event in snapshot_events {
                self.emit(&Event::Snapshot { event });
            }
            if is_short {
                self.emit(&Event::Warning { text: self.no_space() });
            }
            self.warn_of_disk_space();
            for completion in completions {
                if !self.maintenance.on_completion(&completion, now) {
                    self.on_completion(completion);
                }
            }
            if level != self.level() {
                self.emit(&Event::LevelRaised { level: self.level() });
            }
            if before != after {
                self.dispatch_waiting();
                // A new cluster gets its level at once, not with the next heartbeat.
                self.propose_maintenance(now);
            }
            if write_deferred {
                // Clients that have an answer go on while this server writes.
                self.clients.flush();
            } else if self.inbox.is_empty() {
                break;
            }
        }
        self.expire_waiting();
        let next_round = self.serve_watches();
        self.expire_overdue();
        self.clients.flush();
        Ok(self.requests.next_expiry().into_iter().chain(next_round).fold(deadline, Instant::min))
    }

    /// Puts what a leader proposes by itself in front of what clients ask.
    fn propose_maintenance(&mut self, now: Duration) {
        let Phase::Running(running) = &self.phase else { return };
        let Some(store) = running.replica().machine() else { return };
        let minute = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / 60;
        let proposals = self.maintenance.proposals(&LeaderState {
            node: running.node(),
            store,
            peers: self.peers.known(),
            inputs: self.inbox.inputs(),
            now,
            minute: u32::try_from(minute).unwrap_or(u32::MAX),
        });
        self.inbox.push_front(proposals);
    }

    fn emit_node_events(&mut self, events: Vec<node::Event>) {
        let tick = self.settings.tick;
        let have_members_changed =
            events.iter().any(|event| matches!(event, node::Event::MembersChanged { .. }));
        events.into_iter().for_each(|event| self.emit(&Event::Raft { event, tick }));
        if have_members_changed {
            self.peers.on_members_changed();
            self.answer_join_requests();
            self.forget_peer_warnings();
        }
    }

    /// Asks for leadership to be transferred to any server that is fit for it, if this one has it:
    /// others should not have to notice that it is gone. Says whether there is anything to wait
    /// for.
    fn begin_transfer_to_any(&mut self) -> bool {
        let leads = self.node().is_some_and(|node| node.role() == RoleName::Leader);
        if leads {
            self.inbox.push(Input::TransferToAny(super::request::NOBODY_WAITS));
        }
        leads
    }

    /// Whether this server need not wait for another one to lead any more.
    fn has_transferred_leadership(&self) -> bool {
        let Some(node) = self.node() else { return true };
        match node.role() {
            // The transfer was refused, or given up.
            RoleName::Leader => node.transferring_to().is_none(),
            // Requests that wait are told who leads.
            RoleName::Follower => node.leader().is_some(),
            RoleName::PreCandidate | RoleName::Candidate => false,
        }
    }
}

/// What decides whether waiting requests can go on.
fn leadership(node: &Node) -> (RoleName, Option<NodeId>, Option<NodeId>, bool) {
    (node.role(), node.leader(), node.transferring_to(), has_applied_own_term(node))
}

/// A turn that begins so late was kept from it.
const LATE: Duration = Duration::from_millis(20);

/// How often the sockets are looked at after a stall. Once is enough for what a task takes at one
/// go; a peer may have sent more than that.
const SOCKET_POLLS: u32 = 4;

/// The pauses between the turns of one server.
pub(super) struct LoopTimer {
    /// Something has come.
    wake: Arc<Notify>,
    /// One timer for all pauses, which is mostly put off. A new one would often end before all that
    /// the runtime knew of when it looked at the sockets last, and then it wakes itself: a system
    /// call, and another one to see it.
    timer: Pin<Box<Sleep>>,
}

impl LoopTimer {
    /// Pauses that end early whenever `wake` is notified.
    pub(super) fn new(wake: Arc<Notify>) -> Self {
        Self { wake, timer: Box::pin(sleep_until(Instant::now())) }
    }

    /// Waits for the next turn: until something has come, or until `deadline`. If that is long
    /// over, whatever woke us, all that the sockets hold was read when this returns.
    pub(super) async fn until(&mut self, deadline: Instant) {
        self.timer.as_mut().reset(deadline);
        tokio::select! {
            biased;
            () = self.wake.notified() => {}
            () = self.timer.as_mut() => {}
        }
        if deadline.elapsed() > LATE {
            for _ in 0..SOCKET_POLLS {
                read_sockets().await;
            }
        }
    }
}

/// Has the sockets polled and every task run that has something to read. A task that yields goes on
/// when they were polled, but not behind the tasks that this woke: how many of them run before it
/// is the scheduler's affair. One that is spawned then runs behind all of them.
async fn read_sockets() {
    yield_now().await;
    // It cannot fail, having nothing to do.
    let _ = spawn_local(async {}).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::rc::Rc;
    use tokio::io::AsyncReadExt;
    use tokio::runtime::{Builder, LocalOptions};

    const SOCKETS: u64 = 200;
    const BYTES_EACH: u64 = 100;

    /// Readers of sockets, as the server has them; what they read, in bytes.
    async fn listen() -> (Vec<UnixStream>, Rc<Cell<u64>>) {
        let read = Rc::new(Cell::new(0));
        let (waiting, mut writers) = (Rc::new(Cell::new(0)), Vec::new());
        for _ in 0..SOCKETS {
            let (writer, reader) = UnixStream::pair().unwrap();
            reader.set_nonblocking(true).unwrap();
            let mut reader = tokio::net::UnixStream::from_std(reader).unwrap();
            writers.push(writer);
            let (read, waiting) = (Rc::clone(&read), Rc::clone(&waiting));
            spawn_local(async move {
                waiting.set(waiting.get() + 1);
                // In portions, so that a socket is not empty when its reader has read once.
                let mut buffer = [0; BYTES_EACH as usize / 3];
                while let Ok(count @ 1..) = reader.read(&mut buffer).await {
                    read.set(read.get() + count as u64);
                }
            });
        }
        while waiting.get() < SOCKETS {
            yield_now().await;
        }
        (writers, read)
    }

    fn run(test: impl Future<Output = ()>) {
        let mut runtime = Builder::new_current_thread();
        runtime.enable_all().build_local(LocalOptions::default()).unwrap().block_on(test);
    }

    #[test]
    fn after_a_stall_every_ready_socket_is_read_before_the_next_turn() {
        for wakes_early in [false, true] {
            run(async {
                let (mut writers, read) = listen().await;
                let deadline = Instant::now().checked_sub(2 * LATE).unwrap();
                for writer in &mut writers {
                    writer.write_all(&[1; BYTES_EACH as usize]).unwrap();
                }
                let wake = Arc::new(Notify::new());
                if wakes_early {
                    wake.notify_one();
                }
                LoopTimer::new(wake).until(deadline).await;
                assert_eq!(read.get(), SOCKETS * BYTES_EACH);
            });
        }
    }

    #[test]
    fn a_turn_that_something_came_for_in_time_begins_at_once() {
        run(async {
            let wake = Arc::new(Notify::new());
            wake.notify_one();
            let mut timer = LoopTimer::new(wake);
            let mut waits = std::pin::pin!(timer.until(Instant::now() + LATE * 1000));
            let polled = std::future::poll_fn(|context| {
                std::task::Poll::Ready(waits.as_mut().poll(context).is_ready())
            });
            assert!(polled.await);
        });
    }
}
