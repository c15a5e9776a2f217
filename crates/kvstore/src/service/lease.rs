//! Keep-alives and lease queries. They are confirmed like linearizable reads, and served only by
//! the leader, which has the timers.

use std::time::Duration;

use bytes::Bytes;

use super::authorize::may_renew_early;
use super::error::{ErrorKind, ServiceError};
use super::host::Host;
use super::request::{Operation, Request};
use super::response::ResponseBody;
use crate::leader::lease_timers::{LeaseTimers, Renewal};
use crate::store::auth::LEASE_PAGE_MAX;
use crate::store::{LeaseRecord, Leases, PageBudget, Rejection};
use crate::wire::lease::{LeasePage, LeaseStatus, LeaseSubject};

/// The maximum number of leases or keys in one response. Authorization checks that many leases.
const PAGE_ENTRIES_MAX: usize = LEASE_PAGE_MAX;

/// Renews a lease when its keep-alive arrives, so that it does not expire while a slow disk delays
/// the confirmation.
#[inline]
pub(super) fn renew_on_arrival(host: &mut impl Host, request: &Request, now: Duration) {
    if let Operation::Lease(subject) = &request.operation
        && let LeaseSubject::KeepAlive(id) = **subject
        && may_renew_early(host, request)
        && let Some((leases, timers)) = host.lease_timers()
    {
        timers.renew(leases, id, now);
    }
}

/// The result of an attempt to serve a request.
pub(super) enum Served {
    Done(Result<ResponseBody, ServiceError>),
    /// The keep-alive must be served again after the lease's checkpoint was removed.
    AwaitsReset,
    /// This server has stopped leading since the confirmation.
    NotLeader,
}

/// Serves a request that a majority has confirmed.
pub(super) fn serve(host: &mut impl Host, subject: &LeaseSubject, now: Duration) -> Served {
    let Some((leases, timers)) = host.lease_timers() else { return Served::NotLeader };
    let page = match subject.clone() {
        LeaseSubject::KeepAlive(id) => match timers.renew(leases, id, now) {
            Renewal::Renewed(lease) => Ok(page_of(timers, leases, [lease])),
            Renewal::AwaitsReset => return Served::AwaitsReset,
            Renewal::NoSuchLease => Err(Rejection::NoSuchLease(id)),
            Renewal::Expiring => {
                let message = format!("lease {id} is expiring and cannot be renewed");
                return Served::Done(Err(ServiceError::not_applied(ErrorKind::Busy, message)));
            }
        },
        LeaseSubject::Show(id, after) => match leases.get(id) {
            // This request was authorized without regard to the keys.
            Some(lease) if subject.is_without_keys() => Ok(page_of(timers, leases, [lease])),
            Some(lease) => {
                Ok(with_keys(page_of(timers, leases, [lease]), leases.keys_after(id, after)))
            }
            None => Err(Rejection::NoSuchLease(id)),
        },
        LeaseSubject::List(after) => Ok(page_of(timers, leases, leases.granted_after(after))),
    };
    if page.is_ok() && matches!(subject, LeaseSubject::KeepAlive(_)) {
        host.on_lease_renewed();
    }
    Served::Done(Ok(ResponseBody::Lease(Box::new(page))))
}

fn page_of(
    timers: &LeaseTimers,
    leases: &Leases,
    listed: impl IntoIterator<Item = LeaseRecord>,
) -> LeasePage {
    let mut all = listed.into_iter().map(|lease| {
        let remaining = timers.remaining(leases, lease);
        let remaining_ms = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        LeaseStatus { grant: lease.grant, ttl: lease.ttl, remaining_ms }
    });
    let leases = all.by_ref().take(PAGE_ENTRIES_MAX).collect();
    LeasePage { leases, keys: Vec::new(), has_more: all.next().is_some() }
}

fn with_keys<'a>(mut page: LeasePage, keys: impl Iterator<Item = &'a Bytes>) -> LeasePage {
    let mut bytes_left = PageBudget::default().bytes;
    for key in keys {
        if bytes_left == 0 || page.keys.len() == PAGE_ENTRIES_MAX {
            return LeasePage { has_more: true, ..page };
        }
        bytes_left = bytes_left.saturating_sub(key.len() as u64);
        page.keys.push(key.clone());
    }
    page
}
