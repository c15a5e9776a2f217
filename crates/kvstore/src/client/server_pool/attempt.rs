//! One attempt to connect to a server, which runs in a task of its own.

use std::sync::Arc;

use super::addresses::connect_to_any;
use super::{RuntimeId, ServerIndex, ServerPool, current_runtime};
use crate::client::cause::Cause;
use crate::client::connect::{ConnectError, Expected, Handshaken};
use crate::client::endpoint::Endpoint;
use crate::client::options::Redirect;

impl ServerPool {
    /// If another known server responds at an address, the two may have exchanged their volumes.
    /// The expected one is then at an address of that server.
    async fn connect_after_exchange(
        &self,
        error: &ConnectError,
        expected: &Expected,
    ) -> Option<(String, Handshaken)> {
        let ConnectError::OtherServer { found, .. } = error else { return None };
        let (current, others) = {
            let state = self.state();
            let addresses = &state.servers.get(&state.find_by_id(found)?)?.addresses;
            (addresses.current.address.clone(), addresses.alternatives())
        };
        connect_to_any(current, others, expected).await.ok()
    }

    /// Connects to a server, and returns the address at which it has responded.
    async fn open(
        &self,
        index: ServerIndex,
        endpoint: &Endpoint,
        expected: &Expected,
    ) -> Result<(String, Handshaken), ConnectError> {
        let others = self.state().servers.get(&index).map(|it| it.addresses.alternatives());
        let (current, others) = (endpoint.address.clone(), others.unwrap_or_default());
        let (address, link) = match connect_to_any(current, others, expected).await {
            Ok(connected) => connected,
            Err(error) => self.connect_after_exchange(&error, expected).await.ok_or(error)?,
        };
        self.check_for_rivals(&link, expected).await?;
        Ok((address, link))
    }

    /// Connects to one server and notes how that went.
    pub(super) async fn connect(self: Arc<ServerPool>, index: ServerIndex) {
        let Some((endpoint, expected)) = self.target(index) else { return };
        // If the runtime ends while this waits, the server must not stay *connecting* for ever.
        let runtime = current_runtime();
        let mut attempt = Attempt { pool: Arc::downgrade(&self), index, runtime, ended: false };
        let result = self.open(index, &endpoint, &expected).await;
        attempt.ended = true;
        // A program's subscriber must not hold up the calls of others, so no lock is held.
        match &result {
            Ok((_address, _link)) => {
                let _server = &_link.welcome.node;
                report!(INFO, server = %_server, endpoint.address = %_address, "connected");
            }
            Err(_error) => {
                report!(DEBUG, %endpoint.address, error = %_error, "cannot connect");
            }
        }
        let mut state = self.state();
        match result {
            Ok((address, link)) => {
                if let Some(id) = link.welcome.cluster_id {
                    state.cluster_id.get_or_insert(id);
                }
                if self.redirect == Redirect::Follow {
                    state.start_refreshing(&self);
                }
                state.identify(index, Endpoint { id: Some(link.welcome.node.clone()), address });
                if let Some(server) = state.servers.get_mut(&index) {
                    server.set_connected(runtime, link);
                }
            }
            Err(error) => state.failed(index, runtime, error),
        }
        drop(state);
        self.changed.notify_waiters();
    }
}

/// An attempt to connect that reports to the pool if it is cut off.
struct Attempt {
    pool: std::sync::Weak<ServerPool>,
    index: ServerIndex,
    runtime: RuntimeId,
    ended: bool,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if self.ended {
            return;
        }
        if let Some(pool) = self.pool.upgrade() {
            let error = ConnectError::Io(Cause::other("the client's runtime has shut down"));
            pool.state().failed(self.index, self.runtime, error);
            pool.changed.notify_waiters();
        }
    }
}
