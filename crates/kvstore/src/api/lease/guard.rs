//! A lease that a task renews, and whose holder learns when it is lost.

use super::clock::{holder_clock, sleep_until};
use super::lost::Lost;
use super::requests::{keep_alive, revoke};
use crate::api::client::RETRY_AFTER;
use crate::api::error::{Error, ErrorKind};
use crate::api::holder::LeaseValidity;
use crate::client::{Transport, WriteOptions};
use crate::store::{Fence, LeaseId};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// What one keep-alive may take. A shorter limit of the client would end it before it has found a
/// new leader.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a lease alive by renewing it five times per TTL. Created by
/// [`Client::lease`](crate::Client::lease).
///
/// ```no_run
/// # use std::time::Duration;
/// # async fn serve() {}
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let lease = kv.lease(Duration::from_secs(10)).await?;
/// kv.set("services/web/1", "10.0.0.7:80").lease(lease.id()).await?;
/// tokio::select! {
///     lost = lease.lost() => return Err(lost),
///     () = serve() => {}
/// }
/// lease.revoke().await
/// # }
/// ```
///
/// The guard considers the lease lost when the cluster reports that it has ended, or when almost
/// one TTL has passed since the last acknowledged keep-alive was sent. The holder therefore learns
/// of the loss before the lease can expire. A lost lease is never renewed. A revoke by another
/// client, or the loss of the permission to renew, is detected at the next keep-alive.
///
/// The keep-alives are sent by a task on the runtime that created the guard, so do not block that
/// runtime. Call [`revoke`](Self::revoke) before the program exits, because dropping the guard only
/// starts the revoke in the background. Dropping a guard from
/// [`keep_alive`](crate::Client::keep_alive) only stops the keep-alives.
#[derive(Debug)]
#[must_use = "the lease is renewed only while its guard exists"]
pub struct LeaseGuard {
    client: Transport,
    id: LeaseId,
    state: watch::Sender<LeaseState>,
    renewing: JoinHandle<()>,
    runtime: Handle,
    on_drop: OnDrop,
    /// The fences of a revoke. A lease that the guard has granted itself needs none.
    fences: Vec<Fence>,
}

/// What becomes of a lease when its guard is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnDrop {
    Revoke,
    LetExpire,
}

/// The clock is read only under the lock of this state, so a lease that a caller has seen lost is
/// not renewed afterwards.
#[derive(Debug)]
struct LeaseState {
    validity: LeaseValidity,
    /// The cluster has said that it is over.
    ended: Option<Error>,
    /// Why the latest keep-alive has failed.
    failure: Option<Error>,
}

/// Lets another task declare a lease lost.
#[derive(Debug)]
pub(in crate::api) struct LossReporter(watch::Sender<LeaseState>);

impl LossReporter {
    pub(in crate::api) fn report(&self, cause: Error) {
        self.0.send_modify(|state| state.ended = state.ended.take().or(Some(cause)));
    }
}

impl LeaseState {
    fn remaining(&self) -> Duration {
        if self.ended.is_some() { Duration::ZERO } else { self.validity.remaining(holder_clock()) }
    }
}

impl LeaseGuard {
    pub(super) fn start(
        client: Transport,
        id: LeaseId,
        validity: LeaseValidity,
        (on_drop, fences): (OnDrop, Vec<Fence>),
    ) -> LeaseGuard {
        let state = watch::Sender::new(LeaseState { validity, ended: None, failure: None });
        let runtime = Handle::current();
        let renewing = runtime.spawn(renew(client.clone(), id, state.clone()));
        LeaseGuard { client, id, state, renewing, runtime, on_drop, fences }
    }

