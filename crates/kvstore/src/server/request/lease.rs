//! Keep-alives, and looks at leases. They are confirmed like linearizable reads, and answered by
//! the leader alone, which has the timers.

use bytes::Bytes;

use super::Pending;
use super::kind::{Access, Properties, RequestKind};
use crate::lease_timers::{LeaseTimers, Renewal};
use crate::server::state::{Phase, Server};
use crate::store::{FeatureLevel, LeaseRecord, Leases, PageBudget, Rejection};
use crate::wire::lease::{LeasePage, LeaseRequest, LeaseStatus, LeaseSubject};
use crate::wire::query::StoreAnswer;
use crate::wire::request::Route;
use crate::wire::response::{ErrorCode, ErrorReply};

/// The most leases or keys in one answer.
const PAGE_ENTRIES_MAX: usize = 1024;

impl Properties for LeaseRequest {
    fn access(&self) -> Access {
        Access::LeaderRead
    }

    fn level(&self) -> FeatureLevel {
        FeatureLevel::LEASES
    }

    fn route(&self) -> Route {
        self.route
    }

    fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    fn bytes(&self) -> usize {
        if let LeaseSubject::Show(_, after) = &self.subject { after.len() } else { 0 }
    }
}

impl Server {
    /// The leases with their timers, if this server leads and has applied an entry of its term.
    fn lease_timers(&mut self) -> Option<(&Leases, &mut LeaseTimers)> {
        let Phase::Running(running) = &self.phase else { return None };
        let leases = running.replica().machine()?.leases();
        Some((leases, self.maintenance.lease_timers(running.node())?))
    }

    /// Renews a lease when its keep-alive arrives, so that it does not expire while a slow disk
    /// delays the confirmation.
    pub(super) fn renew_on_arrival(&mut self, request: &LeaseRequest) {
        let now = self.started.elapsed();
        if let LeaseSubject::KeepAlive(id) = request.subject
            && let Some((leases, timers)) = self.lease_timers()
        {
            timers.renew(leases, id, now);
        }
    }

    /// Answers a request that was confirmed.
    pub(super) fn answer_lease(&mut self, key: usize) {
        let Some(Pending { kind: RequestKind::Lease(request), client: Some(_), .. }) =
            self.requests.pending.get(key)
        else {
            return drop(self.requests.take(key));
        };
        let (subject, now) = (request.subject.clone(), self.started.elapsed());
        // It may have stopped leading since.
        let Some((leases, timers)) = self.lease_timers() else { return self.dispatch(key) };
        let page = match subject {
            LeaseSubject::KeepAlive(id) => match timers.renew(leases, id, now) {
                Renewal::Renewed(lease) => Ok(page_of(timers, [lease])),
                Renewal::NoSuchLease => Err(Rejection::NoSuchLease(id)),
                Renewal::Expiring => {
                    let text = format!("lease {id} is expiring, and cannot be renewed");
                    return self.respond(key, &ErrorReply::nothing_happened(ErrorCode::Busy, text));
                }
            },
            LeaseSubject::Show(id, after) => match leases.get(id) {
                Some(lease) => {
                    Ok(with_keys(page_of(timers, [lease]), leases.keys_after(id, after)))
                }
                None => Err(Rejection::NoSuchLease(id)),
            },
            LeaseSubject::List(after) => Ok(page_of(timers, leases.granted_after(after))),
        };
        self.respond(key, &page.map_or_else(StoreAnswer::Rejected, StoreAnswer::Leases));
    }
}

fn page_of(timers: &LeaseTimers, leases: impl IntoIterator<Item = LeaseRecord>) -> LeasePage {
    let mut all = leases.into_iter().map(|lease| {
        let remaining_ms = u64::try_from(timers.remaining(lease).as_millis()).unwrap_or(u64::MAX);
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
