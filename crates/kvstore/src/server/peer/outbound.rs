//! Keeps the connections that this server makes to the others. On them the other side only says
//! which cluster it belongs to.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use raft::bootstrap::ServerAddr;
use raft::node::Member;
use raft::storage::{DirEpoch, EpochCheck};
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

use super::connections::{PeerConnection, UNNEEDED_MAX};
use super::crash_check::CrashCheckResult;
use super::dial::{ConnectError, Handshaken, Purpose, connect, read_late_answer};
use super::open_connection::OpenConnection;
use super::other_program::OtherProgram;
use super::{Peers, inbound, snapshots};
use crate::event::record::{Level, Record};
use crate::peer_identity::{HandshakeError, PeerSession, RETRY_AFTER, rollback_evidence};
use crate::server::events::Event;
use crate::server::local::LocalMember;
use crate::server::state::{Server, SharedServer};
use crate::server::warnings::PeerWarning;
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::frame::{self, HANDSHAKE_FRAME_BYTES_MAX};
use crate::wire::handshake::{Refused, Timing};
use crate::wire::standing::STANDING_VERSION_MIN;
use crate::wire::texts::CHECK_THE_NETWORK;

/// Between two attempts to connect of which the next may tell more: while a leader may have
/// crashed, since a process that is about to die may still have a dial accepted; and when a server
/// connects that was not there, since it may do so just before it listens.
const RETRY_SOON_AFTER: Duration = Duration::from_millis(5);

/// How long dials must fail before that is reported. A restart of a peer usually takes less.
const FAILURE_GRACE: Duration = Duration::from_secs(3);

/// Keeps connections to all servers that this one may have to send something to.
pub(crate) async fn follow_members(server: SharedServer) {
    let changed = Rc::clone(&server.borrow().peers.members_changed);
    loop {
        let new = {
            let Server { peers, local, .. } = &mut *server.borrow_mut();
            peers.follow(local)
        };
        for connection in new {
            spawn_local(snapshots::run(Rc::clone(&server), Rc::clone(&connection)));
            spawn_local(run(Rc::clone(&server), connection));
        }
        let is_temporary = {
            let peers = &server.borrow().peers;
            peers.connections.has_unneeded() || peers.known.has_learned_addresses()
        };
        tokio::select! {
            () = changed.notified() => {}
            () = sleep(UNNEEDED_MAX), if is_temporary => {}
        }
    }
}

impl Peers {
    /// Makes the connections fit the servers that there are; returns the new ones. It first forgets
    /// the learned addresses that the log lists, and those of peers that are not heard any more.
    fn follow(&mut self, local: &LocalMember) -> Vec<Rc<PeerConnection>> {
        let mut known = std::mem::take(&mut self.known);
        let is_needed = |id| local.membership.is_searching() || self.is_heard(id);
        known.forget_learned_addresses(&local.identity(), is_needed);
        self.known = known;
        let peers = self.peers_to_dial(local);
        self.connections.follow(&peers)
    }

    /// The servers that this one may have to send something to.
    ///
    /// The log may list a former incarnation of this server at this server's own address. That one
    /// is gone, and a dial would reach this server itself.
    fn peers_to_dial(&self, local: &LocalMember) -> BTreeSet<ServerAddr> {
        let mut peers = self.known.peers(&local.identity());
        peers.retain(|peer| peer.id != local.me.id || peer.address != local.address);
        peers
    }
}

