//! A certificate with its key, and the CAs that are trusted: checked, and in the form that rustls
//! uses.

use std::fmt;
use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CipherSuite, ClientConfig, Error};
use webpki::OwnedCertRevocationList;
use x509_parser::certificate::X509Certificate;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::ecdsa::EXTENDED_RING;
use super::revoked::Revoked;
use super::verifier::Verifier;
use super::verifier::chain::{check_authority, check_critical, check_key};
use super::{CLIENT_PROTOCOL, CertificateInfo, FileError, PemFile};
use crate::clock::unix_now;
use crate::config::host_of;

/// The cryptography of all connections. AES-128 comes first because it is the fastest.
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let mut provider = EXTENDED_RING.clone();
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
        let Ok(signer) = provider().key_provider.load_private_key(key.private_key()?) else {
            return Err(match parse_all(&chain).next().and_then(|it| check_key(&it).err()) {
                Some(fault) => cert.error(format!("the certificate {fault}")),
                None => key.error(
                    "the private key is damaged or of an unsupported type; use RSA with 2048 to \
                     4096 bits, ECDSA with P-256, P-384 or P-521, or Ed25519",
                ),
            });
        };
        if let Some(fault) = parse_all(&chain).next().and_then(|it| check_critical(&it).err()) {
            return Err(cert.error(format!("the certificate {fault}")));
        }
        let position = parse_all(&chain)
            .position(|it| Some(it.public_key().raw) == signer.public_key().as_deref());
        match position {
            Some(0) => Ok(Identity(Arc::new(CertifiedKey::new(chain, signer)))),
            Some(_) => Err(cert.error(
                "the certificates are in the wrong order; put the one that matches the key first, \
                 followed by its issuers",
            )),
            None => Err(key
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

/// The certificates that are trusted, and those that have been revoked. A CA without a CRL has
/// revoked nothing, and a CRL stays in force after its next update is due.
#[derive(Clone, Debug)]
pub struct Trust {
    /// Verifies the certificate of a server.
    pub servers: Arc<dyn ServerCertVerifier>,
    /// Requires and verifies the certificate of a client.
    pub clients: Arc<dyn ClientCertVerifier>,
}

impl Trust {
    /// Parses a bundle of trusted certificates and, optionally, CRLs. The bundle may contain
    /// certificates that have expired or are not CAs, because each handshake checks that.
    ///
    /// # Errors
    /// A file is invalid.
    pub fn new(ca: &PemFile, crl: Option<&PemFile>) -> Result<Trust, FileError> {
        Trust::with_revoked(ca, crl, Revoked::default())
    }

    /// Like [`new`](Self::new), and also rejects the certificates in `revoked`.
    pub(crate) fn with_revoked(
        ca: &PemFile,
        crl: Option<&PemFile>,
        mut revoked: Revoked,
    ) -> Result<Trust, FileError> {
        let trusted = ca.certificates()?;
        let crls = crl.map(PemFile::revocation_lists).transpose()?.unwrap_or_default();
        if let Some(problem) = crls.iter().find_map(|der| crl_problem(der, &trusted)) {
            return Err(crl.unwrap_or(ca).error(format!("{problem} (CAs: {})", ca.name)));
        }
        let unsupported = |error| {
            crl.unwrap_or(ca).error(format!(
                "the CRL is not supported ({error}); it must be a complete CRL of version 2, \
                 which `openssl ca -gencrl` writes if `crlnumber` is configured"
            ))
        };
        // In a delta CRL or an indirect one, an entry does not mean what `Revoked` assumes.
        for der in &crls {
            OwnedCertRevocationList::from_der(der).map_err(unsupported)?;
        }
        crl.into_iter().try_for_each(|crl| revoked.add_lists(crl, &[]))?;
        revoke_descendants(&mut revoked, &trusted);
        let verifier = Arc::new(Verifier::new(parse_all(&trusted), revoked));
        Ok(Trust { servers: Arc::clone(&verifier) as _, clients: verifier })
    }
}

/// Revokes the certificates of a bundle that descend from a revoked CA in it. A chain ends at its
/// first trusted certificate, so verification would never reach that CA.
fn revoke_descendants(revoked: &mut Revoked, bundle: &[CertificateDer<'_>]) {
    let cas: Vec<_> = authorities(bundle).collect();
    let has_lost_issuer = |revoked: &Revoked, it: &X509Certificate<'_>| {
        let named = || cas.iter().filter(|ca| ca.subject().as_raw() == it.issuer().as_raw());
        // The bundle may also contain a renewal of the revoked CA.
        let is_renewal = |ca: &X509Certificate<'_>| {
            !revoked.contains_issuer(ca)
                && ca.validity().is_valid()
                && has_signed(ca, it.tbs_certificate.as_ref(), &it.signature_value.data)
        };
        named().any(|ca| revoked.contains_issuer(ca)) && !named().any(is_renewal)
    };
    let mut rest: Vec<_> = parse_all(bundle).collect();
    while let Some(index) = rest.iter().position(|it| has_lost_issuer(revoked, it)) {
        let certificate = rest.swap_remove(index);
        revoked.insert(certificate.issuer().as_raw(), certificate.raw_serial());
    }
}

/// Why a CRL could revoke certificates of the wrong CA. A CRL is matched to a CA by name alone, so
/// each CA of that name must have signed it, unless that CA has expired.
pub(super) fn crl_problem(crl: &[u8], trusted: &[CertificateDer<'_>]) -> Option<String> {
    let ((_, crl), now) = (parse_x509_crl(crl).ok()?, unix_now());
    let current = authorities(trusted).filter(|ca| ca.validity().not_after.timestamp() >= now);
    let mut named = current.filter(|ca| ca.subject().as_raw() == crl.issuer().as_raw());
    named.find_map(|ca| {
        let is_signed = has_signed(&ca, crl.tbs_cert_list.as_ref(), &crl.signature_value.data);
        (!is_signed).then(|| {
            format!(
                "the CRL of {:?} cannot be used: a CA of that name has not signed it, or has used \
                 an unsupported algorithm; give each CA a name of its own",
                crl.issuer().to_string()
            )
        })
    })
}

/// When a bundle stops verifying `chain`, in seconds since the Unix epoch. If it has no issuer of
/// that chain, the result is the expiry of its last CA, or without CAs, of its last certificate.
#[must_use]
pub fn bundle_expiry(bundle: &[CertificateDer<'_>], chain: &[CertificateDer<'_>]) -> Option<i64> {
    let end = |it: X509Certificate<'_>| it.validity().not_after.timestamp();
    let is_issuer = |ca: &X509Certificate<'_>| {
        parse_all(chain).any(|it| {
            it.issuer().as_raw() == ca.subject().as_raw()
                && has_signed(ca, it.tbs_certificate.as_ref(), &it.signature_value.data)
        })
    };
    let last_issuer = authorities(bundle).filter(is_issuer).map(end).max();
    let last_ca = last_issuer.or_else(|| authorities(bundle).map(end).max());
    last_ca.or_else(|| parse_all(bundle).map(end).max())
}

/// The subject and the fault of a CA, if no certificate of a bundle can issue those of clients.
/// `None` also if the bundle evidently lists the clients themselves. Expiry is reported separately.
#[cfg(feature = "server")]
pub(crate) fn client_bundle_problem(
    bundle: &[CertificateDer<'_>],
) -> Option<(String, super::Fault)> {
    use super::verifier::chain::{Usage, check_certificate};
    let mut problem = None;
    for it in parse_all(bundle) {
        let start = it.validity().not_before.timestamp();
        let fault = check_authority(&it).and(check_certificate(&it, Usage::Client, start)).err()?;
        let is_leaf = !it.is_ca() && matches!(it.extended_key_usage(), Ok(Some(_)));
        if !is_leaf {
            problem.get_or_insert_with(|| (it.subject().to_string(), fault));
        }
    }
    problem
}

fn parse_all<'a>(list: &'a [CertificateDer<'_>]) -> impl Iterator<Item = X509Certificate<'a>> {
    list.iter().filter_map(|der| Some(parse_x509_certificate(der).ok()?.1))
}

/// The certificates of a bundle that may sign others.
fn authorities<'a>(bundle: &'a [CertificateDer<'_>]) -> impl Iterator<Item = X509Certificate<'a>> {
    parse_all(bundle).filter(|certificate| check_authority(certificate).is_ok())
}

fn has_signed(ca: &X509Certificate<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = &ca.public_key().subject_public_key.data;
    let mut algorithms = provider().signature_verification_algorithms.all.iter();
    algorithms.any(|it| it.verify_signature(key, message, signature).is_ok())
}

/// The configuration of a client of the binary protocol.
///
/// # Errors
/// The provider supports neither TLS 1.2 nor TLS 1.3.
pub fn client_config(trust: &Trust, identity: Option<&Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::clone(&trust.servers));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![CLIENT_PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// The name that the certificate of the server at `host:port` must have. `None` if the host is
/// neither a DNS name nor an IP address.
#[must_use]
pub fn server_name(address: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host_of(address).trim_end_matches('.').to_owned()).ok()
}
