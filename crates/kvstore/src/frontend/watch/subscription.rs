//! A request for one page of a watch, and how the page reaches its front end.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;

use crate::service::{Caller, REQUEST_OVERHEAD_BYTES, ServiceError};
use crate::store::watch::{WatchFilter, WatchPage};
use crate::store::{HistoryPosition, Rejection, Revision};

/// A watcher without events gets an empty page after this time at the latest. It then makes a
/// linearizable read, which fails on a server that is partitioned or removed.
pub(in crate::frontend) const WAIT_MAX: Duration = Duration::from_secs(2);

/// Which page a watcher waits for.
#[derive(Debug)]
pub(in crate::frontend) struct PageRequest {
    pub(in crate::frontend) caller: Caller,
    /// The log index at which the caller was last authorized. An earlier view may lack its login
    /// or its permission.
    pub(in crate::frontend) authorized_at: u64,
    pub(in crate::frontend) filter: WatchFilter,
    pub(in crate::frontend) from: HistoryPosition,
    /// The page must be read from this revision of the store or a later one.
    pub(in crate::frontend) revision_min: Revision,
    /// When the watcher gets a page even if it is empty, on the clock of the service.
    pub(in crate::frontend) until: Duration,
}

/// The memory that a waiting watcher is assumed to use.
pub(in crate::frontend) fn watcher_bytes(filter: &WatchFilter) -> u64 {
    REQUEST_OVERHEAD_BYTES + (size_of::<WatchFilter>() + filter.keys.bytes()) as u64
}

/// A page that all watchers with the same filter and position share.
#[derive(Debug)]
pub(in crate::frontend) struct SharedPage {
    pub(in crate::frontend) page: Result<WatchPage, Rejection>,
    /// The page in the binary protocol, once a subscriber has encoded it.
    pub(in crate::frontend) native: Option<Bytes>,
}

/// Whether a subscriber can take a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Readiness {
    Ready,
    /// Its client must first read earlier responses.
    Blocked,
    Gone,
}

/// The receiver of one page.
pub(in crate::frontend) trait Subscriber: Debug {
    fn readiness(&self) -> Readiness;

    fn deliver(self: Box<Self>, page: Result<&mut SharedPage, &ServiceError>);
}

/// A request for a page from a task, which may run on another thread.
#[derive(Debug)]
pub(in crate::frontend) struct Subscription {
    pub(in crate::frontend) request: PageRequest,
    pub(in crate::frontend) subscriber: Box<dyn Subscriber + Send>,
}
