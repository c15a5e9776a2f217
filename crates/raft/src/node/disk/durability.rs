//! Holds back messages until the writes that they depend on are durable (dissertation 3.8).
//!
//! Votes and acknowledgements are promises that must survive a crash. A server that forgot its vote
//! could vote twice in one term, and a server that forgot an acknowledged entry could leave a
//! committed entry on only a minority. The node does not block on the disk, so it orders writes and
//! messages as follows:
//!
//! 1. The node changes its log or hard state in memory, and queues the dependent message.
//! 2. The next append contains all unwritten changes. It gets a ticket, and the queued messages are
//!    attached to it.
//! 3. When the owner reports that ticket as durable, the messages are released.
//!
//! A crash before step 3 loses the messages too, so no peer has relied on the lost write.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use crate::node::Node;
use crate::node::actions::Append;
use crate::node::message::{Envelope, Message};
use crate::node::replication::{Entries, Log};
use crate::node::types::{HardState, Index, Member, Position, Term, Ticket};

/// Tracks which part of the log and the hard state is durable, and which messages wait for it.
///
/// Invariants:
/// - appends complete strictly in the order of their tickets;
/// - `durable` never exceeds the last index of the log, or the point of a pending truncation: it is
///   lowered as soon as a truncation is *queued*;
/// - a message is released only after its own append and all earlier appends have completed.
#[derive(Clone, Debug)]
pub(in crate::node) struct Durability {
    next_ticket: Ticket,
    /// The log is durable up to this index.
    durable: Index,
    /// The hard state that is durable.
    durable_state: HardState,
    /// The last index that was submitted to the disk, including appends that are still in flight.
    handed_out: Index,
    handed_out_state: HardState,
    /// The first entry of the log that the next append must write.
    unwritten_from: Index,
    /// Messages that wait for the next append.
    open: Vec<Envelope>,
    /// The appends in flight, oldest first.
    pending: VecDeque<Pending>,
}

#[derive(Clone, Debug)]
struct Pending {
    ticket: Ticket,
    /// The last index of the log when the append was submitted, lowered by every later truncation.
    last: Index,
    state: HardState,
    messages: Vec<Envelope>,
}

impl Durability {
    /// The state after a restart. Everything that was recovered from storage is durable.
    pub(in crate::node) fn restore(last: Index, state: HardState) -> Self {
        Self {
            next_ticket: Ticket(1),
            durable: last,
            durable_state: state,
            handed_out: last,
            handed_out_state: state,
            unwritten_from: last.next(),
            open: Vec::new(),
            pending: VecDeque::new(),
        }
    }

    /// The last index that is durable on this server.
    pub(in crate::node) fn durable(&self) -> Index {
        self.durable
    }

    /// Whether this server would restart in `term` after a crash.
    pub(in crate::node) fn is_term_durable(&self, term: Term) -> bool {
        self.durable_state.term == term
    }

    /// The term in which this server would restart after a crash.
    pub(in crate::node) fn durable_term(&self) -> Term {
        self.durable_state.term
    }

    /// Takes the queued messages if all changes are durable, so that they have nothing to wait for.
    pub(in crate::node) fn take_released(&mut self, log: &Log, state: HardState) -> Vec<Envelope> {
        if self.pending.is_empty() && !self.has_unwritten(log, state) {
            return std::mem::take(&mut self.open);
        }
        Vec::new()
    }

    /// Drops all waiting messages, because the incarnation that created them is retired.
    pub(in crate::node) fn drop_messages(&mut self) {
        self.open.clear();
        self.pending.iter_mut().for_each(|pending| pending.messages.clear());
    }

    /// Whether an append is in flight.
    pub(in crate::node) fn is_writing(&self) -> bool {
        !self.pending.is_empty()
    }

    fn has_unwritten(&self, log: &Log, state: HardState) -> bool {
        self.unwritten_from <= log.last().index
            || self.unwritten_from <= self.handed_out
            || state != self.handed_out_state
    }

    /// Records that the log was truncated after `index`. Appends in flight are capped too: when
    /// they complete, the new entries at the truncated indexes are not durable yet.
    pub(in crate::node) fn on_truncated(&mut self, index: Index) {
        self.durable = self.durable.min(index);
        self.unwritten_from = self.unwritten_from.min(index.next());
        for pending in &mut self.pending {
            pending.last = pending.last.min(index);
        }
    }

    /// Holds `envelope` until the node's current log and hard state are durable.
    pub(in crate::node) fn send_after_sync(&mut self, envelope: Envelope) {
        add(&mut self.open, envelope);
    }

    /// Records that a snapshot has durably replaced the log, which now ends at `index`.
    pub(in crate::node) fn on_reset(&mut self, index: Index) {
        self.durable = index;
        self.handed_out = index;
        self.unwritten_from = index.next();
        for pending in &mut self.pending {
            pending.last = index;
        }
    }

    /// Takes the append that prepares the log for a snapshot. It is issued only after all earlier
    /// changes were submitted, so it completes after them. `reset` is the position from which the
    /// log restarts. Without one, the log is kept, and the append is only a barrier.
    pub(in crate::node) fn take_install(
        &mut self,
        log: &Log,
        state: HardState,
        reset: Option<Position>,
    ) -> Option<Append> {
        if self.has_unwritten(log, state) {
            return None;
        }
        let ticket = self.next_ticket;
        self.next_ticket = ticket.next();
        let last = log.last().index;
        let messages = std::mem::take(&mut self.open);
        self.pending.push_back(Pending { ticket, last, state, messages });
        let (hard_state, truncate_after) = (None, None);
        let (entries, repairs) = (Entries::default(), Vec::new());
        Some(Append { ticket, hard_state, reset, truncate_after, entries, repairs })
    }

