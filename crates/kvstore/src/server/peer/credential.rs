//! The verified certificate of a peer.

use std::cell::Cell;
use std::net::SocketAddr;

use tokio::time::Instant;

use crate::server::tls::PeerCertificate;

/// What TLS has established about the other side of a connection.
#[derive(Debug)]
pub(crate) struct PeerCredential {
    pub(super) certificate: PeerCertificate,
    pub(super) remote: SocketAddr,
    /// When the certificate was last found to name the server that the peer claims to be.
    pub(super) named_at: Cell<Option<Instant>>,
}

impl PeerCredential {
    pub(crate) fn new(certificate: PeerCertificate, remote: SocketAddr) -> PeerCredential {
        PeerCredential { certificate, remote, named_at: Cell::new(None) }
    }
}
