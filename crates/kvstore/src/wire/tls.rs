//! What a server reports of its certificates.

use serde::{Deserialize, Serialize};

/// When the certificates in one file expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CertificateExpiry {
    /// The first setting that names the file.
    pub used_as: CertificateUse,
    /// The path of the file on the server.
    pub file: String,
    /// The end of the validity, in seconds since the Unix epoch.
    pub not_after: i64,
}

/// What a file of certificates is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CertificateUse {
    /// `[tls] cert`.
    Server,
    /// `[tls.peer] cert`.
    Peer,
    /// `[tls.http] cert`.
    Http,
    /// The CAs that verify peers.
    Ca,
    /// `[tls] client_ca`.
    ClientCa,
    /// `[tls.http] client_ca`.
    HttpClientCa,
}

impl CertificateUse {
    /// The name in JSON and in the labels of metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CertificateUse::Server => "server",
            CertificateUse::Peer => "peer",
            CertificateUse::Http => "http",
            CertificateUse::Ca => "ca",
            CertificateUse::ClientCa => "client_ca",
            CertificateUse::HttpClientCa => "http_client_ca",
        }
    }

    /// Whether the file is a bundle of CAs.
    #[must_use]
    pub fn is_ca(self) -> bool {
        matches!(self, CertificateUse::Ca | CertificateUse::ClientCa | CertificateUse::HttpClientCa)
    }
}
