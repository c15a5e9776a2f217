//! Decides whether a TLS client may make HTTP requests at `addr`, by the rules of etcd's peer port.

use std::net::SocketAddr;

use rustls::pki_types::CertificateDer;

use super::credentials::Purpose;
use super::state::ServerTls;
use crate::tls::{CertificateInfo, Remote, explain_tls};

impl ServerTls {
    /// Checks the certificates of a client, or returns why it is refused. A client that offers no
    /// ALPN protocol has met only the clients' settings in its handshake. `members` are the
    /// addresses of the cluster's servers.
    pub(in crate::server) async fn check_peer_http(
        &self,
        chain: Vec<CertificateDer<'static>>,
        source: SocketAddr,
        members: &[String],
    ) -> Result<(), String> {
        let credentials = self.credentials();
        let profile = credentials.profile(Purpose::PeerHttp);
        let profile =
            profile.ok_or("an HTTP request uses TLS, but mode is \"off\" in [tls.peer]")?;
        if !profile.requires_certificate() {
            return Ok(());
        }
        let verify = move || {
            let verified = credentials.verify(Purpose::PeerHttp, &chain);
            verified.map(|()| CertificateInfo::parse(chain.first()?))
        };
        let verified = self.lanes.of(Purpose::PeerHttp).run(source.ip(), verify).await;
        let verified = verified.map_err(|error| error.to_string())?;
        let certificate = verified.map_err(|error| explain_tls(&error, Remote::Client))?;
        let hosts = certificate.ok_or("the certificate of an HTTP client is malformed")?.hosts;
        self.check_source(&hosts, source, members).await
    }
}
