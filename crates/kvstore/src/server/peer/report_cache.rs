//! The last report of each other member, and the times that limit how often reports are requested
//! and sent. The traffic between servers therefore does not grow with the number of clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft::node::Member;
use tokio::time::Instant;

use crate::service::Overview;

/// A member whose last report is older than this is unreachable, even if its connection is open.
pub(super) const REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// The shortest time between two requests to one member.
const REQUEST_INTERVAL: Duration = Duration::from_millis(200);

/// The shortest time between two reports to one member. A server that was paused finds many
/// requests in its socket, and responds to one of them.
const RESPONSE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(super) struct ReportCache<T>(BTreeMap<Member, Exchange<T>>);

/// The reports that this server and one member exchange.
#[derive(Debug)]
pub(super) struct Exchange<T> {
    report: Option<(Instant, Arc<T>)>,
    last_request: Option<Instant>,
    /// The time of the first request since the member's last report.
    waiting_since: Option<Instant>,
    last_response: Option<Instant>,
}

impl<T> Default for ReportCache<T> {
    fn default() -> Self {
        ReportCache(BTreeMap::new())
    }
}

impl<T> Default for Exchange<T> {
    fn default() -> Self {
        Exchange { report: None, last_request: None, waiting_since: None, last_response: None }
    }
}

impl<T> ReportCache<T> {
    pub(super) fn get(&self, member: Member) -> Option<&Exchange<T>> {
        self.0.get(&member)
    }

    /// Returns the exchange with a member, and forgets the servers that are no longer members.
    pub(super) fn entry(
        &mut self,
        member: Member,
        is_member: impl Fn(Member) -> bool,
    ) -> Option<&mut Exchange<T>> {
        self.0.retain(|known, _| is_member(*known));
        is_member(member).then(|| self.0.entry(member).or_default())
    }
}

impl<T> Exchange<T> {
    /// Returns whether a request may be sent now, and if so records it.
    pub(super) fn admit_request(&mut self) -> bool {
        if self.last_request.is_some_and(|last| last.elapsed() > REPORT_AGE_MAX) {
            // A member that was silent back then may have recovered.
            self.waiting_since = None;
        }
        let is_due = restart_if_due(&mut self.last_request, REQUEST_INTERVAL);
        if is_due {
            self.waiting_since = self.waiting_since.or(self.last_request);
        }
        is_due
    }

    /// Returns whether a report may be sent now, and if so records it.
    pub(super) fn admit_response(&mut self) -> bool {
        restart_if_due(&mut self.last_response, RESPONSE_INTERVAL)
    }

    pub(super) fn on_report(&mut self, report: Arc<T>) {
        (self.report, self.waiting_since) = (Some((Instant::now(), report)), None);
    }

    /// Whether a report is worth waiting for. A member that stays silent delays only one response.
    pub(super) fn is_awaited(&self) -> bool {
        self.waiting_since.is_some_and(|since| since.elapsed() < Overview::WAIT_MAX)
    }

    /// The last report, and its age.
    pub(super) fn report(&self) -> Option<(Duration, Arc<T>)> {
        self.report.as_ref().map(|(at, report)| (at.elapsed(), Arc::clone(report)))
    }
}

fn restart_if_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let is_due = last.is_none_or(|last| last.elapsed() >= interval);
    if is_due {
        *last = Some(Instant::now());
    }
    is_due
}
