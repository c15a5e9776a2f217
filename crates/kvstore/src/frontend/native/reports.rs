//! The requests of `kvctl du`, `top`, `quota` and `support-bundle`. Each has a task, because it
//! takes several steps.

use std::rc::Rc;
use std::time::Duration;

use super::connection::ClientConnection;
use super::errors::undecodable;
use super::state::{Native, wait_for};
use crate::frontend::Handle;
use crate::service::{
    Admin, Caller, ErrorKind, Inspection, Report, ResponseBody, Scope, ServiceError,
};
use crate::wire::activity::ActivityRequest;
use crate::wire::diagnostics::{DiagnosticReport, DiagnosticRequest};
use crate::wire::frame::{Frame, Message};
use crate::wire::quota::QuotaRequest;
use crate::wire::usage::UsageRequest;

impl Native {
    #[cold]
    pub(super) fn begin_usage(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
    ) -> Result<(), ServiceError> {
        let UsageRequest { timeout_ms, consistency, query } =
            UsageRequest::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
        let (handle, caller) = (client.handle(), client.caller().clone());
        self.serve_in_task(client, frame, async move {
            handle.usage(caller, (query, consistency), wait_for(timeout_ms)).await
        })
    }

    #[cold]
    pub(super) fn begin_activity(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
    ) -> Result<(), ServiceError> {
        let ActivityRequest { timeout_ms } =
            ActivityRequest::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
        let (handle, caller) = (client.handle(), client.caller().clone());
        self.serve_in_task(client, frame, async move {
            handle.activity(caller, wait_for(timeout_ms)).await
        })
    }

    #[cold]
    pub(super) fn begin_diagnostics(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
    ) -> Result<(), ServiceError> {
        let DiagnosticRequest { timeout_ms } =
            DiagnosticRequest::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
        let (handle, caller) = (client.handle(), client.caller().clone());
        self.serve_in_task(client, frame, async move {
            diagnostics(&handle, caller, wait_for(timeout_ms)).await
        })
    }

    #[cold]
    pub(super) fn begin_quota(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
    ) -> Result<(), ServiceError> {
        let QuotaRequest { timeout_ms, change } =
            QuotaRequest::decode_body(&frame.body).map_err(|error| undecodable(&error))?;
        let (handle, caller) = (client.handle(), client.caller().clone());
        self.serve_in_task(client, frame, async move {
            handle.quotas(caller, change, wait_for(timeout_ms)).await
        })
    }
}

async fn diagnostics(
    handle: &Handle,
    caller: Caller,
    timeout: Duration,
) -> Result<DiagnosticReport, ServiceError> {
    // If a leader responds, the check includes every acknowledged change of permissions.
    let wait = handle.election_timeout().min(timeout / 2);
    if handle.state().has_leader
        && let Err(error) = handle.read_auth(caller.clone(), Scope::Root, wait).await
        && matches!(error.kind, ErrorKind::Auth(_))
    {
        return Err(error);
    }
    let response = handle.admin(caller, Admin::Inspect(Inspection::Metrics), timeout).await?;
    if let ResponseBody::Report(report) = response.body
        && let Report::Metrics(mut metrics) = *report
        && let Some(source) = metrics.diagnostics.take()
    {
        return Ok(source.0(metrics, handle.watch_metrics()));
    }
    let message = "the server cannot check permissions until it has caught up with a leader";
    Err(ServiceError::not_applied(ErrorKind::NoLeader, message))
}
