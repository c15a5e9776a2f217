//! Verifies the signatures of certificates and of handshakes. webpki receives only the public key,
//! because it cannot parse every certificate that etcd accepts.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};
use webpki::RawPublicKeyEntity;
use x509_parser::certificate::X509Certificate;

use super::chain::{ChainError, Fault, check_key};
use super::{parse, syntax};
use crate::tls::provider;

/// Checks that the key of `issuer` has signed `certificate`, with the algorithm that it declares.
pub(super) fn check_issued_by(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), Error> {
    check_key(issuer).map_err(|fault| ChainError::in_issuer(issuer, fault))?;
    let declared = syntax::signature_algorithm(certificate);
    let all = provider().signature_verification_algorithms.all.iter().copied();
    let algorithms: Vec<_> = all.filter(|it| Some(&*it.signature_alg_id()) == declared).collect();
    if algorithms.is_empty() {
        return Err(ChainError::in_issuer(issuer, Fault::SignatureAlgorithm).into());
    }
    let signature = &certificate.signature_value.data;
    verify(issuer, &algorithms, certificate.tbs_certificate.as_ref(), signature)
}

/// Checks that the other side of a TLS 1.2 handshake has the key of its certificate.
pub(crate) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let mut schemes = provider().signature_verification_algorithms.mapping.iter();
    let (_, algorithms) = schemes
        .find(|(scheme, _)| *scheme == signed.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    verify(&parse(certificate)?, algorithms, message, signed.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

/// Checks that the other side of a TLS 1.3 handshake has the key of its certificate.
pub(crate) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = parse(certificate)?.subject_pki.raw.into();
    let algorithms = provider().signature_verification_algorithms;
    verify_tls13_signature_with_raw_key(message, &key, signed, &algorithms)
}

/// webpki refuses an algorithm that is for another type of key, so at most one is computed.
fn verify(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> Result<(), Error> {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
    let is_valid =
        algorithms.iter().any(|it| key.verify_signature(*it, message, signature).is_ok());
    if is_valid { Ok(()) } else { Err(CertificateError::BadSignature.into()) }
}
