//! The connections that this server keeps to the others, one to each, used to send. A connection
//! that is down loses what is sent over it: the protocol asks again.
//!
//! A connection leads to an id at an address, and which incarnation of that server answers there is
//! known once it has. Two incarnations of one server that listen at two addresses have one each.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use raft::bootstrap::{BootstrapStatus, Presence, ServerAddr};
use raft::node::{Boot, Envelope, Member, Message, NodeId, Term};
use raft::replica::{Carried, SnapshotEnvelope, Transport};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::open_connection::OpenConnection;
use super::other_program::OtherProgram;
use super::snapshot_channel::SnapshotChannel;
use crate::forward;
use crate::metrics::{Histogram, PeerTraffic};
use crate::peer_identity::SILENCE_MAX;
use crate::server::meter::round_trips::RoundTrips;
use crate::service::{ForwardMessage, SendError};
use crate::wire::digest::{self, DigestMessage};
use crate::wire::frame::FrameError;
use crate::wire::peer;
use crate::wire::ping::{self, Ping};
use crate::wire::repair::{self, RepairMessage};
use crate::wire::server_report::{self, ReportMessage};

/// How long a connection is kept that is needed no more.
pub(super) const UNNEEDED_MAX: Duration = Duration::from_secs(5);

/// Messages for one server that wait for its socket, in bytes; more are lost.
const QUEUED_BYTES_MAX: usize = 32 << 20;

/// Nothing is forwarded while this many bytes wait for the socket. Raft messages share it, and must
/// not wait behind a long queue.
const FORWARD_QUEUED_BYTES_MAX: usize = 1 << 20;

/// All connections that this server keeps.
#[derive(Debug, Default)]
pub(crate) struct PeerConnections {
    connections: BTreeMap<ServerAddr, Rc<PeerConnection>>,
    /// Those that are needed no more, and since when.
    unneeded: BTreeMap<ServerAddr, Instant>,
}

/// A leader that may have crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderCrashCheck {
    /// The leader.
    pub(super) leader: Member,
    /// Its start at that time.
    pub(super) boot: Boot,
    /// The term of its appends.
    pub(super) term: Term,
    /// When its connection was closed.
    pub(super) since: Instant,
}

/// The connection to one other server, open or not.
#[derive(Debug)]
pub(super) struct PeerConnection {
    pub(super) to: ServerAddr,
    pub(super) open: RefCell<Option<Rc<OpenConnection>>>,
    /// Ends an open connection, or the wait for the next attempt.
    pub(super) reconnect: Notify,
    /// That server has connected to this one: ends the wait if it was not there at the last
    /// attempt.
    pub(super) peer_dialed: Notify,
    /// A leader that the next attempt is to find alive or not.
    pub(super) crash_check: Cell<Option<LeaderCrashCheck>>,
    /// The last refusal, or warning of another program, so that its event is emitted once.
    pub(super) last_refusal: RefCell<String>,
    /// What answers at the address, if that is no kvctl server.
    pub(super) other_program: Cell<Option<OtherProgram>>,
    /// The last attempt was accepted, but got no response.
    pub(super) is_mute: Cell<bool>,
    /// The warning that the attempts to connect fail.
    pub(super) failure: RefCell<Option<String>>,
    /// When that server last made a connection on which it could be answered.
    pub(super) accepted_at: Cell<Option<Instant>>,
    /// It is not needed any more.
    is_ended: Cell<bool>,
    /// The connection for snapshots beside this one.
    pub(super) snapshots: SnapshotChannel,
    sent_bytes: Cell<u64>,
    /// What that server has sent, over any connection.
    pub(super) received_bytes: Cell<u64>,
    /// How long the last attempt took. If it has succeeded, that is at least two round trips.
    pub(super) dial_time: Cell<Duration>,
    dropped_messages: Cell<u64>,
    invalid_messages: Cell<u64>,
    disconnects: Cell<u64>,
    round_trips: RefCell<RoundTrips>,
}

impl PeerConnection {
    /// Whether exactly this member is on its other side.
    pub(super) fn leads_to(&self, member: Member) -> bool {
        self.open.borrow().as_ref().is_some_and(|open| open.session.member == member)
    }

