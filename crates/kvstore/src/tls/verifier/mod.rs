//! Verifies the certificate of a server, a client or a peer against a CA file.
//!
//! This module builds chains itself, by the rules of Go, which etcd uses. webpki, the verifier of
//! rustls, refuses certificates that are common in private CAs: version 1, leaves with `CA:TRUE`,
//! critical policies and URI name constraints. Libraries still do the parsing and all cryptography.
//!
//! A certificate in that file is trusted in two ways. It is accepted as a leaf, and it may issue
//! other certificates if it is a CA.
//!
//! - `syntax.rs` refuses malformed certificates.
//! - `search.rs` finds the chains, and `signature.rs` verifies their signatures.
//! - `chain.rs` checks each of them, with `names.rs` and `policies.rs`.
//!
//! The suite `certificates` of `tests/interop` compares the results with those of Go.

pub(super) mod chain;
pub(super) mod names;
mod policies;
mod search;
pub(super) mod signature;
mod syntax;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, ExtendedKeyPurpose,
    OtherError, SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use super::revoked::Revoked;
use chain::{ChainError, Fault, Usage, check_certificate, check_issuers};

/// The certificates of a CA file, and the CRLs.
#[derive(Debug)]
pub(super) struct Verifier {
    /// Each certificate with its subject, so that a handshake parses only those that it needs.
    /// Certificates that are not CAs are tried as issuers too, so that a rejection can name them.
    trusted: Vec<(Vec<u8>, CertificateDer<'static>)>,
    revoked: Revoked,
}

impl Verifier {
    pub(super) fn new<'a>(
        trusted: impl Iterator<Item = X509Certificate<'a>>,
        revoked: Revoked,
    ) -> Verifier {
        let trusted =
            trusted.map(|it| (it.subject().as_raw().to_vec(), it.as_raw().to_vec().into()));
        Verifier { trusted: trusted.collect(), revoked }
    }

    /// Verifies everything except the host and the possession of the key. This is the only place
    /// that decides which certificates may be leaves.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: Usage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = parse(der)?;
        check_certificate(&leaf, usage, seconds(now)).map_err(|fault| leaf_error(fault, now))?;
        let issuers = intermediates.iter().map(|it| parse(it)).collect::<Result<Vec<_>, _>>()?;
        for issuer in &issuers {
            syntax::check(issuer).map_err(|fault| ChainError::in_issuer(issuer, fault))?;
        }
        if self.revoked.contains(&leaf) || issuers.iter().any(|it| self.revoked.contains_issuer(it))
        {
            return Err(CertificateError::Revoked.into());
        }
        if self.trusted.iter().any(|(_, trusted)| trusted == der) {
            return Ok(());
        }
        let named = self.trusted.iter().filter(|(subject, _)| {
            issuers.iter().chain([&leaf]).any(|it| it.issuer().as_raw() == subject)
        });
        let roots = named.map(|(_, der)| parse(der)).collect::<Result<Vec<_>, _>>()?;
        search::find_chain(&leaf, &issuers, &roots, &|chain| {
            check_issuers(chain, usage, seconds(now))?;
            if self.is_revoked(chain) { Err(CertificateError::Revoked.into()) } else { Ok(()) }
        })
    }

    /// The CA file may contain an intermediate that its own issuer has revoked, and a presented
    /// intermediate may look like a root.
    fn is_revoked(&self, chain: &[&X509Certificate<'_>]) -> bool {
        chain.split_last().is_some_and(|(root, issued)| {
            self.revoked.contains_issuer(root) || issued.iter().any(|it| self.revoked.contains(it))
        })
    }
}

/// Implements the methods that both of rustls's traits have. They verify that the other side
/// possesses the key of its certificate. The caller imports the types of rustls that they name.
macro_rules! handshake_signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $crate::tls::verify_tls12_signature(message, certificate, signature)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $crate::tls::verify_tls13_signature(message, certificate, signature)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            $crate::tls::provider().signature_verification_algorithms.supported_schemes()
        }
    };
}
#[cfg(feature = "server")]
pub(crate) use handshake_signature_methods;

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
        names::verify_host(leaf, host)?;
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
    match parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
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
        fault => return ChainError::in_leaf(fault).into(),
    };
    error.into()
}
