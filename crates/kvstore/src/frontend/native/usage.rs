//! The request for what fills the store. Each has a task, because it waits for a helper thread.

use std::rc::Rc;

use tokio::task::spawn_local;

use super::connection::ClientConnection;
use super::errors::undecodable;
use super::state::{Native, wait_for};
use crate::service::{REQUEST_OVERHEAD_BYTES, ServiceError};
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
        let memory = self.budget.reserve(REQUEST_OVERHEAD_BYTES + frame.body.len() as u64)?;
        // The response may be large, and is built whether or not the client reads.
        client.begin_report();
        let (handle, clients) = (self.handle.clone(), Rc::clone(&self.clients));
        let (caller, client, id) =
            (client.caller().clone(), Rc::downgrade(client), frame.request_id);
        spawn_local(async move {
            let result = handle.usage(caller, (query, consistency), wait_for(timeout_ms)).await;
            drop(memory);
            let Some(client) = &client.upgrade() else { return };
            client.end_report();
            match result {
                Ok(report) => clients.respond(client, id, &report),
                Err(error) => clients.fail(client, id, &error),
            }
            clients.flush();
        });
        Ok(())
    }
}
