//! The request for what fills the store. Each has a task, because it waits for a helper thread.

use std::rc::Rc;

use super::connection::ClientConnection;
use super::errors::undecodable;
use super::state::{Native, wait_for};
use crate::service::ServiceError;
use crate::wire::frame::{Frame, Message};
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
        let (handle, caller) = (self.handle.clone(), client.caller().clone());
        self.serve_in_task(client, frame, async move {
            handle.usage(caller, (query, consistency), wait_for(timeout_ms)).await
        })
    }
}
