//! The ECDSA that ring lacks: the curve P-521, and SHA-512 with the other curves. RustCrypto's
//! crates do the arithmetic, and this file presents them to rustls.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::pkcs8::DecodePrivateKey;
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use sha2::{Digest, Sha256, Sha384, Sha512};

/// The first byte of a public key that has both coordinates. Go and ring accept no other form.
const UNCOMPRESSED: u8 = 4;

/// TLS 1.3 uses only the first algorithm of a scheme, so P-521 must come first for SHA-512.
static ADDED: [Ecdsa; 5] = [
    Ecdsa(Curve::P521, Hash::Sha512),
    Ecdsa(Curve::P521, Hash::Sha384),
    Ecdsa(Curve::P521, Hash::Sha256),
    Ecdsa(Curve::P384, Hash::Sha512),
    Ecdsa(Curve::P256, Hash::Sha512),
];

/// ring's provider with these additions. rustls needs static lists, so they are leaked once.
pub(super) static EXTENDED_RING: LazyLock<CryptoProvider> = LazyLock::new(|| {
    // rustls prefers aws-lc-rs for its post-quantum key exchange, but that is slow to build.
    #[allow(deprecated)]
    let mut provider = ring::default_provider();
    let base = provider.signature_verification_algorithms;
    let all = base.all.iter().copied().chain(ADDED.iter().map(|it| it as _));
    // The new scheme comes last, so that a key that ring supports stays with ring, which is faster.
    let schemes = base.mapping.iter().copied().chain([(Hash::Sha512.scheme(), &[][..])]);
    let mapping = schemes.map(|(scheme, known)| {
        let added = ADDED.iter().filter(|it| it.1.scheme() == scheme).map(|it| it as _);
        (scheme, &*Vec::leak(known.iter().copied().chain(added).collect()))
    });
    provider.signature_verification_algorithms = WebPkiSupportedAlgorithms {
        all: Vec::leak(all.collect()),
        mapping: Vec::leak(mapping.collect()),
    };
    provider.key_provider = Box::leak(Box::new(Keys { ring: provider.key_provider }));
    provider
});

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Hash {
    /// In TLS 1.2, a scheme determines only the hash, although its name has a curve.
    fn scheme(self) -> SignatureScheme {
        match self {
            Hash::Sha256 => SignatureScheme::ECDSA_NISTP256_SHA256,
            Hash::Sha384 => SignatureScheme::ECDSA_NISTP384_SHA384,
            Hash::Sha512 => SignatureScheme::ECDSA_NISTP521_SHA512,
        }
    }

    fn digest(self, message: &[u8]) -> Vec<u8> {
        match self {
            Hash::Sha256 => Sha256::digest(message).to_vec(),
            Hash::Sha384 => Sha384::digest(message).to_vec(),
            Hash::Sha512 => Sha512::digest(message).to_vec(),
        }
    }
}

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        macro_rules! verify_with {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                    let signature = $curve::ecdsa::Signature::from_der(signature)?;
                    key.verify_prehash(&self.1.digest(message), &signature)
                })
            };
        }
        if key.first() != Some(&UNCOMPRESSED) {
            return Err(InvalidSignature);
        }
        let outcome = match self.0 {
            Curve::P256 => verify_with!(p256),
            Curve::P384 => verify_with!(p384),
            Curve::P521 => verify_with!(p521),
        };
        outcome.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}

#[derive(Debug)]
struct Keys {
    ring: &'static dyn KeyProvider,
}

impl KeyProvider for Keys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        self.ring.load_private_key(der.clone_key()).or_else(|error| {
            let key = match der {
                PrivateKeyDer::Sec1(_) => p521::SecretKey::from_sec1_der(der.secret_der()).ok(),
                _ => p521::SecretKey::from_pkcs8_der(der.secret_der()).ok(),
            };
            Ok(Arc::new(P521Key(key.ok_or(error)?.into())) as _)
        })
    }
}

/// The `Debug` output of the inner key omits the secret.
#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        Hash::Sha512.scheme()
    }
}
