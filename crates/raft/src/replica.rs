//! Combines a node, its on-disk log and the state machine, and executes the node's actions. A
//! replica has no sockets, clock or threads of its own. The caller supplies them, so the same code
//! runs in production and in tests.
//!
//! Read this file first; `proposals` batches commands, `apply` passes them to the state machine,
//! `snapshots` writes and installs snapshots, `space` reserves disk space for them,
//! `snapshot_transfer` sends them to other servers, `reclaim` frees disk space after the state has
//! shrunk, `purge` removes deleted data, `log_checks` watches the log's files, and `job` holds the
//! work for other threads.

mod apply;
mod fatal;
mod job;
mod log_checks;
mod log_reader;
mod membership;
mod proposals;
mod purge;
mod reclaim;
mod snapshot_event;
mod snapshot_transfer;
mod snapshots;
mod space;
mod transport;

use std::collections::{BTreeMap, VecDeque};

use crate::node::{
    Actions, Append, ChangeOutcome, Config, Configuration, Entries, Envelope, Event, Fetch,
    Incarnation, Index, LeadershipChanged, Member, Message, Node, NodeId, Payload, ProposeError,
    ReadError, ReadId, RestoreError, Status, Term, TransferEnded, TransferError,
};
use crate::storage::state_machine::StateMachine;
use crate::storage::{Floor, LogError, LogStore, ReadBack, StartupState, WriteMode};

pub use fatal::Fatal;
pub use job::{Job, JobDone};
pub use log_reader::LogEntriesError;
#[doc(hidden)]
pub use purge::{PurgeStatus, PurgeStep};
#[doc(hidden)]
pub use reclaim::ReclaimOptions;
pub use snapshot_event::SnapshotEvent;
pub use snapshot_transfer::{SendingStatus, SnapshotEnvelope, SnapshotMessage};
pub use space::{DiskSpace, SpaceShortage};
pub use transport::{Carried, Transport};

use apply::Unapplied;
use snapshots::Snapshots;
use space::gives_space_back;

/// The maximum number of times that one `run_once` call drains the node's actions. A typical turn
/// needs four: send and write, acknowledge, apply, and a last one that finds no actions.
const DRAINS_MAX: u32 = 8;

/// An ID, chosen by the caller, that matches a request with its [`Completion`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The outcome of a request to a replica. Each request has exactly one completion.
#[derive(Debug, PartialEq, Eq)]
pub enum Completion<R> {
    /// A proposal was applied at an index, with this reply.
    Applied(Token, Index, R),
    /// A proposal will never be applied: it was not appended to the log, or another leader's entry
    /// has replaced it. The latter is reported as [`ProposeError::NotLeader`].
    Refused(Token, ProposeError),
    /// The outcome of a proposal is unknown, typically because this server lost leadership before
    /// the entry was committed. The proposal may have been committed, or may be committed later.
    Unknown(Token),
    /// The read index is confirmed and applied, so the read may be served now.
    ReadReady(ReadId),
    /// Leadership changed before the read was confirmed. The read can be retried.
    ReadLost(ReadId, LeadershipChanged),
    /// A read was rejected, because no leader is known that could confirm it.
    ReadRefused(ReadId, ReadError),
    /// A membership change has ended with this outcome. A rejected change is reported as
    /// [`Completion::Refused`].
    Changed(Token, ChangeOutcome),
    /// A leadership transfer has ended with this outcome.
    Transferred(Token, TransferEnded),
    /// A leadership transfer was rejected.
    TransferRefused(Token, TransferError),
}

