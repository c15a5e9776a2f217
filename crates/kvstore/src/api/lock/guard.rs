//! A lock that is held.

use super::contender::{Contender, key_is_gone};
use crate::api::bytes::IntoBytes;
use crate::api::client::{Client, RETRY_AFTER};
use crate::api::error::Error;
use crate::api::lease::{LeaseGuard, LossReporter};
use crate::api::write::Set;
use crate::store::{Fence, Revision};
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
    /// The task that watches the key. It ends with the guard.
    _watching: JoinSet<()>,
}

impl LockGuard {
    /// For a contender that was the first at the revision `seen`.
    pub(super) fn new(client: &Client, contender: Contender, seen: Revision) -> LockGuard {
        let (Contender { lease, fence }, mut watching) = (contender, JoinSet::new());
        watching.spawn(watch_key(client.clone(), fence.clone(), seen, lease.loss_reporter()));
        LockGuard { client: client.fenced(fence.clone()), fence, lease, _watching: watching }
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
    /// afterwards.
    pub async fn lost(&self) -> Error {
        self.lease.lost().await
    }

    /// Changes the value that observers see, without a new election.
    pub fn proclaim(&self, value: impl IntoBytes) -> Set {
        self.client.set(&self.fence.key, value).lease(self.lease.id())
    }

    /// Releases the lock, or resigns from the election. Succeeds if the lock was already lost; use
    /// [`check`](Self::check) to detect that.
    ///
    /// # Errors
    /// The cluster did not respond. The lock is released when its lease expires.
    pub async fn release(self) -> Result<(), Error> {
        self.lease.revoke().await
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
            Err(_) => tokio::time::sleep(RETRY_AFTER).await,
        }
    }
}