    /// Takes the next append, if the node's current `log` or `state` has unwritten changes.
    ///
    /// Otherwise the queued messages are attached to the last append in flight, where they replace
    /// the messages that they supersede. A leader's retries therefore use no more memory, however
    /// long the disk takes.
    pub(in crate::node) fn take_append(&mut self, log: &Log, state: HardState) -> Option<Append> {
        if self.has_unwritten(log, state) {
            return Some(self.begin_append(log, state));
        }
        if let Some(last) = self.pending.back_mut() {
            self.open.drain(..).for_each(|envelope| add(&mut last.messages, envelope));
        }
        None
    }

    /// Takes the next append even if it is empty, so that the caller can add repairs to it.
    pub(in crate::node) fn begin_append(&mut self, log: &Log, state: HardState) -> Append {
        let ticket = self.next_ticket;
        self.next_ticket = ticket.next();
        let last = log.last().index;
        let truncate_after =
            (self.unwritten_from <= self.handed_out).then(|| self.unwritten_from.previous());
        let entries = log.slice(self.unwritten_from, last, u64::MAX).unwrap_or_default();
        assert!(
            entries.len() as u64 == last.next().0 - self.unwritten_from.0,
            "every entry that is not yet written is in memory"
        );
        let hard_state = (state != self.handed_out_state).then_some(state);
        self.handed_out = last;
        self.handed_out_state = state;
        self.unwritten_from = last.next();
        let messages = std::mem::take(&mut self.open);
        self.pending.push_back(Pending { ticket, last, state, messages });
        Append { ticket, hard_state, reset: None, truncate_after, entries, repairs: Vec::new() }
    }

    /// Records that the append with this ticket is durable, and returns the messages that waited
    /// for it.
    pub(in crate::node) fn complete(&mut self, ticket: Ticket) -> Vec<Envelope> {
        let pending = self.pending.pop_front_if(|pending| pending.ticket == ticket);
        // If the owner completes appends out of order, the durable state is unknown.
        assert!(pending.is_some(), "appends complete in the order of their tickets, not {ticket}");
        let Some(pending) = pending else { return Vec::new() };
        self.durable = pending.last;
        self.durable_state = pending.state;
        pending.messages
    }

    /// Whether this vote in this term is durable.
    pub(in crate::node) fn is_vote_durable(&self, term: Term, vote: Member) -> bool {
        self.durable_state == HardState { term, vote: Some(vote) }
    }
}

/// Adds `envelope` to the waiting messages and removes those that it supersedes: duplicates, and
/// earlier append acknowledgements, heartbeat acknowledgements or read index requests with the same
/// recipient and term.
fn add(held: &mut Vec<Envelope>, envelope: Envelope) {
    let is_implied = |held: &Message| match (held, &envelope.message) {
        (Message::AppendAccepted { matched: old }, Message::AppendAccepted { matched: new }) => {
            old <= new
        }
        (
            Message::HeartbeatAck { heartbeat_seq: old },
            Message::HeartbeatAck { heartbeat_seq: new },
        ) => old <= new,
        (
            Message::ReadIndexRequest { counter: old, .. },
            Message::ReadIndexRequest { counter: new, .. },
        ) => old <= new,
        _ => false,
    };
    let superseded = |held: &Envelope| {
        let is_alike = held.to == envelope.to && held.term == envelope.term;
        *held == envelope || is_alike && is_implied(&held.message)
    };
    held.retain(|held| !superseded(held));
    held.push(envelope);
}

impl Durability {
    /// The fields that determine future behavior. Tickets only identify appends, so they are
    /// compared relative to the next ticket.
    fn comparable(&self) -> impl Hash + Eq + '_ {
        let pending: Vec<_> = self
            .pending
            .iter()
            .map(|pending| {
                let age = self.next_ticket.0 - pending.ticket.0;
                (age, pending.last, pending.state, &pending.messages)
            })
            .collect();
        let Self { durable, durable_state, handed_out, handed_out_state, .. } = self;
        let marks = (*durable, *durable_state, *handed_out, *handed_out_state);
        (marks, self.unwritten_from, &self.open, pending)
    }
}

impl PartialEq for Durability {
    fn eq(&self, other: &Self) -> bool {
        self.comparable() == other.comparable()
    }
}

impl Eq for Durability {}

impl Hash for Durability {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.comparable().hash(state);
    }
}

impl Node {
    pub(in crate::node) fn take_append(&mut self) -> Option<Append> {
        if let Some(reset) = self.install_to_write()
            && let Some(append) = self.durability.take_install(&self.log, self.hard_state, reset)
        {
            self.on_install_handed_out(append.ticket);
            return Some(append);
        }
        if !self.has_repairs() {
            return self.durability.take_append(&self.log, self.hard_state);
        }
        let append = self.durability.begin_append(&self.log, self.hard_state);
        let repairs = self.take_repairs(append.ticket);
        Some(Append { repairs, ..append })
    }

    /// Sends a message that does not depend on the log or the vote being durable. It still waits
    /// until the current term is durable, because a server must never restart in a term below one
    /// in which it has sent a message.
    pub(in crate::node) fn send(&mut self, to: Member, message: Message) {
        if self.durability.is_term_durable(self.hard_state.term) {
            let envelope = self.envelope(to, message);
            self.outbox.push(envelope);
        } else {
            self.send_when_durable(to, message);
        }
    }

    /// Sends a message once the node's current log and hard state are durable.
    pub(in crate::node) fn send_when_durable(&mut self, to: Member, message: Message) {
        let envelope = self.envelope(to, message);
        self.durability.send_after_sync(envelope);
    }

    fn envelope(&self, to: Member, message: Message) -> Envelope {
        Envelope { from: self.config.me, to, term: self.hard_state.term, message }
    }
}
