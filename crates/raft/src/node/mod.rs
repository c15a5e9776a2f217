//! The protocol, and nothing else. A [`Node`] is a function of its inputs: no clock (time is
//! [`tick`](Node::tick)), no random numbers but those of a seed, no thread, file or socket. The
//! same inputs give the same outputs, byte for byte, so it can be simulated and searched
//! exhaustively.
//!
//! This file is the contract and the dispatch: inputs are method calls, and all outputs leave
//! through [`drain`](Node::drain). A message that depends on a write stays inside until
//! [`on_durable`](Node::on_durable), so the caller cannot send it too early.
//!
//! - `election/`: campaigns, votes, stepping down, transfers of leadership.
//! - `replication/`: the log, appends, commits, proposals.
//! - `read_index`: linearizable reads.
//! - `membership/`: configurations and joint consensus.
//! - `snapshot/`: writing, offering and installing snapshots, and compaction.
//! - `disk/`: what waits for a sync; slow, full and damaged disks.
//! - `quarantine`: what a server does if its state machine may be wrong.
//! - `events/`: what a node reports to people.
//! - `quorum`: counting majorities. `restore`: starting from the disk. `validate`: which messages
//!   are ignored. `invariants`: what is asserted after every input.
//!
//! Read `types`, `message` and `role` first.
//!
//! Architecture invariant: nothing here touches a thread, a clock, a file, a socket, a global
//! random source, or the order of a hash map.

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
    Learner, LearnerPlan, RecordedStart, Reservation, ReservationChange, ReservedRole, Start,
    Voter,
};
pub use message::{CampaignReason, Envelope, Message};
pub use quorum::{Quorum, VoteResult, majority};
pub use read_index::ReadError;
pub use replication::{Entries, ProgressState, ProposeError};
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

/// A server that is its own majority waits for nobody.
const SINGLETON_ELECTION_TICKS: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum FetchPurpose {
    Apply,
    Follower(Member),
    Repair(Member),
}

/// One server's part in the protocol.
///
/// Invariants, asserted after every input and with every [`drain`](Node::drain):
/// - compacted <= snapshot <= applied <= committed <= last, and snapshot <= durable; while there
///   is no state, nothing is applied;
/// - the term is never below that of the last entry;
/// - term, commit and applied never go back; a vote changes only when the term grows;
/// - corrupt entries are part of the log.
///
/// And asserted where it is decided:
/// - what a leader commits in its term, a majority of voters holds durably (in debug builds).
///
/// Two nodes that are equal act alike from here on, which is what an exhaustive search needs.
///
/// # Example
///
/// A node that is a cluster by itself elects itself, writes, and has its command to apply. Its
/// owner does what every [`drain`](Node::drain) asks for, and says what is done.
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
    membership: Membership,
    /// The new incarnations of all voters, until one of them leads.
    replacements: Option<Configuration>,
    /// The commands with which that leader begins its term.
    first_commands: Vec<Payload>,
    /// The start from which the messages of each other server come.
    starts: BTreeMap<Member, Start>,
    /// The nonce of the start that another server has reached at each voter's address.
    dialed_by_others: BTreeMap<Member, u64>,
    /// How much longer a start that does not count is expected to be recorded.
    record_ticks_left: u32,
    /// A leader that lacked a committed entry. All messages are ignored from then on.
    forked_leader: Option<NodeId>,
    durability: Durability,
    disk: DiskLatency,
    repair: Repair,
    role: Role,
    orphaned_proposals: OrphanedProposals,
    snapshots: Snapshots,
    /// Everything up to here is committed.
    commit: Index,
    /// Handed to the state machine, and applied by it.
    applying: Index,
    applied: Index,
    last_leader: Option<(Member, Term)>,
    priorities: Priorities,
    /// Bytes of entries that the disk can take beyond what it was given.
    free_bytes: u64,
    space: SpaceState,
    /// The size of a proposal that was refused for lack of disk space, until it would fit.
    refused_proposal_bytes: Option<u64>,
    is_quarantined: bool,
    /// Counts the read index requests of this boot.
    read_counter: u64,
    next_fetch: FetchId,
    fetching: BTreeMap<FetchId, FetchPurpose>,
    /// Entries that were read back for the state machine.
    fetched: Vec<Entry>,
    last_seen: LastSeen,
    // What the next drain will give.
    outbox: Vec<Envelope>,
    fetches: Vec<Fetch>,
    ended: Vec<ProposalEnded>,
    reads: Vec<ReadEnded>,
    changes: Vec<ChangeEnded>,
    transfers: Vec<TransferEnded>,
    events: Vec<Event>,
}

