//! Waits until a server that has started can serve etcd's clients.

use std::time::Duration;

use kvstore::frontend::Handle;
use kvstore::service::{Caller, Scope};
use kvstore::store::FeatureLevel;
use kvstore::wire::request::Consistency;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Returns `true` when the server is ready, or `false` if it shuts down before that.
pub(super) async fn wait(handle: &Handle) -> bool {
    loop {
        let state = handle.wait_until(|it| it.is_stopping || it.has_leader).await;
        if state.is_stopping {
            return false;
        }
        if state.level >= FeatureLevel::ETCD && is_ready(handle).await {
            return !handle.state().is_stopping;
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// As in etcd, a member is ready when it has caught up and the member list has its client URLs.
async fn is_ready(handle: &Handle) -> bool {
    let needs = (Consistency::Linearizable, FeatureLevel::ETCD);
    handle.read(Caller::Anonymous, needs, Scope::Public, REQUEST_TIMEOUT).await.is_ok() && {
        let report = handle.cluster(Caller::Server, Consistency::Stale, REQUEST_TIMEOUT).await;
        report.is_ok_and(|report| report.is_published)
    }
}
