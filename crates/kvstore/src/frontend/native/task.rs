//! Serves a request in a task of its own, because it may wait for a helper thread.

use std::rc::Rc;

use tokio::task::spawn_local;

use super::connection::ClientConnection;
use super::state::Native;
use crate::service::{REQUEST_OVERHEAD_BYTES, ServiceError};
use crate::wire::frame::{Frame, Message};

impl Native {
    /// Responds to `frame` with the result of `work`, unless the client has left by then.
    pub(super) fn serve_in_task<Response: Message>(
        &self,
        client: &Rc<ClientConnection>,
        frame: &Frame,
        work: impl Future<Output = Result<Response, ServiceError>> + 'static,
    ) -> Result<(), ServiceError> {
        let memory = self.budget.reserve(REQUEST_OVERHEAD_BYTES + frame.body.len() as u64)?;
        // The response may be large, and is built whether or not the client reads.
        client.begin_report();
        let clients = Rc::clone(&self.clients);
        let (client, id) = (Rc::downgrade(client), frame.request_id);
        spawn_local(async move {
            let result = work.await;
            drop(memory);
            let Some(client) = &client.upgrade() else { return };
            client.end_report();
            match result {
                Ok(response) => clients.respond(client, id, &response),
                Err(error) => clients.fail(client, id, &error),
            }
            clients.flush();
        });
        Ok(())
    }
}
