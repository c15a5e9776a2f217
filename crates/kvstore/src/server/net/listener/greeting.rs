//! The handshake of the listener, for a [rehearsal](crate::server::Rehearsal).

use std::io::{self, Cursor};
use std::net::SocketAddr;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;

use super::{Credential, Incoming, Opened, authorize, open, respond};
use crate::frontend::{DetachedHttpStream, Layer};
use crate::server::net::peer_http::server_addresses;
use crate::server::state::SharedServer;
use crate::wire::handshake::{Refused, RefusedReason, Role};
use crate::wire::relay::Directions;

/// What a connection to a rehearsal has turned out to be.
#[derive(Debug)]
pub enum Greeting<S> {
    /// The rehearsal of the member with this ID, which has been welcomed.
    Member(u64),
    /// An HTTP client, and why it must be refused, if it must.
    Http(S, Result<(), String>),
    /// Anything else. It has been refused.
    Other,
}

pub(in crate::server) async fn greet(
    server: &SharedServer,
    (socket, remote): (TcpStream, SocketAddr),
    listen: &str,
) -> io::Result<Greeting<impl AsyncRead + AsyncWrite + Unpin + use<>>> {
    let tls = server.borrow().tls.clone();
    let accepts_plaintext_peers =
        tls.as_ref().is_none_or(|tls| tls.config.accepts_plaintext_peers(listen));
    let opened = open(server, Incoming { socket, remote, accepts_plaintext_peers }).await?;
    let is_http = opened.first.is_err()
        && opened.input.first().is_some_and(u8::is_ascii_uppercase)
        && !matches!(opened.credential, Credential::Plaintext { for_peers: false, .. });
    if !is_http {
        return Ok(shake_hands(server, &opened)?.map_or(Greeting::Other, Greeting::Member));
    }
    let members = server_addresses(&server.borrow().local);
    let verdict = match tls.zip(opened.socket.tls_chain()) {
        Some((tls, chain)) => tls.check_peer_http(chain, remote, &members).await,
        None => Ok(()),
    };
    let (socket, session) = opened.socket.into_parts();
    let layer = session.map_or(Layer::Plaintext(None), |it| Layer::Tls(it, BytesMut::new()));
    let stream = DetachedHttpStream { socket: socket.into_std()?, layer }.attach()?;
    let (reader, writer) = tokio::io::split(stream);
    Ok(Greeting::Http(tokio::io::join(Cursor::new(opened.input).chain(reader), writer), verdict))
}

/// Responds to the first frame. Returns the ID of the member, if it is that of a rehearsal.
fn shake_hands(server: &SharedServer, opened: &Opened) -> io::Result<Option<u64>> {
    let server = &mut *server.borrow_mut();
    let refused = match authorize(server, opened) {
        Ok((version, Role::Peer(hello))) if hello.cluster == server.local.cluster => {
            // A member that has finished the takeover dials again, until this one has a server.
            if hello.cluster_id.is_some() {
                return Ok(None);
            }
            let welcome = server.local.identity().welcome(version);
            respond(&opened.socket, Directions::default(), &welcome)?;
            return Ok(u64::from_str_radix(&hello.node, 16).ok());
        }
        Ok(_) => Refused::new(
            RefusedReason::Identity,
            "this member is waiting to take over etcd's data; if a server that should have data \
             is empty, check its --data-dir",
        ),
        Err(refused) => refused,
    };
    respond(&opened.socket, Directions::default(), &refused).map(|()| None)
}
