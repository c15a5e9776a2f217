//! Verifies JSON Web Tokens (RFC 7519) that another service has signed, with etcd's claims.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use super::jwt_key::JwtKey;
use crate::store::auth::Caller;

/// The number of verified tokens that are remembered.
const VERIFIED_MAX: usize = 16_384;

#[derive(Debug)]
pub(super) struct JwtVerifier {
    /// Signatures are checked one at a time on a helper thread, so forged ones delay no heartbeat.
    key: Arc<tokio::sync::Mutex<JwtKey>>,
    verified: Mutex<HashMap<blake3::Hash, Claims>>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

/// Times are seconds since 1970.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Claims {
    username: Arc<str>,
    /// The last auth revision at which the token is valid.
    revision: f64,
    exp: Option<f64>,
    nbf: Option<f64>,
}

impl JwtVerifier {
    pub(super) fn new(key: JwtKey) -> JwtVerifier {
        JwtVerifier { key: Arc::new(key.into()), verified: Mutex::default() }
    }

    /// Returns the claims if the signature is valid.
    pub(super) async fn claims(&self, token: &[u8]) -> Option<Claims> {
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        let hash = blake3::hash(token);
        if let Some(claims) = verified().get(&hash) {
            return Some(claims.clone());
        }
        let key = Arc::clone(&self.key).lock_owned().await;
        let text = str::from_utf8(token).ok()?.to_owned();
        let claims = spawn_blocking(move || verify(&key, &text)).await.ok()??;
        let mut verified = verified();
        if verified.len() == VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(hash, claims.clone());
        Some(claims)
    }
}

impl Claims {
    /// The caller at this time and auth revision. Like a certificate, a JWT proves only a name.
    pub(super) fn caller(&self, now: Duration, auth_revision: u64) -> Caller {
        let now = now.as_secs_f64();
        let is_valid = self.exp.is_none_or(|end| now < end)
            && self.nbf.is_none_or(|start| start <= now)
            && self.revision >= auth_revision as f64;
        if is_valid { Caller::certificate(&self.username) } else { Caller::INVALID }
    }
}

/// The configured algorithm is used whatever the header says, and only signed JSON is parsed.
pub(super) fn verify(key: &JwtKey, token: &str) -> Option<Claims> {
    let (signed, signature) = token.rsplit_once('.')?;
    if !key.has_signed(signed.as_bytes(), &BASE64_URL_SAFE_NO_PAD.decode(signature).ok()?) {
        return None;
    }
    let (header, claims) = signed.split_once('.')?;
    decode::<Header>(header).filter(|header| header.alg == key.algorithm)?;
    decode(claims)
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}
