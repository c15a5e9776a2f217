//! The queue of requests from all workers to the event loop.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, oneshot};

use crate::activity::timestamp;
use crate::memory_limit;
use crate::metrics::RequestType;
use crate::service::{
    Admin, Operation, PENDING_BYTES_MAX, Request, Requester, Response, ServiceError,
};

pub(super) type ServiceResult = Result<Response, ServiceError>;

/// A request with its return address.
pub(crate) type Submission = (ReplyTo, Request);

/// Where the response to a request goes.
#[derive(Debug)]
pub(crate) struct ReplyTo {
    pub(super) worker: u16,
    pub(super) target: Recipient,
    /// `None` for a wait, whose duration is no latency.
    request_type: Option<RequestType>,
    arrived_us: u32,
}

impl ReplyTo {
    /// The return address of a request that has arrived at `now`.
    #[inline]
    pub(super) fn new(
        worker: u16,
        target: Recipient,
        operation: &Operation,
        now: Duration,
    ) -> Self {
        let request_type = match operation {
            Operation::Read { .. } => Some(RequestType::Read),
            Operation::Propose(_) => Some(RequestType::Write),
            Operation::Lease(_) => Some(RequestType::Lease),
            Operation::Admin(admin) if matches!(**admin, Admin::Credentials) => None,
            Operation::Admin(_) => Some(RequestType::Admin),
            Operation::WaitForRevision(_) => None,
        };
        ReplyTo { worker, target, request_type, arrived_us: timestamp(now) }
    }

    /// The type of the request, and the microseconds from its arrival to a later timestamp.
    #[inline]
    pub(crate) fn age_us(&self, now_us: u32) -> Option<(RequestType, u32)> {
        Some((self.request_type?, now_us.wrapping_sub(self.arrived_us)))
    }
}

/// What waits for a response on a worker.
#[derive(Debug)]
pub(super) enum Recipient {
    /// This entry in the table of the native front end.
    Native(usize),
    /// A task that has called the [`Handle`](super::Handle).
    Task(oneshot::Sender<ServiceResult>),
}

impl Requester for ReplyTo {
    fn is_cancelled(&self) -> bool {
        matches!(&self.target, Recipient::Task(sender) if sender.is_closed())
    }
}

#[derive(Debug)]
pub(super) struct SubmissionQueue {
    state: Mutex<State>,
    wake_event_loop: Arc<Notify>,
}

#[derive(Debug, Default)]
struct State {
    submissions: Vec<Submission>,
    /// The memory of the submissions that no worker's budget covers.
    bytes: u64,
    is_closed: bool,
}

impl SubmissionQueue {
    pub(super) fn new(wake_event_loop: Arc<Notify>) -> SubmissionQueue {
        SubmissionQueue { state: Mutex::default(), wake_event_loop }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds one request, unless the queue is full or the server has stopped.
    pub(super) fn push(&self, submission: Submission) -> Result<(), ServiceError> {
        let bytes = submission.1.operation.bytes();
        let mut state = self.lock();
        if state.is_closed {
            return Err(ServiceError::shutting_down());
        }
        let bytes_max = PENDING_BYTES_MAX * memory_limit::scale();
        if state.bytes + bytes > bytes_max {
            return Err(ServiceError::overloaded(state.bytes, bytes_max));
        }
        state.bytes += bytes;
        state.submissions.push(submission);
        drop(state);
        self.wake_event_loop.notify_one();
        Ok(())
    }

    /// Moves requests to the queue for which a worker has reserved memory.
    pub(super) fn append(&self, batch: &mut Vec<Submission>) {
        let mut state = self.lock();
        match state.submissions.is_empty() {
            true => std::mem::swap(&mut state.submissions, batch),
            false => state.submissions.append(batch),
        }
        drop(state);
        self.wake_event_loop.notify_one();
    }

    /// Exchanges the queue with an empty vector.
    pub(super) fn take(&self, empty: &mut Vec<Submission>) {
        let mut state = self.lock();
        state.bytes = 0;
        std::mem::swap(&mut state.submissions, empty);
    }

    /// Drops the queued requests and rejects later ones, so that no task waits forever.
    pub(super) fn close(&self) {
        *self.lock() = State { is_closed: true, ..State::default() };
    }
}
