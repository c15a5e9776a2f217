//! The conditions that protocol version 7 conveys only as text. Servers build their messages from
//! these phrases, and the functions here recognize them. Released programs do the same, so the
//! phrases are part of the protocol and must not change. No other code inspects a server's text.

use super::handshake::{Refused, RefusedReason};
use super::response::StatusReport;
use crate::store::Revision;

/// How the refusal of a plaintext connection begins.
pub const TLS_REQUIRED: &str = "this server requires TLS, and the connection is plaintext";

/// The advice in the warning of a server that hears from too few voters.
pub const CHECK_THE_NETWORK: &str = "check that the servers can reach each other";

/// How the warning begins that a revision does not fit into the history.
pub fn oversized_revision(revision: Revision) -> String {
    format!("revision {revision} is too large to stay in the history")
}

/// Whether a warning says that a server hears from too few voters.
pub fn is_network_advice(warning: &str) -> bool {
    warning.contains(CHECK_THE_NETWORK)
}

impl Refused {
    /// Whether the server would accept the connection with TLS.
    pub fn requires_tls(&self) -> bool {
        self.reason == RefusedReason::Identity && self.text.starts_with(TLS_REQUIRED)
    }
}

impl StatusReport {
    /// The warning that this revision does not fit into the history, if there is one.
    pub fn oversized_revision_warning(&self, revision: Revision) -> Option<&String> {
        let beginning = oversized_revision(revision);
        self.warnings.iter().find(|warning| warning.starts_with(&beginning))
    }
}
