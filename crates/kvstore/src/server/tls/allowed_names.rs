//! `allowed_cns` and `allowed_hosts`: restricts which of a CA's certificates are accepted.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use x509_parser::parse_x509_certificate;

use crate::config::AllowedNames;
use crate::tls::{CertificateInfo, handshake_signature_methods, verify_host};

/// Checks that a certificate matches each list that is not empty.
pub(super) fn check(allowed: &AllowedNames, leaf: &CertificateDer<'_>) -> Result<(), Error> {
    let has_common_name = || {
        let name = CertificateInfo::parse(leaf).and_then(|info| info.common_name);
        name.is_some_and(|name| allowed.common_names.contains(&name))
    };
    let has_host = || allowed.hosts.iter().any(|host| is_valid_for(leaf, host));
    let is_allowed = (allowed.common_names.is_empty() || has_common_name())
        && (allowed.hosts.is_empty() || has_host());
    if is_allowed { Ok(()) } else { Err(CertificateError::ApplicationVerificationFailure.into()) }
}

/// Whether a subject alternative name matches `host`. A wildcard such as `*.example.com` is no
/// host name, and matches only itself.
fn is_valid_for(leaf: &CertificateDer<'_>, host: &str) -> bool {
    match ServerName::try_from(host) {
        Ok(name) => verify_host(leaf, &name).is_ok(),
        Err(_) => CertificateInfo::parse(leaf)
            .is_some_and(|info| info.hosts.iter().any(|it| it.eq_ignore_ascii_case(host))),
    }
}

/// Verifies the certificate of a client or peer that has connected, and then its names.
#[derive(Debug)]
pub(super) struct RestrictedVerifier {
    pub(super) chains: Arc<dyn ClientCertVerifier>,
    pub(super) allowed: AllowedNames,
    /// For `crl_any_issuer`: serial numbers that no certificate of a chain may have.
    pub(super) revoked_serials: BTreeSet<Vec<u8>>,
}

impl ClientCertVerifier for RestrictedVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.chains.verify_client_cert(leaf, issuers, now)?;
        let is_listed = |der: &CertificateDer<'_>| {
            parse_x509_certificate(der)
                .is_ok_and(|(_, it)| self.revoked_serials.contains(it.raw_serial()))
        };
        if !self.revoked_serials.is_empty() && issuers.iter().chain([leaf]).any(is_listed) {
            return Err(CertificateError::Revoked.into());
        }
        check(&self.allowed, leaf).map(|()| verified)
    }

    handshake_signature_methods!();
}
