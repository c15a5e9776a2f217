//! Writes, transfers and installs snapshots on behalf of the node. File I/O runs in jobs and
//! transfers use separate connections, so snapshots do not block appends, heartbeats or elections.
//!
//! Two orderings make this crash-safe:
//!
//! - The server writes its own snapshot only when the log is durable up to the snapshot's index.
//!   The node learns of the snapshot, and compacts the log, only when the file is durable.
//! - A received snapshot is verified and durable before the node learns of it. The node then resets
//!   the log if necessary, and the state machine is replaced last. If the server crashes in
//!   between, it installs the snapshot at startup.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::time::Duration;

use super::job::{Job, JobDone, JobKind, JobResult};
use super::purge::Purge;
use super::reclaim::Reclaim;
use super::snapshot_event::SnapshotEvent;
use super::snapshot_transfer::{
    ChunkToRead, LogState, Receiver, ReceiverAction, SendRate, Sender, SendingStatus,
    SnapshotEnvelope, SnapshotMessage,
};
use super::space::SpaceMonitor;
use super::{Carried, Completion, Replica, Transport};
use crate::node::{
    Configuration, Index, Member, Node, SnapshotDecision, SnapshotId, SnapshotOffer, SnapshotPoint,
};
use crate::storage::state_machine::StateMachine;
use crate::storage::{SnapshotError, SnapshotStore};

/// A snapshot that was received and restored, but not yet installed.
pub(super) struct Received<M> {
    snapshot: SnapshotId,
    machine: M,
    /// `None` once the snapshot has been passed to the node.
    configuration: Option<Configuration>,
}

/// The snapshot state that the replica keeps outside the node, and the queue of all its jobs.
pub(super) struct Snapshots<M: StateMachine> {
    pub(super) store: SnapshotStore,
    sender: Sender,
    pub(super) receiver: Receiver,
    pub(super) jobs: VecDeque<JobKind<M>>,
    /// A snapshot write that is held back until the log is durable up to this index.
    held_write: Option<(Index, JobKind<M>)>,
    /// The snapshots and attachments that are being verified because they may be corrupt.
    checking: BTreeSet<SnapshotId>,
    pub(super) received: Option<Received<M>>,
    /// The number of `Discard` jobs in flight.
    discarding: u32,
    /// The receiver's outgoing messages, which are sent in the next turn.
    messages: Vec<SnapshotEnvelope>,
    events: Vec<SnapshotEvent>,
    pub(super) space: SpaceMonitor,
    /// `None` unless the owner has enabled it.
    pub(super) reclaim: Option<Reclaim>,
    pub(super) purge: Purge,
    /// The ticks until the state machine may start background work; `None` while that runs.
    background_in_ticks: Option<u32>,
}

impl<M: StateMachine> Snapshots<M> {
    pub(super) fn new(store: SnapshotStore, ticks_per_heartbeat: u32) -> Self {
        let options = store.options();
        let rate = SendRate {
            chunk_bytes_max: options.chunk_bytes_max,
            bytes_per_heartbeat: options.bytes_per_heartbeat,
            ticks_per_heartbeat,
        };
        Self {
            sender: Sender::new(rate),
            receiver: Receiver::new(options.piece_bytes_max, options.window_bytes),
            store,
            jobs: VecDeque::new(),
            held_write: None,
            checking: BTreeSet::new(),
            received: None,
            discarding: 0,
            messages: Vec::new(),
            events: Vec::new(),
            space: SpaceMonitor::default(),
            reclaim: None,
            purge: Purge::default(),
            background_in_ticks: Some(0),
        }
    }

    pub(super) fn stop(&self) {
        self.store.stop();
    }

    /// Returns the next job. Jobs may run in any order, so `FinishReceiving` waits for the discards
    /// in flight: a snapshot that is received again gets the same file name as before, and a late
    /// discard would remove it.
    fn take_job(&mut self) -> Option<Job<M>> {
        if self.discarding > 0 && matches!(self.jobs.front(), Some(JobKind::FinishReceiving { .. }))
        {
            return None;
        }
        let kind = self.jobs.pop_front()?;
        self.discarding += u32::from(matches!(kind, JobKind::Discard(_)));
        Some(Job { store: self.store.clone(), kind })
    }