/// A member of a bootstrapped cluster.
///
/// Invariants:
/// - entries are applied in order, each once, and only when they are committed;
/// - every proposal, read, change and transfer completes exactly once, unless the replica fails;
/// - every payload in the node's log matches its checksum;
/// - after a [`Fatal`] error no turn sends, writes or applies anything.
pub struct Replica<M: StateMachine> {
    node: Node,
    log: LogStore,
    /// `None` while the local snapshots are corrupt and the replica waits for one from the leader.
    machine: Option<M>,
    snapshots: Snapshots<M>,
    /// The pending proposals in the log, ordered by term and index.
    proposed: VecDeque<Proposed>,
    /// Commands for the next batches.
    queued: VecDeque<(Token, Payload)>,
    /// The ticks since `queued` was last empty.
    queued_ticks: u32,
    /// The pending membership changes, each with the index of its joint configuration.
    changing: VecDeque<(Index, Token)>,
    transferring: VecDeque<Token>,
    /// Committed entries that the state machine has not been given yet.
    unapplied: Unapplied<M>,
    /// Confirmed reads that wait for the state machine.
    reads: BTreeMap<Index, Vec<ReadId>>,
    completions: Vec<Completion<M::Reply>>,
    /// The pending write was deferred so that the caller can take the completions first. Each write
    /// is deferred at most once.
    write_deferred: bool,
    events: Vec<Event>,
    disk_timer: DiskTimer,
    /// The ticks spent blocked on the disk that have not been reported to the node.
    blocked_ticks: u64,
    announced_commit: Index,
    /// The error that has stopped this replica.
    failure: Option<Fatal>,
}

/// The term, index and token of a proposal in the log.
type Proposed = (Term, Index, Token);

/// A monotonic clock in ticks, which measures how long a replica is blocked on the disk.
pub type DiskTimer = Box<dyn Fn() -> u64 + Send>;

impl<M: StateMachine> Replica<M> {
    /// Creates a replica from the state loaded from disk. `seed` randomizes its election timeouts.
    ///
    /// The size of a command is limited both by `config` and by the log's maximum record size,
    /// because a leader must be able to store every command that it accepts. A follower with a
    /// lower limit than its leader ignores entries that are too large, and reports an event.
    ///
    /// # Errors
    /// The state on disk is inconsistent, or belongs to a different member or boot than `config`.
    pub fn new(
        mut config: Config,
        loaded: StartupState<M>,
        seed: u64,
    ) -> Result<Self, RestoreError> {
        let StartupState { member, boot, mut log, snapshots, state, machine, .. } = loaded;
        if (config.me, config.boot) != (member, boot) {
            let (wanted, found, found_boot) = (config.me, member, boot);
            return Err(RestoreError::OtherMember { found, found_boot, wanted, boot: config.boot });
        }
        config.command_bytes_max = config.command_bytes_max.min(log.command_bytes_max());
        let mut snapshots = Snapshots::new(snapshots, config.heartbeat_ticks);
        snapshots.space.count_unapplied(state.last.index, log.replay_bytes);
        let mut node = Node::restore(config, state, seed)?;
        if let Some(Floor::Replicated(floor)) = log.floor() {
            node.set_floor(floor);
        }
        snapshots.store.mended.into_iter().for_each(|it| node.on_snapshot_damaged(it));
        node.set_earlier_terms_reserve(log.reserve_for_earlier_terms());
        node.set_free_bytes(log.free_bytes());
        Ok(Self {
            node,
            log,
            machine,
            snapshots,
            proposed: VecDeque::new(),
            queued: VecDeque::new(),
            queued_ticks: 0,
            changing: VecDeque::new(),
            transferring: VecDeque::new(),
            unapplied: Unapplied::new(Entries::default()),
            reads: BTreeMap::new(),
            completions: Vec::new(),
            write_deferred: false,
            events: Vec::new(),
            disk_timer: Box::new(|| 0),
            blocked_ticks: 0,
            announced_commit: Index(0),
            failure: None,
        })
    }

    /// Sets the clock that measures blocking disk operations: writes, reads, repairs and waits for
    /// a new segment. By default these count as instantaneous, which suits an in-memory disk.
    pub fn set_disk_timer(&mut self, disk_timer: DiskTimer) {
        self.disk_timer = disk_timer;
    }

    /// See [`Node::set_quarantined`].
    pub fn set_quarantined(&mut self, is_quarantined: bool) {
        self.node.set_quarantined(is_quarantined);
    }

    /// See [`Node::set_priority`].
    pub fn set_priority(&mut self, priority: u8) {
        self.node.set_priority(priority);
    }

    /// Advances time by one tick, which is a tenth of the heartbeat interval by default.
    pub fn tick(&mut self) {
        self.node.tick();
        self.queued_ticks = self.queued_ticks.saturating_add((!self.queued.is_empty()).into());
        if !self.log.is_removed() {
            self.tick_snapshots();
        }
        self.snapshots.jobs.extend(self.unapplied.tick().map(job::JobKind::RunCommand));
    }

