//! The certificates, connections and handshake threads of a server.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use super::credentials::Credentials;
use super::lanes::Lanes;
use super::paths::{Files, KeyPairFiles, NoCertificate, Paths};
use super::peer_names::PeerNames;
use super::self_signed;
use super::sessions::Sessions;
use crate::config::{ConfigError, TlsConfig, TlsMode};
use crate::server::error::ServeError;

/// The TLS state of a server. It belongs to the thread of the event loop.
#[derive(Debug)]
pub(in crate::server) struct ServerTls {
    pub(in crate::server) config: TlsConfig,
    pub(super) paths: Arc<Paths>,
    pub(super) names: PeerNames,
    pub(super) credentials: RefCell<Arc<Credentials>>,
    /// What the files contained at the last attempt to load them.
    pub(super) files: RefCell<Files>,
    /// Why that attempt failed.
    pub(super) reload_error: RefCell<Option<String>>,
    /// When to load the same files again, if that attempt failed because they are not valid yet.
    pub(super) retry_at: Cell<Option<i64>>,
    /// The host of this server's address, once it listens.
    pub(super) own_host: RefCell<String>,
    pub(super) sessions: Sessions,
    pub(super) lanes: Lanes,
    /// When the DNS last confirmed each source address for the hosts of a certificate.
    pub(super) confirmed_sources: RefCell<BTreeMap<(IpAddr, Vec<String>), Instant>>,
}

impl ServerTls {
    /// Loads the configured certificates of the server with this ID. A server must then call
    /// [`add_self_signed`](Self::add_self_signed).
    pub(in crate::server) fn load(config: &TlsConfig, id: &str) -> Result<ServerTls, ServeError> {
        ServerTls::load_with(config, id, None)
    }

    /// Adds the certificate of `mode = "auto"`, if one is needed. It is in the data directory,
    /// which the caller has locked. A new one is valid for the hosts of `addresses`.
    pub(in crate::server) fn add_self_signed(
        self,
        id: &str,
        data: &Path,
        addresses: &[&str],
    ) -> Result<ServerTls, ServeError> {
        if ![self.config.mode, self.config.peer_policy.mode].contains(&TlsMode::Auto) {
            return Ok(self);
        }
        let files = self_signed::ensure(data, id, addresses)
            .map_err(|source| ServeError::Data { path: data.to_owned(), source })?;
        ServerTls::load_with(&self.config, id, Some(&files))
    }

    fn load_with(
        config: &TlsConfig,
        id: &str,
        self_signed: Option<&KeyPairFiles>,
    ) -> Result<ServerTls, ServeError> {
        let place = || config.place.clone();
        let paths =
            Paths::new(config, id, self_signed).map_err(|NoCertificate| ConfigError::Invalid {
                place: place(),
                problem: "a server needs \"cert\" and \"key\" in [tls]".to_owned(),
                remedy: "`kvctl cert init` creates them".to_owned(),
            })?;
        let (files, names) = (paths.read(), PeerNames::new(&config.peer_policy.names));
        let credentials = Credentials::new(&paths, &files, &names).map_err(|error| {
            ConfigError::TlsFile { place: place(), file: error.file, problem: error.problem }
        })?;
        Ok(ServerTls {
            config: config.clone(),
            paths: Arc::new(paths),
            names,
            credentials: RefCell::new(Arc::new(credentials)),
            files: RefCell::new(files),
            reload_error: RefCell::default(),
            retry_at: Cell::default(),
            own_host: RefCell::default(),
            sessions: Sessions::default(),
            confirmed_sources: RefCell::default(),
            lanes: Lanes::new().map_err(ServeError::Runtime)?,
        })
    }

    /// The certificates that are in use.
    pub(in crate::server) fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.credentials.borrow())
    }

    /// Whether a client of the binary protocol may use plaintext.
    pub(in crate::server) fn accepts_plaintext_clients(&self) -> bool {
        self.config.transition.is_some() || !self.config.covers_native_clients()
    }

    /// Why the files are not the ones in use.
    pub(in crate::server) fn reload_error(&self) -> Option<String> {
        self.reload_error.borrow().clone()
    }
}