    /// Queues the verification of a snapshot. It reads the whole file, so at most one runs for each
    /// snapshot, however many followers report corruption.
    pub(super) fn check(&mut self, snapshot: SnapshotId) {
        if self.checking.insert(snapshot) {
            self.jobs.push_back(JobKind::Check(snapshot));
        }
    }

    /// Queues the verification of `file`, an attachment of `snapshot`, unless one is pending.
    fn check_attachment(&mut self, snapshot: SnapshotId, file: SnapshotId) {
        if self.checking.insert(file) {
            self.jobs.push_back(JobKind::CheckAttachment { snapshot, file });
        }
    }

    /// Queues a message of the receiver, and coalesces it with any unsent message for the same
    /// file. A `WindowUpdate` extends the queued message, so it cannot overtake the `Fetch` that
    /// sets the offset. Any other message replaces the queued one.
    fn queue_message(&mut self, envelope: SnapshotEnvelope) {
        let is_same =
            |it: &SnapshotEnvelope| it.to == envelope.to && it.snapshot == envelope.snapshot;
        if let SnapshotMessage::WindowUpdate { until: further } = envelope.message {
            for waiting in self.messages.iter_mut().filter(|it| is_same(it)) {
                if let SnapshotMessage::Fetch { until, .. }
                | SnapshotMessage::WindowUpdate { until } = &mut waiting.message
                {
                    *until = (*until).max(further);
                    return;
                }
            }
        } else {
            self.messages.retain(|it| !is_same(it));
        }
        self.messages.push(envelope);
    }

    /// Whether every tick is needed, to refill the send budget of a transfer.
    pub(super) fn is_busy(&self) -> bool {
        !self.sender.is_idle()
    }
}

impl<M: StateMachine> Drop for Snapshots<M> {
    /// Cancels the jobs that outlive the replica.
    fn drop(&mut self) {
        self.stop();
    }
}

impl<M: StateMachine> Replica<M> {
    /// Returns the next long-running job. The caller runs it on any thread and passes the result to
    /// [`finish_job`](Self::finish_job). Several jobs may be in flight at once.
    pub fn take_job(&mut self) -> Option<Job<M>> {
        if self.snapshots.background_in_ticks == Some(0)
            && let Some(work) = self.machine.as_ref().and_then(M::background_work)
        {
            self.snapshots.background_in_ticks = None;
            self.snapshots.jobs.push_back(JobKind::Background(work));
        }
        let write = self.snapshots.held_write.take_if(|(index, _)| *index <= self.node.durable());
        self.snapshots.jobs.extend(write.map(|(_, job)| job));
        self.drop_disk_jobs_if_removed();
        self.failure.is_none().then(|| self.snapshots.take_job())?
    }

    /// Handles a snapshot transfer message.
    pub fn step_snapshot(&mut self, envelope: SnapshotEnvelope) {
        let SnapshotEnvelope { from, to, snapshot, message } = envelope;
        if to != self.node.me() {
            return;
        }
        let offer = offer_with(&self.node, from, snapshot);
        let (is_offered, is_attachment) = (offer.is_some(), offer != Some(snapshot));
        match message {
            SnapshotMessage::Fetch { offset, until } if is_offered => {
                let begins = self.snapshots.sender.on_fetch(from, snapshot, offset, until);
                let (to, index, bytes) = (from.id, snapshot.position.index, snapshot.bytes);
                let sending = SnapshotEvent::Sending { to, index, offset, bytes };
                self.snapshots.events.extend((begins && !is_attachment).then_some(sending));
            }
            SnapshotMessage::WindowUpdate { until } if is_offered => {
                self.snapshots.sender.on_window_update(from, snapshot, until);
            }
            SnapshotMessage::Corrupt => match offer {
                Some(offer) if is_attachment => self.snapshots.check_attachment(offer, snapshot),
                Some(offer) => self.snapshots.check(offer),
                None => {}
            },
            SnapshotMessage::Chunk { offset, content } => {
                let actions = self.snapshots.receiver.on_chunk(snapshot, offset, content);
                self.execute_receiver_actions(actions.into_iter().collect());
            }
            _ => {}
        }
    }

