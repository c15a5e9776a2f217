//! Reads what other servers send, and hands on what counts.

use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use raft::bootstrap::{BootstrapStatus, ClusterInfo};
use raft::driver::Input;
use raft::node::{Envelope, Member, Message, NodeId, Term};
use raft::replica::SnapshotEnvelope;
use tokio::time::Instant;

use super::authorize::Permission;
use super::connections::LeaderCrashCheck;
use super::dial::Purpose;
use super::open_connection::OpenConnection;
use super::verify::verify_by_dial_back;
use super::{PeerCredential, Peers, one_way};
use crate::forward;
use crate::peer_identity::{Decision, HandshakeError, PeerSession};
use crate::server::comparison;
use crate::server::error::ServeError;
use crate::server::events::etcd;
use crate::server::local::{LocalMember, Phase};
use crate::server::state::{Server, SharedServer};
use crate::server::taken_id::check_id_is_free;
use crate::server::warnings::PeerWarning;
use crate::transport::buffered_socket::{BufferedSocket, Reading};
use crate::wire::frame::{self, FRAME_BYTES_MAX, Kind, Message as _};
use crate::wire::handshake::{PeerHello, Refused, RefusedReason};
use crate::wire::peer::{self, PeerMessage, Recipient};
use crate::wire::ping;
use crate::wire::{DecodeError, digest, repair, server_report, standing};

/// Reads the messages of a server that has connected, until it hangs up. If it led, it may have
/// crashed.
pub(crate) async fn serve(
    server: &SharedServer,
    socket: BufferedSocket,
    session: PeerSession,
    certificate: Option<PeerCredential>,
    mut input: BytesMut,
) -> io::Result<()> {
    server.borrow().peers.connections.on_peer_dialed(session.member.id);
    let open = OpenConnection::new(Rc::new(socket), session, certificate);
    let mut led = None;
    let result = tokio::select! {
        result = read_messages(server, &open, &mut input, &mut led) => result,
        () = one_way::stand_by(server, &open) => Ok(ClosedBy::ThisServer),
    };
    server.borrow().stop_sending_on(&open);
    server.borrow_mut().peers.join_requests.remove(&open);
    let session = &open.session;
    let closed_there = match &result {
        Ok(end) => *end == ClosedBy::Peer,
        // A connection that times out was closed by neither side.
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    };
    let Server { peers, local, .. } = &*server.borrow();
    if let Some(term) = led.filter(|_| closed_there && peers.is_verified(local, session)) {
        let (leader, boot) = (session.member, session.epoch.boot_id.boot);
        let check = LeaderCrashCheck { leader, boot, term, since: Instant::now() };
        peers.check_leader_crash(local, check);
    }
    result.map(|_| ())
}

/// Reads what another server says about snapshots until either side has had enough. That such a
/// connection ends says nothing about the process on its other side.
pub(super) async fn read_snapshots(
    server: &SharedServer,
    connection: &Rc<OpenConnection>,
    input: &mut BytesMut,
) -> io::Result<()> {
    let check = |message: &PeerMessage| match message {
        PeerMessage::Snapshot { .. } => Ok(()),
        PeerMessage::Raft { .. } | PeerMessage::BootstrapStatus(_) => {
            Err(io::Error::other("this connection accepts only snapshot messages"))
        }
    };
    read_each(server, connection, input, check).await.map(|_| ())
}

/// Reads messages until the connection ends; `led` is the term of the last append among them.
pub(super) async fn read_messages(
    server: &SharedServer,
    connection: &Rc<OpenConnection>,
    input: &mut BytesMut,
    led: &mut Option<Term>,
) -> io::Result<ClosedBy> {
    let note_leader = |message: &PeerMessage| {
        if let PeerMessage::Raft { term, message: Message::Append { .. }, .. } = message {
            *led = Some(*term);
        }
        Ok(())
    };
    report_connection(&mut server.borrow_mut(), &connection.session);
    read_each(server, connection, input, note_leader).await
}

