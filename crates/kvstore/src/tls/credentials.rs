//! A certificate with its key, and the CAs that are trusted: checked, and in the form that rustls
//! uses.

use std::cmp::Reverse;
use std::fmt;
use std::sync::{Arc, LazyLock};

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, Error, RootCertStore};
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::explain::certificate_problem;
use super::{CLIENT_PROTOCOL, CertificateInfo, FileError, PemFile};

/// The cryptography of all connections. AES-128 comes first because it is the fastest.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        // rustls prefers aws-lc-rs for its post-quantum key exchange, but that is slow to build.
        #[allow(deprecated)]
        let mut provider = ring::default_provider();
        provider
            .cipher_suites
            .sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// A certificate chain and the private key that matches it.
#[derive(Clone)]
pub struct Identity(Arc<CertifiedKey>);

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Identity").field(&self.info()).finish()
    }
}

impl Identity {
    /// Parses both files and checks that they belong together.
    ///
    /// # Errors
    /// A file is invalid, or the key does not match the first certificate.
    pub fn new(cert: &PemFile, key: &PemFile) -> Result<Identity, FileError> {
        let chain = cert.certificates()?;
        let signer =
            provider().key_provider.load_private_key(key.private_key()?).map_err(|_| {
                key.error(
                "the private key is damaged or of an unsupported type; use RSA with 2048 to 4096 \
                 bits, ECDSA with P-256 or P-384, or Ed25519",
            )
            })?;
        let check = |certificate: &CertificateDer<'static>| {
            CertifiedKey::new(vec![certificate.clone()], Arc::clone(&signer)).keys_match()
        };
        match chain.first().map_or(Err(Error::NoCertificatesPresented), check) {
            Ok(()) => Ok(Identity(Arc::new(CertifiedKey::new(chain, signer)))),
            Err(_) if chain.iter().any(|it| check(it).is_ok()) => Err(cert.error(
                "the certificates are in the wrong order; put the one that matches the key first, \
                 followed by its issuers",
            )),
            Err(Error::InvalidCertificate(error)) => {
                Err(cert.error(format!("the certificate {}", certificate_problem(&error))))
            }
            Err(_) => Err(key
                .error(format!("the private key does not match the certificate in {}", cert.name))),
        }
    }

    /// The certificate, followed by its issuers.
    #[must_use]
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.0.cert
    }

    /// What the certificate says.
    #[must_use]
    pub fn info(&self) -> Option<CertificateInfo> {
        CertificateInfo::parse(self.chain().first()?)
    }

    /// Presents this certificate, as a server or as a client.
    #[must_use]
    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(SingleCertAndKey::from(Arc::clone(&self.0)))
    }
}

/// The CAs that are trusted, and the certificates that they have revoked. A CA without a CRL has
/// revoked nothing, and a CRL stays in force after its next update is due.
#[derive(Clone, Debug)]
pub struct Trust {
    /// Verifies the certificate of a server.
    pub servers: Arc<WebPkiServerVerifier>,
    /// Requires and verifies the certificate of a client.
    pub clients: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    /// Parses a bundle of CA certificates and, optionally, CRLs.
    ///
    /// # Errors
    /// A file is invalid.
    pub fn new(ca: &PemFile, crl: Option<&PemFile>) -> Result<Trust, FileError> {
        let mut roots = RootCertStore::empty();
        let authorities = ca.certificates()?;
        for (certificate, number) in authorities.iter().cloned().zip(1..) {
            let unusable = |_| ca.error(format!("certificate {number} cannot be used as a CA"));
            roots.add(certificate).map_err(unusable)?;
        }
        let mut crls = crl.map(PemFile::revocation_lists).transpose()?.unwrap_or_default();
        if let Some(problem) = crls.iter().find_map(|der| crl_problem(der, &authorities)) {
            return Err(crl.unwrap_or(ca).error(format!("{problem} (CAs: {})", ca.name)));
        }
        // Only the first CRL of an issuer is consulted, so it must be the latest.
        crls.sort_by_cached_key(|der| {
            let crl = parse_x509_crl(der).ok();
            Reverse(crl.map(|(_, crl)| (crl.last_update(), crl.crl_number().cloned())))
        });
        let unsupported = |error| {
            crl.unwrap_or(ca).error(format!(
                "the CRL is not supported ({error}); it must be a complete CRL of version 2, \
                 which `openssl ca -gencrl` writes if `crlnumber` is configured"
            ))
        };
        let roots = Arc::new(roots);
        let servers = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider());
        let servers = servers.with_crls(crls.clone()).allow_unknown_revocation_status().build();
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider());
        // Given the names of the CAs, Go's clients withhold a certificate of another CA, and both
        // sides would report a missing certificate instead of the cause.
        let clients = clients.clear_root_hint_subjects();
        let clients = clients.with_crls(crls).allow_unknown_revocation_status().build();
        Ok(Trust { servers: servers.map_err(unsupported)?, clients: clients.map_err(unsupported)? })
    }
}

/// Why a CRL would make every certificate of a CA fail. A CRL is matched to a CA by name alone, so
/// each CA of that name must have signed it.
fn crl_problem(crl: &[u8], authorities: &[CertificateDer<'_>]) -> Option<String> {
    let (_, crl) = parse_x509_crl(crl).ok()?;
    let authorities = authorities.iter().filter_map(|der| parse_x509_certificate(der).ok());
    let mut named = authorities.filter(|(_, ca)| ca.subject().as_raw() == crl.issuer().as_raw());
    named.find_map(|(_, ca)| {
        let (key, signature) =
            (&ca.public_key().subject_public_key.data, &crl.signature_value.data);
        let mut algorithms = provider().signature_verification_algorithms.all.iter();
        let is_signed = algorithms
            .any(|it| it.verify_signature(key, crl.tbs_cert_list.as_ref(), signature).is_ok());
        (!is_signed).then(|| {
            format!(
                "the CRL of {:?} cannot be used: a CA of that name has not signed it, or has used \
                 an unsupported algorithm; give each CA a name of its own",
                crl.issuer().to_string()
            )
        })
    })
}

/// The configuration of a client of the binary protocol.
///
/// # Errors
/// The provider supports neither TLS 1.2 nor TLS 1.3.
pub fn client_config(trust: &Trust, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_webpki_verifier(Arc::clone(&trust.servers));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![CLIENT_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The host of `host:port`, without the brackets and the zone of an IPv6 address.
#[must_use]
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.split_once('%').map_or(host, |(host, _)| host)
}

/// The name that the certificate of the server at `host:port` must have. `None` if the host is
/// neither a DNS name nor an IP address.
#[must_use]
pub fn server_name(address: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host_of(address).trim_end_matches('.').to_owned()).ok()
}
