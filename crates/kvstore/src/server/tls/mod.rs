//! TLS on a server's addresses, and on the connections that it makes to its peers.
//!
//! | file | contents |
//! |---|---|
//! | `state.rs`, `port.rs` | what a server holds for TLS, and its kinds of addresses |
//! | `paths.rs` | which files of `[tls]` apply to each kind of connection |
//! | `credentials.rs` | what rustls needs for each kind of connection |
//! | `key_exchange.rs` | the post-quantum key exchange |
//! | `self_signed.rs` | the certificate of `mode = "auto"` |
//! | `allowed_names.rs` | whether a certificate has one of the allowed names |
//! | `peer_names.rs` | whether a certificate names a server |
//! | `peer_http.rs` | whether a client may make HTTP requests at `addr` |
//! | `source.rs` | whether a certificate names the address from which a peer connects |
//! | `handshake.rs`, `lanes.rs` | handshakes, whose cryptography runs on other threads |
//! | `sessions.rs` | the established connections, which are verified again after a reload |
//! | `reload.rs` | the task that watches the files |
//! | `standalone.rs` | the same settings for a takeover, before the server starts |
//! | `rejections.rs` | the log of rejected connections |
//!
//! Which server a peer's certificate may speak for is decided in `peer/authorize.rs`.

mod allowed_names;
mod credentials;
mod handshake;
mod key_exchange;
mod lanes;
mod paths;
mod peer_http;
mod peer_names;
mod port;
mod rejections;
pub(super) mod reload;
mod self_signed;
mod sessions;
mod source;
mod standalone;
mod state;
#[cfg(test)]
mod tests;

pub(super) use self::credentials::{Credentials, Purpose};
pub(super) use self::handshake::{
    HANDSHAKE_TIMEOUT, close_gently, connect_unverified, starts_with_tls,
};
pub(super) use self::peer_names::PeerCertificate;
#[cfg(test)]
pub(super) use self::peer_names::PeerNames;
pub(super) use self::port::Port;
pub(super) use self::rejections::Rejections;
pub use self::standalone::StandaloneTls;
pub(super) use self::state::ServerTls;
