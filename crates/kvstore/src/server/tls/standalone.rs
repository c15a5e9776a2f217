//! A server's TLS settings, for a program that uses its ports before the server starts.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ServerConfig, SignatureScheme};

use super::credentials::{Dialer, Purpose};
use super::paths::ProfilePaths;
use super::state::ServerTls;
use crate::config::Config;
use crate::server::error::ServeError;
use crate::server::net::source_address::source_address;

/// The configurations for dialing peers with HTTP/1, and for the listeners of metrics.
#[derive(Debug)]
pub struct StandaloneTls {
    tls: Option<ServerTls>,
    source: Option<IpAddr>,
}

/// Shows no certificate to a server that requests one.
#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

impl StandaloneTls {
    /// Loads the files of the server `id`. The certificate of `mode = "auto"` is created in `data`,
    /// which the caller has locked.
    ///
    /// # Errors
    /// The server would not start with these files.
    pub fn load(config: &Config, id: &str, data: &Path) -> Result<StandaloneTls, ServeError> {
        let server = config.server(id)?;
        let source = source_address(&config.node, &server.address);
        let Some(tls) = &config.tls else { return Ok(StandaloneTls { tls: None, source }) };
        let mut addresses = vec![server.address.as_str()];
        addresses.extend(server.http.iter().flat_map(|http| http.all()));
        let tls = Some(ServerTls::load(tls, id)?.add_self_signed(id, data, &addresses)?);
        Ok(StandaloneTls { tls, source })
    }

    /// The IP address from which peers are dialed, unless the route decides.
    #[must_use]
    pub fn source_address(&self) -> Option<IpAddr> {
        self.source
    }

    /// `None` if this server has no certificate for peers.
    #[must_use]
    pub fn for_dialing_peers(&self) -> Option<Arc<ClientConfig>> {
        let tls = self.tls.as_ref()?;
        let mut config = ClientConfig::clone(&tls.credentials().dialer.as_ref()?.config);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Some(Arc::new(config))
    }

    /// `None` if clients use plaintext.
    #[must_use]
    pub fn for_metrics(&self) -> Option<Arc<ServerConfig>> {
        Some(Arc::clone(&self.tls.as_ref()?.credentials().profile(Purpose::Metrics)?.config))
    }

    /// For connections to the client port of another member. They show no certificate.
    #[must_use]
    pub fn for_relaying(&self) -> Option<ClientConfig> {
        let dialer = self.client_dialer(self.tls.as_ref()?.paths.http.as_ref()?)?;
        let mut config = ClientConfig::clone(&dialer.config);
        config.client_auth_cert_resolver = Arc::new(NoCertificate);
        Some(config)
    }

    /// The same with a certificate that this server would accept from a client, if it has one.
    /// With auth, such a connection has the permissions of that certificate's common name.
    #[must_use]
    pub fn for_relaying_with_certificate(&self) -> Option<ClientConfig> {
        let tls = self.tls.as_ref()?;
        let http = tls.paths.http.as_ref()?;
        let mut dialers =
            [http].into_iter().chain(&tls.paths.dial).filter_map(|it| self.client_dialer(it));
        let is_accepted =
            |it: &Dialer| tls.credentials().verify(Purpose::Http, it.identity.chain()).is_ok();
        dialers.find(is_accepted).map(|dialer| ClientConfig::clone(&dialer.config))
    }

    /// Whether its https listeners for clients require a certificate.
    #[must_use]
    pub fn requires_client_certificates(&self) -> bool {
        self.tls.as_ref().and_then(|tls| tls.paths.http.as_ref()).is_some_and(|it| it.ca.is_some())
    }

    /// It has the identity of `own`, and trusts the CAs for clients.
    fn client_dialer(&self, own: &ProfilePaths) -> Option<Dialer> {
        let tls = self.tls.as_ref()?;
        let (identity, allowed) = (own.identity.clone(), Default::default());
        let paths = ProfilePaths { identity, allowed, ..tls.paths.http.clone()? };
        Dialer::new(&paths, &tls.credentials().files, &tls.paths.protocol, &tls.names).ok()
    }
}
