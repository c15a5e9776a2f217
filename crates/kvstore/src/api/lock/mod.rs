//! Locks and elections, which are the same queue of keys: `holder.rs` has its rules.
//! This file waits in the queue, `guard.rs` holds the lock, and `observe.rs` looks on.

mod guard;
mod observe;

pub use self::guard::LockGuard;
pub use self::observe::Observer;

use super::{
    Client, Error, ErrorKind, IntoBytes, KeyValue, LeaseGuard, OpResult, Page, Pending, RETRY_AFTER,
};
use crate::holder::{self, QueueEntry, QueuePosition};
use crate::store::command::Words;
use crate::store::{Fence, Revision};
use bytes::Bytes;
use std::fmt;
use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

/// The TTL of a lock, unless the call has another.
const TTL: Duration = Duration::from_secs(15);

/// Is told the holder of a lock, and the key that the contender waits for.
type OnWait = Arc<dyn Fn(&KeyValue, &Bytes) + Send + Sync>;

/// Waits for a lock, or to lead: [`Client::lock`], [`Client::campaign`].
///
/// ```no_run
/// # async fn example(kv: kvstore::Client) -> Result<(), kvstore::Error> {
/// let lock = kv.lock("locks/report").await?;
/// // The store refuses the writes of this client once the lock is another's.
/// lock.client().set("report/latest", "42").await?;
/// lock.release().await
/// # }
/// ```
///
/// Contenders get the lock in the order in which they came. Once in the queue, a contender outlasts
/// outages of the cluster; if it loses its lease, it joins the queue again. Dropping the future
/// leaves the queue. A lock is not reentrant.
///
/// All keys below `NAME/` belong to the lock. One without a lease would hold it for ever, so the
/// call is then [refused](ErrorKind::Refused).
#[derive(Clone)]
#[must_use = "a call does nothing until it is awaited"]
pub struct Lock {
    client: Client,
    name: Bytes,
    value: Bytes,
    ttl: Duration,
    on_wait: Option<OnWait>,
}

/// A contender whose key is in the queue.
struct Contender {
    lease: LeaseGuard,
    fence: Fence,
}

/// Locks and elections. They use the keys of etcd's `concurrency` package.
impl Client {
    /// Waits until this program holds the lock of this name.
    pub fn lock(&self, name: impl IntoBytes) -> Lock {
        self.campaign(name, Bytes::new())
    }

    /// Waits until this program leads the election of this name. That is a lock with a value, such
    /// as an address, which others can [observe](Client::observe).
    pub fn campaign(&self, name: impl IntoBytes, value: impl IntoBytes) -> Lock {
        let (name, value) = (name.into_bytes(), value.into_bytes());
        Lock { client: self.clone(), name, value, ttl: TTL, on_wait: None }
    }

    /// Follows who leads an election, or holds a lock.
    ///
    /// # Errors
    /// No server could answer, or the name is empty.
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
    /// So long after a holder has died the next one gets the lock; 15 seconds unless it is set.
    pub fn ttl(self, ttl: Duration) -> Lock {
        Lock { ttl, ..self }
    }

    /// Calls `notify` whenever a wait begins: with the holder, and the key right before this
    /// contender's.
    pub fn on_wait(self, notify: impl Fn(&KeyValue, &Bytes) + Send + Sync + 'static) -> Lock {
        Lock { on_wait: Some(Arc::new(notify)), ..self }
    }

    /// Takes the lock if it is free; `None` if it is not.
    ///
    /// # Errors
    /// Those of awaiting the call.
    pub async fn try_acquire(self) -> Result<Option<LockGuard>, Error> {
        self.acquire_until(ready(())).await
    }

