//! Verifies arbitrary bytes as the certificate of a client, and as the CA of a valid certificate.

#![no_main]

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use kvstore::tls::{PemFile, Remote, Trust, explain_tls};
use rustls_pki_types::UnixTime;

const CA: &[u8] = include_bytes!("../corpus/certificates/ca.der");
const LEAF: &[u8] = include_bytes!("../corpus/certificates/leaf.der");

fn is_accepted(trusted: &[u8], leaf: &[u8]) -> bool {
    let text = BASE64_STANDARD.encode(trusted);
    let pem = format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n");
    let Ok(trust) = Trust::new(&PemFile::from_bytes("ca", pem), None) else { return false };
    let now = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
    let verified = trust.clients.verify_client_cert(&leaf.into(), &[], now);
    verified.map_err(|error| explain_tls(&error, Remote::Client)).is_ok()
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    // A fuzzer cannot forge a signature.
    assert_eq!(is_accepted(CA, data), data == LEAF || data == CA);
    is_accepted(data, LEAF);
    is_accepted(data, data);
});
