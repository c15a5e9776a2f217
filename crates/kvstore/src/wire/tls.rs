//! What a server reports of its certificates.

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use super::frame::{Kind, Message};
use crate::store::codec::{self, DecodeError};

/// Requests a [`CertificateReport`]. A server responds with or without a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificates {
    /// How much longer the client waits, in milliseconds.
    pub timeout_ms: u32,
}

/// The files of certificates that a server uses. A server without TLS has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateReport(pub Vec<CertificateExpiry>);

impl Message for Certificates {
    const KIND: Kind = Kind::CERTIFICATES;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<Certificates, DecodeError> {
        codec::exact("Certificates", body)
    }
}

impl Message for CertificateReport {
    const KIND: Kind = Kind::CERTIFICATE_REPORT;

    fn encode_body(&self, out: &mut BytesMut) {
        codec::append(out, self);
    }

    fn decode_body(body: &Bytes) -> Result<CertificateReport, DecodeError> {
        codec::exact("CertificateReport", body)
    }
}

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
