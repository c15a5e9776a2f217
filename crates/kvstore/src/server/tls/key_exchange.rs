//! The server's half of the post-quantum key exchange X25519MLKEM768, which ring lacks. etcd uses
//! it, and Go's clients otherwise fall back to P-384, which takes several times as long.
//!
//! Both shares and the secret are the ML-KEM part followed by the X25519 part
//! (draft-ietf-tls-ecdhe-mlkem).

use ml_kem::{Encapsulate, EncapsulationKey, MlKem768, TryKeyInit};
use rustls::crypto::ring::kx_group::X25519;
use rustls::crypto::{ActiveKeyExchange, CompletedKeyExchange, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};

const X25519_SHARE_BYTES: usize = 32;

/// Only for the provider of a listener.
#[derive(Debug)]
pub(super) struct X25519MlKem768;

impl SupportedKxGroup for X25519MlKem768 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        Err(Error::General("X25519MLKEM768 is implemented only for servers".to_owned()))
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

#[cfg(test)]
mod tests {
    use ml_kem::{Decapsulate, Kem, KeyExport};

    use super::*;

    #[test]
    fn a_client_derives_the_same_secret_and_an_invalid_share_is_refused() {
        let ((private, public), classical) =
            (MlKem768::generate_keypair(), X25519.start().unwrap());
        let share = [public.to_bytes().as_slice(), classical.pub_key()].concat();
        let server = X25519MlKem768.start_and_complete(&share).unwrap();
        let (ciphertext, point) = server.pub_key.split_at(1088);
        let secret = private.decapsulate_slice(ciphertext).unwrap();
        let expected =
            [secret.as_slice(), classical.complete(point).unwrap().secret_bytes()].concat();
        assert_eq!(server.secret.secret_bytes(), expected);

        let unreduced_key = [&[0xff; 1184], &share[1184..]].concat();
        let zero_point = [&share[..1184], &[0; 32]].concat();
        for invalid in [&[], &share[1..], &unreduced_key, &zero_point] {
            assert!(X25519MlKem768.start_and_complete(invalid).is_err());
        }
    }
}
