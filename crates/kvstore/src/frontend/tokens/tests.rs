//! Tests of expiry, extension and JWTs.

use std::time::Duration;

use super::in_use::{TokensInUse, Use};
use super::*;
use crate::store::auth::{
    AuthChange, Caller, Envelope, PasswordHash, TOKENS_PER_USER_MAX, TokenDigest,
};
use crate::store::{Action, Extension, FeatureLevel, Store, StoreLimits};
use crate::tls::PemFile;

fn token_caller(token: &[u8]) -> Caller {
    issued::token_caller(token, FeatureLevel::PURGE)
}

#[test]
fn a_token_without_an_expiry_has_expired_at_level_6() {
    assert_eq!(token_caller(b"ab.0"), Caller::Token(digest_of(b"ab.0")));
    assert_eq!(issued::token_caller(b"ab.0", FeatureLevel::FENCES), Caller::INVALID);
}

#[test]
fn a_token_expires_and_its_expiry_cannot_be_changed() {
    let token = Token::new(Duration::from_secs(3600)).unwrap();
    assert_eq!(token_caller(token.text.0.as_bytes()), Caller::Token(token.digest()));
    let forever = format!("{}.0", token.text.0.split('.').next().unwrap());
    assert_ne!(token_caller(forever.as_bytes()), Caller::Token(token.digest()));
    let expired = Token::new(Duration::ZERO).unwrap();
    for text in [expired.text.0.as_bytes(), b"", b"\xff.x"] {
        assert_eq!(token_caller(text), Caller::INVALID);
    }
}

fn change(store: &mut Store, change: AuthChange) {
    let envelope = Envelope { caller: Caller::Server, ..Envelope::default() };
    let entry = envelope.wrap(&Extension::Auth(change).to_bytes(None));
    store.execute(store.applied() + 1, &entry).unwrap().unwrap();
}

const ROOTS_LOGIN: u64 = 2;
const DIGEST: TokenDigest = TokenDigest([u8::MAX; 16]);

fn store_with_token() -> Store {
    let mut store = Store::new(StoreLimits::default());
    store.execute(1, &Action::RaiseLevel(FeatureLevel::FENCES).to_bytes(None)).unwrap().unwrap();
    change(&mut store, AuthChange::AddUser("root".into(), Some(PasswordHash("hash".into()))));
    change(&mut store, AuthChange::GrantRole("root".into(), "root".into()));
    change(&mut store, AuthChange::Enable);
    change(&mut store, AuthChange::AddToken(ROOTS_LOGIN, DIGEST));
    store
}

#[test]
fn only_a_valid_token_is_extended_and_only_while_it_is_used() {
    let (store, at) = (store_with_token(), Duration::from_secs);
    let (tokens, invented) = (TokensInUse::new(at(10)), TokenDigest([1; 16]));
    tokens.look_up(invented, store.auth(), at(0));
    assert_eq!(tokens.extend(invented, at(0)), Use::None);
    tokens.look_up(DIGEST, store.auth(), at(0));
    let uses = [0, 9, 18, 28].map(|second| tokens.extend(DIGEST, at(second)));
    let recent = Use::Recent(Caller::Token(DIGEST));
    assert_eq!(uses, [recent, Use::LookupDue, Use::LookupDue, Use::None]);
}

#[test]
fn a_token_in_use_survives_further_logins_but_no_revocation() {
    let new_password = AuthChange::SetPassword("root".into(), Some(PasswordHash("new".into())));
    for revocation in [new_password, AuthChange::Disable] {
        let (mut store, tokens) = (store_with_token(), TokensInUse::new(Duration::from_secs(10)));
        let is_valid = |store: &Store| {
            store.auth().user_of(&tokens.look_up(DIGEST, store.auth(), Duration::ZERO)).is_ok()
        };
        assert!(is_valid(&store));
        for number in 0..TOKENS_PER_USER_MAX as u128 {
            change(
                &mut store,
                AuthChange::AddToken(ROOTS_LOGIN, TokenDigest(number.to_le_bytes())),
            );
        }
        assert!(store.auth().user_of(&Caller::Token(DIGEST)).is_err() && is_valid(&store));
        change(&mut store, revocation);
        assert!(!is_valid(&store));
    }
}

