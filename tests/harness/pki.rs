//! Certificates that `kvctl cert` does not issue: invalid ones, and those of other tools.

use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};

/// The type and the encoding of a private key.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "each name is an algorithm and an encoding")]
pub enum KeyFormat {
    RsaPkcs1,
    RsaPkcs8,
    P256Sec1,
    P256Pkcs8,
    P384Pkcs8,
    Ed25519Pkcs8,
}

impl KeyFormat {
    /// A key, and its file.
    fn generate(self) -> (KeyPair, String) {
        let key = match self {
            Self::RsaPkcs1 | Self::RsaPkcs8 => KeyPair::from_pem(include_str!("rsa-test-key.pem")),
            Self::P256Sec1 | Self::P256Pkcs8 => {
                KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            }
            Self::P384Pkcs8 => KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384),
            Self::Ed25519Pkcs8 => KeyPair::generate_for(&rcgen::PKCS_ED25519),
        };
        let key = key.unwrap();
        let pkcs8 = key.serialized_der();
        let file = match self {
            // PKCS#8 is a header followed by the PKCS#1 structure.
            Self::RsaPkcs1 => pem("RSA PRIVATE KEY", &pkcs8[26..]),
            // RFC 5915: the version, the secret, the curve and the public key. As openssl does, the
            // file begins with a block that names the curve.
            Self::P256Sec1 => {
                let (curve, secret) = (b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07", &pkcs8[36..68]);
                let head: &[u8] = b"\x30\x77\x02\x01\x01\x04\x20";
                let public = key.public_key_raw();
                let sec1 = [head, secret, b"\xa0\x0a", curve, b"\xa1\x44\x03\x42\x00", public];
                pem("EC PARAMETERS", curve) + &pem("EC PRIVATE KEY", &sec1.concat())
            }
            _ => key.serialize_pem(),
        };
        (key, file)
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// A certificate with its issuers, and its key, in PEM.
#[derive(Clone)]
pub struct Pair {
    /// The certificate, followed by its issuers.
    pub cert: String,
    /// The private key.
    pub key: String,
}

/// The contents of a client's certificate.
pub fn client(common_name: &str) -> CertificateParams {
    let mut params = named(common_name, &[]);
    params.extended_key_usages = vec![ClientAuth];
    params
}

/// The contents of a server's certificate.
pub fn server(host: &str) -> CertificateParams {
    let mut params = named("a server", &[host.to_owned()]);
    params.extended_key_usages = vec![ServerAuth, ClientAuth];
    params
}

/// The same contents with a validity that has ended.
pub fn expired(mut params: CertificateParams) -> CertificateParams {
    params.not_after = date_time_ymd(2020, 1, 1);
    params
}

/// The same contents, with `CA:FALSE`.
pub fn not_a_ca(mut params: CertificateParams) -> CertificateParams {
    params.is_ca = IsCa::ExplicitNoCa;
    params
}

/// The same contents, not valid for a server.
pub fn for_clients_only(mut params: CertificateParams) -> CertificateParams {
    params.extended_key_usages = vec![ClientAuth];
    params
}

fn named(common_name: &str, hosts: &[String]) -> CertificateParams {
    static SERIAL: AtomicU64 = AtomicU64::new(1);
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.serial_number = Some(SERIAL.fetch_add(1, Ordering::Relaxed).into());
    params
}

/// The contents of a CA's certificate.
pub fn authority(name: &str) -> CertificateParams {
    let mut params = named(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// A certificate authority.
pub struct Ca {
    /// The certificate of the root.
    pub root: String,
    /// The certificates between those that it issues and the root.
    chain: String,
    issuer: Issuer<'static, KeyPair>,
    revoked: Vec<RevokedCertParams>,
}

impl Ca {
    /// A root CA with a P-256 key.
    pub fn new(name: &str) -> Ca {
        Ca::with_key(name, KeyFormat::P256Pkcs8)
    }

    /// A root CA with a key of this type.
    pub fn with_key(name: &str, format: KeyFormat) -> Ca {
        let (params, key) = (authority(name), format.generate().0);
        let root = params.self_signed(&key).unwrap().pem();
        Ca { root, chain: String::new(), issuer: Issuer::new(params, key), revoked: Vec::new() }
    }

    /// An issuer with any contents, which need not be those of a CA, and its certificate and key.
    pub fn self_signed(params: CertificateParams) -> (Ca, Pair) {
        let (key, file) = KeyFormat::P256Pkcs8.generate();
        let root = params.self_signed(&key).unwrap().pem();
        let pair = Pair { cert: root.clone(), key: file };
        let issuer = Issuer::new(params, key);
        (Ca { root, chain: String::new(), issuer, revoked: Vec::new() }, pair)
    }

    /// A CA that this one has issued.
    pub fn intermediate(&self, name: &str) -> Ca {
        let (params, key) = (authority(name), KeyFormat::P256Pkcs8.generate().0);
        let chain = params.signed_by(&key, &self.issuer).unwrap().pem() + &self.chain;
        Ca { root: self.root.clone(), chain, issuer: Issuer::new(params, key), revoked: Vec::new() }
    }

    /// Issues a certificate with a P-256 key.
    pub fn issue(&self, params: CertificateParams) -> Pair {
        self.issue_with_key(params, KeyFormat::P256Pkcs8)
    }

    /// Issues a certificate with a key of this type.
    pub fn issue_with_key(&self, params: CertificateParams, format: KeyFormat) -> Pair {
        let (key, file) = format.generate();
        Pair { cert: params.signed_by(&key, &self.issuer).unwrap().pem() + &self.chain, key: file }
    }

    /// Issues a certificate, and lists it in [`Ca::crl`].
    pub fn issue_revoked(&mut self, params: CertificateParams) -> Pair {
        self.revoked.push(RevokedCertParams {
            serial_number: params.serial_number.clone().unwrap(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        self.issue(params)
    }

    /// The current revocation list, in PEM.
    pub fn crl(&self) -> String {
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: self.revoked.clone(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}
