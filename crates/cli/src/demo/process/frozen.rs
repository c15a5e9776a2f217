//! What a server does differently while time is frozen. Its log then changes only in the demo's
//! steps, for requests of clients and for their leases, so an experiment has the same outcome every
//! time. Each difference is a delay or a loss, which Raft tolerates.

use kvstore::store::{LogCommand, Mutation};
use raft::Input;
use raft::node::{Envelope, Message, Node};

use super::hold;

/// Returns the inputs that the replica sees now.
pub(super) fn admit(inputs: Vec<Input>, node: &Node, postponed: &mut Vec<Input>) -> Vec<Input> {
    let mut admitted = Vec::new();
    for input in inputs {
        match input {
            // It was in flight when time froze.
            Input::Message(envelope) if is_heartbeat(&envelope, node) => {}
            Input::Message(envelope) => hold(envelope),
            // Connections close and open in real time.
            Input::LeaderCrashed(..) => {}
            Input::Restarted(_) => postponed.push(input),
            // The servers' own entries would appear in the middle of an experiment.
            Input::Propose(_, payload) if records_time(&payload.bytes) => {}
            Input::Propose(_, ref payload) if publishes_urls(&payload.bytes) => {
                postponed.push(input)
            }
            input => admitted.push(input),
        }
    }
    admitted
}

/// Removes the entries after those of the first term, as a limit on the size of messages could.
/// Figure 8 of the Raft paper needs an earlier entry to arrive without the leader's own.
pub(super) fn with_one_term(mut envelope: Envelope) -> Envelope {
    if let Message::Append { entries, .. } = &mut envelope.message
        && let Some(term) = entries.first().map(|entry| entry.term)
    {
        *entries = entries.iter().take_while(|entry| entry.term == term).cloned().collect();
    }
    envelope
}

/// Whether a message is a heartbeat, or a response that tells the leader nothing new.
fn is_heartbeat(envelope: &Envelope, node: &Node) -> bool {
    match &envelope.message {
        Message::Append { entries, .. } => entries.is_empty(),
        Message::HeartbeatAck { .. } => true,
        Message::AppendAccepted { matched } => {
            node.followers().any(|it| it.member == envelope.from && it.matched >= *matched)
        }
        _ => false,
    }
}

/// Whether a command is the leader's record of the present minute.
fn records_time(command: &bytes::Bytes) -> bool {
    LogCommand::from_bytes(command).is_ok_and(|it| matches!(it.mutation, Mutation::MarkMinute(_)))
}

/// Whether a command publishes the addresses of a server that has just started.
fn publishes_urls(command: &bytes::Bytes) -> bool {
    LogCommand::from_bytes(command)
        .is_ok_and(|it| matches!(it.mutation, Mutation::SetAttributes(_)))
}
