//! Which clients a listener serves. A client gets only the access that the operator has given it:
//!
//! - It is served only at an address for clients. Without `clients_at_addr`, as with etcd's flags,
//!   those are the HTTP addresses. The source of a connection to `addr` makes no difference,
//!   because a proxy or a firewall may stand in front of either port.
//! - On another machine, it must be authenticated, by a certificate or because auth is enabled,
//!   unless the operator has chosen `--insecure` or plaintext.
//!
//! A client that one member serves may use the others through it (`relay.rs`).
//!
//! With `kvctl serve`, clients and peers share `addr`, because a second port would need a second
//! address in the Raft configuration. An operator may expose that port with mutual TLS for peers,
//! and serve clients in plaintext elsewhere. `guards_clients` then requires a peer certificate from
//! the clients of `addr`, so that the port does not expose all keys.

use std::net::SocketAddr;

use super::endpoint::Accepts;
use crate::frontend::LOCAL_CLIENTS_ONLY;
use crate::server::local::LocalMember;
use crate::server::settings::Settings;
use crate::wire::handshake::{Refused, RefusedReason};

/// How a client has connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    Plaintext,
    Tls,
    /// TLS with a verified client certificate.
    MutualTls,
}

impl Link {
    /// `chain` has the certificates of the client, and is `None` without TLS.
    pub(super) fn of<Certificate>(chain: Option<&[Certificate]>) -> Link {
        match chain {
            None => Link::Plaintext,
            Some([]) => Link::Tls,
            Some(_) => Link::MutualTls,
        }
    }
}

/// Whether a client may be served only while auth is enabled. A server listens in plaintext on a
/// network only by the operator's choice, so that needs no check here.
pub(super) fn needs_auth(
    settings: &Settings,
    link: Link,
    (local, remote): (Option<SocketAddr>, SocketAddr),
) -> bool {
    let source = remote.ip().to_canonical();
    let is_local = source.is_loopback() || local.is_some_and(|it| it.ip().to_canonical() == source);
    link == Link::Tls && !is_local && !settings.serves_anyone
}

pub(super) fn is_auth_enabled(local: &LocalMember) -> bool {
    local.store().is_some_and(|store| store.auth().is_enabled())
}

/// The refusal ends when auth is enabled, or when a restarted server has applied its log, so
/// clients retry it.
pub(super) fn refuse_unauthenticated() -> Refused {
    Refused::new(RefusedReason::Other(0), LOCAL_CLIENTS_ONLY)
}

pub(super) fn refuse_at_peer_url() -> Refused {
    let text = "this is a peer URL, which serves no clients; connect to a client URL, as with \
                etcdctl";
    Refused::new(RefusedReason::Identity, text)
}

/// The port at which the IP address that a client has dialed serves clients like it.
pub(super) fn client_port(
    listeners: &[(SocketAddr, Accepts)],
    dialed: SocketAddr,
    link: Link,
) -> Option<u16> {
    let refusing = if link == Link::Plaintext { Accepts::Tls } else { Accepts::Plaintext };
    let serves = |(address, accepts): &&(SocketAddr, Accepts)| {
        let ip = address.ip();
        *accepts != refusing && (ip.is_unspecified() || ip == dialed.ip().to_canonical())
    };
    listeners.iter().find(serves).map(|(address, _)| address.port())
}
