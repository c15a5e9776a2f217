//! One open connection to another server, whichever side has made it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use raft::bootstrap::BootstrapStatus;
use tokio::time::Instant;

use super::credential::PeerCredential;
use crate::peer_identity::PeerSession;
use crate::server::local::LocalMember;
use crate::transport::buffered_socket::BufferedSocket;
use crate::wire::frame;
use crate::wire::peer;
use crate::wire::standing::{self, STANDING_VERSION_MIN};

/// A connection that both sides have accepted.
#[derive(Debug)]
pub(super) struct OpenConnection {
    pub(super) socket: Rc<BufferedSocket>,
    /// Who is on the other side.
    pub(super) session: PeerSession,
    /// The certificate that must keep naming the other side.
    pub(super) certificate: Option<PeerCredential>,
    /// The timeout that [`ack_timeout`](super::ack_timeout) has set last.
    pub(super) ack_timeout: Cell<Duration>,
    /// The bytes that were queued since that timeout was last checked.
    pub(super) new_bytes: Cell<u64>,
    /// When it last carried much data.
    pub(super) last_bulk: Cell<Option<Instant>>,
    pub(super) pings: Pings,
    is_to_flush: Cell<bool>,
}

/// What the pings on one connection have shown.
#[derive(Debug, Default)]
pub(super) struct Pings {
    pub(super) unanswered: Cell<u32>,
    /// The bytes that the peer had sent before the last ping.
    pub(super) received_bytes: Cell<u64>,
    /// How far the peer's clock is ahead, if the difference is too large.
    pub(super) skew_ms: Cell<Option<i64>>,
}

impl OpenConnection {
    pub(super) fn new(
        socket: Rc<BufferedSocket>,
        session: PeerSession,
        certificate: Option<PeerCredential>,
    ) -> Rc<Self> {
        let (ack_timeout, new_bytes, last_bulk, is_to_flush) = Default::default();
        Rc::new(Self {
            socket,
            session,
            certificate,
            ack_timeout,
            new_bytes,
            last_bulk,
            pings: Pings::default(),
            is_to_flush,
        })
    }

    /// Queues the summary of this server's history, which must precede all messages.
    pub(super) fn send_standing(&self, local: &LocalMember) {
        if self.session.version >= STANDING_VERSION_MIN {
            let own = local.membership.standing(&local.own());
            let _ = self.socket.append(|out| standing::encode(out, &own));
        }
    }

    /// Tells the other side what this server says of itself.
    pub(super) fn send_bootstrap_status(&self, status: &BootstrapStatus) {
        if self.socket.append(|out| peer::encode_bootstrap_status(out, status)).is_ok() {
            self.socket.flush();
        }
    }

    /// Lets `fill` queue something that is to leave with the next flush. What it cannot encode is
    /// not sent. Returns the number of bytes.
    pub(super) fn queue(
        &self,
        fill: impl FnOnce(&mut BytesMut) -> Result<(), frame::FrameError>,
    ) -> u64 {
        let before = self.socket.queued_bytes();
        if self.socket.append(fill).is_ok() {
            self.is_to_flush.set(true);
        }
        let bytes = self.socket.queued_bytes().saturating_sub(before) as u64;
        self.new_bytes.update(|new| new + bytes);
        bytes
    }

    pub(super) fn flush(&self) {
        if self.is_to_flush.replace(false) {
            self.socket.flush();
        }
    }
}
