//! TLS on a server's addresses, and on the connections that it makes to its peers.
//!
//! | file | contents |
//! |---|---|
//! | `credentials.rs` | the files of `[tls]`, and what rustls needs for each kind of connection |
//! | `peer_names.rs` | whether a certificate names a server |
//! | `handshake.rs`, `lanes.rs` | handshakes, whose cryptography runs on other threads |
//! | `sessions.rs` | the established connections, which are verified again after a reload |
//! | `reload.rs` | the task that watches the files |
//! | `rejections.rs` | the rate-limited log of rejected connections |
//!
//! Which server a peer's certificate may speak for is decided in `peer/authorize.rs`.

mod credentials;
mod handshake;
mod lanes;
mod peer_names;
mod rejections;
pub(super) mod reload;
mod sessions;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::sync::Arc;

pub(super) use self::credentials::{Credentials, Purpose};
pub(super) use self::handshake::{HANDSHAKE_TIMEOUT, close_gently, starts_with_tls};
pub(super) use self::peer_names::{PeerCertificate, PeerNames};
pub(super) use self::rejections::Rejections;

use self::credentials::{Files, Paths};
use self::lanes::Lanes;
use self::sessions::Sessions;
use super::error::ServeError;
use crate::config::{ConfigError, TlsConfig, Transition};

/// One of the two addresses of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Port {
    /// The address for the binary protocol and for peers.
    Native,
    Http,
}

impl Port {
    /// The key that sets the address in the configuration file.
    pub(super) fn key(self) -> &'static str {
        match self {
            Port::Native => "addr",
            Port::Http => "http",
        }
    }
}

/// The TLS state of a server. It belongs to the thread of the event loop.
#[derive(Debug)]
pub(super) struct ServerTls {
    pub(super) transition: Option<Transition>,
    paths: Arc<Paths>,
    names: PeerNames,
    credentials: RefCell<Arc<Credentials>>,
    /// What the files contained at the last attempt to load them.
    files: RefCell<Files>,
    /// Why that attempt failed.
    reload_error: RefCell<Option<String>>,
    sessions: Sessions,
    lanes: Lanes,
}

impl ServerTls {
    /// Loads the certificates of the server with this ID.
    pub(super) fn load(config: &TlsConfig, id: &str) -> Result<ServerTls, ServeError> {
        let invalid = |problem: String, remedy: &str| ConfigError::Invalid {
            place: config.place.clone(),
            problem,
            remedy: remedy.to_owned(),
        };
        let paths = Paths::new(config, id).ok_or_else(|| {
            let problem = "a server needs \"cert\" and \"key\" in [tls]".to_owned();
            invalid(problem, "`kvctl cert init` creates them")
        })?;
        let (files, names) = (paths.read(), PeerNames::new(&config.peer_names));
        let credentials = Credentials::new(&paths, &files, &names)
            .map_err(|error| invalid(error.to_string(), "check the files in [tls]"))?;
        Ok(ServerTls {
            transition: config.transition,
            paths: Arc::new(paths),
            names,
            credentials: RefCell::new(Arc::new(credentials)),
            files: RefCell::new(files),
            reload_error: RefCell::default(),
            sessions: Sessions::default(),
            lanes: Lanes::new().map_err(ServeError::Runtime)?,
        })
    }

    /// The certificates that are in use.
    pub(super) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.borrow())
    }

    pub(super) fn accepts_plaintext(&self) -> bool {
        self.transition.is_some()
    }

    /// Whether all servers are known to accept TLS, so that it is dialed and advertised.
    pub(super) fn is_preferred(&self) -> bool {
        self.transition != Some(Transition::DialPlaintext)
    }

    /// Why the files are not the ones in use.
    pub(super) fn reload_error(&self) -> Option<String> {
        self.reload_error.borrow().clone()
    }
}