/// Why no more messages are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClosedBy {
    Peer,
    ThisServer,
}

/// Hands on every message that counts, after `check` has seen it, until either side has had enough.
/// The event loop is woken once for all that one read brought.
async fn read_each(
    server: &SharedServer,
    connection: &Rc<OpenConnection>,
    input: &mut BytesMut,
    mut check: impl FnMut(&PeerMessage) -> io::Result<()>,
) -> io::Result<ClosedBy> {
    server.borrow_mut().peers.add_socket(&connection.socket);
    let mut has_read = false;
    loop {
        let unread_bytes = input.len();
        while let Some(frame) = frame::decode(input, FRAME_BYTES_MAX).map_err(io::Error::other)? {
            let keep = |bytes: &[u8]| server.borrow_mut().command_buffer.keep(&frame.body, bytes);
            let unreadable = |error| unreadable(server, &connection.session, error);
            let stays_open = if frame.kind == forward::FORWARD {
                let (to, message) = forward::decode(&frame, keep).map_err(unreadable)?;
                let handle = |it: &mut Server, from| it.inbox.push_forwarded(from, message);
                accept_addressed(server, connection, to, handle).await
            } else if frame.kind == server_report::SERVER_REPORT {
                let (to, message) = server_report::decode(&frame).map_err(unreadable)?;
                let handle = |it: &mut Server, from| it.on_report_message(from, message);
                accept_addressed(server, connection, to, handle).await
            } else if frame.kind == ping::PING {
                let ping = ping::decode(&frame).map_err(unreadable)?;
                server.borrow_mut().on_ping(connection, ping);
                true
            } else if frame.kind == standing::STANDING {
                let standing = standing::decode(&frame).map_err(unreadable)?;
                server.borrow_mut().has_same_history(connection, &standing)
            } else if frame.kind == Kind::REFUSED {
                let refused = Refused::decode_body(&frame.body).map_err(unreadable)?;
                server.borrow_mut().on_refused_by_caller(connection, &refused);
                false
            } else if frame.kind == repair::REPAIR {
                let (to, message) = repair::decode(&frame).map_err(unreadable)?;
                let mut sender = None;
                let handle = |_: &mut Server, from| sender = Some(from);
                let stays_open = accept_addressed(server, connection, to, handle).await;
                if let Some(from) = sender {
                    super::repair::on_message(server, from, message);
                }
                stays_open
            } else if frame.kind == digest::DIGEST {
                let (to, message) = digest::decode(&frame).map_err(unreadable)?;
                let handle = |it: &mut Server, from| comparison::on_message(it, from, message);
                accept_addressed(server, connection, to, handle).await
            } else {
                let message =
                    peer::decode_for_replica(&frame, &mut { keep }).map_err(unreadable)?;
                check(&message)?;
                accept(server, connection, message).await
            };
            if !stays_open {
                return Ok(ClosedBy::ThisServer);
            }
        }
        if let Some(kind) = frame::kind_of(input).filter(|_| has_read) {
            report_partial_frame(&mut server.borrow_mut(), &connection.session, kind);
        }
        if input.len() < unread_bytes {
            server.borrow().inbox.wake();
        }
        if connection.socket.is_closed() {
            return Ok(ClosedBy::ThisServer);
        }
        match read_more(server, connection, input).await? {
            Some(0) => return Ok(ClosedBy::Peer),
            bytes => has_read = bytes.is_some(),
        }
    }
}

/// Waits for the socket, and returns the number of bytes that it had, if any.
async fn read_more(
    server: &SharedServer,
    connection: &OpenConnection,
    input: &mut BytesMut,
) -> io::Result<Option<usize>> {
    if !connection.socket.ready(Reading::Wanted).await? {
        return Ok(None);
    }
    frame::make_room(input);
    let bytes = connection.socket.try_read(input)?;
    let from = connection.session.member.id;
    server.borrow().peers.connections.count_received(from, bytes.unwrap_or(0) as u64);
    Ok(bytes)
}

