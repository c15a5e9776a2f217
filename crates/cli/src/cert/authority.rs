//! A certificate authority: a new one, or an existing one from any tool.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::HEXLOWER;
use kvstore::clock;
use kvstore::tls::PemFile;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData, SignatureAlgorithm,
};
use rustls::SignatureScheme;
use rustls::sign::Signer;
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use super::subject::Subject;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::utc_minute;

/// Certificates are valid from this long before their creation, because clocks differ.
const CLOCK_SKEW: Duration = Duration::from_hours(1);

/// A certificate and its private key, in PEM format.
pub(super) struct Issued {
    pub(super) certificate: String,
    pub(super) key: String,
    pub(super) expires: SystemTime,
}

/// A CA that can sign.
pub(super) struct Authority {
    issuer: Issuer<'static, CaKey>,
    /// The encoded subject, which an issued certificate must repeat exactly as its issuer.
    subject: Vec<u8>,
    /// The CA's own certificate if it is an intermediate, since verifiers may know only the root.
    chain: String,
    expires: SystemTime,
}

impl Authority {
    /// Creates a self-signed CA. Its subject contains a part of its key identifier, so that
    /// verifiers can tell the CAs of a bundle apart by name.
    pub(super) fn create(validity: Duration) -> Result<(Authority, Issued), Failure> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::default();
        let id = HEXLOWER.encode(&params.key_identifier(&key));
        let expires = clock::now() + validity;
        describe(&mut params, &format!("kvctl CA {id:.16}"), expires);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let (certificate, key) = (params.self_signed(&key)?.pem(), key.serialize_pem());
        let file = |text: &str| PemFile::from_bytes("the new CA", text);
        let authority = Authority::parse(&file(&certificate), &file(&key))
            .map_err(|why| Failure::new(Exit::Unexpected, format!("cannot create a CA: {why}")))?;
        Ok((authority, Issued { certificate, key, expires }))
    }

    /// Reads a CA from a certificate or a bundle, and a key in PKCS#1, SEC1 or PKCS#8 format.
    pub(super) fn load(certificate: &Path, key: &Path) -> Result<Authority, Failure> {
        let read = |path| PemFile::read(path).map_err(|error| Failure::usage(error.to_string()));
        Authority::parse(&read(certificate)?, &read(key)?).map_err(|why| {
            let (certificate, key) = (certificate.display(), key.display());
            Failure::usage(format!("cannot sign with {certificate} and {key}: {why}"))
        })
    }

    fn parse(bundle: &PemFile, key: &PemFile) -> Result<Authority, String> {
        let key = key.private_key().map_err(|error| error.to_string())?;
        let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| {
            "the key type is not supported; use RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, \
             or Ed25519"
        })?;
        let bundle = bundle.certificates().map_err(|error| error.to_string())?;
        let public_key = key.public_key().ok_or("the key has no public part")?;
        let (der, certificate) = bundle
            .iter()
            .filter_map(|der| Some((der, parse_x509_certificate(der).ok()?.1)))
            .filter(|(_, certificate)| certificate.public_key().raw == &*public_key)
            .max_by_key(|(_, certificate)| certificate.validity().not_after)
            .ok_or("the key does not belong to any certificate in the file")?;
        let expires = check_ca(&certificate)?;
        let (signer, algorithm) = signature_algorithms()
            .into_iter()
            .find_map(|(scheme, algorithm)| Some((key.choose_scheme(&[scheme])?, algorithm)))
            .ok_or("the key supports no known signature algorithm")?;
        let public_key = certificate.public_key().subject_public_key.data.to_vec();
        let issuer = Issuer::from_ca_cert_der(der, CaKey { signer, algorithm, public_key })
            .map_err(|_| UNSUPPORTED_SUBJECT)?;
        let subject = certificate.subject().as_raw().to_vec();
        let is_root = certificate.issuer().as_raw() == subject;
        let chain = if is_root { String::new() } else { pem(der) };
        Ok(Authority { issuer, subject, chain, expires })
    }

    /// Issues a certificate with a new key. It expires no later than the CA.
    pub(super) fn issue(&self, subject: &Subject, validity: Duration) -> Result<Issued, Failure> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let expires = self.expires.min(clock::now() + validity);
        let mut params = CertificateParams::new(subject.hosts.clone())?;
        describe(&mut params, &subject.common_name, expires);
        // Strict verifiers require both key identifiers. rcgen writes the subject's only together
        // with the basic constraints.
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if subject.is_server() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        let certificate = params.signed_by(&key, &self.issuer)?;
        let parsed = parse_x509_certificate(certificate.der());
        if !parsed.is_ok_and(|(_, parsed)| parsed.issuer().as_raw() == self.subject) {
            return Err(Failure::usage(format!("cannot sign with this CA: {UNSUPPORTED_SUBJECT}")));
        }
        let certificate = certificate.pem() + &self.chain;
        Ok(Issued { certificate, key: key.serialize_pem(), expires })
    }
}

const UNSUPPORTED_SUBJECT: &str = "the CA's subject has a repeated or multi-valued attribute, \
    which is not supported; issue the certificate with the tool that created the CA";

/// Checks that a certificate may sign others now, and returns when it expires.
fn check_ca(certificate: &X509Certificate<'_>) -> Result<SystemTime, String> {
    let may_sign = certificate.key_usage().ok().flatten().is_none_or(|it| it.value.key_cert_sign());
    if !certificate.is_ca() || !may_sign {
        return Err("the certificate is not a CA: it needs CA:TRUE and keyCertSign".to_owned());
    }
    // rcgen panics on an empty part of a name.
    if certificate.subject().iter().any(|part| part.iter().next().is_none()) {
        return Err("the CA's subject is malformed".to_owned());
    }
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0);
    let expires = UNIX_EPOCH + Duration::from_secs(seconds);
    match expires > clock::now() {
        true => Ok(expires),
        false => Err(format!("the CA expired at {} UTC", utc_minute(expires))),
    }
}

/// Sets the subject and the validity period.
fn describe(params: &mut CertificateParams, common_name: &str, expires: SystemTime) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = (clock::now() - CLOCK_SKEW).into();
    params.not_after = expires.into();
}

fn pem(certificate: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", certificate), config)
}

fn signature_algorithms() -> [(SignatureScheme, &'static SignatureAlgorithm); 4] {
    [
        (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
        (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
        (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
        (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
    ]
}

/// The key of a CA. rustls signs with it, because rcgen reads only PKCS#8, and kubeadm and cfssl
/// write PKCS#1 and SEC1.
struct CaKey {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public_key: Vec<u8>,
}

impl PublicKeyData for CaKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for CaKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

impl From<rcgen::Error> for Failure {
    fn from(error: rcgen::Error) -> Failure {
        Failure::new(Exit::Unexpected, format!("cannot create the certificate: {error}"))
    }
}
