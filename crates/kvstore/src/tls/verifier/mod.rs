//! Verifies the certificate of a server, a client or a peer against a CA file.
//!
//! A certificate in that file is trusted in two ways. It is accepted as a leaf, and it may issue
//! other certificates if it is a CA. webpki finds the chains and checks their signatures, name
//! constraints and CRLs. `chain.rs` then checks each chain, including its trusted certificate.

pub(super) mod chain;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use std::{iter, ptr};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertRevocationListError, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    ExtendedKeyPurpose, OtherError, SignatureScheme,
};
use webpki::{
    CertRevocationList, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter,
    RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use super::revoked::Revoked;
use chain::{ChainError, Fault, Position, Usage, check_certificate, check_issuers};

/// The certificates of a CA file, and the CRLs.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trusted: Vec<CertificateDer<'static>>,
    /// What webpki keeps of each certificate in `trusted`, in the same order. Those that are not
    /// CAs are included, so that a rejection can name them.
    pub(super) anchors: Vec<TrustAnchor<'static>>,
    pub(super) crls: Vec<CertRevocationList<'static>>,
    /// webpki consults only one list for each issuer, and none for a trusted certificate.
    pub(super) revoked: Revoked,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Verifies everything except the host and the possession of the key. This is the only place
    /// that decides which certificates may be leaves.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (end_entity, leaf) = (EndEntityCert::try_from(der).map_err(convert)?, parse(der)?);
        check_certificate(&leaf, usage, seconds(now)).map_err(|fault| leaf_error(fault, now))?;
        let is_revoked =
            |der: &CertificateDer<'_>| parse(der).is_ok_and(|it| self.revoked.contains_issuer(&it));
        if self.revoked.contains(&leaf) || intermediates.iter().any(is_revoked) {
            return Err(CertificateError::Revoked.into());
        }
        if self.trusted.contains(der) {
            return Ok(());
        }
        self.find_chain(&end_entity, intermediates, usage, now)
    }

    /// Tries the chains to all trusted certificates, so an expired CA does not hide its renewal.
    fn find_chain(
        &self,
        leaf: &EndEntityCert<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        // The callback can return only errors of webpki, so the cause is kept here.
        let rejection = RefCell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            self.check_path(path, usage, now).map_err(|error| {
                rejection.borrow_mut().get_or_insert(error);
                webpki::Error::UnknownIssuer
            })
        };
        let crls: Vec<_> = self.crls.iter().collect();
        let revocation = RevocationOptionsBuilder::new(&crls).ok();
        let outcome = leaf.verify_for_usage(
            self.algorithms.all,
            &self.anchors,
            intermediates,
            now,
            AnyUsage,
            revocation.map(|it| it.with_status_policy(UnknownStatusPolicy::Allow).build()),
            Some(&check_path),
        );
        match outcome {
            Ok(_) => Ok(()),
            Err(webpki::Error::CertRevoked) => Err(CertificateError::Revoked.into()),
            Err(error) => Err(rejection.take().unwrap_or_else(|| convert_for_chain(error))),
        }
    }

    fn check_path(
        &self,
        path: &VerifiedPath<'_>,
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        // Anchors are compared by address, because a CA and its renewal have equal ones.
        let mut roots = self.anchors.iter().zip(&self.trusted);
        let root = roots.find(|(anchor, _)| ptr::eq(*anchor, path.anchor()));
        let (_, root) = root.ok_or(CertificateError::UnknownIssuer)?;
        let intermediates = path.intermediate_certificates().map(|it| it.der());
        let issued: Vec<_> = iter::once(path.end_entity().der()).chain(intermediates).collect();
        let chain = issued.iter().chain([root]).map(|der| parse(der));
        let chain = chain.collect::<Result<Vec<_>, _>>()?;
        check_issuers(&chain, usage, seconds(now))?;
        // The CA file may contain an intermediate that its own issuer has revoked.
        if chain.last().is_some_and(|root| self.revoked.contains_issuer(root)) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(())
    }
}

/// Leaves the extended key usage to `chain.rs`, which applies one rule to leaves and all issuers.
struct AnyUsage;

impl ExtendedKeyUsageValidator for AnyUsage {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        Ok(())
    }
}

/// Implements the methods that both of rustls's traits have. They verify that the other side
/// possesses the key of its certificate.
macro_rules! handshake_signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signature, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates, Usage::Server, now)?;
        // The host must be checked last, because a server may ignore that error for a peer.
        verify_server_name(&ParsedCertificate::try_from(leaf)?, host)?;
        Ok(ServerCertVerified::assertion())
    }

    handshake_signature_methods!();
}