    /// Handles the loss of the snapshot connection to or from `other`. An incoming transfer
    /// requests the lost chunks again. An outgoing transfer stops until `other` sends another
    /// fetch.
    pub fn on_snapshot_stream_lost(&mut self, other: Member) {
        let actions = self.snapshots.receiver.on_stream_lost(other);
        self.execute_receiver_actions(actions);
        self.snapshots.sender.forget(other);
    }

    /// Records that a part of a snapshot transfer message has arrived from `from`.
    pub fn on_receiving_snapshot(&mut self, from: Member) {
        self.node.on_receiving(from);
        self.snapshots.receiver.on_receiving(from);
    }

    pub(super) fn tick_snapshots(&mut self) {
        let (last, commit) = (self.node.last().index, self.node.commit());
        self.snapshots.sender.tick(LogState { last, commit, bytes: self.log.written_bytes });
        self.snapshots.receiver.tick();
        // A new leader may have sent the entries instead. The transfer would never finish, and
        // until it timed out this server would report that it is far behind.
        self.snapshots.receiver.abandon_unless(|snapshot| self.node.is_of_use(snapshot.position));
        self.node.postpone_snapshot(self.machine.as_ref().map_or(0, M::history_bytes));
        self.node.set_attached_bytes(self.machine.as_ref().map_or(0, M::attached_bytes));
        if let Some(ticks) = &mut self.snapshots.background_in_ticks {
            *ticks = ticks.saturating_sub(1);
        }
        self.monitor_space();
        self.tick_reclaim();
    }

    /// Takes an image of the state, which a job writes once the log is durable up to `point`.
    /// Otherwise a crash could leave a log that ends before the server's own snapshot, which
    /// startup treats as a loss of acknowledged entries.
    pub(super) fn begin_snapshot(&mut self, point: SnapshotPoint) {
        match &self.machine {
            Some(machine) => {
                let (image, terms) = (machine.image(), self.node.term_starts().to_vec());
                let tags = self.node.term_tags().clone();
                self.snapshots.space.is_unsettled = true;
                self.snapshots.held_write =
                    Some((point.position.index, JobKind::Write { point, terms, tags, image }));
            }
            None => self.node.on_snapshot_failed(),
        }
    }

    pub(super) fn on_offered(&mut self, offer: SnapshotOffer) {
        // Offers are ignored while a received snapshot is waiting to be installed.
        if self.snapshots.received.is_none() {
            let actions = self.snapshots.receiver.on_offer(offer.from, offer.snapshot);
            self.execute_receiver_actions(actions);
        }
    }

    fn execute_receiver_actions(&mut self, actions: Vec<ReceiverAction>) {
        let me = self.node.me();
        let snapshots = &mut self.snapshots;
        for action in actions {
            match action {
                ReceiverAction::CheckPartial(snapshot) => {
                    snapshots.jobs.push_back(JobKind::BeginReceiving(snapshot));
                }
                ReceiverAction::ReportStart { from, snapshot, offset } => {
                    snapshots.events.push(SnapshotEvent::Receiving {
                        from: from.id,
                        index: snapshot.position.index,
                        offset,
                        bytes: snapshot.bytes,
                    });
                }
                ReceiverAction::Send(to, snapshot, message) => {
                    snapshots.queue_message(SnapshotEnvelope { from: me, to, snapshot, message });
                }
                ReceiverAction::Write { snapshot, offset, pieces } => {
                    snapshots.jobs.push_back(JobKind::WritePiece { snapshot, offset, pieces });
                }
                ReceiverAction::Restore(snapshot) => {
                    let (committed, tags) =
                        (self.node.last_committed(), self.node.term_tags().clone());
                    let job = JobKind::FinishReceiving { snapshot, committed, tags };
                    snapshots.jobs.push_back(job);
                }
                ReceiverAction::FinishAttachment(file) => {
                    snapshots.jobs.push_back(JobKind::FinishAttachment(file));
                }
            }
        }
    }

