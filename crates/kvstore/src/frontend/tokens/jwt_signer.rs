//! Issues tokens in the form of JWTs, for other programs that verify a client's login.
//!
//! The cluster treats such a JWT like any token that it has issued: the store keeps a hash of the
//! text, so no member needs the key or checks the signature. A header field marks it as such.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::hmac;
use rustls::SignatureScheme;
use rustls::sign::Signer;
use serde::Deserialize;
use serde_json::json;

use super::jwt_key::{hmac_of, secret_key};
use crate::tls::{FileError, PemFile, provider};

/// How the header of an issued JWT begins. Its length is a multiple of 3, so its encoding does not
/// depend on what follows.
const HEADER_START: &str = r#"{"kvctl":10,"#;
const ENCODED_HEADER_START: &[u8] = b"eyJrdmN0bCI6MTAs";

/// A private key and its only algorithm.
#[derive(Debug)]
pub struct JwtSigner {
    algorithm: String,
    key: Key,
}

#[derive(Debug)]
enum Key {
    Secret(hmac::Key),
    Private(Box<dyn Signer>),
}

/// What an issued JWT says.
#[derive(Debug)]
pub(in crate::frontend) struct Login {
    pub(in crate::frontend) user: String,
    pub(in crate::frontend) auth_revision: u64,
}

impl JwtSigner {
    /// For HMAC, all bytes of the file are the secret. Otherwise the file has a private key.
    ///
    /// # Errors
    /// The file has no key for this algorithm.
    pub fn new(algorithm: &str, file: &PemFile) -> Result<JwtSigner, FileError> {
        let key = match hmac_of(algorithm) {
            Some(hash) => secret_key(hash, file).map(Key::Secret),
            None => {
                let key = provider().key_provider.load_private_key(file.private_key()?).ok();
                key.zip(scheme_of(algorithm))
                    .and_then(|(key, scheme)| key.choose_scheme(&[scheme]))
                    .map(Key::Private)
            }
        };
        let key = key.ok_or_else(|| {
            file.error(format!(
                "this is no private key for the algorithm {algorithm:?}; check the type of the \
                 key, and use 2048 to 4096 bits with RSA"
            ))
        })?;
        Ok(JwtSigner { algorithm: algorithm.to_owned(), key })
    }

    /// Returns a JWT with etcd's claims. `id` makes it unique, and `expiry` is a time since 1970.
    pub(super) fn sign(&self, login: &Login, id: &str, expiry: Duration) -> Option<String> {
        let header = format!(r#"{HEADER_START}"alg":"{}","typ":"JWT"}}"#, self.algorithm);
        let (user, revision) = (&login.user, login.auth_revision);
        let expiry = expiry.as_millis().div_ceil(1000) as u64;
        let claims = json!({ "username": user, "revision": revision, "jti": id, "exp": expiry });
        let signed = [header, claims.to_string()].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it));
        let signed = signed.join(".");
        let signature = match &self.key {
            Key::Secret(key) => hmac::sign(key, signed.as_bytes()).as_ref().to_vec(),
            Key::Private(key) => without_der(&self.algorithm, key.sign(signed.as_bytes()).ok()?)?,
        };
        Some(format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature)))
    }
}

fn scheme_of(algorithm: &str) -> Option<SignatureScheme> {
    Some(match algorithm {
        "RS256" => SignatureScheme::RSA_PKCS1_SHA256,
        "RS384" => SignatureScheme::RSA_PKCS1_SHA384,
        "RS512" => SignatureScheme::RSA_PKCS1_SHA512,
        "PS256" => SignatureScheme::RSA_PSS_SHA256,
        "PS384" => SignatureScheme::RSA_PSS_SHA384,
        "PS512" => SignatureScheme::RSA_PSS_SHA512,
        "ES256" => SignatureScheme::ECDSA_NISTP256_SHA256,
        "ES384" => SignatureScheme::ECDSA_NISTP384_SHA384,
        "ES512" => SignatureScheme::ECDSA_NISTP521_SHA512,
        "EdDSA" => SignatureScheme::ED25519,
        _ => return None,
    })
}

/// TLS encodes the two numbers of an ECDSA signature in DER, and a JWT concatenates them.
fn without_der(algorithm: &str, signature: Vec<u8>) -> Option<Vec<u8>> {
    Some(match algorithm {
        "ES256" => p256::ecdsa::Signature::from_der(&signature).ok()?.to_bytes().to_vec(),
        "ES384" => p384::ecdsa::Signature::from_der(&signature).ok()?.to_bytes().to_vec(),
        "ES512" => p521::ecdsa::Signature::from_der(&signature).ok()?.to_bytes().to_vec(),
        _ => signature,
    })
}

/// Whether a token claims to be a JWT that this cluster has issued.
pub(super) fn is_issued_jwt(token: &[u8]) -> bool {
    token.starts_with(ENCODED_HEADER_START)
}

/// When such a JWT expires, in milliseconds since 1970, or 0 if it never does. The hash in the
/// store covers this claim.
pub(super) fn expiry_ms(token: &[u8]) -> Option<u128> {
    #[derive(Deserialize)]
    struct Claims {
        exp: Option<u64>,
    }
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split(|byte| *byte == b'.').nth(1)?).ok()?;
    let Claims { exp } = serde_json::from_slice(&claims).ok()?;
    Some(exp.map_or(0, |seconds| u128::from(seconds) * 1000))
}
