//! Detects that another cluster has replaced the client's cluster at the same addresses, for
//! example after a restore. A client never switches to it: the new cluster may lack acknowledged
//! writes, and the client's revisions, leases and locks belong to the old one.

use super::attempts::Retry;
use super::call::Call;
use super::cause::Cause;
use super::connect::ConnectError;
use super::diagnose::STATUS_TIMEOUT;
use super::error::{ClientError, ServerCondition, ServerReport};
use super::server_pool::PooledConnection;
use crate::wire::response::ServerRole;
use std::time::Duration;

/// How often a pending read checks whether the cluster was replaced.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl ClientError {
    /// Whether a server belongs to another cluster, and too few servers of the original cluster
    /// remain to form a quorum. One stray server next to a working cluster is not a replacement.
    pub(crate) fn is_cluster_replaced(&self) -> bool {
        let (servers, needed) = match self {
            ClientError::Unreachable { servers } => (servers, servers.len() / 2 + 1),
            ClientError::NoLeader { servers, needed } => (servers, *needed as usize),
            _ => return false,
        };
        let is_original = |server: &&ServerReport| match server.condition {
            ServerCondition::Ok { role, .. } => role != ServerRole::Joining,
            // The server passed the handshake, so it is only slow.
            ServerCondition::Unanswered(_) => true,
            _ => false,
        };
        let replaced = ServerCondition::Failed(Cause::OtherCluster);
        servers.iter().any(|server| server.condition == replaced)
            && servers.iter().filter(is_original).count() < needed
    }
}

impl Call<'_> {
    /// Runs the attempts of a call, but fails a read as soon as the cluster is known to be
    /// replaced. A write runs until its deadline, because its outcome may be unknown.
    pub(super) async fn unless_replaced<T>(
        &self,
        attempts: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        tokio::select! {
            biased;
            result = attempts => result,
            error = self.replaced(), if self.kind.is_read() => Err(error),
        }
    }

    async fn replaced(&self) -> ClientError {
        let pool = &self.inner.pool;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_other = |index| pool.last_failure(index) == Some(ConnectError::OtherCluster);
            if pool.endpoints().into_keys().any(is_other) {
                let error = self.without_server(self.inner.diagnose(STATUS_TIMEOUT).await);
                if error.is_cluster_replaced() {
                    return error;
                }
            }
        }
    }

    /// Whether the handshake could not check the cluster ID because the server had none yet. The
    /// server may have joined another cluster since then.
    pub(super) fn is_unverified(&self, pooled: &PooledConnection) -> bool {
        pooled.connection.welcome.cluster_id.is_none()
            && self.inner.pool.target(pooled.index).is_some_and(|(_, it)| it.cluster_id.is_some())
    }

    /// Closes an unverified connection, so that the next handshake checks the server again.
    pub(super) fn skip_unverified(&self, pooled: &PooledConnection) -> Retry {
        pooled.connection.close("the server had not joined a cluster yet", u64::MAX);
        self.attempts().leave(&self.inner.pool, pooled)
    }
}
