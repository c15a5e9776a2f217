//! A watch for front ends that run as tasks.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::poll::{PageRequest, Readiness, SharedPage, Subscriber, Subscription, WAIT_MAX};
use crate::activity::{InFlight, Subject, WatchHolder};
use crate::frontend::handle::{Handle, into_view};
use crate::service::{Caller, Operation, ServiceError};
use crate::store::command::CommandLimits;
use crate::store::watch::{WatchFilter, WatchPage};
use crate::store::{FeatureLevel, HistoryPosition, Rejection, Revision};
use crate::wire::request::Consistency;

/// A server that cannot confirm a read within this time is taken to be partitioned.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);

type PageResult = Result<Result<WatchPage, Rejection>, ServiceError>;

/// A position in the history that advances one page at a time. It holds nothing in the server
/// between two pages.
#[derive(Debug)]
pub struct Watcher {
    handle: Handle,
    caller: Caller,
    authorized_at: u64,
    filter: WatchFilter,
    position: HistoryPosition,
    /// The last page was empty, which may mean that this server no longer hears from a leader.
    must_confirm: bool,
    _holder: WatchHolder,
}

impl Watcher {
    /// Starts a watch at revision `from`, or after the cluster's current revision.
    ///
    /// # Errors
    /// The filter is invalid, or a linearizable read has failed.
    pub async fn start(
        handle: &Handle,
        caller: Caller,
        filter: WatchFilter,
        from: Option<Revision>,
    ) -> Result<Watcher, ServiceError> {
        filter.keys.validate(&CommandLimits::default())?;
        let subject = Subject::read("watch", [filter.keys.clone()]);
        let mut in_flight = InFlight::of(handle.client(), &caller, subject);
        let confirmed = confirm(handle, &caller, &filter).await;
        in_flight.set_outcome(confirmed.as_ref().err());
        let (current, authorized_at) = confirmed?;
        let position = HistoryPosition::start_of(from.unwrap_or(Revision(current.0 + 1)));
        Ok(Watcher {
            _holder: handle.client().hold_watches(&caller, 1),
            handle: handle.clone(),
            caller,
            authorized_at,
            filter,
            position,
            must_confirm: false,
        })
    }

    /// Where the next page begins.
    #[must_use]
    pub fn position(&self) -> HistoryPosition {
        self.position
    }

    /// Makes the next page begin at `position`, for a front end that could not keep a page.
    pub fn seek(&mut self, position: HistoryPosition) {
        self.position = position;
    }

    /// Waits for the next page, which is empty if there was no event for two seconds. If the future
    /// is dropped, the position does not advance.
    ///
    /// # Errors
    /// The outer error says that this server cannot serve the watch, for example because it is
    /// partitioned or removed, or that the caller may no longer read the keys. The inner one says
    /// that the position is compacted.
    pub async fn next_page(&mut self) -> PageResult {
        let revision_min = match self.must_confirm {
            true => confirm(&self.handle, &self.caller, &self.filter).await?.0,
            false => Revision(0),
        };
        let (filter, from) = (self.filter.clone(), self.position);
        let (caller, authorized_at) = (self.caller.clone(), self.authorized_at);
        let until = Instant::now() + WAIT_MAX;
        let request = PageRequest { caller, authorized_at, filter, from, revision_min, until };
        let (sender, receiver) = oneshot::channel();
        self.handle.subscribe(Subscription { request, subscriber: Box::new(sender) }).await?;
        let page = receiver.await.map_err(|_| ServiceError::shutting_down())??;
        if let Ok(page) = &page {
            (self.position, self.must_confirm) = (page.next, page.items.is_empty());
        }
        Ok(page)
    }
}

/// Returns the current revision of the cluster, and the log index at which the caller was allowed.
async fn confirm(
    handle: &Handle,
    caller: &Caller,
    filter: &WatchFilter,
) -> Result<(Revision, u64), ServiceError> {
    let (consistency, level) = (Consistency::Linearizable, FeatureLevel::HISTORY);
    let read = Operation::Read { consistency, level, scope: filter.keys.clone().into() };
    let time = (handle.now(), CONFIRM_TIMEOUT);
    let view = into_view(handle.call_unrecorded(caller.clone(), read, time).await?)?;
    Ok((view.revision(), view.applied()))
}

impl Subscriber for oneshot::Sender<PageResult> {
    fn readiness(&self) -> Readiness {
        if self.is_closed() { Readiness::Gone } else { Readiness::Ready }
    }

    fn deliver(self: Box<Self>, page: Result<&mut SharedPage, &ServiceError>) {
        // The task may have been cancelled.
        let _ = self.send(page.map(|shared| shared.page.clone()).map_err(Clone::clone));
    }
}