    /// Returns the lease ID, for [`Set::lease`](crate::Set::lease).
    #[must_use]
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// Returns how long the lease is guaranteed not to expire, even without another keep-alive.
    /// Returns zero once the lease is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.state.borrow().remaining()
    }

    /// Checks that the lease is still valid, without sending a request.
    ///
    /// # Errors
    /// [`LeaseLost`](ErrorKind::LeaseLost), with the cause.
    pub fn check(&self) -> Result<(), Error> {
        let state = self.state.borrow();
        if !state.remaining().is_zero() {
            return Ok(());
        }
        Err(state.ended.clone().unwrap_or_else(|| {
            let cause = state.failure.as_ref().map(|it| format!(": {it}")).unwrap_or_default();
            let text = format!("lease {} could not be renewed in time{cause}", self.id);
            Error::new(ErrorKind::LeaseLost, text)
        }))
    }

    /// Waits until the lease is lost, and returns the error of [`check`](Self::check). This method
    /// is cancel safe. Blocking code calls [`wait`](Lost::wait) on the result.
    pub fn lost(&self) -> Lost<'_> {
        Lost(Box::pin(self.until_lost()))
    }

    async fn until_lost(&self) -> Error {
        let mut changes = self.state.subscribe();
        loop {
            if let Err(lost) = self.check() {
                return lost;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(holder_clock() + self.remaining()) => {}
            }
        }
    }

    /// Revokes the lease and deletes its keys. Succeeds if the lease has already ended.
    ///
    /// # Errors
    /// The cluster did not respond, or the guard is from [`keep_alive`](crate::Client::keep_alive)
    /// and a fence of its client does not hold. The guard no longer renews the lease.
    pub async fn revoke(mut self) -> Result<(), Error> {
        self.renewing.abort();
        let fences = std::mem::take(&mut self.fences);
        let revoked = revoke(&self.client, self.id, fences, WriteOptions::default()).await;
        self.on_drop = OnDrop::LetExpire;
        revoked.map(drop)
    }

    /// Stops the keep-alives without revoking the lease. The lease expires unless another
    /// [`keep_alive`](crate::Client::keep_alive) takes over.
    pub fn detach(mut self) -> LeaseId {
        self.on_drop = OnDrop::LetExpire;
        self.id
    }

    /// Waits until at least `time` remains.
    pub(in crate::api) async fn wait_for_remaining(&self, time: Duration) {
        // `wait_for` may yield although it need not, which would end an attempt that does not wait.
        if self.remaining() >= time {
            return;
        }
        // The sender is in `self`, so the wait cannot fail.
        let _ = self.state.subscribe().wait_for(|state| state.remaining() >= time).await;
    }

    pub(in crate::api) fn loss_reporter(&self) -> LossReporter {
        LossReporter(self.state.clone())
    }
}

impl Drop for LeaseGuard {
    fn drop(&mut self) {
        self.renewing.abort();
        if self.on_drop == OnDrop::Revoke {
            let (client, id) = (self.client.clone(), self.id);
            let options = WriteOptions::default();
            self.runtime.spawn(async move { revoke(&client, id, Vec::new(), options).await });
        }
    }
}

/// Sends keep-alives until the lease is lost.
async fn renew(client: Transport, id: LeaseId, state: watch::Sender<LeaseState>) {
    client.discover_members().await;
    loop {
        let due = state.borrow().validity.renew_at();
        sleep_until(due).await;
        let (sent, remaining) = (holder_clock(), state.borrow().remaining());
        if remaining.is_zero() {
            return;
        }
        match keep_alive(&client, id, Some(KEEP_ALIVE_TIMEOUT.min(remaining))).await {
            Ok(_) => state.send_modify(|state| {
                state.validity.on_renewed(sent, holder_clock());
                state.failure = None;
            }),
            Err(error) if error.kind() == ErrorKind::LeaseLost => {
                return LossReporter(state).report(error);
            }
            Err(error) if error.is_cluster_replaced() || error.is_access_failure() => {
                return LossReporter(state).report(error.into_lease_lost());
            }
            Err(error) => {
                state.send_modify(|state| state.failure = Some(error));
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }
}
