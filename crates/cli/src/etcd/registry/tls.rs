//! The TLS settings for the connections to the registry.

use std::path::Path;
use std::sync::Arc;

use kvstore::tls::{Identity, PemFile, Trust, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use tokio_rustls::TlsConnector;

use super::super::settings::Settings;
use super::super::tls::check_pair;
use crate::failure::Failure;

const CA: &str = "discovery-cacert";
const CERT: &str = "discovery-cert";
const KEY: &str = "discovery-key";
const SKIP_VERIFY: &str = "discovery-insecure-skip-tls-verify";

pub(super) fn is_requested(settings: &Settings) -> bool {
    [CA, CERT, KEY, SKIP_VERIFY].iter().any(|flag| settings.is_set(flag))
        || settings.get("discovery-insecure-transport").is_some_and(|it| !it.is_set())
}

pub(super) fn connector(settings: &Settings) -> Result<TlsConnector, Failure> {
    let verifier: Arc<dyn ServerCertVerifier> = if settings.is_set(SKIP_VERIFY) {
        Arc::new(AnyCertificate(provider().signature_verification_algorithms))
    } else {
        let cas =
            settings.text(CA).map_or_else(PemFile::system_cas, |it| PemFile::read(it.as_ref()));
        let trust = cas.and_then(|ca| Trust::new(&ca, None));
        trust.map_err(|error| settings.error(CA, error))?.servers
    };
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|error| settings.error(CA, error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    let mut config = if check_pair(settings, CERT, KEY)? {
        let read = |flag| PemFile::read(Path::new(settings.text(flag).unwrap_or_default()));
        let identity = read(CERT).and_then(|cert| Identity::new(&cert, &read(KEY)?));
        let identity = identity.map_err(|error| settings.error(CERT, error))?;
        builder.with_client_cert_resolver(identity.resolver())
    } else {
        builder.with_no_client_auth()
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config).into())
}

/// Checks only that the server has the key of its certificate.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
