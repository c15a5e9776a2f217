//! TLS for clients and servers, on rustls.
//!
//! - `file.rs` reads a file, and `pem.rs` finds the certificates, keys and CRLs in it.
//! - `system.rs` finds the CAs of the operating system.
//! - `credentials.rs` checks them and builds what rustls needs.
//! - `ecdsa.rs` adds the algorithms that ring lacks.
//! - `verifier/` verifies the certificate of the other side.
//! - `certificate.rs` reads the names and the validity of a certificate.
//! - `explain.rs` names the cause of a failed handshake.

mod certificate;
mod credentials;
mod ecdsa;
mod explain;
mod file;
mod pem;
pub(crate) mod revoked;
mod system;
#[cfg(test)]
pub(crate) mod tests;
mod verifier;

pub use certificate::CertificateInfo;
pub use credentials::{Identity, Trust, bundle_expiry, client_config, provider, server_name};
pub use explain::{Remote, explain, explain_tls, is_tls_record};
pub use file::{FileError, PemFile};
pub(crate) use verifier::chain::{ChainError, Position};
pub(crate) use verifier::signature::{verify_tls12_signature, verify_tls13_signature};
pub use verifier::valid_from;
#[cfg(feature = "server")]
pub(crate) use {
    credentials::client_bundle_problem, verifier::chain::Fault,
    verifier::handshake_signature_methods, verifier::names::verify_host,
};

/// The ALPN protocol of clients of the binary protocol. A client may also offer none.
pub const CLIENT_PROTOCOL: &[u8] = b"kvctl";
/// The ALPN protocol with which a server dials another.
pub const PEER_PROTOCOL: &[u8] = b"kvctl-peer";
