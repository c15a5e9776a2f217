//! Links with a bandwidth and a delay. Each server has one uplink, which its connections share
//! equally. A connection delivers in order, and loses messages only when it is reset.

use std::collections::{BTreeMap, VecDeque};

use raft::driver::Input;
use raft::node::{Envelope, Member, Message};
use raft::replica::{Carried, SnapshotEnvelope, SnapshotMessage, Transport};

use super::SCALE;
use crate::network::Purpose;

/// What a server and its kernel queue for a snapshot connection.
const SNAPSHOT_QUEUE_BYTES: u64 = (5 << 20) / SCALE;

/// The sender, the receiver and the purpose of a connection.
pub(crate) type Connection = (Member, Member, Purpose);

/// A message, or the news that a part of one has arrived.
pub(crate) struct Frame {
    pub(crate) connection: Connection,
    pub(crate) input: Input,
    pub(crate) queued_at: u64,
}

#[derive(Default)]
pub(crate) struct Links {
    /// The time, in ticks.
    pub(crate) now: u64,
    bytes_per_tick: u64,
    delay_ticks: u64,
    /// The frames that wait for an uplink, each with its unsent bytes.
    queues: BTreeMap<Connection, VecDeque<(u64, Frame)>>,
    /// The frames that have left, each with its arrival time.
    travelling: VecDeque<(u64, Frame)>,
}

impl Links {
    pub(crate) fn new(bytes_per_tick: u64, delay_ticks: u64) -> Links {
        Links { bytes_per_tick, delay_ticks, ..Links::default() }
    }

    /// Lets a tick pass, and returns what arrives in it.
    pub(crate) fn tick(&mut self) -> Vec<Frame> {
        self.now += 1;
        let mut senders = Vec::from_iter(self.queues.keys().map(|(from, ..)| *from));
        senders.dedup();
        senders.into_iter().for_each(|from| self.transmit(from));
        let arrived = self.travelling.partition_point(|(at, _)| *at <= self.now);
        self.travelling.drain(..arrived).map(|(_, frame)| frame).collect()
    }

    fn transmit(&mut self, from: Member) {
        let (arrival, mut left) = (self.now + self.delay_ticks, self.bytes_per_tick);
        let mut queues = Vec::from_iter(self.queues.iter_mut().filter(|(it, _)| it.0 == from));
        // What a short queue leaves of its share goes to the longer ones.
        queues.sort_by_key(|(_, queue)| queued_bytes(queue));
        for (count, (connection, queue)) in (1..=queues.len() as u64).rev().zip(queues) {
            let mut share = left / count;
            while let Some((bytes, frame)) = queue.pop_front_if(|(bytes, _)| *bytes <= share) {
                (share, left) = (share - bytes, left - bytes);
                self.travelling.push_back((arrival, frame));
            }
            if let Some((bytes, frame)) = queue.front_mut().filter(|_| share > 0) {
                (*bytes, left) = (*bytes - share, left - share);
                let input = match connection.2 {
                    Purpose::Raft => Input::Receiving(from),
                    Purpose::Snapshots => Input::ReceivingSnapshot(from),
                };
                let part = Frame { connection: *connection, input, queued_at: frame.queued_at };
                self.travelling.push_back((arrival, part));
            }
        }
    }

    /// Loses everything that is in flight to or from a server.
    pub(crate) fn reset(&mut self, server: Member) {
        let is_kept = |(from, to, _): &Connection| *from != server && *to != server;
        self.queues.retain(|connection, _| is_kept(connection));
        self.travelling.retain(|(_, frame)| is_kept(&frame.connection));
    }

    fn queue(&mut self, connection: Connection, payload_bytes: u64, input: Input) {
        let frame = Frame { connection, input, queued_at: self.now };
        self.queues.entry(connection).or_default().push_back((1 + payload_bytes, frame));
    }
}

fn queued_bytes(queue: &VecDeque<(u64, Frame)>) -> u64 {
    queue.iter().map(|(bytes, _)| bytes).sum()
}

impl Transport for Links {
    fn send(&mut self, envelope: Envelope) {
        let bytes = match &envelope.message {
            Message::Append { entries, .. } => entries.bytes(),
            _ => 0,
        };
        self.queue((envelope.from, envelope.to, Purpose::Raft), bytes, Input::Message(envelope));
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        let connection = (envelope.from, envelope.to, Purpose::Snapshots);
        if self.queues.get(&connection).map_or(0, queued_bytes) > SNAPSHOT_QUEUE_BYTES {
            return Carried::NotNow;
        }
        let bytes = match &envelope.message {
            SnapshotMessage::Chunk { content, .. } => content.bytes.len() as u64,
            _ => 0,
        };
        self.queue(connection, bytes, Input::Snapshot(envelope.clone()));
        Carried::Taken
    }
}