impl ClientCertVerifier for Verifier {
    /// Given the names of the CAs, Go's clients withhold a certificate of another CA, and both
    /// sides would report a missing certificate instead of the cause.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates, Usage::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    handshake_signature_methods!();
}

/// When a chain is rejected only because a certificate is not valid yet, the time at which it will
/// be, in seconds since the Unix epoch.
#[must_use]
pub fn valid_from(error: &Error) -> Option<i64> {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. }) => {
            Some(seconds(*not_before))
        }
        Error::InvalidCertificate(CertificateError::Other(other)) => {
            match other.0.downcast_ref::<ChainError>()?.fault {
                Fault::NotValidYet { not_before } => Some(not_before),
                _ => None,
            }
        }
        _ => None,
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    parse_x509_certificate(der).map(|(_, it)| it).map_err(|_| CertificateError::BadEncoding)
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

impl From<ChainError> for Error {
    fn from(error: ChainError) -> Error {
        CertificateError::Other(OtherError(Arc::new(error))).into()
    }
}

/// Uses the error of rustls if there is one, because it selects the alert for the other side.
fn leaf_error(fault: Fault, time: UnixTime) -> Error {
    let at = |it| UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(it).unwrap_or(0)));
    let error = match fault {
        Fault::Expired { not_after } => {
            CertificateError::ExpiredContext { time, not_after: at(not_after) }
        }
        Fault::NotValidYet { not_before } => {
            CertificateError::NotValidYetContext { time, not_before: at(not_before) }
        }
        Fault::Usage(usage) => {
            let required = match usage {
                Usage::Server => ExtendedKeyPurpose::ServerAuth,
                Usage::Client => ExtendedKeyPurpose::ClientAuth,
            };
            CertificateError::InvalidPurposeContext { required, presented: Vec::new() }
        }
        fault => return ChainError { position: Position::Leaf, fault }.into(),
    };
    error.into()
}

/// Converts an error of the search for a chain. The leaf has been checked before that search, so
/// these faults are those of an intermediate.
fn convert_for_chain(error: webpki::Error) -> Error {
    let fault = match error {
        webpki::Error::CertExpired { not_after, .. } => {
            Fault::Expired { not_after: seconds(not_after) }
        }
        webpki::Error::CertNotValidYet { not_before, .. } => {
            Fault::NotValidYet { not_before: seconds(not_before) }
        }
        webpki::Error::EndEntityUsedAsCa => Fault::NotCa,
        webpki::Error::PathLenConstraintViolated => Fault::PathLength,
        webpki::Error::UnsupportedCriticalExtension => Fault::CriticalExtension,
        error => return convert(error),
    };
    ChainError { position: Position::SomeIntermediate, fault }.into()
}

/// Converts an error of webpki. rustls does not export its own conversion.
fn convert(error: webpki::Error) -> Error {
    use webpki::Error as Pki;
    let in_leaf = |fault| ChainError { position: Position::Leaf, fault }.into();
    match error {
        Pki::BadDer | Pki::BadDerTime | Pki::TrailingData(_) => {
            CertificateError::BadEncoding.into()
        }
        Pki::UnknownIssuer => CertificateError::UnknownIssuer.into(),
        Pki::InvalidSignatureForPublicKey => CertificateError::BadSignature.into(),
        Pki::NameConstraintViolation => in_leaf(Fault::NameConstraints),
        Pki::UnsupportedCriticalExtension => in_leaf(Fault::CriticalExtension),
        Pki::UnsupportedSignatureAlgorithmContext(it) => {
            Error::from(CertificateError::UnsupportedSignatureAlgorithmContext {
                signature_algorithm_id: it.signature_algorithm_id,
                supported_algorithms: it.supported_algorithms,
            })
        }
        Pki::UnsupportedSignatureAlgorithmForPublicKeyContext(it) => {
            Error::from(CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext {
                signature_algorithm_id: it.signature_algorithm_id,
                public_key_algorithm_id: it.public_key_algorithm_id,
            })
        }
        Pki::IssuerNotCrlSigner => CertRevocationListError::IssuerInvalidForCrl.into(),
        Pki::InvalidCrlSignatureForPublicKey
        | Pki::UnsupportedCrlSignatureAlgorithmContext(_)
        | Pki::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_) => {
            CertRevocationListError::BadSignature.into()
        }
        error => CertificateError::Other(OtherError(Arc::new(error))).into(),
    }
}
