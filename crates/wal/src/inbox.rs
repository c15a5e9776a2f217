//! The queue between asynchronous appends and the committing thread.
//!
//! The mutex of the log can be held during disk I/O, so a future must never take it. A future only
//! touches this queue and its own result, whose mutexes are held for a few instructions. The
//! committing thread sleeps on this queue, stages the requests and completes the futures.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex};
use std::task::{Context, Poll, Waker};

use crate::entry::Entry;
use crate::error::{AppendError, Failure, WriteError};
use crate::sync::{locked, wait};

/// Requests that are not staged yet, and the signal that wakes the committing thread.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    queue: Mutex<Queue>,
    called: Condvar,
}

#[derive(Debug, Default)]
struct Queue {
    /// The requests in order of arrival. Dropping a future removes its request.
    requests: BTreeMap<u64, Request>,
    next_id: u64,
    is_called: bool,
    is_sleeping: bool,
    /// The result of every request after the committing thread has ended.
    refusal: Option<WriteError>,
}

/// An append whose index and term are assigned when it is staged.
#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) entry: Entry,
    pub(crate) reply: Reply,
}

/// The slot through which a future receives its result.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reply(Arc<Mutex<ReplyState>>);

#[derive(Debug, Default)]
struct ReplyState {
    result: Option<Result<u64, WriteError>>,
    waker: Option<Waker>,
}

impl Reply {
    /// Completes the future. A waker can run any code, so the caller must not hold a mutex.
    pub(crate) fn send(self, result: Result<u64, WriteError>) {
        let mut state = locked(&self.0);
        state.result = Some(result);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            // A panic in one task's waker must not leave the other futures pending forever.
            let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
        }
    }
}

impl Inbox {
    /// Queues an append and wakes the committing thread.
    pub(crate) fn submit(self: &Arc<Inbox>, entry: Entry) -> AppendFuture {
        let reply = Reply::default();
        let mut queue = locked(&self.queue);
        let id = queue.next_id;
        queue.next_id = id.saturating_add(1);
        match &queue.refusal {
            Some(refusal) => locked(&reply.0).result = Some(Err(refusal.clone())),
            None => drop(queue.requests.insert(id, Request { entry, reply: reply.clone() })),
        }
        drop(queue);
        self.call();
        AppendFuture { inbox: Arc::clone(self), id: Some(id), reply }
    }

    /// Removes the oldest request if `is_ready` accepts its entry.
    pub(crate) fn pop_if(&self, is_ready: impl FnOnce(&Entry) -> bool) -> Option<Request> {
        let mut queue = locked(&self.queue);
        let oldest = queue.requests.first_entry()?;
        is_ready(&oldest.get().entry).then(|| oldest.remove())
    }

    pub(crate) fn len(&self) -> usize {
        locked(&self.queue).requests.len()
    }

    /// Rejects all queued and future requests, because the log is poisoned or stopped.
    pub(crate) fn close(&self, path: &str, poison: Option<Failure>) {
        let refusal =
            WriteError::rejected(path, poison.map_or(AppendError::Stopped, AppendError::Poisoned));
        let mut queue = locked(&self.queue);
        queue.refusal = Some(refusal.clone());
        let requests = std::mem::take(&mut queue.requests);
        drop(queue);
        requests.into_values().for_each(|request| request.reply.send(Err(refusal.clone())));
    }

    /// Ends the current or the next [`sleep`](Inbox::sleep).
    pub(crate) fn call(&self) {
        let mut queue = locked(&self.queue);
        queue.is_called = true;
        let is_sleeping = std::mem::take(&mut queue.is_sleeping);
        drop(queue);
        if is_sleeping {
            self.called.notify_one();
        }
    }

    /// Blocks the committing thread until [`call`](Inbox::call) wakes it.
    pub(crate) fn sleep(&self) {
        let mut queue = locked(&self.queue);
        while !std::mem::take(&mut queue.is_called) {
            queue.is_sleeping = true;
            queue = wait(&self.called, queue);
        }
    }
}

/// The result of [`Committer::append_durable_async`](crate::Committer::append_durable_async): the
/// index of the entry, once the entry is durable.
///
/// It works with any executor and does not borrow the committer. Polling never waits for the disk
/// or for space in a batch. The waker runs on the committing thread, so it must not block. As with
/// the blocking append, another caller's truncation or reset can remove the entry at any time.
///
/// # Cancellation
///
/// Dropping the future withdraws the append if it is still queued. An append that is already staged
/// is committed anyway. The caller cannot tell which happened: the entry is in the log either
/// completely or not at all. Other appends are not affected.
#[derive(Debug)]
#[must_use = "the entry is durable only when this completes; dropping it may cancel the append"]
pub struct AppendFuture {
    inbox: Arc<Inbox>,
    /// The key of the request in the queue, until the future has completed.
    id: Option<u64>,
    reply: Reply,
}

impl Future for AppendFuture {
    type Output = Result<u64, WriteError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = locked(&self.reply.0);
        let Some(result) = state.result.clone() else {
            let replaced = state.waker.replace(context.waker().clone());
            drop((state, replaced));
            return Poll::Pending;
        };
        drop(state);
        self.id = None;
        Poll::Ready(result)
    }
}

impl Drop for AppendFuture {
    fn drop(&mut self) {
        let Some(id) = self.id else { return };
        // Both are dropped after their mutexes are released.
        let _request = locked(&self.inbox.queue).requests.remove(&id);
        let _waker = locked(&self.reply.0).waker.take();
    }
}
