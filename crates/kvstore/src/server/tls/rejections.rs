//! Logs rejected connections. Any host can cause them, so the logger summarizes them.

use std::net::SocketAddr;

use super::port::Port;
use crate::server::events::{Logger, tls};

const REASON_BYTES_MAX: usize = 512;

/// The log of rejected connections, for any thread.
#[derive(Clone)]
pub(crate) struct Rejections(Logger);

impl Rejections {
    pub(in crate::server) fn new(logger: Logger) -> Rejections {
        Rejections(logger)
    }

    pub(in crate::server) fn report(
        &self,
        port: Port,
        remote: SocketAddr,
        reason: impl Into<String>,
    ) {
        let mut reason = reason.into();
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        self.0.log(tls::rejected(port.key(), remote, &reason));
    }

    /// Reports a TLS handshake on an address without TLS.
    pub(in crate::server) fn report_unexpected_tls(&self, port: Port, remote: SocketAddr) {
        let reason = "the other side uses TLS, but this address has none and expects plaintext";
        self.report(port, remote, reason);
    }

    /// Reports plaintext on an address that requires TLS.
    pub(in crate::server) fn report_plaintext(&self, port: Port, remote: SocketAddr) {
        self.report(port, remote, "the other side sent plaintext, but this server requires TLS");
    }
}
