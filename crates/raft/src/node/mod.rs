//! The Raft protocol as a deterministic state machine.
//!
//! A [`Node`] performs no I/O. Time advances through [`tick`](Node::tick), and all randomness comes
//! from a seed. The same inputs therefore always produce the same outputs, which allows simulation
//! and exhaustive model checking.
//!
//! This file defines the interface and dispatches messages. Inputs are method calls, and
//! [`drain`](Node::drain) returns all outputs. The node holds back a message that depends on a
//! write until [`on_durable`](Node::on_durable) reports that write, so the caller cannot send the
//! message too early. A crash can thus lose only state on which no other server relies
//! (dissertation 3.8).
//!
//! - `election/`: campaigns, votes, role changes and leadership transfer.
//! - `replication/`: the log, appends, the commit rule and proposals.
//! - `read_index`: linearizable reads.
//! - `membership/`: configurations and joint consensus.
//! - `snapshot/`: writing, offering and installing snapshots, and log compaction.
//! - `disk/`: messages that wait for a sync, and slow, full or corrupt disks.
//! - `quarantine`: the restrictions on a server whose state machine may be wrong.
//! - `events/`: events for logging and monitoring.
//! - `quorum`: majority arithmetic.
//! - `restore`: initialization from the durable state.
//! - `validate`: checks on incoming messages.
//! - `invariants`: the assertions that run after every input.
//!
//! Read `types`, `message` and `role` first. Section numbers refer to Ongaro's dissertation.
//!
//! Architecture invariant: this module uses no thread, clock, file, socket or global random source,
//! and does not depend on the iteration order of a hash map.

mod actions;
mod config;
mod disk;
mod election;
mod events;
mod invariants;
mod membership;
mod message;
mod quarantine;
mod quorum;
mod random;
mod read_index;
mod replication;
mod restore;
mod role;
mod snapshot;
mod status;
mod types;
mod validate;

use std::collections::BTreeMap;

pub use actions::{
    Actions, Append, ChangeEnded, ChangeOutcome, Fetch, LeadershipChanged, ProposalEnded,
    ProposalOutcome, ReadEnded, SnapshotOffer, SnapshotPoint, TransferEnded, TransferOutcome,
};
pub use config::Config;
pub use disk::DeleteReserve;
pub use election::TransferError;
pub use events::{
    CampaignBlocker, DamageEvent, Event, StepDown, TransferReason, VoteKind, VoteRefusal,
};
pub use membership::{
    AddressUrls, Change, ChangeError, Configuration, ConfigurationError, ConfigurationParts,
    Learner, LearnerPlan, RecordedStart, Reservation, ReservationChange, ReservedRole, Voter,
};
pub use message::{CampaignReason, Envelope, Message};
pub use quorum::{Quorum, VoteResult, majority};
pub use read_index::ReadError;
pub use replication::{Entries, ProgressState, ProposeError, TermTag, TermTags};
pub use restore::{DurableState, RestoreError};
pub use snapshot::{SnapshotDecision, StateMachineStatus};
pub use status::{FollowerStatus, RoleName, Status};
pub use types::{
    Boot, COUNTER_MAX, CorruptEntry, Entry, EntryKind, FetchId, HardState, Incarnation, Index,
    InvalidNodeId, Member, NodeId, Payload, Position, ReadId, SnapshotId, Term, Ticket,
};

use disk::{DiskLatency, Durability, Repair, SpaceState};
use election::{Priorities, VoteAnswer};
use invariants::LastSeen;
use membership::Membership;
use random::Random;
use replication::{AppendRequest, Log, OrphanedProposals, SendTrigger};
use role::Role;
use snapshot::Snapshots;

/// The election timeout of a server that is a majority by itself. It has no other leader to wait
/// for.
const SINGLETON_ELECTION_TICKS: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FetchPurpose {
    Apply,
    Follower(Member),
    Repair(Member),
}