#[test]
fn a_logout_at_the_token_limit_ends_its_token_and_no_other() {
    let (mut store, tokens) = (store_with_token(), TokensInUse::new(Duration::from_secs(10)));
    let private = TokenDigest([0xfe; 16]);
    let are_valid = |store: &Store| {
        let callers = [DIGEST, private].map(|it| tokens.look_up(it, store.auth(), Duration::ZERO));
        callers.map(|caller| store.auth().user_of(&caller).is_ok())
    };
    change(&mut store, AuthChange::AddPrivateToken(ROOTS_LOGIN, private));
    change(&mut store, AuthChange::RemovePrivateToken(DIGEST));
    assert_eq!(are_valid(&store), [true, true]);
    for number in 0..TOKENS_PER_USER_MAX as u128 {
        change(&mut store, AuthChange::AddToken(ROOTS_LOGIN, TokenDigest(number.to_le_bytes())));
    }
    assert_eq!(are_valid(&store), [true, true]);
    change(&mut store, AuthChange::RemovePrivateToken(private));
    assert_eq!(are_valid(&store), [true, false]);
}

/// PyJWT has signed `{"username": "ana", "revision": 7, "nbf": 100, "exp": 200}` with each
/// algorithm. A row has the algorithm, the key that verifies the token, and the token.
#[test]
fn a_jwt_is_valid_only_with_its_algorithm_time_and_revision() {
    let rows: Vec<[String; 3]> = serde_json::from_str(include_str!("signed.json")).unwrap();
    for [algorithm, key, token] in &rows {
        let file = PemFile::from_bytes("key", key.as_bytes());
        let key = JwtKey::new(algorithm, &file).unwrap();
        let claims = jwt::verify(&key, token).expect(algorithm);
        let caller = |(second, revision)| claims.caller(Duration::from_secs(second), revision);
        assert_eq!([(100, 7), (199, 1)].map(caller), ["ana"; 2].map(Caller::certificate));
        assert_eq!([(99, 7), (200, 7), (150, 8)].map(caller), [Caller::INVALID; 3]);
        assert_eq!(rows.iter().filter(|[.., it]| jwt::verify(&key, it).is_some()).count(), 1);
        let unsigned = format!("{}.", token.rsplit_once('.').unwrap().0);
        // These are `"ana"` and `"ena"` in the encoded claims.
        for forged in [unsigned, token.replace("ImFuYSI", "ImVuYSI")] {
            assert!(jwt::verify(&key, &forged).is_none(), "{algorithm}");
        }
        assert_eq!(JwtKey::new("ES256", &file).is_ok(), algorithm == "ES256");
        assert!(JwtKey::new("none", &file).is_err());
    }
}

#[test]
fn an_issued_jwt_has_a_valid_signature_and_counts_as_an_issued_token() {
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
    let pem = |kind| KeyPair::generate_for(kind).unwrap().serialize_pem();
    let login = Login { user: "an\"a".into(), auth_revision: 7 };
    for (algorithm, key) in [
        ("HS384", "secret".to_owned()),
        ("ES256", pem(&PKCS_ECDSA_P256_SHA256)),
        ("ES384", pem(&PKCS_ECDSA_P384_SHA384)),
        ("EdDSA", pem(&PKCS_ED25519)),
    ] {
        let file = PemFile::from_bytes("key", key.as_bytes());
        assert!(JwtSigner::new("RS256", &file).is_err());
        let signer = JwtSigner::new(algorithm, &file).unwrap();
        let token = Token::signed(Duration::from_secs(3600), &signer, &login).unwrap();
        let claims = jwt::verify(&JwtKey::new(algorithm, &file).unwrap(), &token.text.0);
        let (claims, now) = (claims.expect(algorithm), crate::clock::unix_time());
        assert_eq!(claims.caller(now, 7), Caller::certificate("an\"a"));
        assert_eq!(claims.caller(now + Duration::from_secs(3602), 7), Caller::INVALID);
        assert_eq!(token_caller(token.text.0.as_bytes()), Caller::Token(token.digest()));
        let expired = signer.sign(&login, "id", now / 2).unwrap();
        assert_eq!(token_caller(expired.as_bytes()), Caller::INVALID);
    }
}
