//! What the pool does when a server rejects a login, or says that a connection is not logged in.

use super::{
    ConnectionState, PooledConnection, RuntimeId, ServerChoice, ServerPool, State, current_runtime,
};
use crate::client::connect::ConnectError;
use crate::store::auth::AuthError;
use crate::wire::ErrorCode;
use std::sync::Arc;
use tokio::time::Instant;

impl ServerPool {
    /// Prepares a new login if the error `code` says that the connection has none, as after auth
    /// was enabled. Returns whether a retry can help.
    ///
    /// The connection is replaced instead of being closed, so that its other requests get their
    /// responses. Of the calls that find it unauthenticated, only the first replaces it.
    pub(in crate::client) fn renew_login(
        &self,
        pooled: &PooledConnection,
        code: ErrorCode,
    ) -> bool {
        let is_unauthenticated = code.access_error().is_some_and(AuthError::is_unauthenticated);
        if !is_unauthenticated || self.security.account.is_none() {
            return false;
        }
        let mut state = self.state();
        if let Some(server) = state.servers.get_mut(&pooled.index) {
            let link = server.connection_in(current_runtime());
            if matches!(link, ConnectionState::Live(it) if Arc::ptr_eq(it, &pooled.connection)) {
                *link = ConnectionState::Idle;
                pooled.connection.hang_up();
            }
        }
        true
    }
}

impl State {
    /// The error with which most servers have rejected the login since `begun`. One server is not
    /// enough, because a partitioned server may not know a new password.
    pub(super) fn rejected_login(
        &self,
        choice: ServerChoice,
        runtime: RuntimeId,
        begun: Instant,
    ) -> Option<AuthError> {
        if let ServerChoice::Only(_) = choice {
            return None;
        }
        let links = self.servers.values().filter_map(|server| server.connection_of(runtime));
        let mut rejections = links.filter_map(|link| match link {
            ConnectionState::Failed { error: ConnectError::Login(error), at, .. }
                if *at >= begun =>
            {
                Some(*error)
            }
            _ => None,
        });
        rejections.nth(self.servers.len() / 2)
    }
}