/// The Raft protocol state of one server.
///
/// These invariants are asserted after every input and in every [`drain`](Node::drain):
/// - compacted <= snapshot <= applied <= committed <= last, and snapshot <= durable. While the
///   state machine is missing, nothing is applied.
/// - The current term is at least the term of the last entry.
/// - The term, the commit index and the applied index never decrease. Once cast, a vote changes
///   only when the term increases.
/// - Every corrupt entry lies within the log.
///
/// Debug builds also assert, whenever a leader advances its commit index, that a majority of the
/// voters has stored the entry durably.
///
/// Two equal nodes behave identically for all future inputs. The model checker relies on this to
/// skip states that it has already visited.
///
/// # Example
///
/// A single-node cluster elects itself, stores a command and applies it. The caller performs the
/// actions that each [`drain`](Node::drain) returns, and reports their completion.
///
/// ```
/// use raft::node::{
///     Boot, Config, Configuration, DurableState, Incarnation, Member, Node, NodeId, Payload,
///     Voter,
/// };
///
/// let member = Member { id: NodeId::new("s1")?, incarnation: Incarnation(1) };
/// let voter = Voter { member, address: "127.0.0.1:7001".into() };
/// let founded = DurableState::new(Configuration::new(vec![voter])?);
/// let mut node = Node::restore(Config::new(member, Boot(1)), founded, 1)?;
///
/// let mut applied = Vec::new();
/// let mut carry_out = |node: &mut Node| loop {
///     let actions = node.drain();
///     if actions.is_empty() {
///         break;
///     }
///     if let Some(last) = actions.apply.last() {
///         let index = last.index;
///         applied.extend(actions.apply.iter().map(|entry| entry.payload.bytes.clone()));
///         node.on_applied(index);
///     }
///     if let Some(append) = actions.append {
///         // Here it is written and synced.
///         node.on_durable(append.ticket, 0);
///     }
/// };
/// node.tick();
/// carry_out(&mut node);
/// node.propose(vec![Payload::new("set a 1")])?;
/// carry_out(&mut node);
/// assert_eq!(applied, ["", "set a 1"], "a leader begins with an entry that says nothing");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    config: Config,
    random: Random,
    hard_state: HardState,
    log: Log,
    tags: TermTags,
    membership: Membership,
    /// During a relocation, the new incarnations of all voters, until one of them is elected.
    replacements: Option<Configuration>,
    /// The commands that the leader elected by a relocation appends at the start of its term.
    first_commands: Vec<Payload>,
    /// Whether the vote of this term went to the process that now speaks for its candidate. Only
    /// then may it be granted again, because a copy of the candidate can have another log.
    is_vote_repeatable: bool,
    /// A leader that lacked a committed entry. All messages are ignored from then on.
    forked_leader: Option<NodeId>,
    durability: Durability,
    disk: DiskLatency,
    repair: Repair,
    role: Role,
    orphaned_proposals: OrphanedProposals,
    snapshots: Snapshots,
    /// The commit index: the highest index that is known to be committed.
    commit: Index,
    /// The last index handed to the state machine. `applied` is the last one that it has applied.
    applying: Index,
    applied: Index,
    last_leader: Option<(Member, Term)>,
    priorities: Priorities,
    /// The disk space that is available for further entries, in bytes.
    free_bytes: u64,
    space: SpaceState,
    /// The size of a proposal that was refused for lack of disk space, until it would fit.
    refused_proposal_bytes: Option<u64>,
    is_quarantined: bool,
    /// The number of read index requests sent during this boot.
    read_counter: u64,
    next_fetch: FetchId,
    fetching: BTreeMap<FetchId, FetchPurpose>,
    /// Entries that were read from the disk for the state machine.
    fetched: Vec<Entry>,
    last_seen: LastSeen,
    // The remaining fields collect the outputs of the next drain.
    outbox: Vec<Envelope>,
    fetches: Vec<Fetch>,
    ended: Vec<ProposalEnded>,
    reads: Vec<ReadEnded>,
    changes: Vec<ChangeEnded>,
    transfers: Vec<TransferEnded>,
    events: Vec<Event>,
}

impl Node {
    /// Advances logical time by one tick. A heartbeat interval is [`Config::heartbeat_ticks`]
    /// ticks, ten by default.
    pub fn tick(&mut self) {
        self.tick_disk();
        self.tick_repair();
        self.tick_snapshots();
        self.tick_orphans();
        self.tick_priority();
        self.space.tick();
        let is_election_stalled = self.is_storing_vote() && self.known_leader().is_none();
        let timeout_ticks = self.read_index_timeout_ticks();
        match &mut self.role {
            // The election timer pauses until this server's vote is durable. A new election would
            // queue another vote behind that write, so with a disk slower than the timeout, no
            // election would ever complete.
            _ if is_election_stalled => {}
            Role::Follower(follower) => {
                follower.reads.tick(timeout_ticks);
                if follower.timer.tick() {
                    self.start_pre_vote();
                }
            }
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => {
                if campaign.timer.tick() {
                    self.start_pre_vote();
                }
            }
            Role::Leader(_) => self.tick_leader(),
        }
        self.assert_invariants();
    }

