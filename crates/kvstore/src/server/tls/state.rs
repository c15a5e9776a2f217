//! The certificates, connections and handshake threads of a server.

use std::cell::RefCell;
use std::sync::Arc;

use super::credentials::{Credentials, Files, Paths};
use super::lanes::Lanes;
use super::peer_names::PeerNames;
use super::sessions::Sessions;
use crate::config::{ConfigError, TlsConfig, Transition};
use crate::server::error::ServeError;

/// The TLS state of a server. It belongs to the thread of the event loop.
#[derive(Debug)]
pub(in crate::server) struct ServerTls {
    pub(in crate::server) transition: Option<Transition>,
    pub(super) paths: Arc<Paths>,
    pub(super) names: PeerNames,
    pub(super) credentials: RefCell<Arc<Credentials>>,
    /// What the files contained at the last attempt to load them.
    pub(super) files: RefCell<Files>,
    /// Why that attempt failed.
    pub(super) reload_error: RefCell<Option<String>>,
    /// The host of this server's address, once it listens.
    pub(super) own_host: RefCell<String>,
    pub(super) sessions: Sessions,
    pub(super) lanes: Lanes,
}

impl ServerTls {
    /// Loads the certificates of the server with this ID.
    pub(in crate::server) fn load(config: &TlsConfig, id: &str) -> Result<ServerTls, ServeError> {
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
            own_host: RefCell::default(),
            sessions: Sessions::default(),
            lanes: Lanes::new().map_err(ServeError::Runtime)?,
        })
    }

    /// The certificates that are in use.
    pub(in crate::server) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.borrow())
    }

    pub(in crate::server) fn accepts_plaintext(&self) -> bool {
        self.transition.is_some()
    }

    /// Whether all servers are known to accept TLS, so that it is dialed and advertised.
    pub(in crate::server) fn is_preferred(&self) -> bool {
        self.transition != Some(Transition::DialPlaintext)
    }

    /// Why the files are not the ones in use.
    pub(in crate::server) fn reload_error(&self) -> Option<String> {
        self.reload_error.borrow().clone()
    }
}