    /// Handles the result of a job. `took` is the time that the job ran.
    pub fn finish_job(&mut self, done: JobDone<M>, took: Duration) {
        match done.result {
            JobResult::Written(result) => self.on_written(result, took),
            JobResult::SpaceReserved(result) => self.snapshots.space.on_reserved(&result),
            JobResult::Checked(snapshot, result) => {
                self.snapshots.checking.remove(&snapshot);
                if let Err(error @ SnapshotError::Damaged { .. }) = &result {
                    self.on_damaged(snapshot, error);
                }
            }
            JobResult::ChunkRead(to, snapshot, offset, result) => {
                if let Err(error @ SnapshotError::Damaged { .. }) = &result {
                    self.on_damaged(snapshot, error);
                }
                self.snapshots.sender.on_read(to, snapshot, offset, result.ok());
            }
            JobResult::AttachmentChecked { snapshot, file, result } => {
                self.snapshots.checking.remove(&file);
                if let Err(error @ SnapshotError::Damaged { .. }) = &result
                    && self.node.needed_snapshots().contains(&snapshot)
                {
                    self.on_damaged(snapshot, error);
                    self.node.on_attachment_damaged();
                }
            }
            JobResult::AttachmentChunkRead(to, file, offset, bytes) => {
                if let (None, Some(offer)) = (&bytes, offer_with(&self.node, to, file)) {
                    self.snapshots.check_attachment(offer, file);
                }
                self.snapshots.sender.on_read(to, file, offset, bytes);
            }
            JobResult::Lacks(snapshot, lacking) => {
                let actions = self.snapshots.receiver.on_lacking(snapshot, lacking);
                self.execute_receiver_actions(actions);
            }
            JobResult::Forked(snapshot) => {
                if let Some(sender) = self.snapshots.receiver.end(snapshot) {
                    self.node.refuse_fork(sender);
                }
            }
            JobResult::AttachmentFinished(file, Ok(())) => {
                let action = self.snapshots.receiver.on_attachment_finished(file);
                self.execute_receiver_actions(action.into_iter().collect());
            }
            JobResult::AttachmentFinished(file, Err(error)) => {
                self.on_restored(file, Err(error), took)
            }
            JobResult::BackgroundDone(result) => self.on_background_done(result),
            JobResult::Begun(snapshot, Ok(have)) => {
                let actions = self.snapshots.receiver.on_begun(snapshot, have);
                self.execute_receiver_actions(actions);
            }
            JobResult::PieceWritten(snapshot, end, Ok(())) => {
                let actions = self.snapshots.receiver.on_piece_written(snapshot, end);
                self.execute_receiver_actions(actions);
            }
            JobResult::Begun(snapshot, Err(error))
            | JobResult::PieceWritten(snapshot, _, Err(error)) => {
                self.on_not_received(snapshot, &error);
            }
            JobResult::Restored(snapshot, result) => self.on_restored(snapshot, result, took),
            JobResult::CommandRun(command) => self.unapplied.on_slow_command_done(command),
            JobResult::Pruned(held) => self.snapshots.space.on_pruned(&held),
            JobResult::Purged(result) => self.snapshots.purge.on_removed(&result),
            JobResult::Discarded => self.snapshots.discarding -= 1,
            JobResult::CleanedUp => {}
        }
    }

    fn on_background_done(&mut self, result: io::Result<()>) {
        self.snapshots.background_in_ticks = Some(if result.is_ok() { 0 } else { RETRY_TICKS });
        let failed =
            result.err().map(|error| SnapshotEvent::NotWritten { reason: error.to_string() });
        self.snapshots.events.extend(failed);
    }

