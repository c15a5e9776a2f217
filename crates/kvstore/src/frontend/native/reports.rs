//! The requests of `kvctl du`, `top` and `quota`. Each has a task, because it takes several steps.

use std::rc::Rc;

use super::connection::ClientConnection;
use super::errors::undecodable;
use super::state::{Native, wait_for};
use crate::service::ServiceError;
use crate::wire::activity::ActivityRequest;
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
