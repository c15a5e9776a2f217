//! The interface through which a replica sends messages.

use super::SnapshotEnvelope;
use crate::node::Envelope;

/// Delivers messages to other servers. It may lose messages, but must not block.
///
/// [`Packet`](crate::wire::Packet) encodes the messages for a network.
///
/// # Example
///
/// Between threads of one process, a channel to each server is enough.
///
/// ```
/// use std::collections::BTreeMap;
/// use std::sync::mpsc::Sender;
///
/// use raft::node::{Envelope, NodeId};
/// use raft::replica::{Carried, SnapshotEnvelope};
/// use raft::{Input, Transport};
///
/// struct Channels(BTreeMap<NodeId, Sender<Input>>);
///
/// impl Transport for Channels {
///     fn send(&mut self, envelope: Envelope) {
///         if let Some(inbox) = self.0.get(&envelope.to.id) {
///             // A server that is gone gets nothing, as over any network.
///             let _ = inbox.send(Input::Message(envelope));
///         }
///     }
///
///     fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
///         match self.0.get(&envelope.to.id) {
///             Some(inbox) if inbox.send(Input::Snapshot(envelope.clone())).is_ok() => {
///                 Carried::Taken
///             }
///             _ => Carried::NotNow,
///         }
///     }
/// }
/// ```
pub trait Transport {
    /// Queues a message for its receiver.
    fn send(&mut self, envelope: Envelope);

    /// Queues a snapshot transfer message separately from the Raft messages, so that it does not
    /// delay heartbeats. If this returns [`Carried::NotNow`], the replica retries later.
    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried;

    /// Sends the queued messages. The replica calls this before it blocks on the disk. A transport
    /// whose [`send`](Self::send) does not buffer needs no implementation.
    fn flush(&mut self) {}
}

/// Whether the transport has accepted a snapshot transfer message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carried {
    /// The message was accepted. It may still be lost.
    Taken,
    /// The message was not accepted, because the connection is congested or down.
    NotNow,
}