    /// What to do about the program that listens in the place of this server, if there is one.
    pub(super) fn other_program_warning(&self) -> Option<String> {
        let (program, id, address) = (self.other_program.get()?, self.to.id, &self.to.address);
        Some(format!(
            "{program} responds at {address}, where {id} should listen; stop that program and \
             start {id}, or correct the address of {id}"
        ))
    }

    pub(super) fn dial_warning(&self) -> Option<String> {
        self.failure.borrow().clone().filter(|_| self.other_program.get().is_none())
    }

    pub(super) fn count_disconnect(&self) {
        self.disconnects.update(|count| count + 1);
        self.round_trips.borrow_mut().on_disconnect();
    }

    /// The connection that the other server has made, if this one sends on it.
    pub(super) fn accepted(&self) -> Option<Rc<OpenConnection>> {
        self.open.borrow().clone().filter(|open| open.session.is_duplex)
    }

    pub(super) fn is_one_way(&self) -> bool {
        self.accepted().is_some()
    }

    pub(super) fn is_ended(&self) -> bool {
        self.is_ended.get()
    }
}

impl PeerConnections {
    pub(super) fn is_needed(&self, to: &ServerAddr) -> bool {
        self.connections.contains_key(to) && !self.unneeded.contains_key(to)
    }

    /// Whether the first attempt to connect to a server is still in flight.
    pub(crate) fn is_untried(&self, listed: &ServerAddr) -> bool {
        self.connections.get(listed).is_some_and(|it| it.dial_time.get().is_zero())
    }

    /// A program that has refused this server may have data, for example if it is etcd. It stays
    /// awaited even after it has stopped. A frozen server may have data too.
    pub(crate) fn response_of(&self, listed: &ServerAddr) -> Option<Presence> {
        let connection = self.connections.get(listed)?;
        let may_have_data =
            connection.is_mute.get() || !connection.last_refusal.borrow().is_empty();
        let is_being_verified =
            connection.accepted_at.get().is_some_and(|at| at.elapsed() < SILENCE_MAX);
        match connection.open.borrow().is_some() {
            true => Some(Presence::Connected),
            false => (may_have_data || is_being_verified).then_some(Presence::Awaited),
        }
    }

    /// Makes the connections fit the servers that there are; returns those that are new and are to
    /// be run. One that is needed no more stays for a while: a server that was removed is told
    /// so.
    pub(super) fn follow(&mut self, peers: &BTreeSet<ServerAddr>) -> Vec<Rc<PeerConnection>> {
        let now = Instant::now();
        let unneeded: Vec<ServerAddr> =
            self.connections.keys().filter(|to| !peers.contains(to)).cloned().collect();
        self.unneeded.retain(|to, _| unneeded.contains(to));
        for to in unneeded {
            let since = *self.unneeded.entry(to.clone()).or_insert(now);
            if now.duration_since(since) > UNNEEDED_MAX {
                self.unneeded.remove(&to);
                self.end(&to);
            }
        }
        let missing = peers.iter().filter(|to| !self.connections.contains_key(to));
        let missing: Vec<ServerAddr> = missing.cloned().collect();
        missing.into_iter().map(|to| self.add(to)).collect()
    }

    /// All of them, open or not.
    pub(super) fn iter(&self) -> impl Iterator<Item = &PeerConnection> {
        self.connections.values().map(|connection| &**connection)
    }

    /// Whether there are connections that are kept though they are needed no more.
    pub(super) fn has_unneeded(&self) -> bool {
        !self.unneeded.is_empty()
    }

    fn end(&mut self, to: &ServerAddr) {
        if let Some(connection) = self.connections.remove(to) {
            connection.is_ended.set(true);
            connection.reconnect.notify_one();
            connection.snapshots.end();
        }
    }

    fn add(&mut self, to: ServerAddr) -> Rc<PeerConnection> {
        let connection = Rc::new(PeerConnection {
            to: to.clone(),
            open: RefCell::new(None),
            reconnect: Notify::new(),
            peer_dialed: Notify::new(),
            crash_check: Cell::new(None),
            dial_time: Cell::default(),
            last_refusal: RefCell::default(),
            other_program: Cell::new(None),
            is_mute: Cell::default(),
            failure: RefCell::default(),
            accepted_at: Cell::new(None),
            is_ended: Cell::new(false),
            snapshots: SnapshotChannel::default(),
            sent_bytes: Cell::new(0),
            received_bytes: Cell::new(0),
            dropped_messages: Cell::new(0),
            invalid_messages: Cell::new(0),
            disconnects: Cell::new(0),
            round_trips: RefCell::default(),
        });
        self.connections.insert(to, Rc::clone(&connection));
        connection
    }

