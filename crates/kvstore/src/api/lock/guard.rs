//! A lock that is held.

use super::contender::{Contender, key_is_gone};
use crate::api::bytes::IntoBytes;
use crate::api::client::{Client, RETRY_AFTER};
use crate::api::error::Error;
use crate::api::lease::{LeaseGuard, LossReporter};
use crate::api::write::Set;
use crate::store::{Fence, Revision};
use tokio::task::JoinSet;

/// A lock that is held, or an election that is led, until the guard is dropped or the lock is
/// [lost](Self::lost).
///
/// A holder can be paused between any two steps and lose the lock meanwhile. So it writes through
/// [`client`](Self::client), and gives the [token](Self::fence) to other systems that can check it.
/// What [`LeaseGuard`] says of runtimes and of dropping holds here too.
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

    /// A client whose writes happen only while this lock is held: see [`Client::fenced`].
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The holder's key and its token.
    #[must_use]
    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    /// The lease of the lock. Other keys on it go with the lock.
    pub fn lease(&self) -> &LeaseGuard {
        &self.lease
    }

    /// Asks whether the lock is still held, without a request.
    ///
    /// # Errors
    /// [`LeaseLost`](crate::ErrorKind::LeaseLost), with the cause.
    pub fn check(&self) -> Result<(), Error> {
        self.lease.check()
    }

    /// Waits until the lock is lost. If its lease runs out, that is before another contender can
    /// have it. If its key is deleted or its lease revoked, it is shortly after.
    pub async fn lost(&self) -> Error {
        self.lease.lost().await
    }

    /// Changes the value that observers see, without a new election.
    pub fn proclaim(&self, value: impl IntoBytes) -> Set {
        self.client.set(&self.fence.key, value).lease(self.lease.id())
    }

    /// Gives the lock to the next contender; in an election, resigns. A lock that was lost before
    /// is no error here: [`check`](Self::check) tells.
    ///
    /// # Errors
    /// The cluster did not answer. The lock is then free after its TTL.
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