    /// Replaces the random timeout of the running election timer, to demonstrate one outcome.
    #[doc(hidden)]
    pub fn set_election_timeout(&mut self, ticks: u32) {
        self.node.set_election_timeout(ticks);
    }

    /// The highest commit index that a leader has sent since this replica started. It is ahead of
    /// the node's own while the log catches up.
    #[must_use]
    pub fn announced_commit(&self) -> Index {
        self.announced_commit
    }

    /// Handles a message. An invalid one is reported as [`Event::Ignored`].
    pub fn step(&mut self, mut envelope: Envelope) {
        if let Message::Append { commit, entries, .. } = &envelope.message {
            // The log stores the checksum as it is. With a wrong one, the entry would be
            // acknowledged now and unreadable after a restart.
            if !entries.iter().all(|entry| entry.payload.is_intact()) {
                let reason = "the payload of an entry does not match its checksum";
                self.events.push(Event::Ignored { from: envelope.from, reason });
                return;
            }
            self.announced_commit = self.announced_commit.max(*commit);
        }
        let (is_nearly_full, room) =
            (self.node.is_nearly_full(), self.node.free_bytes_as_follower());
        match is_nearly_full && gives_space_back::<M>(&mut envelope.message, room) {
            true => self.node.step_deletes(envelope),
            false => self.node.step(envelope),
        }
    }

    /// Reports that the process of `leader`, which led `term`, has exited; see
    /// [`Node::on_leader_crashed`].
    pub fn on_leader_crashed(&mut self, leader: Member, term: Term) {
        self.node.on_leader_crashed(leader, term);
    }

    /// Reports that `member` has restarted; see [`Node::on_restarted`].
    pub fn on_restarted(&mut self, member: Member) {
        self.node.on_restarted(member);
    }

    /// Reports that a part of a message has arrived; see [`Node::on_receiving`].
    pub fn on_receiving(&mut self, from: Member) {
        self.node.on_receiving(from);
    }

    /// Reports that a client of `follower` waits for a commit; see [`Node::expedite_commit`].
    pub fn expedite_commit(&mut self, follower: Member) {
        self.node.expedite_commit(follower);
    }

    /// Continues as another incarnation of this server; see [`Node::reincarnate`].
    pub fn reincarnate(&mut self, incarnation: Incarnation) {
        self.node.reincarnate(incarnation);
    }

    /// Reports the new incarnations of all voters; see [`Node::set_replacements`].
    pub fn set_replacements(&mut self, replacements: Configuration) {
        self.node.set_replacements(replacements);
    }

    /// Queues a command for replication. Commands that are queued before the next
    /// [`run_once`](Self::run_once) are batched. The checksum of `command` is ignored and
    /// recomputed.
    pub fn propose(&mut self, token: Token, command: Payload) {
        self.queued.push_back((token, Payload::new(command.bytes)));
    }

    /// Requests a leadership transfer to the voter `to`.
    pub fn transfer_leadership(&mut self, token: Token, to: NodeId) {
        match self.node.transfer_leadership(to) {
            Ok(()) => self.transferring.push_back(token),
            Err(error) => self.completions.push(Completion::TransferRefused(token, error)),
        }
    }

    /// Requests a leadership transfer to the voter with the most up-to-date log.
    pub fn transfer_to_any(&mut self, token: Token) {
        match self.node.transfer_to_any() {
            Ok(_) => self.transferring.push_back(token),
            Err(error) => self.completions.push(Completion::TransferRefused(token, error)),
        }
    }

    /// Requests a linearizable read.
    pub fn read(&mut self, id: ReadId) {
        if let Err(error) = self.node.request_read(id) {
            self.completions.push(Completion::ReadRefused(id, error));
        }
    }

    /// Executes the node's actions until none remain or a work limit is reached. The limit lets the
    /// caller handle messages and ticks, so that a long catch-up does not delay heartbeats.
    ///
    /// The work is ordered to minimize latency:
    ///
    /// - Messages are sent before the log is written, so that followers write in parallel with the
    ///   leader.
    /// - If completions are ready when a write is pending, the call returns first, so that clients
    ///   get their responses without waiting for the disk. This happens at most once per write.
    /// - If no local request is pending, entries are applied last, because other servers may be
    ///   waiting for this server's write.
    ///
    /// Returns whether more work is ready without further input. If so, call it again immediately.
    ///
    /// # Errors
    /// The replica has stopped, in this call or earlier.
    pub fn run_once(&mut self, transport: &mut dyn Transport) -> Result<bool, Fatal> {
        self.check_running()?;
        self.run(transport).inspect_err(|error| self.fail(error))
    }