    /// The open connection that leads to exactly this member.
    pub(super) fn to_member(&self, member: Member) -> Option<&Rc<PeerConnection>> {
        self.connections.values().find(|connection| connection.leads_to(member))
    }

    /// Whether this server sends to a member on the connection that the member has made.
    pub(in crate::server) fn is_one_way(&self, member: Member) -> bool {
        self.to_member(member).is_some_and(|connection| connection.is_one_way())
    }

    pub(super) fn at(&self, address: &ServerAddr) -> Option<&Rc<PeerConnection>> {
        self.connections.get(address)
    }

    #[cold]
    fn count_dropped(&self, id: NodeId) {
        if let Some(connection) = self.iter().find(|connection| connection.to.id == id) {
            connection.dropped_messages.update(|dropped| dropped + 1);
        }
    }

    /// Counts the bytes from a server. Those from a server that is not dialed are not counted, so
    /// that unknown servers cannot add series to the metrics.
    pub(super) fn count_received(&self, id: NodeId, bytes: u64) {
        if let Some(connection) = self.iter().find(|connection| connection.to.id == id) {
            connection.received_bytes.update(|received| received + bytes);
        }
    }

    pub(super) fn count_invalid(&self, from: Member) {
        if let Some(connection) = self.to_member(from) {
            connection.invalid_messages.update(|count| count + 1);
        }
    }

    pub(super) fn on_heartbeat_ack(&self, from: Member, term: Term, heartbeat_seq: u64) {
        if let Some(connection) = self.to_member(from) {
            connection.round_trips.borrow_mut().on_ack(term, heartbeat_seq);
        }
    }

    pub(crate) fn round_trips(&self) -> BTreeMap<NodeId, Histogram> {
        let mut peers = BTreeMap::<NodeId, Histogram>::new();
        for connection in self.iter() {
            peers
                .entry(connection.to.id)
                .or_default()
                .merge(&connection.round_trips.borrow().times);
        }
        peers
    }

    pub(crate) fn traffic(&self) -> BTreeMap<NodeId, PeerTraffic> {
        let mut peers = BTreeMap::<NodeId, PeerTraffic>::new();
        for connection in self.iter() {
            let peer = peers.entry(connection.to.id).or_default();
            peer.sent_bytes += connection.sent_bytes.get() + connection.snapshots.sent_bytes.get();
            peer.received_bytes += connection.received_bytes.get();
            peer.dropped_messages += connection.dropped_messages.get();
            peer.invalid_messages += connection.invalid_messages.get();
            peer.disconnects += connection.disconnects.get();
        }
        peers
    }

    /// Queues a forwarded request, or the response to one.
    pub(super) fn forward(&self, to: Member, message: &ForwardMessage) -> Result<(), SendError> {
        let connection = self.to_member(to).ok_or(SendError)?;
        let open = connection.open.borrow();
        let open = open.as_ref().ok_or(SendError)?;
        // A leader's queue may be full of entries, and a keep-alive must still get its response.
        let bytes_max = match message {
            ForwardMessage::Request { .. } | ForwardMessage::Watching => FORWARD_QUEUED_BYTES_MAX,
            _ => QUEUED_BYTES_MAX,
        };
        if open.socket.queued_bytes() > bytes_max {
            open.flush();
        }
        if open.socket.queued_bytes() > bytes_max {
            return Err(SendError);
        }
        let bytes = open.queue(|out| forward::encode(out, open.session.recipient(), message));
        connection.sent_bytes.update(|sent| sent + bytes);
        Ok(())
    }

    /// Whether there is a connection on which a member receives messages.
    pub(super) fn is_open_to(&self, member: Member) -> bool {
        self.to_member(member).is_some_and(|connection| connection.open.borrow().is_some())
    }

    /// Sends a report or a request for one, unless the member cannot receive it now.
    pub(super) fn send_report_message(&self, to: Member, message: &ReportMessage) {
        self.send_now(to, |out, recipient| server_report::encode(out, recipient, message));
    }

