//! Calls about leases. `guard.rs` has the lease that renews itself.

mod clock;
mod guard;
mod lost;
mod requests;

pub use self::clock::holder_clock;
pub use self::guard::LeaseGuard;
pub(super) use self::guard::LossReporter;
pub use self::lost::Lost;

use self::guard::OnDrop;
use self::requests::{ask, first_keep_alive, grant, keep_alive, revoke};
use super::client::{Client, Pending};
use super::error::Error;
use super::results::Deleted;
use crate::api::holder::LeaseValidity;
use crate::client::{RequestId, Transport, WriteOptions};
use crate::store::{LeaseId, Rejection, Ttl};
use crate::wire::lease::{LeaseStatus, LeaseSubject};
use bytes::Bytes;
use std::fmt;
use std::time::Duration;

/// The state of a lease, as reported by the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The lease ID.
    pub id: LeaseId,
    /// The time to live that each keep-alive restores.
    pub ttl: Duration,
    /// The remaining time on the leader. A holder should use [`LeaseGuard::remaining`] instead.
    pub remaining: Duration,
    /// The attached keys in ascending order. Only [`Client::lease_info`] fills this field.
    pub keys: Vec<Bytes>,
}

/// A lease call that returns a `T`.
#[must_use = "a call does nothing until it is awaited"]
pub struct LeaseCall<T> {
    options: WriteOptions,
    start: Box<dyn FnOnce(WriteOptions) -> Pending<T> + Send + Sync>,
}

impl<T> LeaseCall<T> {
    fn new<F>(
        client: &Client,
        run: impl FnOnce(Transport, WriteOptions) -> F + Send + Sync + 'static,
    ) -> LeaseCall<T>
    where
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let (client, options) = (client.transport.clone(), WriteOptions::default());
        LeaseCall { options, start: Box::new(move |options| Box::pin(run(client, options))) }
    }

    /// Sets the timeout of each request of this call.
    pub fn timeout(mut self, timeout: Duration) -> LeaseCall<T> {
        self.options.timeout = Some(timeout);
        self
    }
}

impl LeaseCall<LeaseId> {
    /// Sets the request ID of this grant. See [`Set::request_id`](crate::Set::request_id).
    pub fn request_id(mut self, id: RequestId) -> Self {
        self.options.request = Some(id);
        self
    }
}

impl LeaseCall<Deleted> {
    /// Sets the request ID of this revoke. See [`Set::request_id`](crate::Set::request_id).
    pub fn request_id(mut self, id: RequestId) -> Self {
        self.options.request = Some(id);
        self
    }
}

impl<T> IntoFuture for LeaseCall<T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pending<T>;

    fn into_future(self) -> Pending<T> {
        (self.start)(self.options)
    }
}

impl<T> fmt::Debug for LeaseCall<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("LeaseCall").field("options", &self.options).finish_non_exhaustive()
    }
}

/// Leases. A TTL is rounded up to whole seconds. A call for a lease that does not exist fails with
/// [`LeaseLost`](crate::ErrorKind::LeaseLost).
impl Client {
    /// Grants a lease and keeps it alive. Dropping the guard revokes the lease.
    pub fn lease(&self, ttl: Duration) -> LeaseCall<LeaseGuard> {
        LeaseCall::new(self, async move |client, options| {
            let (ttl, sent) = (check_ttl(ttl)?, holder_clock());
            let id = grant(&client, ttl, options).await?;
            let mut validity = LeaseValidity::new(ttl, sent);
            // A grant that has waited for an election may have used up its time.
            if validity.renew_at() <= holder_clock() {
                validity = first_keep_alive(&client, id, options.timeout).await?;
            }
            Ok(LeaseGuard::start(client, id, validity, (OnDrop::Revoke, Vec::new())))
        })
    }

    /// Keeps an existing lease alive. After the guard is dropped, the lease expires normally.
    pub fn keep_alive(&self, id: LeaseId) -> LeaseCall<LeaseGuard> {
        let fences = self.fences.clone();
        LeaseCall::new(self, async move |client, options| {
            let validity = first_keep_alive(&client, id, options.timeout).await?;
            Ok(LeaseGuard::start(client, id, validity, (OnDrop::LetExpire, fences)))
        })
    }

    /// Grants a lease without keeping it alive.
    pub fn grant_lease(&self, ttl: Duration) -> LeaseCall<LeaseId> {
        LeaseCall::new(self, async move |client, options| {
            grant(&client, check_ttl(ttl)?, options).await
        })
    }

    /// Sends one keep-alive, which resets the remaining time of a lease to its TTL.
    pub fn keep_alive_once(&self, id: LeaseId) -> LeaseCall<LeaseInfo> {
        LeaseCall::new(self, async move |client, options| {
            Ok(keep_alive(&client, id, options.timeout).await?.into())
        })
    }

    /// Revokes a lease and deletes its keys in one revision. A [fenced](Client::fenced) revoke
    /// needs feature level 6.
    pub fn revoke_lease(&self, id: LeaseId) -> LeaseCall<Deleted> {
        let fences = self.fences.clone();
        LeaseCall::new(self, async move |client, options| {
            Ok(revoke(&client, id, fences, options).await?.ok_or(Rejection::NoSuchLease(id))?)
        })
    }

    /// Reads a lease and its keys. A long key list is read in pages, which may reflect different
    /// revisions.
    pub fn lease_info(&self, id: LeaseId) -> LeaseCall<LeaseInfo> {
        LeaseCall::new(self, async move |client, options| {
            let mut keys: Vec<Bytes> = Vec::new();
            loop {
                let subject = LeaseSubject::Show(id, keys.last().cloned().unwrap_or_default());
                let mut page = ask(&client, subject, options.timeout).await?;
                keys.append(&mut page.keys);
                if !page.has_more {
                    let lease = page.leases.pop().ok_or_else(Error::wrong_answer)?;
                    return Ok(LeaseInfo { keys, ..lease.into() });
                }
            }
        })
    }

    /// Reads all leases, oldest first, without their keys.
    pub fn list_leases(&self) -> LeaseCall<Vec<LeaseInfo>> {
        LeaseCall::new(self, async move |client, options| {
            let (mut leases, mut after) = (Vec::new(), None);
            loop {
                let page = ask(&client, LeaseSubject::List(after), options.timeout).await?;
                after = page.leases.last().map(|last| last.grant);
                leases.extend(page.leases.into_iter().map(LeaseInfo::from));
                if !page.has_more {
                    return Ok(leases);
                }
            }
        })
    }
}

impl From<LeaseStatus> for LeaseInfo {
    fn from(LeaseStatus { grant, ttl, remaining_ms }: LeaseStatus) -> LeaseInfo {
        let remaining = Duration::from_millis(remaining_ms);
        LeaseInfo { id: grant.id, ttl: ttl.duration(), remaining, keys: Vec::new() }
    }
}

pub(super) fn check_ttl(ttl: Duration) -> Result<Ttl, Error> {
    let wrong = || Error::usage(format!("a TTL of {ttl:?} is not between 1 second and 136 years"));
    Ttl::at_least(ttl).ok_or_else(wrong)
}