    pub(crate) fn check_running(&self) -> Result<(), Fatal> {
        self.failure.as_ref().map_or(Ok(()), |failure| Err(failure.repeated()))
    }

    /// Actions that the node has handed out are lost with an error, so the replica cannot continue.
    #[cold]
    fn fail(&mut self, error: &Fatal) {
        self.failure.get_or_insert_with(|| error.repeated());
        self.snapshots.stop();
    }

    fn run(&mut self, transport: &mut dyn Transport) -> Result<bool, Fatal> {
        // The disk may have filled, or been cleared, since the last append.
        self.update_free_bytes();
        if !self.log.is_pending() {
            self.report_blocked();
        }
        self.offer_received();
        self.send_snapshots(transport);
        for _ in 0..DRAINS_MAX {
            if self.log.is_pending() {
                if !self.completions.is_empty()
                    && !std::mem::replace(&mut self.write_deferred, true)
                {
                    return Ok(true);
                }
                self.write().or_else(|error| self.on_log_error(error))?;
            }
            self.propose_queued();
            let actions = self.node.drain();
            if !actions.is_empty() || self.log.is_pending() {
                self.execute(actions, transport)?;
            } else if !self.unapplied.is_ready() {
                return Ok(false);
            } else {
                self.apply_deferred()?;
                // Reads may have waited for a slow command, and no further action may follow.
                self.complete_reads();
            }
        }
        Ok(true)
    }

    fn execute(&mut self, actions: Actions, transport: &mut dyn Transport) -> Result<(), Fatal> {
        let Actions { append, send, apply, fetch, ended, reads, events, .. } = actions;
        let Actions { snapshot, compact, offered, install, changes, transfers, .. } = actions;
        self.events.extend(events);
        if !send.is_empty() {
            send.into_iter().for_each(|envelope| transport.send(envelope));
            transport.flush();
        }
        ended.into_iter().for_each(|ended| self.on_ended(&ended));
        for read in reads {
            match read.outcome {
                Ok(index) => self.reads.entry(index).or_default().push(read.id),
                Err(changed) => self.completions.push(Completion::ReadLost(read.id, changed)),
            }
        }
        for ended in changes {
            let token = self.changing.pop_front_if(|(index, _)| *index == ended.index);
            let changed = token.map(|(_, token)| Completion::Changed(token, ended.outcome));
            self.completions.extend(changed);
        }
        for ended in transfers {
            let token = self.transferring.pop_front();
            self.completions.extend(token.map(|token| Completion::Transferred(token, ended)));
        }
        if let Some(snapshot) = install {
            self.install(snapshot);
        }
        if let Some(point) = snapshot {
            self.begin_snapshot(point);
        }
        if !apply.is_empty() {
            assert!(self.unapplied.is_empty(), "one portion at a time is handed out to be applied");
            self.unapplied = Unapplied::new(apply);
        }
        // Clients get their replies before this server writes.
        if !self.proposed.is_empty() || !self.reads.is_empty() {
            self.apply_deferred()?;
        }
        if let Some(offer) = offered {
            self.on_offered(offer);
        }
        if !self.log.is_removed() {
            self.use_log(fetch, compact, append).or_else(|error| self.on_log_error(error))?;
        }
        // If a write is pending, `write` reports the blocked time, including that of the submit.
        if !self.log.is_pending() {
            self.report_blocked();
        }
        self.complete_reads();
        Ok(())
    }

    fn use_log(
        &mut self,
        fetches: Vec<Fetch>,
        compact: Option<Index>,
        append: Option<Append>,
    ) -> Result<(), LogError> {
        for fetch in fetches {
            match self.on_disk(|log| log.read(&fetch))? {
                ReadBack::Entries(entries) => self.node.on_fetched(fetch.id, entries),
                ReadBack::Lost(lost) => self.node.on_fetch_corrupt(fetch.id, lost),
            }
        }
        if let Some(index) = compact {
            self.on_disk(|log| log.compact(index))?;
        }
        if let Some(append) = append {
            self.promise_space(&append);
            self.on_disk(|log| log.submit_verified(append))?;
        }
        Ok(())
    }

