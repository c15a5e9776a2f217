//! One connection to one server, shared by everybody who has something to ask it. Requests of many
//! callers leave in one write and their answers come back in one read: a caller pays for a place
//! in a buffer and for being woken, not for a task or a system call of its own.

use crate::wire::frame::{Frame, RESPONSE_FRAME_BYTES_MAX};
use crate::wire::{FrameError, Welcome};
use bytes::BytesMut;
use slab::Slab;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::{Notify, oneshot};

/// Requests that the server does not take off our hands wait here, up to so many bytes.
const UNSENT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A connection that was accepted by the server.
#[derive(Debug)]
pub(super) struct Connection {
    /// What the server said of itself.
    pub(super) welcome: Welcome,
    pub(super) path: Path,
    queue: Mutex<RequestQueue>,
    /// Callers that wait for `queue` to shrink.
    pub(super) space_freed: Notify,
}

/// How a connection leads to its server.
#[derive(Clone, Debug)]
pub(super) struct Path {
    /// The address of the connection, if the server offers there to relay others.
    pub(super) relays_at: Option<String>,
    /// Whether it passes through another member.
    pub(super) is_relayed: bool,
    /// Whether it is beyond the connection limit of the server, or of the member that relays it.
    pub(super) is_full: bool,
    pub(super) may_carry_passwords: bool,
}

/// What the callers and the driver of a connection share.
///
/// Invariants: `taken + out.len()` is the position in the stream at which the next frame begins;
/// once `closed` is set, `waiting` is empty and stays so.
#[derive(Debug, Default)]
pub(super) struct RequestQueue {
    /// Frames that the driver has not taken yet.
    pub(super) out: BytesMut,
    /// How many bytes the driver has taken since the beginning.
    pub(super) taken: u64,
    /// Who waits for an answer. The lower half of a request's id is its place here, the upper half
    /// tells it from those that had the same place before.
    pub(super) waiting: Slab<Waiting>,
    /// Wakes the driver, if it sleeps.
    pub(super) task: Option<Waker>,
    /// No call will ask anything any more.
    pub(super) hang_up: bool,
    /// Why the connection is no more.
    pub(super) closed: Option<Arc<str>>,
    /// The upper half of the latest request's id. No request has zero there: the id 0 is that of
    /// the driver's questions.
    last_number: u32,
}

/// A caller that waits for an answer.
#[derive(Debug)]
pub(super) struct Waiting {
    request_id: u64,
    /// Where in the stream its request begins.
    starts_at: u64,
    pub(super) answer: oneshot::Sender<Result<Frame, NoAnswer>>,
}

/// A request that got no answer, because the connection ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NoAnswer {
    pub(super) sent: Sent,
    pub(super) why: Arc<str>,
}

/// Whether the server can have seen a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sent {
    /// Not one byte of it left this process.
    No,
    /// It may have arrived.
    Maybe,
}

impl RequestQueue {
    /// Takes out who waits for the answer to a request, if a call still does.
    pub(super) fn take_waiting(&mut self, request_id: u64) -> Option<Waiting> {
        let place = request_id as u32 as usize;
        if self.waiting.get(place)?.request_id != request_id {
            return None;
        }
        self.waiting.try_remove(place)
    }
}

impl Connection {
    pub(super) fn new(welcome: Welcome, path: Path) -> Connection {
        Connection { welcome, path, queue: Mutex::default(), space_freed: Notify::new() }
    }

    pub(super) fn queue(&self) -> MutexGuard<'_, RequestQueue> {
        // Nothing that runs under this lock leaves it half done.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether requests can still be sent.
    pub(super) fn is_open(&self) -> bool {
        self.queue().closed.is_none()
    }

    /// Lets the connection end once everything was sent.
    pub(super) fn hang_up(&self) {
        let mut queue = self.queue();
        queue.hang_up = true;
        let task = queue.task.take();
        drop(queue);
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Queues a request that `encode` appends under the id that it is given.
    pub(super) fn send(
        self: &Arc<Connection>,
        encode: impl FnOnce(&mut BytesMut, u64) -> Result<(), FrameError>,
    ) -> Result<PendingAnswer, SendError> {
        let mut guard = self.queue();
        let queue = &mut *guard;
        if let Some(why) = &queue.closed {
            return Err(SendError::Closed(Arc::clone(why)));
        }
        if queue.out.len() > UNSENT_BYTES_MAX {
            return Err(SendError::QueueFull);
        }
        let starts_at = queue.taken + queue.out.len() as u64;
        let place = queue.waiting.vacant_entry();
        let number = queue.last_number.wrapping_add(1).max(1);
        let request_id = u64::from(number) << 32 | place.key() as u64;
        encode(&mut queue.out, request_id).map_err(SendError::TooLong)?;
        queue.last_number = number;
        let (answer, receiver) = oneshot::channel();
        place.insert(Waiting { request_id, starts_at, answer });
        let task = queue.task.take();
        drop(guard);
        if let Some(task) = task {
            task.wake();
        }
        Ok(PendingAnswer { connection: Arc::clone(self), request_id, receiver, done: Done::No })
    }

    /// Ends the connection: everybody who waits is told, `written` bytes having been sent.
    pub(super) fn close(&self, why: &str, written: u64) {
        let mut queue = self.queue();
        if queue.closed.is_some() {
            return;
        }
        let why: Arc<str> = why.into();
        queue.closed = Some(Arc::clone(&why));
        queue.out = BytesMut::new();
        let waiting = std::mem::take(&mut queue.waiting);
        let task = queue.task.take();
        drop(queue);
        if let Some(task) = task {
            task.wake();
        }
        report!(DEBUG, server = %self.welcome.node, %why, "connection closed");
        self.space_freed.notify_waiters();
        for (_, Waiting { starts_at, answer, .. }) in waiting {
            let sent = if starts_at < written { Sent::Maybe } else { Sent::No };
            // A caller that has left does not want to know.
            let _ = answer.send(Err(NoAnswer { sent, why: Arc::clone(&why) }));
        }
    }
}

/// Why a request was not queued.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    /// The connection has ended.
    #[error("{0}")]
    Closed(Arc<str>),
    /// Too much waits to be sent already; the connection's `space_freed` tells when to try again.
    #[error("the send queue is full")]
    QueueFull,
    /// The request does not fit into a frame.
    #[error(transparent)]
    TooLong(FrameError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    No,
    Yes,
}

/// The answer to a request, once it comes. A caller that stops waiting leaves nothing behind.
#[derive(Debug)]
pub(super) struct PendingAnswer {
    connection: Arc<Connection>,
    request_id: u64,
    receiver: oneshot::Receiver<Result<Frame, NoAnswer>>,
    done: Done,
}

impl Future for PendingAnswer {
    type Output = Result<Frame, NoAnswer>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let received = std::task::ready!(Pin::new(&mut self.receiver).poll(context));
        self.done = Done::Yes;
        let gone = || NoAnswer { sent: Sent::Maybe, why: "the connection task has stopped".into() };
        Poll::Ready(received.unwrap_or_else(|_| Err(gone())))
    }
}

impl Drop for PendingAnswer {
    fn drop(&mut self) {
        if self.done == Done::No {
            self.connection.queue().take_waiting(self.request_id);
        }
    }
}

/// The longest frame that a server sends.
pub(super) const ANSWER_BYTES_MAX: u32 = RESPONSE_FRAME_BYTES_MAX;
