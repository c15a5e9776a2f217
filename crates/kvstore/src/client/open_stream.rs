//! One attempt at a request whose response arrives on a dedicated connection.

use super::attempts::Retry;
use super::call::Call;
use super::connect::{self, ConnectError};
use super::retry::Draft;
use super::server_pool::{CONNECT_TIMEOUT, PooledConnection};
use super::stream_link::{Interrupted, StreamLink};
use crate::wire::Response;
use bytes::BytesMut;
use tokio::time::Instant;

impl Call<'_> {
    /// Opens a connection for the scan or the snapshot, asks, and waits for the first part of the
    /// answer.
    pub(super) async fn open_stream(
        &self,
        pooled: &PooledConnection,
        mut request: Draft<'_>,
    ) -> Result<Response, Retry> {
        let Some((endpoint, expected)) = self.inner.pool.target(pooled.index) else {
            return Err(Retry::OtherServer);
        };
        let patience = CONNECT_TIMEOUT;
        let link = connect::connect(&endpoint.address, &expected, patience).await;
        let mut link = StreamLink {
            link: link.map_err(|error: ConnectError| {
                self.attempts().why = error.to_string();
                self.lost()
            })?,
        };
        let mut out = BytesMut::new();
        let encoded = request.encode(&mut out, 1, self.patience_ms(pooled));
        encoded.map_err(|error| Retry::too_long(&error))?;

        self.attempts().in_flight = Some(pooled.server());
        let sent = link.link.send(&out).await;
        let answer = match sent {
            Ok(()) => {
                let answer = link.response(self.remaining());
                let answer = self.unless_another_leads(pooled, Instant::now(), answer).await;
                answer.inspect_err(|_| self.attempts().in_flight = None)?
            }
            Err(error) => Err(Interrupted::Lost(format!("cannot send: {error}"))),
        };
        match answer {
            Ok(response) => {
                let mut attempts = self.attempts();
                attempts.in_flight = None;
                attempts.stream_link = Some(Box::new(link));
                Ok(response)
            }
            Err(Interrupted::Lost(why)) => {
                self.attempts().in_flight = None;
                Err(self.unanswered(pooled, why))
            }
            // The caller's deadline ends the call; the request stays in flight until then.
            Err(Interrupted::TimedOut) => std::future::pending().await,
        }
    }
}