    /// Processes a message from another server. An invalid message is dropped and reported as
    /// [`Event::Ignored`].
    pub fn step(&mut self, envelope: Envelope) {
        if self.forked_leader.is_some() {
            return;
        }
        if let Err(reason) = self.validate(&envelope) {
            self.events.push(Event::Ignored { from: envelope.from, reason });
            return;
        }
        self.step_by_term(envelope);
        self.assert_invariants();
    }

    /// Applies the term rules of section 3.3: a message of an earlier term is rejected, and a
    /// message of a later term makes this server a follower in that term. The handlers called from
    /// `step_in_term` can therefore assume that the sender is in the current term.
    fn step_by_term(&mut self, envelope: Envelope) {
        let Envelope { from, term, message, .. } = envelope;
        let mine = self.hard_state.term;
        let message = match message {
            // A position identifies the same entry in every log (log matching, 3.5), so repairs are
            // valid across terms.
            Message::RepairRequest { positions } => {
                return self.on_repair_request(from, &positions);
            }
            Message::RepairResponse { entries, missing, compacted } => {
                return self.on_repair_response(from, &entries, &missing, compacted);
            }
            message => message,
        };
        match &message {
            // A pre-vote request or grant refers to a term that may never begin, so it must not
            // change this server's term (9.6).
            Message::PreVoteRequest { campaign, last } => {
                return self.on_pre_vote_request(from, *campaign, *last);
            }
            Message::PreVoteGranted { campaign } => {
                let answer = VoteAnswer::Granted;
                return self.on_vote_answer(from, *campaign, VoteKind::PreVote, answer);
            }
            // A refusal carries the sender's current term. If that term is later, it is adopted
            // below.
            Message::PreVoteRefused { campaign } if term <= mine => {
                return self.on_vote_answer(
                    from,
                    *campaign,
                    VoteKind::PreVote,
                    VoteAnswer::Refused,
                );
            }
            _ => {}
        }
        if term < mine {
            match message {
                // `StaleTerm` makes the sender adopt the current term. `VoteRefused` would carry
                // that term too, and could be mistaken for the response to a later campaign in it.
                Message::Append { .. }
                | Message::SnapshotOffer { .. }
                | Message::VoteRequest { .. } => self.send(from, Message::StaleTerm),
                _ => {}
            }
            return;
        }
        if term > mine {
            // Leader stickiness (4.2.3) must be checked before the term is adopted, because the new
            // term alone would depose the leader. It does not apply to an election that the leader
            // requested (3.10).
            if matches!(
                message,
                Message::VoteRequest { reason: CampaignReason::ElectionTimeout, .. }
            ) && self.ignores_vote_request(from, term)
            {
                return;
            }
            self.adopt_term(term);
        }
        self.step_in_term(from, message);
    }

    fn step_in_term(&mut self, from: Member, message: Message) {
        let term = self.hard_state.term;
        match message {
            Message::VoteRequest { last, .. } => self.on_vote_request(from, last),
            Message::VoteGranted => {
                self.on_vote_answer(from, term, VoteKind::Vote, VoteAnswer::Granted)
            }
            Message::VoteRefused => {
                self.on_vote_answer(from, term, VoteKind::Vote, VoteAnswer::Refused)
            }
            Message::Append { previous, tag, entries, commit, heartbeat_seq } => {
                if let Role::Leader(_) = self.role {
                    let reason = "it claims to be a second leader in the same term";
                    self.events.push(Event::Ignored { from, reason });
                    return;
                }
                if self.check_tags(from, (previous.term, tag), &entries) {
                    let append = AppendRequest { previous, entries, commit, heartbeat_seq };
                    self.on_append(from, append);
                }
            }
            Message::AppendAccepted { matched } => {
                self.on_append_accepted(from, matched, matched);
            }
            Message::AppendAcceptedInPart { matched, verified } => {
                self.on_append_accepted(from, matched, verified);
            }
            Message::AppendRejected { previous, hint } => {
                self.on_append_rejected(from, previous, hint);
            }
            Message::HeartbeatAck { heartbeat_seq } => self.on_heartbeat_ack(from, heartbeat_seq),
            Message::SnapshotOffer { snapshot, tag } => {
                if let Role::Leader(_) = self.role {
                    let reason = "it claims to be a second leader in the same term";
                    self.events.push(Event::Ignored { from, reason });
                    return;
                }
                if self.check_tags(from, (snapshot.position.term, tag), &[]) {
                    self.on_snapshot_offer(from, snapshot);
                }
            }
            Message::SnapshotRequest { after } => self.on_snapshot_request(from, after),
            Message::ReadIndexRequest { boot, counter } => {
                self.on_read_index_request(from, boot, counter);
            }
            Message::ReadIndexResponse { boot, counter, index } => {
                self.on_read_index_response(boot, counter, index);
            }
            Message::TimeoutNow { last } => self.on_timeout_now(from, last),
            Message::Priority { priority } => self.on_priority(from, priority),
            // Only the term of these messages matters here, and it has already been adopted.
            Message::StaleTerm
            | Message::PreVoteRequest { .. }
            | Message::PreVoteGranted { .. }
            | Message::PreVoteRefused { .. } => {}
            // `step_by_term` handles these messages before it compares terms.
            Message::RepairRequest { .. } | Message::RepairResponse { .. } => {}
        }
    }