impl Node {
    /// A tenth of a heartbeat has passed.
    pub fn tick(&mut self) {
        self.tick_disk();
        self.tick_repair();
        self.tick_snapshots();
        self.tick_orphans();
        self.tick_priority();
        self.space.tick();
        self.record_ticks_left = self.record_ticks_left.saturating_sub(1);
        let is_election_stalled = self.is_storing_vote() && self.known_leader().is_none();
        let timeout_ticks = self.read_index_timeout_ticks();
        match &mut self.role {
            // The election cannot fail before this server's vote has left. Starting another would
            // put the next vote behind this one, and so on for ever.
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

    /// A message came. Anything may come: what no correct server sends is ignored.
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

    /// The only place that compares a sender's term with the own one (3.3).
    fn step_by_term(&mut self, envelope: Envelope) {
        let Envelope { from, term, message, .. } = envelope;
        let mine = self.hard_state.term;
        let message = match message {
            // What a position of the log says is the same in every term.
            Message::RepairRequest { positions } => {
                return self.on_repair_request(from, &positions);
            }
            Message::RepairResponse { entries, missing, compacted } => {
                return self.on_repair_response(from, &entries, &missing, compacted);
            }
            // A dial does not depend on the term either.
            Message::DialsRequest => return self.on_dials_request(from),
            Message::Dialed { member, nonce } => return self.on_dialed(member, nonce),
            message => message,
        };
        match &message {
            // A pre-vote and its answer do not prove that their term exists.
            Message::PreVoteRequest { campaign, last } => {
                return self.on_pre_vote_request(from, *campaign, *last);
            }
            Message::PreVoteGranted { campaign } => {
                let answer = VoteAnswer::Granted;
                return self.on_vote_answer(from, *campaign, VoteKind::PreVote, answer);
            }
            Message::PreVoteGrantedIfUnanimous { campaign } => {
                let answer = VoteAnswer::GrantedIfUnanimous;
                return self.on_vote_answer(from, *campaign, VoteKind::PreVote, answer);
            }
            // A refusal carries the term of its sender. If that is later, it is adopted.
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
                // `VoteRefused` would carry this term, in which the sender has not asked for a vote
                // yet.
                Message::Append { .. }
                | Message::SnapshotOffer { .. }
                | Message::VoteRequest { .. } => self.send(from, Message::StaleTerm),
                _ => {}
            }
            return;
        }
        if term > mine {
            // Leader stickiness does not apply to a campaign that the leader itself asked for.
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
            Message::VoteGrantedIfUnanimous => {
                self.on_vote_answer(from, term, VoteKind::Vote, VoteAnswer::GrantedIfUnanimous)
            }
            Message::VoteRefused => {
                self.on_vote_answer(from, term, VoteKind::Vote, VoteAnswer::Refused)
            }
            Message::Append { previous, entries, commit, heartbeat_seq } => {
                if let Role::Leader(_) = self.role {
                    let reason = "it claims to be a second leader in the same term";
                    self.events.push(Event::Ignored { from, reason });
                    return;
                }
                self.on_append(from, AppendRequest { previous, entries, commit, heartbeat_seq });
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
            Message::SnapshotOffer { snapshot } => {
                if let Role::Leader(_) = self.role {
                    let reason = "it claims to be a second leader in the same term";
                    self.events.push(Event::Ignored { from, reason });
                    return;
                }
                self.on_snapshot_offer(from, snapshot);
            }
            Message::SnapshotRequest { after } => self.on_snapshot_request(from, after),
            Message::ReadIndexRequest { boot, counter } => {
                self.on_read_index_request(from, boot, counter);
            }
            Message::ReadIndexResponse { boot, counter, index } => {
                self.on_read_index_response(boot, counter, index);
            }
            Message::TimeoutNow { last } => self.on_timeout_now(from, last),
            Message::StartRequest { member } => _ = self.append_starts(Some(member)),
            Message::Priority { priority } => self.on_priority(from, priority),
            // They only carry a term, which is adopted by now.
            Message::StaleTerm
            | Message::PreVoteRequest { .. }
            | Message::PreVoteGranted { .. }
            | Message::PreVoteGrantedIfUnanimous { .. }
            | Message::PreVoteRefused { .. } => {}
            // Answered before terms are compared.
            Message::RepairRequest { .. }
            | Message::RepairResponse { .. }
            | Message::DialsRequest
            | Message::Dialed { .. } => {}
        }
    }

    /// The append of this ticket is on the disk, for good. Appends complete in order. If its owner
    /// stood still for it, `took_ticks` is how many ticks were not given meanwhile.
    ///
    /// # Panics
    /// It is not the oldest append that was handed out and is not complete.
    pub fn on_durable(&mut self, ticket: Ticket, took_ticks: u32) {
        let released = self.durability.complete(ticket);
        self.record_write(ticket, took_ticks);
        self.on_repairs_durable(ticket);
        self.on_install_durable(ticket);
        let term = self.hard_state.term;
        // Votes and acknowledgements of an earlier term are of no use, nor are the requests of a
        // campaign that was given up.
        let role = self.role();
        let is_of_use = |it: &Envelope| {
            it.term == term
                && match it.message {
                    Message::VoteRequest { .. } => role == RoleName::Candidate,
                    Message::PreVoteRequest { .. } => role == RoleName::PreCandidate,
                    _ => true,
                }
        };
        self.outbox.extend(released.into_iter().filter(is_of_use));
        self.count_own_vote();
        self.advance_commit();
        self.assert_invariants();
    }

    /// The entries that a fetch asked for, at least the first of them.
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

    /// Takes everything that the node wants done.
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
