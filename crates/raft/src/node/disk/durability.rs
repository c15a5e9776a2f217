//! What waits for the disk. A message that depends on a write is kept with that write, and is sent
//! only when the write is durable.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use crate::node::Node;
use crate::node::actions::Append;
use crate::node::message::{Envelope, Message};
use crate::node::replication::{Entries, Log};
use crate::node::types::{HardState, Index, Member, Position, Term, Ticket};

/// Invariants:
/// - appends complete strictly in the order of their tickets;
/// - `durable` never exceeds the last index of the log, nor what any pending append left of it:
///   it falls to the truncation point when a truncation is *queued*;
/// - a message leaves only once every append queued before it, and its own, has completed.
#[derive(Clone, Debug)]
pub(in crate::node) struct Durability {
    next_ticket: Ticket,
    /// Everything up to this index of the log is on the disk.
    durable: Index,
    /// The hard state that is on the disk.
    durable_state: HardState,
    /// What was handed to the disk so far, including what it has not completed.
    handed_out: Index,
    handed_out_state: HardState,
    /// The first entry of the log that the next append must write.
    unwritten_from: Index,
    /// Replies that rest on the next append.
    open: Vec<Envelope>,
    /// Appends that the disk has not completed.
    pending: VecDeque<Pending>,
}

#[derive(Clone, Debug)]
struct Pending {
    ticket: Ticket,
    /// The end of the log when it was handed out, lowered by every later truncation.
    last: Index,
    state: HardState,
    messages: Vec<Envelope>,
}

impl Durability {
    /// Everything that storage returned is durable.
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

    /// The last index that is on this server's disk.
    pub(in crate::node) fn durable(&self) -> Index {
        self.durable
    }

    /// Whether this server would come back in this term after a crash.
    pub(in crate::node) fn is_term_durable(&self, term: Term) -> bool {
        self.durable_state.term == term
    }

    /// The term in which a server that crashed now would come back.
    pub(in crate::node) fn durable_term(&self) -> Term {
        self.durable_state.term
    }

    /// Takes the messages that wait, if no write is left that they could depend on.
    pub(in crate::node) fn take_released(&mut self, log: &Log, state: HardState) -> Vec<Envelope> {
        if self.pending.is_empty() && !self.has_unwritten(log, state) {
            return std::mem::take(&mut self.open);
        }
        Vec::new()
    }

    /// Forgets the messages that wait: this server does not speak any more as the one that they
    /// are from.
    pub(in crate::node) fn drop_messages(&mut self) {
        self.open.clear();
        self.pending.iter_mut().for_each(|pending| pending.messages.clear());
    }

    /// Whether an append was handed to the disk and is not complete.
    pub(in crate::node) fn is_writing(&self) -> bool {
        !self.pending.is_empty()
    }

    fn has_unwritten(&self, log: &Log, state: HardState) -> bool {
        self.unwritten_from <= log.last().index
            || self.unwritten_from <= self.handed_out
            || state != self.handed_out_state
    }

    /// The log was cut to `index`: what was durable above it is no longer part of the log.
    pub(in crate::node) fn on_truncated(&mut self, index: Index) {
        self.durable = self.durable.min(index);
        self.unwritten_from = self.unwritten_from.min(index.next());
        for pending in &mut self.pending {
            pending.last = pending.last.min(index);
        }
    }

    /// Keeps `envelope` until everything that the node holds at this moment is durable.
    pub(in crate::node) fn send_after_sync(&mut self, envelope: Envelope) {
        add(&mut self.open, envelope);
    }

    /// A snapshot took the place of the log, which now ends at `index`, durably.
    pub(in crate::node) fn on_reset(&mut self, index: Index) {
        self.durable = index;
        self.handed_out = index;
        self.unwritten_from = index.next();
        for pending in &mut self.pending {
            pending.last = index;
        }
    }

    /// Takes the append that makes room in the log for a snapshot, once nothing of the old log is
    /// still to be written: what is written before it completes before it. `reset` is where the
    /// log goes on; without one it stays, and the append only keeps its place in the order.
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

    /// Takes the next append, if the log or the hard state has anything to write. `log` and `state`
    /// are the node's present ones. With nothing to write, what was held rests on the last append
    /// that is under way: however long the disk takes, a leader that repeats its question makes
    /// nothing grow.
    pub(in crate::node) fn take_append(&mut self, log: &Log, state: HardState) -> Option<Append> {
        if self.has_unwritten(log, state) {
            return Some(self.begin_append(log, state));
        }
        if let Some(last) = self.pending.back_mut() {
            self.open.drain(..).for_each(|envelope| add(&mut last.messages, envelope));
        }
        None
    }

    /// Takes the next append, if only for the sake of what its owner adds to it.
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

    /// The disk completed the append of this ticket: the messages that rested on it may leave.
    pub(in crate::node) fn complete(&mut self, ticket: Ticket) -> Vec<Envelope> {
        let pending = self.pending.pop_front_if(|pending| pending.ticket == ticket);
        // Otherwise the owner of the node broke the contract: what is durable is not known.
        assert!(pending.is_some(), "appends complete in the order of their tickets, not {ticket}");
        let Some(pending) = pending else { return Vec::new() };
        self.durable = pending.last;
        self.durable_state = pending.state;
        pending.messages
    }

    /// Whether this vote in this term is on the disk.
    pub(in crate::node) fn is_vote_durable(&self, term: Term, vote: Member) -> bool {
        self.durable_state == HardState { term, vote: Some(vote) }
    }
}

/// Adds `envelope` to the messages that wait. A later acknowledgement to the same leader replaces
/// an earlier one, and so do a later heartbeat acknowledgement and a later read index request.
fn add(held: &mut Vec<Envelope>, envelope: Envelope) {
    let says_it_all = |held: &Message| match (held, &envelope.message) {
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
        *held == envelope || is_alike && says_it_all(&held.message)
    };
    held.retain(|held| !superseded(held));
    held.push(envelope);
}

impl Durability {
    /// Everything that decides what comes next. Tickets are names: how many were given out does
    /// not matter, only which of those that are pending come before which.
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

    /// Sends what is true without the disk, except that no term leaves before it is durable:
    /// a server must never come back in a term below one that it has spoken in.
    pub(in crate::node) fn send(&mut self, to: Member, message: Message) {
        if self.durability.is_term_durable(self.hard_state.term) {
            let envelope = self.envelope(to, message);
            self.outbox.push(envelope);
        } else {
            self.send_when_durable(to, message);
        }
    }

    /// Sends once everything that the node holds now is on the disk.
    pub(in crate::node) fn send_when_durable(&mut self, to: Member, message: Message) {
        let envelope = self.envelope(to, message);
        self.durability.send_after_sync(envelope);
    }

    fn envelope(&self, to: Member, message: Message) -> Envelope {
        Envelope { from: self.config.me, to, term: self.hard_state.term, message }
    }
}
