//! Requests the expiry times of a server's certificates.

use super::endpoint::Endpoint;
use super::options::RetryLimit;
use super::server_pool::ServerChoice;
use super::transport::Transport;
use crate::wire::frame::{self, FRAME_BYTES_MAX, Kind, Message};
use crate::wire::tls::{CertificateExpiry, CertificateReport, Certificates};

impl Transport {
    /// `None` if this client does not use TLS, or the server does not respond in time.
    pub(crate) async fn certificates(&self, server: &Endpoint) -> Option<Vec<CertificateExpiry>> {
        self.inner.options.security.tls.as_ref()?;
        let (index, patience) = (self.inner.find(server).ok()?, self.status_timeout());
        let request = Certificates { timeout_ms: u32::try_from(patience.as_millis()).ok()? };
        let exchange = async {
            let (pool, choice) = (&self.inner.pool, ServerChoice::Only(index));
            let pooled = pool.reach(choice, None, RetryLimit::OneAttempt).await.ok()?;
            let encode = |out: &mut _, id| frame::encode(out, id, &request, FRAME_BYTES_MAX);
            pooled.connection.send(encode).ok()?.await.ok()
        };
        let response = tokio::time::timeout(patience, exchange).await.ok()??;
        let body = (response.kind == Kind::CERTIFICATE_REPORT).then_some(&response.body)?;
        CertificateReport::decode_body(body).ok().map(|report| report.0)
    }
}