/// Keeps a connection open for as long as it is needed.
async fn run(server: SharedServer, connection: Rc<PeerConnection>) {
    let mut last_connected = Instant::now();
    while !connection.is_ended() {
        // Only a dial that began after the leader hung up says anything about it.
        let check = connection.crash_check.take();
        let result = connect(&server, Some(&connection.to), &connection.to.address, Purpose::Raft);
        let started = Instant::now();
        let result = result.await;
        connection.dial_time.set(started.elapsed());
        let verdict = check.map(|check| check.evaluate(&result));
        match (verdict, check) {
            (Some(CrashCheckResult::Crashed), Some(check)) => {
                server.borrow_mut().on_leader_gone((check.leader, check.term), check.since);
            }
            (Some(CrashCheckResult::RetrySoon), Some(check))
                if connection.crash_check.get().is_none() =>
            {
                connection.crash_check.set(Some(check));
            }
            _ => {}
        }
        observe_program(&server, &connection, &result);
        let is_answered = result.as_ref().err().is_none_or(ConnectError::is_refusal);
        let end = match result {
            Ok(handshaken) => {
                connection.failure.take();
                let end = serve(&server, &connection, handshaken).await;
                last_connected = Instant::now();
                end
            }
            Err(error) => {
                report_refusal(&server, &connection, &error);
                report_failure(&server, &connection, &error, last_connected);
                ConnectionEnd::Lost
            }
        };
        if end == ConnectionEnd::Lost {
            let is_open = verdict == Some(CrashCheckResult::RetrySoon);
            let wait = if is_open { RETRY_SOON_AFTER } else { RETRY_AFTER };
            tokio::select! {
                () = sleep(wait) => {}
                () = connection.reconnect.notified() => {}
                // Only if no server was there. Two servers that refuse each other would dial
                // without a pause otherwise, each because the other has just connected.
                () = connection.peer_dialed.notified(), if !is_answered => {
                    sleep(RETRY_SOON_AFTER).await;
                }
            }
        }
    }
}

/// How an open connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionEnd {
    /// The other side, or the network, ended it.
    Lost,
    /// This side wants a new one.
    Renewed,
}

/// Looks at what a dial says of the program that listens at the server's address.
fn observe_program(
    server: &SharedServer,
    connection: &Rc<PeerConnection>,
    result: &Result<Handshaken, ConnectError>,
) {
    connection
        .is_mute
        .set(matches!(result, Err(ConnectError::NoAnswer(_) | ConnectError::NoTlsAnswer)));
    match result {
        Err(ConnectError::OtherProgram(program)) => {
            warn_of_program(server, connection, Some(*program));
        }
        Err(ConnectError::NoAnswer(socket)) => {
            let (server, connection) = (Rc::clone(server), Rc::clone(connection));
            let socket = Rc::clone(socket);
            spawn_local(async move {
                let program = read_late_answer(&socket).await;
                if connection.open.borrow().is_none() {
                    warn_of_program(&server, &connection, program);
                }
            });
        }
        _ => warn_of_program(server, connection, None),
    }
}

/// Remembers which program listens in the place of a server, and warns once of what is new.
fn warn_of_program(
    server: &SharedServer,
    connection: &PeerConnection,
    program: Option<OtherProgram>,
) {
    connection.other_program.set(program);
    if let Some(text) = connection.other_program_warning()
        && *connection.last_refusal.borrow() != text
    {
        connection.last_refusal.replace(text.clone());
        // Warning `other-program`: Another program listens at a peer's address.
        server.borrow().events.warn("other-program", text);
    }
}

/// Sets the warning for `status`, and logs each new cause that has no event of its own.
fn report_failure(
    server: &SharedServer,
    connection: &PeerConnection,
    error: &ConnectError,
    since: Instant,
) {
    let (server, ServerAddr { id, address }) = (server.borrow(), &connection.to);
    let text = match error {
        _ if !server.peers.connections.is_needed(&connection.to) => {
            return drop(connection.failure.take());
        }
        ConnectError::Tls(reason) => format!("cannot connect to {id}: {reason}"),
        _ if since.elapsed() < FAILURE_GRACE => return,
        _ if error.is_refusal() => format!("cannot connect to {id} at {address}: {error}"),
        _ => format!("cannot connect to {id} at {address}: {error}; {CHECK_THE_NETWORK}"),
    };
    let is_new = connection.failure.replace(Some(text.clone())).as_ref() != Some(&text);
    let has_event = error.is_refusal() || connection.other_program.get().is_some();
    if is_new && !has_event {
        // Event `peer-unreachable`: The server has been unable to connect to a peer for 3 seconds.
        let record = Record::new(Level::Warn, "peer-unreachable", text.clone()).group(text);
        server.events.log(record.field("peer", *id).field("reason", error.to_string()));
    }
}

