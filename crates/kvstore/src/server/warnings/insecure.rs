//! Warnings about the settings that count as `--insecure`.

use crate::config::{TlsConfig, TlsMode};

/// What an unverified peer can do.
const ANY_PEER: &str = "any host that can reach the peer port can act as a member, which can read \
                        and write all data in the name of any user";

/// The warning about a listener with the scheme `http://`.
pub(in crate::server) fn plaintext_url(address: &str) -> String {
    format!("http://{address} is insecure: it accepts plaintext, and clients without a certificate")
}

/// One warning for each part of `[tls]` that is turned off.
pub(in crate::server) fn weak_tls(tls: &TlsConfig) -> Vec<String> {
    let clients = match tls.mode {
        TlsMode::Off if tls.covers_native_clients() => Some("those to the HTTP APIs use plaintext"),
        TlsMode::Off => Some("they use plaintext"),
        TlsMode::Auto => Some("this server's certificate is self-signed"),
        TlsMode::On => None,
    };
    let peers = match tls.peer_policy.mode {
        TlsMode::Off => Some("they use plaintext"),
        _ if tls.peer_policy.transition.is_some() => Some("plaintext is accepted"),
        TlsMode::Auto => Some("their self-signed certificates are not verified"),
        TlsMode::On => (!tls.peer_policy.client_auth).then_some("peers need no certificate"),
    };
    let clients = clients.map(|why| format!("client connections are insecure: {why}"));
    let peers = peers.map(|why| format!("peer connections are insecure: {why}, so {ANY_PEER}"));
    clients.into_iter().chain(peers).collect()
}