/// The messages of an earlier connection to the same server may be lost.
fn report_connection(Server { peers, local, inbox, .. }: &mut Server, peer: &PeerSession) {
    if peers.is_verified(local, peer) {
        inbox.push_connected(peer.member);
    }
}

/// The bytes of an incomplete frame count as contact. The event loop is not woken, because it takes
/// its inputs before any timer expires. Other kinds of frames do not count: a former leader may
/// send them indefinitely.
fn report_partial_frame(server: &mut Server, peer: &PeerSession, kind: Kind) {
    let Server { peers, local, inbox, .. } = server;
    let input = match kind {
        _ if !peers.is_verified(local, peer) => return,
        peer::RAFT | forward::FORWARD | repair::REPAIR => Input::Receiving(peer.member),
        peer::SNAPSHOT => Input::ReceivingSnapshot(peer.member),
        _ => return,
    };
    peers.record_contact(local, peer.member.id);
    inbox.push(input);
}

fn unreadable(server: &SharedServer, from: &PeerSession, error: DecodeError) -> io::Error {
    let text = format!("cannot decode a message from {}: {error}", from.member);
    // Warning `peer-message`: A message from a peer cannot be decoded.
    server.borrow().events.warn("peer-message", text);
    server.borrow().peers.connections.count_invalid(from.member);
    io::Error::other(error)
}

/// What to do with a message after any verification of its sender.
pub(super) enum Verdict {
    Accept,
    Ignore,
    Close,
}

/// Calls `decide` until it needs no further dial to verify the sender.
pub(super) async fn decide_verified(
    server: &SharedServer,
    session: &PeerSession,
    decide: impl Fn(&mut Server) -> Decision,
) -> Verdict {
    loop {
        let decision = decide(&mut server.borrow_mut());
        match decision {
            Decision::Accept => return Verdict::Accept,
            Decision::Ignore | Decision::StaleBoot => return Verdict::Ignore,
            Decision::Reconnect => return Verdict::Close,
            Decision::Verify(address) => {
                if !verify_by_dial_back(server, session, address).await {
                    return Verdict::Close;
                }
            }
        }
    }
}

fn permission(server: &SharedServer, connection: &OpenConnection) -> Permission {
    let Server { authorizer, local, .. } = &*server.borrow();
    authorizer.permission(local, connection)
}

/// Calls `handle` with the sender of a forwarded message or a report message, if that sender is
/// verified. False if the connection is to be closed.
async fn accept_addressed(
    server: &SharedServer,
    connection: &OpenConnection,
    to: Recipient,
    handle: impl FnOnce(&mut Server, Member),
) -> bool {
    match permission(server, connection) {
        Permission::Member => {}
        Permission::Applicant => {
            let server = server.borrow();
            return server.authorizer.admits_from_applicant(&server.local, connection, None);
        }
        Permission::None => return false,
    }
    let session = &connection.session;
    let decide = |server: &mut Server| match server.local.identity_and_epochs() {
        Some((local, epochs)) => local.decide_forwarded(&server.peers.known, epochs, session, to),
        None => Decision::Ignore,
    };
    match decide_verified(server, session, decide).await {
        Verdict::Accept => handle(&mut server.borrow_mut(), session.member),
        Verdict::Ignore => {}
        Verdict::Close => return false,
    }
    true
}

/// Passes a message to the server if its sender is verified. False if the connection is to be
/// closed.
async fn accept(
    server: &SharedServer,
    connection: &Rc<OpenConnection>,
    message: PeerMessage,
) -> bool {
    match permission(server, connection) {
        Permission::Member => {}
        Permission::Applicant => return server.borrow_mut().on_applicant(connection, &message),
        Permission::None => return false,
    }
    let session = &connection.session;
    let decide = |server: &mut Server| {
        let decision = server.decide(session, &message);
        if !matches!(decision, Decision::StaleBoot | Decision::Verify(_)) {
            server.peers.record_contact(&server.local, session.member.id);
        }
        decision
    };
    match decide_verified(server, session, decide).await {
        Verdict::Accept => {
            let result = server.borrow_mut().on_peer_message(connection, message);
            result.map_err(|error| server.borrow().failures.report(error)).is_ok()
        }
        Verdict::Ignore => true,
        Verdict::Close => {
            let Server { peers, local, .. } = &mut *server.borrow_mut();
            peers.look_for_updated_address(local, session, &message);
            false
        }
    }
}