    /// Writes the submitted appends, and tells the node which of them are durable.
    fn write(&mut self) -> Result<(), LogError> {
        self.write_deferred = false;
        let tickets = self.on_disk(LogStore::complete)?;
        let took = u32::try_from(self.blocked_ticks).unwrap_or(u32::MAX);
        for ticket in tickets {
            self.node.on_durable(ticket, took);
        }
        self.update_free_bytes();
        self.report_blocked();
        Ok(())
    }

    /// Runs a log operation that may block, and adds its duration to `blocked_ticks`.
    fn on_disk<T>(&mut self, work: impl FnOnce(&mut LogStore) -> T) -> T {
        let begun = (self.disk_timer)();
        let done = work(&mut self.log);
        let took = (self.disk_timer)().saturating_sub(begun);
        self.blocked_ticks = self.blocked_ticks.saturating_add(took);
        done
    }

    /// Reports the accumulated blocked time to the node. It includes operations other than writes.
    fn report_blocked(&mut self) {
        let blocked = std::mem::take(&mut self.blocked_ticks);
        self.node.on_blocked(u32::try_from(blocked).unwrap_or(u32::MAX));
    }

    /// Completes the reads whose index the state machine has applied.
    fn complete_reads(&mut self) {
        let applied = self.node.applied();
        while let Some(first) = self.reads.first_entry().filter(|first| *first.key() <= applied) {
            self.completions.extend(first.remove().into_iter().map(Completion::ReadReady));
        }
    }

    /// Runs the pending write, if the log uses [manual I/O](crate::storage::LogIo::Manual).
    pub fn run_flush(&mut self) {
        self.log.run_flush();
    }

    /// Chooses where the log's later writes run; see [`LogStore::set_write_mode`].
    pub fn set_write_mode(&mut self, mode: WriteMode) {
        self.log.set_write_mode(mode);
    }

    /// Where the log's next write runs.
    #[must_use]
    pub fn write_mode(&self) -> WriteMode {
        self.log.write_mode()
    }

    /// Whether a write was deferred so that the caller can take the completions first.
    #[must_use]
    pub fn write_deferred(&self) -> bool {
        self.write_deferred
    }

    /// Takes the time of the log's writes since the last call, if there were any. A turn rarely has
    /// more than one write. The pace of attachments follows this time only once it is taken, so
    /// that a simulation does not depend on the real clock.
    pub fn take_write_time(&mut self) -> Option<std::time::Duration> {
        let attachments = self.snapshots.store.attachments();
        self.log.write_time.take().inspect(|took| attachments.set_sync_time(*took))
    }

    /// The size of all entries that this replica has written to its log, for metrics.
    #[must_use]
    pub fn log_bytes_written(&self) -> u64 {
        self.log.written_bytes
    }

    /// Takes the completions since the last call.
    pub fn take_completions(&mut self) -> Vec<Completion<M::Reply>> {
        std::mem::take(&mut self.completions)
    }

    /// The completions that were not taken yet.
    #[doc(hidden)]
    pub fn completions(&self) -> &[Completion<M::Reply>] {
        &self.completions
    }

    /// Takes the events since the last call, for logging.
    pub fn take_events(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.events)
    }

    /// The state machine, or `None` while the local snapshots are corrupt and the replica waits for
    /// one from another server.
    pub fn machine(&self) -> Option<&M> {
        self.machine.as_ref()
    }

    /// The state machine, for mutation. The caller must not change the replicated state.
    #[doc(hidden)]
    pub fn machine_mut(&mut self) -> Option<&mut M> {
        self.machine.as_mut()
    }

    /// The number of ticks until the next timer expires.
    #[must_use]
    pub fn ticks_until_due(&self) -> u32 {
        let is_busy = self.snapshots.is_busy() || self.unapplied.is_paused();
        if is_busy { 1 } else { self.node.ticks_until_due().min(self.ticks_until_batch()) }
    }

    /// The node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The current status of the node.
    pub fn status(&self) -> Status {
        self.node.status()
    }
}
