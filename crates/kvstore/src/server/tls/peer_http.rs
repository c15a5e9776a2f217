//! Decides whether a TLS client may make HTTP requests at `addr`, by the rules of etcd's peer port.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use tokio::net::lookup_host;
use tokio::time::timeout;

use super::credentials::Purpose;
use super::handshake::HANDSHAKE_TIMEOUT;
use super::state::ServerTls;
use crate::tls::{CertificateInfo, Remote, explain_tls};

impl ServerTls {
    /// Checks the certificates of a client, or returns why it is refused. A client that offers no
    /// ALPN protocol has met only the clients' settings in its handshake. With
    /// `checks_source`, the certificate must also name the address `source`.
    pub(in crate::server) async fn check_peer_http(
        &self,
        chain: Vec<CertificateDer<'static>>,
        source: IpAddr,
        checks_source: bool,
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
        let verified = self.lanes.of(Purpose::PeerHttp).run(source, verify).await;
        let verified = verified.map_err(|error| error.to_string())?;
        let certificate = verified.map_err(|error| explain_tls(&error, Remote::Client))?;
        let hosts = certificate.ok_or("the certificate of an HTTP client is malformed")?.hosts;
        if !checks_source {
            return Ok(());
        }
        match timeout(HANDSHAKE_TIMEOUT, allows_source(&hosts, source.to_canonical())).await {
            Ok(true) => Ok(()),
            _ => {
                Err(format!("the certificate of an HTTP client does not name its address {source}"))
            }
        }
    }
}

/// A certificate that names hosts is valid only from one of them. Wildcards never match, because
/// they would need a reverse lookup.
async fn allows_source(hosts: &[String], source: IpAddr) -> bool {
    if hosts.is_empty() || hosts.iter().any(|host| host.parse() == Ok(source)) {
        return true;
    }
    for host in hosts.iter().filter(|host| !host.starts_with('*')) {
        let addresses = lookup_host((host.as_str(), 0)).await;
        if addresses.is_ok_and(|mut addresses| addresses.any(|it| it.ip() == source)) {
            return true;
        }
    }
    false
}