impl Peers {
    /// The address that a member claims is dialed only if this server cannot reach that member at
    /// its listed address. A program that poses as a running member therefore redirects no peer.
    fn look_for_updated_address(
        &mut self,
        local: &LocalMember,
        from: &PeerSession,
        message: &PeerMessage,
    ) {
        let PeerMessage::BootstrapStatus(BootstrapStatus::Member(cluster)) = message else {
            return;
        };
        let listed = local.members().and_then(|members| members.address_of_member(from.member));
        if let (Some(listed), Some(claimed)) =
            (listed, cluster.members.address_of_member(from.member))
            && listed != claimed
            && from.was_missing_at(listed)
            && !self.is_connected_to(from.member)
        {
            self.record_contact(local, from.member.id);
            self.known.add_updated_address(from.member, claimed);
            self.on_members_changed();
        }
    }
}

impl Server {
    /// Checks the hello of another server. An event or a warning says what it did wrong.
    pub(in crate::server) fn check_hello(
        &mut self,
        hello: &PeerHello,
        version: u16,
        purpose: Purpose,
    ) -> Result<PeerSession, Refused> {
        if purpose == Purpose::Raft {
            self.follow_taken_over_cluster(hello);
        }
        let Some((local, epochs)) = self.local.identity_and_epochs() else {
            let text = "this server has stopped";
            return Err(Refused::new(RefusedReason::ShuttingDown, text));
        };
        let session = match purpose {
            Purpose::Probe => local.check_probe(hello),
            _ => local.check_hello(epochs, hello),
        };
        let error = match session.and_then(|session| local.check_version(session, version)) {
            Ok(session) => {
                if hello.to_incarnation == Some(self.local.me.incarnation.0) {
                    self.on_dialed();
                }
                return Ok(session);
            }
            Err(error) => error,
        };
        let mut text = error.to_string();
        match &error {
            HandshakeError::OtherCluster { name, peer } => {
                self.on_other_cluster(*peer, hello);
                if self.local.was_recovered {
                    text = format!(
                        "cluster {name:?} was recovered from another; if that one has permanently \
                         lost its majority, move the directory of {peer} away and start it with \
                         --join {}",
                        self.local.address
                    );
                }
            }
            HandshakeError::RolledBack { member, .. } => {
                self.warnings.warn_about_peer(
                    &self.local,
                    &self.peers,
                    *member,
                    PeerWarning::RolledBack,
                    text.clone(),
                );
            }
            _ => {}
        }
        Err(Refused::new(error.reason(), text))
    }

    /// A server of another cluster of this name has connected. If it lists this server with another
    /// incarnation, and this process has just created its cluster alone, this server had lost its
    /// directory, and stops. Otherwise it only warns: the claim is not verified, and may come from
    /// a cluster that was given up.
    pub(super) fn on_other_cluster(&mut self, from: NodeId, peer: &PeerHello) {
        let Phase::Running(running) = &self.local.phase else { return };
        if peer.cluster != running.initial_cluster().name {
            return;
        }
        let knows_another = peer.to_incarnation.is_some_and(|it| it != self.local.me.incarnation.0);
        if !(knows_another && self.bootstrap.has_created_cluster_alone()) {
            self.note_other_cluster(from);
        } else {
            self.failures.report(ServeError::FoundedAgain {
                id: self.local.me.id,
                cluster: peer.cluster.clone(),
                peer: from,
                path: self.settings.data.clone(),
            });
        }
    }

