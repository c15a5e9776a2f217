//! Waits that outlast elections and partitions: a contender keeps its place while its server has no
//! leader.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvstore::frontend::Watcher;
use kvstore::service::{ErrorKind, ServiceError};
use kvstore::store::watch::{WatchFilter, WatchItem, WatchPage};
use kvstore::store::{FeatureLevel, KeyVersion, Keys, Rejection, Revision, View};
use kvstore::wire::request::Consistency;
use tokio::time::sleep;
use tonic::Status;

use crate::errors;
use crate::rpc::Call;

/// The pause before a request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The changes of some keys after a revision.
pub(in crate::etcd) struct KeyWatch {
    filter: WatchFilter,
    after: Revision,
    watcher: Option<Watcher>,
    changes: VecDeque<KeyVersion>,
}

impl KeyWatch {
    pub(in crate::etcd) fn changes(keys: Keys, after: Revision) -> KeyWatch {
        let filter = WatchFilter { keys, puts: true, deletes: true, previous: false };
        KeyWatch { filter, after, watcher: None, changes: VecDeque::new() }
    }

    pub(super) fn deletes(keys: Keys, after: Revision) -> KeyWatch {
        let mut watch = KeyWatch::changes(keys, after);
        watch.filter.puts = false;
        watch
    }

    /// Waits for the next change. Returns `None` if changes may have been missed because of a
    /// compaction.
    pub(in crate::etcd) async fn next(
        &mut self,
        call: &Call,
    ) -> Result<Option<KeyVersion>, Status> {
        while self.changes.is_empty() {
            match self.next_page(call).await {
                Ok(Ok(page)) => self.changes.extend(page.items.into_iter().filter_map(change)),
                Ok(Err(_)) => return Ok(None),
                Err(error) => wait_out(error).await?,
            }
        }
        Ok(self.changes.pop_front())
    }

    async fn next_page(
        &mut self,
        call: &Call,
    ) -> Result<Result<WatchPage, Rejection>, ServiceError> {
        let watcher = match &mut self.watcher {
            Some(watcher) => watcher,
            None => {
                let (filter, from) = (self.filter.clone(), Some(Revision(self.after.0 + 1)));
                let watcher = Watcher::start(call.handle(), call.caller(), filter, from).await?;
                self.watcher.insert(watcher)
            }
        };
        watcher.next_page().await
    }
}

fn change(item: WatchItem) -> Option<KeyVersion> {
    if let WatchItem::Change(version, _) = item { Some(version) } else { None }
}

/// A linearizable read of the keys under `prefix` that is retried until there is a leader.
pub(in crate::etcd) async fn read_patiently(
    call: &Call,
    prefix: &Bytes,
) -> Result<Arc<View>, Status> {
    let needs = (Consistency::Linearizable, FeatureLevel::ETCD);
    loop {
        let scope = Keys::Prefix(prefix.clone()).into();
        match call.handle().read(call.caller(), needs, scope, call.timeout()).await {
            Ok(view) => return Ok(view),
            Err(error) => wait_out(error).await?,
        }
    }
}

/// Pauses after an error that passes by itself, and returns any other.
async fn wait_out(error: ServiceError) -> Result<(), Status> {
    if !matches!(error.kind, ErrorKind::NoLeader | ErrorKind::Timeout | ErrorKind::Overloaded) {
        return Err(errors::service(error));
    }
    sleep(RETRY_PAUSE).await;
    Ok(())
}
