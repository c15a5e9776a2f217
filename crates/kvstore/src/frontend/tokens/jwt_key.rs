//! The key with which the signatures of JWTs are verified.

use p521::ecdsa::signature::Verifier;
use ring::hmac;
use ring::signature::{self, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

use crate::tls::{FileError, PemFile};

/// The size of an RSA modulus of 2,048 to 8,192 bits, with its sign byte.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 257..=1025;

/// A key and its only algorithm.
#[derive(Debug)]
pub struct JwtKey {
    pub(super) algorithm: String,
    material: Material,
}

#[derive(Debug)]
enum Material {
    Secret(hmac::Key),
    Public(UnparsedPublicKey<Vec<u8>>),
    /// ring lacks this curve.
    P521(p521::ecdsa::VerifyingKey),
}

impl JwtKey {
    /// For HMAC, all bytes of the file are the secret. Otherwise the file has a public key, a
    /// certificate or a private key.
    ///
    /// # Errors
    /// The file has no key for this algorithm.
    pub fn new(algorithm: &str, file: &PemFile) -> Result<JwtKey, FileError> {
        let material = match hmac_of(algorithm) {
            Some(hash) => secret_key(hash, file).map(Material::Secret),
            None => public_material(algorithm, &file.public_key()?),
        };
        let material = material.ok_or_else(|| {
            file.error(format!(
                "this is no key for the algorithm {algorithm:?}; check the type of the key, and \
                 use 2048 to 8192 bits with RSA"
            ))
        })?;
        Ok(JwtKey { algorithm: algorithm.to_owned(), material })
    }

    pub(super) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        match &self.material {
            Material::Secret(key) => hmac::verify(key, message, signature).is_ok(),
            Material::Public(key) => key.verify(message, signature).is_ok(),
            Material::P521(key) => p521::ecdsa::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature).is_ok()),
        }
    }
}

/// `None` if the algorithm has a pair of keys.
pub(super) fn hmac_of(algorithm: &str) -> Option<hmac::Algorithm> {
    match algorithm {
        "HS256" => Some(hmac::HMAC_SHA256),
        "HS384" => Some(hmac::HMAC_SHA384),
        "HS512" => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

/// All bytes of the file are the secret, which must not be empty.
pub(super) fn secret_key(hash: hmac::Algorithm, file: &PemFile) -> Option<hmac::Key> {
    (!file.bytes().is_empty()).then(|| hmac::Key::new(hash, file.bytes()))
}

/// `der` is a `SubjectPublicKeyInfo`, or an RSA key in PKCS#1.
fn public_material(algorithm: &str, der: &[u8]) -> Option<Material> {
    let info = SubjectPublicKeyInfo::from_der(der).ok().map(|(_, info)| info);
    let (bytes, key) = match &info {
        Some(info) => (&*info.subject_public_key.data, info.parsed().ok()?),
        None => (der, PublicKey::RSA(FromDer::from_der(der).ok()?.1)),
    };
    let is_rsa = matches!(&key, PublicKey::RSA(it) if MODULUS_BYTES.contains(&it.modulus.len()));
    let is_curve = |bits| matches!(&key, PublicKey::EC(point) if point.key_size() == bits);
    let verifier: &'static dyn VerificationAlgorithm = match algorithm {
        "RS256" if is_rsa => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" if is_rsa => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" if is_rsa => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" if is_rsa => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" if is_rsa => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" if is_rsa => &signature::RSA_PSS_2048_8192_SHA512,
        "ES256" if is_curve(256) => &signature::ECDSA_P256_SHA256_FIXED,
        "ES384" if is_curve(384) => &signature::ECDSA_P384_SHA384_FIXED,
        "ES512" => {
            return p521::ecdsa::VerifyingKey::from_sec1_bytes(bytes).ok().map(Material::P521);
        }
        "EdDSA" if info.as_ref()?.algorithm.algorithm == OID_SIG_ED25519 => &signature::ED25519,
        _ => return None,
    };
    Some(Material::Public(UnparsedPublicKey::new(verifier, bytes.to_vec())))
}
