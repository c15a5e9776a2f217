//! A lock that is held.

use super::contender::{Contender, key_is_gone};
use crate::api::bytes::IntoBytes;
use crate::api::client::{Client, RETRY_AFTER};
use crate::api::error::Error;
use crate::api::lease::{LeaseGuard, LossReporter, Lost};
use crate::api::txn::{Compare, Op};
use crate::api::write::Set;
use crate::store::txn::Relation;
use crate::store::{Fence, LeaseId, Revision};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

/// A held lock, or the leadership of an election. It lasts until the guard is dropped or the lock
/// is [lost](Self::lost).
///
/// A holder can be paused at any point and lose the lock without noticing. Write through
/// [`client`](Self::client), and pass the [fencing token](Self::fence) to external systems that can
/// check it. The notes on runtimes and dropping in [`LeaseGuard`] also apply.
#[derive(Debug)]
#[must_use = "the lock is released when its guard is dropped"]
pub struct LockGuard {
    client: Client,
    fence: Fence,
    lease: LeaseGuard,
    cleanup: CleanupOnDrop,
    /// The task that watches the key. It ends with the guard.
    _watching: JoinSet<()>,
}

impl LockGuard {
    /// For a contender that was the first at the revision `seen`.
    pub(super) fn new(client: &Client, contender: Contender, seen: Revision) -> LockGuard {
        let (Contender { lease, fence }, mut watching) = (contender, JoinSet::new());
        watching.spawn(watch_key(client.clone(), fence.clone(), seen, lease.loss_reporter()));
        // The key must also be deleted after an enclosing lock is lost.
        let key = HolderKey { client: client.unfenced(), fence: fence.clone(), lease: lease.id() };
        let cleanup = CleanupOnDrop { key: Some(key), runtime: Handle::current() };
        let client = client.fenced(fence.clone());
        LockGuard { client, fence, lease, cleanup, _watching: watching }
    }

    /// Returns a client whose writes are applied only while this lock is held. See
    /// [`Client::fenced`].
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the holder's key and fencing token.
    #[must_use]
    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    /// Returns the lock's lease. Other keys attached to it are deleted when the lock is released.
    pub fn lease(&self) -> &LeaseGuard {
        &self.lease
    }

    /// Checks that the lock is still held, without sending a request.
    ///
    /// # Errors
    /// [`LeaseLost`](crate::ErrorKind::LeaseLost), with the cause.
    pub fn check(&self) -> Result<(), Error> {
        self.lease.check()
    }

    /// Waits until the lock is lost. If the lease expires, this returns before another contender
    /// can acquire the lock. If the key is deleted or the lease is revoked, it returns shortly
    /// afterwards. Blocking code calls [`wait`](Lost::wait) on the result.
    pub fn lost(&self) -> Lost<'_> {
        self.lease.lost()
    }

    /// Changes the value that observers see, without a new election.
    ///
    /// The key stays on the lock's lease: with [`ttl`](Set::ttl) or another [`lease`](Set::lease),
    /// the call fails with [`Usage`](crate::ErrorKind::Usage). Set the TTL of a lock with
    /// [`Lock::ttl`](crate::Lock::ttl).
    pub fn proclaim(&self, value: impl IntoBytes) -> Set {
        self.client.set(&self.fence.key, value).lease(self.lease.id())
    }

    /// Releases the lock, or resigns from the election. Succeeds if the lock was already lost; use
    /// [`check`](Self::check) to detect that. After `Ok`, the holder's key no longer exists, even
    /// if another client had detached it from the lock's lease.
    ///
    /// # Errors
    /// The cluster did not respond. The lock is released when its lease expires at the latest,
    /// unless another client has detached the holder's key from the lease.
    pub async fn release(mut self) -> Result<(), Error> {
        self.lease.revoke().await?;
        if let Some(key) = &self.cleanup.key {
            key.delete_if_detached().await?;
        }
        self.cleanup.key = None;
        Ok(())
    }
}

/// The holder's key, and the lease that it was created on.
#[derive(Debug)]
struct HolderKey {
    client: Client,
    fence: Fence,
    lease: LeaseId,
}

impl HolderKey {
    /// An unfenced write can take the key off its lease, and a revoke then does not delete it. The
    /// read comes first so that an ordinary release adds only one entry to the log.
    async fn delete_if_detached(&self) -> Result<(), Error> {
        let Fence { key, token } = &self.fence;
        let found = self.client.get(key).await?;
        if found.is_some_and(|it| it.create_revision == *token && it.lease != Some(self.lease)) {
            let is_own = Compare::create_revision(key, Relation::Equal, *token);
            // The comparison is false only if the key has been deleted in the meantime.
            let _ = self.client.txn().when(is_own).then(Op::delete(key)).await?;
        }
        Ok(())
    }
}

/// Deletes a detached key in the background, unless a release has completed.
#[derive(Debug)]
struct CleanupOnDrop {
    key: Option<HolderKey>,
    runtime: Handle,
}

impl Drop for CleanupOnDrop {
    fn drop(&mut self) {
        if let Some(key) = self.key.take() {
            self.runtime.spawn(async move { key.delete_if_detached().await });
        }
    }
}

/// Reports when the holder's key is gone. While the cluster does not answer, the lease decides.
async fn watch_key(client: Client, own: Fence, mut seen: Revision, loss: LossReporter) {
    loop {
        let read = async {
            client.wait_for_change(&own.key, seen).await?;
            client.get(&own.key).with_revision().await
        };
        match read.await {
            Ok(read) if read.found.as_ref().is_some_and(|key| key.create_revision == own.token) => {
                seen = read.revision;
            }
            Ok(_) => return loss.report(key_is_gone(&own)),
            Err(error) if error.is_cluster_replaced() || error.is_access_failure() => {
                return loss.report(error.into_lease_lost());
            }
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}
