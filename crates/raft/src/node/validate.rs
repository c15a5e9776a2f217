//! Validation of incoming messages. A malformed or misaddressed message is dropped here with a
//! reason, so the protocol code can assume that messages are well formed.
//!
//! The sender does not have to be in this server's configuration. That configuration may be out of
//! date, so the server must accept appends from an unknown leader, and may have to vote for an
//! unknown candidate (dissertation 4.1). This is safe because a server that is not a voter counts
//! toward no quorum.

use super::Node;
use super::disk::POSITIONS_MAX;
use super::message::{Envelope, Message};
use super::types::{COUNTER_MAX, Entry, Index, Member, Position, Term};

/// The maximum amount by which the term of a message may exceed the current term.
const TERM_GAP_MAX: u64 = 1 << 32;

impl Node {
    /// Checks that a correct server could have sent this message to this server.
    pub(super) fn validate(&self, envelope: &Envelope) -> Result<(), &'static str> {
        check_envelope(envelope, self.config.me)?;
        self.check_term_gap(envelope.term)?;
        self.check_sizes(&envelope.message)
    }

    /// Rejects a term that is too far ahead to be the result of elections. Terms never decrease, so
    /// adopting it could use up the range of terms permanently.
    fn check_term_gap(&self, term: Term) -> Result<(), &'static str> {
        if term.0 > self.hard_state.term.0.saturating_add(TERM_GAP_MAX) {
            return Err("its term is implausibly far ahead of this server's term");
        }
        Ok(())
    }

    /// Rejects an oversized repair request, and an entry that is too large for this server's log.
    /// The latter occurs if the leader is configured with a higher limit.
    fn check_sizes(&self, message: &Message) -> Result<(), &'static str> {
        let too_large =
            |entry: &Entry| entry.payload.bytes.len() as u64 > self.config.command_bytes_max;
        match message {
            Message::RepairRequest { positions } if positions.len() > POSITIONS_MAX => {
                Err("it requests more entries than the limit for one request")
            }
            Message::Append { entries, .. }
                if entries.bytes() > self.config.command_bytes_max
                    && entries.iter().any(too_large) =>
            {
                Err("an entry is too large for this server's log segments")
            }
            _ => Ok(()),
        }
    }
}

/// Performs the checks that need no state except the identity of the receiver, `me`.
fn check_envelope(envelope: &Envelope, me: Member) -> Result<(), &'static str> {
    let Envelope { from, to, term, message } = envelope;
    if *to != me {
        return Err("it is addressed to another member or to an earlier incarnation");
    }
    if *from == me {
        return Err("it came from this server itself");
    }
    let (highest, terms): (Index, &[Term]) = match message {
        Message::PreVoteRequest { campaign, last } => (last.index, &[*campaign, last.term]),
        Message::PreVoteGranted { campaign } | Message::PreVoteRefused { campaign } => {
            (Index(0), &[*campaign])
        }
        Message::VoteRequest { last, .. } | Message::TimeoutNow { last } => {
            (last.index, &[last.term])
        }
        Message::Append { previous, entries, commit, .. } => {
            if previous.index.0 > COUNTER_MAX {
                return Err("its index is out of range");
            }
            check_entries(*previous, entries, *term)?;
            ((*commit).max(previous.index), &[previous.term])
        }
        Message::AppendAccepted { matched } => (*matched, &[]),
        Message::AppendAcceptedInPart { matched, verified } if matched > verified => {
            return Err("its matched index is higher than its verified index");
        }
        Message::AppendAcceptedInPart { verified, .. } => (*verified, &[]),
        Message::RepairRequest { positions } => (highest_of(positions), &[]),
        Message::RepairResponse { compacted, .. } => (*compacted, &[]),
        Message::AppendRejected { previous, hint } => ((*previous).max(hint.index), &[hint.term]),
        Message::SnapshotOffer { snapshot, .. } => {
            if snapshot.position.term > *term || snapshot.position.index == Index(0) {
                return Err(
                    "its snapshot is invalid: it is empty or has a later term than the message",
                );
            }
            (snapshot.position.index, &[])
        }
        Message::SnapshotRequest { after } => (*after, &[]),
        Message::ReadIndexResponse { index, .. } => (*index, &[]),
        Message::VoteGranted
        | Message::VoteRefused
        | Message::Priority { .. }
        | Message::StaleTerm
        | Message::HeartbeatAck { .. }
        | Message::ReadIndexRequest { .. } => (Index(0), &[]),
    };
    if highest.0 > COUNTER_MAX || terms.iter().chain([term]).any(|term| term.0 > COUNTER_MAX) {
        return Err("its term or index is out of range");
    }
    Ok(())
}

fn highest_of(positions: &[Position]) -> Index {
    positions.iter().map(|position| position.index).max().unwrap_or_default()
}

/// Checks that the entries follow `previous` without gaps, that their terms never decrease, and
/// that no term is later than the sender's.
fn check_entries(previous: Position, entries: &[Entry], term: Term) -> Result<(), &'static str> {
    let mut last = previous;
    for entry in entries {
        if entry.index != last.index.next() || entry.term < last.term {
            return Err("its entries are not consecutive");
        }
        last = entry.position();
    }
    if last.term > term {
        return Err("it contains entries with a later term than the message");
    }
    Ok(())
}