/// Logs the refusal of a server at once, because it does not end by itself.
fn report_refusal(server: &SharedServer, connection: &PeerConnection, error: &ConnectError) {
    if !error.is_refusal() {
        return;
    }
    let reason = &error.to_string();
    if *connection.last_refusal.borrow() != *reason {
        connection.last_refusal.replace(reason.clone());
        let event = Event::PeerRefused { peer: connection.to.id, reason: reason.clone() };
        server.borrow().events.emit(&event);
    }
    if let ConnectError::RolledBack(reason) = error {
        server.borrow_mut().on_rollback_report(connection.to.id, reason);
    }
}

/// Uses a connection until it ends.
async fn serve(
    server: &SharedServer,
    connection: &PeerConnection,
    handshaken: Handshaken,
) -> ConnectionEnd {
    let Handshaken { socket, session, certificate, timing, mut input } = handshaken;
    let ServerAddr { id, address } = &connection.to;
    let recorded = server.borrow_mut().record_dial(&session, address);
    if let Some(EpochCheck::RolledBack { seen }) = recorded {
        report_rollback(&socket, &session, seen);
    }
    let objection = match recorded {
        None => return ConnectionEnd::Lost,
        Some(EpochCheck::Current | EpochCheck::Restarted) => None,
        Some(EpochCheck::Implausible { seen }) => Some((
            PeerWarning::Implausible,
            format!(
                "ignoring the server that responds as {id} at {address}: it reports boot {}, \
                 which is implausible after boot {}",
                session.epoch.boot_id.boot, seen.boot_id.boot
            ),
        )),
        Some(EpochCheck::RolledBack { seen }) => Some((
            PeerWarning::RolledBack,
            format!(
                "{id} runs on a data directory that was rolled back: {}. No messages are sent to \
                 it until it has rejoined as a new member. If it does not, start it with an empty \
                 directory, and run `kvctl member replace {id}`",
                rollback_evidence(session.epoch, seen)
            ),
        )),
    };
    if let Some((warning, text)) = objection {
        let Server { warnings, local, peers, .. } = &mut *server.borrow_mut();
        warnings.warn_about_peer(local, peers, session.member, warning, text);
        return ConnectionEnd::Lost;
    }
    update_peer_warnings(server, session.member, timing);
    connection.last_refusal.borrow_mut().clear();
    let open = OpenConnection::new(socket, session, certificate);
    connection.open.replace(Some(Rc::clone(&open)));
    open.send_standing(&server.borrow().local);
    // A server that is in no cluster yet needs to know, and so does one that was away while this
    // one became a member.
    if let Some(status) = server.borrow().local.bootstrap_status() {
        open.send_bootstrap_status(&status);
    }
    let mut led = None;
    let end = tokio::select! {
        _ = inbound::read_messages(server, &open, &mut input, &mut led) => ConnectionEnd::Lost,
        () = connection.reconnect.notified() => ConnectionEnd::Renewed,
    };
    server.borrow_mut().peers.join_requests.remove(&open);
    connection.open.replace(None);
    open.socket.close();
    connection.count_disconnect();
    end
}

/// Tells a dialed server that it was rolled back. It may be unable to dial this one, or its old log
/// may not list it.
fn report_rollback(socket: &BufferedSocket, peer: &PeerSession, seen: DirEpoch) {
    if peer.version >= STANDING_VERSION_MIN {
        let error = HandshakeError::RolledBack { member: peer.member, epoch: peer.epoch, seen };
        let refused = Refused::new(error.reason(), error.to_string());
        let _ = socket.append(|out| frame::encode(out, 0, &refused, HANDSHAKE_FRAME_BYTES_MAX));
        socket.flush();
    }
}

/// A member answers where the cluster says that it listens: what was odd about that is over.
fn update_peer_warnings(server: &SharedServer, member: Member, timing: Timing) {
    let Server { warnings, local, peers, .. } = &mut *server.borrow_mut();
    warnings.clear_peer_warning(member, PeerWarning::RolledBack);
    warnings.clear_peer_warning(member, PeerWarning::Unverified);
    warnings.clear_peer_warning(member, PeerWarning::Implausible);
    if timing == local.settings.timing {
        warnings.clear_peer_warning(member, PeerWarning::TimingMismatch);
    } else {
        let id = member.id;
        let text = format!(
            "{id} and this server have different heartbeat or election settings; use the same \
             values on all servers"
        );
        warnings.warn_about_peer(local, peers, member, PeerWarning::TimingMismatch, text);
    }
}