    fn on_written(&mut self, result: Result<SnapshotId, SnapshotError>, took: Duration) {
        match result {
            Ok(snapshot) => {
                let replaced_bytes = self.node.status().snapshot_bytes;
                self.snapshots.space.on_written(snapshot.position.index, replaced_bytes);
                self.snapshots.purge.on_written();
                self.node.record_written_snapshot(snapshot, !self.spares_followers());
                self.release_log_for_space();
                self.snapshots.reclaim.iter_mut().for_each(Reclaim::on_written);
                let log_from = self.node.status().compacted.next();
                let (index, bytes) = (snapshot.position.index, snapshot.bytes);
                let event = SnapshotEvent::Written { index, bytes, took, log_from };
                self.snapshots.events.push(event);
                self.prune();
            }
            Err(error) => {
                self.snapshots.space.on_not_written();
                self.snapshots.purge.on_not_written();
                self.node.on_snapshot_failed();
                let reason = error.to_string();
                self.snapshots.events.push(SnapshotEvent::NotWritten { reason });
            }
        }
    }

    fn prune(&mut self) {
        let (needed, reserve_bytes) = (self.node.needed_snapshots(), self.next_snapshot_bytes());
        self.snapshots.jobs.push_back(JobKind::Prune { needed, reserve_bytes });
    }

    /// Reports a local snapshot that is corrupt or unreadable.
    fn on_damaged(&mut self, snapshot: SnapshotId, error: &SnapshotError) {
        if !self.node.needed_snapshots().contains(&snapshot) {
            // The snapshot is obsolete, and may have been pruned after the read was queued.
            return;
        }
        self.node.on_snapshot_damaged(snapshot);
        self.snapshots.events.push(SnapshotEvent::Damaged { reason: error.to_string() });
    }

    fn on_not_received(&mut self, snapshot: SnapshotId, error: &SnapshotError) {
        if let Some(from) = self.snapshots.receiver.end(snapshot) {
            self.on_transfer_failed(snapshot, Some(from), error);
        }
    }

    fn on_transfer_failed(
        &mut self,
        snapshot: SnapshotId,
        from: Option<Member>,
        error: &SnapshotError,
    ) {
        if let (SnapshotError::Write { source, .. }, Some(leader)) = (error, from)
            && source.kind() == io::ErrorKind::StorageFull
        {
            self.node.refuse_snapshot_for_space(leader, snapshot.position);
        }
        self.snapshots.receiver.pause();
        self.snapshots.events.push(SnapshotEvent::NotReceived { reason: error.to_string() });
    }

    fn on_restored(
        &mut self,
        snapshot: SnapshotId,
        result: Result<(Configuration, M), SnapshotError>,
        took: Duration,
    ) {
        let from = self.snapshots.receiver.end(snapshot);
        match result {
            Ok((configuration, machine)) => {
                let (index, bytes) = (snapshot.position.index, snapshot.bytes);
                self.snapshots.events.push(SnapshotEvent::Received { index, bytes, took });
                let configuration = Some(configuration);
                self.snapshots.received = Some(Received { snapshot, machine, configuration });
            }
            Err(error) => {
                if let (SnapshotError::Damaged { .. }, Some(to)) = (&error, from) {
                    let (from, message) = (self.node.me(), SnapshotMessage::Corrupt);
                    let envelope = SnapshotEnvelope { from, to, snapshot, message };
                    self.snapshots.messages.push(envelope);
                }
                self.on_transfer_failed(snapshot, from, &error);
            }
        }
    }

    /// Passes a received snapshot to the node, once the log has a fresh segment for a reset.
    pub(super) fn offer_received(&mut self) {
        let waiting = self.snapshots.received.as_mut().filter(|it| it.configuration.is_some());
        let Some(received) = waiting else { return };
        let would_reset = self.node.would_reset_log(received.snapshot.position);
        let has_room = if would_reset { self.log.prepare_reset() } else { self.log.can_reset() };
        if !has_room {
            return;
        }
        let Some(configuration) = received.configuration.take() else { return };
        let reception = self.node.on_snapshot_received(received.snapshot, configuration);
        if reception == SnapshotDecision::Discard
            && let Some(Received { snapshot, machine, .. }) = self.snapshots.received.take()
        {
            self.snapshots.jobs.push_back(JobKind::Drop(machine));
            self.discard(snapshot);
        }
    }

