//! Whether a certificate names a server: by its host, or by one of `[tls.peer] names`.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use raft::node::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use super::allowed_names;
use crate::config::AllowedNames;
use crate::tls::{CertificateInfo, handshake_signature_methods, server_name, verify_host};

/// Accepts any certificate of a peer that connects. `PeerVerifier` does not know this name, so a
/// peer that is dialed must still have a certificate for its host.
const ANY_NAME: &str = "*";

/// `[tls.peer] names`.
#[derive(Clone, Debug)]
pub(crate) struct PeerNames(Arc<[String]>);

impl PeerNames {
    pub(crate) fn new(names: &[String]) -> PeerNames {
        PeerNames(names.into())
    }
}

/// The certificate of another server.
#[derive(Debug)]
pub(crate) struct PeerCertificate {
    der: CertificateDer<'static>,
    info: CertificateInfo,
    configured: PeerNames,
}

impl PeerCertificate {
    pub(crate) fn new(der: &CertificateDer<'_>, names: &PeerNames) -> Option<PeerCertificate> {
        let info = CertificateInfo::parse(der)?;
        Some(PeerCertificate { der: der.clone().into_owned(), info, configured: names.clone() })
    }

    /// The host names and IP addresses among its subject alternative names.
    pub(crate) fn hosts(&self) -> &[String] {
        &self.info.hosts
    }

    /// Whether it was issued to a server. A client may run on the host of a member.
    pub(crate) fn is_for_servers(&self) -> bool {
        self.info.allows_server_auth
    }

    /// Whether it names the server `id` at `address`, by its host or by a configured name.
    pub(crate) fn names(&self, id: NodeId, address: &str) -> bool {
        self.configured.0.iter().any(|name| name == ANY_NAME)
            || self.has_configured_name(id)
            || self.names_host_of(address)
    }

    /// Whether a subject alternative name matches the host of `host:port`.
    pub(super) fn names_host_of(&self, address: &str) -> bool {
        server_name(address).is_some_and(|host| verify_host(&self.der, &host).is_ok())
    }

    /// Whether it has a name that is configured for the server with this ID.
    pub(super) fn has_configured_name(&self, id: NodeId) -> bool {
        self.configured.0.iter().any(|name| self.has_name(&name.replace("{id}", id.as_str())))
    }

    /// Whether it has a name that is configured for a server with any ID.
    fn has_any_configured_name(&self) -> bool {
        self.configured.0.iter().any(|pattern| {
            let Some((prefix, _)) = pattern.split_once("{id}") else {
                return self.has_name(pattern);
            };
            // The ID follows the prefix, and has an unknown length.
            let rests = self.all_names().filter_map(|name| name.get(prefix.len()..));
            let ids = rests.flat_map(|rest| (1..=rest.len()).filter_map(|end| rest.get(..end)));
            ids.take(4096).any(|id| self.has_name(&pattern.replace("{id}", id)))
        })
    }

    fn has_name(&self, name: &str) -> bool {
        // The wildcard concerns only the peers that connect, and is not a name.
        name != ANY_NAME
            && (self.info.common_name.as_deref() == Some(name)
                || self.info.hosts.iter().any(|host| host.eq_ignore_ascii_case(name)))
    }

    fn all_names(&self) -> impl Iterator<Item = &String> {
        self.info.hosts.iter().chain(&self.info.common_name)
    }

    /// Its first names, for a message.
    pub(crate) fn describe(&self) -> String {
        let hosts = self.info.hosts.iter().take(4).map(|host| host.escape_debug().to_string());
        let common_name = self.info.common_name.iter().map(|name| format!("CN {name:?}"));
        let names: Vec<String> = hosts.chain(common_name).collect();
        if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
    }
}

/// Verifies a dialed peer as any client would, but accepts a configured name instead of the host.
/// The handshake does not know the peer's ID, so the dial then checks that the name is for that ID.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    /// Without CAs, any certificate is accepted.
    pub(super) chains: Option<Arc<dyn ServerCertVerifier>>,
    pub(super) names: PeerNames,
    pub(super) allowed: AllowedNames,
}

impl PeerVerifier {
    /// Verifies everything except the host.
    pub(super) fn verify_for_any_host(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        time: UnixTime,
    ) -> Result<(), Error> {
        let host = ServerName::from(IpAddr::from(Ipv4Addr::UNSPECIFIED));
        self.verify(leaf, issuers, (&host, time), || true)
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        (host, now): (&ServerName<'_>, UnixTime),
        may_lack_host: impl Fn() -> bool,
    ) -> Result<(), Error> {
        let Some(chains) = &self.chains else { return Ok(()) };
        match chains.verify_server_cert(leaf, issuers, host, &[], now) {
            Ok(_) => {}
            // The name is checked last, so the chain is valid and not revoked.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if may_lack_host() => {}
            Err(error) => return Err(error),
        }
        allowed_names::check(&self.allowed, leaf)
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let has_configured_name = || {
            PeerCertificate::new(leaf, &self.names).is_some_and(|it| it.has_any_configured_name())
        };
        self.verify(leaf, issuers, (host, now), has_configured_name)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signature_methods!();
}
