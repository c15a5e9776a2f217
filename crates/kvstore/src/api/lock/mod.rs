//! Locks and elections, which are the same queue of keys: `holder.rs` has its rules.
//! This file waits in the queue, `guard.rs` holds the lock, and `observe.rs` looks on.

mod contender;
mod guard;
mod observe;

pub use self::guard::LockGuard;
pub use self::observe::Observer;

use self::contender::{Contender, key_is_gone};
use super::bytes::IntoBytes;
use super::client::{Client, Pending};
use super::error::{Error, ErrorKind};
use super::lease::LeaseGuard;
use super::read::{KeyValue, Page};
use super::txn::OpResult;
use crate::api::holder::{self, QueueEntry, QueuePosition};
use crate::store::command::Words;
use crate::store::{Fence, LeaseId, Revision};
use bytes::Bytes;
use std::fmt;
use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a contender that gives up waits for its key to be deleted.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

type OnWait = Arc<dyn Fn(WaitStatus<'_>) + Send + Sync>;

/// The reason why a contender is waiting. Passed to [`Lock::on_wait`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum WaitStatus<'a> {
    /// These keys are ahead in the queue. The first is the holder's.
    Behind(&'a [KeyValue]),
    /// The contender could not join the queue, and will retry.
    Outage(&'a Error),
}

/// A call that acquires a lock or campaigns in an election. Created by [`Client::lock`] and
/// [`Client::campaign`].
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let lock = kv.lock("locks/report").await?;
/// // The store refuses this client's writes once the lock is lost.
/// lock.client().set("report/latest", "42").await?;
/// lock.release().await
/// # }
/// ```
///
/// Contenders acquire the lock in order of arrival. A queued contender keeps waiting through
/// cluster outages, and rejoins the queue if it loses its lease. Dropping the future leaves the
/// queue. Each request uses the client's timeout.
///
/// Locks are not reentrant. A client that is [fenced](Client::fenced) by the holder of this lock
/// would wait for itself, so the call fails with [`Usage`](ErrorKind::Usage) instead.
///
/// All keys under `NAME/` belong to the lock. A key without a lease there would hold the lock
/// forever, so the call fails with [`Refused`](ErrorKind::Refused).
#[derive(Clone)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Lock {
    client: Client,
    name: Bytes,
    value: Bytes,
    ttl: Duration,
    waits_for_cluster: bool,
    on_wait: Option<OnWait>,
}

/// Locks and elections. They use the same key layout as etcd's `concurrency` package.
impl Client {
    /// Acquires the named lock, and waits if another contender holds it.
    pub fn lock(&self, name: impl IntoBytes) -> Lock {
        self.campaign(name, Bytes::new())
    }

    /// Waits to become the leader of the named election. An election is a lock with a value, such
    /// as an address, that others can [observe](Client::observe).
    pub fn campaign(&self, name: impl IntoBytes, value: impl IntoBytes) -> Lock {
        let (name, value) = (name.into_bytes(), value.into_bytes());
        Lock {
            client: self.clone(),
            name,
            value,
            ttl: Lock::DEFAULT_TTL,
            waits_for_cluster: false,
            on_wait: None,
        }
    }

    /// Follows the leader of an election, or the holder of a lock.
    ///
    /// # Errors
    /// No server could serve the request, or the name is empty.
    pub async fn observe(&self, name: impl IntoBytes) -> Result<Observer, Error> {
        Observer::start(self.clone(), checked_prefix(&name.into_bytes())?).await
    }
}

fn checked_prefix(name: &[u8]) -> Result<Bytes, Error> {
    match name.is_empty() {
        true => Err(Error::usage("the name of a lock or an election must not be empty")),
        false => Ok(holder::lock_prefix(name)),
    }
}

impl Lock {
    /// The default TTL of a lock's lease.
    pub const DEFAULT_TTL: Duration = Duration::from_secs(15);

    /// Sets the TTL of the lease, which determines how long a crashed holder keeps the lock.
    pub fn ttl(self, ttl: Duration) -> Lock {
        Lock { ttl, ..self }
    }

    /// Keeps retrying if the cluster is unavailable at the start. By default the call then fails.
    pub fn wait_for_cluster(self) -> Lock {
        Lock { waits_for_cluster: true, ..self }
    }

    /// Calls `notify` each time the contender starts to wait.
    pub fn on_wait(self, notify: impl Fn(WaitStatus<'_>) + Send + Sync + 'static) -> Lock {
        Lock { on_wait: Some(Arc::new(notify)), ..self }
    }

    /// Acquires the lock if it is free, and returns `None` otherwise.
    ///
    /// # Errors
    /// The same errors as when the call is awaited.
    pub async fn try_acquire(self) -> Result<Option<LockGuard>, Error> {
        self.acquire_until(ready(())).await
    }

    /// Waits at most `timeout` for the lock, then leaves the queue and returns `None`. At least one
    /// attempt is always made, and the client's timeout applies to the requests of that attempt.
    ///
    /// # Errors
    /// The same errors as when the call is awaited.
    pub async fn acquire_timeout(self, timeout: Duration) -> Result<Option<LockGuard>, Error> {
        let started = Instant::now();
        // The timer is created late, so that a missing runtime is an error and not a panic.
        let expired = async { tokio::time::sleep(timeout.saturating_sub(started.elapsed())).await };
        self.acquire_until(expired).await
    }

    /// Waits for the lock until `give_up` completes, then leaves the queue and returns `None`. At
    /// least one attempt is always made.
    ///
    /// # Errors
    /// The same errors as when the call is awaited.
    pub async fn acquire_until(
        self,
        give_up: impl Future<Output = ()>,
    ) -> Result<Option<LockGuard>, Error> {
        checked_prefix(&self.name)?;
        let mut give_up = pin!(give_up);
        let (mut joined, mut former) = (self.enqueue().await, None);
        loop {
            match joined {
                Ok((contender, queue)) => {
                    match self.wait(&contender, queue, give_up.as_mut()).await {
                        Ok(Some(seen)) => {
                            return Ok(Some(LockGuard::new(&self.client, contender, seen)));
                        }
                        Err(error) if error.kind() == ErrorKind::LeaseLost => {
                            former = Some(contender.lease.id());
                        }
                        ended => {
                            leave(contender.lease).await;
                            return ended.map(|_| None);
                        }
                    }
                }
                Err(error) if former.is_some() || self.waits_for_cluster => {
                    self.client.wait_out(error.clone()).await?;
                    self.notify(WaitStatus::Outage(&error));
                }
                Err(error) => return Err(error),
            }
            joined = tokio::select! {
                biased;
                () = &mut give_up => return Ok(None),
                joined = self.enqueue_again(former) => joined,
            };
        }
    }

    fn notify(&self, status: WaitStatus<'_>) {
        self.on_wait.iter().for_each(|notify| notify(status));
    }

    /// Joins the queue, and reads it.
    async fn enqueue(&self) -> Result<(Contender, Page), Error> {
        let lease = self.client.lease(self.ttl).await.map_err(Error::lock_not_taken)?;
        let txn = holder::enqueue(&self.name, lease.id(), self.value.clone());
        let done = self.client.txn().with_transaction(txn).await;
        let error = match done.and_then(|done| Ok(done.into_results()?.pop())) {
            Ok(Some(OpResult::List(queue))) => {
                let fence = Fence::new(holder::lock_key(&self.name, lease.id()), queue.revision);
                return Ok((Contender { lease, fence }, queue));
            }
            Ok(_) => Error::wrong_answer(),
            Err(error) if error.kind() == ErrorKind::LeaseLost && lease.check().is_err() => {
                Error::new(ErrorKind::TimedOut, "the lock was not acquired within its TTL")
            }
            Err(error) => error.lock_not_taken(),
        };
        leave(lease).await;
        Err(error)
    }

    /// The same after an outage. A new leader may have reset the time of the former lease, whose
    /// key would then be ahead in the queue.
    async fn enqueue_again(&self, former: Option<LeaseId>) -> Result<(Contender, Page), Error> {
        if let Some(id) = former
            && let Err(error) = self.client.unfenced().revoke_lease(id).await
            && error.kind() != ErrorKind::LeaseLost
        {
            return Err(error.lock_not_taken());
        }
        self.enqueue().await
    }

    /// Waits until the contender is the first, and says at which revision it was; `None` if it
    /// gives up.
    async fn wait(
        &self,
        Contender { lease, fence }: &Contender,
        mut queue: Page,
        give_up: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<Revision>, Error> {
        let until_first = async {
            while let Some(predecessor) = self.predecessor(fence, &queue)? {
                queue.entries.retain(|entry| entry.create_revision < fence.token);
                queue.entries.sort_by_key(|entry| entry.create_revision);
                self.notify(WaitStatus::Behind(&queue.entries));
                self.check_not_behind_itself(&queue.entries).await?;
                queue = self.queue_after_change(&predecessor, queue.revision).await?;
            }
            // After an outage the lease may be almost over, and the holder would have to stop.
            lease.wait_for_remaining(self.ttl / 2).await;
            Ok(Some(queue.revision))
        };
        tokio::select! {
            biased;
            lost = lease.lost() => Err(lost),
            first = until_first => first,
            () = give_up => Ok(None),
        }
    }

    /// Fails if a key ahead in the queue is one of the client's own fences.
    async fn check_not_behind_itself(&self, ahead: &[KeyValue]) -> Result<(), Error> {
        let is_own = |fence: &&Fence| {
            ahead.iter().any(|it| it.key == fence.key && it.create_revision == fence.token)
        };
        let Some(own) = self.client.fences.iter().find(is_own) else { return Ok(()) };
        // A caller that gives up at this point, as `try_acquire` does, gets `None` instead.
        tokio::task::yield_now().await;
        Err(Error::usage(format!(
            "the lock `{}` would wait for {own}, which this client runs under; locks are not \
             reentrant, so use a different name",
            Words(&self.name)
        )))
    }

    /// The key right before the contender's; `None` if it is the first.
    fn predecessor(&self, own: &Fence, queue: &Page) -> Result<Option<Bytes>, Error> {
        let entries = queue.entries.iter().map(|entry| QueueEntry {
            key: &entry.key,
            create_revision: entry.create_revision,
            lease: entry.lease,
        });
        match holder::queue_position(own, &entries.collect::<Vec<_>>()) {
            QueuePosition::First => Ok(None),
            QueuePosition::Behind(key) => Ok(Some(key.clone())),
            QueuePosition::Missing => Err(key_is_gone(own)),
            QueuePosition::BlockedBy(key) => {
                let (key, name) = (Words(key), Words(&self.name));
                let text = format!(
                    "the key `{key}` has no lease and would hold `{name}` forever; delete it, or \
                     use a name that is not a prefix of other keys, such as `locks/{name}`"
                );
                Err(Error::new(ErrorKind::Refused, text))
            }
        }
    }

    async fn queue_after_change(&self, key: &Bytes, seen: Revision) -> Result<Page, Error> {
        self.client.wait_for_change(key, seen).await?;
        loop {
            match self.client.list(holder::lock_prefix(&self.name)).await {
                Err(error) => self.client.wait_out(error).await?,
                queue => return queue,
            }
        }
    }
}

/// Takes a contender's key out of the queue. If that fails, it goes when the lease expires.
async fn leave(lease: LeaseGuard) {
    let _ = tokio::time::timeout(LEAVE_TIMEOUT, lease.revoke()).await;
}

impl IntoFuture for Lock {
    type Output = Result<LockGuard, Error>;
    type IntoFuture = Pending<LockGuard>;

    fn into_future(self) -> Self::IntoFuture {
        let given_up = || Error::unexpected("the wait for the lock ended unexpectedly");
        Box::pin(async move { self.acquire_until(pending()).await?.ok_or_else(given_up) })
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Lock({}, TTL {:?})", Words(&self.name), self.ttl)
    }
}