    /// Waits until `give_up` ends, such as a `tokio::time::sleep`; then leaves the queue and gives
    /// `None`. A lock that is free is taken in any case.
    ///
    /// # Errors
    /// Those of awaiting the call.
    pub async fn acquire_until(
        self,
        give_up: impl Future<Output = ()>,
    ) -> Result<Option<LockGuard>, Error> {
        checked_prefix(&self.name)?;
        let mut give_up = pin!(give_up);
        let (mut contender, mut queue) = self.enqueue().await?;
        loop {
            let waited = tokio::select! {
                biased;
                lost = contender.lease.lost() => Err(lost),
                waited = self.wait(&contender, queue, give_up.as_mut()) => waited,
            };
            match waited {
                Ok(Some(revision)) => {
                    return Ok(Some(LockGuard::new(&self.client, contender, revision)));
                }
                Err(error) if error.kind() == ErrorKind::LeaseLost => {}
                left => {
                    // If that fails, the key goes when the lease expires.
                    let _ = contender.lease.revoke().await;
                    return left.map(|_| None);
                }
            }
            (contender, queue) = tokio::select! {
                biased;
                () = &mut give_up => return Ok(None),
                again = self.enqueue_again(contender) => again?,
            };
        }
    }

    /// Joins the queue, and reads it.
    async fn enqueue(&self) -> Result<(Contender, Page), Error> {
        let lease = self.client.lease(self.ttl).await.map_err(Error::lock_not_taken)?;
        let txn = holder::enqueue(&self.name, lease.id(), self.value.clone());
        let done = self.client.txn().with_transaction(txn).await;
        let mut results = done.and_then(|it| it.into_results()).map_err(Error::lock_not_taken)?;
        let Some(OpResult::List(queue)) = results.pop() else { return Err(Error::wrong_answer()) };
        let fence = Fence::new(holder::lock_key(&self.name, lease.id()), queue.revision);
        Ok((Contender { lease, fence }, queue))
    }

    /// Joins the queue once the cluster answers again. A new leader may have given the former lease
    /// its full time, so that is revoked first.
    async fn enqueue_again(&self, former: Contender) -> Result<(Contender, Page), Error> {
        loop {
            let joined = match self.client.revoke_lease(former.lease.id()).await {
                Err(error) if error.kind() != ErrorKind::LeaseLost => Err(error.lock_not_taken()),
                _ => self.enqueue().await,
            };
            match joined {
                Err(error) => self.client.wait_out(error).await?,
                joined => return joined,
            }
        }
    }

    /// Waits until the contender is the first, and says at which revision it was.
    async fn wait(
        &self,
        contender: &Contender,
        mut queue: Page,
        mut give_up: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<Option<Revision>, Error> {
        while let Some(previous) = self.previous_key(&contender.fence, &queue)? {
            let holder = queue.entries.iter().min_by_key(|entry| entry.create_revision);
            if let Some((notify, holder)) = self.on_wait.as_ref().zip(holder) {
                notify(holder, &previous);
            }
            queue = tokio::select! {
                biased;
                () = &mut give_up => return Ok(None),
                queue = self.queue_after_change(&previous, queue.revision) => queue?,
            };
        }
        // After an outage the lease may be almost over, and the holder would have to stop at once.
        contender.lease.wait_for_remaining(self.ttl / 2).await;
        Ok(Some(queue.revision))
    }

    /// The key right before the contender's; `None` if it is the first.
    fn previous_key(&self, own: &Fence, queue: &Page) -> Result<Option<Bytes>, Error> {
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
                    "the key `{key}` has no lease, and would hold `{name}` for ever; delete it, or \
                     take a name below which there is no data, such as `locks/{name}`"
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

impl Client {
    /// Waits until a key may have changed after the revision `seen`.
    async fn wait_for_change(&self, key: &Bytes, seen: Revision) -> Result<(), Error> {
        loop {
            let watch = self.watch(key).since(Revision(seen.0.saturating_add(1)));
            match async { watch.await?.next().await }.await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Compacted => {
                    // Where no history is kept, this comes to polling.
                    tokio::time::sleep(RETRY_AFTER).await;
                    return Ok(());
                }
                Err(error) => self.wait_out(error).await?,
            }
        }
    }
}

fn key_is_gone(own: &Fence) -> Error {
    let text = format!("the key `{}` was deleted, or its lease has ended", Words(&own.key));
    Error::new(ErrorKind::LeaseLost, text)
}

impl IntoFuture for Lock {
    type Output = Result<LockGuard, Error>;
    type IntoFuture = Pending<LockGuard>;

    fn into_future(self) -> Self::IntoFuture {
        let given_up = || Error::unexpected("a wait without a limit has ended");
        Box::pin(async move { self.acquire_until(pending()).await?.ok_or_else(given_up) })
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Lock({}, TTL {:?})", Words(&self.name), self.ttl)
    }
}