    /// Reports that the append with this ticket is durable, and releases the messages that depend
    /// on it. Appends must complete in order.
    ///
    /// If the write blocked the caller, `took_ticks` is the number of ticks that the caller could
    /// not deliver in the meantime.
    ///
    /// # Panics
    /// Panics if `ticket` does not belong to the oldest incomplete append.
    pub fn on_durable(&mut self, ticket: Ticket, took_ticks: u32) {
        let released = self.durability.complete(ticket);
        self.record_write(ticket, took_ticks);
        self.on_repairs_durable(ticket);
        self.on_install_durable(ticket);
        let term = self.hard_state.term;
        // Messages that became obsolete during the write are dropped: those of an earlier term, and
        // the requests of a campaign that has ended.
        let role = self.role();
        let is_current = |it: &Envelope| {
            it.term == term
                && match it.message {
                    Message::VoteRequest { .. } => role == RoleName::Candidate,
                    Message::PreVoteRequest { .. } => role == RoleName::PreCandidate,
                    _ => true,
                }
        };
        self.outbox.extend(released.into_iter().filter(is_current));
        self.count_own_vote();
        self.advance_commit();
        self.assert_invariants();
    }

    /// Delivers the result of a [`Fetch`]: a prefix of the requested range, with at least one
    /// entry.
    pub fn on_fetched(&mut self, id: FetchId, entries: Vec<Entry>) {
        match self.fetching.remove(&id) {
            Some(FetchPurpose::Apply) => self.fetched = entries,
            Some(FetchPurpose::Follower(member)) => {
                self.on_fetched_for_follower(member, id, entries);
            }
            Some(FetchPurpose::Repair(member)) => {
                let current = |entry: &Entry| self.log.holds(entry.position());
                if entries.iter().all(current) {
                    self.send_repair_response(member, entries, Vec::new());
                }
            }
            None => {}
        }
    }

    /// Returns the actions that have accumulated since the last call.
    pub fn drain(&mut self) -> Actions {
        self.resume_appends();
        self.begin_read_batch();
        self.send_read_index();
        self.request_repairs();
        self.replicate(SendTrigger::Event);
        self.advance_transfer();
        let released = self.durability.take_released(&self.log, self.hard_state);
        self.outbox.extend(released);
        let append = self.take_append();
        append.iter().for_each(|append| self.disk.on_handed_out(append));
        let snapshot = self.take_snapshot_point();
        let install = self.take_install();
        let apply = self.take_apply();
        self.evict_entries();
        self.assert_invariants();
        Actions {
            append,
            apply,
            snapshot,
            install,
            compact: self.take_compaction(),
            offered: self.take_offered(),
            send: std::mem::take(&mut self.outbox),
            fetch: std::mem::take(&mut self.fetches),
            ended: std::mem::take(&mut self.ended),
            reads: std::mem::take(&mut self.reads),
            changes: std::mem::take(&mut self.changes),
            transfers: std::mem::take(&mut self.transfers),
            events: std::mem::take(&mut self.events),
        }
    }

    fn new_fetch(&mut self, from: Index, to: Index, bytes_max: u64) -> FetchId {
        let id = self.next_fetch;
        self.next_fetch = id.next();
        self.fetches.push(Fetch { id, from, to, bytes_max });
        id
    }
}
