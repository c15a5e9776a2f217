//! Requests to one server that `status` and `health` need in addition to its status.

use std::time::Duration;

use bytes::Bytes;

use super::cause::Cause;
use super::diagnose;
use super::endpoint::Endpoint;
use super::error::ServerCondition;
use super::options::RetryLimit;
use super::server_pool::ServerChoice;
use super::transport::Transport;
use crate::store::auth::AuthError;
use crate::wire::details::{DetailReport, Details, PROBE_KEY};
use crate::wire::diagnostics::{DiagnosticReport, DiagnosticRequest};
use crate::wire::frame::{self, FRAME_BYTES_MAX, Frame, Message};
use crate::wire::request::Get;
use crate::wire::{Consistency, Request, Response, Route};

impl Transport {
    /// The version, disk and settings of a server.
    pub(crate) async fn details(&self, server: &Endpoint) -> Result<DetailReport, ServerCondition> {
        decode_report(&self.inspect(server, |timeout_ms| Details { timeout_ms }).await?)
    }

    /// The settings, metrics and events of a server. They are large, so they get the whole timeout.
    pub(crate) async fn diagnostics(
        &self,
        server: &Endpoint,
    ) -> Result<DiagnosticReport, ServerCondition> {
        let request = |timeout_ms| DiagnosticRequest { timeout_ms };
        decode_report(&self.inspect_within(self.inner.options.timeout, server, request).await?)
    }

    /// Sends a request that [`Request`] has no variant for. `request` receives the timeout in
    /// milliseconds.
    pub(super) async fn inspect<M: Message>(
        &self,
        server: &Endpoint,
        request: impl FnOnce(u32) -> M,
    ) -> Result<Frame, ServerCondition> {
        self.inspect_within(self.status_timeout(), server, request).await
    }

    async fn inspect_within<M: Message>(
        &self,
        patience: Duration,
        server: &Endpoint,
        request: impl FnOnce(u32) -> M,
    ) -> Result<Frame, ServerCondition> {
        let index = self.inner.find(server)?;
        let request = request(u32::try_from(patience.as_millis()).unwrap_or(u32::MAX));
        let lost = || ServerCondition::Failed(Cause::other("connection lost"));
        let exchange = async {
            let (pool, choice) = (&self.inner.pool, ServerChoice::Only(index));
            let pooled = pool.reach(choice, None, RetryLimit::OneAttempt).await;
            let connection = pooled.map_err(|_| lost())?.connection;
            let encode = |out: &mut _, id| frame::encode(out, id, &request, FRAME_BYTES_MAX);
            let pending = connection.send(encode).map_err(|_| lost())?;
            pending.await.map_err(|_| lost())
        };
        let response = tokio::time::timeout(patience, exchange).await;
        response.unwrap_or(Err(ServerCondition::silent_for(patience)))
    }

    /// Succeeds if a quorum confirms, after this call began, that this server leads.
    pub(crate) async fn confirm_leader(&self, server: &Endpoint) -> Result<(), ServerCondition> {
        let request = Request::Get(Get {
            timeout_ms: 0,
            consistency: Consistency::Linearizable,
            route: Route::LeaderOnly,
            key: Bytes::from_static(PROBE_KEY),
        });
        let (index, timeout) = (self.inner.find(server)?, self.inner.options.timeout);
        diagnose::ask(&self.inner.pool, index, request, timeout.into()).await.map(drop).or_else(
            |error| {
                // A server checks permissions against the state that it reads, so it denies a read
                // only after the quorum has confirmed it.
                let is_denied =
                    matches!(error.access_error(), Some(AuthError::PermissionDenied(_)));
                if is_denied { Ok(()) } else { Err(error) }
            },
        )
    }
}

fn decode_report<M: Message>(frame: &Frame) -> Result<M, ServerCondition> {
    if frame.kind == M::KIND {
        return M::decode_body(&frame.body).map_err(ServerCondition::malformed);
    }
    match Response::decode(frame).map_err(ServerCondition::malformed)? {
        Response::Error(error) => Err(ServerCondition::Refused(error.into())),
        other => Err(diagnose::unexpected(other)),
    }
}
