//! Connects to other servers when there is a snapshot to send, and reads what they say about
//! theirs.

use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use raft::driver::Input;
use raft::node::Member;
use raft::storage::EpochCheck;
use tokio::time::sleep;

use super::connections::PeerConnection;
use super::dial::{Handshaken, Purpose, connect};
use super::inbound;
use super::open_connection::OpenConnection;
use super::verify::verify_session;
use super::{PeerCredential, Peers};
use crate::peer_identity::{PeerSession, RETRY_AFTER};
use crate::server::state::{Server, SharedServer};
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::handshake::{Refused, RefusedReason};

/// Connections for snapshots that others may have to this server: far more than members.
const INCOMING_MAX: u32 = 64;

/// Connects whenever there is something to send, for as long as the other server is a peer.
pub(super) async fn run(server: SharedServer, connection: Rc<PeerConnection>) {
    loop {
        connection.snapshots.wanted().await;
        if connection.is_ended() {
            return;
        }
        // Why it fails is reported for the connection that carries Raft's messages.
        let to = &connection.to;
        if let Ok(handshaken) = connect(&server, Some(to), &to.address, Purpose::Snapshots).await {
            let _ = use_outgoing(&server, &connection, handshaken).await;
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Uses a connection that this server made, until it ends or is needed no more.
async fn use_outgoing(
    server: &SharedServer,
    connection: &PeerConnection,
    handshaken: Handshaken,
) -> io::Result<()> {
    let Handshaken { socket, session, certificate, mut input, .. } = handshaken;
    let member = session.member;
    let check = server.borrow_mut().record_dial(&session, &connection.to.address);
    if !matches!(check, Some(EpochCheck::Current | EpochCheck::Restarted)) {
        return Ok(());
    }
    let open = OpenConnection::new(socket, session, certificate);
    let channel = &connection.snapshots;
    channel.set_open(Some(Rc::clone(&open)));
    server.borrow().inbox.wake();
    let end = tokio::select! {
        end = inbound::read_snapshots(server, &open, &mut input) => end,
        () = channel.idle() => Ok(()),
    };
    channel.set_open(None);
    open.socket.close();
    server.borrow_mut().on_snapshot_connection_lost(member);
    end
}

/// Reads what a server that has connected says about snapshots.
pub(crate) async fn serve(
    server: &SharedServer,
    socket: BufferedSocket,
    session: PeerSession,
    certificate: Option<PeerCredential>,
    mut input: BytesMut,
) -> io::Result<()> {
    server.borrow_mut().peers.snapshot_connection_count += 1;
    let open = OpenConnection::new(Rc::new(socket), session, certificate);
    server.borrow_mut().peers.add_socket(&open.socket);
    let result = match verify_session(server, &open.session).await {
        true => inbound::read_snapshots(server, &open, &mut input).await,
        false => Ok(()),
    };
    let mut server = server.borrow_mut();
    server.peers.snapshot_connection_count -= 1;
    server.on_snapshot_connection_lost(open.session.member);
    result
}

impl Peers {
    /// Whether another server may connect to speak of snapshots.
    pub(crate) fn check_snapshot_connections(&self) -> Result<(), Refused> {
        if self.snapshot_connection_count < INCOMING_MAX {
            return Ok(());
        }
        let text = format!("too many snapshot connections (limit {INCOMING_MAX})");
        Err(Refused::new(RefusedReason::TooManyConnections, text))
    }
}

impl Server {
    /// A connection for snapshots is gone, and with it what was on its way: it is asked for again
    /// at once.
    fn on_snapshot_connection_lost(&mut self, other: Member) {
        if self.local.running().is_some() {
            self.inbox.push(Input::SnapshotStreamLost(other));
            self.inbox.wake();
        }
    }
}
