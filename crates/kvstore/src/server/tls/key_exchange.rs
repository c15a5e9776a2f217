//! The post-quantum key exchange X25519MLKEM768, which ring lacks. etcd uses it for clients and
//! peers. Without it, Go's clients fall back to P-384, which takes several times as long.
//!
//! Both shares and the secret are the ML-KEM part followed by the X25519 part
//! (draft-ietf-tls-ecdhe-mlkem).

use ml_kem::{
    Decapsulate, DecapsulationKey, Encapsulate, EncapsulationKey, Kem, KeyExport, MlKem768,
    TryKeyInit,
};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_SHARE_BYTES: usize = 32;

#[derive(Debug)]
pub(super) struct X25519MlKem768;

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let ((private, public), classical) = (MlKem768::generate_keypair(), X25519.start()?);
        let share = [public.to_bytes().as_slice(), classical.pub_key()].concat();
        Ok(Box::new(Offer { private, classical, share }))
    }

    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        let invalid = || Error::from(PeerMisbehaved::InvalidKeyShare);
        let (key, point) =
            client_share.split_last_chunk::<X25519_SHARE_BYTES>().ok_or_else(invalid)?;
        let key = EncapsulationKey::<MlKem768>::new_from_slice(key).map_err(|_| invalid())?;
        let classical = X25519.start_and_complete(point)?;
        let (ciphertext, secret) = key.encapsulate();
        Ok(CompletedKeyExchange {
            group: self.name(),
            pub_key: [ciphertext.as_slice(), &classical.pub_key].concat(),
            secret: [secret.as_slice(), classical.secret.secret_bytes()].concat().into(),
        })
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        version == ProtocolVersion::TLSv1_3
    }
}

/// The keys of the side that has connected.
struct Offer {
    private: DecapsulationKey<MlKem768>,
    classical: Box<dyn ActiveKeyExchange>,
    share: Vec<u8>,
}

impl ActiveKeyExchange for Offer {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = || Error::from(PeerMisbehaved::InvalidKeyShare);
        let (ciphertext, point) =
            server_share.split_last_chunk::<X25519_SHARE_BYTES>().ok_or_else(invalid)?;
        let secret = self.private.decapsulate_slice(ciphertext).map_err(|_| invalid())?;
        Ok([secret.as_slice(), self.classical.complete(point)?.secret_bytes()].concat().into())
    }

    /// A proxy without the hybrid can use its X25519 part, and needs no second round trip.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((self.classical.group(), self.classical.pub_key()))
    }

    fn complete_hybrid_component(self: Box<Self>, point: &[u8]) -> Result<SharedSecret, Error> {
        self.classical.complete(point)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_derive_the_same_secret_and_an_invalid_share_is_refused() {
        let offer = X25519MlKem768.start().unwrap();
        let share = offer.pub_key().to_vec();
        let server = X25519MlKem768.start_and_complete(&share).unwrap();
        let secret = offer.complete(&server.pub_key).unwrap();
        assert_eq!(server.secret.secret_bytes(), secret.secret_bytes());
        for invalid in [&[], &server.pub_key[1..]] {
            assert!(X25519MlKem768.start().unwrap().complete(invalid).is_err());
        }

        let unreduced_key = [&[0xff; 1184], &share[1184..]].concat();
        let zero_point = [&share[..1184], &[0; 32]].concat();
        for invalid in [&[], &share[1..], &unreduced_key, &zero_point] {
            assert!(X25519MlKem768.start_and_complete(invalid).is_err());
        }
    }
}
