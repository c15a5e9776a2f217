//! Requests the expiry times of a server's certificates.

use super::endpoint::Endpoint;
use super::transport::Transport;
use crate::wire::frame::{Kind, Message};
use crate::wire::tls::{CertificateExpiry, CertificateReport, Certificates};

impl Transport {
    /// `None` if this client does not use TLS, or the server does not respond in time.
    pub(crate) async fn certificates(&self, server: &Endpoint) -> Option<Vec<CertificateExpiry>> {
        self.inner.options.security.tls.as_ref()?;
        let request = |timeout_ms| Certificates { timeout_ms };
        let response = self.inspect(server, request).await.ok()?;
        let body = (response.kind == Kind::CERTIFICATE_REPORT).then_some(&response.body)?;
        CertificateReport::decode_body(body).ok().map(|report| report.0)
    }
}
