//! The peers' side of a relay (`net/relay.rs`): the dial, and the check of the relaying member.

use std::rc::Rc;

use bytes::BytesMut;
use raft::bootstrap::ServerAddr;
use raft::node::Member;

use super::PeerCredential;
use super::authorize::Permission;
use super::dial::{Purpose, connect};
use super::inbound::{Verdict, decide_verified};
use crate::peer_identity::{Decision, PeerSession};
use crate::server::state::{Server, SharedServer};
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::peer::Recipient;

/// The address of the member `id`, if this server has dialed it and it responds.
pub(in crate::server) fn destination(server: &Server, id: &str) -> Option<ServerAddr> {
    let is_meant = |member: Member| member.id.as_str() == id && server.peers.is_active(member);
    let (member, address) = server.local.members()?.addresses().find(|it| is_meant(it.0))?;
    Some(ServerAddr { id: member.id, address: address.to_owned() })
}

/// Connects to a member. Returns the socket, and the bytes that were read from it already.
pub(in crate::server) async fn dial(
    server: &SharedServer,
    to: &ServerAddr,
) -> Option<(Rc<BufferedSocket>, BytesMut)> {
    let link = connect(server, Some(to), &to.address, Purpose::Relay).await.ok()?;
    Some((link.socket, link.input))
}

/// Whether a peer may speak for a client. The conditions are those of a forwarded request.
pub(in crate::server) async fn is_trusted(
    server: &SharedServer,
    session: &PeerSession,
    certificate: Option<&PeerCredential>,
) -> bool {
    let decide = |server: &mut Server| {
        let Server { authorizer, local, peers, .. } = server;
        let is_named = certificate.is_none_or(|it| {
            authorizer.permission_of(local, it, session.member.id) == Ok(Permission::Member)
        });
        let is_member = is_named && local.is_member(session.member);
        let to = Recipient { incarnation: local.me.incarnation, boot: local.boot_id.boot };
        match local.identity_and_epochs().filter(|_| is_member) {
            Some((local, epochs)) => local.decide_forwarded(&peers.known, epochs, session, to),
            None => Decision::Ignore,
        }
    };
    matches!(decide_verified(server, session, decide).await, Verdict::Accept)
}