    /// A server that may only request to join has sent a message. False if the connection is to be
    /// closed.
    fn on_applicant(&mut self, connection: &Rc<OpenConnection>, message: &PeerMessage) -> bool {
        let PeerMessage::BootstrapStatus(status) = message else {
            return self.authorizer.admits_from_applicant(&self.local, connection, None);
        };
        let is_admitted =
            self.authorizer.admits_from_applicant(&self.local, connection, Some(status));
        if is_admitted {
            self.peers.record_contact(&self.local, connection.session.member.id);
            self.peers.on_non_member(&self.local, &self.events, connection, status);
        }
        is_admitted
    }

    /// A message of another server counts.
    fn on_peer_message(
        &mut self,
        connection: &Rc<OpenConnection>,
        message: PeerMessage,
    ) -> Result<(), ServeError> {
        let from = connection.session.member;
        match message {
            PeerMessage::BootstrapStatus(status) => {
                // Every connection begins with this message.
                if self.peers.known.is_undialed(from) {
                    self.send_on_accepted(connection);
                }
                self.on_bootstrap_status(connection, status)?;
            }
            PeerMessage::Raft { term, message, .. } => {
                if let Message::HeartbeatAck { heartbeat_seq } = message {
                    self.peers.connections.on_heartbeat_ack(from, term, heartbeat_seq);
                }
                // A server that has missed its removal campaigns; this status informs it.
                if matches!(message, Message::PreVoteRequest { .. })
                    && self.local.knows_members()
                    && !self.local.is_member(from)
                    && let Some(status) = self.local.bootstrap_status()
                {
                    connection.send_bootstrap_status(&status);
                }
                // A server that is added to a cluster learns it by the first part of its log.
                let is_member = !matches!(self.local.phase, Phase::Bootstrapping(_));
                if is_member || self.join_by_append(&connection.session, &message)? {
                    let envelope = Envelope { from, to: self.local.me, term, message };
                    self.inbox.push(Input::Message(envelope));
                }
            }
            PeerMessage::Snapshot { snapshot, message, .. } if self.local.running().is_some() => {
                let envelope = SnapshotEnvelope { from, to: self.local.me, snapshot, message };
                self.inbox.push(Input::Snapshot(envelope));
            }
            PeerMessage::Snapshot { .. } => {}
        }
        Ok(())
    }

    /// Another server says how far its bootstrap has come, or which cluster it belongs to.
    fn on_bootstrap_status(
        &mut self,
        connection: &Rc<OpenConnection>,
        status: BootstrapStatus,
    ) -> Result<(), ServeError> {
        let from = connection.session.member;
        match (status, &mut self.local.phase) {
            (status, Phase::Bootstrapping(runner)) => {
                runner.record_status(from, status.clone());
                self.peers.join_requests.record(connection, &status);
                if let BootstrapStatus::Member(cluster) = status {
                    check_id_is_free(&self.local, &cluster)?;
                    self.learn_address(connection, &cluster);
                    self.on_reported_members(&cluster);
                }
                self.advance_bootstrap()?;
            }
            (BootstrapStatus::Member(cluster), Phase::Running(running))
                if cluster.initial_cluster == *running.initial_cluster() =>
            {
                self.learn_address(connection, &cluster);
                if self.peers.is_verified(&self.local, &connection.session) {
                    self.on_reported_members(&cluster);
                }
            }
            (status, Phase::Running(_)) => {
                self.peers.on_non_member(&self.local, &self.events, connection, &status)
            }
            (_, Phase::Stopped) => {}
        }
        Ok(())
    }

    fn learn_address(&mut self, from: &Rc<OpenConnection>, cluster: &ClusterInfo) {
        if self.peers.is_verified(&self.local, &from.session)
            && !self.local.own().is_removed_from(&cluster.members)
        {
            self.events.log(etcd::peer_connected(from.session.member.id));
        }
        self.authorizer.record_reported_members(from, cluster);
        self.peers.known.learn_address(from.session.member, &cluster.members);
        self.peers.known.learn_members(&self.local.identity(), from.session.member, cluster);
        self.peers.dial_new_addresses();
    }
}