    /// Returns false if the member cannot receive the message now. Value files exist only at a
    /// feature level at which all members know these messages.
    pub(super) fn send_repair_message(&self, to: Member, message: &RepairMessage) -> bool {
        self.send_now(to, |out, recipient| repair::encode(out, recipient, message))
    }

    /// Sends a step of a comparison. Returns false if the member cannot receive it now.
    pub(in crate::server) fn send_digest_message(
        &self,
        to: Member,
        message: DigestMessage,
    ) -> bool {
        self.send_now(to, |out, recipient| digest::encode(out, recipient, message))
    }

    pub(super) fn send_ping(&self, to: Member, ping: Ping) {
        self.send_now(to, |out, _| ping::encode(out, ping));
    }

    fn send_now(
        &self,
        to: Member,
        encode: impl FnOnce(&mut BytesMut, peer::Recipient) -> Result<(), FrameError>,
    ) -> bool {
        let Some(connection) = self.to_member(to) else { return false };
        let open = connection.open.borrow();
        let open = open.as_ref().filter(|open| open.socket.queued_bytes() <= QUEUED_BYTES_MAX);
        let Some(open) = open else { return false };
        let bytes = open.queue(|out| encode(out, open.session.recipient()));
        connection.sent_bytes.update(|sent| sent + bytes);
        open.flush();
        true
    }

    /// Tells every connected server what this one says of itself.
    pub(super) fn send_bootstrap_status(&self, status: &BootstrapStatus) {
        for connection in self.connections.values() {
            if let Some(open) = connection.open.borrow().as_ref() {
                open.send_bootstrap_status(status);
            }
        }
    }

    /// Finds out at once, by a dial to where it listens, whether a leader has crashed.
    pub(super) fn check_leader_crash(&self, check: LeaderCrashCheck, address: Option<String>) {
        let leader = check.leader;
        let to = address.map(|address| ServerAddr { id: leader.id, address });
        let connection = to.and_then(|to| self.connections.get(&to));
        if let Some(connection) = connection.or_else(|| self.to_member(leader)) {
            connection.crash_check.set(Some(check));
            connection.reconnect.notify_one();
        }
    }

    /// Another server has connected to this one, so it is there to be dialled.
    pub(super) fn on_peer_dialed(&self, id: NodeId) {
        for connection in self.connections.values().filter(|connection| connection.to.id == id) {
            connection.peer_dialed.notify_waiters();
        }
    }

    /// Makes every connection anew, at once.
    pub(crate) fn reconnect(&self) {
        for connection in self.connections.values() {
            connection.reconnect.notify_one();
            connection.accepted().inspect(|open| open.socket.close());
        }
    }
}

impl Transport for PeerConnections {
    /// Queues a message, unless there is no connection to exactly its receiver.
    fn send(&mut self, mut envelope: Envelope) {
        let Some(connection) = self.to_member(envelope.to) else {
            return self.count_dropped(envelope.to.id);
        };
        let open = connection.open.borrow();
        let Some(open) = open.as_ref() else { return };
        if open.socket.queued_bytes() > QUEUED_BYTES_MAX {
            return self.count_dropped(envelope.to.id);
        }
        if open.session.version < peer::TAGS_VERSION_MIN {
            envelope.message.remove_tag();
        }
        let to = open.session.recipient();
        // A message too long for a frame cannot be sent at all; limits in bytes keep appends far
        // below it.
        let bytes = open.queue(|out| peer::encode_raft(out, to, envelope.term, &envelope.message));
        connection.sent_bytes.update(|sent| sent + bytes);
        if let Message::Append { heartbeat_seq, .. } = envelope.message {
            connection.round_trips.borrow_mut().on_append(envelope.term, heartbeat_seq);
        }
    }

    /// Queues a message about a snapshot on the connection that is for them.
    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        match self.to_member(envelope.to) {
            Some(connection) => match connection.accepted() {
                // No second connection can be made to that server.
                Some(open) => connection.snapshots.send_on(&open, envelope),
                None => connection.snapshots.send(envelope),
            },
            None => Carried::NotNow,
        }
    }

    /// Writes what is queued.
    fn flush(&mut self) {
        for connection in self.connections.values() {
            if let Some(open) = connection.open.borrow().as_ref() {
                open.flush();
            }
            connection.snapshots.flush();
        }
    }
}