    /// Removes a received snapshot, unless the node needs an identical one.
    fn discard(&mut self, snapshot: SnapshotId) {
        if !self.node.needed_snapshots().contains(&snapshot) {
            self.snapshots.jobs.push_back(JobKind::Discard(snapshot));
        }
    }

    /// Replaces the state machine with that of the received snapshot. The node requests this only
    /// when the log durably continues from the snapshot's position.
    pub(super) fn install(&mut self, snapshot: SnapshotId) {
        let received = self.snapshots.received.take_if(|it| it.snapshot == snapshot);
        assert!(received.is_some(), "what is installed was received, and is kept until then");
        let Some(Received { machine, .. }) = received else { return };
        if let Some(old) = self.machine.replace(machine) {
            self.snapshots.jobs.push_back(JobKind::Drop(old));
        }
        self.node.on_snapshot_installed();
        self.snapshots.purge.on_installed();
        // The snapshot does not show whether the proposals up to its index were applied, or what
        // their replies were.
        let index = snapshot.position.index;
        let Self { proposed, completions, .. } = self;
        proposed.retain(|(_, at, token)| {
            let is_covered = *at <= index;
            completions.extend(is_covered.then_some(Completion::Unknown(*token)));
            !is_covered
        });
        self.prune();
    }

    /// Sends transfer messages as far as the rate limit and the transport allow, and queues the
    /// reads of the next chunks.
    pub(super) fn send_snapshots(&mut self, transport: &mut dyn Transport) {
        let (node, snapshots) = (&self.node, &mut self.snapshots);
        snapshots.messages.retain(|envelope| transport.send_snapshot(envelope) == Carried::NotNow);
        // The oldest messages can be dropped, because the receiver retries a stalled transfer.
        let excess = snapshots.messages.len().saturating_sub(MESSAGES_MAX);
        snapshots.messages.drain(..excess);
        if snapshots.sender.is_idle() {
            return;
        }
        snapshots.sender.retain(|to, file| offer_with(node, to, file).is_some());
        let ended = snapshots.sender.send(node.me(), |envelope| transport.send_snapshot(envelope));
        for SendingStatus { to, snapshot, .. } in ended {
            let (index, bytes) = (snapshot.position.index, snapshot.bytes);
            let sent = SnapshotEvent::Sent { to: to.id, index, bytes };
            snapshots.events.extend((node.offer_to(to) == Some(snapshot)).then_some(sent));
        }
        while let Some(read) = snapshots.sender.take_read() {
            let ChunkToRead { to, snapshot, offset, bytes } = read;
            snapshots.jobs.push_back(match node.offer_to(to) == Some(snapshot) {
                true => JobKind::ReadChunk { to, snapshot, offset, bytes },
                false => JobKind::ReadAttachmentChunk { to, file: snapshot, offset, bytes },
            });
        }
    }

    /// Returns an image of the current state and its position, for example for a backup. Returns
    /// `None` while there is no state.
    pub fn image(&self) -> Option<(SnapshotPoint, M::Image)> {
        let machine = self.machine.as_ref()?;
        Some((self.node.point_at(machine.applied())?, machine.image()))
    }

    /// Takes the snapshot events since the last call, for logging.
    pub fn take_snapshot_events(&mut self) -> Vec<SnapshotEvent> {
        std::mem::take(&mut self.snapshots.events)
    }

    /// Returns the progress of the outgoing snapshot transfers.
    pub fn sending(&self) -> Vec<SendingStatus> {
        self.snapshots.sender.status()
    }

    /// Returns the sender, the snapshot and the received bytes of the incoming transfer.
    pub fn receiving(&self) -> Option<(Member, SnapshotId, u64)> {
        self.snapshots.receiver.progress()
    }
}

/// The snapshot that is offered to `member`, if `file` is that snapshot or may be an attachment.
fn offer_with(node: &Node, member: Member, file: SnapshotId) -> Option<SnapshotId> {
    node.offer_to(member).filter(|offer| offer.position == file.position)
}

/// The pause after background work has failed.
const RETRY_TICKS: u32 = 1000;

/// The maximum number of messages that stay queued while the transport accepts none.
const MESSAGES_MAX: usize = 16;

#[cfg(test)]
mod tests;
